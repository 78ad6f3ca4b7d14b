//! The state of tasks, subtasks and workers.

use super::view::{Task, counts};
use super::{Reply, Tasks};
use crate::extract::{Path, Query};
use axum::Json;
use cluster_minion::config::TaskKind;
use cluster_minion::metadata;
use cluster_minion::subtask::{Status, Subtask};
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct Verbosity {
    /// Above 0, completed subtasks are listed too
    verbosity: Option<u32>,
}

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct Subtasks {
    /// Comma-separated; all by default
    subtask_names: Option<String>,
}

fn by_name(tasks: &[Task<'_>], show: impl Fn(&Task<'_>) -> Value) -> Reply {
    Ok(Json(tasks.iter().map(|task| (task.job.id.clone(), show(task))).collect()))
}

fn by_subtask(task: &Task<'_>, query: &Subtasks, show: impl Fn(&Task<'_>, &Subtask) -> Value) -> Reply {
    let is_named = |name: &str| query.subtask_names.iter().all(|list| list.split(',').any(|item| item.trim() == name));
    Ok(Json(
        task.subtasks()
            .filter(|(name, _)| is_named(name))
            .map(|(name, subtask)| (name, show(task, &subtask)))
            .collect(),
    ))
}

/// The task types
#[utoipa::path(get, path = "/tasks/tasktypes", tag = "Task",
    responses((status = 200, description = "their names")))]
pub(super) async fn types() -> Reply {
    Ok(Json(json!(TaskKind::names())))
}

/// The subtasks of unfinished tasks, counted by type
#[utoipa::path(get, path = "/tasks/summary", tag = "Task",
    responses((status = 200, description = "counts")))]
pub(super) async fn summary(tasks: Tasks) -> Reply {
    let active: Vec<_> = tasks.all().filter(|task| !task.job.status.is_finished()).collect();
    let of_type = |kind: TaskKind| (kind.name(), counts(active.iter().filter(|task| task.job.kind == kind.name())));
    let (all, types): (_, Value) = (counts(&active), TaskKind::ALL.iter().copied().map(of_type).collect());
    Ok(Json(json!({"totalRunningTasks": all["running"], "totalWaitingTasks": all["waiting"], "taskTypes": types})))
}

/// Whether tasks of this type run
#[utoipa::path(get, path = "/tasks/{taskType}/state", tag = "Task",
    params(("taskType" = String, Path)),
    responses((status = 200, description = "IN_PROGRESS or STOPPED"), (status = 404, description = "not found")))]
pub(super) async fn queue_state(tasks: Tasks, Path(kind): Path<String>) -> Reply {
    let is_stopped = metadata::is_stopped(&tasks.state, kind.parse::<TaskKind>()?.name());
    Ok(Json(json!(if is_stopped { "STOPPED" } else { "IN_PROGRESS" })))
}

/// The tasks of a type
#[utoipa::path(get, path = "/tasks/{taskType}/tasks", tag = "Task",
    params(("taskType" = String, Path)),
    responses((status = 200, description = "their names"), (status = 404, description = "not found")))]
pub(super) async fn names(tasks: Tasks, Path(kind): Path<String>) -> Reply {
    Ok(Json(tasks.of(&kind, None)?.iter().map(|task| task.job.id.as_str()).collect()))
}

/// The number of tasks of a type
#[utoipa::path(get, path = "/tasks/{taskType}/tasks/count", tag = "Task",
    params(("taskType" = String, Path)),
    responses((status = 200, description = "a number"), (status = 404, description = "not found")))]
pub(super) async fn count(tasks: Tasks, Path(kind): Path<String>) -> Reply {
    Ok(Json(tasks.of(&kind, None)?.len().into()))
}

/// The state of each task of a type
#[utoipa::path(get, path = "/tasks/{taskType}/taskstates", tag = "Task",
    params(("taskType" = String, Path)),
    responses((status = 200, description = "states by task"), (status = 404, description = "not found")))]
pub(super) async fn states(tasks: Tasks, Path(kind): Path<String>) -> Reply {
    by_name(&tasks.of(&kind, None)?, |task| task.state().into())
}

/// The state of each task of a type and table
#[utoipa::path(get, path = "/tasks/{taskType}/{tableNameWithType}/state", tag = "Task",
    params(("taskType" = String, Path), ("tableNameWithType" = String, Path)),
    responses((status = 200, description = "states by task"), (status = 404, description = "not found")))]
pub(super) async fn table_states(tasks: Tasks, Path((kind, table)): Path<(String, String)>) -> Reply {
    by_name(&tasks.of(&kind, Some(&table))?, |task| task.state().into())
}

/// The subtasks of each task, counted by state
#[utoipa::path(get, path = "/tasks/{taskType}/taskcounts", tag = "Task",
    params(("taskType" = String, Path)),
    responses((status = 200, description = "counts by task"), (status = 404, description = "not found")))]
pub(super) async fn subtask_counts(tasks: Tasks, Path(kind): Path<String>) -> Reply {
    by_name(&tasks.of(&kind, None)?, |task| counts([task]))
}

/// Details of the tasks of a type
#[utoipa::path(get, path = "/tasks/{taskType}/debug", tag = "Task",
    params(("taskType" = String, Path), Verbosity),
    responses((status = 200, description = "details by task"), (status = 404, description = "not found")))]
pub(super) async fn type_debug(tasks: Tasks, Path(kind): Path<String>, Query(query): Query<Verbosity>) -> Reply {
    by_name(&tasks.of(&kind, None)?, |task| task.debug(query.verbosity > Some(0)))
}

