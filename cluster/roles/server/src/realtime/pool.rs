//! Runs the consumers or the fetchers of all partitions on a few threads, so that an idle partition has none.
//!
//! A step may block, on a disk or on a broker that is down. The pool then adds threads, so that it holds up no other job.

use cluster_types::sync::lock;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io;
use std::num::NonZero;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

/// The thread of a step that has run for this long counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_millis(20);
const TICK: Duration = Duration::from_secs(1);

pub(super) trait Job: Send {
    /// Must not panic. `waker` runs the next step early.
    fn step(&mut self, waker: &Waker) -> Next;
}

/// When a job's next step runs, unless it is woken before.
#[derive(Debug, Clone, Copy)]
pub(super) enum Next {
    /// After the jobs that are ready.
    Now,
    After(Duration),
    /// Within a second, together with the other idle jobs.
    Tick,
    Done,
}

/// Its threads end once it is dropped and all jobs are done.
pub(super) struct Pool(Arc<Shared>);

struct Shared {
    name: &'static str,
    /// How many threads that are not blocked it needs at most.
    concurrency: usize,
    created: Instant,
    state: Mutex<State>,
    has_work: Condvar,
    monitor: Condvar,
}

#[derive(Default)]
struct State {
    next_id: u64,
    slots: HashMap<u64, Slot>,
    ready: VecDeque<u64>,
    timers: BTreeSet<(Instant, u64)>,
    /// When each current step began.
    running: HashMap<u64, Instant>,
    threads: usize,
    idle_threads: usize,
    has_monitor: bool,
    /// `None` while the monitor waits without a timeout.
    monitor_due: Option<Instant>,
    is_closed: bool,
}

struct Slot {
    /// `None` during a step.
    job: Option<(Box<dyn Job>, Waker)>,
    status: Status,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Waiting(Instant),
    Ready,
    Running,
    WokenWhileRunning,
}

struct JobWaker {
    pool: Weak<Shared>,
    id: u64,
}

impl Wake for JobWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if let Some(pool) = self.pool.upgrade() {
            pool.wake(&mut lock(&pool.state), self.id);
        }
    }
}

impl Pool {
    /// `name` is that of its threads. None starts before the first job.
    pub fn new(name: &'static str) -> Pool {
        Pool(Arc::new(Shared {
            name,
            // Twice the cores, because steps also block for less than `BLOCKED_AFTER`.
            concurrency: 2 * thread::available_parallelism().map_or(1, NonZero::get),
            created: Instant::now(),
            state: Mutex::default(),
            has_work: Condvar::new(),
            monitor: Condvar::new(),
        }))
    }

    pub fn spawn(&self, job: impl Job + 'static) -> io::Result<Waker> {
        let mut state = lock(&self.0.state);
        if !state.has_monitor {
            let shared = self.0.clone();
            thread::Builder::new().name(format!("{}-timer", shared.name)).spawn(move || shared.run_monitor())?;
            state.has_monitor = true;
        }
        let id = state.next_id;
        state.next_id += 1;
        let waker = Waker::from(Arc::new(JobWaker { pool: Arc::downgrade(&self.0), id }));
        state.slots.insert(id, Slot { job: Some((Box::new(job), waker.clone())), status: Status::Ready });
        self.0.enqueue(&mut state, id);
        Ok(waker)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.is_closed = true;
        self.0.notify_if_finished(&state);
    }
}

impl State {
    fn is_finished(&self) -> bool {
        self.is_closed && self.slots.is_empty()
    }

    fn slot(&mut self, id: u64) -> &mut Slot {
        self.slots.get_mut(&id).expect("a job keeps its slot until it is done")
    }
}

impl Shared {
    fn wake(&self, state: &mut State, id: u64) {
        let Some(slot) = state.slots.get_mut(&id) else { return };
        match slot.status {
            Status::Waiting(due) => {
                slot.status = Status::Ready;
                state.timers.remove(&(due, id));
                self.enqueue(state, id);
            }
            Status::Running => slot.status = Status::WokenWhileRunning,
            Status::Ready | Status::WokenWhileRunning => {}
        }
    }

    fn enqueue(&self, state: &mut State, id: u64) {
        state.ready.push_back(id);
        if state.ready.len() <= state.idle_threads {
            self.has_work.notify_one();
        } else {
            let delay = if state.threads < self.concurrency { Duration::ZERO } else { BLOCKED_AFTER };
            self.wake_monitor_by(state, Instant::now() + delay);
        }
    }

    fn wake_monitor_by(&self, state: &mut State, deadline: Instant) {
        if state.monitor_due.is_none_or(|due| deadline < due) {
            state.monitor_due = Some(deadline);
            self.monitor.notify_one();
        }
    }

    fn notify_if_finished(&self, state: &State) {
        if state.is_finished() {
            self.has_work.notify_all();
            self.monitor.notify_one();
        }
    }

    fn run_worker(&self) {
        let mut state = lock(&self.state);
        loop {
            if let Some(id) = state.ready.pop_front() {
                state = self.run_step(state, id);
            } else if state.is_finished() || state.idle_threads >= self.concurrency {
                state.threads -= 1;
                return;
            } else {
                state.idle_threads += 1;
                state = self.has_work.wait(state).unwrap_or_else(PoisonError::into_inner);
                state.idle_threads -= 1;
            }
        }
    }

