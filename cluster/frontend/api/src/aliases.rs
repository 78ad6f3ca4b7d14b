//! Routes that Pinot tells apart, and that mean the same in Gamay.

use crate::extract::{Path, Tables};
use crate::parameters::TypeParameter;
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::{RawQuery, Request, State};
use axum::http::HeaderMap;
use serde_json::{Value, json};

type Response = Result<Json<Value>, ApiError>;

/// The same as `/tables/{tableName}/metadata`
#[utoipa::path(get, path = "/tables/{tableName}/aggregateMetadata", tag = "Table",
    params(("tableName" = String, Path), TypeParameter, ("columns" = Option<String>, Query, description = "* or a name; may be repeated")),
    responses((status = 200, description = "metadata"), (status = 404, description = "no such table")))]
pub(crate) async fn aggregate_metadata(app: State<AppState>, tables: Tables, query: RawQuery) -> Response {
    crate::table_metadata::metadata(app, tables, query).await
}

/// The documents as they would be stored; `tunerConfigs` are reported as unused
#[utoipa::path(post, path = "/tableConfigs/tune", tag = "Table", request_body = Value,
    responses((status = 200, description = "as for /tableConfigs/validate")))]
pub(crate) async fn tune(app: State<AppState>, request: Request) -> Response {
    crate::table_configs::validate(app, request).await
}

/// The routing table. No segment is optional, because one becomes visible only after it is loaded
#[utoipa::path(get, path = "/debug/routingTableWithOptionalSegments/{tableName}", tag = "Routing", params(("tableName" = String, Path)),
    responses((status = 200, description = "`{table: {server: {segments, optionalSegments}}}`"), (status = 404, description = "no such table")))]
pub(crate) async fn routing_table(app: State<AppState>, name: Path<String>, headers: HeaderMap) -> Response {
    let Json(mut tables) = crate::routing::table_in_database(app, name, headers).await?;
    for (_, route) in
        tables.as_object_mut().into_iter().flatten().filter_map(|(_, table)| table.as_object_mut()).flatten()
    {
        *route = json!({"segments": route.take(), "optionalSegments": []});
    }
    Ok(Json(tables))
}
