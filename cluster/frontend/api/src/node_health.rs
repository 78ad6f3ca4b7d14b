//! Middleware that acts on the node's health.

use crate::parameters::{flag, pairs};
use crate::{ApiError, AppState, auth, receive};
use axum::extract::{MatchedPath, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cluster_health::Cause;
use cluster_types::NodeRole;

/// With the value `true`, a controller answers only once it has every acknowledged change.
pub const CONSISTENT_READ_HEADER: &str = "x-gamay-consistent-read";

/// With the value `true`, a table's segment metadata is returned only once queries see what it lists.
pub const AWAIT_BROKERS_HEADER: &str = "x-gamay-await-brokers";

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
    let is_wanted = match is_set(&request, CONSISTENT_READ_HEADER) {
        Ok(is_wanted) => is_wanted,
        Err(error) => return error.into_response(),
    };
    if is_wanted && let Err(error) = confirm_current(&app).await {
        return error.into_response();
    }
    let is_change = !request.method().is_safe() && request.extensions().get::<MatchedPath>().is_some();
    let response = next.run(request).await;
    // That something is missing or exists is final for a client, so it must not come from an old catalog.
    let is_refusal = matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::CONFLICT);
    if is_change
        && is_refusal
        && let Err(error) = confirm_current(&app).await
    {
        return error.into_response();
    }
    response
}

/// A change works from a current catalog, and is acknowledged only once queries see the result. That includes one which
/// finds nothing to do, and so proposes nothing.
pub(crate) async fn guard_table_change(
    State(app): State<AppState>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let path = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let must_be_visible = !request.method().is_safe() && auth::changes_table(request.method().as_str(), path);
    let is_purge = request.method() == Method::DELETE && path.starts_with("/deleted/");
    if !(must_be_visible || is_purge) || is_dry_run(path, request.uri().query()) {
        return Ok(next.run(request).await);
    }
    if let Err(error) = confirm_current(&app).await {
        receive::drain(request).await;
        return Err(error);
    }
    let before = app.controller.state().progress();
    let response = next.run(request).await;
    if must_be_visible && response.status().is_success() && !app.controller.is_visible_beyond(before) {
        app.control(|controller| controller.await_visible()).await?;
    }
    Ok(response)
}

/// The route itself refuses a value that is not valid.
fn is_dry_run(path: &str, query: Option<&str>) -> bool {
    let value = pairs(query).into_iter().find(|(name, _)| name == "dryRun").map(|(_, value)| value);
    flag("dryRun", value.as_deref(), path.starts_with("/deleteSegmentsFromSequenceNum/")).unwrap_or(false)
}

async fn confirm_current(app: &AppState) -> Result<(), ApiError> {
    let Some(health) = app.controller.health() else { return Ok(()) };
    health.barrier().await.map_err(|reason| {
        let advice = "nothing was changed, try another one or see `gamay cluster status`";
        let message = format!("this controller may be out of date ({reason}); {advice}");
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    })
}

pub(crate) async fn await_brokers(
    State(app): State<AppState>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let is_wanted = is_set(&request, AWAIT_BROKERS_HEADER)?;
    let response = next.run(request).await;
    if is_wanted && response.status().is_success() {
        app.control(|controller| controller.await_visible()).await?;
    }
    Ok(response)
}

fn is_set(request: &Request, header: &str) -> Result<bool, ApiError> {
    match request.headers().get(header).map(|value| value.as_bytes()) {
        None | Some(b"false") => Ok(false),
        Some(b"true") => Ok(true),
        Some(_) => Err(ApiError::bad_request(format!("{header} is true or false"))),
    }
}
