//! Starts a query: on its caller's thread while it is small, else on shards, or on threads of its own if its steps are slow.

use crate::error::{Error, Result};
use crate::exec::driver::job::{Job, Reply, Task};
use crate::exec::driver::movable::Movable;
use crate::exec::driver::worker::Worker;
use crate::exec::filter::lookups::Lookups;
use crate::exec::query::instance::instantiate;
use crate::exec::query::prepared::Prepared;
use crate::exec::query::request::{CancelToken, LeafAnswer, LeafRequest, TableSnapshot};
use crate::exec::query::scope::Scope;
use crate::exec::top_n::late::{self, Chosen, Pass};
use crate::io::reads::Blocking;
use crate::io::{ReadDone, ReadQueue, ReadRequest};
use crate::rt::offload::{Offloaded, spawn_slow};
use crate::rt::task::{Class, Progress, Slice, Work};
use crate::rt::{Inbox, Shards};
use shard_plan::limits::WorkLimit;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Most work for compiling a query's patterns on its caller's thread, which may be a network thread.
const SETUP_WORK_MAX: usize = 16 << 20;
/// Rows below which one shard does the whole query: waking a second one costs more than it saves.
const ONE_SHARD_ROWS: u64 = 200_000;
/// One thread wakes all workers in turn, so a large machine uses only as many as the rows can keep busy.
const WORKER_ROWS_MIN: u64 = 32_768;
/// Times in a row that a caller works on a query while others work on theirs, at the most.
const CALLER_TURNS: u32 = 8;
/// How long a caller works on its query while queries come one at a time: a shard in its place, and the caller itself at the end,
/// would have to be woken up first.
const CALLER_ALONE: Duration = Duration::from_millis(3);

impl Job {
    fn work(&self, worker: Box<Worker>) -> Box<dyn Work> {
        match (self.offloaded, self.has_string_lists) {
            (true, _) => Box::new(Offloaded::new(worker)),
            (false, true) => Box::new(Movable::new(worker)),
            (false, false) => worker,
        }
    }
}

/// What became of a new job.
enum Started {
    /// The caller's thread was enough.
    Answered(Result<LeafAnswer>),
    Running(Reply, Box<Restart>),
    TooSlow(Box<Restart>),
}

/// Starts a job again: for its second pass, or if its steps prove too long for a shard.
struct Restart {
    shards: Shards,
    task: Task,
}

impl Restart {
    /// Starts the second pass, unless the first chose no row.
    fn after(self, first: &LeafAnswer) -> Option<Result<Started>> {
        let chosen = Some(Chosen::of(first)).filter(|chosen| !chosen.is_empty())?;
        Some(self.shards.start_job(Task { pass: Pass::Second(Arc::new(chosen)), ..self.task }, false))
    }

    fn is_needed(outcome: &Result<LeafAnswer>) -> bool {
        matches!(outcome, Err(Error::Plan(shard_plan::Error::WorkLimit)))
    }