    fn run_step<'a>(&'a self, mut state: MutexGuard<'a, State>, id: u64) -> MutexGuard<'a, State> {
        state.running.insert(id, Instant::now());
        let slot = state.slot(id);
        slot.status = Status::Running;
        let (mut job, waker) = slot.job.take().expect("a ready job is not running");
        drop(state);

        let next = job.step(&waker);
        let due = match next {
            Next::Now => None,
            Next::After(delay) => Some(Instant::now() + delay),
            Next::Tick => Some(self.created + Duration::from_secs(self.created.elapsed().as_secs()) + TICK),
            Next::Done => {
                // It may block or wake other jobs.
                drop(job);
                let mut state = lock(&self.state);
                state.running.remove(&id);
                state.slots.remove(&id);
                self.notify_if_finished(&state);
                return state;
            }
        };

        let mut state = lock(&self.state);
        state.running.remove(&id);
        let slot = state.slot(id);
        slot.job = Some((job, waker));
        if let Some(due) = due.filter(|_| slot.status == Status::Running) {
            slot.status = Status::Waiting(due);
            state.timers.insert((due, id));
            self.wake_monitor_by(&mut state, due);
        } else {
            slot.status = Status::Ready;
            // This thread takes the next job itself, so no other needs waking.
            state.ready.push_back(id);
        }
        state
    }

    /// Fires the timers, and starts threads for the jobs that wait for one.
    fn run_monitor(self: Arc<Self>) {
        let mut state = lock(&self.state);
        while !state.is_finished() {
            let now = Instant::now();
            state.monitor_due = Some(now);
            while let Some(&(_, id)) = state.timers.first().filter(|(due, _)| *due <= now) {
                self.wake(&mut state, id);
            }
            let waiting = state.ready.len().saturating_sub(state.idle_threads);
            self.add_threads(&mut state, waiting, now);

            let next_timer = state.timers.first().map(|(due, _)| *due);
            state.monitor_due = next_timer.into_iter().chain((waiting > 0).then(|| now + BLOCKED_AFTER)).min();
            state = match state.monitor_due {
                Some(due) => self.monitor.wait_timeout(state, due - now).unwrap_or_else(PoisonError::into_inner).0,
                None => self.monitor.wait(state).unwrap_or_else(PoisonError::into_inner),
            };
        }
    }

    fn add_threads(self: &Arc<Self>, state: &mut State, waiting: usize, now: Instant) {
        let blocked = state.running.values().filter(|since| now - **since >= BLOCKED_AFTER).count();
        let missing = match state.threads - blocked {
            // All partitions of a broker that is down block, so the pool must grow quickly.
            0 => self.concurrency.max(blocked),
            working => self.concurrency.saturating_sub(working),
        };
        for _ in 0..missing.min(waiting) {
            let shared = self.clone();
            match thread::Builder::new().name(self.name.to_owned()).spawn(move || shared.run_worker()) {
                Ok(_) => state.threads += 1,
                Err(error) => return tracing::warn!(pool = self.name, %error, "cannot start a thread; will retry"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicU64, Ordering};

    const NEVER: Next = Next::After(Duration::from_secs(3600));
    const TIMEOUT: Duration = Duration::from_secs(60);

    impl<F: FnMut() -> Next + Send> Job for F {
        fn step(&mut self, _: &Waker) -> Next {
            self()
        }
    }

    fn await_state(shared: &Shared, condition: impl Fn(&State) -> bool) {
        let started = Instant::now();
        while !condition(&lock(&shared.state)) {
            assert!(started.elapsed() < TIMEOUT);
            thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn no_wake_is_lost() {
        let (pool, sent) = (Pool::new("test"), Arc::new(AtomicU64::new(0)));
        let (sender, seen) = flume::unbounded();
        let read = sent.clone();
        let job = move || if sender.send(read.load(Ordering::SeqCst)).is_ok() { NEVER } else { Next::Done };
        let waker = pool.spawn(job).unwrap();
        for value in 1..=5000 {
            sent.store(value, Ordering::SeqCst);
            waker.wake_by_ref();
            while seen.recv_timeout(TIMEOUT).unwrap() < value {}
        }
    }

    #[test]
    fn blocked_jobs_get_threads_that_end_afterwards() {
        let pool = Pool::new("test");
        let count = 3 * pool.0.concurrency + 50;
        let barrier = Arc::new(Barrier::new(count));
        for barrier in std::iter::repeat_n(barrier, count) {
            let job = move || {
                barrier.wait();
                Next::Done
            };
            pool.spawn(job).unwrap();
        }
        let shared = pool.0.clone();
        await_state(&shared, |state| state.slots.is_empty() && state.threads <= shared.concurrency);
        drop(pool);
        await_state(&shared, |state| state.threads == 0);
    }

    #[test]
    fn timers_fire_beside_jobs_that_are_always_ready() {
        let pool = Pool::new("test");
        let (sender, stop) = flume::bounded::<()>(0);
        for stop in std::iter::repeat_n(stop, 2 * pool.0.concurrency) {
            pool.spawn(move || if stop.is_disconnected() { Next::Done } else { Next::Now }).unwrap();
        }
        let mut steps = [Next::After(Duration::from_millis(5)), Next::Tick].into_iter();
        let job = move || {
            let _until_done = &sender;
            steps.next().unwrap_or(Next::Done)
        };
        pool.spawn(job).unwrap();
        await_state(&pool.0, |state| state.slots.is_empty());
    }
}
