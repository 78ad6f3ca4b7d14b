//! What the controller needs from the servers.

use crate::distribution::Distribution;
use cluster_catalog::{State, Tombstone};
use cluster_deepstore::PreparedSegment;
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation};
use shard_plan::scan_error;
use std::io;
use std::sync::Arc;

pub enum Servers {
    Local(Arc<dyn LocalHost>),
    Cluster(Arc<Distribution>),
}

/// A server in this process that holds every segment, and that the controller drives directly.
pub trait LocalHost: SegmentHost {
    /// Loads segments before they become visible. The error holds the index of the segment that failed.
    fn prepare(&self, segments: &[PreparedSegment<'_>]) -> Result<(), (usize, scan_error::Error)>;

    /// Unloads a prepared segment whose push failed.
    fn forget(&self, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation);
}

/// The servers of all tables. Calls may block.
pub trait SegmentHost: Send + Sync {
    /// Returns once new queries see `state`.
    fn follow(&self, state: &Arc<State>);

    /// Retries the segments that failed to load.
    fn reload(&self, state: &Arc<State>) {
        self.follow(state);
    }

    /// Deletes the copies that expired tombstones cover.
    fn drop_files(&self, tombstones: &[Arc<Tombstone>]) -> io::Result<()>;

    /// Names of the table's visible segments that cannot be served.
    fn unavailable(&self, table: TableIncarnation) -> Vec<String>;
}
