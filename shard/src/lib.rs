//! One core: executors, IO, row sources, SIMD kernels and the execution of leaf plans.
//!
//! ```text
//!   LeafRequest ──▶ exec (bind, prune, filter, group, merge) ──▶ LeafAnswer
//!                     │ vectors of 4,096 rows, slices of 50 µs
//!   rt (shards) ──────┤ source (blocks, columns by name)
//!                     │ kernels (packed compare, gather, sum)
//!   io (pages) ───────┘ memory (budgets)
//! ```

mod consuming;
pub mod error;
pub mod exec;
mod index_build;
pub mod io;
pub mod kernels;
pub mod memory;
pub mod rt;
pub mod source;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use consuming::{ConsumingSegment, ConsumingSnapshot};
pub use error::{Error, Result};
pub use exec::explain::explain;
pub use exec::request::{CancelToken, LeafAnswer, LeafRequest, LeafStats, OperatorProfile, TableSnapshot};
pub use exec::{DictionaryStats, HiddenColumnStats, KeyIndexStats, read_rows};
pub use io::{Advice, Residency, SpillSpace};
pub use memory::{GamayAllocator, process_bytes};
pub use rt::{Executor, ShardOptions, Shards, run_on, usable_cpus, yield_to_edge};
pub use source::{BatchSource, RowSource, SegmentHandle, SegmentKey, Validity};

/// Locks a mutex whose data is whole between any two statements, so that a panic elsewhere does not matter.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
