//! The queries that run now: listed and cancelled, at the broker and through the controller.

use super::extract::{Path, Query};
use super::parameters::flag;
use super::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use cluster_broker::QueryId;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use utoipa::IntoParams;

/// Running queries by id
#[utoipa::path(get, path = "/queries", tag = "Query", responses((status = 200, description = "`{id: sql}`")))]
pub async fn list(State(app): State<AppState>) -> Json<Value> {
    Json(Value::Object(running(&app)))
}

fn running(app: &AppState) -> Map<String, Value> {
    app.broker.running().list().into_iter().map(|query| (query.id.to_string(), Value::String(query.sql))).collect()
}

/// Running queries by broker and id
#[utoipa::path(get, path = "/queries", tag = "Query", responses((status = 200, description = "`{broker: {id: sql}}`")))]
pub async fn list_by_broker(State(app): State<AppState>) -> Json<Value> {
    Json(json!(app.broker.cluster_queries().await))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CancelParameters {
    /// true: the id is the one that the client gave with the option clientQueryId
    client: Option<String>,
}

/// Cancel a running query
#[utoipa::path(delete, path = "/query/{id}", tag = "Query", params(("id" = String, Path), CancelParameters),
    responses((status = 200, description = "cancelled"), (status = 404, description = "no such query runs")))]
pub async fn cancel(
    State(app): State<AppState>,
    Path(id): Path<String>,
    Query(parameters): Query<CancelParameters>,
) -> Result<String, ApiError> {
    if flag("client", parameters.client.as_deref(), false)? {
        cancel_client_id(&app, None, &id).await
    } else {
        cancel_id(&app, None, &id).await
    }
}

/// Cancel a running query of a broker
#[utoipa::path(delete, path = "/query/{brokerId}/{queryId}", tag = "Query", params(("brokerId" = String, Path), ("queryId" = String, Path)),
    responses((status = 200, description = "cancelled"), (status = 404, description = "no such query runs")))]
pub async fn cancel_at_broker(
    State(app): State<AppState>,
    Path((broker, id)): Path<(String, String)>,
) -> Result<String, ApiError> {
    cancel_id(&app, Some(&broker), &id).await
}

/// Cancel a running query by the id that its client gave
#[utoipa::path(delete, path = "/clientQuery/{clientQueryId}", tag = "Query", params(("clientQueryId" = String, Path)),
    responses((status = 200, description = "cancelled"), (status = 404, description = "no such query runs")))]
pub async fn cancel_client(State(app): State<AppState>, Path(id): Path<String>) -> Result<String, ApiError> {
    cancel_client_id(&app, None, &id).await
}

/// Cancel a running query of a broker by the id that its client gave
#[utoipa::path(delete, path = "/clientQuery/{brokerId}/{clientQueryId}", tag = "Query",
    params(("brokerId" = String, Path), ("clientQueryId" = String, Path)),
    responses((status = 200, description = "cancelled"), (status = 404, description = "no such query runs")))]
pub async fn cancel_client_at_broker(
    State(app): State<AppState>,
    Path((broker, id)): Path<(String, String)>,
) -> Result<String, ApiError> {
    cancel_client_id(&app, Some(&broker), &id).await
}

/// Whether the query was running on the named broker, or on any.
async fn cancel_on(app: &AppState, broker: Option<&str>, id: QueryId) -> Result<bool, ApiError> {
    app.broker.cancel_in_cluster(broker, &id).await.ok_or_else(|| {
        ApiError::not_found(format!("broker `{}` does not exist or did not respond", broker.unwrap_or_default()))
    })
}

async fn cancel_id(app: &AppState, broker: Option<&str>, id: &str) -> Result<String, ApiError> {
    let found = match id.parse() {
        Ok(number) => cancel_on(app, broker, QueryId::Request(number)).await?,
        Err(_) => false,
    };
    if found {
        Ok(format!("Cancelled query: {id}"))
    } else {
        Err(ApiError::not_found(format!("no query with id {id} runs")))
    }
}

async fn cancel_client_id(app: &AppState, broker: Option<&str>, id: &str) -> Result<String, ApiError> {
    let found = cancel_on(app, broker, QueryId::Client(id.to_owned())).await?;
    if found {
        Ok(format!("Cancelled client query: {id}"))
    } else {
        Err(ApiError::not_found(format!("no query with client id {id} runs")))
    }
}
