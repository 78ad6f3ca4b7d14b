//! Periodic tasks. Each controller runs them for the lead partitions that it holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use cluster_base::rpc::{Method, RpcError};
use cluster_base::tasks::report_join;
use cluster_catalog::topology::LEAD_PARTITIONS;
use cluster_catalog::{CatalogClient, State, Table};
use cluster_types::clock::now_ms;
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, Plane, Roles, error_chain};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::Coordinator;
use crate::leads::partition_of;
use crate::settings::Settings;
use crate::{Result, fence};

static RUN: Method = Method { name: "periodic.run", plane: Plane::Control, callers: Roles::CONTROLLER };
static HISTORY: Method = Method { name: "periodic.history", plane: Plane::Control, callers: Roles::CONTROLLER };

const RUN_TIMEOUT: Duration = Duration::from_secs(120);
const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);
const SCHEDULE_INTERVAL: Duration = Duration::from_secs(1);
/// A new lead waits at most this long, so that restarts and moves cannot postpone a task for ever.
const FIRST_RUN_DELAY: Duration = Duration::from_secs(120);
/// Its lead runs the tasks that belong to no table.
const CLUSTER_PARTITION: u32 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PeriodicTask {
    RetentionManager,
    SegmentStatusChecker,
    DeletedSegmentPurger,
}

impl PeriodicTask {
    pub const ALL: &[PeriodicTask] =
        &[PeriodicTask::RetentionManager, PeriodicTask::SegmentStatusChecker, PeriodicTask::DeletedSegmentPurger];

    pub fn is_per_table(self) -> bool {
        self != PeriodicTask::DeletedSegmentPurger
    }

    fn period(self, settings: &Settings) -> Option<Duration> {
        let period_ms = match self {
            PeriodicTask::RetentionManager => settings.retention_period_ms,
            PeriodicTask::SegmentStatusChecker => settings.status_period_ms,
            PeriodicTask::DeletedSegmentPurger => settings.purge_period_ms,
        };
        period_ms.map(Duration::from_millis)
    }

    fn targets(self, state: &State) -> Vec<Target> {
        if !self.is_per_table() {
            return vec![Target { partition: CLUSTER_PARTITION, table: None }];
        }
        let target =
            |table: &Arc<Table>| Target { partition: partition_of(&table.raw_name()), table: Some(table.name.clone()) };
        state.tables().map(target).collect()
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Target {
    partition: u32,
    table: Option<String>,
}

/// One run of a task for one table, or for the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskRun {
    task: PeriodicTask,
    table: Option<String>,
    controller: Option<String>,
    time_ms: i64,
    pub succeeded: bool,
    message: String,
}

impl TaskRun {
    fn new(
        state: &State,
        task: PeriodicTask,
        target: Target,
        node: Option<NodeId>,
        result: Result<String, String>,
    ) -> Self {
        let node = node.and_then(|node| state.topology().node(node));
        TaskRun {
            task,
            table: target.table,
            controller: node.map(|node| node.instance_name(NodeRole::Controller)),
            time_ms: now_ms(),
            succeeded: result.is_ok(),
            message: result.unwrap_or_else(|error| error),
        }
    }
}

/// A task, and its table if it has one.
type RunKey = (PeriodicTask, Option<String>);
type LatestRuns = BTreeMap<RunKey, TaskRun>;

#[derive(Default)]
pub(super) struct Tasks {
    /// When the run behind each of the latest results began. Each is locked during its run, so runs do not overlap.
    started: Mutex<BTreeMap<RunKey, Arc<Mutex<Option<Instant>>>>>,
    latest: Mutex<LatestRuns>,
}

impl Coordinator {
    pub(super) fn serve_tasks(self: &Arc<Self>) {
        // A strong reference would form a cycle through the link.
        let weak = Arc::downgrade(self);
        let this = move || weak.upgrade().ok_or_else(|| RpcError::Failed("the controller is stopping".to_owned()));
        let for_history = this.clone();
        self.link
            .serve_json(&HISTORY, move |_, (): ()| std::future::ready(for_history().map(|this| this.local_runs())));
        self.link.serve_json(&RUN, move |_, (task, targets): (PeriodicTask, Vec<Target>)| {
            let this = this();
            async move {
                let this = this?;
                let run = move || this.catalog.barrier().map(|()| this.run_locally(task, targets));
                let runs = tokio::task::spawn_blocking(run).await.map_err(|e| RpcError::Failed(e.to_string()))?;
                runs.map_err(|error| RpcError::Failed(error_chain(&error)))
            }
        });
    }

