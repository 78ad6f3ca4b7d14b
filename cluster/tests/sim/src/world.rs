//! What the roles share: the cluster, the segment files, and the servers' reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_catalog::State;
use cluster_routing::observed::{Observed, ServerReport};
use cluster_server::replica::plan::ReplicaId;
use cluster_types::{NodeId, NodeRole, OperationId};

use crate::cluster::Cluster;
use crate::trace::{Checked, ensure};

const SILENCE_MS: u64 = 800;

/// A mistake that the simulator makes on purpose, to show that its checks notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    AcknowledgeBeforeSync,
    PublishBeforeLoad,
    DeleteByAbsence,
}

pub struct World {
    pub cluster: Cluster,
    pub bug: Option<Bug>,
    /// Whether restarted nodes log a new kind of error.
    pub bad_build: bool,
    /// The intact segment files on each node's disk.
    pub files: BTreeSet<(ReplicaId, NodeId)>,
    /// `None` without a shared deep store.
    pub deep_store: Option<BTreeSet<ReplicaId>>,
    pub deep_store_down_until: u64,
    /// What each server's process has open for queries.
    pub open: BTreeSet<(ReplicaId, NodeId)>,
    /// Copies that were loaded and not deleted. Faults leave this alone, so that no decision is blamed for them.
    pub once_loaded: BTreeSet<(ReplicaId, NodeId)>,
    /// The push that first staged each segment generation.
    pub staged_by: BTreeMap<ReplicaId, OperationId>,
    /// Servers whose downloads fail.
    pub full_disks: BTreeSet<NodeId>,
    pub reports: BTreeMap<NodeId, Arc<ServerReport>>,
}

impl World {
    pub fn new(mut cluster: Cluster, bug: Option<Bug>) -> World {
        let (files, open, once_loaded, staged_by, full_disks, reports) = Default::default();
        let deep_store = cluster.rng.bool().then(BTreeSet::new);
        World {
            cluster,
            bug,
            files,
            deep_store,
            deep_store_down_until: 0,
            bad_build: false,
            open,
            once_loaded,
            staged_by,
            full_disks,
            reports,
        }
    }

    pub fn holders(&self, segment: ReplicaId) -> impl Iterator<Item = NodeId> {
        self.files.range((segment, NodeId(0))..(segment, NodeId(u64::MAX))).map(|(_, node)| *node)
    }

    pub fn in_deep_store(&self, segment: ReplicaId) -> bool {
        self.deep_store.as_ref().is_some_and(|objects| objects.contains(&segment))
    }

    pub fn deep_store_is_up(&self) -> bool {
        self.deep_store_down_until <= self.cluster.now
    }

    pub fn delete(&mut self, segment @ (table, ordinal, _): ReplicaId, node: NodeId) -> Checked {
        self.once_loaded.remove(&(segment, node));
        if self.files.remove(&(segment, node)) {
            let history = &self.cluster.history;
            let released = || history.committed.iter().any(|state| state.topology().released(table, ordinal, node));
            let allowed = !is_visible(history.newest(), segment) || released();
            ensure!(allowed, NoSegmentLost, "node {node} deleted {segment:?} without a tombstone or a release");
        }
        Ok(())
    }
}

pub fn is_visible(state: &State, (table, ordinal, generation): ReplicaId) -> bool {
    state.table(table).and_then(|table| table.segment_by_ordinal(ordinal)).is_some_and(|s| s.generation == generation)
}

/// One process's view of the servers.
#[derive(Default)]
pub struct Observer {
    pub observed: Observed,
    heard_at: BTreeMap<NodeId, u64>,
}

impl Observer {
    pub fn refresh(&mut self, world: &mut World, id: NodeId, state: &State) {
        let World { cluster, reports, .. } = world;
        let Observed { servers, silent } = &mut self.observed;
        for server in state.topology().nodes_with(NodeRole::Server).map(|node| node.id) {
            let dropped = cluster.now < cluster.network.unreliable_until && cluster.rng.bool();
            if let Some(report) = reports.get(&server).filter(|_| !dropped && cluster.reaches(id, server)) {
                servers.insert(server, report.clone());
                silent.remove(&server);
                self.heard_at.insert(server, cluster.now);
            }
        }
        silent.extend(servers.extract_if(.., |server, _| self.heard_at[server] + SILENCE_MS <= cluster.now));
    }
}
