//! The nodes as Pinot's instances, tenants, databases and cluster.

use super::extract::{Parameters, Path};
use super::{ApiError, AppState};
use crate::cluster::directory::{Directory, Instance, names};
use axum::Json;
use axum::extract::State;
use cluster_types::{NodeRole, TableName};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// All instances
#[utoipa::path(get, path = "/instances", tag = "Instance",
    params(("tag" = Option<String>, Query, description = "Only instances with this tag")),
    responses((status = 200, description = "`{\"instances\": [...]}`")))]
pub(crate) async fn list_by_tag(app: State<AppState>, parameters: Parameters) -> Result<Json<Value>, ApiError> {
    let Some(tag) = parameters.one("tag")?.filter(|tag| !tag.is_empty()) else { return Ok(list(app).await) };
    Ok(matching(&app, |instance| instance.tags().contains(&tag)))
}

fn matching(app: &AppState, keep: impl Fn(&Instance<'_>) -> bool) -> Json<Value> {
    let names: BTreeSet<String> = Directory::of(app).instances().filter(keep).map(Instance::name).collect();
    Json(json!({"instances": names}))
}

/// The same without a filter.
pub async fn list(State(app): State<AppState>) -> Json<Value> {
    matching(&app, |_| true)
}

/// Instances that answer
#[utoipa::path(get, path = "/liveinstances", tag = "Instance", responses((status = 200, description = "`{\"instances\": [...]}`")))]
pub async fn live(state: State<AppState>) -> Json<Value> {
    matching(&state, |instance| instance.node.up)
}

/// One instance
#[utoipa::path(get, path = "/instances/{instanceName}", tag = "Instance", params(("instanceName" = String, Path)),
    responses((status = 200, description = "the instance"), (status = 404, description = "no such instance")))]
pub async fn get(State(app): State<AppState>, Path(name): Path<String>) -> Result<Json<Value>, ApiError> {
    let directory = Directory::of(&app);
    let instance = directory.instance(&name)?;
    let node = instance.node;
    let serves_scans = instance.role == NodeRole::Server && node.up;
    let grpc_port = if serves_scans { app.broker.scan_port(node.id).await } else { None };
    Ok(Json(json!({
        "instanceName": instance.name(),
        "hostName": node.address.ip.to_string(),
        "enabled": node.enabled,
        "port": node.port(instance.role).to_string(),
        "tags": instance.tags(),
        "nodeId": node.id,
        "zone": node.zone,
        "hostId": node.host_id,
        "sku": node.sku,
        "weight": node.weight,
        "pools": Some(instance.pools()).filter(|pools| !pools.is_empty()),
        "grpcPort": grpc_port.map_or(-1, i32::from),
        "adminPort": -1,
        "queryServicePort": -1,
        "queryMailboxPort": -1,
        "systemResourceInfo": null,
    })))
}

/// All tenants
#[utoipa::path(get, path = "/tenants", tag = "Tenant", responses((status = 200, description = "names by role")))]
pub(crate) async fn tenants_of_cluster(State(app): State<AppState>) -> Json<Value> {
    let directory = Directory::of(&app);
    let [servers, brokers] = [NodeRole::Server, NodeRole::Broker].map(|role| directory.tenants(role));
    Json(json!({"SERVER_TENANTS": servers, "BROKER_TENANTS": brokers}))
}

/// The tenants of a node without a cluster.
pub async fn tenants() -> Json<Value> {
    Json(json!({"SERVER_TENANTS": ["DefaultTenant"], "BROKER_TENANTS": ["DefaultTenant"]}))
}

/// The instances of a tenant
#[utoipa::path(get, path = "/tenants/{tenantName}", tag = "Tenant", params(("tenantName" = String, Path)),
    responses((status = 200, description = "`{\"ServerInstances\", \"BrokerInstances\"}`"), (status = 404, description = "no such tenant")))]
pub async fn tenant(State(app): State<AppState>, Path(tenant): Path<String>) -> Result<Json<Value>, ApiError> {
    let directory = Directory::of(&app);
    directory.require_tenant(&tenant)?;
    Ok(Json(json!({
        "tenantName": tenant,
        "ServerInstances": names(directory.of_tenant(&tenant, NodeRole::Server), NodeRole::Server),
        "BrokerInstances": names(directory.of_tenant(&tenant, NodeRole::Broker), NodeRole::Broker),
    })))
}

/// The tables of a tenant
#[utoipa::path(get, path = "/tenants/{tenantName}/tables", tag = "Tenant", params(("tenantName" = String, Path)),
    responses((status = 200, description = "`{\"tables\": [...]}`"), (status = 404, description = "no such tenant")))]
pub async fn tenant_tables(State(app): State<AppState>, Path(tenant): Path<String>) -> Result<Json<Value>, ApiError> {
    let directory = Directory::of(&app);
    directory.require_tenant(&tenant)?;
    let tables = directory.state.tables().filter(|table| directory.server_tenant(table) == tenant);
    let names: BTreeSet<String> = tables.map(|table| table.name.clone()).collect();
    Ok(Json(json!({"tables": names})))
}

/// All databases
#[utoipa::path(get, path = "/databases", tag = "Database", responses((status = 200, description = "names")))]
pub async fn databases(State(app): State<AppState>) -> Json<BTreeSet<String>> {
    let state = app.controller.state();
    let named =
        state.tables().filter_map(|table| TableName::parse(&table.name).ok()).map(|name| name.database().to_owned());
    Json(named.chain(["default".to_owned()]).collect())
}

/// The cluster's name
#[utoipa::path(get, path = "/cluster/info", tag = "Cluster", responses((status = 200, description = "`{\"clusterName\"}`")))]
pub async fn cluster_info(State(app): State<AppState>) -> Json<Value> {
    let (id, dialect) = (app.controller.state().cluster().to_string(), app.controller.dialect().name());
    Json(json!({"clusterName": "gamay", "clusterId": id, "dialect": dialect}))
}
