//! Checks committed states against what is really on the disks.

use std::collections::BTreeSet;

use cluster_catalog::{State, Table};
use cluster_placement::health::{all_segments, table_health};
use cluster_server::replica::plan::ReplicaId;
use cluster_types::{NodeId, NodeRole};

use crate::trace::{Checked, ensure};
use crate::world::{World, is_visible};

pub fn replication(table: &Table) -> usize {
    table.config().unwrap().replication().unwrap() as usize
}

pub fn visible(state: &State) -> impl Iterator<Item = (&Table, ReplicaId)> {
    all_segments(state).map(|(table, segment)| (table, (table.incarnation, segment.ordinal, segment.generation)))
}

fn zones(world: &World, nodes: &[NodeId]) -> usize {
    nodes.iter().map(|node| &world.cluster.node(*node).spec.zone).collect::<BTreeSet<_>>().len()
}

fn hosts(world: &World, nodes: &[NodeId]) -> usize {
    nodes.iter().map(|node| &world.cluster.node(*node).spec.host_id).collect::<BTreeSet<_>>().len()
}

fn registered(state: &State, nodes: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| state.topology().node(*node).is_some()).collect()
}

pub fn check_step(world: &mut World, before: &State, after: &State) -> Checked {
    check_generations(world, after)?;
    for (table, segment) in visible(after) {
        let [old, new] = [before, after].map(|state| state.topology().replicas(segment.0, segment.1));
        let published = !is_visible(before, segment);
        if old == new && !published {
            continue;
        }
        let loaded = |nodes: &[NodeId]| -> Vec<NodeId> {
            nodes.iter().copied().filter(|node| world.once_loaded.contains(&(segment, *node))).collect()
        };
        let step = format!("command {} takes {segment:?} from {old:?} to {new:?}", after.applied_index());
        ensure!(!loaded(new).is_empty(), ReplicaAvailable, "{step}, and none of them has loaded it");
        if published {
            let copies: Vec<_> = world.holders(segment).chain(loaded(new)).collect();
            let safe = world.in_deep_store(segment) || hosts(world, &copies) >= 2;
            ensure!(safe, NoSegmentLost, "{segment:?} is published with its only copy on {copies:?}");
        }
        let (old, new) = (registered(after, old), registered(after, new));
        ensure!(hosts(world, &new) == new.len(), ReplicaSpread, "{step}, which share a host");
        ensure!(zones(world, &new) >= zones(world, &old).min(replication(table)), ReplicaSpread, "{step}");
        let zones_needed = zones(world, &loaded(&old)).min(replication(table)).min(2);
        ensure!(zones(world, &loaded(&new)) >= zones_needed, SurvivesZoneLoss, "{step}");
        if old.iter().any(|node| !new.contains(node)) {
            let needed = loaded(&old).len().min(replication(table) - 1);
            ensure!(loaded(&new).len() >= needed, ReplicaAvailable, "{step}, and only {:?} loaded it", loaded(&new));
            world.cluster.note("replica released", step);
        }
    }
    Ok(())
}

/// Servers and brokers know a segment only by its numbers, so reused numbers would serve another push's rows.
fn check_generations(world: &mut World, state: &State) -> Checked {
    for table in state.tables() {
        for (push, row) in table.staged().flat_map(|(id, push)| push.segments().map(move |row| (*id, row))) {
            let segment = (table.incarnation, row.ordinal.unwrap(), row.generation.unwrap());
            let first = *world.staged_by.entry(segment).or_insert(push);
            ensure!(first == push, CompleteOrFlagged, "two pushes were given {segment:?}");
        }
    }
    Ok(())
}

pub fn check_copies(world: &World) -> Checked {
    for (_, segment) in visible(world.cluster.history.newest()) {
        ensure!(world.in_deep_store(segment) || world.holders(segment).next().is_some(), NoSegmentLost, "{segment:?}");
    }
    Ok(())
}

pub fn check_reported_spread(world: &World) -> Checked {
    let state = world.cluster.history.newest();
    let servers: Vec<_> = state.topology().nodes_with(NodeRole::Server).map(|node| node.id).collect();
    for table in state.tables() {
        let wanted = zones(world, &servers).min(replication(table));
        let assigned = table.segments().map(|segment| state.topology().replicas(table.incarnation, segment.ordinal));
        let poor = assigned.filter(|nodes| zones(world, &registered(state, nodes)) < wanted).count();
        let reported = table_health(state.topology(), table, &|_, _, _, _| true).poorly_spread_segments;
        ensure!(poor == reported, ReplicaSpread, "{poor} segments are poorly spread, and {reported} are reported");
    }
    Ok(())
}
