//! Creates tasks, on request and from the cron expressions in table configs.

use crate::Minion;
use crate::config::{Settings, TaskConfig, TaskKind};
use crate::metadata::{self, LAST_RUN, Metadata, Run};
use crate::subtask::{PREFIX, Params, Subtask, Work};
use crate::tasks::{Planning, Task};
use cluster_base::tasks::report_join;
use cluster_catalog::command::ENTRY_BYTES_MAX;
use cluster_catalog::jobs::{JobSpec, Transaction};
use cluster_catalog::{State, Table};
use cluster_controller::{Error, Result};
use cluster_types::clock::now_ms;
use cluster_types::feature_level;
use cluster_types::{TableIncarnation, error_chain};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use crate::released::{CronJob, Request, lock};

/// The table configs from before Gamay ran tasks. An upgrade alone must not start rolling up their rows.
const DORMANT: (&str, &str) = ("task.scheduler", "dormant");
const TICK: Duration = Duration::from_secs(1);
/// A run that changes nothing is recorded at most this often.
const RECORD_INTERVAL_MS: i64 = 60_000;
const NAME_BYTES_MAX: usize = 100;

#[non_exhaustive]
pub struct TaskRequest {
    pub kind: TaskKind,
    pub table: TableIncarnation,
    /// Win over the table's settings.
    pub overrides: TaskConfig,
    pub name: Option<String>,
    pub triggered_by: &'static str,
    pub dry_run: bool,
}

impl TaskRequest {
    pub fn new(kind: TaskKind, table: TableIncarnation, triggered_by: &'static str) -> TaskRequest {
        TaskRequest { kind, table, overrides: TaskConfig::default(), name: None, triggered_by, dry_run: false }
    }
}

#[derive(Default)]
pub struct Scheduled {
    /// `None` after a dry run, or if there is nothing to do.
    pub job: Option<String>,
    pub work: Vec<Work>,
}

#[non_exhaustive]
pub struct TaskSchedule {
    pub table: Arc<Table>,
    pub kind: TaskKind,
    pub schedule: std::result::Result<cron::Schedule, String>,
    pub enabled: bool,
    pub last_run: Option<Run>,
}

impl TaskSchedule {
    pub fn next_run_after(&self, time_ms: i64) -> Option<i64> {
        let (schedule, time) = (self.schedule.as_ref().ok()?, chrono::DateTime::from_timestamp_millis(time_ms)?);
        schedule.after(&time).next().filter(|_| self.enabled).map(|next| next.timestamp_millis())
    }
}

fn schedules(state: &State) -> impl Iterator<Item = (&Arc<Table>, TaskKind, anyhow::Result<cron::Schedule>)> {
    let pairs = state.tables().flat_map(|table| TaskKind::ALL.iter().map(move |kind| (table, *kind)));
    pairs.filter_map(|(table, kind)| Some((table, kind, TaskConfig::of_kind(table.config().ok()?, kind)?.schedule()?)))
}

pub(crate) fn scheduled_configs(state: &State) -> Vec<(TableIncarnation, u64)> {
    schedules(state).map(|(table, ..)| (table.incarnation, table.config_version)).collect()
}

/// Held by the one unfinished task of a type and table.
pub fn task_lock(kind: TaskKind, table: &Table) -> String {
    format!("{kind} of table {}", table.name)
}

impl Minion {
    /// Plans a task and queues it. Blocks.
    pub fn schedule_task(&self, request: &TaskRequest) -> Result<Scheduled> {
        let state = self.latest_state()?;
        state.require_level(feature_level::MINIONS, "minion tasks").map_err(cluster_catalog::Error::from)?;
        let result = self.generate(&state, request);
        let (metadata, error) =
            (Metadata::of_kind(request.table, request.kind), result.as_ref().err().map(|error| error_chain(error)));
        let is_recorded = |last: Run| last.error == error && now_ms() - last.time_ms < RECORD_INTERVAL_MS;
        let created = result.as_ref().is_ok_and(|scheduled| scheduled.job.is_some());
        if !request.dry_run && (created || !metadata.get(&state, LAST_RUN).is_some_and(is_recorded)) {
            self.commit(metadata.put(LAST_RUN, &Run { time_ms: now_ms(), error }))?;
        }
        result
    }

