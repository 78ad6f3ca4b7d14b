//! Starts and stops the workers of reload jobs, and records their progress.

use super::worker::{Progress, Worker};
use super::{Params, REPORT_STEP, Report, is_reload};
use crate::jobs::{Context, Runner, StepResult};
use crate::{Controller, Result};
use cluster_catalog::jobs::{Job, JobStatus, Transaction};
use cluster_types::error_chain;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

/// Tables that are reloaded at once.
const RUNNING_MAX: usize = 4;

pub(crate) struct Reloads {
    controller: Arc<dyn Deref<Target = Controller> + Send + Sync>,
    /// By job id.
    running: BTreeMap<String, Running>,
}

struct Running {
    worker: Arc<Worker>,
    thread: JoinHandle<Result<()>>,
}

impl Reloads {
    pub fn new(controller: Arc<dyn Deref<Target = Controller> + Send + Sync>) -> Reloads {
        Reloads { controller, running: BTreeMap::new() }
    }

    fn start(&mut self, job: &Job, changes: &mut Transaction) -> StepResult {
        let params: Params = job.params()?;
        if self.running.len() >= RUNNING_MAX || self.running.values().any(|of| of.worker.params.table == params.table) {
            changes.progress(job, job.done, job.total, "waiting for another reload");
            return Ok(());
        }
        let (worker, controller) = (Arc::new(Worker::new(params, job.total)), self.controller.clone());
        let shared = worker.clone();
        let thread = thread::Builder::new().name("reload".to_owned()).spawn(move || shared.run(&controller))?;
        self.running.insert(job.id.clone(), Running { worker, thread });
        Ok(())
    }
}

impl Drop for Reloads {
    fn drop(&mut self) {
        self.running.values().for_each(|running| running.worker.cancel.cancel());
    }
}

impl Runner for Reloads {
    fn runs(&self, job: &Job) -> bool {
        is_reload(job)
    }

    fn background(&mut self, context: Context<'_>) -> Vec<Transaction> {
        self.running.retain(|id, running| {
            if context.state.jobs().get(id).is_none_or(|job| job.status != JobStatus::Running) {
                running.worker.cancel.cancel();
            }
            !(running.worker.cancel.is_cancelled() && running.thread.is_finished())
        });
        Vec::new()
    }

    fn step(&mut self, _: Context<'_>, job: &Job, changes: &mut Transaction) -> StepResult {
        let running = match self.running.get(&job.id) {
            Some(running) if running.worker.cancel.is_cancelled() => return Ok(()),
            Some(running) => running,
            None if job.status == JobStatus::Running => return self.start(job, changes),
            None => {
                changes.set_status(&job.id, JobStatus::Cancelled, "the rewritten segments stay");
                return Ok(());
            }
        };
        let is_finished = running.thread.is_finished();
        let Progress { done, total, waiting, report } = running.worker.progress().clone();
        let summary = format!("rewrote {} of {total} segments", report.rewritten);
        changes.progress(job, done, total, waiting.as_ref().unwrap_or(&summary));
        if report != Report::of(job) {
            changes.put_step(&job.id, REPORT_STEP, &report);
        }
        if is_finished && let Some(Running { thread, .. }) = self.running.remove(&job.id) {
            let outcome = thread.join().map_err(|_| "the reload crashed; see the controller's log")?;
            let (status, message) = match (outcome, report.errors.values().next()) {
                (Err(error), _) => (JobStatus::Failed, error_chain(&error)),
                (_, Some(first)) => (JobStatus::Failed, format!("{summary}, and {} failed: {first}", report.failed)),
                (Ok(()), None) => (JobStatus::Done, summary),
            };
            changes.set_status(&job.id, status, message);
        }
        Ok(())
    }
}
