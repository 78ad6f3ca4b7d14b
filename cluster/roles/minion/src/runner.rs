//! The leader's part: takes subtasks back from dead workers, and ends jobs.

use crate::config::TaskKind;
use crate::subtask::{Params, Status, Subtask};
use crate::{delete, metadata, worker};
use cluster_catalog::jobs::{Job, JobStatus, Transaction};
use cluster_controller::jobs::{Context, Runner, StepResult};

/// Keeps a transaction within the size of a log entry.
const UPDATES_MAX: usize = 50;

struct TaskRunner;

pub fn runners() -> Vec<Box<dyn Runner>> {
    vec![Box::new(TaskRunner)]
}

impl Runner for TaskRunner {
    fn runs(&self, job: &Job) -> bool {
        worker::is_known(job)
    }

    fn step(&mut self, context: Context<'_>, job: &Job, changes: &mut Transaction) -> StepResult {
        let subtasks = Subtask::of(job)?;
        let updates = subtasks.iter().filter_map(|(key, subtask)| Some((key, update(context, job, subtask)?)));
        updates.take(UPDATES_MAX).for_each(|(key, subtask)| changes.put_step(&job.id, *key, &subtask));
        match TaskKind::named(&job.kind) {
            _ if !changes.is_empty() => Ok(()),
            Some(_) => step_task(context, job, &subtasks, changes),
            None => delete::job::step(context, job, &subtasks, changes),
        }
    }

    fn background(&mut self, context: Context<'_>) -> Vec<Transaction> {
        metadata::orphans(context.state).map(|orphan| orphan.delete_some(context.state)).collect()
    }
}

fn update(context: Context<'_>, job: &Job, subtask: &Subtask) -> Option<Subtask> {
    let is_up = |worker| context.state.topology().node(worker).is_some_and(|node| node.up);
    let anew = || Some(Subtask::new(subtask.table, subtask.work.clone()));
    match subtask.status {
        _ if job.status == JobStatus::Cancelling => {
            subtask.is_pending().then(|| subtask.ended(Status::TaskAborted, "cancelled", context.now_ms))
        }
        Status::Running if !subtask.worker.is_some_and(is_up) => {
            Some(subtask.failed("its worker went down", context.now_ms))
        }
        Status::TaskAborted => anew(),
        Status::TaskError if subtask.job_attempt < job.attempt => anew(),
        _ => None,
    }
}

fn step_task(context: Context<'_>, job: &Job, subtasks: &[(&str, Subtask)], changes: &mut Transaction) -> StepResult {
    let (state, params) = (context.state, job.params::<Params>()?);
    let with = |status| subtasks.iter().map(|(_, subtask)| subtask).filter(move |subtask| subtask.status == status);
    let (mut status, mut message) = (JobStatus::Running, String::new());
    if job.status == JobStatus::Cancelling {
        status = JobStatus::Cancelled;
    } else if subtasks.iter().any(|(_, subtask)| state.table(subtask.table).is_none()) {
        (status, message) = (JobStatus::Cancelling, "the table was dropped".to_owned());
    } else if let Some(waiting) = with(Status::Init).next() {
        message = match metadata::is_stopped(state, &job.kind) {
            true => format!("the queue is stopped; run `gamay task resume {}`", job.kind),
            false => worker::why_waiting(state, waiting, params.config.worker_tag()),
        };
    } else if let Some(child) = state.jobs().children(&job.id).find(|child| !child.status.is_finished()) {
        message = format!("{}: {}", child.id, child.message);
    } else if with(Status::Running).next().is_none() {
        (status, message) = match (with(Status::TaskError).next(), subtasks) {
            (Some(failed), _) => (JobStatus::Failed, failed.message.clone()),
            (None, [(_, only)]) => (JobStatus::Done, only.message.clone()),
            (None, _) => (JobStatus::Done, format!("{} subtasks", subtasks.len())),
        };
    }
    changes.progress(job, with(Status::Completed).count() as u64, subtasks.len() as u64, &message);
    if status != job.status {
        changes.set_status(&job.id, status, message);
    }
    Ok(())
}
