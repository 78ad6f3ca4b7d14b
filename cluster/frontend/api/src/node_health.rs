//! Middleware that acts on the node's health.

use crate::auth::Change;
use crate::parameters::{flag, pairs};
use crate::{ApiError, AppState, receive};
use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cluster_health::Cause;
use cluster_types::NodeRole;
use std::time::Duration;
use tokio::time::timeout;

/// With the value `true`, a controller answers only once it has every acknowledged change.
pub const CONSISTENT_READ_HEADER: &str = "x-gamay-consistent-read";

/// With the value `true`, a table's segment metadata is returned only once queries see what it lists.
pub const AWAIT_BROKERS_HEADER: &str = "x-gamay-await-brokers";

/// How long a request that may work without a quorum waits for one.
const BRIEF_BARRIER: Duration = Duration::from_secs(1);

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
    next.run(request).await
}

/// Keeps a change from being decided by an old catalog. A proposal alone does not: a request may be refused, or find
/// nothing to do, without one.
pub(crate) async fn guard_change(
    State(app): State<AppState>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let path = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let change = Change::of(request.method().as_str(), path).filter(|_| !is_dry_run(path, request.uri().query()));
    let is_current = match change {
        None => return Ok(next.run(request).await),
        Some(Change::Table | Change::Files) => {
            if let Err(error) = confirm_current(&app).await {
                receive::drain(request).await;
                return Err(error);
            }
            true
        }
        Some(Change::Cluster) => {
            app.controller.health().is_none_or(|health| health.can_change_catalog())
                && matches!(timeout(BRIEF_BARRIER, confirm_current(&app)).await, Ok(Ok(())))
        }
        Some(Change::Rows) => false,
    };
    let (before, table) = (app.controller.state().progress(), table_of(path, &request));
    let response = next.run(request).await;
    if change == Some(Change::Table) && response.status().is_success() && !app.controller.is_visible() {
        await_visible(&app, table).await?;
    }
    // That something is missing or exists is final for a client. An append's conflict is with the stream's log.
    let is_conflict = response.status() == StatusCode::CONFLICT && change != Some(Change::Rows);
    if !is_current && (is_conflict || response.status() == StatusCode::NOT_FOUND) {
        confirm_current(&app).await?;
        if app.controller.state().progress() != before {
            return Err(out_of_date("its catalog changed during the request"));
        }
    }
    Ok(response)
}

/// The table that a request names in its path or query. `None` if a `database` header may qualify it.
fn table_of(route: &str, request: &Request) -> Option<String> {
    let is_table = |name: &str| ["tableName", "tableNameWithType"].contains(&name.trim_matches(['{', '}']));
    let mut parts = route.split('/').zip(request.uri().path().split('/'));
    let in_path = parts.find(|(part, _)| is_table(part)).map(|(_, name)| name.to_owned());
    let in_query =
        || pairs(request.uri().query()).into_iter().find(|(key, _)| is_table(key)).map(|(_, name)| name.to_string());
    in_path.or_else(in_query).filter(|_| !request.headers().contains_key("database"))
}

async fn await_visible(app: &AppState, table: Option<String>) -> Result<(), ApiError> {
    app.control(|controller| match table {
        Some(table) => controller.await_table_visible(&table),
        None => controller.await_visible(),
    })
    .await
}

/// The route itself refuses a value that is not valid.
fn is_dry_run(path: &str, query: Option<&str>) -> bool {
    let value = pairs(query).into_iter().find(|(name, _)| name == "dryRun").map(|(_, value)| value);
    flag("dryRun", value.as_deref(), path.starts_with("/deleteSegmentsFromSequenceNum/")).unwrap_or(false)
}

async fn confirm_current(app: &AppState) -> Result<(), ApiError> {
    let Some(health) = app.controller.health() else { return Ok(()) };
    health.barrier().await.map_err(|reason| out_of_date(&reason))
}

fn out_of_date(reason: &str) -> ApiError {
    let advice = "nothing was changed, try another one or see `gamay cluster status`";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("this controller may be out of date ({reason}); {advice}"))
}

pub(crate) async fn await_brokers(
    State(app): State<AppState>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let is_wanted = is_set(&request, AWAIT_BROKERS_HEADER)?;
    let table = request.extensions().get::<MatchedPath>().and_then(|route| table_of(route.as_str(), &request));
    let response = next.run(request).await;
    if is_wanted && response.status().is_success() {
        await_visible(&app, table).await?;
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
