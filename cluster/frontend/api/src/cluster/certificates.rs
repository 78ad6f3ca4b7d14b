//! Shows and rotates the certificates of the nodes.

use super::context::Cluster;
use crate::ApiError;
use crate::extract::Query;
use axum::http::StatusCode;
use axum::{Extension, Json};
use cluster_controller::certificates::{Certificates, Step};
use cluster_controller::join::JoinService;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::IntoParams;

type Service = Option<Extension<Arc<JoinService>>>;

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct Parameters {
    /// `nodes` for the node certificates; `prepare`, `activate` and `retire`, in this order, for the CA
    #[param(value_type = String)]
    step: Step,
    /// Run the checks and change nothing
    dry_run: Option<bool>,
}

/// Each node's certificate, and the CAs that clients must trust
#[utoipa::path(get, path = "/cluster/certificates", tag = "Cluster", responses(
    (status = 200, description = "`{\"phase\", \"version\", \"converged\", \"caBundle\", \"nodes\"}`"),
    (status = 409, description = "the node has no cluster ports")))]
pub(super) async fn show(cluster: Cluster, service: Service) -> Result<Json<Certificates>, ApiError> {
    let service = require(service)?;
    Ok(Json(cluster.context.certificates(&cluster.context.state(), &service).await))
}

/// Take one step of a rotation; it is complete when `GET /cluster/certificates` reports `converged`
#[utoipa::path(post, path = "/cluster/certificates/rotate", tag = "Cluster", params(Parameters), responses(
    (status = 200, description = "`{\"changed\", \"dryRun\"}`"),
    (status = 409, description = "the previous step is incomplete, or the node has no cluster ports")))]
pub(super) async fn rotate(
    cluster: Cluster,
    service: Service,
    Query(parameters): Query<Parameters>,
) -> Result<Json<Value>, ApiError> {
    let dry_run = parameters.dry_run == Some(true);
    let changed = cluster.context.rotate(require(service)?, parameters.step, dry_run).await?;
    Ok(Json(json!({"changed": changed, "dryRun": dry_run})))
}

fn require(service: Service) -> Result<Arc<JoinService>, ApiError> {
    let message = "a node without cluster flags signs itself a new certificate at each start; see --zone and --secure";
    service.map(|service| service.0).ok_or_else(|| ApiError::new(StatusCode::CONFLICT, message))
}
