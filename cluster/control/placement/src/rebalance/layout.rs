//! A table's present placement, and the moves that differ from it.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{Node, SlotId, Target, Topology};
use cluster_catalog::{Segment, State, Table};
use cluster_types::{NodeId, NodeRole, SegmentOrdinal, TableIncarnation, TableType};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::Policy;
use crate::mirrors::{TenantSet, tenant_sets};
use crate::slots::Slots;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Item {
    /// A slot of an offline table. Its segments have moves of their own.
    Slot(SlotId),
    /// A segment, and the slot that it refers to afterwards.
    Segment(SegmentOrdinal, Option<SlotId>),
    /// A stream partition with its consuming segment and all segments in its slot.
    Partition(SlotId),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub item: Item,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
}

impl Move {
    pub fn added(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    pub fn removed(&self) -> impl Iterator<Item = NodeId> {
        self.from.iter().copied().filter(|id| !self.to.contains(id))
    }

    /// Whether it keeps a replica on a `lost` server at the expense of a live one, or ends without any live one.
    pub fn loses_live_replicas(&self, topology: &Topology, lost: &BTreeSet<NodeId>) -> bool {
        loses_live_replicas(topology, &self.from, &self.to, lost)
    }
}

pub(super) fn loses_live_replicas(
    topology: &Topology,
    from: &[NodeId],
    to: &[NodeId],
    lost: &BTreeSet<NodeId>,
) -> bool {
    // A server that is down may return to a replica that it keeps, but releasing one from it takes nothing away.
    let is_live =
        |id: &NodeId| !lost.contains(id) && (to.contains(id) || topology.node(*id).is_some_and(|node| node.up));
    let live = |servers: &[NodeId]| servers.iter().filter(|id| is_live(id)).count();
    live(to) < live(from).max(1).min(to.len())
}

pub(super) struct Placed<'a> {
    pub segment: &'a Segment,
    pub slot: Option<SlotId>,
    pub servers: &'a [NodeId],
}

pub(super) struct Layout<'a> {
    state: &'a State,
    pub topology: &'a Topology,
    pub policy: &'a Policy,
    pub table: TableIncarnation,
    pub is_stream: bool,
    pub seed: u64,
    pub slots: Slots,
    /// By the tag of their tier. Shuffled, so that no server ends up with one range of time.
    pub segments: BTreeMap<Option<&'a str>, Vec<Placed<'a>>>,
}

impl<'a> Layout<'a> {
    pub fn new(state: &'a State, table: &'a Table, policy: &'a Policy, now_ms: i64) -> Layout<'a> {
        let (topology, mut slots, mut segments) = (state.topology(), Slots::new(), BTreeMap::<_, Vec<_>>::new());
        if let Some(assignment) = topology.assignment(table.incarnation) {
            slots.extend(assignment.slots().map(|(slot, servers)| (slot, servers.to_vec())));
            let tiers = policy.tiers_in(topology);
            for segment in table.segments() {
                let (slot, servers) = match assignment.target(segment.ordinal) {
                    Some(Target::Slot(slot)) => (Some(*slot), assignment.replicas(segment.ordinal)),
                    Some(Target::Servers(servers)) => (None, servers.as_slice()),
                    None => continue,
                };
                let tag = tiers.of(segment, now_ms).map(|tier| tier.server_tag.as_str());
                segments.entry(tag).or_default().push(Placed { segment, slot, servers });
            }
        }
        for placed in segments.values_mut() {
            placed.sort_by_cached_key(|placed| xxh3_64(&placed.segment.ordinal.0.to_le_bytes()));
        }
        // Equal slots and an equal seed make mirrored tables choose the same servers.
        let seed = if policy.is_mirrored() { 0 } else { table.incarnation.0 };
        let is_stream = table.table_type() == TableType::Realtime;
        Layout { state, topology, policy, table: table.incarnation, is_stream, seed, slots, segments }
    }

    /// Empty unless the table is mirrored. It visits every table.
    pub fn tenant_sets(&self) -> Vec<TenantSet> {
        tenant_sets(self.state, self.policy)
    }

    /// The servers of a tier, or of the table itself, that may get replicas.
    pub fn candidates(&self, tier: Option<&str>, excluded: &BTreeSet<NodeId>) -> Vec<&'a Node> {
        let mut nodes = match tier {
            Some(tag) => self.policy.tier_members(self.topology, tag),
            None => self.policy.members(self.topology, NodeRole::Server),
        };
        nodes.retain(|node| node.enabled && !excluded.contains(&node.id));
        nodes
    }

    pub fn slot_moves(&self, slots: &Slots) -> impl Iterator<Item = Move> {
        slots.iter().filter(|(slot, to)| self.slots.get(slot) != Some(to)).map(|(slot, to)| Move {
            item: if self.is_stream { Item::Partition(*slot) } else { Item::Slot(*slot) },
            from: self.slots.get(slot).cloned().unwrap_or_default(),
            to: to.clone(),
        })
    }
}

impl Placed<'_> {
    pub fn move_to(&self, slot: Option<SlotId>, to: &[NodeId]) -> Option<Move> {
        let item = Item::Segment(self.segment.ordinal, slot);
        (self.slot != slot || self.servers != to).then(|| Move { item, from: self.servers.to_vec(), to: to.to_vec() })
    }
}
