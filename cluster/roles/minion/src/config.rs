//! Task types and their settings, from `task.taskTypeConfigsMap` of a table config.

use anyhow::{Context, Result, ensure};
use cluster_types::period::parse_period;
use cluster_types::{Schema, TableConfig};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

pub use crate::released::TaskType;

/// The most subtasks of one task. The next run takes the rest.
const SUBTASKS_MAX: u64 = 1000;
/// Keeps sums of periods and times from overflowing.
const PERIOD_MS_MAX: u64 = 1000 * 366 * 24 * 3600 * 1000;
pub(crate) const NODE_CREDENTIALS: &str = "minion.allowNodeCredentials";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum TaskKind {
    MergeRollup,
    Purge,
    RealtimeToOfflineSegments,
    SegmentGenerationAndPush,
    UpsertCompaction,
    UpsertCompactMerge,
}

impl TaskKind {
    pub const ALL: &[TaskKind] = &[
        TaskKind::MergeRollup,
        TaskKind::Purge,
        TaskKind::RealtimeToOfflineSegments,
        TaskKind::SegmentGenerationAndPush,
        TaskKind::UpsertCompaction,
        TaskKind::UpsertCompactMerge,
    ];

    /// Also the kind of its jobs.
    pub fn name(self) -> &'static str {
        match self {
            TaskKind::MergeRollup => "MergeRollupTask",
            TaskKind::Purge => "PurgeTask",
            TaskKind::RealtimeToOfflineSegments => "RealtimeToOfflineSegmentsTask",
            TaskKind::SegmentGenerationAndPush => "SegmentGenerationAndPushTask",
            TaskKind::UpsertCompaction => "UpsertCompactionTask",
            TaskKind::UpsertCompactMerge => "UpsertCompactMergeTask",
        }
    }

    pub fn names() -> Vec<&'static str> {
        TaskKind::ALL.iter().map(|kind| kind.name()).collect()
    }

    pub fn named(name: &str) -> Option<TaskKind> {
        TaskKind::ALL.iter().copied().find(|kind| kind.name() == name)
    }
}

impl fmt::Display for TaskKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for TaskKind {
    type Err = cluster_controller::Error;

    fn from_str(name: &str) -> Result<TaskKind, Self::Err> {
        TaskKind::named(name).ok_or_else(|| unknown_type(name, &TaskKind::names()))
    }
}

pub(crate) fn unknown_type(name: &str, known: &[&str]) -> cluster_controller::Error {
    let hint = format!("; use one of {}", known.join(", "));
    cluster_controller::Error::NotFound { what: "task type", name: name.to_owned(), hint }
}

/// The settings of one task type for one table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskConfig(pub BTreeMap<String, String>);

impl TaskConfig {
    pub fn of_kind(table: &TableConfig, kind: TaskKind) -> Option<TaskConfig> {
        table.other.get("task")?["taskTypeConfigsMap"].get(kind.name()).map(TaskConfig::from_json)
    }

    pub fn from_json(object: &Value) -> TaskConfig {
        let entries = object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        TaskConfig(entries.map(|(key, value)| (key.clone(), text(value))).collect())
    }

    /// Whether the task removes or merges values that queries can see.
    pub fn discards_rows(&self, kind: TaskKind) -> bool {
        let discards = |(key, value): (&String, &String)| match key.rsplit('.').next() {
            Some("mergeType" | "collectorType") => !value.trim().eq_ignore_ascii_case("concat"),
            name => matches!(name, Some("eraseDimensionValues" | "roundBucketTimePeriod")),
        };
        match kind {
            TaskKind::Purge => true,
            TaskKind::MergeRollup | TaskKind::RealtimeToOfflineSegments => self.0.iter().any(discards),
            TaskKind::SegmentGenerationAndPush | TaskKind::UpsertCompaction | TaskKind::UpsertCompactMerge => false,
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        cluster_types::source_keys::assert_classified(key);
        self.0.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// The keys that start with `prefix`, without it.
    pub(crate) fn under(&self, prefix: &str) -> TaskConfig {
        let entries =
            self.0.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())));
        TaskConfig(entries.collect())
    }

    pub(crate) fn overridden_by(mut self, other: &TaskConfig) -> TaskConfig {
        self.0.extend(other.0.clone());
        self
    }

    pub(crate) fn number<T: FromStr>(&self, key: &str, default: T) -> Result<T> {
        self.get(key).map_or(Ok(default), |text| {
            text.parse().ok().with_context(|| format!("{key} `{text}` is not a valid number"))
        })
    }

    pub(crate) fn positive(&self, key: &str, default: u64) -> Result<u64> {
        Some(self.number(key, default)?)
            .filter(|number| *number > 0)
            .with_context(|| format!("{key} must be at least 1"))
    }

    pub(crate) fn period_ms(&self, key: &str) -> Result<Option<i64>> {
        let Some(text) = self.get(key) else { return Ok(None) };
        let period = parse_period(text).filter(|period| *period <= PERIOD_MS_MAX);
        Ok(Some(period.with_context(|| format!("{key} `{text}` is not a period such as 30m, 6h or 1d"))? as i64))
    }

    pub(crate) fn bucket_ms(&self, key: &str) -> Result<Option<i64>> {
        let period = self.period_ms(key)?;
        ensure!(period != Some(0), "{key} must be longer than 0");
        Ok(period)
    }

    pub(crate) fn subtasks_max(&self) -> Result<usize> {
        Ok(self.positive("tableMaxNumTasks", SUBTASKS_MAX)?.min(SUBTASKS_MAX) as usize)
    }

    /// `None` if any worker will do.
    pub(crate) fn worker_tag(&self) -> Option<&str> {
        self.get("minionInstanceTag").filter(|tag| *tag != "minion_untagged")
    }

    pub(crate) fn schedule(&self) -> Option<Result<cron::Schedule>> {
        let text = self.get("schedule")?;
        Some(
            text.parse()
                .ok()
                .with_context(|| format!("schedule `{text}` is not a cron expression such as `0 */10 * * * ?`")),
        )
    }
}

/// The cluster configs.
#[derive(Debug)]
pub struct Settings {
    pub(crate) scheduler: Option<bool>,
    pub(crate) node_credentials: bool,
}

impl Settings {
    pub fn of<'a>(configs: impl Iterator<Item = (&'a str, &'a str)>) -> Settings {
        let flags: BTreeMap<_, bool> = configs.filter_map(|(key, value)| Some((key, value.parse().ok()?))).collect();
        Settings {
            scheduler: flags.get("controller.task.scheduler.enabled").copied(),
            node_credentials: flags.get(NODE_CREDENTIALS) == Some(&true),
        }
    }
}

/// What the tasks of a table act on, for the report of unused settings. An invalid task acts on nothing.
pub fn in_effect(table: &TableConfig, schema: &Schema) -> Vec<String> {
    let describe = |kind| {
        let config = TaskConfig::of_kind(table, kind)?;
        let task = crate::tasks::Task::new(kind, &config, table, schema).ok()?;
        let schedule = config.schedule().and_then(Result::ok).map(|schedule| schedule.to_string());
        Some(format!("{:?}", (task, schedule, config.subtasks_max().ok()?, config.worker_tag())))
    };
    TaskKind::ALL.iter().copied().filter_map(describe).collect()
}
