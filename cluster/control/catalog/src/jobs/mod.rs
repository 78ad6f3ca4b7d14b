//! Durable jobs. The catalog stores their status, steps and history; the controller knows what each kind does.

mod apply;
pub(crate) mod snapshot;
mod transaction;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use transaction::{Op, Signal, Transaction};

use crate::State;

/// Includes finished jobs.
pub const JOBS_MAX: usize = 50_000;
pub const STEPS_MAX: usize = 100_000;
/// The largest step, and the largest parameters.
pub const VALUE_BYTES_MAX: usize = 512 * 1024;
pub const LOCKS_MAX: usize = 1_000;
/// A job keeps its latest events.
pub const EVENTS_MAX: usize = 5_000;
/// Longer messages and events are truncated.
pub const MESSAGE_BYTES_MAX: usize = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum JobStatus {
    Running,
    Paused,
    /// Stopped by a failure and waiting for the operator. Unlike a failed job, it keeps its locks and claims.
    Halted,
    /// Cleaning up after a cancellation.
    Cancelling,
    Done,
    Failed,
    Cancelled,
}

impl JobStatus {
    pub fn is_finished(self) -> bool {
        matches!(self, JobStatus::Done | JobStatus::Failed | JobStatus::Cancelled)
    }
}

impl fmt::Display for JobStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The part of a job that never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobSpec {
    pub id: String,
    pub kind: String,
    /// The version of the kind's parameters and steps. A controller runs only the formats that it knows.
    pub format: u32,
    pub parent: Option<String>,
    pub title: String,
    /// Such as `table t_OFFLINE`. No two unfinished jobs hold the same lock.
    pub locks: BTreeSet<String>,
    /// JSON.
    pub params: String,
}

impl JobSpec {
    pub fn new(id: impl Into<String>, kind: &str, title: impl Into<String>, params: &impl Serialize) -> JobSpec {
        let (id, kind, title) = (id.into(), kind.to_owned(), title.into());
        JobSpec { id, kind, format: 1, parent: None, title, locks: BTreeSet::new(), params: to_json(params) }
    }

    pub fn child_of(self, parent: &str) -> JobSpec {
        JobSpec { parent: Some(parent.to_owned()), ..self }
    }

    pub fn locking(mut self, lock: impl Into<String>) -> JobSpec {
        self.locks.insert(lock.into());
        self
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Event {
    pub time_ms: i64,
    pub text: String,
}

/// Dereferences to its spec. Times are log times.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Job {
    #[serde(with = "snapshot::shared")]
    spec: Arc<JobSpec>,
    pub status: JobStatus,
    /// What the job is doing or waiting for, or why it stopped.
    pub message: String,
    /// Units of work, as the kind counts them.
    pub done: u64,
    pub total: u64,
    /// Starts at 1 and grows with each retry.
    pub attempt: u32,
    /// The log index of the last change.
    pub version: u64,
    pub created_ms: i64,
    pub updated_ms: i64,
    #[serde(skip)]
    steps: OrdMap<String, Arc<str>>,
    #[serde(skip)]
    history: Vector<Event>,
}

impl Deref for Job {
    type Target = JobSpec;

    fn deref(&self) -> &JobSpec {
        &self.spec
    }
}

impl Job {
    pub fn params<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_str(&self.spec.params)
    }

    pub fn step<T: DeserializeOwned>(&self, key: &str) -> serde_json::Result<Option<T>> {
        self.steps.get(key).map(|json| serde_json::from_str(json)).transpose()
    }

    /// The keys that start with `prefix`, in order, with their JSON.
    pub fn steps<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let from = self.steps.range(prefix.to_owned()..).map(|(key, json)| (key.as_str(), &**json));
        from.take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &Event> {
        self.history.iter()
    }
}

#[derive(Debug, Clone, Default)]
pub struct Jobs {
    by_id: OrdMap<String, Arc<Job>>,
    // Indexes, rebuilt when a snapshot is loaded.
    children: OrdMap<String, OrdSet<String>>,
    lock_holders: OrdMap<String, String>,
}

impl State {
    pub fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    /// An id for a job or claim. If two requests take the same one, the second gets a conflict.
    pub fn new_id(&self, prefix: &str) -> String {
        format!("{prefix}-{}", self.applied_index + 1)
    }
}

impl Jobs {
    pub fn get(&self, id: &str) -> Option<&Job> {
        self.by_id.get(id).map(|job| &**job)
    }

    /// Ordered by id.
    pub fn all(&self) -> impl Iterator<Item = &Job> {
        self.by_id.values().map(|job| &**job)
    }

    pub fn unfinished(&self) -> impl Iterator<Item = &Job> {
        self.all().filter(|job| !job.status.is_finished())
    }

    pub fn children<'a>(&'a self, id: &str) -> impl Iterator<Item = &'a Job> + use<'a> {
        self.children.get(id).into_iter().flatten().filter_map(|child| self.get(child))
    }

    /// A job and its descendants, parents first.
    pub fn tree(&self, id: &str) -> Vec<&Job> {
        let (mut tree, mut next): (Vec<&Job>, _) = (self.get(id).into_iter().collect(), 0);
        while let Some(job) = tree.get(next).copied() {
            tree.extend(self.children(&job.id));
            next += 1;
        }
        tree
    }

    pub fn lock_holder(&self, lock: &str) -> Option<&Job> {
        self.get(self.lock_holders.get(lock)?)
    }
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("job data has only string and integer keys")
}
