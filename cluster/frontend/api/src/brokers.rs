//! Which brokers serve a table, in both shapes that clients ask for.

use super::extract::{Path, Query, Tables};
use super::parameters::{TypeParameter, database, in_database};
use super::{ApiError, AppState};
use crate::cluster::directory::Directory;
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use cluster_broker::database::contains;
use cluster_catalog::topology::Node;
use cluster_types::NodeRole;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use utoipa::IntoParams;

tokio::task_local! {
    static LIST_OFFLINE: ();
}

/// Applies `?state=OFFLINE` to a request. The handlers' public signatures have no place for it.
pub(crate) async fn listing_offline<T>(request: impl Future<Output = T>) -> T {
    LIST_OFFLINE.scope((), request).await
}

type Shape = fn(&Node) -> Value;

fn broker(node: &Node) -> Value {
    json!({"instanceName": id(node), "host": node.address.ip.to_string(), "port": node.broker_port})
}

fn id(node: &Node) -> Value {
    node.instance_name(NodeRole::Broker).into()
}

fn list(directory: &Directory, mut nodes: Vec<&Node>, shape: Shape) -> Value {
    let online = LIST_OFFLINE.try_with(|()| ()).is_err();
    nodes.retain(|node| (node.up && node.enabled && !directory.state.topology().is_claimed(node.id)) == online);
    nodes.sort_by_key(|node| (node.address.ip, node.broker_port));
    nodes.dedup();
    nodes.into_iter().map(shape).collect()
}

fn of_tables(app: &AppState, tables: &Tables, shape: Shape) -> Value {
    let directory = Directory::of(app);
    list(&directory, tables.0.iter().flat_map(|table| directory.of_table(table, NodeRole::Broker)).collect(), shape)
}

fn of_tenant(app: &AppState, tenant: &str, shape: Shape) -> Result<Json<Value>, ApiError> {
    let directory = Directory::of(app);
    directory.require_tenant(tenant)?;
    Ok(Json(list(&directory, directory.of_tenant(tenant, NodeRole::Broker), shape)))
}

fn by_tenant(app: &AppState, shape: Shape) -> Value {
    let directory = Directory::of(app);
    let tenants = directory.tenants(NodeRole::Broker).into_iter();
    tenants.map(|tenant| (tenant, list(&directory, directory.of_tenant(tenant, NodeRole::Broker), shape))).collect()
}

/// Clients look a table up by its raw name or with its type.
fn by_table(app: &AppState, headers: &HeaderMap, shape: Shape) -> Map<String, Value> {
    let wanted = database(headers);
    let directory = Directory::of(app);
    let tables = directory.state.tables().filter(|table| table.enabled);
    let mut brokers: BTreeMap<String, Vec<&Node>> = BTreeMap::new();
    for table in tables.filter(|table| wanted.is_none_or(|wanted| contains(wanted, &table.name))) {
        let nodes = directory.of_table(table, NodeRole::Broker);
        brokers.entry(table.raw_name()).or_default().extend(&nodes);
        brokers.insert(table.name.clone(), nodes);
    }
    brokers.into_iter().map(|(name, nodes)| (name, list(&directory, nodes, shape))).collect()
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TablesParameter {
    /// Only these, comma-separated; all where it is left out
    tables: Option<String>,
}

/// Live brokers by table
#[utoipa::path(get, path = "/tables/livebrokers", tag = "Table", params(TablesParameter),
    responses((status = 200, description = "`{table: [{\"host\", \"port\", \"instanceName\"}]}`")))]
pub async fn live(
    State(app): State<AppState>,
    Query(parameter): Query<TablesParameter>,
    headers: HeaderMap,
) -> Json<Value> {
    let mut map = by_table(&app, &headers, broker);
    if let Some(tables) = parameter.tables.filter(|tables| !tables.is_empty()) {
        let wanted: Vec<String> =
            tables.split(',').filter_map(|name| in_database(name.trim(), &headers).ok()).collect();
        map.retain(|name, _| wanted.contains(name));
    }
    Json(Value::Object(map))
}

