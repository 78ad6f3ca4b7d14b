//! Creates, grows and deletes tenants by tagging nodes.

use super::context::Cluster;
use super::directory::Directory;
use crate::extract::{Path, Query};
use crate::{ApiError, receive};
use axum::Json;
use axum::extract::Request;
use cluster_placement::tenants::parse_tag;
use cluster_types::NodeRole;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use utoipa::IntoParams;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Tenant {
    tenant_role: String,
    tenant_name: String,
    #[serde(default)]
    number_of_instances: u16,
    #[serde(default)]
    offline_instances: u16,
    #[serde(default)]
    realtime_instances: u16,
    /// Adds only instances of this hardware type.
    sku: Option<String>,
}

pub(super) fn parse_role(text: &str) -> Result<NodeRole, ApiError> {
    let role = text.parse().ok().filter(|role| matches!(role, NodeRole::Broker | NodeRole::Server));
    role.ok_or_else(|| ApiError::bad_request(format!("a tenant's role must be BROKER or SERVER, not `{text}`")))
}

/// Create a tenant from untagged instances
#[utoipa::path(post, path = "/tenants", tag = "Tenant", request_body = Value,
    responses((status = 200, description = "created"), (status = 400, description = "too few untagged instances")))]
pub(super) async fn create(cluster: Cluster, request: Request) -> Result<Json<Value>, ApiError> {
    update(cluster, request).await
}

/// Grow a tenant with untagged instances
#[utoipa::path(put, path = "/tenants", tag = "Tenant", request_body = Value,
    responses((status = 200, description = "updated"), (status = 400, description = "too few untagged instances")))]
pub(super) async fn update(cluster: Cluster, request: Request) -> Result<Json<Value>, ApiError> {
    let tenant: Tenant = receive::json(request, cluster.app.limits.document).await?;
    let (role, name) = (parse_role(&tenant.tenant_role)?, tenant.tenant_name);
    if name.is_empty() || name.contains(|c: char| c == ',' || c.is_whitespace()) {
        return Err(ApiError::bad_request("tenantName must not be empty or contain commas or spaces"));
    }
    let tag = |suffix: &str, count: u16| (format!("{name}_{suffix}"), usize::from(count));
    let tags = match role {
        NodeRole::Broker => vec![tag("BROKER", tenant.number_of_instances)],
        _ => vec![tag("OFFLINE", tenant.offline_instances), tag("REALTIME", tenant.realtime_instances)],
    };
    let sum: usize = tags.iter().map(|(_, count)| count).sum();
    let total = if tenant.number_of_instances == 0 { sum } else { tenant.number_of_instances.into() };
    if !(1..=sum).contains(&total) || tags.iter().any(|(_, count)| *count > total) {
        return Err(ApiError::bad_request(
            "numberOfInstances must be at least 1, and for servers between the larger of offlineInstances and \
             realtimeInstances and their sum",
        ));
    }
    cluster.blocking(move |context| context.grow_tenant(role, total, &tags, tenant.sku.as_deref())).await?;
    Ok(Json(json!({"status": format!("Updated {role} tenant {name}")})))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct RoleParameter {
    /// BROKER or SERVER
    #[serde(rename = "type")]
    role: String,
}

/// Delete a tenant that no table uses
#[utoipa::path(delete, path = "/tenants/{tenantName}", tag = "Tenant", params(("tenantName" = String, Path), RoleParameter),
    responses((status = 200, description = "its instances are untagged"), (status = 404, description = "no such tenant")))]
pub(super) async fn delete(
    cluster: Cluster,
    Path(name): Path<String>,
    Query(parameter): Query<RoleParameter>,
) -> Result<Json<Value>, ApiError> {
    let (role, mut changes) = (parse_role(&parameter.role)?, BTreeMap::new());
    for node in Directory::of(&cluster.app).of_tenant(&name, role) {
        changes
            .insert(node.id, node.tags.iter().filter(|tag| parse_tag(tag) != Some((&name, role))).cloned().collect());
    }
    if changes.is_empty() {
        return Err(ApiError::not_found(format!("{role} tenant `{name}` does not exist")));
    }
    cluster.blocking(move |context| context.set_tags(changes)).await?;
    Ok(Json(json!({"status": format!("Deleted {role} tenant {name}")})))
}
