//! Jobs that rebalance many tables, one child job each: those of a tenant, or those on servers that are to be emptied.

use std::collections::BTreeSet;

use cluster_catalog::jobs::{Job, JobSpec, JobStatus, Transaction};
use cluster_catalog::{State, Table};
use cluster_placement::Policy;
use cluster_placement::rebalance::{Evacuation, Goal};
use cluster_placement::tenants::parse_tag;
use cluster_types::{NodeId, TableIncarnation};
use serde::{Deserialize, Serialize};

use super::contents::{all_parts, stored_pushes};
use super::{Options, Previewer, TableParams, moving_job};
use crate::jobs::{Context, Runner, StepResult};

pub const GROUP_KIND: &str = "rebalance-tables";
const TABLES_KEY: &str = "tables";
const EVACUATION_PARALLELISM: usize = 16;
/// Bounds the wait for a push, which never ends if its controller has died.
const PUSH_WAIT_MS: i64 = 60_000;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupParams {
    pub tenant: Option<String>,
    pub goal: Goal,
    pub options: Options,
    pub parallelism: usize,
    /// Tables that run while no other does.
    pub alone: BTreeSet<TableIncarnation>,
}

impl GroupParams {
    pub fn start(spec: JobSpec, tables: &[TableIncarnation]) -> Transaction {
        let (mut changes, id) = (Transaction::default(), spec.id.clone());
        changes.create(spec);
        changes.put_step(&id, TABLES_KEY, &tables);
        changes
    }

    /// The job of the table at `position` in the list.
    pub fn child_id(id: &str, position: usize) -> String {
        format!("{id}.{}", position + 1)
    }
}

/// The tables whose own servers or tiers belong to the tenant.
pub fn tenant_tables<'a>(state: &'a State, tenant: &str) -> Vec<&'a Table> {
    let is_tenant = |tag: &str| parse_tag(tag).is_some_and(|(name, _)| name == tenant);
    state.tables().map(|table| &**table).filter(|table| Policy::of_table(table).server_tags().any(is_tenant)).collect()
}

/// What an evacuation copies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    pub tables: usize,
    pub segments: u64,
    pub bytes: u64,
}

fn evacuation(from: &BTreeSet<NodeId>, to: Option<NodeId>, sole_replicas_only: bool) -> Evacuation {
    let replacements = from.iter().filter_map(|old| Some((*old, to?))).collect();
    Evacuation { servers: from.clone(), replacements, sole_replicas_only }
}

fn affected<'a>(state: &'a State, evacuation: &Evacuation) -> impl Iterator<Item = &'a Table> {
    state.tables().map(|table| &**table).filter(move |table| {
        state.topology().assignment(table.incarnation).is_some_and(|assignment| {
            let replication = Policy::of_table(table).copies(state);
            let segments = all_parts(table).map(|part| assignment.replicas(part.ordinal));
            assignment
                .slots()
                .map(|(_, servers)| servers)
                .chain(segments)
                .any(|servers| evacuation.affects(servers, replication))
        })
    })
}

/// Fails with the cause and the remedy if [`evacuate`] is impossible or unsafe.
pub fn preview_evacuation(
    context: Context<'_>,
    from: &BTreeSet<NodeId>,
    to: Option<NodeId>,
    sole_replicas_only: bool,
) -> Result<Totals, String> {
    let (evacuation, options) = (evacuation(from, to, sole_replicas_only), Options::default());
    let (mut previewer, mut totals) =
        (Previewer::new(context, Goal::Evacuate(evacuation.clone()), &options), Totals::default());
    for table in affected(context.state, &evacuation) {
        let preview = previewer.preview(table)?;
        preview.check()?;
        totals.tables += 1;
        totals.segments += preview.counts().additions;
        totals.bytes += preview.counts().bytes;
    }
    Ok(totals)
}

/// Creates a job that moves the replicas off `from`, to `to` where the placement rules allow. The caller disables the
/// servers, so that they get no new segments.
pub fn evacuate(
    context: Context<'_>,
    id: &str,
    parent: &str,
    from: &BTreeSet<NodeId>,
    to: Option<NodeId>,
    sole_replicas_only: bool,
) -> Result<Transaction, String> {
    let Totals { tables, segments, .. } = preview_evacuation(context, from, to, sole_replicas_only)?;
    let goal = Goal::Evacuate(evacuation(from, to, sole_replicas_only));
    let params = GroupParams { goal, parallelism: EVACUATION_PARALLELISM, ..GroupParams::default() };
    let title = format!("move {segments} replicas of {tables} tables");
    Ok(GroupParams::start(JobSpec::new(id, GROUP_KIND, title, &params).child_of(parent), &[]))
}

