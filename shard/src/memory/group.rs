//! The memory of several queries together, such as those of one user.

use super::MemoryPool;
use shard_plan::{Error, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

/// A query and its group are counted one after the other, so a query that is alone may seem to have company.
const NEGLIGIBLE_BYTES: u64 = 256 << 10;

#[derive(Debug)]
pub struct MemoryGroup {
    used: AtomicI64,
    limit: AtomicU64,
}

impl MemoryGroup {
    pub fn unlimited() -> Arc<MemoryGroup> {
        Arc::new(MemoryGroup { used: AtomicI64::new(0), limit: AtomicU64::new(u64::MAX) })
    }

    pub fn set_limit(&self, bytes: u64) {
        self.limit.store(bytes, Relaxed);
    }

    pub(super) fn add(&self, bytes: i64) {
        self.used.fetch_add(bytes, Relaxed);
    }

    /// Whether a query that has `own` bytes may take `additional` more. Its own limit is checked elsewhere.
    pub(super) fn check(&self, own: u64, additional: u64) -> Result<()> {
        let used = self.used.load(Relaxed).max(0) as u64;
        let (total, others) = (own.saturating_add(additional), used.saturating_sub(own));
        let (limit, pool) = (self.limit.load(Relaxed), MemoryPool::global());
        let reason = if others <= NEGLIGIBLE_BYTES.max(own / 16) {
            return Ok(());
        } else if others.saturating_add(total) > limit {
            format!("the user's limit is {limit} (maxMemoryMib)")
        } else if !pool.admits_beside(total, additional, others) {
            "the rest of the node's memory is kept for other users".to_owned()
        } else {
            return Ok(());
        };
        Err(Error::Memory(format!(
            "the query needs {total} bytes, its user's other queries hold {others}, and {reason}; run fewer at once"
        )))
    }
}
