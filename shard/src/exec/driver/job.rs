//! One query on its way through the shards: what its workers share.

use crate::error::{Error, Result};
use crate::exec::driver::helping::Helping;
use crate::exec::driver::part_merge::PartMerge;
use crate::exec::driver::slots::{SegmentSlot, Slot, Slots};
use crate::exec::driver::worker::{Partial, Worker};
use crate::exec::filter::integers::InSets;
use crate::exec::filter::lookups::Lookups;
use crate::exec::group_by::groups::GroupMerge;
use crate::exec::group_by::id_groups::IdGroups;
use crate::exec::group_by::keys::{self, KeyPlans, TableKeyPlanner};
use crate::exec::group_by::partitions::Partitioning;
use crate::exec::query::bounds;
use crate::exec::query::global_dictionary::GlobalDictionaries;
use crate::exec::query::output::{BoundGroups, BoundOutput};
use crate::exec::query::prepared::Prepared;
use crate::exec::query::request::{LeafAnswer, LeafRequest, LeafStats};
use crate::exec::top_n::best_first::BestFirst;
use crate::exec::top_n::late::{self, Chosen, Pass};
use crate::io::reads::Blocking;
use crate::io::{ReadDone, ReadQueue, ReadRequest};
use crate::lock;
use crate::memory::Budget;
use crate::rt::callers::Running;
use crate::rt::offload::{Offloaded, spawn_slow};
use crate::rt::task::{Class, Progress, Slice, Waker, Work};
use crate::rt::{Inbox, Shards};
use shard_plan::Registry;
use shard_plan::limits::WorkLimit;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

/// Most work for compiling a query's patterns on its caller's thread, which may be a network thread.
const SETUP_WORK_MAX: usize = 16 << 20;
/// Rows below which one shard does the whole query: waking a second one costs more than it saves.
const ONE_SHARD_ROWS: u64 = 200_000;
/// Times in a row that a caller works on a query while others work on theirs, at the most.
const CALLER_TURNS: u32 = 8;
/// How long a caller works on its query while queries come one at a time: a shard in its place, and the caller itself at the end,
/// would have to be woken up first.
const CALLER_ALONE: Duration = Duration::from_millis(3);
/// Most segments of a query that its caller starts on: binding each takes some microseconds.
const CALLER_SEGMENTS: usize = 32;
/// Up to this LIMIT without an order, the rows of other groups are dropped during the scan.
const ANY_GROUPS_MAX: u64 = 4096;

/// What the workers of one query share.
pub(crate) struct Job {
    pub request: LeafRequest,
    pub registry: Arc<Registry>,
    dictionaries: Arc<GlobalDictionaries>,
    pub host: Arc<str>,
    /// When the query began, by the clock of the pool of streamed pages.
    pub since: u64,
    pub prepared: Arc<Prepared>,
    pub lookups: Option<Arc<Lookups>>,
    pub pass: Pass,
    /// See [`Shards::run_partial`].
    pub partial: bool,
    /// Its workers have threads of their own.
    pub offloaded: bool,
    pub segments: Slots,
    /// For an ordered LIMIT.
    pub best_first: Option<BestFirst>,
    pub budget: Arc<Budget>,
    pub in_sets: Arc<InSets>,
    partitioning: Partitioning,
    key_plans: OnceLock<KeyPlans>,
    key_planner: Mutex<TableKeyPlanner>,
    /// Nothing can change the answer any more, or it has failed.
    pub stop: AtomicBool,
    /// Rows or groups towards an unordered limit.
    pub gathered: AtomicU64,
    pub scanned: AtomicU64,
    /// A star-tree has answered a segment: it will answer others that have one.
    pub aggregated: AtomicBool,
    /// So have statistics.
    pub answered: AtomicBool,
    failed: Mutex<Option<Error>>,
    waiting: Mutex<Vec<Waker>>,
    pub partials: Mutex<Vec<Partial>>,
    /// What the last worker needs help with.
    pub helping: Helping,
    /// Many groups, on their way to being merged by all workers.
    pub merge: OnceLock<PartMerge>,
    pub stats: Mutex<LeafStats>,
    /// Workers that have joined and not left.
    remaining: AtomicUsize,
    reply: flume::Sender<Result<LeafAnswer>>,
    running: Running,
}

