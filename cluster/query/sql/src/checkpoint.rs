//! Ends planning when its query ends or outgrows its memory.
//!
//! DataFusion's passes cannot be interrupted, and most of the callbacks that they make return no `Result`. So a checkpoint
//! unwinds to [`interruptible`], without running the panic hook.

use crate::error::{Result, SqlError};
use cluster_types::ErrorCode;
use shard_plan::limits;
use shard_plan::memory::ThreadMeter;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::{Duration, Instant};

/// Planning memory for any statement, and for each byte of its text. Only a statement that multiplies itself needs more.
const BASE_BYTES: usize = 64 << 20;
const BYTES_PER_SQL_BYTE: usize = 2048;
/// Checkpoints between two readings of the clock while memory does not grow.
const INTERVAL: u32 = 16;

const SLOW: Duration = Duration::from_millis(100);

struct Planning {
    next_slow_call: Cell<Instant>,
    when_slow: Cell<Option<fn()>>,
    meter: Option<Box<dyn ThreadMeter>>,
    bytes_max: usize,
    checked_bytes: Cell<usize>,
    calls: Cell<u32>,
}

thread_local! {
    static PLANNING: RefCell<Option<Planning>> = const { RefCell::new(None) };
}

pub fn interruptible<T>(meter: Option<Box<dyn ThreadMeter>>, sql_bytes: usize, plan: impl FnOnce() -> T) -> Result<T> {
    let bytes_max = BASE_BYTES + sql_bytes * BYTES_PER_SQL_BYTE;
    PLANNING.set(Some(Planning {
        next_slow_call: Cell::new(Instant::now() + SLOW),
        when_slow: Cell::new(None),
        meter,
        bytes_max,
        checked_bytes: Cell::new(0),
        calls: Cell::new(0),
    }));
    let outcome = catch_unwind(AssertUnwindSafe(plan));
    PLANNING.set(None);
    outcome.map_err(|payload| *payload.downcast::<SqlError>().unwrap_or_else(|panic| resume_unwind(panic)))
}

/// Has a checkpoint call `action` whenever planning has gone on for another [`SLOW`].
pub fn when_slow(action: Option<fn()>) {
    PLANNING.with_borrow(|planning| planning.iter().for_each(|planning| planning.when_slow.set(action)));
}

pub fn is_planning() -> bool {
    PLANNING.with_borrow(Option::is_some)
}

/// What planning holds now.
pub fn planning_bytes() -> usize {
    PLANNING.with_borrow(|planning| planning.as_ref().map_or(0, Planning::bytes))
}

/// Does nothing outside [`interruptible`].
pub fn checkpoint() {
    if let Some(Err(error)) = PLANNING.with_borrow(|planning| planning.as_ref().map(Planning::check))
        && !std::thread::panicking()
    {
        resume_unwind(Box::new(error));
    }
}

/// Clones a subtree that a rewrite repeats.
pub fn copy<T: Clone>(tree: &T) -> T {
    checkpoint();
    tree.clone()
}

pub fn too_large(limit: std::fmt::Arguments<'_>) -> SqlError {
    let message = format!(
        "with its WITH queries, aliases and repeated operands written out, the statement exceeds the limit of {limit}; \
         simplify or split it"
    );
    SqlError::new(ErrorCode::ServerResourceLimitExceeded, message)
}

impl Planning {
    fn bytes(&self) -> usize {
        self.meter.as_ref().map_or(0, |meter| meter.bytes())
    }

    fn check(&self) -> Result<()> {
        let bytes = self.bytes();
        self.calls.set(self.calls.get().wrapping_add(1));
        if self.checked_bytes.replace(bytes) >= bytes && !self.calls.get().is_multiple_of(INTERVAL) {
            return Ok(());
        }
        if bytes > self.bytes_max {
            return Err(too_large(format_args!("{} bytes of planning memory", self.bytes_max)));
        }
        if let Some(action) = self.when_slow.get()
            && Instant::now() >= self.next_slow_call.get()
        {
            self.next_slow_call.set(Instant::now() + SLOW);
            action();
        }
        limits::check()?;
        // The next step may copy a large part of the tree.
        Ok(limits::reserve(bytes / 2)?)
    }
}
