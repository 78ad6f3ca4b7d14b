//! What the controller needs from the servers.

use cluster_catalog::{State, Tombstone};
use cluster_deepstore::PreparedSegment;
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation};
use shard_plan::scan_error;
use std::io;
use std::sync::Arc;

/// Loads and unloads segments. Calls may block.
pub trait SegmentHost: Send + Sync {
    /// Loads segments before they become visible. The error holds the index of the segment that failed.
    fn prepare(&self, segments: &[PreparedSegment<'_>]) -> Result<(), (usize, scan_error::Error)>;

    /// Unloads a prepared segment whose push failed.
    fn forget(&self, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation);

    /// Returns once new queries see `state`.
    fn follow(&self, state: &Arc<State>);

    /// Deletes the local copies that an expired tombstone covers.
    fn drop_files(&self, tombstone: &Tombstone) -> io::Result<()>;

    /// Names of the table's visible segments that cannot be served.
    fn unavailable(&self, table: TableIncarnation) -> Vec<String>;
}
