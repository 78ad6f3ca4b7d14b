//! Ends an upgrade.

use super::context::{Cluster, ClusterContext};
use crate::ApiError;
use crate::extract::Query;
use axum::Json;
use axum::http::StatusCode;
use cluster_catalog::state::LEVEL_MAX;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct Parameters {
    /// Run the checks and change nothing
    pub dry_run: Option<bool>,
}

/// The feature level, and the version of each node
#[utoipa::path(get, path = "/cluster/versions", tag = "Cluster",
    responses((status = 200, description = "`{\"featureLevel\", \"canFinalize\", \"nodes\"}`")))]
pub(super) async fn versions(cluster: Cluster) -> Json<Value> {
    let (nodes, level) = (cluster.context.versions().await, cluster.context.state().feature_level());
    let can_finalize = level < LEVEL_MAX && nodes.iter().all(|node| node.is_upgraded());
    Json(json!({"featureLevel": level, "canFinalize": can_finalize, "nodes": nodes}))
}

/// Raise the feature level to the newest; older versions cannot run afterwards
#[utoipa::path(post, path = "/cluster/finalize", tag = "Cluster", params(Parameters),
    responses((status = 200, description = "`{\"status\", \"previousLevel\", \"featureLevel\", \"dryRun\"}`"),
    (status = 409, description = "a node is down or not upgraded")))]
pub(super) async fn finalize(cluster: Cluster, Query(parameters): Query<Parameters>) -> Result<Json<Value>, ApiError> {
    let behind = cluster.context.versions().await.into_iter().filter(|node| !node.is_upgraded());
    let behind = behind.map(|node| node.instance).collect::<Vec<_>>().join(", ");
    if !behind.is_empty() {
        let message = format!("down or not upgraded: {behind}; start, upgrade or remove them, then finalize again");
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    let (previous, dry_run) = (cluster.context.state().feature_level(), parameters.dry_run == Some(true));
    let status = if previous == LEVEL_MAX {
        format!("Already at feature level {LEVEL_MAX}")
    } else if dry_run {
        format!("Would raise the feature level from {previous} to {LEVEL_MAX}")
    } else {
        cluster.blocking(ClusterContext::finalize).await?;
        format!("Raised the feature level from {previous} to {LEVEL_MAX}")
    };
    Ok(Json(json!({"status": status, "previousLevel": previous, "featureLevel": LEVEL_MAX, "dryRun": dry_run})))
}
