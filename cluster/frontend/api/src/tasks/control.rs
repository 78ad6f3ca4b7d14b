//! Starts, stops and deletes tasks.

use super::view::{Task, describe};
use super::{Reply, Tasks};
use crate::extract::{Path, Query};
use crate::parameters::in_database;
use crate::{ApiError, receive};
use axum::Json;
use cluster_catalog::Table;
use cluster_catalog::jobs::{JobStatus, Op, Transaction};
use cluster_controller::Error;
use cluster_minion::config::{TaskConfig, TaskKind};
use cluster_minion::metadata::{self, Metadata};
use cluster_minion::schedule::{TaskRequest, task_lock};
use cluster_types::error_chain;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::IntoParams;

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct DryRun {
    /// Run the checks and change nothing
    dry_run: Option<bool>,
}

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct Selection {
    /// All configured types by default
    task_type: Option<String>,
    /// All tables by default
    table_name: Option<String>,
    /// Only minions with this tag run the tasks
    minion_instance_tag: Option<String>,
    /// Run the checks and change nothing
    dry_run: Option<bool>,
}

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct Force {
    /// Also delete unfinished tasks, which stops them
    force_delete: Option<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AdhocTask {
    task_type: String,
    table_name: String,
    task_name: Option<String>,
    task_configs: Option<serde_json::Map<String, Value>>,
}

impl Tasks {
    /// The task's name. A dry run adds its subtasks to `planned` instead.
    fn start(&self, table: &Table, request: &TaskRequest, planned: &mut Vec<Value>) -> Result<Option<String>, Error> {
        let scheduled = self.minion.schedule_task(request)?;
        for work in scheduled.work.iter().filter(|_| request.dry_run) {
            let configs: Value = describe(&self.state, table.incarnation, work).into_iter().collect();
            planned.push(json!({"taskType": request.kind.name(), "tableName": table.name, "configs": configs}));
        }
        Ok(scheduled.job)
    }

    fn halves(&self, name: &str) -> Result<Vec<Arc<Table>>, ApiError> {
        Ok(self.app.controller.tables_named(&in_database(name, &self.headers)?, None)?)
    }

    fn commit(&self, changes: &Transaction, status: String) -> Reply {
        self.minion.coordinator.transact(|_| Ok((changes.clone(), ())))?;
        Ok(Json(json!({"status": status})))
    }

    fn delete(&self, tasks: &[Task<'_>], force: Option<bool>) -> Reply {
        let mut changes = Transaction::default();
        for Task { job, .. } in tasks {
            if !job.status.is_finished() {
                if force != Some(true) {
                    return Err(Error::Refused(format!(
                        "`{}` has not finished; wait, or add forceDelete=true",
                        job.id
                    ))
                    .into());
                }
                changes.set_status(&job.id, JobStatus::Cancelled, "deleted");
            }
            changes.ops.push(Op::Delete(job.id.clone()));
        }
        self.commit(&changes, format!("tasks deleted: {}", tasks.len()))
    }

    fn set_stopped(&self, kind: &str, stopped: bool, query: &DryRun) -> Reply {
        let (changes, state) =
            (metadata::set_kind_stopped(kind.parse()?, stopped), if stopped { "stopped" } else { "running" });
        match query.dry_run {
            Some(true) => self.commit(&Transaction::default(), format!("the queue of {kind} would be {state}")),
            _ => self.commit(&changes, format!("the queue of {kind} is {state}")),
        }
    }

    fn schedule(&self, query: Selection) -> Reply {
        let kinds =
            query.task_type.as_ref().map_or(Ok(TaskKind::ALL.to_vec()), |name| name.parse().map(|kind| vec![kind]))?;
        let tables = match &query.table_name {
            Some(name) => self.halves(name)?,
            None => self.state.tables().filter(|table| self.includes(&table.name)).cloned().collect(),
        };
        let overrides = TaskConfig::from_json(&json!({"minionInstanceTag": query.minion_instance_tag}));
        let (mut response, mut planned, mut errors, dry_run) =
            (json!({}), Vec::new(), Vec::new(), query.dry_run == Some(true));
        for kind in kinds {
            let mut names = Vec::new();
            for table in tables
                .iter()
                .filter(|table| table.config().is_ok_and(|config| TaskConfig::of_kind(config, kind).is_some()))
            {
                let mut request = TaskRequest::new(kind, table.incarnation, "MANUAL_TRIGGER");
                (request.overrides, request.dry_run) = (overrides.clone(), dry_run);
                match self.start(table, &request, &mut planned) {
                    Ok(name) => names.extend(name),
                    Err(error) => errors.push(error_chain(&error)),
                }
                response[kind.name()] = json!((!names.is_empty()).then(|| names.join(",")));
            }
            if query.task_type.is_some() && response.get(kind.name()).is_none() {
                errors.push(format!("no selected table has {kind} in task.taskTypeConfigsMap"));
            }
        }
        if !errors.is_empty() {
            response["generationErrors"] = errors.join("; ").into();
        }
        if dry_run {
            response["subtasks"] = planned.into();
        }
        Ok(Json(response))
    }

    fn execute(&self, adhoc: AdhocTask, dry_run: bool) -> Reply {
        let (kind, halves) = (adhoc.task_type.parse()?, self.halves(&adhoc.table_name)?);
        let table = match (kind, &halves[..]) {
            (TaskKind::RealtimeToOfflineSegments, [_, table]) | (TaskKind::SegmentGenerationAndPush, [table, _]) => {
                table.clone()
            }
            _ => self.table(&adhoc.table_name)?,
        };
        let (overrides, mut planned) = (TaskConfig::from_json(&json!(adhoc.task_configs)), Vec::new());
        let mut request = TaskRequest::new(kind, table.incarnation, "ADHOC_TRIGGER");
        (request.overrides, request.name, request.dry_run) = (overrides, adhoc.task_name, dry_run);
        let started: Value =
            self.start(&table, &request, &mut planned)?.into_iter().map(|name| (&table.name, name)).collect();
        Ok(Json(if dry_run { json!({"subtasks": planned}) } else { started }))
    }

    fn delete_metadata(&self, kind: TaskKind, table: &Table) -> Reply {
        let delete_some = || {
            self.minion.coordinator.transact(|context| {
                if let Some(job) = context.state.jobs().lock_holder(&task_lock(kind, table)) {
                    return Err(Error::Refused(format!("`{}` has not finished; wait, or cancel it", job.id)));
                }
                let changes = Metadata::of_kind(table.incarnation, kind).delete_some(context.state);
                let count = changes.ops.len();
                Ok((changes, count))
            })
        };
        while delete_some()? > 0 {}
        Ok(Json(json!({"status": format!("deleted the metadata of {kind} for {}", table.name)})))
    }
}

/// Start the tasks that table configs define
#[utoipa::path(post, path = "/tasks/schedule", tag = "Task",
    params(Selection),
    responses((status = 200, description = "task names by type"), (status = 404, description = "not found")))]
