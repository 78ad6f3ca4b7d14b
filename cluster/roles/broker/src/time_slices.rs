//! Round-robin time slices for the threads that run one user's joins, windows and subqueries.
//!
//! The kernel shares the cores among threads, so a user with 45 joins would get 45 times another's CPU, and together they
//! would outweigh the shards in spite of their low priority. So at most one thread per core runs for each user.

use cluster_types::sync::lock;
use std::cell::Cell;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::thread::{self, Thread, ThreadId};
use std::time::{Duration, Instant};

const SLICE: Duration = Duration::from_millis(10);
/// A thread that overruns its slice by this much no longer counts: it may be blocked on one that waits here.
const OVERRUN_MAX: Duration = Duration::from_millis(20);
/// How often a thread behind the first one looks whether its query was cancelled.
const CANCEL_POLL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Scheduler {
    cores: usize,
    users: Mutex<HashMap<Arc<str>, RunQueue>>,
}

#[derive(Debug, Default)]
struct RunQueue {
    /// With the start of the slice.
    running: Vec<(ThreadId, Instant)>,
    waiting: VecDeque<Thread>,
}

impl Scheduler {
    pub fn new(cores: usize) -> Arc<Scheduler> {
        Arc::new(Scheduler { cores: cores.max(1), users: Mutex::default() })
    }

    /// Whether the calling thread may run. If not, it is in the queue, and this returns how long it should sleep.
    fn try_start(&self, account: &Arc<str>) -> Result<(), Duration> {
        let (me, mut users) = (thread::current(), lock(&self.users));
        let queue = users.entry(account.clone()).or_default();
        queue.running.retain(|(id, start)| *id != me.id() && start.elapsed() < SLICE + OVERRUN_MAX);
        if !queue.waiting.iter().any(|thread| thread.id() == me.id()) {
            queue.waiting.push_back(me.clone());
        }
        let is_first = queue.waiting[0].id() == me.id();
        let starts = is_first && queue.running.len() < self.cores;
        if starts {
            queue.waiting.pop_front();
            queue.running.push((me.id(), Instant::now()));
        }
        // A new first thread must also start to watch for overruns.
        if let Some(next) = queue.waiting.front().filter(|_| starts || queue.running.len() < self.cores) {
            next.unpark();
        }
        if starts { Ok(()) } else { Err(if is_first { SLICE } else { CANCEL_POLL }) }
    }

    fn leave(&self, account: &Arc<str>) {
        let (me, mut users) = (thread::current().id(), lock(&self.users));
        let Some(queue) = users.get_mut(account) else { return };
        queue.running.retain(|(id, _)| *id != me);
        queue.waiting.retain(|thread| thread.id() != me);
        match queue.waiting.front() {
            Some(next) => next.unpark(),
            None if queue.running.is_empty() => drop(users.remove(account)),
            None => {}
        }
    }
}

/// The slices of the thread that made it. The first one is free, so that a short query never waits.
pub(crate) struct ThreadSlices {
    scheduler: Arc<Scheduler>,
    account: Arc<str>,
    started: Cell<Instant>,
    is_queued: Cell<bool>,
}

impl ThreadSlices {
    pub fn new(scheduler: Arc<Scheduler>, account: Arc<str>) -> ThreadSlices {
        ThreadSlices { scheduler, account, started: Cell::new(Instant::now()), is_queued: Cell::new(false) }
    }

    /// When the slice is over, waits for the next one or for `is_cancelled`.
    pub fn renew(&self, is_cancelled: &dyn Fn() -> bool) {
        if self.started.get().elapsed() < SLICE {
            return;
        }
        self.is_queued.set(true);
        while let Err(pause) = self.scheduler.try_start(&self.account) {
            if is_cancelled() {
                self.release();
                break;
            }
            thread::park_timeout(pause);
        }
        self.started.set(Instant::now());
    }

    pub fn release(&self) {
        if self.is_queued.replace(false) {
            self.scheduler.leave(&self.account);
        }
    }
}

impl Drop for ThreadSlices {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used_up(scheduler: &Arc<Scheduler>, account: &str) -> ThreadSlices {
        let slices = ThreadSlices::new(scheduler.clone(), account.into());
        slices.started.set(Instant::now() - SLICE);
        slices
    }

    /// Makes the slice of the running threads last, however slowly the test runs.
    fn extend(scheduler: &Scheduler, account: &str) {
        let mut users = lock(&scheduler.users);
        for (_, start) in &mut users.get_mut(account).unwrap().running {
            *start += Duration::from_secs(3600);
        }
    }

    #[test]
    fn only_the_user_whose_cores_are_taken_waits() {
        let scheduler = Scheduler::new(1);
        let holder = used_up(&scheduler, "a");
        holder.renew(&|| false);
        extend(&scheduler, "a");
        let waits = |account| {
            let attempt = || {
                let waited = Cell::new(false);
                used_up(&scheduler, account).renew(&|| {
                    waited.set(true);
                    true
                });
                waited.get()
            };
            thread::scope(|scope| scope.spawn(attempt).join().unwrap())
        };
        assert_eq!((waits("a"), waits("b")), (true, false));
        holder.release();
        assert!(!waits("a"));
        assert!(lock(&scheduler.users).is_empty());
    }

    #[test]
    fn all_threads_finish_beside_a_blocked_one() {
        let scheduler = Scheduler::new(1);
        let blocked = used_up(&scheduler, "a");
        blocked.renew(&|| false);
        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| (0..50).for_each(|_| used_up(&scheduler, "a").renew(&|| false)));
            }
        });
        drop(blocked);
        assert!(lock(&scheduler.users).is_empty());
    }
}
