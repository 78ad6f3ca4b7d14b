//! What servers report that they hold: Pinot's external view. Reports never enter the Raft log.

use crate::partitions::Freshness;
use cluster_catalog::realtime::ordinal_partition;
use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation, hex};
use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Segment generations of one table: a bitmap of ordinals per generation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Vec<(Generation, String)>", into = "Vec<(Generation, String)>")]
pub struct SegmentSet(BTreeMap<Generation, RoaringBitmap>);

impl SegmentSet {
    pub fn insert(&mut self, ordinal: SegmentOrdinal, generation: Generation) {
        self.0.entry(generation).or_default().insert(ordinal.0);
    }

    pub fn remove(&mut self, ordinal: SegmentOrdinal, generation: Generation) {
        if let Some(ordinals) = self.0.get_mut(&generation) {
            ordinals.remove(ordinal.0);
        }
    }

    pub fn contains(&self, ordinal: SegmentOrdinal, generation: Generation) -> bool {
        self.0.get(&generation).is_some_and(|ordinals| ordinals.contains(ordinal.0))
    }

    pub fn len(&self) -> u64 {
        self.0.values().map(RoaringBitmap::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// By generation, then by ordinal.
    pub fn iter(&self) -> impl Iterator<Item = (SegmentOrdinal, Generation)> {
        self.0.iter().flat_map(|(generation, ordinals)| ordinals.iter().map(|n| (SegmentOrdinal(n), *generation)))
    }
}

impl From<SegmentSet> for Vec<(Generation, String)> {
    fn from(set: SegmentSet) -> Self {
        let encode = |(generation, mut ordinals): (Generation, RoaringBitmap)| {
            let mut bytes = Vec::new();
            ordinals.optimize();
            ordinals.serialize_into(&mut bytes).expect("writing to memory succeeds");
            (generation, hex::encode(&bytes))
        };
        set.0.into_iter().map(encode).collect()
    }
}

impl TryFrom<Vec<(Generation, String)>> for SegmentSet {
    type Error = &'static str;

    fn try_from(bitmaps: Vec<(Generation, String)>) -> Result<Self, Self::Error> {
        let decode = |(generation, text): (Generation, String)| {
            Some((generation, RoaringBitmap::deserialize_from(&*hex::decode(&text)?).ok()?))
        };
        bitmaps.into_iter().map(decode).collect::<Option<_>>().map(SegmentSet).ok_or("malformed segment bitmap")
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TableReport {
    /// Verified, durable on the server's disk and open for queries. Includes staged and recently retired generations.
    pub loaded: SegmentSet,
    /// Assigned segments whose last load failed, with the reason. The server keeps trying.
    pub failed: Vec<(SegmentOrdinal, Generation, String)>,
    /// The stream partitions that the server consumes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub partitions: BTreeMap<u32, Freshness>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerReport {
    /// The server is about to stop, or is sick: it still answers, but brokers should prefer any other replica.
    pub draining: bool,
    pub tables: BTreeMap<TableIncarnation, TableReport>,
    #[serde(default)]
    pub disk: Option<DiskUsage>,
}

/// The file system of a server's segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    pub used_bytes: u64,
    pub total_bytes: u64,
}

impl ServerReport {
    pub fn freshness(&self, table: TableIncarnation, partition: u32) -> Option<Freshness> {
        self.tables.get(&table)?.partitions.get(&partition).copied()
    }

    /// Whether the segment is loaded or, for the ordinal of a stream partition, whether its consumer has caught up.
    pub fn has(&self, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation) -> bool {
        if let Some(partition) = ordinal_partition(ordinal) {
            return self.freshness(table, partition) == Some(Freshness::Fresh);
        }
        self.tables.get(&table).is_some_and(|report| report.loaded.contains(ordinal, generation))
    }
}

/// The latest reports that one node has received.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Observed {
    /// Servers whose heartbeats arrive.
    pub servers: BTreeMap<NodeId, Arc<ServerReport>>,
    /// The last reports of servers that went silent. They may only be slow, so a query tries them as a last resort.
    pub silent: BTreeMap<NodeId, Arc<ServerReport>>,
}

impl Observed {
    /// Whether a live server has loaded the segment.
    pub fn has(&self, node: NodeId, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation) -> bool {
        self.servers.get(&node).is_some_and(|report| report.has(table, ordinal, generation))
    }
}
