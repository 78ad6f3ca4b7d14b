//! The one-node catalog of the first release, and its log (format 1).
//!
//! A node opens this log only to migrate it. The code stays because it is public; new code uses [`CatalogClient`] and
//! the replicated catalog of `cluster-consensus`.

mod catalog;
mod log;

pub use catalog::{Catalog, ClusterInit, Options, Subscription};
pub use log::{HEADER_BYTES, Log, LogOptions, Opened, Record, Slot, SnapshotJob};

use crate::{Applied, CatalogClient, Command, Result, State};
use cluster_types::OperationId;
use std::sync::Arc;

impl CatalogClient for Catalog {
    fn snapshot(&self) -> Arc<State> {
        Catalog::snapshot(self)
    }

    fn operation(&self) -> OperationId {
        Catalog::operation(self)
    }

    fn propose(&self, command: Command) -> Result<Applied> {
        Catalog::propose(self, command)
    }

    fn barrier(&self) -> Result<()> {
        // Fails after a failed write, when the log may hold more than the state.
        self.raise_floor()
    }
}
