//! The job that rebalances one table. It stores its plan before anything moves, and plans again only if the plan can
//! no longer be reached, or if replicas are still misplaced at its end.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::jobs::{Job, JobStatus, Transaction};
use cluster_catalog::{State, Table};
use cluster_placement::Policy;
use cluster_placement::rebalance::{Goal, Move, Request, TenantLoad, audit, plan};
use cluster_types::retry::RetryPolicy;
use cluster_types::{NodeId, NodeRole, SegmentOrdinal};
use serde::{Deserialize, Serialize};

use super::contents::{is_disabled_and_down, lost_servers, server_name};
use super::group::members;
use super::mover::{Mover, Survey};
use super::preview::Preview;
use super::progress::{Cause, Estimator, PROGRESS_KEY, Progress};
use super::{GROUP_KIND, GroupParams, Options, Previewer, RELOCATION_KIND, TABLE_KIND, TableParams};
use crate::jobs::{Context, Runner, StepResult};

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

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PlanHead {
    /// The job's version when the plan was made.
    version: u64,
    config_version: u64,
    moves: usize,
    stored: usize,
    /// With `last_segment`, the job's scope: later segments and later ageing are not its concern.
    #[serde(default)]
    planned_ms: Option<i64>,
    #[serde(default)]
    last_segment: Option<SegmentOrdinal>,
    /// It follows the tenant's size for a table that is on all servers.
    #[serde(default)]
    copies: Option<usize>,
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
    /// The table's usable servers when that was last asked, and whether they suffice for a plan.
    trial_plan: Option<(BTreeSet<NodeId>, bool)>,
}

#[derive(Default)]
pub(super) struct TableRunner {
    runs: BTreeMap<String, Run>,
    /// By parent job. Its children plan one after the other, so each sees what the others will move.
    tenants: BTreeMap<String, TenantLoad>,
}

impl Runner for TableRunner {
    fn runs(&self, job: &Job) -> bool {
        [TABLE_KIND, RELOCATION_KIND].contains(&&*job.kind) && job.format == 1
    }

    fn step(&mut self, context: Context<'_>, job: &Job, changes: &mut Transaction) -> StepResult {
        let (run, stored) = (self.runs.entry(job.id.clone()).or_default(), Progress::of(job)?);
        let (params, progress, tenants) = (job.params()?, stored.clone(), &mut self.tenants);
        let mut step = Step { context, job, params, progress, run, tenants, changes, end: None };
        step.run()?;
        step.record(&stored);
        Ok(())
    }

    fn background(&mut self, context: Context<'_>) -> Vec<Transaction> {
        let is_unfinished = |id: &String| context.state.jobs().get(id).is_some_and(|job| !job.status.is_finished());
        self.runs.retain(|id, _| is_unfinished(id));
        self.tenants.retain(|id, _| is_unfinished(id));
        Vec::new()
    }
}

