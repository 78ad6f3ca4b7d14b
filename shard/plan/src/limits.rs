//! Memory and time checks inside one step of a query.
//!
//! Operators check their limits between vectors, which is too late for a kernel whose output is far larger than its input.
//! Such code calls [`reserve`] before it allocates and [`tick`] in long loops. Both apply to the query that the thread is
//! running, and cost a thread-local addition until enough work has accumulated.

use crate::error::{Error, Result};
use std::cell::Cell;
use std::sync::OnceLock;

/// Work between two checks, in bytes.
const CHECK_INTERVAL: usize = 64 << 10;
/// The most work for folding one constant. Plans are cached, so they must not hold large values.
pub const FOLDING_WORK: usize = 1 << 20;
/// The largest product of two lengths for an algorithm that compares every pair.
const PAIRS_MAX: u64 = 1 << 32;
/// The same under a [`WorkLimit`]. Most such searches cannot be interrupted, and a pair may take 15 ns.
const PAIRS_WITHIN_WORK_LIMIT: u64 = 1 << 22;

/// Converting one smaller value is never checked, so callers can take a failure to mean that the value does not fit.
pub(crate) const SMALL_VALUE_BYTES: usize = 4096;

static CHECKER: OnceLock<fn(usize) -> Result<()>> = OnceLock::new();

thread_local! {
    static UNCHECKED: Cell<usize> = const { Cell::new(0) };
    static WORK_LEFT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Installs the function that decides whether the thread's query may continue and allocate so many more bytes.
pub fn install(checker: fn(usize) -> Result<()>) {
    CHECKER.get_or_init(|| checker);
}

/// Fails unless the query may allocate `bytes` more. The allocator does the counting, so there is nothing to release.
#[inline]
pub fn reserve(bytes: usize) -> Result<()> {
    spend(bytes, bytes)
}

/// Accounts for processing `bytes` without allocating.
#[inline]
pub fn tick(bytes: usize) -> Result<()> {
    spend(bytes, 0)
}

/// Fails if the query is cancelled, past its deadline or over its memory.
pub fn check() -> Result<()> {
    tick(CHECK_INTERVAL)
}

/// [`reserve`] for a variable-width column, whose offsets have 32 bits.
pub fn reserve_column(bytes: usize) -> Result<()> {
    check_column(bytes)?;
    reserve(bytes)
}

pub fn check_column(bytes: usize) -> Result<()> {
    if i32::try_from(bytes).is_err() {
        return Err(Error::Memory(format!(
            "one column needs {bytes} bytes and the limit is 2 GiB; select fewer rows or shorter values"
        )));
    }
    Ok(())
}

/// Accounts for a search that may compare every byte of one value with every byte of another.
pub fn tick_pairs(left: usize, right: usize) -> Result<()> {
    let pairs = (left as u64).saturating_mul(right as u64);
    if pairs > PAIRS_MAX {
        return Err(Error::Memory(format!(
            "comparing {left} bytes with {right} bytes takes more than the limit of {PAIRS_MAX} steps; use shorter values"
        )));
    }
    tick(if pairs > PAIRS_WITHIN_WORK_LIMIT { usize::MAX } else { left + left * right / 16 })
}

/// While this lives, checks fail with [`Error::WorkLimit`] after about so many bytes of work. It is for a fast path whose
/// caller has a fallback.
#[derive(Debug)]
pub struct WorkLimit {
    outer: Option<usize>,
    bytes: usize,
}

impl WorkLimit {
    #[inline]
    pub fn new(bytes: usize) -> WorkLimit {
        WorkLimit { outer: WORK_LEFT.replace(Some(bytes)), bytes }
    }

    pub fn is_reached(&self) -> bool {
        WORK_LEFT.get() == Some(0)
    }
}

impl Drop for WorkLimit {
    #[inline]
    fn drop(&mut self) {
        let spent = self.bytes.saturating_sub(WORK_LEFT.get().unwrap_or(0));
        WORK_LEFT.set(self.outer.map(|outer| outer.saturating_sub(spent)));
    }
}

pub fn with_work_limit<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    let _limit = WorkLimit::new(bytes);
    work()
}

#[inline]
fn spend(work: usize, bytes: usize) -> Result<()> {
    let unchecked = UNCHECKED.get().saturating_add(work.max(bytes));
    if unchecked < CHECK_INTERVAL {
        UNCHECKED.set(unchecked);
        return Ok(());
    }
    run_checks(unchecked, bytes)
}

#[cold]
fn run_checks(work: usize, bytes: usize) -> Result<()> {
    UNCHECKED.set(0);
    if let Some(left) = WORK_LEFT.get() {
        WORK_LEFT.set(Some(left.saturating_sub(work)));
        if work > left {
            return Err(Error::WorkLimit);
        }
    }
    CHECKER.get().map_or(Ok(()), |checker| checker(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_work_limit_counts_small_steps_and_nested_work() {
        assert!(with_work_limit(1 << 20, || (0..2_000).try_for_each(|_| tick(1_000))).is_err());
        with_work_limit(1 << 20, || {
            with_work_limit(1 << 20, || reserve(700_000)).unwrap();
            assert!(reserve(700_000).is_err());
        });
        reserve(1 << 30).unwrap();
    }

    #[test]
    fn a_long_search_does_not_start_under_a_work_limit() {
        with_work_limit(32 << 20, || tick_pairs(10_000, 100)).unwrap();
        assert!(matches!(with_work_limit(32 << 20, || tick_pairs(1_000_000, 100)), Err(Error::WorkLimit)));
        tick_pairs(1_000_000, 100).unwrap();
    }
}
