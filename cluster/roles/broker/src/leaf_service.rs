//! What the broker needs from the servers.

use crate::view::View;
use shard::Shards;
use std::sync::Arc;

/// The tables that queries see, and where their leaf plans run.
pub trait LeafService: Send + Sync + 'static {
    /// The snapshot for a query that starts now.
    fn view(&self) -> Arc<View>;

    /// The executors of this process.
    fn shards(&self) -> &Shards;
}
