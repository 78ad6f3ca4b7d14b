//! The parameters of a job that moves one table, and the lock that it holds.

use cluster_catalog::jobs::{Job, JobSpec, JobStatus};
use cluster_catalog::{State, Table};
use cluster_placement::rebalance::Goal;
use cluster_types::TableIncarnation;
use serde::{Deserialize, Serialize};

use super::Options;

pub const TABLE_KIND: &str = "rebalance";
/// A kind of its own, so that periodic jobs do not push the operators' jobs out of the history.
pub const RELOCATION_KIND: &str = "relocation";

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

/// The job that keeps a change of the table's replication or placement from taking effect, and what to do about it.
pub fn blocking_job<'a>(state: &'a State, table: &Table) -> Option<(&'a Job, String)> {
    let job = moving_job(state, table)?;
    let id = job.parent.as_ref().unwrap_or(&job.id);
    let remedy = match job.status {
        // It plans again at once.
        JobStatus::Running if TableParams::of(job).is_some_and(|params| params.goal == Goal::Balance) => return None,
        JobStatus::Paused | JobStatus::Halted => format!("run `gamay jobs resume {id}` or `gamay jobs cancel {id}`"),
        _ => format!("wait for it, or run `gamay jobs cancel {id}`"),
    };
    let status = job.status.to_string().to_lowercase();
    Some((
        job,
        format!("changes to the replicas of `{}` wait for job {}, which is {status}; {remedy}", table.name, job.id),
    ))
}
