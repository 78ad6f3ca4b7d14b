//! Tokens with which new nodes join the cluster.

use crate::{ApiError, AppState, receive};
use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use cluster_controller::join::JoinService;
use cluster_types::Roles;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

#[derive(Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct JoinTokenRequest {
    #[schema(value_type = Vec<String>)]
    roles: Roles,
    zone: String,
    /// Default 3,600; at most seven days
    ttl_seconds: Option<u64>,
    #[serde(default)]
    dry_run: bool,
}

/// Create a single-use join token
#[utoipa::path(post, path = "/cluster/joinTokens", tag = "Cluster", request_body = JoinTokenRequest, responses(
    (status = 200, description = "`{\"token\", \"roles\", \"zone\", \"expiresAtMs\"}`"),
    (status = 409, description = "the node has no cluster ports")))]
pub(crate) async fn create(State(app): State<AppState>, request: Request) -> Result<Json<Value>, ApiError> {
    let service = request.extensions().get::<Arc<JoinService>>().cloned();
    let JoinTokenRequest { roles, zone, ttl_seconds, dry_run } = receive::json(request, app.limits.document).await?;
    let service = service.ok_or_else(|| {
        ApiError::new(StatusCode::CONFLICT, "this node accepts no other nodes; restart it with --zone NAME".to_owned())
    })?;
    app.control(move |_| {
        let issued = service.issue(roles, &zone, ttl_seconds.unwrap_or(3600), dry_run);
        issued
            .map(|(token, expires)| Json(json!({"token": token, "roles": roles, "zone": zone, "expiresAtMs": expires})))
    })
    .await
}