    /// Sets the job up on another thread, since that may be slow too. Gives where its answer will arrive.
    fn start(self) -> flume::Receiver<Result<Reply>> {
        let (reply, started) = flume::bounded(1);
        spawn_slow(move || {
            // Refused, it stays on its caller's CPUs.
            let _ = crate::rt::run_on(&self.shards.inner.background_cpus);
            let started = self.shards.start_job(self.task, true);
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
        let mut guard = CancelOnDrop(Some(restart.task.request.cancel.clone()));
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
struct CancelOnDrop(Option<CancelToken>);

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
        self.run_extended(request, Vec::new(), false)
    }

    /// Like [`Shards::run`], for a result that is merged with those of other servers. Groups stay aggregate states, so
    /// [`LeafRequest::whole`] only permits top-N trimming. The rows of an ordered LIMIT get a last LONG column, their
    /// segment's ordinal, which breaks ties in the merge.
    pub fn run_partial(&self, request: LeafRequest) -> impl Future<Output = Result<LeafAnswer>> + Send + 'static {
        self.run_extended(request, Vec::new(), true)
    }

    /// Like [`Shards::run`] or, if `partial`, [`Shards::run_partial`], for the segments of the request's snapshot followed
    /// by those of `more`. What is cached for each snapshot stays valid while the others change.
    pub fn run_extended(
        &self,
        request: LeafRequest,
        more: Vec<Arc<TableSnapshot>>,
        partial: bool,
    ) -> impl Future<Output = Result<LeafAnswer>> + Send + use<> {
        let started = self.start_passes(request, more, partial);
        async move {
            let (first, second) = started?;
            let answer = first.answer().await?;
            match second.and_then(|second| second.after(&answer)) {
                None => Ok(answer),
                Some(second) => late::both(answer, second?.answer().await),
            }
        }
    }

    /// Runs a leaf plan and waits for it. For threads that may block.
    pub fn run_blocking(&self, request: LeafRequest) -> Result<LeafAnswer> {
        let (first, second) = self.start_passes(request, Vec::new(), false)?;
        let answer = first.answer_blocking()?;
        match second.and_then(|second| second.after(&answer)) {
            None => Ok(answer),
            Some(second) => late::both(answer, second?.answer_blocking()),
        }
    }

    /// Starts the first pass, and returns the second if there is one.
    fn start_passes(
        &self,
        mut request: LeafRequest,
        more: Vec<Arc<TableSnapshot>>,
        partial: bool,
    ) -> Result<(Started, Option<Box<Restart>>)> {
        request.check(0, Instant::now())?;
        request.plan = instantiate(&request.plan, &request.params);
        let scope = {
            // A constant that takes too long only prunes nothing.
            let _limit = WorkLimit::new(SETUP_WORK_MAX);
            Arc::new(Scope::of(&mut request, more, self)?)
        };
        let first = if scope.is_fetch() { None } else { late::first_pass(&request) };
        let task = Task { request, scope, pass: Pass::Only, partial };
        let Some(request) = first else { return Ok((self.start_job(task, false)?, None)) };
        let first = self.start_job(Task { request, pass: Pass::First, ..task.clone() }, false)?;
        Ok((first, Some(Box::new(Restart { shards: self.clone(), task }))))
    }

    /// Gives the job a worker on each shard but `first`, if there is enough to do for them.
    fn enlist(&self, job: &Arc<Job>, first: usize) -> Result<bool> {
        let enough = ONE_SHARD_ROWS.max(self.count() as u64 * WORKER_ROWS_MIN);
        let rows = if self.count() == 1 { 0 } else { job.rows_left(enough) };
        if rows <= ONE_SHARD_ROWS {
            return Ok(false);
        }
        let shards = self.count().min((rows / WORKER_ROWS_MIN) as usize);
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
            if progress != Progress::Again || worker.needs_thread() {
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
    fn await_briefly(&self, answer: &Reply) -> Option<Result<LeafAnswer>> {
        let until = Instant::now() + self.inner.caller_time;
        while Instant::now() < until && self.inner.callers.at_work() == 0 {
            if let Ok(answer) = answer.try_recv() {
                return Some(answer);
            }
            (0..32).for_each(|_| std::hint::spin_loop());
        }
        None
    }

    fn start_job(&self, task: Task, offloaded: bool) -> Result<Started> {
        let inner = &self.inner;
        let limit = (!offloaded).then(|| WorkLimit::new(SETUP_WORK_MAX));
        let prepared = Prepared::of(&task.request, &inner.registry);
        let has_filter = task.pass.chosen().is_none() && !task.scope.is_fetch();
        let lookups = has_filter.then(|| Lookups::of(&task.request, &inner.registry, offloaded)).flatten();
        if limit.is_some_and(|limit| limit.is_reached()) {
            return Ok(Started::TooSlow(Box::new(Restart { shards: self.clone(), task })));
        }
        let (job, answer) = Job::new(self, task, prepared?, lookups, offloaded)?;
        let shards = self.count();
        let restart = || Box::new(Restart { shards: self.clone(), task: job.task() });
        let begins_here = !offloaded && !inner.caller_time.is_zero() && job.never_waits();
        let here = if begins_here { self.shard_here() } else { None };
        let segments = job.segments.all().iter().map(|slot| &*job.request.snapshot.segments[slot.number]);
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
