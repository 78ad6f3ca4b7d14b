//! The interface for the five task types of the first releases. [`TaskKind`] has all types, and can grow.

use crate::Minion;
use crate::config::{TaskConfig, TaskKind};
use crate::metadata::{self, Metadata, Run};
use crate::schedule::{self, Scheduled, TaskRequest, TaskSchedule};
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{State, Table};
use cluster_controller::{Error, Result};
use cluster_types::{TableConfig, TableIncarnation};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskType {
    MergeRollup,
    Purge,
    RealtimeToOfflineSegments,
    SegmentGenerationAndPush,
    UpsertCompaction,
}

impl TaskType {
    pub const ALL: [TaskType; 5] = [
        TaskType::MergeRollup,
        TaskType::Purge,
        TaskType::RealtimeToOfflineSegments,
        TaskType::SegmentGenerationAndPush,
        TaskType::UpsertCompaction,
    ];

    /// Also the kind of its jobs.
    pub fn name(self) -> &'static str {
        self.kind().name()
    }

    pub fn named(name: &str) -> Option<TaskType> {
        TaskType::ALL.into_iter().find(|kind| kind.name() == name)
    }

    fn kind(self) -> TaskKind {
        match self {
            TaskType::MergeRollup => TaskKind::MergeRollup,
            TaskType::Purge => TaskKind::Purge,
            TaskType::RealtimeToOfflineSegments => TaskKind::RealtimeToOfflineSegments,
            TaskType::SegmentGenerationAndPush => TaskKind::SegmentGenerationAndPush,
            TaskType::UpsertCompaction => TaskKind::UpsertCompaction,
        }
    }
}

impl fmt::Display for TaskType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for TaskType {
    type Err = Error;

    fn from_str(name: &str) -> Result<TaskType> {
        TaskType::named(name).ok_or_else(|| crate::config::unknown_type(name, &TaskType::ALL.map(TaskType::name)))
    }
}

pub struct Request {
    pub kind: TaskType,
    pub table: TableIncarnation,
    /// Win over the table's settings.
    pub overrides: TaskConfig,
    pub name: Option<String>,
    pub triggered_by: &'static str,
    pub dry_run: bool,
}

pub struct CronJob {
    pub table: Arc<Table>,
    pub kind: TaskType,
    pub schedule: std::result::Result<cron::Schedule, String>,
    pub enabled: bool,
    pub last_run: Option<Run>,
}

impl TaskConfig {
    pub fn of(table: &TableConfig, kind: TaskType) -> Option<TaskConfig> {
        TaskConfig::of_kind(table, kind.kind())
    }
}

impl Metadata {
    pub fn of(table: TableIncarnation, kind: TaskType) -> Metadata {
        Metadata::of_kind(table, kind.kind())
    }
}

pub fn set_stopped(kind: TaskType, stopped: bool) -> Transaction {
    metadata::set_kind_stopped(kind.kind(), stopped)
}

pub fn lock(kind: TaskType, table: &Table) -> String {
    schedule::task_lock(kind.kind(), table)
}

impl Minion {
    pub fn schedule(&self, request: &Request) -> Result<Scheduled> {
        let Request { kind, table, triggered_by, dry_run, .. } = *request;
        let (overrides, name) = (request.overrides.clone(), request.name.clone());
        self.schedule_task(&TaskRequest { kind: kind.kind(), table, overrides, name, triggered_by, dry_run })
    }

    pub fn cron_jobs(&self, state: &State) -> Vec<CronJob> {
        let narrow = |TaskSchedule { table, kind, schedule, enabled, last_run }| {
            Some(CronJob { table, kind: TaskType::named(kind.name())?, schedule, enabled, last_run })
        };
        self.task_schedules(state).into_iter().filter_map(narrow).collect()
    }
}

impl CronJob {
    pub fn next_after(&self, time_ms: i64) -> Option<i64> {
        let CronJob { table, kind, schedule, enabled, .. } = self;
        let (table, schedule) = (table.clone(), schedule.clone());
        TaskSchedule { table, kind: kind.kind(), schedule, enabled: *enabled, last_run: None }.next_run_after(time_ms)
    }
}
