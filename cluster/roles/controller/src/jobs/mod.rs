//! The job engine. It runs on the Raft leader and is pure (state in, transactions out), so that a simulator can run it.

pub mod view;

use cluster_catalog::State;
use cluster_catalog::jobs::{Job, JobStatus, Op, Transaction};
use cluster_routing::observed::Observed;

/// Finished jobs are kept for this long, unless their kind has more than `FINISHED_MAX`.
const RETENTION_MS: i64 = 90 * 24 * 3600 * 1000;
const FINISHED_MAX: usize = 200;

/// What the leader knows at one step.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Context<'a> {
    pub state: &'a State,
    pub observed: &'a Observed,
    /// Comparable with log times.
    pub now_ms: i64,
}

impl<'a> Context<'a> {
    pub fn new(state: &'a State, observed: &'a Observed, now_ms: i64) -> Context<'a> {
        Context { state, observed, now_ms: now_ms.max(state.log_time_ms()) }
    }
}

/// An error fails the job with that message.
pub type StepResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Runs the jobs of some kinds. It lives for one leader's term, so its fields can only be caches.
pub trait Runner: Send {
    /// Whether it knows the job's kind and format.
    fn runs(&self, job: &Job) -> bool;

    /// Adds the job's next changes to `changes`, which applies only if the job is unchanged, and may be lost. A job that
    /// is `Cancelling` must eventually set `Cancelled`.
    fn step(&mut self, context: Context<'_>, job: &Job, changes: &mut Transaction) -> StepResult;

    /// Whether `step` is also called for paused and halted jobs, to finish the work in flight.
    fn steps_while_paused(&self) -> bool {
        false
    }

    /// Work outside any job, such as starting one. Called at every step of the engine.
    fn background(&mut self, _context: Context<'_>) -> Vec<Transaction> {
        Vec::new()
    }
}

pub struct Engine {
    runners: Vec<Box<dyn Runner>>,
}

impl Engine {
    pub fn new(runners: Vec<Box<dyn Runner>>) -> Engine {
        Engine { runners }
    }

    /// The transactions to propose. They are independent; whatever is not applied is planned again.
    pub fn step(&mut self, context: Context<'_>) -> Vec<Transaction> {
        let mut all: Vec<_> = self.runners.iter_mut().flat_map(|runner| runner.background(context)).collect();
        all.extend(context.state.jobs().unfinished().map(|job| self.step_job(context, job)));
        all.push(delete_old_jobs(context));
        all.retain(|changes| !changes.is_empty());
        all
    }

    fn step_job(&mut self, context: Context<'_>, job: &Job) -> Transaction {
        let mut changes = Transaction::on(job);
        let Some(runner) = self.runners.iter_mut().find(|runner| runner.runs(job)) else {
            let message = format!("the leader cannot run `{}` jobs of format {}; upgrade it", job.kind, job.format);
            changes.progress(job, job.done, job.total, message);
            return changes;
        };
        if context.state.is_frozen() {
            changes.progress(job, job.done, job.total, crate::recovery::FROZEN);
            return changes;
        }
        let active = matches!(job.status, JobStatus::Running | JobStatus::Cancelling) || runner.steps_while_paused();
        if active && let Err(error) = runner.step(context, job, &mut changes) {
            changes = Transaction::on(job);
            changes.set_status(&job.id, JobStatus::Failed, error.to_string());
        }
        changes
    }
}

fn delete_old_jobs(context: Context<'_>) -> Transaction {
    let jobs = context.state.jobs();
    let mut finished: Vec<&Job> = jobs.all().filter(|job| job.parent.is_none() && job.status.is_finished()).collect();
    finished.sort_by(|a, b| a.kind.cmp(&b.kind).then(b.version.cmp(&a.version)));
    // Jobs with thousands of children could otherwise fill the catalog.
    let crowded = jobs.all().count() > cluster_catalog::jobs::JOBS_MAX / 2;
    let oldest = finished.iter().map(|job| job.version).min().filter(|_| crowded);
    let ranked = finished.chunk_by(|a, b| a.kind == b.kind).flat_map(|of_kind| of_kind.iter().enumerate());
    let old = ranked.filter(|(rank, job)| {
        (*rank >= FINISHED_MAX || context.now_ms - job.updated_ms > RETENTION_MS || Some(job.version) == oldest)
            && jobs.tree(&job.id).iter().all(|job| job.status.is_finished())
    });
    Transaction { ops: old.map(|(_, job)| Op::Delete(job.id.clone())).collect() }
}
