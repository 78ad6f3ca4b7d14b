//! A task's job in the shapes of Pinot's responses.

use cluster_auth::redact;
use cluster_catalog::State;
use cluster_catalog::jobs::{Job, JobStatus};
use cluster_minion::config::TaskKind;
use cluster_minion::metadata;
use cluster_minion::subtask::{Params, Status, Subtask, Work};
use cluster_types::{NodeRole, TableIncarnation};
use serde_json::{Value, json};

pub(super) struct Task<'a> {
    state: &'a State,
    pub job: &'a Job,
    pub params: Params,
}

impl<'a> Task<'a> {
    pub fn of(state: &'a State, job: &'a Job) -> Option<Task<'a>> {
        TaskKind::named(&job.kind).and_then(|_| Some(Task { state, job, params: job.params().ok()? }))
    }

    /// By name.
    pub fn subtasks(&self) -> impl Iterator<Item = (String, Subtask)> {
        let subtasks = Subtask::of(self.job).into_iter().flatten().enumerate();
        subtasks.map(|(number, (_, subtask))| (format!("{}_{number}", self.job.id), subtask))
    }

    pub fn state(&self) -> &'static str {
        match self.job.status {
            JobStatus::Running if !metadata::is_stopped(self.state, &self.job.kind) => "IN_PROGRESS",
            JobStatus::Running | JobStatus::Paused | JobStatus::Halted => "STOPPED",
            JobStatus::Cancelling => "STOPPING",
            JobStatus::Done => "COMPLETED",
            JobStatus::Failed => "FAILED",
            JobStatus::Cancelled => "ABORTED",
        }
    }

    /// Without `verbose`, completed subtasks are only counted.
    pub fn debug(&self, verbose: bool) -> Value {
        let shown = self.subtasks().filter(|(_, subtask)| verbose || subtask.status != Status::Completed);
        let infos = shown.map(|(name, subtask)| {
            let mut info = self.progress(&subtask);
            (info["taskId"], info["taskConfig"]) = (name.into(), self.config(&subtask));
            info
        });
        json!({
            "taskState": self.state(),
            "tableName": self.params.table_name,
            "message": self.job.message,
            "triggeredBy": self.params.triggered_by,
            "startTime": time(Some(self.job.created_ms)),
            "finishTime": time(self.job.status.is_finished().then_some(self.job.updated_ms)),
            "subtaskCount": counts([self]),
            "subtaskInfos": infos.collect::<Value>(),
        })
    }

    pub fn progress(&self, subtask: &Subtask) -> Value {
        json!({
            "state": subtask.status,
            "participant": self.worker(subtask),
            "startTime": time(subtask.started_ms),
            "finishTime": time(subtask.finished_ms),
            "info": subtask.message,
        })
    }

    pub fn worker(&self, subtask: &Subtask) -> Option<String> {
        let node = self.state.topology().node(subtask.worker?)?;
        Some(node.instance_name(if node.roles.contains(NodeRole::Minion) {
            NodeRole::Minion
        } else {
            NodeRole::Controller
        }))
    }

    pub fn settings(&self) -> Value {
        let mut settings = json!(self.params.config);
        redact::mask("", &mut settings);
        settings["tableName"] = self.params.table_name.as_str().into();
        settings
    }

    pub fn config(&self, subtask: &Subtask) -> Value {
        let mut configs = self.settings();
        describe(self.state, subtask.table, &subtask.work)
            .into_iter()
            .for_each(|(key, value)| configs[key] = value.into());
        json!({"taskType": self.job.kind, "configs": configs})
    }
}

/// What a subtask works on, under Pinot's keys. Segments that were replaced since have no name.
pub(super) fn describe(state: &State, table: TableIncarnation, work: &Work) -> Vec<(&'static str, String)> {
    let names = |ordinals: &[_]| {
        let names: Vec<_> =
            ordinals.iter().filter_map(|at| Some(&*state.table(table)?.segment_by_ordinal(*at)?.name)).collect();
        ("segmentName", names.join(","))
    };
    match work {
        Work::Merge { merge_level, segments } => vec![("mergeLevel", merge_level.clone()), names(segments)],
        Work::ToOffline { window_start_ms, window_end_ms } => {
            vec![("windowStartMs", window_start_ms.to_string()), ("windowEndMs", window_end_ms.to_string())]
        }
        Work::Ingest { file, .. } => vec![("input.data.file.uri", file.clone())],
        Work::Compact { segments } => vec![names(segments)],
        Work::Purge | Work::Rewrite { .. } | Work::Erase => Vec::new(),
    }
}

pub(super) fn counts<'a>(tasks: impl IntoIterator<Item = &'a Task<'a>>) -> Value {
    let all: Vec<_> = tasks.into_iter().flat_map(Task::subtasks).map(|(_, subtask)| subtask.status).collect();
    let count = |status| all.iter().filter(|other| **other == status).count();
    json!({
        "total": all.len(),
        "completed": count(Status::Completed),
        "running": count(Status::Running),
        "waiting": count(Status::Init),
        "error": count(Status::TaskError),
        "aborted": count(Status::TaskAborted),
    })
}

pub(super) fn time(millis: Option<i64>) -> Option<String> {
    Some(chrono::DateTime::from_timestamp_millis(millis?)?.format("%F %T UTC").to_string())
}
