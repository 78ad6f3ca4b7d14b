//! Migrations, and the protocol of their executors.

use super::context::Cluster;
use crate::extract::Path;
use crate::{ApiError, receive};
use axum::Json;
use axum::extract::Request;
use cluster_controller::fleet::migration::{self, StepOptions, executor};
use cluster_controller::jobs::view;
use serde_json::{Value, json};

/// Start a migration
#[utoipa::path(post, path = "/migrations", tag = "Migration",
    request_body(content = Object, description = "`{\"mode\", \"roles\", \"tenants\", \"instances\", \"maxHostsPerWave\", \"observeSeconds\", \
        \"latencyTolerancePercent\", \"returnTimeoutSeconds\", \"allowDowntime\", \"unit\", \"expect\", \
        \"stepTimeoutSeconds\", \"dryRun\"}`"),
    responses((status = 200, description = "`{\"jobId\", \"hosts\", \"waves\", \"warnings\"}`"),
    (status = 404, description = "no such instance or tenant"), (status = 409, description = "impossible; the error names the remedy")))]
pub(super) async fn start(cluster: Cluster, request: Request) -> Result<Json<Value>, ApiError> {
    let mut body: Value = receive::json(request, cluster.app.limits.document).await?;
    if body.get("mode").is_none() {
        return Err(ApiError::bad_request("mode is missing; use in-place or out-of-place"));
    }
    let invalid = |error| ApiError::bad_request(format!("invalid body: {error}"));
    let steps = StepOptions::take_from(&mut body).map_err(invalid)?;
    let request = serde_json::from_value(body).map_err(invalid)?;
    cluster.transact_with_gate(move |gate| migration::start_with(&gate, &request, steps)).await
}

/// A migration, with the phase and the checks of every host
#[utoipa::path(get, path = "/migrations/{jobId}", tag = "Migration", params(("jobId" = String, Path)),
    responses((status = 200, description = "the job, with `hosts`"), (status = 404, description = "no such migration")))]
pub(super) async fn show(cluster: Cluster, Path(id): Path<String>) -> Result<Json<Value>, ApiError> {
    cluster.read(move |state| migration::describe(state, &id)).await
}

/// Take host steps to carry out
#[utoipa::path(post, path = "/migrations/{jobId}/tasks", tag = "Migration", params(("jobId" = String, Path)),
    request_body(content = Object, description = "`{\"executor\", \"maxTasks\", \"actions\"}`"),
    responses((status = 200, description = "the job, with all the `tasks` that this executor holds"), (status = 404, description = "no such migration")))]
pub(super) async fn take(cluster: Cluster, Path(id): Path<String>, request: Request) -> Result<Json<Value>, ApiError> {
    let request = receive::json(request, cluster.app.limits.document).await?;
    cluster
        .transact(move |context| {
            let (changes, tasks) = executor::take(context, &id, &request)?;
            let mut response = view::summary(view::find(context.state, &id)?);
            response["tasks"] = json!(tasks);
            response["controllers"] = view::controller_urls(context.state).into();
            Ok((changes, Json(response)))
        })
        .await
}

/// Extend the lease of a task
#[utoipa::path(post, path = "/migrations/{jobId}/tasks/{token}/heartbeat", tag = "Migration", params(("jobId" = String, Path), ("token" = String, Path)),
    responses((status = 200, description = "`{\"mayStop\"}`"), (status = 404, description = "no such task"), (status = 409, description = "the lease has expired")))]
pub(super) async fn heartbeat(
    cluster: Cluster,
    Path((id, token)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    let may_stop = cluster.transact(move |context| executor::heartbeat(context, &id, &token)).await?;
    Ok(Json(json!({"mayStop": may_stop})))
}

/// Report the result of a task
#[utoipa::path(post, path = "/migrations/{jobId}/tasks/{token}/result", tag = "Migration", params(("jobId" = String, Path), ("token" = String, Path)),
    request_body(content = Object, description = "`{\"success\", \"message\", \"replacement\"}`"),
    responses((status = 200, description = "recorded"), (status = 404, description = "no such task"), (status = 409, description = "the lease has expired")))]
pub(super) async fn report(
    cluster: Cluster,
    Path((id, token)): Path<(String, String)>,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let result = receive::json(request, cluster.app.limits.document).await?;
    cluster
        .transact(move |context| {
            Ok((executor::report(context, &id, &token, &result)?, Json(json!({"status": "Recorded"}))))
        })
        .await
}