struct Step<'a> {
    context: Context<'a>,
    job: &'a Job,
    params: TableParams,
    progress: Progress,
    run: &'a mut Run,
    tenants: &'a mut BTreeMap<String, TenantLoad>,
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
        let (state, mut previewer) =
            (self.context.state, Previewer::new(self.context, self.params.goal.clone(), &options));
        let parent = self.job.parent.as_ref().and_then(|id| state.jobs().get(id));
        let parent = parent.filter(|job| job.kind == GROUP_KIND && self.params.goal == Goal::Balance);
        if let Some(parent) = parent {
            previewer.tenant = self.tenants.remove(&parent.id);
            if previewer.tenant.is_none() {
                previewer = across_group(previewer, state, parent).map_err(|error| error.to_string())?;
            }
        }
        let preview = previewer.preview(table);
        self.tenants.extend(parent.map(|job| job.id.clone()).zip(previewer.tenant));
        let preview = checked(preview?)?;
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
        let (planned_ms, last_segment) = (Some(self.context.now_ms), table.segments().map(|of| of.ordinal).max());
        self.store(PlanHead {
            version,
            config_version: table.config_version,
            moves,
            stored: 0,
            planned_ms,
            last_segment,
            copies: Some(Policy::of_table(table).copies(state)),
        });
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
        let avoided = self.avoided_servers(table, &lost);
        if let Some(reason) = self.why_outdated(table, head, &lost, &avoided) {
            return self.plan_again(&reason);
        }
        let options = self.params.options.clone();
        let (context, mut survey) = (self.context, Survey::default());
        let mover = || Mover::new(context, table, &options, &lost);
        if let Some(mover) = mover() {
            survey = mover.step(&mut self.run.pending, self.changes);
        }
        if let Some(violation) = &survey.violation {
            return self.finish(JobStatus::Failed, violation.to_string());
        }
        if let Some(id) = survey.lost_receiver {
            return self.plan_again(&self.unusable(id));
        }
        if self.run.pending.is_empty() {
            if !self.is_placed(table, head, avoided) {
                (self.progress.remaining, self.progress.remaining_moves) = (survey.remaining, 0);
                return;
            }
            if let Some(mover) = mover().filter(|_| self.params.goal == Goal::Balance) {
                survey = mover.find_missing(head.last_segment);
            }
        }
        let is_done = self.run.pending.is_empty() && survey.missing == 0;
        self.measure(survey);
        if is_done {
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

    /// The table's servers that are down and disabled, if a new plan could do without them. Otherwise the job waits.
    fn avoided_servers(&mut self, table: &Table, lost: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        // An evacuation leaves the replicas of other disabled servers in place.
        if matches!(self.params.goal, Goal::Evacuate(_)) {
            return BTreeSet::new();
        }
        let (topology, policy) = (self.context.state.topology(), Policy::of_table(table));
        let mut servers = policy.members(topology, NodeRole::Server);
        servers.extend(policy.server_tags().flat_map(|tag| topology.nodes_tagged(tag)));
        servers.retain(|node| node.roles.contains(NodeRole::Server) && !lost.contains(&node.id));
        let disabled: BTreeSet<NodeId> =
            servers.iter().map(|node| node.id).filter(|id| is_disabled_and_down(topology, *id)).collect();
        if disabled.is_empty() {
            return disabled;
        }
        let usable: BTreeSet<NodeId> = servers.iter().filter(|node| node.enabled).map(|node| node.id).collect();
        self.run.trial_plan.take_if(|(tried, _)| *tried != usable);
        let (_, suffice) = self.run.trial_plan.get_or_insert_with(|| {
            let options = Options { plan_id: String::new(), bootstrap: false, ..self.params.options.clone() };
            let mut previewer = Previewer::new(self.context, self.params.goal.clone(), &options);
            (usable, previewer.preview(table).and_then(checked).is_ok())
        });
        if *suffice { disabled } else { BTreeSet::new() }
    }

    fn unusable(&self, id: NodeId) -> String {
        format!("{} is disabled or lost", server_name(self.context, id))
    }

    fn plan_again(&mut self, reason: &str) {
        self.changes.event(&self.job.id, format!("planning again: {reason}"));
        self.discard_plan();
    }

    /// Whether no replica in the job's scope is misplaced or unassigned. Otherwise the job plans again or fails.
    fn is_placed(&mut self, table: &Table, head: &PlanHead, avoided: BTreeSet<NodeId>) -> bool {
        let (state, goal) = (self.context.state, self.params.goal.clone());
        let mut request = Previewer::new(self.context, goal, &self.params.options).request;
        request.excluded.extend(avoided);
        let request = Request { now_ms: head.planned_ms.unwrap_or(request.now_ms), bootstrap: false, ..request };
        let found = || audit(state, table, &request, head.last_segment);
        let left = match request.goal {
            Goal::Balance => {
                let found = found();
                found.misplaced.total() + found.unassigned
            }
            Goal::Relocate => found().misplaced.tier,
            // An evacuation's parent job looks for what is left, and a manual plan is its own goal.
            Goal::Evacuate(_) | Goal::Manual(_) => 0,
        };
        if left > 0 {
            let reason = format!("{left} replicas are misplaced or unassigned");
            match plan(state, table, &request) {
                Ok(moves) if moves.is_empty() => self.finish(JobStatus::Failed, format!("{reason}, and no move helps")),
                _ => self.plan_again(&reason),
            }
        }
        left == 0
    }

    fn why_outdated(
        &self,
        table: &Table,
        head: &PlanHead,
        lost: &BTreeSet<NodeId>,
        avoided: &BTreeSet<NodeId>,
    ) -> Option<String> {
        if table.config_version != head.config_version {
            return Some("the table config has changed".to_owned());
        }
        let (topology, policy) = (self.context.state.topology(), Policy::of_table(table));
        if head.copies.is_some_and(|copies| copies != policy.copies(self.context.state)) {
            return Some("the tenant has gained or lost a host".to_owned());
        }
        let members: BTreeSet<NodeId> = policy.members(topology, NodeRole::Server).iter().map(|node| node.id).collect();
        let receivers: BTreeSet<NodeId> = self.run.pending.iter().flat_map(Move::added).collect();
        let unusable_receiver = receivers.into_iter().find_map(|id| {
            match topology.node(id).filter(|node| node.enabled && !lost.contains(&id)) {
                None => Some(self.unusable(id)),
                Some(node) if members.contains(&id) || policy.server_tags().any(|tag| node.tags.contains(tag)) => None,
                Some(_) => Some(format!("{} no longer has the table's tag", server_name(self.context, id))),
            }
        });
        // A move that keeps a replica on such a server would wait in vain. A new plan has no such move.
        let dead_server = |step: &Move| {
            let blocks =
                |id: &NodeId| avoided.contains(id) || (lost.contains(id) && step.loses_live_replicas(topology, lost));
            step.to.iter().copied().find(blocks)
        };
        unusable_receiver.or_else(|| self.run.pending.iter().find_map(dead_server).map(|id| self.unusable(id)))
    }

    fn measure(&mut self, survey: Survey) {
        let (run, progress, now_ms) = (&mut *self.run, &mut self.progress, self.context.now_ms);
        let elapsed_ms = run.stepped_at_ms.replace(now_ms).map_or(0, |then| (now_ms - then).clamp(0, STEP_GAP_MS_MAX));
        run.running_ms += elapsed_ms as u64;
        run.stalled_ms += elapsed_ms as u64;
        let left = survey.remaining.replicas() + survey.missing + run.pending.len() as u64;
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

/// A job that has been accepted waits for servers and disks instead of failing.
fn checked(mut preview: Preview<'_>) -> Result<Preview<'_>, String> {
    preview.checks.retain(|name, _| *name == "zoneSpread");
    preview.check().map(|()| preview)
}

/// The tables of a finished child are counted as they are.
fn across_group<'a>(previewer: Previewer<'a>, state: &State, parent: &Job) -> serde_json::Result<Previewer<'a>> {
    let members = members(state, parent)?;
    let tables = |finished: bool| {
        let selected =
            members.iter().filter(move |(_, child)| child.is_some_and(|job| job.status.is_finished()) == finished);
        selected.filter_map(|(table, _)| state.table(*table)).map(|table| &**table)
    };
    let mut previewer =
        previewer.across(&tables(false).collect::<Vec<_>>(), parent.params::<GroupParams>()?.tenant.as_deref());
    if let Some(load) = &mut previewer.tenant {
        tables(true).for_each(|table| load.record(state, table, &[]));
    }
    Ok(previewer)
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
