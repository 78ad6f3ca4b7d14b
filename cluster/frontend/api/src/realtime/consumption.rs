//! Pause, resume, force commit, offset reset and checkpoints.

use super::RealtimeTable;
use crate::extract::{Parameters, Path};
use crate::parameters::database;
use crate::{ApiError, AppState, receive};
use axum::Json;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use cluster_catalog::Table;
use cluster_controller::realtime::{Checkpoint, ResetTarget, force_commit_job, pending_segments};
use cluster_types::stream_config::StartOffset;
use serde_json::{Value, json};

/// Enough for 400,000 segments.
const CHECKPOINT_BYTES_MAX: usize = 64 << 20;

type Response = Result<Json<Value>, ApiError>;

/// Commit the consuming segments and stop consuming
#[utoipa::path(post, path = "/tables/{tableName}/pauseConsumption", tag = "Table", params(("tableName" = String, Path),
    ("comment" = Option<String>, Query, description = "Shown in the pause status")),
    responses((status = 200, description = "the pause status"), (status = 404, description = "no such table")))]
pub(super) async fn pause(
    State(app): State<AppState>,
    RealtimeTable(table): RealtimeTable,
    query: Parameters,
) -> Response {
    let (name, comment) = (table.name.clone(), query.one("comment")?.unwrap_or_default().to_owned());
    app.control(move |controller| controller.pause_consumption(&table, comment)).await?;
    Ok(pause_status(RealtimeTable(app.controller.table_named(&name, None)?)).await)
}

/// Continue consuming
#[utoipa::path(post, path = "/tables/{tableName}/resumeConsumption", tag = "Table", params(("tableName" = String, Path),
    ("consumeFrom" = Option<String>, Query, description = "lastConsumed (default), smallest or largest"),
    ("comment" = Option<String>, Query, description = "Written to the controller's log")),
    responses((status = 200, description = "the pause status"), (status = 404, description = "no such table")))]
pub(super) async fn resume(
    State(app): State<AppState>,
    RealtimeTable(table): RealtimeTable,
    query: Parameters,
) -> Response {
    let from = match query.one("consumeFrom")?.map(str::to_ascii_lowercase).as_deref() {
        None | Some("lastconsumed") => None,
        Some("smallest") => Some(StartOffset::Smallest),
        Some("largest") => Some(StartOffset::Largest),
        Some(_) => return Err(ApiError::bad_request("consumeFrom must be lastConsumed, smallest or largest")),
    };
    let (name, comment) = (table.name.clone(), query.one("comment")?);
    app.control(move |controller| controller.resume_consumption(&table, from)).await?;
    tracing::info!(table = %name, ?comment, "consumption resumed");
    Ok(pause_status(RealtimeTable(app.controller.table_named(&name, None)?)).await)
}

/// Pause the table's one topic
#[utoipa::path(post, path = "/tables/{tableName}/pauseTopicConsumption", tag = "Table", params(("tableName" = String, Path),
    ("topicIndices" = String, Query, description = "0")),
    responses((status = 200, description = "the pause status"), (status = 404, description = "no such table")))]
pub(super) async fn pause_topics(app: State<AppState>, table: RealtimeTable, query: Parameters) -> Response {
    check_topics(&query)?;
    pause(app, table, query).await
}

/// Resume the table's one topic
#[utoipa::path(post, path = "/tables/{tableName}/resumeTopicConsumption", tag = "Table", params(("tableName" = String, Path),
    ("topicIndices" = String, Query, description = "0")),
    responses((status = 200, description = "the pause status"), (status = 404, description = "no such table")))]
pub(super) async fn resume_topics(app: State<AppState>, table: RealtimeTable, query: Parameters) -> Response {
    check_topics(&query)?;
    resume(app, table, query).await
}

fn check_topics(query: &Parameters) -> Result<(), ApiError> {
    let only_topic = query.one("topicIndices")?.map(str::trim) == Some("0");
    only_topic.then_some(()).ok_or_else(|| ApiError::bad_request("a table has one topic, so topicIndices must be 0"))
}

/// Whether a table is paused; a pause is complete when `consumingSegments` is empty
#[utoipa::path(get, path = "/tables/{tableName}/pauseStatus", tag = "Table", params(("tableName" = String, Path)),
    responses((status = 200, description = "`{pauseFlag, consumingSegments, reasonCode, comment, timestamp}`"),
    (status = 404, description = "no such table")))]
pub(super) async fn pause_status(RealtimeTable(table): RealtimeTable) -> Json<Value> {
    let pause = table.stream().pause();
    let names: Vec<_> = match pause {
        Some(_) => pending_segments(&table).map(|segment| &segment.name).collect(),
        None => super::segments::open_segments(&table).map(|(_, segment)| &segment.name).collect(),
    };
    Json(json!({
        "pauseFlag": pause.is_some(),
        "consumingSegments": names,
        "reasonCode": pause.map(|_| "ADMINISTRATIVE"),
        "comment": pause.map(|pause| &pause.comment),
        "timestamp": pause.and_then(|pause| chrono::DateTime::from_timestamp_millis(pause.since_ms)).map(|at| at.to_rfc3339()),
    }))
}

/// Commit the consuming segments now
#[utoipa::path(post, path = "/tables/{tableName}/forceCommit", tag = "Table", params(("tableName" = String, Path),
    ("partitions" = Option<String>, Query, description = "Comma-separated partition ids; all by default"),
    ("segments" = Option<String>, Query, description = "Comma-separated names of consuming segments")),
    responses((status = 200, description = "`{forceCommitStatus, forceCommitJobId}`"), (status = 404, description = "no such table")))]
