//! A machine, and the process that may be running on it.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::NodeSpec;
use cluster_consensus::Mode;
use cluster_consensus::protocol::{Core, Input, TICK};
use cluster_types::{NodeId, NodeRole};

use crate::disk::SimDisk;

/// A node and its boot count.
pub type ProcessId = (NodeId, u64);

pub struct Node {
    pub spec: NodeSpec,
    pub mode: Mode,
    pub disk: SimDisk,
    pub clock: Clock,
    pub process: Option<Process>,
    pub boots: u64,
    pub restart_at: u64,
    pub paused_until: u64,
    /// Switched off for good.
    pub retired: bool,
    /// Whether a failing disk operation stands for a power loss at that moment, or for an error that the node sees.
    pub failure_cuts_power: bool,
    /// When its catalog files last became whole. `None` while they are new or damaged.
    pub intact_since: Option<u64>,
    /// The applied index that it last showed.
    pub shown_index: u64,
}

impl Node {
    pub fn is_controller(&self) -> bool {
        self.spec.roles.contains(NodeRole::Controller)
    }
}

pub struct Clock {
    pub tick_ms: u64,
    pub wall_offset_ms: i64,
    pub monotonic_offset_ms: u64,
}

impl Default for Clock {
    fn default() -> Clock {
        Clock { tick_ms: TICK.as_millis() as u64, wall_offset_ms: 1_700_000_000_000, monotonic_offset_ms: 0 }
    }
}

pub struct Process {
    pub core: Core,
    /// Inputs for the next step.
    pub inbox: Vec<Input>,
    pub open_calls: BTreeSet<u64>,
    /// The caller and call of each reply token.
    pub callers: BTreeMap<u64, (ProcessId, u64)>,
}
