//! Runs queries through the router, with failover, and checks each result.

use std::collections::BTreeSet;

use cluster_catalog::{State, Table};
use cluster_routing::observed::{Observed, SegmentSet};
use cluster_routing::{PlacedSegment, RoutingTable, Selection, Strategy};
use cluster_types::{Generation, NodeId, SegmentOrdinal};

use crate::trace::{Checked, ensure};
use crate::world::World;

const STRATEGIES: [Strategy; 6] = [
    Strategy::Balanced,
    Strategy::ReplicaGroup,
    Strategy::StrictReplicaGroup,
    Strategy::PartitionAware,
    Strategy::MinimalServers,
    Strategy::Adaptive,
];

type Segments = Vec<(SegmentOrdinal, Generation)>;

/// Returns whether the result is complete.
pub fn query(world: &mut World, broker: NodeId, state: &State, observed: &Observed, table: &Table) -> Checked<bool> {
    let id = table.incarnation;
    let placed = table.segments().map(|segment| PlacedSegment {
        ordinal: segment.ordinal,
        generation: segment.generation,
        rows: segment.rows,
        partition: Some(segment.ordinal.0 % 2),
        assigned: state.topology().replicas(id, segment.ordinal),
    });
    let routing = RoutingTable::new(id, placed, observed, |_| true);
    let rng = &mut world.cluster.rng;
    let selection = Selection::new(rng.choice(STRATEGIES).unwrap(), rng.usize(..routing.rotations()));
    let serves = |server, (ordinal, generation)| {
        world.cluster.reaches(broker, server) && world.open.contains(&((id, ordinal, generation), server))
    };
    let (mut covered, missing, failovers) = scatter(&routing, selection, serves)?;
    for segment in &missing {
        let available = state.topology().replicas(id, segment.0).iter().any(|server| serves(*server, *segment));
        ensure!(!available, CompleteOrFlagged, "broker {broker} gave up on {segment:?}, which a replica serves");
    }
    covered.extend(&missing);
    covered.sort_unstable();
    let exact = table.segments().map(|segment| (segment.ordinal, segment.generation)).eq(covered);
    ensure!(exact, CompleteOrFlagged, "broker {broker} skipped or repeated a segment of {}", table.name);
    let outcome = match (missing.len(), failovers) {
        (0, 0) => "query",
        (0, _) => "query failed over",
        _ => "query flagged as partial",
    };
    world.cluster.note(outcome, (broker, id, table.version, failovers));
    Ok(missing.is_empty())
}

/// The scanned segments, the missing ones, and the number of failed attempts.
fn scatter(
    routing: &RoutingTable,
    selection: Selection,
    serves: impl Fn(NodeId, (SegmentOrdinal, Generation)) -> bool,
) -> Checked<(Segments, Segments, usize)> {
    let (mut scanned, mut missing, mut failed) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut left: Option<SegmentSet> = None;
    while left.as_ref().is_none_or(|left| !left.is_empty()) {
        let excluded = |server, ordinal| failed.contains(&(server, ordinal));
        let route = routing.route(&Selection { segments: left.as_ref(), excluded: &excluded, ..selection });
        missing.extend(route.unroutable.iter());
        let retry = left.insert(SegmentSet::default());
        for (server, segments) in route.servers {
            for segment @ (ordinal, generation) in segments.iter() {
                if serves(server, segment) {
                    scanned.push(segment);
                } else {
                    ensure!(failed.insert((server, ordinal)), Liveness, "the router chose an excluded replica");
                    retry.insert(ordinal, generation);
                }
            }
        }
    }
    Ok((scanned, missing, failed.len()))
}
