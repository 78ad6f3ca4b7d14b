//! Validates and applies transactions. The caller discards the state after a rejection.

use cluster_types::feature_level;
use std::sync::Arc;

use super::{
    EVENTS_MAX, Event, JOBS_MAX, Job, JobSpec, JobStatus, Jobs, LOCKS_MAX, MESSAGE_BYTES_MAX, Op, STEPS_MAX, Signal,
    Transaction, VALUE_BYTES_MAX,
};
use crate::check::{check_count, check_text, invalid};
use crate::{Body, Outcome, Rejection, State};

type Checked<T = ()> = Result<T, Rejection>;

impl State {
    pub(crate) fn transact(&mut self, transaction: &Transaction) -> Checked<Outcome> {
        self.require_level(feature_level::JOBS, "jobs and maintenance claims")?;
        transaction.ops.iter().try_for_each(|op| self.apply_op(op))?;
        Ok(Outcome::Done)
    }

    fn apply_op(&mut self, op: &Op) -> Checked {
        match op {
            Op::Expect { job, version } => {
                let found = self.jobs.get(job).map_or(0, |job| job.version);
                if found != *version {
                    return Err(Rejection::Conflict { what: format!("job `{job}`"), expected: *version, found });
                }
            }
            Op::ExpectStep { job, key, value } => {
                let job = self.jobs.require(job)?;
                if job.steps.get(key).map(|json| &**json) != value.as_deref() {
                    let what = format!("step `{key}` of job `{}`", job.id);
                    return Err(Rejection::Conflict { what, expected: 0, found: job.version });
                }
            }
            Op::Create(spec) => self.create_job(spec)?,
            Op::PutStep { job, key, value: None } => drop(self.job_mut(job)?.steps.remove(key)),
            Op::PutStep { job, key, value: Some(value) } => {
                check_text("step", key)?;
                check_count("the size of a job step", value.len(), VALUE_BYTES_MAX)?;
                let steps = &mut self.job_mut(job)?.steps;
                steps.insert(key.clone(), value.as_str().into());
                check_count("the number of steps of a job", steps.len(), STEPS_MAX)?;
            }
            Op::Progress { job, done, total, message } => {
                let job = self.job_mut(job)?;
                (job.done, job.total, job.message) = (*done, *total, truncated(message));
            }
            Op::SetStatus { job, status, message } => {
                self.set_job_status(job, *status, message)?;
                if status.is_finished() {
                    self.signal_tree(job, Signal::Cancel)?;
                }
            }
            Op::Event { job, text } => self.job_mut(job)?.record(text),
            Op::Signal { job, signal } => {
                let status = self.jobs.require(job)?.status;
                if signal.next_status(status).is_none() {
                    let action = format!("{signal:?}").to_lowercase();
                    return Err(invalid(format!("job `{job}`"), format!("cannot {action} a job that is {status}")));
                }
                self.signal_tree(job, *signal)?;
            }
            Op::Delete(job) => self.jobs.delete(job)?,
            Op::Claim(change) => self.change_claims(change)?,
            Op::Command(body) if matches!(**body, Body::Transaction(_) | Body::Fenced(_)) => {
                return Err(invalid("transaction", "it cannot hold a transaction or a fenced command"));
            }
            Op::Command(body) => drop(self.dispatch(body)?),
        }
        Ok(())
    }

    fn job_mut(&mut self, id: &str) -> Checked<&mut Job> {
        let job = Arc::make_mut(self.jobs.by_id.get_mut(id).ok_or_else(|| no_job(id))?);
        (job.version, job.updated_ms) = (self.applied_index, self.log_time_ms);
        Ok(job)
    }

    fn create_job(&mut self, spec: &JobSpec) -> Checked {
        check_text("job id", &spec.id)?;
        check_text("job kind", &spec.kind)?;
        check_count("the size of a job's parameters", spec.params.len(), VALUE_BYTES_MAX)?;
        check_count("the number of locks of a job", spec.locks.len(), LOCKS_MAX)?;
        check_count("the number of jobs", self.jobs.by_id.len() + 1, JOBS_MAX)?;
        if let Some(taken) = self.jobs.get(&spec.id) {
            return Err(Rejection::Conflict { what: format!("job `{}`", spec.id), expected: 0, found: taken.version });
        }
        if let Some(parent) = &spec.parent {
            self.jobs.require(parent)?;
        }
        self.jobs.check_locks(spec)?;
        let mut job = Job {
            spec: Arc::new(JobSpec { title: truncated(&spec.title), ..spec.clone() }),
            status: JobStatus::Running,
            message: String::new(),
            done: 0,
            total: 0,
            attempt: 1,
            version: self.applied_index,
            created_ms: self.log_time_ms,
            updated_ms: self.log_time_ms,
            steps: Default::default(),
            history: Default::default(),
        };
        job.record("created");
        self.jobs.insert(job);
        Ok(())
    }

