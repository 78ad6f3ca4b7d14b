//! Node leases, kept in the Raft leader's memory on its monotonic clock.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{Node, Topology};
use cluster_types::{NodeId, NodeRole};

/// A longer gap between two steps means that the leader itself stalled, so it does not count against any node.
const STALL_MS: u64 = 1_500;

/// Servers that go down within this time count as one failure.
const MASS_FAILURE_WINDOW_MS: u64 = 60_000;

struct Lease {
    /// As the catalog has it.
    up: bool,
    /// When this leader first saw that value, which gives every node a full lease after an election.
    since_ms: u64,
    renewed_ms: Option<u64>,
    mass_failure: bool,
}

pub(super) struct Leases {
    nodes: BTreeMap<NodeId, Lease>,
    stepped_ms: u64,
}

impl Leases {
    pub(super) fn new(now_ms: u64) -> Leases {
        Leases { nodes: BTreeMap::new(), stepped_ms: now_ms }
    }

    pub(super) fn renew(&mut self, node: NodeId, now_ms: u64) {
        if let Some(lease) = self.nodes.get_mut(&node) {
            lease.renewed_ms = Some(now_ms);
        }
    }

    /// The nodes whose `up` flag has to change.
    pub(super) fn step(&mut self, topology: &Topology, lease_ms: u64, now_ms: u64) -> Vec<(NodeId, bool)> {
        let stalled_ms = now_ms.saturating_sub(self.stepped_ms).saturating_sub(STALL_MS);
        self.stepped_ms = now_ms;
        self.nodes.retain(|id, _| topology.node(*id).is_some());
        let (mut transitions, mut newly_down) = (Vec::new(), false);
        for node in topology.nodes() {
            let Some(lease) = self.nodes.get_mut(&node.id).filter(|lease| lease.up == node.up) else {
                newly_down |= !node.up;
                self.nodes
                    .insert(node.id, Lease { up: node.up, since_ms: now_ms, renewed_ms: None, mass_failure: false });
                continue;
            };
            if lease.up {
                lease.renewed_ms = Some((lease.renewed_ms.unwrap_or(lease.since_ms) + stalled_ms).min(now_ms));
            }
            let alive = lease.renewed_ms.is_some_and(|renewed_ms| now_ms.saturating_sub(renewed_ms) < lease_ms);
            if alive != node.up {
                transitions.push((node.id, alive));
            }
        }
        if newly_down {
            self.detect_mass_failure(topology, now_ms);
        }
        transitions
    }

    /// The nodes that have been down for `delay_ms`, plus `mass_failure_delay_ms` if many went down with them.
    pub(super) fn down_for(&self, delay_ms: u64, mass_failure_delay_ms: u64) -> BTreeSet<NodeId> {
        let due = |lease: &Lease| {
            let extra_ms = if lease.mass_failure { mass_failure_delay_ms } else { 0 };
            !lease.up && self.stepped_ms.saturating_sub(lease.since_ms) >= delay_ms.saturating_add(extra_ms)
        };
        self.nodes.iter().filter(|(_, lease)| due(lease)).map(|(id, _)| *id).collect()
    }

    /// Losing over a third of a tenant, or several zones, is more likely a network fault than lost disks, and copying
    /// that much would overload the remaining servers.
    fn detect_mass_failure(&mut self, topology: &Topology, now_ms: u64) {
        let recent = |lease: &Lease| !lease.up && now_ms.saturating_sub(lease.since_ms) <= MASS_FAILURE_WINDOW_MS;
        let (mut tags, mut zones) = (BTreeMap::<_, Vec<&Node>>::new(), BTreeMap::<_, Vec<&Node>>::new());
        for node in topology.nodes_with(NodeRole::Server) {
            zones.entry(&node.zone).or_default().push(node);
            let own = node.tags.iter().filter(|tag| cluster_placement::pools::parse_pool_tag(tag).is_none());
            own.for_each(|tag| tags.entry(tag).or_default().push(node));
        }
        let failed = |nodes: &[&Node]| nodes.iter().filter(|node| recent(&self.nodes[&node.id])).count();
        if tags.values().any(|nodes| failed(nodes) > (nodes.len() / 3).max(1))
            || zones.values().filter(|nodes| failed(nodes) == nodes.len()).count() > 1
        {
            self.nodes.values_mut().filter(|lease| recent(lease)).for_each(|lease| lease.mass_failure = true);
        }
    }
}
