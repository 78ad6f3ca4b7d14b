//! Callers that work on their queries themselves, and for how long they may.
//!
//! An edge thread that works on a query reads no requests meanwhile. While one query runs at a time nobody notices, and a shard in
//! its place would have to be woken first.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// How long after two queries ran at the same time others are still expected.
const EXPECTED: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Callers {
    began: Instant,
    at_work: AtomicUsize,
    /// Queries that have no answer yet.
    running: AtomicUsize,
    /// When the last query began beside another one, in nanoseconds since `began`; 0 for never.
    beside: AtomicU64,
}

impl Callers {
    pub fn new() -> Arc<Callers> {
        let (at_work, running) = (AtomicUsize::new(0), AtomicUsize::new(0));
        Arc::new(Callers { began: Instant::now(), at_work, running, beside: AtomicU64::new(0) })
    }

    /// Counts a query until it has its answer.
    pub fn query(self: &Arc<Callers>) -> Running {
        if self.running.fetch_add(1, Ordering::Relaxed) > 0 {
            self.beside.store(self.now().max(1), Ordering::Relaxed);
        }
        Running { callers: self.clone(), ended: AtomicBool::new(false) }
    }

    /// Counts a caller among those at work.
    pub fn work(&self) -> AtWork<'_> {
        self.at_work.fetch_add(1, Ordering::Relaxed);
        AtWork(self)
    }

    pub fn at_work(&self) -> usize {
        self.at_work.load(Ordering::Relaxed)
    }

    /// Whether queries came one at a time of late.
    pub fn are_single(&self) -> bool {
        self.were_single_for(EXPECTED)
    }

    pub fn were_single_for(&self, time: Duration) -> bool {
        let beside = self.beside.load(Ordering::Relaxed);
        beside == 0 || self.now().saturating_sub(beside) > time.as_nanos() as u64
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_nanos() as u64
    }
}

/// A query without an answer.
#[derive(Debug)]
pub(crate) struct Running {
    callers: Arc<Callers>,
    ended: AtomicBool,
}

impl Running {
    /// It has its answer, though shards may still hold it.
    pub fn end(&self) {
        if !self.ended.swap(true, Ordering::Relaxed) {
            self.callers.running.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.end();
    }
}

pub(crate) struct AtWork<'a>(&'a Callers);

impl Drop for AtWork<'_> {
    fn drop(&mut self) {
        self.0.at_work.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// As while queries run beside each other, for ever.
    pub(crate) fn busy() -> Arc<Callers> {
        let callers = Callers::new();
        callers.beside.store(u64::MAX, Ordering::Relaxed);
        callers
    }

    #[test]
    fn queries_beside_each_other_are_remembered_for_a_while() {
        let callers = Callers::new();
        for _ in 0..3 {
            let one = callers.query();
            assert!(callers.are_single());
            // Whoever asked may ask again before the shards have let go of it.
            one.end();
            let next = callers.query();
            assert!(callers.are_single());
            drop((one, next));
        }
        let slow = callers.query();
        drop(callers.query());
        assert!(!callers.are_single());
        drop(slow);
        assert!(!callers.are_single());
        std::thread::sleep(EXPECTED * 2);
        drop(callers.query());
        assert!(callers.are_single());
    }
}