    fn set_job_status(&mut self, id: &str, status: JobStatus, message: &str) -> Checked {
        let job = self.job_mut(id)?;
        let (was_finished, spec) = (job.status.is_finished(), job.spec.clone());
        (job.status, job.message) = (status, truncated(message));
        job.record(&if message.is_empty() { status.to_string() } else { format!("{status}: {message}") });
        if was_finished && !status.is_finished() {
            self.jobs.check_locks(&spec)?;
            self.jobs.take_locks(&spec);
        } else if !was_finished && status.is_finished() {
            spec.locks.iter().for_each(|lock| drop(self.jobs.lock_holders.remove(lock)));
            self.release_claims_of(id);
        }
        Ok(())
    }

    fn signal_tree(&mut self, id: &str, signal: Signal) -> Checked {
        let tree = self.jobs.tree(id);
        // Resuming a paused job must not revive a child that was cancelled on its own.
        let revives = signal == Signal::Retry || tree.first().is_some_and(|root| root.status.is_finished());
        let change = |job: &Job| {
            let next = signal.next_status(job.status).filter(|next| *next != job.status)?;
            (revives || !job.status.is_finished()).then(|| (job.id.clone(), next))
        };
        let changes: Vec<_> = tree.into_iter().filter_map(change).collect();
        for (id, status) in changes {
            self.set_job_status(&id, status, "")?;
            self.job_mut(&id)?.attempt += u32::from(signal == Signal::Retry);
        }
        Ok(())
    }
}

impl Jobs {
    /// Fails if an unfinished job holds one of the locks.
    pub fn check_locks(&self, spec: &JobSpec) -> Result<(), Rejection> {
        match spec.locks.iter().find_map(|lock| Some((lock, self.lock_holder(lock)?))) {
            Some((lock, job)) => Err(Rejection::Locked { lock: lock.clone(), job: job.id.clone() }),
            None => Ok(()),
        }
    }

    pub(super) fn insert(&mut self, job: Job) {
        if !job.status.is_finished() {
            self.take_locks(&job);
        }
        if let Some(parent) = &job.parent {
            self.children.entry(parent.clone()).or_default().insert(job.id.clone());
        }
        self.by_id.insert(job.id.clone(), Arc::new(job));
    }

    fn take_locks(&mut self, spec: &JobSpec) {
        self.lock_holders.extend(spec.locks.iter().map(|lock| (lock.clone(), spec.id.clone())));
    }

    fn require(&self, id: &str) -> Checked<&Job> {
        self.get(id).ok_or_else(|| no_job(id))
    }

    fn delete(&mut self, id: &str) -> Checked {
        let parent = self.require(id)?.parent.clone();
        let tree = self.tree(id);
        if let Some(active) = tree.iter().find(|job| !job.status.is_finished()) {
            return Err(invalid(format!("job `{}`", active.id), "it has not finished; cancel it first"));
        }
        for id in tree.iter().map(|job| job.id.clone()).collect::<Vec<_>>() {
            self.by_id.remove(&id);
            self.children.remove(&id);
        }
        if let Some(siblings) = parent.and_then(|parent| self.children.get_mut(&parent)) {
            siblings.remove(id);
        }
        Ok(())
    }
}

impl Job {
    fn record(&mut self, text: &str) {
        self.history.push_back(Event { time_ms: self.updated_ms, text: truncated(text) });
        if self.history.len() > EVENTS_MAX {
            self.history.pop_front();
        }
    }
}

fn no_job(id: &str) -> Rejection {
    invalid(format!("job `{id}`"), "it does not exist; `gamay jobs list` shows the jobs")
}

pub(super) fn truncated(text: &str) -> String {
    text.char_indices().take_while(|(at, c)| at + c.len_utf8() <= MESSAGE_BYTES_MAX).map(|(_, c)| c).collect()
}
