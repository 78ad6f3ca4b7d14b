//! Reloading segments, and how a reload went.

use super::extract::{Path, Query, Tables};
use super::{ApiError, AppState};
use crate::segment_admin::reload as jobs;
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use serde_json::{Value, json};

/// Reloads all segments of a table.
pub async fn table(state: State<AppState>, tables: Tables) -> Result<Json<Value>, ApiError> {
    jobs::table_v1(state, tables).await
}

/// The same as [`table`].
pub async fn table_v1(state: State<AppState>, tables: Tables) -> Result<Json<Value>, ApiError> {
    table(state, tables).await
}

/// Reloads one segment.
pub async fn segment(
    state: State<AppState>,
    path: Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    jobs::segment(state, path, headers, Query(Vec::new())).await
}

/// How a reload went
#[utoipa::path(get, path = "/segments/segmentReloadStatus/{jobId}", tag = "Segment", params(("jobId" = String, Path)),
    responses((status = 200, description = "`{totalSegmentCount, successCount, failureCount}`"), (status = 404, description = "no such job")))]
pub async fn status(State(app): State<AppState>, Path(id): Path<String>) -> Result<Json<Value>, ApiError> {
    if let Some(status) = jobs::status(&app.controller.state(), &id) {
        return Ok(Json(status));
    }
    let reload = app.controller.reloaded(&id)?;
    Ok(Json(json!({
        "totalSegmentCount": reload.segments,
        "successCount": reload.segments - reload.failed,
        "failureCount": reload.failed,
        "totalServersQueried": 1,
        "totalServerCallsFailed": 0,
        "timeElapsedInMinutes": 0.0,
        "estimatedTimeRemainingInMinutes": 0.0,
        "metadata": {
            "jobId": reload.id,
            "tableName": reload.table,
            "jobType": "RELOAD_SEGMENT",
            "submissionTimeMs": reload.submitted_ms.to_string(),
        },
    })))
}
