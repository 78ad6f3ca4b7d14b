//! The servers assigned to the segments of one table: Pinot's ideal state.

use std::collections::BTreeMap;

use cluster_types::{NodeId, SegmentOrdinal};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Assign;
use crate::realtime::{ordinal_partition, partition_slot};

/// A mirror set: one server from each replica group, all holding the same segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlotId {
    pub partition: u32,
    /// The position among the partition's servers within a replica group.
    pub index: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Target {
    /// By reference, so that replacing a server changes one row per slot.
    Slot(SlotId),
    Servers(Vec<NodeId>),
}

#[derive(Debug, Clone, Default)]
pub struct TableAssignment {
    pub(super) version: u64,
    pub(super) slots: OrdMap<SlotId, Vec<NodeId>>,
    pub(super) segments: OrdMap<SegmentOrdinal, Target>,
    pub(super) released: OrdMap<(SegmentOrdinal, NodeId), i64>,
}

impl TableAssignment {
    /// Grows by one with every [`Assign`].
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn slots(&self) -> impl Iterator<Item = (SlotId, &[NodeId])> {
        self.slots.iter().map(|(slot, servers)| (*slot, servers.as_slice()))
    }

    pub fn segments(&self) -> impl Iterator<Item = (SegmentOrdinal, &Target)> {
        self.segments.iter().map(|(ordinal, target)| (*ordinal, target))
    }

    pub fn target(&self, ordinal: SegmentOrdinal) -> Option<&Target> {
        self.segments.get(&ordinal)
    }

    pub fn replicas(&self, ordinal: SegmentOrdinal) -> &[NodeId] {
        match self.segments.get(&ordinal) {
            Some(Target::Servers(servers)) => servers.as_slice(),
            Some(Target::Slot(slot)) => self.slots.get(slot).map(Vec::as_slice).unwrap_or_default(),
            None => {
                let slot = ordinal_partition(ordinal).and_then(|partition| self.slots.get(&partition_slot(partition)));
                slot.map(Vec::as_slice).unwrap_or_default()
            }
        }
    }

    /// Applies a validated change, and records a release for every replica that it takes away.
    pub(super) fn update(&mut self, change: &Assign, now_ms: i64) {
        let before = self.clone();
        let slots: BTreeMap<SlotId, Vec<NodeId>> = change.slots.iter().cloned().collect();
        let mut affected: Vec<SegmentOrdinal> = change.segments.iter().map(|(ordinal, _)| *ordinal).collect();
        if !slots.is_empty() {
            let moved = |target: &Target| matches!(target, Target::Slot(slot) if slots.contains_key(slot));
            affected.extend(before.segments().filter(|(_, target)| moved(target)).map(|(ordinal, _)| ordinal));
        }
        self.version += 1;
        self.slots.extend(slots);
        self.segments.extend(change.segments.iter().cloned());
        for ordinal in affected {
            let after = self.replicas(ordinal).to_vec();
            for node in before.replicas(ordinal).iter().filter(|node| !after.contains(node)) {
                self.released.insert((ordinal, *node), now_ms);
            }
            for node in after {
                self.released.remove(&(ordinal, node));
            }
        }
    }

    pub(super) fn forget(&mut self, ordinal: SegmentOrdinal) {
        self.segments.remove(&ordinal);
        let all_nodes = (ordinal, NodeId(0))..=(ordinal, NodeId(u64::MAX));
        let releases: Vec<_> = self.released.range(all_nodes).map(|(key, _)| *key).collect();
        for key in releases {
            self.released.remove(&key);
        }
    }
}
