//! Restores deleted tables (`tables`) and segments (`segments`) from their tombstones.
//!
//! The catalog accepts an undelete only before the log time at which purge may start, so the two need no lock.

mod segments;
mod tables;

pub use segments::SegmentSelection;
pub use tables::SchemaSource;

use crate::Controller;
use cluster_catalog::Tombstone;
use std::sync::Arc;

impl Controller {
    /// The tombstones still within their recovery window, oldest first.
    pub fn recoverable(&self) -> Vec<Arc<Tombstone>> {
        let state = self.state();
        let now = self.now_ms().max(state.log_time_ms());
        state.tombstones().filter(|tombstone| tombstone.is_recoverable(now)).cloned().collect()
    }
}
