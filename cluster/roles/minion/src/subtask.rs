//! A task is a job, and each subtask one of its steps. A worker owns a subtask while the step has the value that it wrote.

use crate::config::TaskConfig;
use cluster_catalog::jobs::Job;
use cluster_types::retry::RetryPolicy;
use cluster_types::{NodeId, SegmentOrdinal, TableIncarnation};
use serde::{Deserialize, Serialize};

pub(crate) const PREFIX: &str = "subtask/";
const FAILURES_MAX: u32 = 3;
const RETRY: RetryPolicy = RetryPolicy::from_millis(500, 10_000);

/// The parameters of a task's job.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Params {
    /// With its type.
    pub table_name: String,
    pub config: TaskConfig,
    pub triggered_by: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Work {
    Merge {
        merge_level: String,
        segments: Vec<SegmentOrdinal>,
    },
    ToOffline {
        window_start_ms: i64,
        window_end_ms: i64,
    },
    Ingest {
        source: usize,
        file: String,
    },
    /// The segments of one partition, oldest first.
    Compact {
        segments: Vec<SegmentOrdinal>,
    },
    Purge,
    /// Rewrites a segment without its deleted rows.
    Rewrite {
        segment: SegmentOrdinal,
    },
    /// Removes every other copy of deleted rows.
    Erase,
}

/// Under Pinot's names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Status {
    Init,
    Running,
    Completed,
    TaskError,
    TaskAborted,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Subtask {
    pub table: TableIncarnation,
    pub work: Work,
    pub status: Status,
    pub worker: Option<NodeId>,
    pub started_ms: Option<i64>,
    pub finished_ms: Option<i64>,
    /// The result, or the latest error.
    pub message: String,
    pub(crate) failures: u32,
    pub(crate) not_before_ms: i64,
    /// The attempt of the job in which it last started.
    pub(crate) job_attempt: u32,
}

impl Subtask {
    pub(crate) fn new(table: TableIncarnation, work: Work) -> Subtask {
        Subtask {
            table,
            work,
            status: Status::Init,
            worker: None,
            started_ms: None,
            finished_ms: None,
            message: String::new(),
            failures: 0,
            not_before_ms: 0,
            job_attempt: 0,
        }
    }

    /// With the keys of their steps.
    pub fn of(job: &Job) -> serde_json::Result<Vec<(&str, Subtask)>> {
        job.steps(PREFIX).map(|(key, json)| Ok((key, serde_json::from_str(json)?))).collect()
    }

    pub(crate) fn is_pending(&self) -> bool {
        matches!(self.status, Status::Init | Status::Running)
    }

    pub(crate) fn ended(&self, status: Status, message: &str, now_ms: i64) -> Subtask {
        let message = message[..message.floor_char_boundary(500)].to_owned();
        Subtask { status, message, finished_ms: (status != Status::Init).then_some(now_ms), ..self.clone() }
    }

    /// Queues it again after a delay, unless it has failed too often. Erasure never gives up.
    pub(crate) fn failed(&self, reason: &str, now_ms: i64) -> Subtask {
        let failures = self.failures.saturating_add(1);
        let retries = failures < FAILURES_MAX || matches!(self.work, Work::Rewrite { .. } | Work::Erase);
        let not_before_ms = now_ms + RETRY.delay(self.failures, now_ms as u64).as_millis() as i64;
        let status = if retries { Status::Init } else { Status::TaskError };
        Subtask { failures, not_before_ms, ..self.ended(status, reason, now_ms) }
    }
}