impl Job {
    pub fn output(&self) -> &BoundOutput {
        &self.prepared.output
    }

    pub fn fail(&self, error: Error) {
        lock(&self.failed).get_or_insert(error);
        self.stop.store(true, Ordering::Relaxed);
        self.wake_all();
    }

    pub fn has_failed(&self) -> bool {
        self.stop.load(Ordering::Relaxed) && lock(&self.failed).is_some()
    }

    pub fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Plans the group keys for the whole table, as far as the slice goes; true when that is done.
    pub fn plan_keys(&self, slice: &Slice<'_>) -> Result<bool> {
        while self.key_plans.get().is_none() {
            // Another worker is at it.
            let Ok(mut planner) = self.key_planner.try_lock() else { return Ok(false) };
            if self.key_plans.get().is_some() {
                break;
            }
            if let keys::Step::Planned(keys) =
                planner.step(&self.request, &self.registry, &self.dictionaries, &|| slice.expired())?
            {
                let _ = self.key_plans.set(keys);
            } else if slice.expired() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Empty for a query without groups.
    pub fn key_plans(&self) -> &KeyPlans {
        self.key_plans.get_or_init(KeyPlans::default)
    }

    /// Whether the groups are complete here, so that the answer may hold final values.
    pub fn finishes_groups(&self) -> bool {
        self.request.whole && !self.partial && self.request.plan.options.num_groups_limit.is_none()
    }

    /// How many groups are enough for a LIMIT without an order.
    pub fn any_groups(&self, bound: &BoundGroups) -> Option<u64> {
        let is_final = self.finishes_groups() && self.request.plan.options.top.is_none();
        bound.limit.filter(|_| is_final || bound.aggregates.is_empty())
    }

    /// An empty hash aggregation.
    pub fn group_merge(&self, bound: &BoundGroups) -> GroupMerge {
        // All workers keep the groups with the smallest hashes, so those are complete. They cannot spill.
        let is_small = |limit: &u64| {
            (1..=ANY_GROUPS_MAX).contains(limit) && !bound.aggregates.is_empty() && bound.has_fixed_width_states()
        };
        let limit = self.request.plan.options.num_groups_limit.or(self.any_groups(bound).filter(is_small));
        GroupMerge::new(bound, self.partitioning, limit)
    }

    /// Counts rows whose keys were hashed by value for want of global dictionaries.
    pub fn hashed_by_value(&self, rows: u64) {
        for column in self.key_plans().unnumbered.iter().filter(|_| rows > 0) {
            let (snapshot, column) = (&self.request.snapshot, &self.request.plan.columns[*column]);
            snapshot.numberings.merged_by_value(&self.dictionaries, snapshot, column, rows);
        }
    }

    /// Has the workers that have left do what they can of `groups`' next steps.
    pub fn ask_for_help(&self, groups: &IdGroups) {
        if self.helping.ask(groups.help()) {
            self.wake_all();
        }
    }

    /// Counts groups that were merged by value for want of numbers that hold for the table.
    pub fn merged_by_value(&self, groups: &IdGroups) {
        for (column, values) in groups.by_value() {
            let (snapshot, column) = (&self.request.snapshot, &self.request.plan.columns[column]);
            snapshot.numberings.merged_by_value(&self.dictionaries, snapshot, column, values as u64);
        }
    }

    /// Everything that wants to wait for a binding that another worker does registers before it looks again.
    pub fn wait(&self, waker: Waker) {
        lock(&self.waiting).push(waker);
    }

    pub fn wake_all(&self) {
        let waiting = std::mem::take(&mut *lock(&self.waiting));
        waiting.iter().for_each(Waker::wake);
    }

    fn work(&self, worker: Box<Worker>) -> Box<dyn Work> {
        if self.offloaded { Box::new(Offloaded::new(worker)) } else { worker }
    }

    /// Few segments, all in memory: no step of the query can wait.
    fn never_waits(&self) -> bool {
        let segments = self.segments.all();
        segments.len() <= CALLER_SEGMENTS + self.request.snapshot.later_chunks
            && segments.iter().all(|slot| self.request.snapshot.source(slot.number).in_memory())
    }

    /// Rows of the blocks that nobody has taken and that may pass, as far as is known.
    fn rows_left(&self) -> u64 {
        let left = |shared: &SegmentSlot| match &*lock(&shared.slot) {
            Slot::New | Slot::Binding => {
                let source = self.request.snapshot.source(shared.number);
                let trees = self.aggregated.load(Ordering::Relaxed) && !source.star_trees().is_empty();
                let all_valid = self.request.snapshot.segments[shared.number].validity().is_none();
                if all_valid && (trees || self.answered.load(Ordering::Relaxed)) { 0 } else { source.rows() }
            }
            Slot::Bound(bound) => {
                let blocks = bound.blocks.len().saturating_sub(shared.next.load(Ordering::Relaxed));
                blocks as u64 * u64::from(bound.source.rows_per_block())
            }
            Slot::Done => 0,
        };
        self.segments.all().iter().map(left).sum()
    }

    /// Restates the segment counts so that the chunks of a consuming segment count as one.
    pub fn count_chunks_once(&self, stats: &mut LeafStats) {
        let snapshot = &self.request.snapshot;
        if !snapshot.has_consuming || self.pass.chosen().is_some() {
            return;
        }
        let count = |flag: fn(&SegmentSlot) -> &AtomicBool| {
            let slots = self.segments.all().iter().filter(|slot| flag(slot).load(Ordering::Relaxed));
            let first_chunk =
                |slot: &SegmentSlot| snapshot.segments[..=slot.number].iter().rposition(|s| s.first_row() == 0);
            let segments: BTreeSet<usize> = slots.filter_map(first_chunk).collect();
            (segments.len() as u64, segments.iter().filter(|at| snapshot.segments[**at].is_consuming()).count() as u64)
        };
        stats.num_segments_queried -= snapshot.later_chunks as u64;
        let (processed, matched) = (count(|slot| &slot.processed), count(|slot| &slot.matched));
        (stats.num_segments_processed, stats.num_segments_matched) = (processed.0, matched.0);
        stats.set_consuming_segments(processed.1, matched.1);
        let pruned = stats.num_segments_queried.saturating_sub(stats.num_segments_processed);
        stats.num_segments_pruned_by_value = stats.num_segments_pruned_by_value.min(pruned);
    }

    /// Whether all sources could be read so far.
    pub fn intact(&self) -> Result<()> {
        self.segments.all().iter().try_for_each(|slot| self.request.snapshot.source(slot.number).intact())
    }

    /// Counts a worker in that gets to run; false when the others have done everything meanwhile. So no query waits for a shard that
    /// waits for its core.
    pub fn join(&self) -> bool {
        let one_more = |workers| (workers > 0).then_some(workers + 1);
        self.remaining.fetch_update(Ordering::AcqRel, Ordering::Acquire, one_more).is_ok()
    }

    /// The last worker has more to do before it ends again.
    pub fn stay(&self) {
        self.remaining.fetch_add(1, Ordering::AcqRel);
    }

    /// Counts a worker out; true for the last one.
    pub fn leave(&self) -> bool {
        self.remaining.fetch_sub(1, Ordering::AcqRel) == 1
    }

    pub fn answer(&self, outcome: Result<LeafAnswer>) {
        // It stays failed: whoever is still at work must see it, and answer the same.
        let outcome = match &*lock(&self.failed) {
            Some(error) => Err(error.clone()),
            None => outcome,
        };
        // Errors may come of what a broken source gave, too.
        let mut outcome = self.intact().and(outcome);
        if let (Ok(answer), Some(lookups)) = (&mut outcome, &self.lookups) {
            answer.stats.num_entries_scanned_in_filter += lookups.entries_scanned();
        }
        self.budget.hand_over();
        self.running.end();
        self.helping.end();
        self.wake_all();
        // The caller may have gone, or another worker's failure came first; then nobody needs this one.
        let _ = self.reply.try_send(outcome);
    }
}

/// What is known before a segment is looked at.
fn stats_of(request: &LeafRequest, left: &[u32], pass: &Pass) -> LeafStats {
    let snapshot = &request.snapshot;
    let pruned = snapshot.segments.len() - left.len();
    let mut stats = LeafStats {
        total_docs: snapshot.rows(),
        num_segments_queried: snapshot.segments.len() as u64,
        num_segments_pruned_by_value: pruned as u64,
        ..LeafStats::default()
    };
    if pruned > 0 {
        let sources = || left.iter().map(|number| snapshot.source(*number as usize));
        stats.num_blocks_pruned = snapshot.blocks() - sources().map(|s| u64::from(s.blocks())).sum::<u64>();
        // What the first pass has left out is no news of the second.
        if request.profile && pass.chosen().is_none() {
            let rows = snapshot.rows() - sources().map(|s| s.rows()).sum::<u64>();
            let line = format!("{pruned} segments: their bounds hold no value that passes the filter");
            stats.operator("prune", &line, |o| o.rows_in += rows);
        }
    }
    stats
}

/// What became of a new job.
enum Started {
    /// The caller's thread was enough.
    Answered(Result<LeafAnswer>),
    Running(flume::Receiver<Result<LeafAnswer>>, Box<Restart>),
    TooSlow(Box<Restart>),
}

/// Starts a job again if its steps prove too long for a shard.
struct Restart {
    shards: Shards,
    request: LeafRequest,
    pass: Pass,
    partial: bool,
}

impl Restart {
    fn is_needed(outcome: &Result<LeafAnswer>) -> bool {
        matches!(outcome, Err(Error::Plan(shard_plan::Error::WorkLimit)))
    }

    /// Sets the job up on another thread, since that may be slow too. Gives where its answer will arrive.
    fn start(self) -> flume::Receiver<Result<flume::Receiver<Result<LeafAnswer>>>> {
        let (reply, started) = flume::bounded(1);
        spawn_slow(move || {
            // Refused, it stays on its caller's CPUs.
            let _ = crate::rt::run_on(&self.shards.inner.background_cpus);
            let started = self.shards.start_job_on(self.request, self.pass, self.partial, true);
            let _ = reply.send(started.map(|started| match started {
                Started::Running(answer, _) => answer,
                _ => unreachable!("only a job on the shards begins on its caller's thread"),
            }));
        });
        started
    }
}

impl Started {
    /// Dropping the future cancels the query.
    async fn answer(self) -> Result<LeafAnswer> {
        let (answer, restart) = match self {
            Started::Answered(answer) => return answer,
            Started::Running(answer, restart) => (Some(answer), restart),
            Started::TooSlow(restart) => (None, restart),
        };
        let mut guard = CancelOnDrop(Some(restart.request.cancel.clone()));
        let mut outcome = Err(Error::Plan(shard_plan::Error::WorkLimit));
        if let Some(answer) = answer {
            outcome = answer.recv_async().await.unwrap_or(Err(Error::Stopping));
        }
        if Restart::is_needed(&outcome) {
            outcome = match restart.start().recv_async().await.unwrap_or(Err(Error::Stopping)) {
                Ok(answer) => answer.recv_async().await.unwrap_or(Err(Error::Stopping)),
                Err(error) => Err(error),
            };
        }
        guard.0 = None;
        outcome
    }

    fn answer_blocking(self) -> Result<LeafAnswer> {
        let restart = match self {
            Started::Answered(answer) => return answer,
            Started::Running(answer, restart) => match answer.recv().unwrap_or(Err(Error::Stopping)) {
                outcome if Restart::is_needed(&outcome) => restart,
                outcome => return outcome,
            },
            Started::TooSlow(restart) => restart,
        };
        restart.start().recv().unwrap_or(Err(Error::Stopping))?.recv().unwrap_or(Err(Error::Stopping))
    }
}

/// Runs a job's worker on the calling thread for up to `time`, or until it has something to say. What is in memory has nothing to
/// wait for but other workers; one that does wait is given to a shard, where it looks again before it sleeps. So it needs neither
/// a shard's reads nor its inbox.
fn run_here(worker: &mut Worker, time: Duration) -> Progress {
    struct InMemory;
    impl ReadQueue for InMemory {
        fn read(&self, request: ReadRequest, done: ReadDone) {
            done(Err(std::io::Error::other(format!("{request:?} of a segment in memory"))));
        }

        /// At once: a wake-up would reach nobody. So short a time hardly makes groups that have to leave the memory.
        fn run(&self, work: Blocking) {
            work();
        }
    }
    let slice = Slice { shard: 0, until: Instant::now() + time, task: 0, inbox: Inbox::nowhere(), reads: &InMemory };
    worker.run(&slice)
}

/// Cancels a query whose caller has gone.
struct CancelOnDrop(Option<crate::exec::query::request::CancelToken>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some(token) = &self.0 {
            token.cancel();
        }
    }
}

impl Shards {
    /// Runs a leaf plan. The future may be polled by any runtime; dropping it cancels the query.
    pub fn run(&self, request: LeafRequest) -> impl Future<Output = Result<LeafAnswer>> + Send + 'static {
        self.run_passes(request, false)
    }

