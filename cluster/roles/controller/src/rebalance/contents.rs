//! The segments that a move carries, and the state of its servers.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::realtime::{ordinal_partition, partition_ordinal, partition_slot};
use cluster_catalog::topology::{SlotId, Target, Topology};
use cluster_catalog::{Segment, Table};
use cluster_placement::rebalance::{Item, Move};
use cluster_routing::observed::Observed;
use cluster_routing::partitions::Freshness;
use cluster_types::{Generation, NodeId, NodeRole, SegmentOrdinal, TableIncarnation};

use crate::jobs::Context;
use crate::settings::Settings;

/// A committed segment, or the consuming segment of a partition.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub name: &'a str,
    pub ordinal: SegmentOrdinal,
    pub generation: Generation,
    pub bytes: u64,
}

pub(super) struct Contents<'a> {
    table: &'a Table,
    partitions: BTreeMap<SlotId, Vec<Part<'a>>>,
}

impl<'a> Contents<'a> {
    /// `moves` are ordered by item. A segment with a move of its own does not move with its partition.
    pub fn new(context: Context<'_>, table: &'a Table, moves: &[Move]) -> Contents<'a> {
        let mut partitions = BTreeMap::new();
        for step in moves.iter().rev() {
            let Item::Partition(slot) = step.item else { break };
            partitions.insert(slot, Vec::new());
        }
        let assignment = context.state.topology().assignment(table.incarnation).filter(|_| !partitions.is_empty());
        for (assignment, part) in assignment.into_iter().flat_map(|a| all_parts(table).map(move |part| (a, part))) {
            let slot = match (assignment.target(part.ordinal), ordinal_partition(part.ordinal)) {
                (_, Some(partition)) => partition_slot(partition),
                (Some(Target::Slot(slot)), _) => *slot,
                _ => continue,
            };
            if moves.binary_search_by_key(&Item::Segment(part.ordinal, None), |step| step.item).is_err() {
                partitions.entry(slot).or_default().push(part);
            }
        }
        Contents { table, partitions }
    }

    /// Empty for a segment that was deleted.
    pub fn of(&self, item: Item) -> Vec<Part<'a>> {
        match item {
            Item::Slot(_) => Vec::new(),
            Item::Segment(ordinal, _) => {
                self.table.segment_by_ordinal(ordinal).map(|s| part_of(s)).into_iter().collect()
            }
            Item::Partition(slot) => self.partitions.get(&slot).cloned().unwrap_or_default(),
        }
    }
}

fn part_of(segment: &Segment) -> Part<'_> {
    Part { name: &segment.name, ordinal: segment.ordinal, generation: segment.generation, bytes: segment.bytes }
}

pub(super) fn all_parts(table: &Table) -> impl Iterator<Item = Part<'_>> {
    table.segments().map(|segment| part_of(segment)).chain(table.stream().partitions().map(|partition| Part {
        name: &partition.consuming.name,
        ordinal: partition_ordinal(partition.id),
        generation: Generation(0),
        bytes: 0,
    }))
}

/// The segments of unfinished pushes that servers can load.
pub(super) fn stored_pushes(table: &Table) -> impl Iterator<Item = (SegmentOrdinal, Generation)> {
    let segments = table.staged().filter(|(_, push)| push.is_stored()).flat_map(|(_, push)| push.segments());
    segments.filter_map(|segment| segment.ordinal.zip(segment.generation))
}

/// Whether the replica is online. A consumer that lags is, since the cause may be its stream.
pub(crate) fn is_online(
    observed: &Observed,
    id: NodeId,
    table: TableIncarnation,
    ordinal: SegmentOrdinal,
    generation: Generation,
) -> bool {
    let freshness = || observed.servers.get(&id)?.freshness(table, ordinal_partition(ordinal)?);
    observed.has(id, table, ordinal, generation) || freshness() == Some(Freshness::Lagging)
}

pub(super) fn server_name(context: Context<'_>, id: NodeId) -> String {
    context.state.topology().node(id).map_or_else(|| id.to_string(), |node| node.instance_name(NodeRole::Server))
}

/// Servers that were removed, or have been down for longer than the repair delay without a maintenance claim.
pub(crate) fn lost_servers(context: Context<'_>) -> BTreeSet<NodeId> {
    let (topology, delay_ms) = (context.state.topology(), Settings::of(context.state.configs()).repair_delay_ms);
    let down = topology.nodes().filter(|node| !node.up && !topology.is_claimed(node.id));
    let lost = down.filter(|node| node.since_ms.saturating_add_unsigned(delay_ms) <= context.now_ms);
    lost.map(|node| node.id).chain(topology.removed()).collect()
}

/// Whether the server is down without a maintenance claim, and disabled so that jobs go on without it.
pub(super) fn is_disabled_and_down(topology: &Topology, id: NodeId) -> bool {
    topology.node(id).is_some_and(|node| !node.enabled && !node.up) && !topology.is_claimed(id)
}

/// The share of a server's disk that is used once it has `extra` more bytes.
pub(super) fn disk_share(context: Context<'_>, id: NodeId, extra: i64) -> Option<f64> {
    let disk = context.observed.servers.get(&id)?.disk?;
    Some(disk.used_bytes.saturating_add_signed(extra) as f64 / disk.total_bytes.max(1) as f64)
}
