//! What must hold after every step of a cell.

use std::collections::BTreeMap;

use cluster_catalog::State;
use cluster_catalog::realtime::ordinal_partition;
use cluster_routing::observed::Observed;
use cluster_routing::{PlacedSegment, RoutingTable, Selection, Strategy, Tails};
use cluster_types::NodeId;

use super::consumer::{Consumer, Environment, TABLE, partition, replica};
use crate::trace::{Checked, ensure};
use crate::world::World;

/// Checks the segments that one catalog step committed, and lets servers load the copies of the winning build.
pub fn commits(world: &mut World, env: &Environment, before: &State, after: &State) -> Checked {
    let (table, mut next) = (after.table(TABLE).unwrap(), partition(before).first_open().start.offset);
    let first_new = partition(before).first_open().sequence;
    for (ordinal, offsets) in table.stream().committed(0).filter(|(_, offsets)| offsets.sequence >= first_new) {
        let segment = table.segment_by_ordinal(ordinal).unwrap();
        ensure!(offsets.start == next && segment.rows == offsets.end - next, Consistency, "{offsets:?} after {next}");
        next = offsets.end;
        let holders: Vec<_> = env.builds.iter().filter(|(digest, _)| *digest == segment.digest).map(|b| b.1).collect();
        let up = |state: &State| {
            state.consumers(TABLE, 0).iter().filter(|id| state.topology().node(**id).unwrap().up).count()
        };
        let is_safe = holders.contains(&None) || holders.len() >= up(before).min(up(after)).clamp(1, 2);
        ensure!(is_safe, NoSegmentLost, "{} was committed with copies on {holders:?}", segment.name);
        world.files.extend(holders.iter().flatten().map(|node| (replica(ordinal), *node)));
        if let Some(store) = world.deep_store.as_mut().filter(|_| holders.contains(&None)) {
            store.insert(replica(ordinal));
        }
    }
    ensure!(next == partition(after).first_open().start.offset, NoSegmentLost, "offsets from {next} were skipped");
    Ok(())
}

/// Runs a query with failover. Returns its row count, or `None` if it is flagged as partial.
pub fn query(
    world: &World,
    env: &Environment,
    consumers: &BTreeMap<NodeId, Consumer>,
    broker: NodeId,
    observed: &Observed,
) -> Checked<Option<u64>> {
    let Some(state) = world.cluster.state(broker) else { return Ok(None) };
    let table = state.table(TABLE).unwrap();
    let tails = Tails::of(&state, table, observed);
    let read = |node, ordinal| {
        let own_state = world.cluster.state(node).filter(|_| world.cluster.reaches(broker, node))?;
        if let Some(partition) = ordinal_partition(ordinal) {
            return consumers.get(&node)?.read(world, env, &own_state, tails.from_sequence[&partition]);
        }
        let offsets = table.stream().offsets(ordinal).filter(|_| world.open.contains(&(replica(ordinal), node)))?;
        Some(std::iter::once(offsets.start..offsets.end).collect::<Vec<_>>())
    };
    let placed = tails.units.iter().filter_map(|(ordinal, _)| PlacedSegment::of(state.topology(), table, ordinal));
    let excluded = |node, ordinal| read(node, ordinal).is_none();
    let selection =
        Selection { excluded: &excluded, ..Selection::new(Strategy::Balanced, world.cluster.now as usize / 100) };
    let route = RoutingTable::new(TABLE, placed, observed, |_| true).route(&selection);
    if !route.unroutable.is_empty() {
        return Ok(None);
    }
    let reads = route.servers.iter().flat_map(|(node, units)| units.iter().map(move |(ordinal, _)| (*node, ordinal)));
    let mut ranges: Vec<_> = reads.flat_map(|(node, ordinal)| read(node, ordinal).unwrap()).collect();
    ranges.sort_by_key(|range| (range.start, range.end));
    let rows = ranges.iter().try_fold(0, |next, range| (range.start == next).then_some(range.end));
    ensure!(rows.is_some(), CompleteOrFlagged, "a query read the offsets {ranges:?}");
    Ok(rows)
}
