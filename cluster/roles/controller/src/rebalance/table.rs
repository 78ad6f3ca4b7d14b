//! The job that rebalances one table. It stores its plan before anything moves, and plans again only if the plan can
//! no longer be reached.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::jobs::{Job, JobSpec, JobStatus, Transaction};
use cluster_catalog::{State, Table};
use cluster_placement::rebalance::{Goal, Move};
use cluster_types::retry::RetryPolicy;
use cluster_types::{NodeId, TableIncarnation};
use serde::{Deserialize, Serialize};

use super::contents::{lost_servers, server_name};
use super::mover::{Mover, Survey};
use super::progress::{Cause, Estimator, PROGRESS_KEY, Progress};
use super::{Options, Previewer};
use crate::jobs::{Context, Runner, StepResult};

pub const TABLE_KIND: &str = "rebalance";
/// A kind of its own, so that periodic jobs do not push the operators' jobs out of the history.
pub const RELOCATION_KIND: &str = "relocation";

const PLAN_KEY: &str = "plan";
const MOVES_PREFIX: &str = "plan/";
/// Keeps a part of the plan within the size of a job step.
const SERVER_IDS_PER_PART: usize = 20_000;
/// The size of a move without its servers, in server ids.
const MOVE_OVERHEAD: usize = 5;
const PROGRESS_INTERVAL_MS: i64 = 1_000;
/// A longer gap between two steps is a pause or a clock jump, and does not count as running time.
const STEP_GAP_MS_MAX: i64 = 5_000;
const RETRY_DELAY_MS_MAX: u64 = 3_600_000;
/// How long without progress a job counts as stuck: after a fault, and at least when servers are merely slow.
const STUCK_AFTER_FAULT_MS: u64 = 3_000;
const STUCK_AFTER_MS_MIN: u64 = 60_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TableParams {
    pub table: TableIncarnation,
    pub table_name: String,
    pub goal: Goal,
    pub options: Options,
}

impl TableParams {
    pub fn job(id: &str, table: &Table, goal: Goal, options: &Options) -> JobSpec {
        let (kind, title) = match goal {
            Goal::Relocate => (RELOCATION_KIND, format!("move segments of {} to their tiers", table.name)),
            _ => (TABLE_KIND, format!("rebalance {}", table.name)),
        };
        let params =
            TableParams { table: table.incarnation, table_name: table.name.clone(), goal, options: options.clone() };
        JobSpec::new(id, kind, title, &params).locking(lock(table))
    }

    /// `None` for a job of another kind.
    pub fn of(job: &Job) -> Option<TableParams> {
        [TABLE_KIND, RELOCATION_KIND].contains(&&*job.kind).then(|| job.params().ok()).flatten()
    }
}

fn lock(table: &Table) -> String {
    format!("placement of {}", table.name)
}

/// The unfinished job that moves the table's replicas.
pub fn moving_job<'a>(state: &'a State, table: &Table) -> Option<&'a Job> {
    state.jobs().lock_holder(&lock(table))
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PlanHead {
    /// The job's version when the plan was made.
    version: u64,
    config_version: u64,
    moves: usize,
    stored: usize,
}

/// The leader's memory of one plan.
#[derive(Default)]
struct Run {
    version: u64,
    plan_id: String,
    pending: Vec<Move>,
    estimator: Estimator,
    stepped_at_ms: Option<i64>,
    running_ms: u64,
    /// Pending moves and replicas at the last step.
    left: u64,
    stalled_ms: u64,
    longest_gap_ms: u64,
}

#[derive(Default)]
pub(super) struct TableRunner {
    runs: BTreeMap<String, Run>,
}

impl Runner for TableRunner {
    fn runs(&self, job: &Job) -> bool {
        [TABLE_KIND, RELOCATION_KIND].contains(&&*job.kind) && job.format == 1
    }

    fn step(&mut self, context: Context<'_>, job: &Job, changes: &mut Transaction) -> StepResult {
        let (run, stored) = (self.runs.entry(job.id.clone()).or_default(), Progress::of(job)?);
        let mut step = Step { context, job, params: job.params()?, progress: stored.clone(), run, changes, end: None };
        step.run()?;
        step.record(&stored);
        Ok(())
    }

    fn background(&mut self, context: Context<'_>) -> Vec<Transaction> {
        self.runs.retain(|id, _| context.state.jobs().get(id).is_some_and(|job| !job.status.is_finished()));
        Vec::new()
    }
}

struct Step<'a> {
    context: Context<'a>,
    job: &'a Job,
    params: TableParams,
    progress: Progress,
    run: &'a mut Run,
    changes: &'a mut Transaction,
    end: Option<(JobStatus, String)>,
}

