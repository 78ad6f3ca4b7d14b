//! The API's part in disaster recovery.

use super::context::{Cluster, ClusterContext};
use crate::ApiError;
use crate::extract::Query;
use axum::Json;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use serde_json::{Value, json};
use std::sync::Arc;

/// Let deletion and jobs run again after `gamay catalog recover`
#[utoipa::path(post, path = "/cluster/catalog/resume", tag = "Cluster", params(super::finalize::Parameters),
    responses((status = 200, description = "`{\"status\", \"changed\", \"dryRun\"}`")))]
pub(super) async fn resume(
    cluster: Cluster,
    Query(parameters): Query<super::finalize::Parameters>,
) -> Result<Json<Value>, ApiError> {
    let (frozen, dry_run) = (cluster.context.state().is_frozen(), parameters.dry_run == Some(true));
    let status = match (frozen, dry_run) {
        (false, _) => "Nothing is frozen",
        (true, true) => "Would resume deletion and jobs",
        (true, false) => {
            cluster.app.control(|controller| controller.unfreeze()).await?;
            "Resumed deletion and jobs"
        }
    };
    Ok(Json(json!({"status": status, "changed": frozen, "dryRun": dry_run})))
}

/// Holds the response to a change until the archive has it, so that it survives the loss of every node.
pub async fn await_archive(State(context): State<Arc<ClusterContext>>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    if request.method().is_safe() || path == "/sql" || (path.starts_with("/tables/") && path.ends_with("/rows")) {
        return next.run(request).await;
    }
    let before = context.state().applied_index();
    let response = next.run(request).await;
    let after = context.state().applied_index();
    if after > before
        && response.status().is_success()
        && let Some(error) = context.archiver().flush(after).await.and_then(|status| status.error)
    {
        tracing::warn!(%error, "a change is committed, but not archived yet");
    }
    response
}
