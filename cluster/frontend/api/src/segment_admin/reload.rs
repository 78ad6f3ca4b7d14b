//! Starts reload jobs and shows their progress.

use super::{server_named, target_instance};
use crate::extract::{Parameters, Path, Query, Tables};
use crate::parameters::{TypeParameter, in_database};
use crate::segments::SelectParameters;
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use cluster_catalog::jobs::{Job, JobStatus};
use cluster_catalog::{Segment, Table};
use cluster_controller::reload_job::{Params, Report, Rewrite};
use cluster_controller::{Controller, Error};
use cluster_types::SegmentOrdinal;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub(crate) const JOB_TYPE: &str = "RELOAD_SEGMENT";
/// A short reload is complete when its request returns.
const REQUEST_WAIT: Duration = Duration::from_secs(2);

/// Reload the segments of a table
///
/// Starts a job that rewrites the segments whose columns, types, indexes or star-trees differ from the schema and config.
#[utoipa::path(post, path = "/segments/{tableName}/reload", tag = "Segment",
    params(("tableName" = String, Path), TypeParameter, SelectParameters,
        ("forceDownload" = Option<bool>, Query, description = "Rewrite up-to-date segments too, which gives every replica a new copy"),
        ("targetInstance" = Option<String>, Query, description = "Only the segments that this server holds"),
        ("instanceToSegmentsMap" = Option<String>, Query, description = "Only these segments, as JSON: `{server: [segment]}`")),
    responses((status = 200, description = "`{\"status\": \"{table: {reloadJobId}}\"}`"), (status = 404, description = "no such table or server")))]
pub(crate) async fn table(
    State(app): State<AppState>,
    Tables(tables): Tables,
    Query(range): Query<SelectParameters>,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let (state, force) = (app.controller.state(), parameters.flag("forceDownload")?);
    let server = target_instance(&state, &parameters)?;
    let by_server = parameters.one("instanceToSegmentsMap")?.map(serde_json::from_str::<BTreeMap<String, Vec<String>>>);
    let by_server = by_server.transpose().map_err(|e| ApiError::bad_request(format!("instanceToSegmentsMap: {e}")))?;
    by_server.iter().flatten().try_for_each(|(name, _)| server_named(&state, name).map(drop))?;
    let names: Option<BTreeSet<String>> = by_server.map(|map| map.into_values().flatten().collect());
    if let Some(unknown) = names.iter().flatten().find(|name| tables.iter().all(|table| table.segment(name).is_none()))
    {
        return Err(Error::not_found("segment", unknown, None).into());
    }
    let select = move |table: &Table| {
        let selected = table.segments().filter(|segment| {
            range.contains(segment)
                && names.as_ref().is_none_or(|names| names.contains(&*segment.name))
                && server.is_none_or(|id| state.topology().replicas(table.incarnation, segment.ordinal).contains(&id))
        });
        let is_partial = !range.is_unbounded() || names.is_some() || server.is_some();
        is_partial.then(|| selected.map(|segment| segment.ordinal).collect())
    };
    let jobs = app.control(move |controller| {
        let started = tables.iter().map(|t| Ok((t.name.clone(), start(controller, t, None, select(t), force)?)));
        started.collect::<Result<Map<_, _>, Error>>()
    });
    Ok(Json(json!({"status": Value::Object(jobs.await?).to_string()})))
}

/// Reload the segments of a table (the older path)
#[utoipa::path(post, path = "/tables/{tableName}/segments/reload", tag = "Segment",
    params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "as for /segments/{tableName}/reload"), (status = 404, description = "no such table")))]
pub(crate) async fn table_v1(app: State<AppState>, tables: Tables) -> Result<Json<Value>, ApiError> {
    table(app, tables, Query(SelectParameters::default()), Query(Vec::new())).await
}

/// Reload a segment
#[utoipa::path(post, path = "/segments/{tableName}/{segmentName}/reload", tag = "Segment",
    params(("tableName" = String, Path), ("segmentName" = String, Path),
        ("forceDownload" = Option<bool>, Query, description = "Rewrite it even if it is up to date")),
    responses((status = 200, description = "`{\"status\", \"reloadJobId\"}`"), (status = 404, description = "no such segment")))]
