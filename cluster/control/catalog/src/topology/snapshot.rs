//! The topology's snapshot chunks. An empty topology has none.

use cluster_types::{NodeId, SegmentOrdinal, TableIncarnation};
use serde::{Deserialize, Serialize};

use super::{Claim, Lead, Node, REPLICAS_MAX, SlotId, TableAssignment, Target, Topology};
use crate::snapshot::{CHUNK_ROWS, batches, batches_by};

/// A node with the most and longest tags takes about 100 KiB.
const NODES_PER_CHUNK: usize = 32;

#[derive(Serialize, Deserialize)]
pub(crate) enum Chunk {
    Nodes(Vec<Node>),
    Removed(Vec<NodeId>),
    Leads(Vec<(u32, Lead)>),
    Claim(Claim),
    Version(TableIncarnation, u64),
    Slots(TableIncarnation, Vec<(SlotId, Vec<NodeId>)>),
    Segments(TableIncarnation, Vec<(SegmentOrdinal, Target)>),
    Released(TableIncarnation, Vec<((SegmentOrdinal, NodeId), i64)>),
}

impl Topology {
    pub(crate) fn chunks(&self) -> impl Iterator<Item = Chunk> + '_ {
        batches(self.nodes(), NODES_PER_CHUNK, Node::clone)
            .map(Chunk::Nodes)
            .chain(batches(self.removed.iter(), CHUNK_ROWS, |id| *id).map(Chunk::Removed))
            .chain(batches(self.leads.iter(), CHUNK_ROWS, owned).map(Chunk::Leads))
            .chain(self.claims().cloned().map(Chunk::Claim))
            .chain(self.tables.iter().flat_map(|(table, assignment)| table_chunks(*table, assignment)))
    }

    pub(crate) fn add_chunk(&mut self, chunk: Chunk) {
        match chunk {
            Chunk::Nodes(rows) => rows.into_iter().for_each(|node| self.put_node(node)),
            Chunk::Removed(rows) => self.removed.extend(rows),
            Chunk::Leads(rows) => self.leads.extend(rows),
            Chunk::Claim(claim) => self.claims.insert(claim),
            Chunk::Version(table, version) => self.tables.entry(table).or_default().version = version,
            Chunk::Slots(table, rows) => self.tables.entry(table).or_default().slots.extend(rows),
            Chunk::Segments(table, rows) => self.tables.entry(table).or_default().segments.extend(rows),
            Chunk::Released(table, rows) => self.tables.entry(table).or_default().released.extend(rows),
        }
    }
}

fn table_chunks(table: TableIncarnation, assignment: &TableAssignment) -> impl Iterator<Item = Chunk> + '_ {
    // A long list counts as several rows.
    let weight = |servers: &[NodeId]| servers.len().div_ceil(REPLICAS_MAX).max(1);
    let target_weight = move |target: &Target| match target {
        Target::Servers(servers) => weight(servers),
        Target::Slot(_) => 1,
    };
    let slots = batches_by(assignment.slots.iter(), CHUNK_ROWS, move |(_, servers)| weight(servers), owned);
    let segments = batches_by(assignment.segments.iter(), CHUNK_ROWS, move |(_, target)| target_weight(target), owned);
    std::iter::once(Chunk::Version(table, assignment.version))
        .chain(slots.map(move |rows| Chunk::Slots(table, rows)))
        .chain(segments.map(move |rows| Chunk::Segments(table, rows)))
        .chain(batches(assignment.released.iter(), CHUNK_ROWS, owned).map(move |rows| Chunk::Released(table, rows)))
}

fn owned<K: Clone, V: Clone>((key, value): (&K, &V)) -> (K, V) {
    (key.clone(), value.clone())
}
