//! The error type lives in `shard-plan`, so that a role without shards can report it.

pub use shard_plan::scan_error::{Error, Result};
