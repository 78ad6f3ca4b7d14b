//! What a broker knows of routes: read by Trino and Spark.

use super::extract::Path;
use super::parameters::{database, in_database, pairs};
use super::{ApiError, AppState};
use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use cluster_broker::has_connector_routing;
use cluster_broker::request::QueryRequest;
use cluster_broker::time_boundary::{NO_BOUNDARY, TimeBoundary};
use cluster_controller::tables::no_table;
use cluster_sql::SqlError;
use cluster_types::{ErrorCode, TableName};
use serde_json::{Value, json};

/// Which server a broker asks for which segments of a table
#[utoipa::path(get, path = "/debug/routingTable/{tableName}", tag = "Routing", params(("tableName" = String, Path)),
    responses((status = 200, description = "`{\"t_OFFLINE\": {\"Server_h_p\": [segment]}}`"), (status = 404, description = "no such table")))]
pub(crate) async fn table_in_database(
    app: State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    table(app, Path(in_database(&name, &headers)?)).await
}

/// The same for a fully qualified table name.
pub async fn table(State(app): State<AppState>, Path(name): Path<String>) -> Result<Json<Value>, ApiError> {
    let routes = crate::auth::broker(&app).connector_routes(&name).await.map_err(route_error)?;
    if routes.is_empty() {
        return Err(no_table(app.broker.view().state(), &name).into());
    }
    Ok(Json(json!(routes)))
}

fn route_error(error: SqlError) -> ApiError {
    let status = match error.code {
        ErrorCode::AccessDenied => StatusCode::FORBIDDEN,
        ErrorCode::TableDoesNotExist => StatusCode::NOT_FOUND,
        ErrorCode::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
        ErrorCode::BrokerSegmentUnavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    };
    ApiError::new(status, error.to_string())
}

/// Which server a broker asks for which segments for a query
#[utoipa::path(get, path = "/debug/routingTable/sql", tag = "Routing", params(("query" = String, Query)),
    responses((status = 200, description = "as for a table; with gamay.routing.connectors, `{server: [split]}`"),
        (status = 404, description = "no such table")))]
pub(crate) async fn sql_in_database(
    State(app): State<AppState>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let sql = pairs(query.as_deref()).into_iter().find(|(key, _)| key == "query").map(|(_, value)| value);
    let sql = sql.ok_or_else(|| ApiError::bad_request("the request has no parameter `query`"))?;
    let query = QueryRequest { sql: sql.into(), ..QueryRequest::default() };
    let (broker, database) = (crate::auth::broker(&app), database(&headers).map(str::to_owned));
    if has_connector_routing(app.controller.state().configs()) {
        let route = broker.connector_query_route(query, database).await.map_err(route_error)?;
        return Ok(Json(json!(route)));
    }
    let routes = broker.query_routes(query, database).await.map_err(|e| ApiError::bad_request(e.to_string()))?;
    Ok(Json(json!(routes)))
}

/// Liveness, requests in flight and average latency of each server, as this broker sees them
#[utoipa::path(get, path = "/debug/serverRoutingStats", tag = "Routing",
    responses((status = 200, description = "`{server: {live, numInFlightRequests, latencyMs}}`")))]
pub async fn server_stats(State(app): State<AppState>) -> Json<Value> {
    Json(json!(app.broker.server_routing_stats()))
}

/// This broker's share of a table's query quota
#[utoipa::path(get, path = "/debug/tables/queryQuota/{tableName}", tag = "Routing", params(("tableName" = String, Path)),
    responses((status = 200, description = "queries per second; 0 without a quota"), (status = 404, description = "no such table")))]
pub async fn query_quota(
    State(app): State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<f64>, ApiError> {
    let name = in_database(&name, &headers)?;
    let view = app.broker.view();
    let table = view.table_named(&name).ok_or_else(|| no_table(view.state(), &name))?.table();
    let share = table.config().ok().and_then(|config| cluster_broker::quota::broker_share(view.state(), config));
    Ok(Json(share.unwrap_or(0.0)))
}

/// The same without a `Database` header.
pub async fn sql(app: State<AppState>, query: RawQuery) -> Result<Json<Value>, ApiError> {
    sql_in_database(app, query, HeaderMap::new()).await
}

/// Up to which time a hybrid table is asked offline; 404 for a table that is not hybrid
#[utoipa::path(get, path = "/debug/timeBoundary/{tableName}", tag = "Routing", params(("tableName" = String, Path)),
    responses((status = 200, description = "`{timeColumn, timeValue}`"), (status = 404, description = "the table has no time boundary")))]
pub(crate) async fn time_boundary_in_database(
    app: State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let (name, state) = (in_database(&name, &headers)?, app.controller.state());
    let raw = TableName::parse(&name).map_or_else(|_| name.clone(), |name| name.raw());
    let halves = state.resolve(&raw);
    let [offline, realtime] = halves[..] else {
        // Only names from the catalog are kept, which bounds their number.
        if let Some(half) = halves.first() {
            app.broker.note_missing_boundary(&half.raw_name());
        } else if state.schema(&raw).is_some() {
            app.broker.note_missing_boundary(&raw);
        }
        return Err(time_boundary(app, Path(name)).await);
    };
    let boundary = TimeBoundary::of(&state, offline, realtime).filter(|boundary| boundary.text() != NO_BOUNDARY);
    if boundary.is_none()
        && state.resolve(&name).len() == 2
        && has_connector_routing(state.configs())
        && let Some(column) = halves.iter().find_map(|of| of.config().ok()?.segments_config.time_column_name.as_deref())
    {
        return Ok(Json(json!({"timeColumn": column, "timeValue": NO_BOUNDARY})));
    }
    let boundary = boundary.ok_or_else(|| {
        ApiError::not_found(format!("table `{raw}` has no time boundary until it has offline segments"))
    })?;
    Ok(Json(json!({"timeColumn": boundary.column(), "timeValue": boundary.text()})))
}

/// The error for a table that is not hybrid.
pub async fn time_boundary(State(app): State<AppState>, Path(name): Path<String>) -> ApiError {
    let state = app.controller.state();
    if state.resolve(&name).is_empty() {
        return no_table(&state, &name).into();
    }
    ApiError::not_found(format!("table `{name}` is not hybrid and has no time boundary"))
}
