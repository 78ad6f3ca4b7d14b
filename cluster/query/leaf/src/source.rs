//! How the leaf service finds a server's segments.

use crate::protocol::{ConsumingStats, MinOffsets, PartitionOffsets, PartitionRead};
use crate::virtual_columns::SegmentTimes;
use cluster_catalog::Table;
use cluster_routing::observed::SegmentSet;
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation};
use shard::{SegmentHandle, TableSnapshot};
use std::sync::Arc;

/// The segment replicas that a server has loaded.
pub trait SegmentSource: Send + Sync {
    fn handle(
        &self,
        table: TableIncarnation,
        ordinal: SegmentOrdinal,
        generation: Generation,
    ) -> Option<Arc<SegmentHandle>>;

    /// Grows whenever a segment is loaded or unloaded. Caches of handles must be checked again then.
    fn epoch(&self) -> u64;

    /// No segment of the table was loaded or unloaded after this epoch.
    fn table_epoch(&self, _table: TableIncarnation) -> u64 {
        self.epoch()
    }

    /// Also for a segment that has left the catalog and is still loaded for older queries.
    fn segment_times(&self, _handle: &SegmentHandle) -> Option<SegmentTimes> {
        None
    }

    /// Takes a scan's error; if it names a damaged copy, that copy is unloaded and downloaded again.
    fn report_corrupt(&self, error: &shard::Error);
}

/// How a broker reads the real-time tables of the server in its own process.
pub trait StreamSource: Send + Sync {
    /// `None` unless all of the segments and partitions can be read at once. `cache` keeps the snapshot of the
    /// segments for later queries.
    fn pin(
        &self,
        table: &Table,
        segments: &SegmentSet,
        partitions: &[PartitionRead],
        skip_upsert: bool,
        cache: bool,
    ) -> Option<(Arc<TableSnapshot>, ConsumingStats)>;

    /// Like `pin`, but also `None` if a partition is behind `min`. Returns the offsets that it pinned, if it knows them.
    fn pin_at_least(
        &self,
        table: &Table,
        segments: &SegmentSet,
        partitions: &[PartitionRead],
        skip_upsert: bool,
        cache: bool,
        min: &MinOffsets,
    ) -> Option<(Arc<TableSnapshot>, ConsumingStats, PartitionOffsets)> {
        let (snapshot, stats) = self.pin(table, segments, partitions, skip_upsert, cache)?;
        min.offsets.is_empty().then(|| (snapshot, stats, Vec::new()))
    }

    /// Like `pin_at_least`, as the snapshots that [`shard::Shards::run_extended`] takes: at least one.
    fn pin_parts(
        &self,
        table: &Table,
        segments: &SegmentSet,
        partitions: &[PartitionRead],
        skip_upsert: bool,
        cache: bool,
        min: &MinOffsets,
    ) -> Option<(Vec<Arc<TableSnapshot>>, ConsumingStats, PartitionOffsets)> {
        let (snapshot, stats, offsets) = self.pin_at_least(table, segments, partitions, skip_upsert, cache, min)?;
        Some((vec![snapshot], stats, offsets))
    }

    /// Reports how long a scan of such a snapshot took, so that background work can back off when queries slow down.
    fn observe_scan(&self, _latency: std::time::Duration) {}
}