pub(crate) async fn segment(
    State(app): State<AppState>,
    Path((table, segment)): Path<(String, String)>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let (table, segment) = app.segment(&in_database(&table, &headers)?, &segment)?;
    let (force, only) = (parameters.flag("forceDownload")?, Some([segment.ordinal].into()));
    let mut job = app.control(move |controller| start(controller, &table, Some(&segment), only, force)).await?;
    let id = job["reloadJobId"].as_str().unwrap_or_default();
    job["status"] =
        format!("Submitted reload job id: {id}, sent 1 reload messages. Job meta ZK storage status: SUCCESS").into();
    Ok(Json(job))
}

/// Reloads every table of a schema. Returns the jobs by table.
pub(crate) fn tables_of_schema(controller: &Controller, schema: &str) -> Result<Value, Error> {
    let state = controller.state();
    let tables = state.tables().filter(|table| table.schema == schema);
    tables.map(|table| Ok((table.name.clone(), start(controller, table, None, None, false)?))).collect()
}

pub(super) fn start(
    controller: &Controller,
    table: &Table,
    segment: Option<&Segment>,
    selected: Option<BTreeSet<SegmentOrdinal>>,
    force: bool,
) -> Result<Value, Error> {
    let retried = controller.reload(table, segment);
    let mut job = json!({"numMessagesSent": "1", "reloadJobId": retried.id, "reloadJobMetaZKStorageStatus": "SUCCESS"});
    // Retrying failed segments must keep working in the middle of an upgrade.
    if let Err(error) = controller.check_can_replace() {
        job["warning"] = format!("only segments that had failed to load were retried: {error}").into();
        return Ok(job);
    }
    let id = controller.start_reload(table, selected, if force { Rewrite::All } else { Rewrite::Outdated })?;
    controller.await_job(&id, Instant::now() + REQUEST_WAIT);
    job["reloadJobId"] = id.into();
    Ok(job)
}

pub(crate) fn metadata(job: &Job, params: &Params) -> Value {
    let submitted = job.created_ms.to_string();
    json!({"jobId": job.id, "tableName": params.table_name, "jobType": JOB_TYPE, "submissionTimeMs": submitted})
}

/// `None` unless `id` is a reload job.
pub(crate) fn status(state: &cluster_catalog::State, id: &str) -> Option<Value> {
    let job = state.jobs().get(id)?;
    let (params, report, is_finished) = (Params::of(job)?, Report::of(job), job.status.is_finished());
    // Pinot's clients take a reload for complete once the two counts are equal.
    let pending = u64::from(job.status != JobStatus::Done);
    let total = job.total.max(pending);
    let done = job.done.min(total - pending);
    let end_ms = if is_finished { job.updated_ms } else { cluster_types::clock::now_ms() };
    let minutes = (end_ms - job.created_ms).max(0) as f64 / 60_000.0;
    let remaining = match done {
        _ if is_finished => 0.0,
        0 => -1.0,
        _ => minutes * (total - done) as f64 / done as f64,
    };
    let segments = state.table(params.table).into_iter().flat_map(|table| table.segments());
    let servers: BTreeSet<_> = segments.flat_map(|s| state.topology().replicas(params.table, s.ordinal)).collect();
    let down = servers.iter().filter(|id| !state.topology().node(***id).is_some_and(|node| node.up)).count();
    Some(json!({
        "totalSegmentCount": total,
        "successCount": done,
        "failureCount": report.failed,
        "rewrittenCount": report.rewritten,
        "errors": report.errors,
        "status": job.status,
        "message": job.message,
        "totalServersQueried": servers.len(),
        "totalServerCallsFailed": down,
        "timeElapsedInMinutes": minutes,
        "estimatedTimeRemainingInMinutes": remaining,
        "metadata": metadata(job, &params),
    }))
}
