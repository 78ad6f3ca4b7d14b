//! Grows and shrinks the server list of one segment or mirror set.

use cluster_catalog::topology::REPLICAS_MAX;
use cluster_types::NodeId;

use crate::picker::Picker;

/// Leaves room in a server list for replacements.
pub(crate) const REPLICATION_MAX: usize = 100;

pub(crate) struct Replicator {
    pub(crate) picker: Picker,
    pub(crate) replication: usize,
    pub(crate) all_servers: bool,
}

impl Replicator {
    pub(crate) fn new(picker: Picker, replication: usize) -> Replicator {
        Replicator { picker, replication: replication.min(REPLICATION_MAX), all_servers: false }
    }

    /// The live replicas that a push needs to survive the loss of a host.
    pub(crate) fn live_needed(&self) -> usize {
        self.replication.min(2)
    }

    /// Empty if there is no candidate.
    pub(crate) fn place(&mut self) -> Vec<NodeId> {
        let mut servers = Vec::with_capacity(self.replication);
        while servers.len() < self.replication
            && let Some(id) = self.picker.pick(&servers, true)
        {
            servers.push(id);
        }
        // Aligns replica groups with zones.
        servers.sort_by_key(|id| self.picker.zone(*id));
        servers
    }

    /// Adds temporary replicas, so that a push need not wait for servers that are down.
    pub(crate) fn ensure_live(&mut self, servers: &mut Vec<NodeId>) {
        while self.picker.count_up(servers) < self.live_needed() && self.add(servers) {}
    }

    pub(crate) fn lacks_replicas(&self, servers: &[NodeId]) -> bool {
        servers.iter().filter(|id| !self.picker.is_lost(**id)).count() < self.replication
    }

    /// Adds missing replicas, `preferred` ones first, then releases surplus ones if all that remain are `serving`.
    /// Returns whether a release is still waiting for servers to load.
    pub(crate) fn repair(
        &mut self,
        servers: &mut Vec<NodeId>,
        preferred: &[NodeId],
        serving: impl Fn(NodeId) -> bool,
    ) -> bool {
        if self.all_servers {
            self.add_all(servers);
            return false;
        }
        let before = servers.len();
        while self.lacks_replicas(servers) && (self.adopt(servers, preferred) || self.add(servers)) {
            // The replacement joins the replica group of the lost server.
            if let Some(lost) = servers.iter().position(|id| self.picker.is_lost(*id)) {
                let last = servers.len() - 1;
                servers.swap(lost, last);
            }
        }
        if servers.len() > before {
            return true;
        }
        let mut kept = servers.clone();
        while let Some(surplus) = self.surplus(&kept, &serving) {
            kept.swap_remove(surplus);
        }
        if kept.len() == servers.len() {
            return false;
        }
        if kept.is_empty() || self.picker.count_up(&kept) < kept.len() {
            return false;
        }
        let safe = kept.iter().all(|id| serving(*id));
        if safe {
            *servers = kept;
        }
        !safe
    }

    /// Releases only removed servers. A rebalance releases those that have left the tenant.
    fn add_all(&mut self, servers: &mut Vec<NodeId>) {
        let holders = |picker: &Picker, ids: &[NodeId]| {
            ids.iter().filter(|id| !picker.is_lost(**id) && picker.all_eligible(&[**id])).count()
        };
        while holders(&self.picker, servers) < self.replication && self.add(servers) {}
        if servers.iter().any(|id| !self.picker.is_removed(*id)) {
            servers.retain(|id| !self.picker.is_removed(*id));
        }
    }

    fn adopt(&mut self, servers: &mut Vec<NodeId>, preferred: &[NodeId]) -> bool {
        let found = preferred.iter().find(|id| servers.len() < REPLICAS_MAX && self.picker.adopt(**id, servers));
        found.inspect(|id| servers.push(**id)).is_some()
    }

    fn add(&mut self, servers: &mut Vec<NodeId>) -> bool {
        servers.len() < REPLICAS_MAX && self.picker.pick(servers, false).inspect(|id| servers.push(*id)).is_some()
    }

    /// The position of the least useful replica among those whose release costs no zone.
    fn surplus(&self, servers: &[NodeId], serving: impl Fn(NodeId) -> bool) -> Option<usize> {
        let removed = servers.iter().position(|id| self.picker.is_removed(*id));
        if removed.is_some() || servers.len() <= self.replication {
            return removed;
        }
        let spare_zone = self.picker.count_zones(servers) > self.replication;
        let shares_zone =
            |id| servers.iter().any(|other| *other != id && self.picker.zone(*other) == self.picker.zone(id));
        (0..servers.len())
            .filter(|at| spare_zone || shares_zone(servers[*at]))
            .max_by_key(|at| (self.picker.is_lost(servers[*at]), !serving(servers[*at])))
    }
}
