//! Middleware that acts on the node's health.

use crate::{ApiError, AppState};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cluster_health::Cause;
use cluster_types::NodeRole;

/// With the value `true`, a controller answers only once it has every acknowledged change.
pub const CONSISTENT_READ_HEADER: &str = "x-gamay-consistent-read";

/// Fails a health check while the node should not be used in `role`.
pub async fn require_health(State((app, role)): State<(AppState, NodeRole)>, request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    let problems = app.controller.health().map(|health| health.problems_as(role)).unwrap_or_default();
    // The routes check the background tasks themselves.
    let lines: Vec<_> =
        problems.into_iter().filter(|found| found.cause != Cause::Task).map(|found| found.message).collect();
    if lines.is_empty() || !response.status().is_success() {
        return response;
    }
    (StatusCode::SERVICE_UNAVAILABLE, lines.join("\n")).into_response()
}

pub(crate) async fn consistent_read(State(app): State<AppState>, request: Request, next: Next) -> Response {
    let is_wanted = match request.headers().get(CONSISTENT_READ_HEADER).map(|value| value.as_bytes()) {
        None | Some(b"false") => false,
        Some(b"true") => true,
        Some(_) => return ApiError::bad_request(format!("{CONSISTENT_READ_HEADER} is true or false")).into_response(),
    };
    if let Some(health) = app.controller.health().filter(|_| is_wanted)
        && let Err(reason) = health.barrier().await
    {
        let message = format!("this controller may be out of date ({reason}); nothing was changed, try another one");
        return ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message).into_response();
    }
    next.run(request).await
}
