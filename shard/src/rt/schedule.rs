//! Which work of a shard runs next: lanes by weight, inside a lane the newcomer first, then round robin.
//!
//! Queries start in the lane with the greatest weight and sink to the next one when they have used its time, so that a
//! small query passes between the slices of long ones and no query starves (multi-level feedback: Corbató, Merwin-Daggett
//! and Daley, 1962). Loads and verifications have a lane each.
//!
//! Each lane has a virtual time that advances by its running time divided by its weight; the ready lane that is furthest
//! behind runs. A lane that was idle starts at the present, which is the virtual time of the lane that ran last, so that it cannot
//! save up a burst (start-time fair queueing: Goyal, Vin and Cheng, 1996).

use crate::io::ReadQueue;
use crate::rt::Inbox;
use crate::rt::affinity;
use crate::rt::metrics::ShardMetrics;
use crate::rt::pace::Pace;
use crate::rt::task::{Class, Progress, SLICE, SLICE_MAX, Slice, Work};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time after which a shard offers its core to threads that wait for it.
const HELD_MAX: Duration = Duration::from_micros(200);
/// The shortest rest: a CPU that is to work again soon is not given back.
const REST_MIN: Duration = Duration::from_millis(2);

struct Task {
    id: u64,
    lane: usize,
    /// Time that it has run.
    used: Duration,
    work: Box<dyn Work>,
}

struct Lane {
    weight: u64,
    /// A query that has run for longer sinks to the next lane.
    until: Duration,
    ready: VecDeque<Task>,
    virtual_time: u64,
}

impl Lane {
    fn new(weight: u64, until: Duration) -> Lane {
        Lane { weight, until, ready: VecDeque::new(), virtual_time: 0 }
    }
}

/// Lanes of queries, then one of each other class.
fn lanes() -> [Lane; 5] {
    [
        Lane::new(2000, Duration::from_millis(2)),
        Lane::new(300, Duration::from_millis(30)),
        Lane::new(70, Duration::MAX),
        Lane::new(10, Duration::MAX),
        Lane::new(5, Duration::MAX),
    ]
}

fn first_lane(class: Class) -> usize {
    match class {
        Class::Query => 0,
        Class::Load => 3,
        Class::Verify => 4,
    }
}

pub(crate) struct Scheduler {
    shard: usize,
    lanes: [Lane; 5],
    waiting: HashMap<u64, Task>,
    /// The task that runs now was woken meanwhile: it must not fall asleep.
    woken: bool,
    running: Option<u64>,
    next_id: u64,
    /// Virtual time of the lane that ran last.
    present: u64,
    /// Since the core was last offered to other threads.
    held: Duration,
    metrics: Arc<ShardMetrics>,
    pace: Arc<Pace>,
    /// Rest that is due, and until when all but the first lane rest now.
    due: Duration,
    rests: Option<Instant>,
}

impl Scheduler {
    pub(crate) fn new(shard: usize, metrics: Arc<ShardMetrics>, pace: Arc<Pace>) -> Scheduler {
        Scheduler {
            shard,
            lanes: lanes(),
            waiting: HashMap::new(),
            woken: false,
            running: None,
            next_id: 0,
            present: 0,
            held: Duration::ZERO,
            metrics,
            pace,
            due: Duration::ZERO,
            rests: None,
        }
    }

    pub(crate) fn submit(&mut self, class: Class, work: Box<dyn Work>) {
        let id = self.next_id;
        self.next_id += 1;
        self.enter(Task { id, lane: first_lane(class), used: Duration::ZERO, work }, true);
    }

    fn enter(&mut self, task: Task, first: bool) {
        let lane = &mut self.lanes[task.lane];
        if lane.ready.is_empty() {
            lane.virtual_time = lane.virtual_time.max(self.present);
        }
        if first { lane.ready.push_front(task) } else { lane.ready.push_back(task) }
    }

    pub(crate) fn wake(&mut self, id: u64) {
        if self.running == Some(id) {
            self.woken = true;
        } else if let Some(task) = self.waiting.remove(&id) {
            self.enter(task, false);
        }
    }

    #[cfg(test)]
    fn has_ready(&self) -> bool {
        self.lanes.iter().any(|lane| !lane.ready.is_empty())
    }

    /// Lets a thread run that waits for this core. Left to itself Linux takes the core away at its next tick only, up to 4 ms
    /// later, whatever the priority of the one that waits and however short our slice: the thread of a connection waits
    /// that long for each of its turns while scans run. Costs a third of a microsecond when nobody waits.
    ///
    /// A query that is alone keeps its core: only other programs would get it, and leave cold caches.
    fn offer_core(&mut self, is_query: bool) {
        if self.held > HELD_MAX && (!is_query || self.pace.expects_others()) {
            self.held = Duration::ZERO;
            std::thread::yield_now();
        }
    }

    /// How long the lanes that rest still do, if any work waits for it; see [`Pace`].
    pub(crate) fn rest(&self) -> Option<Duration> {
        let until = self.rests.filter(|_| self.lanes.iter().any(|lane| !lane.ready.is_empty()))?;
        Some(until.saturating_duration_since(Instant::now()))
    }