    /// Each task has its own loop, because a purge can take minutes.
    pub(super) async fn schedule_tasks(self: &Arc<Self>) {
        join_all(PeriodicTask::ALL.iter().map(|task| self.schedule(*task))).await;
    }

    async fn schedule(self: &Arc<Self>, task: PeriodicTask) {
        // When the task last ran for a partition, or else when this node became its lead.
        let mut clocks: BTreeMap<u32, (Instant, bool)> = BTreeMap::new();
        loop {
            tokio::time::sleep(SCHEDULE_INTERVAL).await;
            let state = self.state();
            let led: Vec<u32> = (0..LEAD_PARTITIONS).filter(|p| self.lead_epoch(&state, *p).is_some()).collect();
            clocks.retain(|partition, _| led.contains(partition));
            let Some(period) = task.period(&Settings::of(state.configs())) else { continue };
            let (now, mut due) = (Instant::now(), BTreeSet::new());
            for &partition in &led {
                let (since, has_run) = clocks.entry(partition).or_insert((now, false));
                if now - *since >= if *has_run { period } else { period.min(FIRST_RUN_DELAY) } {
                    (*since, *has_run) = (now, true);
                    due.insert(partition);
                }
            }
            if due.is_empty() {
                continue;
            }
            let (this, mut targets) = (self.clone(), task.targets(&state));
            targets.retain(|target| due.contains(&target.partition));
            report_join("periodic-tasks", tokio::task::spawn_blocking(move || this.run_locally(task, targets)).await);
        }
    }

    /// Runs a task now on the lead controllers, for `tables` (names with type) or for all. Every table gets a result.
    pub async fn run_task(&self, task: PeriodicTask, tables: Option<&[String]>) -> Vec<TaskRun> {
        let state = &self.state();
        let mut by_lead: BTreeMap<Option<NodeId>, Vec<Target>> = BTreeMap::new();
        for target in task.targets(state) {
            if tables.is_none_or(|tables| target.table.as_ref().is_some_and(|table| tables.contains(table))) {
                by_lead.entry(state.topology().lead(target.partition).map(|lead| lead.node)).or_default().push(target);
            }
        }
        let calls = by_lead.into_iter().map(|(lead, targets)| async move {
            let runs: Result<Vec<TaskRun>, RpcError> = match lead {
                Some(lead) => self.link.call_json(lead, &RUN, &(task, targets.clone()), RUN_TIMEOUT).await,
                None => Err(RpcError::Failed("no controller leads the partition yet".to_owned())),
            };
            runs.unwrap_or_else(|error| {
                targets
                    .into_iter()
                    .map(|target| TaskRun::new(state, task, target, lead, Err(error.to_string())))
                    .collect()
            })
        });
        join_all(calls).await.concat()
    }

    /// The latest run of each task and table that a controller remembers, and the controllers that did not answer.
    pub async fn latest_runs(&self) -> (Vec<TaskRun>, Vec<String>) {
        let state = self.state();
        let controllers: Vec<_> = state.topology().nodes_with(NodeRole::Controller).collect();
        let calls: Vec<_> = controllers
            .iter()
            .map(|node| self.link.call_json::<(), Vec<TaskRun>>(node.id, &HISTORY, &(), HISTORY_TIMEOUT))
            .collect();
        let (mut runs, mut unreachable) = (Vec::new(), Vec::new());
        for (answer, node) in join_all(calls).await.into_iter().zip(controllers) {
            match answer {
                Ok(answer) => runs.extend(answer),
                Err(_) => unreachable.push(node.instance_name(NodeRole::Controller)),
            }
        }
        runs.sort_by_key(|run| run.time_ms);
        let mut latest: LatestRuns = runs.into_iter().map(|run| ((run.task, run.table.clone()), run)).collect();
        latest.retain(|key, _| exists(&state, key));
        (latest.into_values().collect(), unreachable)
    }