pub(super) async fn force_commit(
    State(app): State<AppState>,
    RealtimeTable(table): RealtimeTable,
    query: Parameters,
) -> Response {
    let mut partitions = partition_ids(&query)?;
    for name in query.one("segments")?.into_iter().flat_map(|names| names.split(',')) {
        partitions.push(partition_of(&table, name.trim())?);
    }
    let job = app.control(move |controller| controller.force_commit(&table, &partitions)).await?;
    Ok(Json(json!({"forceCommitStatus": "SUCCESS", "jobMetaZKWriteStatus": "SUCCESS", "forceCommitJobId": job})))
}

/// The segments that a force commit still waits for
#[utoipa::path(get, path = "/tables/forceCommitStatus/{jobId}", tag = "Table", params(("jobId" = String, Path)),
    responses((status = 200, description = "`{segmentsYetToBeCommitted, numberOfSegmentsYetToBeCommitted}`"),
    (status = 404, description = "no such job")))]
pub(super) async fn force_commit_status(
    State(app): State<AppState>,
    Path(job): Path<String>,
    headers: HeaderMap,
) -> Response {
    let state = app.controller.state();
    let in_database = |name: &str| database(&headers).is_none_or(|of| cluster_broker::database::contains(of, name));
    let found = force_commit_job(&state, &job).filter(|(table, _)| in_database(&table.name));
    let (table, pending) = found.ok_or_else(|| ApiError::not_found(format!("there is no force commit `{job}`")))?;
    Ok(Json(json!({
        "jobId": job,
        "jobType": "FORCE_COMMIT",
        "tableName": table.name,
        "numberOfSegmentsYetToBeCommitted": pending.len(),
        "segmentsYetToBeCommitted": pending,
    })))
}

/// Commit the consuming segments and continue at other offsets
///
/// Going back reads messages a second time; going forward skips them. `system.stream_events` records either.
#[utoipa::path(post, path = "/tables/{tableName}/resetOffsets", tag = "Table", params(("tableName" = String, Path),
    ("to" = String, Query, description = "smallest, largest, an offset, a period such as 2h, or an RFC 3339 time"),
    ("partitions" = Option<String>, Query, description = "Comma-separated partition ids; all by default"),
    ("discard" = Option<bool>, Query, description = "Drop the uncommitted rows instead of committing them"),
    ("dryRun" = Option<bool>, Query, description = "Report the offsets and change nothing")),
    responses((status = 200, description = "`{offsets: {partition: offset}}`"), (status = 404, description = "no such table")))]
pub(super) async fn reset_offsets(
    State(app): State<AppState>,
    RealtimeTable(table): RealtimeTable,
    query: Parameters,
) -> Response {
    let target: ResetTarget = query.one("to")?.ok_or_else(|| ApiError::bad_request("`to` is required"))?.parse()?;
    let (partitions, discard, dry_run) = (partition_ids(&query)?, query.flag("discard")?, query.flag("dryRun")?);
    app.control(move |controller| {
        let positions = controller.plan_reset(&table, &partitions, target)?;
        let offsets: Value = positions.iter().map(|(id, position)| (id.to_string(), position.offset)).collect();
        if !dry_run {
            controller.reset_offsets(&table, positions, discard)?;
        }
        Ok::<_, ApiError>(Json(json!({"offsets": offsets, "dryRun": dry_run})))
    })
    .await
}

/// The committed segments and the offsets that follow them, for a backup
#[utoipa::path(get, path = "/tables/{tableName}/checkpoint", tag = "Table", params(("tableName" = String, Path),
    ("watermark" = Option<bool>, Query, description = "Include the watermark of a hybrid table")),
    responses((status = 200, description = "the checkpoint"), (status = 404, description = "no such table")))]
pub(super) async fn checkpoint(
    State(app): State<AppState>,
    RealtimeTable(table): RealtimeTable,
    query: Parameters,
) -> Response {
    // Older clients refuse a checkpoint with an unknown field.
    Ok(Json(json!(match query.flag("watermark")? {
        true => Checkpoint::with_watermark(&app.controller.state(), &table),
        false => Checkpoint::of(&table),
    })))
}

/// Continue from a checkpoint, in a table that was created paused and has received its segments
#[utoipa::path(put, path = "/tables/{tableName}/checkpoint", tag = "Table", params(("tableName" = String, Path),
    ("checkOffsets" = Option<bool>, Query, description = "Refuse offsets that the topics lack, and look up the topics' ids")),
    request_body = Value, responses((status = 200, description = "restored"), (status = 404, description = "no such table")))]
pub(super) async fn restore_checkpoint(
    State(app): State<AppState>,
    RealtimeTable(table): RealtimeTable,
    query: Parameters,
    request: Request,
) -> Response {
    let checkpoint: Checkpoint = receive::json(request, CHECKPOINT_BYTES_MAX).await?;
    let checks_offsets = query.flag("checkOffsets")?;
    app.control(move |controller| match checks_offsets {
        true => controller.import_checkpoint(&table, checkpoint),
        false => controller.restore_checkpoint(&table, checkpoint),
    })
    .await?;
    Ok(Json(json!({"status": "Offsets restored"})))
}

fn partition_ids(query: &Parameters) -> Result<Vec<u32>, ApiError> {
    let parse =
        |id: &str| id.trim().parse().map_err(|_| ApiError::bad_request(format!("`{id}` is not a partition id")));
    query.one("partitions")?.into_iter().flat_map(|ids| ids.split(',')).map(parse).collect()
}

fn partition_of(table: &Table, segment: &str) -> Result<u32, ApiError> {
    let found = table.stream().partitions().find(|partition| partition.consuming.name == segment);
    found.map(|partition| partition.id).ok_or_else(|| ApiError::bad_request(format!("`{segment}` is not consuming")))
}