    /// Runs one slice; false when nothing is ready, or all that is rests.
    pub(crate) fn run_one(&mut self, inbox: &Inbox, reads: &dyn ReadQueue) -> bool {
        if self.rests.is_some_and(|until| until <= Instant::now()) {
            self.rests = None;
        }
        let awake = if self.rests.is_some() { 1 } else { self.lanes.len() };
        let ready = self.lanes[..awake].iter_mut().filter(|lane| !lane.ready.is_empty());
        let Some(lane) = ready.min_by_key(|lane| lane.virtual_time) else { return false };
        self.present = lane.virtual_time;
        let Some(mut task) = lane.ready.pop_front() else { return false };
        self.running = Some(task.id);
        self.woken = false;
        let start = Instant::now();
        let ran = cfg!(debug_assertions).then(affinity::cpu_time);
        let slice = Slice { shard: self.shard, until: start + SLICE, task: task.id, inbox, reads };
        let progress = task.work.run(&slice);
        let took = start.elapsed();
        self.running = None;
        self.metrics.slice(took);
        // Other processes may hold the core meanwhile, and a debug build takes thirty times as long.
        debug_assert!(
            crate::memory::step::take_checked() || ran.is_none_or(|ran| affinity::cpu_time() - ran <= SLICE_MAX * 400),
            "E-16: a slice of {} ran {took:?} without looking at the clock",
            task.work.name()
        );
        if took > SLICE_MAX {
            tracing::trace!(
                shard = self.shard,
                work = task.work.name(),
                micros = took.as_micros() as u64,
                "slice overran"
            );
        }
        self.held += took;
        self.offer_core(task.lane < first_lane(Class::Load));
        if task.lane > 0 {
            // What a stop took is no work.
            self.due += self.pace.rest_after(took.min(SLICE_MAX));
            if self.due > REST_MIN {
                self.rests = Some(Instant::now() + std::mem::take(&mut self.due));
            }
        }
        task.used += took;
        let lane = &mut self.lanes[task.lane];
        lane.virtual_time += (took.as_nanos() as u64).max(1) * 100 / lane.weight;
        let sinks = task.used > lane.until;
        match progress {
            Progress::Done => {}
            Progress::Waiting if !self.woken => {
                task.lane += usize::from(sinks);
                self.waiting.insert(task.id, task);
            }
            Progress::Again | Progress::Waiting if sinks => {
                task.lane += 1;
                self.enter(task, false);
            }
            // Not by `enter`: the lane was not idle, its time is right as it is.
            Progress::Again | Progress::Waiting => lane.ready.push_back(task),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rt::pace::tests::resting;
    use crate::rt::tests_support::{NoReads, inbox};
    use std::sync::atomic::{AtomicU64, Ordering};

    struct Spin(Arc<AtomicU64>, u64);
    impl Work for Spin {
        fn name(&self) -> &'static str {
            "spin"
        }

        fn run(&mut self, slice: &Slice<'_>) -> Progress {
            while !slice.expired() {
                std::hint::spin_loop();
            }
            self.0.fetch_add(1, Ordering::Relaxed);
            self.1 -= 1;
            if self.1 == 0 { Progress::Done } else { Progress::Again }
        }
    }

    #[test]
    fn busy_classes_share_by_weight_and_lend_unused_time() {
        let (inbox, _receiver) = inbox();
        let mut scheduler = Scheduler::new(0, Arc::default(), Arc::new(resting(0)));
        let [query, load, verify] = [(); 3].map(|()| Arc::new(AtomicU64::new(0)));
        scheduler.submit(Class::Query, Box::new(Spin(query.clone(), u64::MAX)));
        scheduler.submit(Class::Load, Box::new(Spin(load.clone(), 1000)));
        scheduler.submit(Class::Verify, Box::new(Spin(verify.clone(), 1000)));
        for _ in 0..4000 {
            assert!(scheduler.run_one(&inbox, &NoReads));
        }
        let [q, l, v] = [&query, &load, &verify].map(|c| c.load(Ordering::Relaxed));
        assert!(q > l && l > v && v > 0, "{q} {l} {v}");
        assert!(q * 2 > 4000, "queries hold most of a busy shard: {q} of 4000");
    }

    #[test]
    fn a_small_query_passes_between_slices_of_long_ones_and_starves_none() {
        let (inbox, _receiver) = inbox();
        let mut scheduler = Scheduler::new(0, Arc::default(), Arc::new(resting(0)));
        let long = Arc::new(AtomicU64::new(0));
        scheduler.submit(Class::Query, Box::new(Spin(long.clone(), u64::MAX)));
        // Longer than the first lanes last.
        while long.load(Ordering::Relaxed) < 800 {
            scheduler.run_one(&inbox, &NoReads);
        }
        let small = Arc::new(AtomicU64::new(0));
        scheduler.submit(Class::Query, Box::new(Spin(small.clone(), 20)));
        let before = long.load(Ordering::Relaxed);
        while small.load(Ordering::Relaxed) < 20 {
            scheduler.run_one(&inbox, &NoReads);
        }
        let between = long.load(Ordering::Relaxed) - before;
        assert!(between <= 3, "{between} slices of the long query ran before 20 of the small one");
        // A stream of small ones leaves the long one a share.
        for _ in 0..200 {
            scheduler.submit(Class::Query, Box::new(Spin(small.clone(), 5)));
            for _ in 0..6 {
                scheduler.run_one(&inbox, &NoReads);
            }
        }
        assert!(long.load(Ordering::Relaxed) > before + between + 20);
    }

    /// The lane of the second long query was idle while others ran, and must not make up for it.
    #[test]
    fn a_small_query_passes_a_long_one_after_others_too() {
        let (inbox, _receiver) = inbox();
        let mut scheduler = Scheduler::new(0, Arc::default(), Arc::new(resting(0)));
        let [first, second, small] = [(); 3].map(|()| Arc::new(AtomicU64::new(0)));
        scheduler.submit(Class::Query, Box::new(Spin(first.clone(), 1000)));
        while first.load(Ordering::Relaxed) < 999 {
            scheduler.run_one(&inbox, &NoReads);
        }
        scheduler.submit(Class::Query, Box::new(Spin(small.clone(), 1)));
        while scheduler.run_one(&inbox, &NoReads) {}
        scheduler.submit(Class::Query, Box::new(Spin(second.clone(), u64::MAX)));
        // Past the first lane, not yet in the last.
        while second.load(Ordering::Relaxed) < 50 {
            scheduler.run_one(&inbox, &NoReads);
        }
        scheduler.submit(Class::Query, Box::new(Spin(small.clone(), 1)));
        while small.load(Ordering::Relaxed) < 2 {
            scheduler.run_one(&inbox, &NoReads);
        }
        let between = second.load(Ordering::Relaxed) - 50;
        assert!(between <= 3, "{between} slices of the long query ran before the small one");
    }

    /// A query that is new too: an edge thread that is woken waits for it.
    #[test]
    fn a_core_is_offered_again_and_again() {
        let (inbox, _receiver) = inbox();
        let mut scheduler = Scheduler::new(0, Arc::default(), Arc::new(resting(0)));
        scheduler.submit(Class::Query, Box::new(Spin(Arc::default(), 100)));
        while scheduler.run_one(&inbox, &NoReads) {
            assert!(scheduler.held <= HELD_MAX, "held for {:?}", scheduler.held);
        }
    }

    #[test]
    fn a_query_that_is_alone_keeps_its_core_and_a_load_does_not() {
        let (inbox, _receiver) = inbox();
        for (class, is_kept) in [(Class::Query, true), (Class::Load, false)] {
            let alone = Pace::new(crate::rt::callers::Callers::new(), 1);
            let mut scheduler = Scheduler::new(0, Arc::default(), Arc::new(alone));
            scheduler.submit(class, Box::new(Spin(Arc::default(), 100)));
            while scheduler.run_one(&inbox, &NoReads) {}
            assert_eq!(scheduler.held > HELD_MAX, is_kept);
        }
    }

    #[test]
    fn long_queries_rest_and_small_ones_do_not() {
        let (inbox, _receiver) = inbox();
        let mut scheduler = Scheduler::new(0, Arc::default(), Arc::new(resting(1000)));
        let [long, small] = [(); 2].map(|()| Arc::new(AtomicU64::new(0)));
        scheduler.submit(Class::Query, Box::new(Spin(long.clone(), u64::MAX)));
        while scheduler.run_one(&inbox, &NoReads) {}
        let before = long.load(Ordering::Relaxed);
        assert!(scheduler.rest().is_some_and(|rest| rest <= REST_MIN * 2));
        scheduler.submit(Class::Query, Box::new(Spin(small.clone(), 3)));
        while small.load(Ordering::Relaxed) < 3 {
            assert!(scheduler.run_one(&inbox, &NoReads) || scheduler.rest().is_some());
        }
        std::thread::sleep(REST_MIN * 2);
        assert!(scheduler.run_one(&inbox, &NoReads) && long.load(Ordering::Relaxed) > before);
    }

    struct Nap(Arc<AtomicU64>);
    impl Work for Nap {
        fn name(&self) -> &'static str {
            "nap"
        }

        fn run(&mut self, _: &Slice<'_>) -> Progress {
            if self.0.fetch_add(1, Ordering::Relaxed) == 1 { Progress::Done } else { Progress::Waiting }
        }
    }

    #[test]
    fn waiting_work_runs_again_only_when_woken() {
        let (inbox, _receiver) = inbox();
        let mut scheduler = Scheduler::new(0, Arc::default(), Arc::new(resting(0)));
        let runs = Arc::new(AtomicU64::new(0));
        scheduler.submit(Class::Query, Box::new(Nap(runs.clone())));
        assert!(scheduler.run_one(&inbox, &NoReads));
        assert!(!scheduler.run_one(&inbox, &NoReads));
        scheduler.wake(77);
        assert!(!scheduler.has_ready());
        scheduler.wake(0);
        assert!(scheduler.run_one(&inbox, &NoReads));
        assert_eq!(runs.load(Ordering::Relaxed), 2);
        assert!(!scheduler.run_one(&inbox, &NoReads));
    }
}
