//! The job of a `DELETE`: rewrite every segment with hidden rows, then erase the other copies, table by table.

use super::search::Found;
use crate::attempt::Claim;
use crate::counted;
use crate::subtask::{PREFIX, Status, Subtask, Work};
use crate::{Minion, worker};
use anyhow::Result;
use cluster_catalog::command::ENTRY_BYTES_MAX;
use cluster_catalog::deleted_rows::{HIDDEN_AT, HideRows, STAGED};
use cluster_catalog::deletion::Deletion;
use cluster_catalog::jobs::{Job, JobSpec, JobStatus, Op, Transaction};
use cluster_catalog::{Body, Table};
use cluster_controller::jobs::{Context, StepResult};
use cluster_types::TableIncarnation;
use cluster_types::error_chain;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(crate) const KIND: &str = "delete";
/// The most rewrites of one table that are queued or running.
const REWRITES_MAX: usize = 64;
/// A job whose rows are not hidden this long after its last change has lost its controller.
const STAGING_MS_MAX: i64 = 60_000;

#[derive(Serialize, Deserialize)]
pub(super) struct Params {
    tables: Vec<TableIncarnation>,
    /// The embedded log must lose the offsets below this.
    pub log_end: u64,
}

/// Hides the rows and returns the job's id. Bitmaps that exceed a log entry are staged in the job first.
pub(super) fn start(minion: &Minion, tables: &[Arc<Table>], found: Found, task: Option<&Claim>) -> Result<String> {
    let log_end = found.tables.iter().find_map(|table| table.cutoffs.first()).map_or(0, |cutoff| cutoff.start.offset);
    let params = Params { tables: tables.iter().map(|table| table.incarnation).collect(), log_end };
    let (id, title) =
        (minion.state().new_id(KIND), format!("erase {} of {}", counted(found.rows, "row"), tables[0].raw_name()));
    let (mut changes, mut bytes, mut is_created) = (Transaction::default(), 0, false);
    changes
        .create(JobSpec { parent: task.map(|claim| claim.job.id.clone()), ..JobSpec::new(&id, KIND, title, &params) });
    for (number, part) in found.parts.iter().enumerate() {
        if bytes > ENTRY_BYTES_MAX / 4 {
            minion.commit(std::mem::take(&mut changes))?;
            (bytes, is_created) = (0, true);
        }
        changes.put_step(&id, format!("{STAGED}{number}"), part);
        bytes += part.bytes();
    }
    changes.ops.extend(task.into_iter().flat_map(|claim| claim.fence().ops));
    changes.command(Body::Deletion(Deletion::HideRows(HideRows { job: id.clone(), tables: found.tables })));
    let hidden = minion.commit(changes);
    if hidden.is_err() && is_created {
        // The leader does it later if this fails.
        if let Err(error) = minion.commit(Transaction { ops: abandon(&id) }) {
            tracing::warn!(job = id, error = error_chain(&error), "cannot remove the job of a failed DELETE");
        }
    }
    Ok(hidden.map(|()| id)?)
}

fn abandon(job: &str) -> Vec<Op> {
    vec![
        Op::ExpectStep { job: job.to_owned(), key: HIDDEN_AT.to_owned(), value: None },
        Op::SetStatus { job: job.to_owned(), status: JobStatus::Failed, message: String::new() },
        Op::Delete(job.to_owned()),
    ]
}

pub(crate) fn step(
    context: Context<'_>,
    job: &Job,
    subtasks: &[(&str, Subtask)],
    changes: &mut Transaction,
) -> StepResult {
    let Some(hidden_at) = job.step::<u64>(HIDDEN_AT)? else {
        if context.now_ms - job.updated_ms > STAGING_MS_MAX || job.status == JobStatus::Cancelling {
            changes.ops.extend(abandon(&job.id));
        }
        return Ok(());
    };
    if job.status == JobStatus::Cancelling {
        changes.set_status(
            &job.id,
            JobStatus::Running,
            "a DELETE cannot be undone; pause the job to delay the erasure",
        );
        return Ok(());
    }
    let (state, mut wanted, mut left) = (context.state, Vec::new(), 0);
    let mut message = "the rows are hidden; erasing their remaining copies".to_owned();
    for id in job.params::<Params>()?.tables {
        let Some(table) = state.table(id) else {
            if let Some(dropped) = state.tombstones().find(|tombstone| tombstone.table == id) {
                message =
                    format!("`{}` was dropped with the rows in its files; undelete or purge it", dropped.table_name);
                left += 1;
            }
            continue;
        };
        let mut segments = state.segments_to_erase(table);
        segments.retain(|_, first| *first <= hidden_at);
        // The job that hid rows of a segment first rewrites it for all.
        for (&segment, _) in segments.iter().filter(|(_, first)| **first == hidden_at).take(REWRITES_MAX) {
            wanted.push((format!("{PREFIX}{id}/{segment}"), Subtask::new(id, Work::Rewrite { segment })));
        }
        let erase = format!("{PREFIX}{id}/erase");
        left += segments.len()
            + usize::from(!subtasks.iter().any(|(key, of)| *key == erase && of.status == Status::Completed));
        match segments.len() {
            0 => wanted.push((erase, Subtask::new(id, Work::Erase))),
            count => message = format!("the rows are hidden; {} left to rewrite", counted(count, "segment")),
        }
    }
    for (key, subtask) in subtasks {
        if wanted.extract_if(.., |(wanted, _)| wanted == key).count() == 0 {
            changes.delete_step(&job.id, *key);
        } else if let Some(why) =
            subtask.is_pending().then(|| worker::why_waiting(state, subtask, None)).filter(|why| !why.is_empty())
        {
            message = format!("the rows are hidden; waiting: {why}");
        }
    }
    wanted.into_iter().for_each(|(key, subtask)| changes.put_step(&job.id, key, &subtask));
    let total = job.total.max(left as u64);
    changes.progress(job, total - left as u64, total, message);
    if left == 0 {
        let message =
            "the rows are erased from every node and the deep store; Kafka topics and backups may still have them";
        changes.set_status(&job.id, JobStatus::Done, message);
    }
    Ok(())
}
