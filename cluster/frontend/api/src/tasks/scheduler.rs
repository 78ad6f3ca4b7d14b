//! Cron schedules, and what task generation remembers.

use super::view::time;
use super::{Reply, Tasks};
use crate::ApiError;
use crate::extract::{Path, Query};
use axum::Json;
use cluster_minion::metadata::{LAST_RUN, Metadata, Run};
use cluster_minion::schedule::TaskSchedule;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct JobKey {
    /// With its type
    table_name: String,
    /// Such as MergeRollupTask
    task_type: String,
}

fn cron_jobs(tasks: &Tasks) -> impl Iterator<Item = TaskSchedule> {
    tasks.minion.task_schedules(&tasks.state).into_iter().filter(|job| tasks.includes(&job.table.name))
}

fn key(job: &TaskSchedule) -> Value {
    json!({"name": job.table.name, "group": job.kind.name()})
}

fn trigger(job: &TaskSchedule) -> Value {
    json!({
        "JobKey": key(job),
        "CronExpression": job.schedule.as_ref().ok().map(ToString::to_string),
        "TimeZone": "UTC",
        "Enabled": job.enabled,
        "NextFireTime": job.next_run_after(cluster_types::clock::now_ms()),
        "PreviousFireTime": job.last_run.as_ref().map(|run| run.time_ms),
        "Error": job.schedule.as_ref().err().or(job.last_run.as_ref().and_then(|run| run.error.as_ref())),
    })
}

/// Every schedule, with its next run and latest error
#[utoipa::path(get, path = "/tasks/scheduler/information", tag = "Task",
    responses((status = 200, description = "`JobDetails`")))]
pub(super) async fn information(tasks: Tasks) -> Reply {
    Ok(Json(json!({"JobDetails": cron_jobs(&tasks).map(|job| trigger(&job)).collect::<Value>()})))
}

/// The table and task type of every schedule
#[utoipa::path(get, path = "/tasks/scheduler/jobKeys", tag = "Task",
    responses((status = 200, description = "a list")))]
pub(super) async fn job_keys(tasks: Tasks) -> Reply {
    Ok(Json(cron_jobs(&tasks).map(|job| key(&job)).collect()))
}

/// One schedule
#[utoipa::path(get, path = "/tasks/scheduler/jobDetails", tag = "Task",
    params(JobKey),
    responses((status = 200, description = "`JobKey` and `Triggers`"), (status = 404, description = "not found")))]
pub(super) async fn job_details(tasks: Tasks, Query(query): Query<JobKey>) -> Reply {
    let table = tasks.table(&query.table_name)?;
    let job = cron_jobs(&tasks).find(|job| job.table.name == table.name && job.kind.name() == query.task_type);
    let job =
        job.ok_or_else(|| ApiError::not_found(format!("`{}` has no schedule for {}", table.name, query.task_type)))?;
    Ok(Json(json!({"JobKey": key(&job), "Triggers": [trigger(&job)]})))
}

/// The latest attempt to generate a task
#[utoipa::path(get, path = "/tasks/generator/{tableNameWithType}/{taskType}/debug", tag = "Task",
    params(("tableNameWithType" = String, Path), ("taskType" = String, Path)),
    responses((status = 200, description = "its time and error"), (status = 404, description = "not found")))]
pub(super) async fn generator_debug(tasks: Tasks, Path((table, kind)): Path<(String, String)>) -> Reply {
    let table = tasks.table(&table)?;
    let run: Option<Run> = Metadata::of_kind(table.incarnation, kind.parse()?).get(&tasks.state, LAST_RUN);
    let successes: Value = run.iter().filter(|run| run.error.is_none()).map(|run| time(Some(run.time_ms))).collect();
    let errors: Value = run.into_iter().filter_map(|run| time(Some(run.time_ms)).zip(run.error)).collect();
    Ok(Json(json!([{
        "tableNameWithType": table.name,
        "taskType": kind,
        "mostRecentSuccessRunTS": successes,
        "mostRecentErrorRunMessages": errors,
    }])))
}

/// What a task type remembers of a table, such as its watermark or the files that it has loaded
#[utoipa::path(get, path = "/tasks/{taskType}/{tableNameWithType}/metadata", tag = "Task",
    params(("taskType" = String, Path), ("tableNameWithType" = String, Path)),
    responses((status = 200, description = "`simpleFields`"), (status = 404, description = "not found")))]
pub(super) async fn metadata(tasks: Tasks, Path((kind, table)): Path<(String, String)>) -> Reply {
    let table = tasks.table(&table)?;
    let records = Metadata::of_kind(table.incarnation, kind.parse()?).all(&tasks.state);
    let fields: Value =
        records.map(|(key, json)| (key, serde_json::from_str(json).unwrap_or_else(|_| json.to_owned()))).collect();
    Ok(Json(json!({"id": table.name, "simpleFields": fields})))
}
