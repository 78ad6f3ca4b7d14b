//! Partial copies of the catalog, which brokers and servers hold while subscriptions are on.
//!
//! A partial copy is an ordinary [`State`] with some of the tables and nodes, and no jobs. It follows the whole catalog
//! by updates instead of commands: [`UpdateWriter`] encodes the rows that differ, and [`State::updated`] merges them.

mod changes;
pub(crate) mod diff;
mod holders;
mod merge;
mod records;
mod writer;

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_types::period::parse_period;
use cluster_types::{NodeId, NodeRole, Roles, SegmentOrdinal, TableIncarnation};
use serde::{Deserialize, Serialize};

pub use changes::Changes;
pub use writer::{Rows, UpdateWriter};

use crate::State;

/// The cluster config that turns subscriptions on.
pub const SUBSCRIPTIONS: &str = "controller.catalog.subscriptions";
/// The feature level that they need.
pub const SUBSCRIPTIONS_LEVEL: u32 = 5;
/// The cluster config that also paces the subscribers' heartbeats.
pub const LEASE: &str = "controller.lease.duration";
pub const LEASE_DEFAULT: Duration = Duration::from_secs(5);
pub const LEASE_MIN: Duration = Duration::from_secs(3);

/// Controllers and minions always hold the whole catalog.
pub fn may_subscribe(roles: Roles) -> bool {
    !roles.intersects(Roles::CONTROLLER.with(NodeRole::Minion))
}

/// The first chunk of an update: what to delete before its rows, which are snapshot chunks, are merged.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Deletions {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    everything: bool,
    /// The configs, and the records that belong to no table.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    shared: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    configs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    records: Vec<(String, String)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tombstones: Vec<u64>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    tables: BTreeSet<TableIncarnation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tables_except: Option<BTreeSet<TableIncarnation>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    within_tables: Vec<TableDeletions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes_except: Option<KnownNodes>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TableDeletions {
    table: TableIncarnation,
    /// Every row with one of these ordinals: the segment, its reservations, offsets, servers and releases.
    ordinals: BTreeSet<SegmentOrdinal>,
    partitions: Vec<u32>,
    slots: bool,
    events: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KnownNodes {
    peers: BTreeSet<NodeId>,
    others: BTreeSet<NodeId>,
}

impl State {
    pub fn has_subscriptions(&self) -> bool {
        self.feature_level >= SUBSCRIPTIONS_LEVEL
            && self.configs.get(SUBSCRIPTIONS).is_some_and(|value| value == "true")
    }

    /// Whether a node with these roles holds a partial copy.
    pub fn is_subscriber(&self, roles: Roles) -> bool {
        may_subscribe(roles) && self.has_subscriptions()
    }

    /// How long a node may be silent before it is recorded as down.
    pub fn lease(&self) -> Duration {
        let lease = self.configs.get(LEASE).and_then(|value| parse_period(value)).map(Duration::from_millis);
        lease.filter(|lease| *lease >= LEASE_MIN).unwrap_or(LEASE_DEFAULT)
    }

    /// Whether this is a partial copy, in which a table, segment or node that exists may be absent.
    pub fn is_partial(&self) -> bool {
        self.peers.is_some()
    }

    /// Whether the holder of a partial copy shares a table with the node. In a whole catalog every node is a peer.
    pub fn is_peer(&self, node: NodeId) -> bool {
        self.peers.as_ref().is_none_or(|peers| peers.contains(&node))
    }

    /// A partial copy as one update that replaces everything.
    pub fn to_update(&self) -> Vec<Vec<u8>> {
        let peers = self.peers.as_deref().cloned().unwrap_or_default();
        let others = self.topology.nodes().map(|node| node.id).collect();
        let nodes_except = Some(KnownNodes { peers, others });
        encode(&Deletions { everything: true, nodes_except, ..Deletions::default() }, self)
    }
}

fn encode(deletions: &Deletions, rows: &State) -> Vec<Vec<u8>> {
    std::iter::once(serde_json::to_vec(deletions).expect("plain data")).chain(rows.encode()).collect()
}