/// The job's tables in order, each with its child job once that has started.
pub(super) fn members<'a>(state: &'a State, job: &Job) -> serde_json::Result<Vec<(TableIncarnation, Option<&'a Job>)>> {
    let tables: Vec<TableIncarnation> = job.step(TABLES_KEY)?.unwrap_or_default();
    Ok(tables
        .into_iter()
        .zip(0..)
        .map(|(table, at)| (table, state.jobs().get(&GroupParams::child_id(&job.id, at))))
        .collect())
}

pub(super) struct GroupRunner;

impl Runner for GroupRunner {
    fn runs(&self, job: &Job) -> bool {
        job.kind == GROUP_KIND && job.format == 1
    }

    fn step(&mut self, context: Context<'_>, job: &Job, changes: &mut Transaction) -> StepResult {
        let (state, params, members) = (context.state, job.params::<GroupParams>()?, members(context.state, job)?);
        let (mut active, mut queued, mut message) = (Vec::new(), Vec::new(), None);
        for (position, (table, child)) in members.iter().enumerate() {
            match child {
                None => queued.extend(state.table(*table).map(|table| (position, table))),
                Some(child) if child.status.is_finished() => {}
                Some(child) => {
                    active.push(*table);
                    message.get_or_insert_with(|| format!("{}: {}", child.title, child.message));
                }
            }
        }
        if job.status == JobStatus::Cancelling {
            if active.is_empty() {
                changes.set_status(&job.id, JobStatus::Cancelled, "finished moves are kept");
            }
            return Ok(());
        }
        let left = active.len() + queued.len();
        for (position, table) in queued {
            let exclusive = active.iter().chain([&table.incarnation]).any(|table| params.alone.contains(table));
            if let Some(other) = moving_job(state, table) {
                message.get_or_insert_with(|| format!("{} waits for job {}", table.name, other.id));
            } else if active.len() < if exclusive { 1 } else { params.parallelism } {
                let id = GroupParams::child_id(&job.id, position);
                changes.create(TableParams::job(&id, table, params.goal.clone(), &params.options).child_of(&job.id));
                active.push(table.incarnation);
            }
        }
        changes.progress(job, (members.len() - left) as u64, members.len() as u64, message.unwrap_or_default());
        if left == 0 {
            conclude(context, job, &params.goal, &members, changes);
        }
        Ok(())
    }
}

fn conclude(
    context: Context<'_>,
    job: &Job,
    goal: &Goal,
    members: &[(TableIncarnation, Option<&Job>)],
    changes: &mut Transaction,
) {
    let state = context.state;
    if let Some(child) = members.iter().filter_map(|(_, child)| *child).find(|child| child.status != JobStatus::Done) {
        return changes.set_status(
            &job.id,
            JobStatus::Failed,
            format!("job {} {}: {}", child.id, child.status, child.message),
        );
    }
    if let Goal::Evacuate(evacuation) = goal {
        // Also finds the segments of pushes that were under way when the servers were disabled.
        let more = affected(state, evacuation).map(|table| table.incarnation);
        let tables: Vec<_> = members.iter().map(|(table, _)| *table).chain(more).collect();
        if tables.len() > members.len() {
            return changes.put_step(&job.id, TABLES_KEY, &tables);
        }
        let finished_ms =
            members.iter().filter_map(|(_, child)| child.map(|child| child.updated_ms)).fold(job.created_ms, i64::max);
        let is_pushing = |table: &Table| {
            stored_pushes(table).any(|(ordinal, _)| {
                let replication = Policy::of_table(table).copies(state);
                evacuation.affects(state.topology().replicas(table.incarnation, ordinal), replication)
            })
        };
        if context.now_ms - finished_ms < PUSH_WAIT_MS && state.tables().any(|table| is_pushing(table)) {
            return;
        }
    }
    changes.set_status(&job.id, JobStatus::Done, format!("rebalanced {} tables", members.len()));
}
