//! `GET /tables` with its filters and sort orders.

use crate::extract::Query;
use crate::parameters::{database, flag, parse_type};
use crate::request_check::IGNORED_PARAMETERS;
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue};
use cluster_broker::database::contains;
use cluster_catalog::Table;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListParameters {
    /// OFFLINE, REALTIME or DIMENSION
    #[serde(rename = "type")]
    table_type: Option<String>,
    /// Only tables whose config has this task type
    task_type: Option<String>,
    /// name (default) or creationTime
    sort_type: Option<String>,
    /// false sorts in descending order
    sort_asc: Option<String>,
}

/// Table names; with their type suffix when filtered or sorted by time
#[utoipa::path(get, path = "/tables", tag = "Table", params(ListParameters),
    responses((status = 200, description = "`{\"tables\": [...]}`")))]
pub(crate) async fn list(
    State(app): State<AppState>,
    Query(parameters): Query<ListParameters>,
    headers: HeaderMap,
) -> Result<(HeaderMap, Json<Value>), ApiError> {
    let dimension = parameters.table_type.as_deref().is_some_and(|text| text.eq_ignore_ascii_case("dimension"));
    let table_type = parse_type(parameters.table_type.as_deref().filter(|_| !dimension))?;
    let task = parameters.task_type.as_deref().filter(|task| !task.is_empty());
    let sort = parameters.sort_type.unwrap_or_default().to_ascii_lowercase();
    let by_creation = sort == "creationtime";
    let mut report = HeaderMap::new();
    // Pinot also sorts by lastModifiedTime, which the catalog does not record.
    if !by_creation && !matches!(sort.as_str(), "" | "name") {
        report.insert(IGNORED_PARAMETERS, HeaderValue::from_static("sortType"));
    }
    let with_suffix = dimension || table_type.is_some() || task.is_some() || by_creation;
    let state = app.controller.state();
    let mut names: Vec<String> = state
        .tables()
        .filter(|table| database(&headers).is_none_or(|database| contains(database, &table.name)))
        .filter(|table| table_type.is_none_or(|wanted| table.table_type() == wanted))
        .filter(|table| !dimension || table.config().is_ok_and(|config| config.is_dim_table == Some(true)))
        .filter(|table| task.is_none_or(|task| has_task(table, task)))
        .map(|table| if with_suffix { table.name.clone() } else { table.raw_name() })
        .collect();
    if !by_creation {
        names.sort();
        names.dedup();
    }
    if !flag("sortAsc", parameters.sort_asc.as_deref(), true)? {
        names.reverse();
    }
    Ok((report, Json(json!({"tables": names}))))
}

fn has_task(table: &Table, task: &str) -> bool {
    let tasks = table.config().ok().and_then(|config| config.other.get("task"));
    tasks.is_some_and(|tasks| tasks["taskTypeConfigsMap"].get(task).is_some())
}