/// Live brokers of a table
#[utoipa::path(get, path = "/tables/{tableName}/livebrokers", tag = "Table", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "ids"), (status = 404, description = "no such table")))]
pub async fn live_of_table(State(app): State<AppState>, tables: Tables) -> Json<Value> {
    Json(of_tables(&app, &tables, id))
}

/// Brokers by tenant and by table
#[utoipa::path(get, path = "/v2/brokers", tag = "Broker", responses((status = 200, description = "`{\"tenants\", \"tables\"}`")))]
pub async fn v2_all(State(app): State<AppState>, headers: HeaderMap) -> Json<Value> {
    Json(json!({"tenants": by_tenant(&app, broker), "tables": by_table(&app, &headers, broker)}))
}

/// Brokers by table
#[utoipa::path(get, path = "/v2/brokers/tables", tag = "Broker",
    responses((status = 200, description = "`{table: [{\"host\", \"port\", \"instanceName\"}]}`")))]
pub async fn v2_tables(State(app): State<AppState>, headers: HeaderMap) -> Json<Value> {
    Json(Value::Object(by_table(&app, &headers, broker)))
}

/// Brokers of a table
#[utoipa::path(get, path = "/v2/brokers/tables/{tableName}", tag = "Broker", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "brokers"), (status = 404, description = "no such table")))]
pub async fn v2_table(State(app): State<AppState>, tables: Tables) -> Json<Value> {
    Json(of_tables(&app, &tables, broker))
}

/// Brokers by tenant
#[utoipa::path(get, path = "/v2/brokers/tenants", tag = "Broker", responses((status = 200, description = "`{tenant: [broker]}`")))]
pub async fn v2_tenants(State(app): State<AppState>) -> Json<Value> {
    Json(by_tenant(&app, broker))
}

/// Brokers of a tenant
#[utoipa::path(get, path = "/v2/brokers/tenants/{tenantName}", tag = "Broker", params(("tenantName" = String, Path)),
    responses((status = 200, description = "brokers"), (status = 404, description = "no such tenant")))]
pub async fn v2_tenant(State(app): State<AppState>, Path(tenant): Path<String>) -> Result<Json<Value>, ApiError> {
    of_tenant(&app, &tenant, broker)
}

pub fn check_tenant(tenant: &str) -> Result<(), ApiError> {
    if tenant == "DefaultTenant" {
        Ok(())
    } else {
        Err(ApiError::not_found(format!("tenant `{tenant}` does not exist")))
    }
}

/// Ids of brokers by tenant and by table
#[utoipa::path(get, path = "/brokers", tag = "Broker", responses((status = 200, description = "`{\"tenants\", \"tables\"}`")))]
pub async fn all(State(app): State<AppState>, headers: HeaderMap) -> Json<Value> {
    Json(json!({"tenants": by_tenant(&app, id), "tables": by_table(&app, &headers, id)}))
}

/// Ids of brokers by table
#[utoipa::path(get, path = "/brokers/tables", tag = "Broker", responses((status = 200, description = "`{table: [id]}`")))]
pub async fn tables(State(app): State<AppState>, headers: HeaderMap) -> Json<Value> {
    Json(Value::Object(by_table(&app, &headers, id)))
}

/// Ids of the brokers of a table
#[utoipa::path(get, path = "/brokers/tables/{tableName}", tag = "Broker", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "ids"), (status = 404, description = "no such table")))]
pub async fn table(State(app): State<AppState>, tables: Tables) -> Json<Value> {
    Json(of_tables(&app, &tables, id))
}

/// Ids of brokers by tenant
#[utoipa::path(get, path = "/brokers/tenants", tag = "Broker", responses((status = 200, description = "`{tenant: [id]}`")))]
pub async fn tenants(State(app): State<AppState>) -> Json<Value> {
    Json(by_tenant(&app, id))
}

/// Ids of the brokers of a tenant
#[utoipa::path(get, path = "/brokers/tenants/{tenantName}", tag = "Broker", params(("tenantName" = String, Path)),
    responses((status = 200, description = "ids"), (status = 404, description = "no such tenant")))]
pub async fn tenant(State(app): State<AppState>, Path(tenant): Path<String>) -> Result<Json<Value>, ApiError> {
    of_tenant(&app, &tenant, id)
}