    fn local_runs(&self) -> Vec<TaskRun> {
        lock(&self.tasks.latest).values().cloned().collect()
    }

    fn lead_epoch(&self, state: &State, partition: u32) -> Option<u64> {
        state.topology().lead(partition).filter(|lead| lead.node == self.link.local()).map(|lead| lead.epoch)
    }

    fn run_locally(&self, task: PeriodicTask, targets: Vec<Target>) -> Vec<TaskRun> {
        let requested = Instant::now();
        let (mut runs, mut recorded_ms, mut began) = (Vec::new(), None, None);
        for target in targets {
            let key = (task, target.table.clone());
            let slot = lock(&self.tasks.started).entry(key.clone()).or_default().clone();
            let mut started = slot.try_lock().unwrap_or_else(|_| {
                // What follows a wait counts as a new run, which the requests that came meanwhile can share.
                (recorded_ms, began) = (None, None);
                lock(&slot)
            });
            // Requests that queued behind a slow run share the next one, or their queue could grow without end.
            if *started > Some(requested)
                && let Some(run) = lock(&self.tasks.latest).get(&key)
            {
                runs.push(run.clone());
                continue;
            }
            let (began, state) = (*began.get_or_insert_with(Instant::now), self.state());
            let table = target.table.as_ref().and_then(|name| state.table_by_name(name));
            let result = match self.lead_epoch(&state, target.partition) {
                Some(epoch) => {
                    fence::scoped(target.partition, epoch, || self.execute(task, &state, table, &mut recorded_ms))
                        .map_err(|error| error_chain(&error))
                }
                None => Err("the lead partition has moved to another controller".to_owned()),
            };
            if let Err(error) = &result {
                tracing::warn!(?task, table = target.table, error, "periodic task failed");
            }
            let run = TaskRun::new(&state, task, target, Some(self.link.local()), result);
            lock(&self.tasks.latest).insert(key, run.clone());
            *started = Some(began);
            runs.push(run);
        }
        let state = self.state();
        lock(&self.tasks.latest).retain(|key, _| exists(&state, key));
        lock(&self.tasks.started).retain(|key, slot| exists(&state, key) || Arc::strong_count(slot) > 1);
        runs
    }

    /// `recorded_ms` is the time of the retention run, which is logged once for all its tables.
    fn execute(
        &self,
        task: PeriodicTask,
        state: &State,
        table: Option<&Arc<Table>>,
        recorded_ms: &mut Option<i64>,
    ) -> Result<String> {
        match (task, table) {
            (PeriodicTask::DeletedSegmentPurger, _) => Ok(format!("tombstones purged: {}", self.controller.purge()?)),
            (_, None) => Ok("the table was dropped".to_owned()),
            (PeriodicTask::RetentionManager, Some(table)) => {
                let time_ms = recorded_ms.unwrap_or_else(|| self.controller.now_ms());
                if recorded_ms.is_none() {
                    self.controller.record_retention_run(time_ms, None)?;
                    *recorded_ms = Some(time_ms);
                }
                let segments = self.controller.expire_unless_held(table, time_ms)?;
                if segments > 0 {
                    tracing::info!(table = table.name, segments, "retention dropped segments");
                }
                Ok(format!("segments dropped: {segments}"))
            }
            (PeriodicTask::SegmentStatusChecker, Some(table)) => {
                let health = self.table_health(state, table);
                let (unavailable, under_replicated) = (health.unavailable_segments, health.under_replicated_segments);
                if under_replicated > 0 {
                    tracing::warn!(table = table.name, unavailable, under_replicated, "segments lack replicas");
                }
                Ok(format!("segments unavailable: {unavailable}, under-replicated: {under_replicated}"))
            }
        }
    }
}

fn exists(state: &State, (_, table): &RunKey) -> bool {
    table.as_ref().is_none_or(|name| state.table_by_name(name).is_some())
}
