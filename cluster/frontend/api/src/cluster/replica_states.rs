//! The state of each replica, from the reports of the servers.

use cluster_catalog::topology::Topology;
use cluster_catalog::{Segment, Table};
use cluster_placement::health::assigned;
use cluster_routing::observed::Observed;
use cluster_types::{NodeId, NodeRole};
use serde_json::{Value, json};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplicaState<'a> {
    Online,
    Loading,
    Failed(&'a str),
    Unreachable,
}

impl<'a> ReplicaState<'a> {
    pub(super) fn of(observed: &'a Observed, node: NodeId, table: &Table, segment: &Segment) -> ReplicaState<'a> {
        let Some(report) = observed.servers.get(&node) else { return ReplicaState::Unreachable };
        if report.has(table.incarnation, segment.ordinal, segment.generation) {
            return ReplicaState::Online;
        }
        let mut failed = report.tables.get(&table.incarnation).into_iter().flat_map(|table| &table.failed);
        let failure =
            failed.find(|(ordinal, generation, _)| (*ordinal, *generation) == (segment.ordinal, segment.generation));
        failure.map_or(ReplicaState::Loading, |(.., reason)| ReplicaState::Failed(reason))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            ReplicaState::Online => "ONLINE",
            ReplicaState::Loading => "OFFLINE",
            ReplicaState::Failed(_) => "ERROR",
            ReplicaState::Unreachable => "UNREACHABLE",
        }
    }

    pub(super) fn error(self) -> Option<&'a str> {
        if let ReplicaState::Failed(reason) = self { Some(reason) } else { None }
    }
}

/// A segment's entry in the external view. As in Pinot, a server that is gone is left out.
pub(crate) fn external_view(topology: &Topology, observed: &Observed, table: &Table, segment: &Segment) -> Value {
    assigned(topology, table, segment)
        .map(|node| (node, ReplicaState::of(observed, node.id, table, segment)))
        .filter(|(_, state)| *state != ReplicaState::Unreachable)
        .map(|(node, state)| (node.instance_name(NodeRole::Server), state.name()))
        .collect()
}

pub(crate) fn segment_status(topology: &Topology, observed: &Observed, table: &Table, segment: &Segment) -> Value {
    let states: Vec<_> =
        assigned(topology, table, segment).map(|node| ReplicaState::of(observed, node.id, table, segment)).collect();
    let all = |wanted| states.iter().all(|state| *state == wanted);
    let unreachable = all(ReplicaState::Unreachable).then_some("none of its servers is reachable");
    let name = &*segment.name;
    match states.iter().find_map(|state| state.error()).or(unreachable) {
        Some(reason) => json!({"segmentStatus": "BAD", "segmentName": name, "reason": reason}),
        None => {
            json!({"segmentStatus": if all(ReplicaState::Online) { "GOOD" } else { "UPDATING" }, "segmentName": name})
        }
    }
}