pub(super) async fn schedule(tasks: Tasks, Query(query): Query<Selection>) -> Reply {
    tasks.blocking(|tasks| tasks.schedule(query)).await
}

/// Start one task, with settings that override those of the table
#[utoipa::path(post, path = "/tasks/execute", tag = "Task",
    params(DryRun),
    request_body(content = Value, example = json!({"taskType": "MergeRollupTask", "tableName": "t", "taskConfigs": {}})),
    responses((status = 200, description = "the task name by table"), (status = 404, description = "not found"),
    (status = 409, description = "the name is taken, or such a task is running")))]
pub(super) async fn execute(tasks: Tasks, Query(query): Query<DryRun>, request: axum::extract::Request) -> Reply {
    let adhoc = receive::json(request, tasks.app.limits.document).await?;
    tasks.blocking(move |tasks| tasks.execute(adhoc, query.dry_run == Some(true))).await
}

/// Start no more subtasks of this type, in any database
#[utoipa::path(put, path = "/tasks/{taskType}/stop", tag = "Task",
    params(("taskType" = String, Path), DryRun),
    responses((status = 200, description = "stopped"), (status = 404, description = "not found")))]
pub(super) async fn stop(tasks: Tasks, Path(kind): Path<String>, Query(query): Query<DryRun>) -> Reply {
    tasks.blocking(move |tasks| tasks.set_stopped(&kind, true, &query)).await
}

/// Run subtasks of this type again
#[utoipa::path(put, path = "/tasks/{taskType}/resume", tag = "Task",
    params(("taskType" = String, Path), DryRun),
    responses((status = 200, description = "resumed"), (status = 404, description = "not found")))]
pub(super) async fn resume(tasks: Tasks, Path(kind): Path<String>, Query(query): Query<DryRun>) -> Reply {
    tasks.blocking(move |tasks| tasks.set_stopped(&kind, false, &query)).await
}

/// Delete the finished tasks of a type
#[utoipa::path(put, path = "/tasks/{taskType}/cleanup", tag = "Task",
    params(("taskType" = String, Path)),
    responses((status = 200, description = "deleted"), (status = 404, description = "not found")))]
pub(super) async fn cleanup(tasks: Tasks, Path(kind): Path<String>) -> Reply {
    tasks
        .blocking(move |tasks| {
            let mut finished = tasks.of(&kind, None)?;
            finished.retain(|task| task.job.status.is_finished());
            tasks.delete(&finished, None)
        })
        .await
}

/// Delete all tasks of a type
#[utoipa::path(delete, path = "/tasks/{taskType}", tag = "Task",
    params(("taskType" = String, Path), Force),
    responses((status = 200, description = "deleted"), (status = 404, description = "not found"),
    (status = 409, description = "a task has not finished")))]
pub(super) async fn delete_all(tasks: Tasks, Path(kind): Path<String>, Query(query): Query<Force>) -> Reply {
    tasks.blocking(move |tasks| tasks.delete(&tasks.of(&kind, None)?, query.force_delete)).await
}

/// Delete a task
#[utoipa::path(delete, path = "/tasks/task/{taskName}", tag = "Task",
    params(("taskName" = String, Path), Force),
    responses((status = 200, description = "deleted"), (status = 404, description = "not found"),
    (status = 409, description = "it has not finished")))]
pub(super) async fn delete_task(tasks: Tasks, Path(name): Path<String>, Query(query): Query<Force>) -> Reply {
    tasks.blocking(move |tasks| tasks.delete(&[tasks.named(&name)?], query.force_delete)).await
}

/// Forget what a task type remembers of a table
#[utoipa::path(delete, path = "/tasks/{taskType}/{tableNameWithType}/metadata", tag = "Task",
    params(("taskType" = String, Path), ("tableNameWithType" = String, Path)),
    responses((status = 200, description = "deleted"), (status = 404, description = "not found"),
    (status = 409, description = "a task has not finished")))]
pub(super) async fn delete_metadata(tasks: Tasks, Path((kind, table)): Path<(String, String)>) -> Reply {
    let table = tasks.table(&table)?;
    tasks.blocking(move |tasks| tasks.delete_metadata(kind.parse()?, &table)).await
}