/// Details of the tasks of a type and table
#[utoipa::path(get, path = "/tasks/{taskType}/{tableNameWithType}/debug", tag = "Task",
    params(("taskType" = String, Path), ("tableNameWithType" = String, Path), Verbosity),
    responses((status = 200, description = "details by task"), (status = 404, description = "not found")))]
pub(super) async fn table_debug(
    tasks: Tasks,
    Path((kind, table)): Path<(String, String)>,
    Query(query): Query<Verbosity>,
) -> Reply {
    by_name(&tasks.of(&kind, Some(&table))?, |task| task.debug(query.verbosity > Some(0)))
}

/// Details of a task
#[utoipa::path(get, path = "/tasks/task/{taskName}/debug", tag = "Task",
    params(("taskName" = String, Path), Verbosity),
    responses((status = 200, description = "its state and subtasks"), (status = 404, description = "not found")))]
pub(super) async fn task_debug(tasks: Tasks, Path(name): Path<String>, Query(query): Query<Verbosity>) -> Reply {
    Ok(Json(tasks.named(&name)?.debug(query.verbosity > Some(0))))
}

/// The state of a task
#[utoipa::path(get, path = "/tasks/task/{taskName}/state", tag = "Task",
    params(("taskName" = String, Path)),
    responses((status = 200, description = "such as COMPLETED"), (status = 404, description = "not found")))]
pub(super) async fn task_state(tasks: Tasks, Path(name): Path<String>) -> Reply {
    Ok(Json(tasks.named(&name)?.state().into()))
}

/// The configs of a task's subtasks
#[utoipa::path(get, path = "/tasks/task/{taskName}/config", tag = "Task",
    params(("taskName" = String, Path)),
    responses((status = 200, description = "a list"), (status = 404, description = "not found")))]
pub(super) async fn task_config(tasks: Tasks, Path(name): Path<String>) -> Reply {
    let task = tasks.named(&name)?;
    Ok(Json(task.subtasks().map(|(_, subtask)| task.config(&subtask)).collect()))
}

/// The settings that a task was created with
#[utoipa::path(get, path = "/tasks/task/{taskName}/runtime/config", tag = "Task",
    params(("taskName" = String, Path)),
    responses((status = 200, description = "values by key"), (status = 404, description = "not found")))]
pub(super) async fn runtime_config(tasks: Tasks, Path(name): Path<String>) -> Reply {
    Ok(Json(tasks.named(&name)?.settings()))
}

/// The state of each subtask
#[utoipa::path(get, path = "/tasks/subtask/{taskName}/state", tag = "Task",
    params(("taskName" = String, Path), Subtasks),
    responses((status = 200, description = "states by subtask"), (status = 404, description = "not found")))]
pub(super) async fn subtask_states(tasks: Tasks, Path(name): Path<String>, Query(query): Query<Subtasks>) -> Reply {
    by_subtask(&tasks.named(&name)?, &query, |_, subtask| json!(subtask.status))
}

/// The config of each subtask
#[utoipa::path(get, path = "/tasks/subtask/{taskName}/config", tag = "Task",
    params(("taskName" = String, Path), Subtasks),
    responses((status = 200, description = "configs by subtask"), (status = 404, description = "not found")))]
pub(super) async fn subtask_configs(tasks: Tasks, Path(name): Path<String>, Query(query): Query<Subtasks>) -> Reply {
    by_subtask(&tasks.named(&name)?, &query, |task, subtask| task.config(subtask))
}

/// The worker, times and result of each subtask
#[utoipa::path(get, path = "/tasks/subtask/{taskName}/progress", tag = "Task",
    params(("taskName" = String, Path), Subtasks),
    responses((status = 200, description = "progress by subtask"), (status = 404, description = "not found")))]
pub(super) async fn subtask_progress(tasks: Tasks, Path(name): Path<String>, Query(query): Query<Subtasks>) -> Reply {
    by_subtask(&tasks.named(&name)?, &query, |task, subtask| task.progress(subtask))
}

fn running_by_worker(tasks: &Tasks) -> Value {
    let mut workers = json!({});
    for task in tasks.all().filter(|task| !task.job.status.is_finished()) {
        for (name, subtask) in task.subtasks().filter(|(_, subtask)| subtask.status == Status::Running) {
            workers[task.worker(&subtask).unwrap_or_default()][name] = task.progress(&subtask);
        }
    }
    workers
}

/// The subtasks that run now
#[utoipa::path(get, path = "/tasks/subtask/workers/progress", tag = "Task",
    responses((status = 200, description = "progress by worker and subtask")))]
pub(super) async fn worker_progress(tasks: Tasks) -> Reply {
    Ok(Json(running_by_worker(&tasks)))
}

/// The nodes that run tasks: the enabled minions, or else the controllers
#[utoipa::path(get, path = "/minions/status", tag = "Task",
    responses((status = 200, description = "their state and load")))]
pub(super) async fn minions(tasks: Tasks) -> Reply {
    let ((role, nodes), running) = (cluster_minion::workers(&tasks.state), running_by_worker(&tasks));
    let statuses = nodes.iter().map(|node| {
let (name, status) = (node.instance_name(role), if node.up { "ONLINE" } else { "OFFLINE" });
let count = running[&name].as_object().map_or(0, |subtasks| subtasks.len());
json!({"instanceId": name, "host": node.address.ip, "port": node.port(role), "status": status, "runningTaskCount": count})
});
    Ok(Json(json!({"currentMinionCount": nodes.len(), "minionStatus": statuses.collect::<Value>()})))
}
