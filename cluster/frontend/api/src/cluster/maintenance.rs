//! The maintenance gate and decommissioning.

use super::context::Cluster;
use super::jobs::ChangeParameters;
use crate::extract::{Path, Query};
use crate::{ApiError, receive};
use axum::Json;
use axum::extract::Request;
use cluster_catalog::jobs::Transaction;
use cluster_controller::fleet::claims::{self, ClaimResponse};
use cluster_controller::fleet::decommission;
use serde::Deserialize;
use serde_json::{Value, json};

/// Ask which instances may stop, and claim them
#[utoipa::path(post, path = "/maintenance/claims", tag = "Maintenance",
    request_body(content = Object, description = "`{\"instances\", \"reason\", \"ttlSeconds\", \"dryRun\", \"allowDowntime\", \"drain\", \"deploy\"}`"),
    responses((status = 200, description = "`{\"claimId\", \"approved\", \"draining\", \"denied\": [{\"instance\", \"code\", \"reason\"}]}`"),
    (status = 404, description = "no such instance"), (status = 409, description = "a deploy during a migration, or data that cannot move")))]
pub(super) async fn claim(cluster: Cluster, request: Request) -> Result<Json<ClaimResponse>, ApiError> {
    let request = receive::json(request, cluster.app.limits.document).await?;
    Ok(Json(cluster.context.claim(request).await?))
}

/// The claims of operators and jobs
#[utoipa::path(get, path = "/maintenance/claims", tag = "Maintenance", responses((status = 200, description = "`{\"claims\": [...]}`")))]
pub(super) async fn list(cluster: Cluster) -> Result<Json<Value>, ApiError> {
    cluster
        .transact_with_gate(|gate| {
            let all = gate.context().state.topology().claims().map(|claim| claims::describe(&gate, claim));
            Ok((Transaction::default(), json!({"claims": all.collect::<Value>()})))
        })
        .await
}

/// A claim, and which of its instances may stop now
#[utoipa::path(get, path = "/maintenance/claims/{claimId}", tag = "Maintenance", params(("claimId" = String, Path)),
    responses((status = 200, description = "`{\"claimId\", \"expiresAtMs\", \"approved\", \"instances\"}`"), (status = 404, description = "ended or expired")))]
pub(super) async fn show(cluster: Cluster, Path(id): Path<String>) -> Result<Json<Value>, ApiError> {
    cluster
        .transact_with_gate(move |gate| {
            Ok((Transaction::default(), claims::describe(&gate, claims::find(gate.context().state, &id)?)))
        })
        .await
}

#[derive(Default, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ClaimRenewal {
    /// From now. Default 600; at most seven days
    ttl_seconds: Option<u32>,
}

/// Renew a claim
#[utoipa::path(put, path = "/maintenance/claims/{claimId}", tag = "Maintenance", params(("claimId" = String, Path)), request_body = ClaimRenewal,
    responses((status = 200, description = "the claim"), (status = 404, description = "ended or expired"), (status = 409, description = "it belongs to a job")))]
pub(super) async fn renew(cluster: Cluster, Path(id): Path<String>, request: Request) -> Result<Json<Value>, ApiError> {
    let body = receive::whole(request.into_body(), cluster.app.limits.document).await?;
    let renewal = if body.is_empty() { Ok(ClaimRenewal::default()) } else { serde_json::from_slice(&body) };
    let renewal = renewal.map_err(|error| ApiError::bad_request(format!("invalid body: {error}")))?;
    let renewed = cluster
        .transact(move |context| Ok((claims::renew(context.state, &id, renewal.ttl_seconds)?, id.clone())))
        .await?;
    show(cluster, Path(renewed)).await
}

/// End a claim, or return some of its instances to service
#[utoipa::path(delete, path = "/maintenance/claims/{claimId}", tag = "Maintenance", params(("claimId" = String, Path), ChangeParameters),
    responses((status = 200, description = "`{\"claimId\", \"released\"}`"), (status = 404, description = "ended or expired"), (status = 409, description = "it belongs to a job")))]
pub(super) async fn release(
    cluster: Cluster,
    Path(id): Path<String>,
    Query(parameters): Query<ChangeParameters>,
) -> Result<Json<Value>, ApiError> {
    cluster
        .transact(move |context| {
            let (changes, released) = claims::release(context.state, &id, &parameters.instances())?;
            Ok(parameters.respond(changes, json!({"claimId": id, "released": released})))
        })
        .await
}

/// Move all data off instances, shut them down and remove them
#[utoipa::path(post, path = "/maintenance/decommissions", tag = "Maintenance",
    request_body(content = Object, description = "`{\"instances\", \"replacement\", \"dryRun\"}`"),
    responses((status = 200, description = "`{\"jobId\", \"instances\", \"moves\", \"warnings\"}`"),
    (status = 404, description = "no such instance"), (status = 409, description = "impossible; the error names the remedy")))]
pub(super) async fn start_decommission(cluster: Cluster, request: Request) -> Result<Json<Value>, ApiError> {
    let request = receive::json(request, cluster.app.limits.document).await?;
    cluster.transact_with_gate(move |gate| decommission::start(&gate, &request)).await
}