impl Step<'_> {
    fn run(&mut self) -> StepResult {
        let Some(table) = self.context.state.table(self.params.table) else {
            self.finish(JobStatus::Done, "the table was dropped");
            return Ok(());
        };
        match self.job.step::<PlanHead>(PLAN_KEY)? {
            // Repair then trims the extra replicas of the moves in flight.
            _ if self.job.status == JobStatus::Cancelling => {
                self.finish(JobStatus::Cancelled, "finished moves are kept")
            }
            Some(head) if head.stored == head.moves => {
                self.load(&head)?;
                self.advance(table, &head);
            }
            Some(head) if self.has_plan(&head) => self.store(head),
            _ if self.context.now_ms < self.progress.retry_at_ms => {}
            _ => self.plan(table).unwrap_or_else(|refusal| self.finish(JobStatus::Failed, refusal)),
        }
        Ok(())
    }

    fn has_plan(&self, head: &PlanHead) -> bool {
        self.run.version == head.version && self.run.plan_id == self.progress.plan_id
    }

    fn plan(&mut self, table: &Table) -> Result<(), String> {
        let mut options = self.params.options.clone();
        if !self.progress.plan_id.is_empty() || self.job.attempt > 1 {
            (options.plan_id, options.bootstrap) =
                (String::new(), options.bootstrap && self.progress.plan_id.is_empty());
        }
        let mut preview = Previewer::new(self.context, self.params.goal.clone(), &options).preview(table)?;
        // A job that has been accepted waits for servers and disks instead of failing.
        preview.checks.retain(|name, _| *name == "zoneSpread");
        preview.check()?;
        preview.errors().for_each(|error| self.changes.event(&self.job.id, format!("warning: {error}")));
        let (counts, moves, progress) = (preview.counts(), preview.moves().len(), &mut self.progress);
        progress.total =
            progress.total.combine(progress.remaining, u64::saturating_sub).combine(counts, u64::saturating_add);
        progress.total_moves = progress.total_moves.saturating_sub(progress.remaining_moves) + moves;
        (progress.remaining, progress.remaining_moves, progress.plan_id) = (counts, moves, preview.plan_id.clone());
        let planned =
            format!("plan {}: add {} replicas, remove {}", preview.plan_id, counts.additions, counts.removals);
        self.changes.event(&self.job.id, planned);
        let version = self.job.version;
        *self.run = Run { version, plan_id: preview.plan_id, pending: preview.summary.moves, ..Run::default() };
        self.discard_plan();
        self.store(PlanHead { version, config_version: table.config_version, moves, stored: 0 });
        Ok(())
    }

    fn store(&mut self, head: PlanHead) {
        let mut ids = 0;
        let fits = |step: &&Move| {
            ids += step.from.len() + step.to.len() + MOVE_OVERHEAD;
            ids <= SERVER_IDS_PER_PART
        };
        let part: Vec<_> = self.run.pending[head.stored..].iter().take_while(fits).collect();
        self.changes.put_step(&self.job.id, format!("{MOVES_PREFIX}{:010}", head.stored), &part);
        self.changes.put_step(&self.job.id, PLAN_KEY, &PlanHead { stored: head.stored + part.len(), ..head });
    }

    fn load(&mut self, head: &PlanHead) -> StepResult {
        if !self.has_plan(head) {
            let mut pending = Vec::with_capacity(head.moves);
            for (_, part) in self.job.steps(MOVES_PREFIX) {
                pending.extend(serde_json::from_str::<Vec<Move>>(part)?);
            }
            *self.run =
                Run { version: head.version, plan_id: self.progress.plan_id.clone(), pending, ..Run::default() };
        }
        Ok(())
    }

    fn discard_plan(&mut self) {
        self.job.steps(PLAN_KEY).for_each(|(key, _)| self.changes.delete_step(&self.job.id, key));
    }

    fn advance(&mut self, table: &Table, head: &PlanHead) {
        let lost = lost_servers(self.context);
        if let Some(reason) = self.why_outdated(table, head, &lost) {
            self.changes.event(&self.job.id, format!("planning again: {reason}"));
            return self.discard_plan();
        }
        if let Some(mover) = Mover::new(self.context, table, &self.params.options, &lost) {
            let survey = mover.step(&mut self.run.pending, self.changes);
            if let Some(violation) = &survey.violation {
                return self.finish(JobStatus::Failed, violation.to_string());
            }
            self.measure(survey);
        }
        if self.run.pending.is_empty() {
            self.finish(
                JobStatus::Done,
                format!(
                    "added {} replicas and removed {}",
                    self.progress.total.additions, self.progress.total.removals
                ),
            );
        } else if self.run.stalled_ms >= self.params.options.external_view_stabilization_timeout_in_ms {
            self.time_out();
        }
    }

    fn why_outdated(&self, table: &Table, head: &PlanHead, lost: &BTreeSet<NodeId>) -> Option<String> {
        if table.config_version != head.config_version {
            return Some("the table config has changed".to_owned());
        }
        let disabled = self.context.state.topology().nodes().filter(|node| !node.enabled).map(|node| node.id);
        let unusable: BTreeSet<NodeId> = disabled.chain(lost.iter().copied()).collect();
        let id = self.run.pending.iter().flat_map(Move::added).find(|id| unusable.contains(id))?;
        Some(format!("{} is disabled or lost", server_name(self.context, id)))
    }

    fn measure(&mut self, survey: Survey) {
        let (run, progress, now_ms) = (&mut *self.run, &mut self.progress, self.context.now_ms);
        let elapsed_ms = run.stepped_at_ms.replace(now_ms).map_or(0, |then| (now_ms - then).clamp(0, STEP_GAP_MS_MAX));
        run.running_ms += elapsed_ms as u64;
        run.stalled_ms += elapsed_ms as u64;
        let left = survey.remaining.replicas() + run.pending.len() as u64;
        if left < std::mem::replace(&mut run.left, left) {
            run.longest_gap_ms = run.longest_gap_ms.max(std::mem::take(&mut run.stalled_ms));
        }
        let is_fault = survey.wait.as_ref().is_some_and(|wait| wait.cause < Cause::Loading);
        let patience_ms = if is_fault { STUCK_AFTER_FAULT_MS } else { STUCK_AFTER_MS_MIN.max(2 * run.longest_gap_ms) };
        let stuck = run.stalled_ms >= patience_ms;
        if let Some(wait) = survey.wait.as_ref().filter(|_| stuck && !progress.stuck) {
            self.changes.event(&self.job.id, format!("stuck: {}", wait.message));
        }
        let backlog = survey.backlog.into_values().max().unwrap_or(0);
        progress.eta_seconds = run.estimator.update(run.running_ms, backlog).filter(|_| !stuck);
        // A partition gains segments while it moves.
        progress.total = progress.total.combine(survey.remaining, u64::max);
        (progress.remaining, progress.remaining_moves) = (survey.remaining, run.pending.len());
        (progress.converging, progress.waiting_for, progress.stuck) = (survey.converging, survey.wait, stuck);
        progress.force_committed += survey.force_committed.len();
    }

    fn time_out(&mut self) {
        let (options, seconds) = (&self.params.options, self.run.stalled_ms / 1000);
        let cause = self.progress.waiting_for.as_ref().map_or("its changes are not applied", |wait| &wait.message);
        let failure = format!("no progress for {seconds} s: {cause}");
        self.progress.timeouts += 1;
        match self.progress.timeouts % options.max_attempts {
            0 if options.best_efforts => {
                self.finish(JobStatus::Done, format!("skipped {} moves after {failure}", self.run.pending.len()))
            }
            0 => self.finish(JobStatus::Failed, failure),
            attempt => {
                let first_ms = u64::from(options.retry_initial_delay_in_ms);
                let retry = RetryPolicy::from_millis(first_ms, first_ms.max(RETRY_DELAY_MS_MAX));
                let delay_ms = retry.delay(attempt - 1, self.context.now_ms as u64).as_millis() as i64;
                self.progress.retry_at_ms = self.context.now_ms + delay_ms;
                self.changes.event(&self.job.id, format!("{failure}; trying again in {} s", delay_ms / 1000));
                self.discard_plan();
            }
        }
    }

    fn finish(&mut self, status: JobStatus, message: impl Into<String>) {
        self.discard_plan();
        let progress = &mut self.progress;
        (progress.eta_seconds, progress.waiting_for, progress.stuck, progress.retry_at_ms) = (None, None, false, 0);
        self.end = Some((status, message.into()));
    }

    fn record(self, stored: &Progress) {
        let Step { job, progress, changes, end, .. } = self;
        let due = self.context.now_ms - job.updated_ms >= PROGRESS_INTERVAL_MS || !changes.is_empty() || end.is_some();
        if due && progress != *stored {
            changes.put_step(&job.id, PROGRESS_KEY, &progress);
            let total = progress.total.replicas();
            changes.progress(job, total - progress.remaining.replicas(), total, describe(&progress));
        }
        if let Some((status, message)) = end {
            changes.set_status(&job.id, status, message);
        }
    }
}

fn describe(progress: &Progress) -> String {
    let Progress { total, remaining, converging, .. } = progress;
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let copied = format!(
        "{:.1} of {:.1} MiB copied, {converging} to converge",
        mib(total.bytes - remaining.bytes),
        mib(total.bytes)
    );
    match (&progress.waiting_for, progress.eta_seconds) {
        (Some(wait), _) if progress.stuck => format!("stuck: {}", wait.message),
        (_, Some(eta)) if remaining.bytes > 0 => {
            format!("{copied}, {} s left ({} to {})", eta.expected, eta.low, eta.high)
        }
        (Some(wait), _) => format!("{copied}; {}", wait.message),
        (None, _) => copied,
    }
}
