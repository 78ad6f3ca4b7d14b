//! Pinot's query quotas of databases and applications.

use super::context::Cluster;
use crate::extract::{Path, Query};
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use cluster_broker::named_quotas::{NAME_BYTES_MAX, QuotaKind, parse_rate};
use cluster_catalog::records::PutRecord;
use cluster_catalog::{Body, CatalogClient, Command};
use cluster_types::feature_level;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

type Response = Result<Json<Value>, ApiError>;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rate {
    /// For the whole cluster; -1 is no limit. Without it the default applies again
    max_queries_per_second: Option<String>,
}

pub(crate) fn check_rate(key: &str, text: &str) -> Result<(), ApiError> {
    let invalid = || ApiError::bad_request(format!("{key}: `{text}` is not a positive number, or -1 for no limit"));
    parse_rate(text).map(drop).ok_or_else(invalid)
}

async fn set(cluster: &Cluster, kind: QuotaKind, name: String, rate: Rate) -> Response {
    let value = rate.max_queries_per_second;
    value.iter().try_for_each(|text| check_rate("maxQueriesPerSecond", text))?;
    if name.len() > NAME_BYTES_MAX {
        return Err(ApiError::bad_request(format!("a name has at most {NAME_BYTES_MAX} bytes")));
    }
    let status = format!("updated the query quota of {name}");
    let record = PutRecord { namespace: kind.namespace().to_owned(), key: name, value, if_version: None };
    cluster
        .blocking(move |context| {
            let level = context.state().require_level(feature_level::USER_LIMITS, "this quota");
            level.map_err(cluster_catalog::Error::from)?;
            Ok(context.catalog().propose(Command::new(context.catalog().operation(), Body::PutRecord(record)))?)
        })
        .await?;
    Ok(Json(json!({"status": status})))
}

/// The query quota of a database, or the default
#[utoipa::path(get, path = "/databases/{databaseName}/quotas", tag = "Database", params(("databaseName" = String, Path)),
    responses((status = 200, description = "`{\"storage\": null, \"maxQueriesPerSecond\"}`")))]
pub(super) async fn of_database(State(app): State<AppState>, Path(name): Path<String>) -> Json<Value> {
    let rate = QuotaKind::Database.rate(&app.controller.state(), &name);
    Json(json!({"storage": null, "maxQueriesPerSecond": rate.map(|rate| format!("{rate:?}"))}))
}

/// Set the query quota of a database
#[utoipa::path(post, path = "/databases/{databaseName}/quotas", tag = "Database", params(("databaseName" = String, Path), Rate),
    responses((status = 200, description = "set")))]
pub(super) async fn set_database(cluster: Cluster, Path(name): Path<String>, Query(rate): Query<Rate>) -> Response {
    set(&cluster, QuotaKind::Database, name, rate).await
}

/// The query quotas of applications
#[utoipa::path(get, path = "/applicationQuotas", tag = "Query", responses((status = 200, description = "`{name: rate}`")))]
pub(super) async fn of_applications(State(app): State<AppState>) -> Json<Value> {
    let state = app.controller.state();
    let records = state.records(QuotaKind::Application.namespace());
    Json(records.map(|(name, record)| (name, parse_rate(&record.value))).collect())
}

/// The query quota of an application, or the default
#[utoipa::path(get, path = "/applicationQuotas/{appName}", tag = "Query", params(("appName" = String, Path)),
    responses((status = 200, description = "a number, or null")))]
pub(super) async fn of_application(State(app): State<AppState>, Path(name): Path<String>) -> Json<Value> {
    Json(json!(QuotaKind::Application.rate(&app.controller.state(), &name)))
}

/// Set the quota of the queries that have this `applicationName` option
#[utoipa::path(post, path = "/applicationQuotas/{appName}", tag = "Query", params(("appName" = String, Path), Rate),
    responses((status = 200, description = "set")))]
pub(super) async fn set_application(cluster: Cluster, Path(name): Path<String>, Query(rate): Query<Rate>) -> Response {
    set(&cluster, QuotaKind::Application, name, rate).await
}
