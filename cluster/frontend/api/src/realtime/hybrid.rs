//! Overrides of a hybrid table's time boundary.

use crate::extract::Path;
use crate::parameters::in_database;
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use serde_json::{Value, json};

/// Fix the time boundary at the end of the offline segments
#[utoipa::path(post, path = "/tables/{tableName}/timeBoundary", tag = "Table", params(("tableName" = String, Path)),
    responses((status = 200, description = "fixed"), (status = 404, description = "no such table")))]
pub(super) async fn fix_boundary(
    State(app): State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let name = in_database(&name, &headers)?;
    let time_ms = app.control(move |controller| controller.fix_time_boundary(&name, true)).await?;
    Ok(Json(json!({"status": format!("Time boundary set to {}", json!(time_ms))})))
}

/// Let the time boundary follow the offline segments again
#[utoipa::path(delete, path = "/tables/{tableName}/timeBoundary", tag = "Table", params(("tableName" = String, Path)),
    responses((status = 200, description = "released"), (status = 404, description = "no such table")))]
pub(super) async fn release_boundary(
    State(app): State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let name = in_database(&name, &headers)?;
    app.control(move |controller| controller.fix_time_boundary(&name, false)).await?;
    Ok(Json(json!({"status": "Time boundary follows the offline segments"})))
}