    /// Like [`Shards::run`], for a result that is merged with those of other servers. Groups stay aggregate states, so
    /// [`LeafRequest::whole`] only permits top-N trimming. The rows of an ordered LIMIT get a last LONG column, their
    /// segment's ordinal, which breaks ties in the merge.
    pub fn run_partial(&self, request: LeafRequest) -> impl Future<Output = Result<LeafAnswer>> + Send + 'static {
        self.run_passes(request, true)
    }

    fn run_passes(
        &self,
        request: LeafRequest,
        partial: bool,
    ) -> impl Future<Output = Result<LeafAnswer>> + Send + use<> {
        let first = late::first_pass(&request);
        let (started, second) = match first {
            Some(first) => (self.start_job(first, Pass::First, partial), Some((self.clone(), request))),
            None => (self.start_job(request, Pass::Only, partial), None),
        };
        async move {
            let answer = started?.answer().await?;
            let Some((shards, request)) = second else { return Ok(answer) };
            match Chosen::of(&answer) {
                chosen if chosen.is_empty() => Ok(answer),
                chosen => {
                    let second = shards.start_job(request, Pass::Second(Arc::new(chosen)), partial)?;
                    late::both(answer, second.answer().await)
                }
            }
        }
    }

    /// Runs a leaf plan and waits for it. For threads that may block.
    pub fn run_blocking(&self, request: LeafRequest) -> Result<LeafAnswer> {
        let Some(first) = late::first_pass(&request) else {
            return self.start_job(request, Pass::Only, false)?.answer_blocking();
        };
        let answer = self.start_job(first, Pass::First, false)?.answer_blocking()?;
        match Chosen::of(&answer) {
            chosen if chosen.is_empty() => Ok(answer),
            chosen => {
                let second = self.start_job(request, Pass::Second(Arc::new(chosen)), false)?;
                late::both(answer, second.answer_blocking())
            }
        }
    }

    /// Gives the job a worker on each shard but `first`, if there is enough to do for them.
    fn enlist(&self, job: &Arc<Job>, first: usize) -> Result<bool> {
        let shards = self.count();
        if shards == 1 || job.rows_left() <= ONE_SHARD_ROWS {
            return Ok(false);
        }
        let workers = (1..shards).map(|n| Worker::new(job.clone(), n, shards)).collect::<Result<Vec<_>>>()?;
        for (worker, shard) in workers.into_iter().zip(first + 1..) {
            self.submit_beside(shard, Class::Query, job.work(Box::new(worker)));
        }
        Ok(true)
    }

    /// Works on a query with its caller's thread. Says whether other shards work on it too, and how far the thread came.
    fn begin_here(&self, job: &Arc<Job>, worker: &mut Worker, first: usize) -> Result<(bool, Progress)> {
        let inner = &self.inner;
        let _at_work = inner.callers.work();
        // How much there is to scan is known when all segments are bound.
        worker.bind_first();
        let (started, mut enlisted) = (Instant::now(), false);
        loop {
            let progress = run_here(worker, inner.caller_time);
            if progress != Progress::Again {
                return Ok((enlisted, progress));
            }
            let callers = inner.callers.at_work();
            // One shard alone would be no quicker; and where callers keep every core busy, it would have to wait for one of them.
            if !enlisted && callers < self.count() {
                enlisted = self.enlist(job, first)?;
            }
            let alone = callers == 1 && self.count() > 1 && inner.callers.are_single();
            let most = if alone { CALLER_ALONE } else { inner.caller_time * CALLER_TURNS };
            if started.elapsed() >= most {
                return Ok((enlisted, progress));
            }
        }
    }

    /// Looks for the answer of workers that are at their last pieces: waking up for it would take longer.
    fn await_briefly(&self, answer: &flume::Receiver<Result<LeafAnswer>>) -> Option<Result<LeafAnswer>> {
        let until = Instant::now() + self.inner.caller_time;
        while Instant::now() < until && self.inner.callers.at_work() == 0 {
            if let Ok(answer) = answer.try_recv() {
                return Some(answer);
            }
            (0..32).for_each(|_| std::hint::spin_loop());
        }
        None
    }

    fn start_job(&self, request: LeafRequest, pass: Pass, partial: bool) -> Result<Started> {
        self.start_job_on(request, pass, partial, false)
    }

    fn start_job_on(&self, request: LeafRequest, pass: Pass, partial: bool, offloaded: bool) -> Result<Started> {
        request.check(0, Instant::now())?;
        let inner = &self.inner;
        let limit = (!offloaded).then(|| WorkLimit::new(SETUP_WORK_MAX));
        let prepared = Prepared::of(&request, &inner.registry);
        let (left, lookups) = match pass.chosen() {
            Some(chosen) => (Ok(chosen.segments()), None),
            None => (bounds::segments_left(&request, &inner.registry), Lookups::of(&request, &inner.registry, offloaded)),
        };
        if limit.is_some_and(|limit| limit.is_reached()) {
            return Ok(Started::TooSlow(Box::new(Restart { shards: self.clone(), request, pass, partial })));
        }
        let (prepared, mut left) = (prepared?, left?);
        let best_first = BestFirst::new(&request)?;
        if let Some(best_first) = &best_first {
            best_first.sort(&mut left);
        }
        let (reply, answer) = flume::bounded(1);
        let stats = stats_of(&request, &left, &pass);
        let partitioning = Partitioning::new(request.snapshot.rows(), request.budget.limit() / self.count() as u64);
        let job = Arc::new(Job {
            budget: request.budget_part(),
            lookups,
            request,
            registry: inner.registry.clone(),
            dictionaries: self.dictionaries(),
            host: inner.host_name.clone(),
            since: inner.pool.bytes_read(),
            key_planner: Mutex::new(TableKeyPlanner::new(&prepared.output)),
            prepared,
            pass,
            partial,
            offloaded,
            segments: Slots::new(&left),
            best_first,
            in_sets: Arc::default(),
            partitioning,
            key_plans: OnceLock::new(),
            stop: AtomicBool::new(false),
            gathered: AtomicU64::new(0),
            scanned: AtomicU64::new(0),
            aggregated: AtomicBool::new(false),
            answered: AtomicBool::new(false),
            failed: Mutex::new(None),
            waiting: Mutex::new(Vec::new()),
            partials: Mutex::new(Vec::new()),
            helping: Helping::default(),
            merge: OnceLock::new(),
            stats: Mutex::new(stats),
            remaining: AtomicUsize::new(1),
            reply,
            running: inner.callers.query(),
        });
        let shards = self.count();
        let restart = || {
            Box::new(Restart { shards: self.clone(), request: job.request.clone(), pass: job.pass.clone(), partial })
        };
        let begins_here = !offloaded && !inner.caller_time.is_zero() && job.never_waits();
        let here = if begins_here { self.shard_here() } else { None };
        let segments = left.iter().map(|number| &*job.request.snapshot.segments[*number as usize]);
        let first = here.unwrap_or_else(|| self.next_shard_near(segments));
        let mut worker = Box::new(Worker::new(job.clone(), 0, shards)?);
        let mut enlisted = false;
        if begins_here {
            let progress;
            (enlisted, progress) = self.begin_here(&job, &mut worker, first)?;
            if progress == Progress::Done {
                // One that failed answers when it goes.
                drop(worker);
                let outcome = match enlisted {
                    true => self.await_briefly(&answer),
                    false => Some(answer.try_recv().unwrap_or(Err(Error::Stopping))),
                };
                return match outcome {
                    Some(outcome) if Restart::is_needed(&outcome) => Ok(Started::TooSlow(restart())),
                    Some(outcome) => Ok(Started::Answered(outcome)),
                    None => Ok(Started::Running(answer, restart())),
                };
            }
        }
        if !enlisted {
            self.enlist(&job, first)?;
        }
        // A thread that is alone with its query has nothing else to do.
        if inner.callers.at_work() == 0 && (begins_here || inner.callers.are_single()) {
            self.submit_instead(first, Class::Query, job.work(worker));
        } else {
            self.submit(first, Class::Query, job.work(worker));
        }
        Ok(Started::Running(answer, restart()))
    }
}
