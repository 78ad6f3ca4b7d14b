//! What controllers do for real-time tables. They take no part in seals and commits.

mod checkpoint;
mod discovery;
mod history;
mod history_compaction;
mod keyed_retention;
mod operations;
mod rebuild;
mod rewind;
pub(crate) mod rules;
mod stream_rules;

pub use checkpoint::Checkpoint;
pub use operations::{ResetTarget, force_commit_job, pending_segments};

use crate::{Controller, Error, Result};
use cluster_catalog::Body;
use cluster_catalog::realtime::RealtimeChange;
use cluster_stream::{Stream, StreamError};
use cluster_types::TableIncarnation;
use cluster_types::stream_config::StreamConfig;
use std::sync::Arc;

impl Controller {
    fn change_stream(&self, change: RealtimeChange) -> Result<()> {
        self.propose(Body::Realtime(change)).map(drop)
    }

    pub(crate) fn open_stream(&self, table: TableIncarnation, config: &StreamConfig) -> Result<Arc<dyn Stream>> {
        let unsupported = || Error::Unsupported("real-time tables need a controller that is part of a node".to_owned());
        Ok(self.distribution().ok_or_else(unsupported)?.streams.open(table, config)?)
    }
}

impl From<StreamError> for Error {
    fn from(error: StreamError) -> Error {
        let what = if matches!(error, StreamError::Config(_)) {
            "cannot use the stream's settings"
        } else {
            "cannot read the stream"
        };
        Error::Invalid(format!("{what}: {error}"))
    }
}
