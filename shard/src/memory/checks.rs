//! Decides whether a query may grow in the middle of a step, for [`shard_plan::limits`].

use super::{Budget, MemoryPool, step, usage};
use shard_plan::{Error, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// A small query limit makes operators spill early. It does not shrink their scratch space.
const WORKING_BYTES_MIN: u64 = 128 << 20;

#[derive(Debug)]
pub(super) struct Interrupt {
    deadline: Instant,
    cancelled: Arc<AtomicBool>,
}

impl Budget {
    /// Makes long steps that are charged to this budget end at the deadline or on the flag.
    pub fn interrupted_by(self: Arc<Self>, deadline: Instant, cancelled: Arc<AtomicBool>) -> Arc<Budget> {
        self.interrupt.get_or_init(|| Interrupt { deadline, cancelled });
        self
    }

    /// Measures a thread whose operators also reserve from `whole`, without counting their bytes there twice.
    pub fn meter(whole: &Arc<Budget>) -> Arc<Budget> {
        let meter = Budget::part(whole);
        meter.hand_over();
        meter
    }

    /// What the threads that were charged to this very budget have allocated and not freed.
    pub fn own_bytes(&self) -> u64 {
        self.used.load(Ordering::Relaxed).max(0) as u64
    }

    pub(super) fn check_step(&self, bytes: u64) -> Result<()> {
        if let Some(Interrupt { deadline, cancelled }) = self.interrupt.get() {
            let now = Instant::now();
            if step::is_too_long(now) {
                return Err(Error::WorkLimit);
            }
            if now >= *deadline {
                return Err(Error::Timeout);
            }
            if cancelled.load(Ordering::Relaxed) {
                return Err(Error::Stopped("the query was cancelled".to_owned()));
            }
        }
        // A meter also sees its thread free the batches that shards allocated. That earns no credit.
        if self.handed_over.load(Ordering::Relaxed) {
            self.used.fetch_max(0, Ordering::Relaxed);
        }
        let total = self.used().max(self.own_bytes()).saturating_add(bytes);
        // A step may copy all that the query holds.
        if total > self.limit.saturating_mul(2).max(WORKING_BYTES_MIN) {
            return Err(Error::Memory(format!(
                "the query needs {total} bytes and its memory limit is {}; narrow the query or raise --query-memory-mib",
                self.limit
            )));
        }
        self.check_group(bytes)?;
        usage::promise(bytes);
        check_node(total, 0).inspect_err(|_| usage::withdraw_promise())
    }
}

pub(super) fn check_node(total: u64, additional: u64) -> Result<()> {
    let pool = MemoryPool::global();
    if pool.admits_query(total, additional) {
        return Ok(());
    }
    Err(Error::Memory(format!(
        "the query needs {total} bytes, which the node's memory limit of {} does not leave free; retry later, narrow the \
         query or raise --memory-mib",
        pool.limit()
    )))
}