    fn generate(&self, state: &State, request: &TaskRequest) -> Result<Scheduled> {
        let kind = request.kind;
        let table = state.table(request.table).ok_or_else(|| Error::Refused("the table was dropped".to_owned()))?;
        let (table_config, schema) = (table.config()?, self.controller.schema_of(table)?);
        let config = TaskConfig::of_kind(table_config, kind).unwrap_or_default().overridden_by(&request.overrides);
        let params = Params { table_name: table.name.clone(), config, triggered_by: request.triggered_by.to_owned() };
        let id =
            format!("Task_{kind}_{}", request.name.clone().unwrap_or_else(|| (state.applied_index() + 1).to_string()));
        if id.len() > NAME_BYTES_MAX || !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte)) {
            return Err(Error::Invalid(format!(
                "a task name has at most {NAME_BYTES_MAX} letters, digits, `_` and `-`"
            )));
        }
        let mut spec =
            JobSpec::new(id, kind.name(), format!("{kind} on {}", table.name), &params).locking(task_lock(kind, table));
        state.jobs().check_locks(&spec).map_err(cluster_catalog::Error::from)?;
        let plan = || {
            crate::known_keys::check(kind, &params.config, &request.overrides)?;
            let (metadata, subtasks_max) = (Metadata::of_kind(request.table, kind), params.config.subtasks_max()?);
            let planning =
                Planning { minion: self, state, table, metadata, subtasks_max, now_ms: self.controller.now_ms() };
            Task::new(kind, &params.config, table_config, &schema)?.plan(&planning)
        };
        let mut work = plan().map_err(|error| Error::Invalid(format!("{}: {error:#}", spec.title)))?;
        let mut bytes = 0;
        work.retain(|work| {
            bytes += 300 + serde_json::json!(work).to_string().len();
            bytes <= ENTRY_BYTES_MAX / 2
        });
        if request.dry_run || work.is_empty() {
            return Ok(Scheduled { job: None, work });
        }
        self.coordinator.transact(|context| {
            match request.name {
                None => spec.id = format!("Task_{kind}_{}", context.state.applied_index() + 1),
                Some(_) if context.state.jobs().get(&spec.id).is_none() => {}
                Some(_) => {
                    return Err(Error::Exists { what: "task", name: spec.id.clone(), advice: "; choose another name" });
                }
            }
            let mut changes = Transaction::default();
            changes.create(spec.clone());
            for (number, work) in work.iter().enumerate() {
                changes.put_step(&spec.id, format!("{PREFIX}{number:04}"), &Subtask::new(request.table, work.clone()));
            }
            Ok((changes, ()))
        })?;
        Ok(Scheduled { job: Some(spec.id), work })
    }

    pub fn task_schedules(&self, state: &State) -> Vec<TaskSchedule> {
        let recorded = state.record(DORMANT.0, DORMANT.1).and_then(|record| serde_json::from_str(&record.value).ok());
        let dormant: Vec<_> = recorded.unwrap_or_else(|| self.initial_schedules.clone());
        let setting = Settings::of(state.configs()).scheduler;
        let jobs = schedules(state).map(|(table, kind, schedule)| TaskSchedule {
            enabled: setting.unwrap_or_else(|| !dormant.contains(&(table.incarnation, table.config_version)))
                && table.enabled
                && !metadata::is_stopped(state, kind.name()),
            last_run: Metadata::of_kind(table.incarnation, kind).get(state, LAST_RUN),
            schedule: schedule.map_err(|error| error.to_string()),
            table: table.clone(),
            kind,
        });
        jobs.collect()
    }

    pub(crate) async fn follow_schedules(self: &Arc<Self>) {
        let mut fired = BTreeMap::new();
        loop {
            tokio::time::sleep(TICK).await;
            if self.coordinator.catalog().status().leader != Some(self.link.local())
                || self.state().feature_level() < feature_level::MINIONS
            {
                fired.clear();
                continue;
            }
            let this = self.clone();
            let joined = self.runtime.spawn_blocking(move || this.fire_due(&fired)).await;
            fired = report_join("minion", joined).unwrap_or_default();
        }
    }

    /// Takes and returns when each schedule last fired. A new leader makes up once for the times that were missed.
    fn fire_due(
        &self,
        fired: &BTreeMap<(TableIncarnation, TaskKind), i64>,
    ) -> BTreeMap<(TableIncarnation, TaskKind), i64> {
        let (state, now) = (self.state(), now_ms());
        let jobs = self.task_schedules(&state);
        if !jobs.is_empty()
            && state.record(DORMANT.0, DORMANT.1).is_none()
            && let Err(error) =
                self.commit(metadata::put(DORMANT.0, DORMANT.1, serde_json::to_string(&self.initial_schedules).ok()))
        {
            tracing::warn!(%error, "cannot record the start of the task scheduler");
        }
        let fire = |job: &TaskSchedule| {
            let (table, kind) = (job.table.incarnation, job.kind);
            let last =
                fired.get(&(table, kind)).copied().or(job.last_run.as_ref().map(|run| run.time_ms)).unwrap_or(now);
            if job.next_run_after(last).is_none_or(|next| next > now)
                || state.jobs().lock_holder(&task_lock(kind, &job.table)).is_some()
            {
                return ((table, kind), last);
            }
            let request = TaskRequest::new(kind, table, "CRON_TRIGGER");
            if let Err(error) = self.schedule_task(&request) {
                tracing::warn!(table = job.table.name, %kind, error = error_chain(&error), "cannot schedule a task");
            }
            ((table, kind), now)
        };
        jobs.iter().map(fire).collect()
    }
}
