//! The nodes of a cluster, the servers assigned to each segment, and the lead controllers.

mod apply;
mod assignment;
mod change;
mod claims;
mod node;
mod partial;
pub(crate) mod snapshot;

use std::sync::Arc;

use cluster_types::{NodeId, NodeRole, SegmentOrdinal, TableIncarnation};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

pub use assignment::{SlotId, TableAssignment, Target};
pub use change::{Assign, Fenced, TopologyChange};
pub use claims::{CLAIM_NODES_MAX, Claim, ClaimChange, ClaimPhase, Grant};
pub use node::{ControllerMode, DEFAULT_TENANT, DEFAULT_WEIGHT, Node, NodeSpec};

use crate::State;

pub const NODES_MAX: usize = 20_000;
pub const TAGS_MAX: usize = 100;
pub const WEIGHT_MAX: u32 = 100_000;
/// The most servers that one segment can be assigned to, including replicas that are being replaced.
pub const REPLICAS_MAX: usize = 128;
/// The same from the feature level for long lists, which only tables on all servers have.
pub const LONG_REPLICAS_MAX: usize = 2_048;
/// Tables are hashed into this many partitions, each led by one controller.
pub const LEAD_PARTITIONS: u32 = 24;

/// The controller that runs the periodic tasks of a lead partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lead {
    pub node: NodeId,
    /// Grows whenever the partition moves. See [`Fenced`].
    pub epoch: u64,
}

#[derive(Debug, Clone, Default)]
pub struct Topology {
    nodes: OrdMap<NodeId, Arc<Node>>,
    // Indexes of `nodes`.
    by_role: OrdMap<NodeRole, OrdSet<NodeId>>,
    by_tag: OrdMap<String, OrdSet<NodeId>>,
    by_host: OrdSet<(String, NodeId)>,
    removed: OrdSet<NodeId>,
    leads: OrdMap<u32, Lead>,
    claims: claims::Claims,
    tables: OrdMap<TableIncarnation, TableAssignment>,
}

impl State {
    pub fn topology(&self) -> &Topology {
        &self.topology
    }
}

impl Topology {
    /// Ordered by id.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &Node> {
        self.nodes.values().map(|node| &**node)
    }

    pub fn nodes_with(&self, role: NodeRole) -> impl Iterator<Item = &Node> {
        // Most nodes are servers, so looking each of those up would be slower.
        let is_common = role == NodeRole::Server;
        let scanned = is_common.then(|| self.nodes().filter(move |node| node.roles.contains(role)));
        scanned.into_iter().flatten().chain(self.listed(self.by_role.get(&role).filter(|_| !is_common)))
    }

    /// Ordered by id.
    pub fn nodes_tagged<'a>(&'a self, tag: &str) -> impl Iterator<Item = &'a Node> + use<'a> {
        self.listed(self.by_tag.get(tag))
    }

    /// Ordered by id.
    pub fn nodes_on_host<'a>(&'a self, host_id: &str) -> impl Iterator<Item = &'a Node> + use<'a> {
        let key = |id: u64| (host_id.to_owned(), NodeId(id));
        self.by_host.range(key(0)..=key(u64::MAX)).filter_map(|(_, id)| self.node(*id))
    }

    fn listed<'a>(&'a self, ids: Option<&'a OrdSet<NodeId>>) -> impl Iterator<Item = &'a Node> + use<'a> {
        ids.into_iter().flatten().filter_map(|id| self.node(*id))
    }

    /// Adds or replaces a node. Any change of roles, tags or host must go through this.
    fn put_node(&mut self, node: Node) {
        self.take_node(node.id);
        for role in node.roles.iter() {
            self.by_role.entry(role).or_default().insert(node.id);
        }
        for tag in &node.tags {
            self.by_tag.entry(tag.clone()).or_default().insert(node.id);
        }
        self.by_host.insert((node.host_id.clone(), node.id));
        self.nodes.insert(node.id, Arc::new(node));
    }

    fn take_node(&mut self, id: NodeId) -> Option<Arc<Node>> {
        fn unlist<K: Ord + Clone>(index: &mut OrdMap<K, OrdSet<NodeId>>, key: &K, id: NodeId) {
            if index.get_mut(key).is_some_and(|ids| ids.remove(&id).is_some() && ids.is_empty()) {
                index.remove(key);
            }
        }
        let node = self.nodes.remove(&id)?;
        node.roles.iter().for_each(|role| unlist(&mut self.by_role, &role, id));
        node.tags.iter().for_each(|tag| unlist(&mut self.by_tag, tag, id));
        self.by_host.remove(&(node.host_id.clone(), id));
        Some(node)
    }

    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id).map(|node| &**node)
    }

    /// A removed id can never register again.
    pub fn is_removed(&self, id: NodeId) -> bool {
        self.removed.contains(&id)
    }

    pub fn removed(&self) -> impl Iterator<Item = NodeId> {
        self.removed.iter().copied()
    }

    pub fn lead(&self, partition: u32) -> Option<Lead> {
        self.leads.get(&partition).copied()
    }

    /// Kept until the table's tombstone is purged.
    pub fn assignment(&self, table: TableIncarnation) -> Option<&TableAssignment> {
        self.tables.get(&table)
    }

    /// The servers that should hold a staged, visible or tombstoned segment, in replica-group order. Replicas that are
    /// being replaced come last. A removed node stays listed until it is replaced.
    pub fn replicas(&self, table: TableIncarnation, ordinal: SegmentOrdinal) -> &[NodeId] {
        self.assignment(table).map(|assignment| assignment.replicas(ordinal)).unwrap_or_default()
    }

    /// Whether the segment was taken off this server, which allows the server to delete its copy.
    pub fn released(&self, table: TableIncarnation, ordinal: SegmentOrdinal, node: NodeId) -> bool {
        self.released_at(table, ordinal, node).is_some()
    }

    /// The log time of the release.
    pub fn released_at(&self, table: TableIncarnation, ordinal: SegmentOrdinal, node: NodeId) -> Option<i64> {
        self.assignment(table)?.released.get(&(ordinal, node)).copied()
    }
}
