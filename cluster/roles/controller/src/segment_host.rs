//! What the controller needs from the servers.

use crate::distribution::Distribution;
use crate::legacy::LocalHost;
use cluster_catalog::{State, Tombstone};
use cluster_types::TableIncarnation;
use std::io;
use std::sync::Arc;

pub enum Servers {
    /// The one-node engine of the first release. No node uses it.
    Local(Arc<dyn LocalHost>),
    Cluster(Arc<Distribution>),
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
