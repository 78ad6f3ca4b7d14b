//! The commands that change the topology.

use std::collections::BTreeSet;

use cluster_types::{NodeId, SegmentOrdinal, TableIncarnation};
use serde::{Deserialize, Serialize};

use super::{NodeSpec, SlotId, Target};
use crate::Body;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum TopologyChange {
    /// Adds a node or updates its spec, and marks it up. A known node keeps its tags and `enabled`.
    RegisterNode(NodeSpec),
    RemoveNode(NodeId),
    SetTags(Vec<(NodeId, BTreeSet<String>)>),
    SetEnabled {
        node: NodeId,
        enabled: bool,
    },
    SetUp(Vec<(NodeId, bool)>),
    /// Moves lead partitions to controllers.
    SetLeads(Vec<(u32, NodeId)>),
    Assign(Assign),
}

/// Sets the servers of slots and the targets of segments. Servers that lose a segment are recorded as released.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Assign {
    pub table: TableIncarnation,
    /// The assignment version that the change was planned from; 0 for a table without one.
    pub if_version: u64,
    pub slots: Vec<(SlotId, Vec<NodeId>)>,
    pub segments: Vec<(SegmentOrdinal, Target)>,
}

/// A command of a lead controller, rejected if the partition has moved since `epoch`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fenced {
    pub partition: u32,
    pub epoch: u64,
    pub body: Box<Body>,
}
