//! The replicas that may serve each segment, ranked by how likely they are to respond.

use crate::observed::{Observed, ServerReport};
use crate::partitions::Freshness;
use cluster_catalog::Table;
use cluster_catalog::realtime::ordinal_partition;
use cluster_catalog::topology::Topology;
use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation};
use std::collections::{BTreeMap, BTreeSet};

/// A segment and its target placement.
#[derive(Debug, Clone, Copy)]
pub struct PlacedSegment<'a> {
    pub ordinal: SegmentOrdinal,
    pub generation: Generation,
    pub rows: u64,
    /// Set if all rows belong to one partition.
    pub partition: Option<u32>,
    /// In replica-group order.
    pub assigned: &'a [NodeId],
}

impl<'a> PlacedSegment<'a> {
    /// The segment or stream partition that has this ordinal.
    pub fn of(topology: &'a Topology, table: &Table, ordinal: SegmentOrdinal) -> Option<PlacedSegment<'a>> {
        let assigned = topology.replicas(table.incarnation, ordinal);
        if let partition @ Some(_) = ordinal_partition(ordinal) {
            return Some(PlacedSegment { ordinal, generation: Generation(0), rows: 1, partition, assigned });
        }
        let segment = table.segment_by_ordinal(ordinal)?;
        let partition = segment.partition.as_ref().filter(|of| of.ids.len() == 1).map(|of| of.ids[0]);
        Some(PlacedSegment { ordinal, generation: segment.generation, rows: segment.rows, partition, assigned })
    }
}

/// Best first. A replica is used only if no better one is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Serving,
    /// Loaded and live, but draining, disabled or no longer assigned.
    Leaving,
    /// A consumer that is behind its stream.
    Lagging,
    /// Assigned to a live server whose report may lag behind the catalog.
    Unreported,
    /// No heartbeat, which may only mean that the server is slow or that this broker just started.
    Silent,
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub ordinal: SegmentOrdinal,
    pub generation: Generation,
    pub rows: u64,
    pub partition: Option<u32>,
    pub assigned: Box<[NodeId]>,
    pub replicas: Vec<(NodeId, Health)>,
}

/// The candidate replicas of one table version.
#[derive(Debug)]
pub struct RoutingTable {
    pub(crate) entries: BTreeMap<SegmentOrdinal, Entry>,
    replication: usize,
    servers: usize,
}

impl RoutingTable {
    pub fn new<'a>(
        table: TableIncarnation,
        segments: impl IntoIterator<Item = PlacedSegment<'a>>,
        observed: &Observed,
        enabled: impl Fn(NodeId) -> bool,
    ) -> RoutingTable {
        let entry = |PlacedSegment { ordinal, generation, rows, partition, assigned }: PlacedSegment<'a>| {
            let is_lagging = |report: &ServerReport| {
                ordinal_partition(ordinal).and_then(|id| report.freshness(table, id)) == Some(Freshness::Lagging)
            };
            let health = |node: NodeId| match observed.servers.get(&node) {
                None => Health::Silent,
                Some(report) if is_lagging(report) => Health::Lagging,
                Some(report) if !report.has(table, ordinal, generation) => Health::Unreported,
                Some(report) if report.draining || !enabled(node) => Health::Leaving,
                Some(_) => Health::Serving,
            };
            let replicas = assigned.iter().map(|node| (*node, health(*node))).collect();
            (ordinal, Entry { ordinal, generation, rows, partition, assigned: assigned.into(), replicas })
        };
        let mut entries: BTreeMap<_, _> = segments.into_iter().map(entry).collect();
        // While a segment moves, its only loaded copies may be on servers that it is no longer assigned to.
        for (reports, health) in [(&observed.servers, Health::Leaving), (&observed.silent, Health::Silent)] {
            for (node, report) in reports {
                for (ordinal, generation) in report.tables.get(&table).iter().flat_map(|report| report.loaded.iter()) {
                    if let Some(entry) = entries.get_mut(&ordinal)
                        && entry.generation == generation
                        && entry.replicas.iter().all(|(known, _)| known != node)
                    {
                        entry.replicas.push((*node, health));
                    }
                }
            }
        }
        let replication = entries.values().map(|entry| entry.assigned.len()).max().unwrap_or(0);
        let servers = entries.values().flat_map(|entry| entry.assigned.iter()).collect::<BTreeSet<_>>().len();
        RoutingTable { entries, replication, servers }
    }

    /// How many servers the segments are assigned to.
    pub fn servers(&self) -> usize {
        self.servers
    }

    /// The number of [`crate::Selection::rotation`]s to cycle through. With `r` replicas, `r * (r - 1)` rotations spread
    /// the load evenly both over all replicas and over all but one.
    pub fn rotations(&self) -> usize {
        (self.replication * self.replication.saturating_sub(1)).max(1)
    }
}
