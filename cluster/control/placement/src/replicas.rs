//! Grows and shrinks the server list of one segment or mirror set.

use std::collections::BTreeMap;

use cluster_catalog::topology::{LONG_REPLICAS_MAX, REPLICAS_MAX};
use cluster_types::NodeId;
use cluster_types::feature_level::LONG_REPLICA_LISTS;

use crate::Policy;
use crate::picker::Picker;

/// Leaves room in a server list for replacements.
pub(crate) const REPLICATION_MAX: usize = 100;
/// The same for a table that is on all servers, which may move to as many others.
const ALL_SERVERS_MAX: usize = 1_000;

pub(crate) fn all_servers_max(feature_level: u32) -> usize {
    if feature_level >= LONG_REPLICA_LISTS { ALL_SERVERS_MAX } else { REPLICATION_MAX }
}

impl Policy {
    pub(crate) fn planned_replicas(&self) -> usize {
        if self.all_servers { self.replication } else { self.replication.min(REPLICATION_MAX) }
    }
}

pub(crate) struct Replicator {
    pub(crate) picker: Picker,
    pub(crate) replication: usize,
    pub(crate) all_servers: bool,
}

impl Replicator {
    pub(crate) fn new(picker: Picker, policy: &Policy) -> Replicator {
        Replicator { picker, replication: policy.planned_replicas(), all_servers: policy.all_servers }
    }

    /// The live replicas that a push needs to survive the loss of a host.
    pub(crate) fn live_needed(&self) -> usize {
        self.replication.min(2)
    }

    /// Empty if there is no candidate.
    pub(crate) fn place(&mut self) -> Vec<NodeId> {
        let mut servers = if self.all_servers { self.picker.on_other_hosts(&[], true) } else { Vec::new() };
        servers.truncate(self.replication);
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
        let mut kept = self.shortlist(servers, &serving);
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

    /// Drops most servers of a former dimension table, because [`Replicator::surplus`] is slow on long lists.
    fn shortlist(&self, servers: &[NodeId], serving: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let mut kept = servers.to_vec();
        if kept.len() > REPLICAS_MAX {
            let mut in_zone = BTreeMap::new();
            kept.sort_by_cached_key(|id| (self.picker.is_lost(*id), self.picker.count_up(&[*id]) == 0, !serving(*id)));
            kept.retain(|id| {
                *in_zone.entry(self.picker.zone(*id)).and_modify(|count| *count += 1).or_insert(1) <= self.replication
            });
        }
        kept
    }

    /// Releases only removed servers. A rebalance releases those that have left the tenant.
    fn add_all(&mut self, servers: &mut Vec<NodeId>) {
        let picker = &self.picker;
        let holders = servers.iter().filter(|id| !picker.is_lost(**id) && picker.all_eligible(&[**id])).count();
        let longest = if self.replication > REPLICATION_MAX { LONG_REPLICAS_MAX } else { REPLICAS_MAX };
        let missing = self.replication.saturating_sub(holders).min(longest.saturating_sub(servers.len()));
        if missing > 0 {
            servers.extend(picker.on_other_hosts(servers, false).into_iter().take(missing));
        }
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
