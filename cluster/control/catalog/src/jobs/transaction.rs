//! The command that changes jobs and claims.

use serde::{Deserialize, Serialize};

use super::{Job, JobSpec, JobStatus, to_json};
use crate::Body;
use crate::topology::{ClaimChange, TopologyChange};

/// Applies all of its operations or none, so that an effect and the step that records it happen exactly once.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Transaction {
    pub ops: Vec<Op>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum Op {
    /// A conflict unless the job is at this version.
    Expect {
        job: String,
        version: u64,
    },
    /// A conflict unless the step has this value.
    ExpectStep {
        job: String,
        key: String,
        value: Option<String>,
    },
    Create(JobSpec),
    /// No value deletes the step.
    PutStep {
        job: String,
        key: String,
        value: Option<String>,
    },
    Progress {
        job: String,
        done: u64,
        total: u64,
        message: String,
    },
    /// Finishing a job releases its locks and claims, and cancels its unfinished descendants.
    SetStatus {
        job: String,
        status: JobStatus,
        message: String,
    },
    Event {
        job: String,
        text: String,
    },
    /// Also reaches the descendants whose status allows it.
    Signal {
        job: String,
        signal: Signal,
    },
    /// Deletes a finished job and its descendants.
    Delete(String),
    Claim(ClaimChange),
    /// Any command except a transaction or a fenced one.
    Command(Box<Body>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Signal {
    Pause,
    Resume,
    Cancel,
    /// Resumes as a new attempt.
    Retry,
}

impl Signal {
    /// `None` if a job with this status does not accept the signal.
    pub fn next_status(self, status: JobStatus) -> Option<JobStatus> {
        use JobStatus::{Cancelled, Cancelling, Failed, Halted, Paused, Running};
        match (self, status) {
            (Signal::Pause, Running | Paused) => Some(Paused),
            (Signal::Resume, Running | Paused | Cancelled) => Some(Running),
            (Signal::Cancel, Running | Paused | Halted | Cancelling) => Some(Cancelling),
            (Signal::Retry, Halted | Failed | Cancelled) => Some(Running),
            _ => None,
        }
    }
}

impl Transaction {
    /// A transaction that applies only if nobody has changed the job since it was read.
    pub fn on(job: &Job) -> Transaction {
        Transaction { ops: vec![Op::Expect { job: job.id.clone(), version: job.version }] }
    }

    /// Whether it would change nothing.
    pub fn is_empty(&self) -> bool {
        self.ops.iter().all(|op| matches!(op, Op::Expect { .. } | Op::ExpectStep { .. }))
    }

    /// A narrower condition than [`Transaction::on`], for workers that update different steps concurrently.
    pub fn expect_step(&mut self, job: &Job, key: &str) {
        let value = job.steps.get(key).map(|json| json.to_string());
        self.ops.push(Op::ExpectStep { job: job.id.clone(), key: key.to_owned(), value });
    }

    pub fn create(&mut self, spec: JobSpec) {
        self.ops.push(Op::Create(spec));
    }

    pub fn put_step(&mut self, job: &str, key: impl Into<String>, value: &impl Serialize) {
        self.ops.push(Op::PutStep { job: job.to_owned(), key: key.into(), value: Some(to_json(value)) });
    }

    pub fn delete_step(&mut self, job: &str, key: impl Into<String>) {
        self.ops.push(Op::PutStep { job: job.to_owned(), key: key.into(), value: None });
    }

    /// Adds nothing if the job already says so.
    pub fn progress(&mut self, job: &Job, done: u64, total: u64, message: impl Into<String>) {
        let message = super::apply::truncated(&message.into());
        if (done, total, &message) != (job.done, job.total, &job.message) {
            self.ops.push(Op::Progress { job: job.id.clone(), done, total, message });
        }
    }

    pub fn set_status(&mut self, job: &str, status: JobStatus, message: impl Into<String>) {
        self.ops.push(Op::SetStatus { job: job.to_owned(), status, message: message.into() });
    }

    pub fn event(&mut self, job: &str, text: impl Into<String>) {
        self.ops.push(Op::Event { job: job.to_owned(), text: text.into() });
    }

    pub fn signal(&mut self, job: &str, signal: Signal) {
        self.ops.push(Op::Signal { job: job.to_owned(), signal });
    }

    pub fn claim(&mut self, change: ClaimChange) {
        self.ops.push(Op::Claim(change));
    }

    pub fn command(&mut self, body: Body) {
        self.ops.push(Op::Command(Box::new(body)));
    }

    pub fn topology(&mut self, change: TopologyChange) {
        self.command(Body::Topology(change));
    }
}
