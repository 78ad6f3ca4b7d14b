//! Repairs the copies of segments and their time ranges.

use super::{named_segments, one_table, reload, target_instance};
use crate::extract::{Parameters, Path, Tables};
use crate::parameters::{TypeParameter, in_database};
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use cluster_controller::Error;
use serde_json::{Value, json};

/// Verify every replica of a table, and load again those that are damaged or failed
#[utoipa::path(post, path = "/segments/{tableName}/reset", tag = "Segment", params(("tableName" = String, Path), TypeParameter,
        ("errorSegmentsOnly" = Option<bool>, Query, description = "Do not verify the loaded replicas"),
        ("targetInstance" = Option<String>, Query, description = "Verify only this server's replicas")),
    responses((status = 200, description = "reset"), (status = 404, description = "no such table or server")))]
pub(super) async fn reset_table(
    State(app): State<AppState>,
    tables: Tables,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let (table, errors_only) = (one_table(tables)?, parameters.flag("errorSegmentsOnly")?);
    let server = target_instance(&app.controller.state(), &parameters)?;
    app.control(move |controller| {
        controller.reset_segments(&table, &table.segments().filter(|_| !errors_only).collect::<Vec<_>>(), server)?;
        Ok::<_, Error>(Json(json!({"status": format!("Reset the segments of table: {}", table.name)})))
    })
    .await
}

/// Verify the replicas of a segment, and load again those that are damaged or failed
#[utoipa::path(post, path = "/segments/{tableName}/{segmentName}/reset", tag = "Segment",
    params(("tableName" = String, Path), ("segmentName" = String, Path),
        ("targetInstance" = Option<String>, Query, description = "Verify only this server's replica")),
    responses((status = 200, description = "reset"), (status = 404, description = "no such segment or server")))]
pub(super) async fn reset_segment(
    State(app): State<AppState>,
    Path((table, name)): Path<(String, String)>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let (table, segment) = app.segment(&in_database(&table, &headers)?, &name)?;
    let server = target_instance(&app.controller.state(), &parameters)?;
    app.control(move |controller| controller.reset_segments(&table, &[&segment], server)).await?;
    Ok(Json(json!({"status": format!("Reset segment: {name}")})))
}

/// Copy the segments that the deep store lacks from the servers
#[utoipa::path(post, path = "/segments/{tableName}/uploadFromServerToDeepstore", tag = "Segment", params(("tableName" = String, Path), TypeParameter,
        ("segmentNames" = Option<Vec<String>>, Query, description = "A segment name; may be repeated. All segments if absent"),
        ("forceMode" = Option<bool>, Query, description = "Also replace files that a shared deep store has")),
    responses((status = 200, description = "`{status, segments}`"), (status = 404, description = "no such table or segment")))]
pub(super) async fn upload(
    State(app): State<AppState>,
    tables: Tables,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let (table, force) = (one_table(tables)?, parameters.flag("forceMode")?);
    app.control(move |controller| {
        let mut uploaded = Vec::new();
        for segment in named_segments(&table, &parameters, "segmentNames")? {
            if controller.restore_to_deep_store(segment, force)? {
                uploaded.push(&*segment.name);
            }
        }
        Ok::<_, Error>(Json(json!({"status": format!("Uploaded {} segments", uploaded.len()), "segments": uploaded})))
    })
    .await
}

/// Update the time ranges of segments after a change of the time column or its format
#[utoipa::path(post, path = "/segments/{tableName}/updateZKTimeInterval", tag = "Segment", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{status, reloadJobId}`"), (status = 404, description = "no such table")))]
pub(super) async fn update_time_ranges(State(app): State<AppState>, tables: Tables) -> Result<Json<Value>, ApiError> {
    let table = one_table(tables)?;
    app.control(move |controller| {
        controller.check_can_replace()?;
        let outdated = controller.outdated_time_ranges(&table)?;
        let status = format!("Reloading {} segments whose time range has changed", outdated.len());
        let job = reload::start(controller, &table, None, Some(outdated), true)?;
        Ok::<_, Error>(Json(json!({"status": status, "reloadJobId": job["reloadJobId"]})))
    })
    .await
}
