//! Retention on demand, and the approval of a run that would take much.

use super::extract::{Query, Tables};
use super::parameters::TypeParameter;
use super::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ApproveParameter {
    /// true: run even if retention is held after a time jump (default false)
    approve: Option<bool>,
}

/// Drop the segments of a table whose time is over
///
/// The node does this each hour by itself. After a time jump or downtime of more than a day, a run may need approval.
#[utoipa::path(post, path = "/tables/{tableName}/retention", tag = "Table", params(("tableName" = String, Path), TypeParameter, ApproveParameter),
    responses((status = 200, description = "how many went"), (status = 404, description = "no such table"),
    (status = 409, description = "held after a time jump, and approve is not true")))]
pub async fn run(
    State(app): State<AppState>,
    Tables(tables): Tables,
    Query(parameter): Query<ApproveParameter>,
) -> Result<Json<Value>, ApiError> {
    let now_ms = app.controller.now_ms();
    let approved = parameter.approve == Some(true);
    let dropped = app
        .control(move |controller| {
            // A half that is held must not stop the other.
            let runs: Vec<_> = tables.iter().map(|table| controller.expire(table, now_ms, approved)).collect();
            runs.into_iter().sum::<Result<u64, _>>()
        })
        .await?;
    Ok(Json(json!({"status": format!("{dropped} segments dropped, their time is over")})))
}
