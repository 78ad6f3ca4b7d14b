//! Lists, runs and inspects the periodic tasks of the lead controllers.

use super::context::Cluster;
use crate::ApiError;
use crate::extract::Query;
use crate::parameters::{database, in_database, parse_type};
use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use cluster_controller::coordinator::PeriodicTask;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

/// Names of the periodic tasks
#[utoipa::path(get, path = "/periodictask/names", tag = "PeriodicTask", responses((status = 200, description = "names")))]
pub(super) async fn names() -> Json<&'static [PeriodicTask]> {
    Json(PeriodicTask::ALL)
}

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct RunParameters {
    /// One of /periodictask/names
    taskname: String,
    /// Only this table
    table_name: Option<String>,
    /// OFFLINE or REALTIME
    #[serde(rename = "type")]
    table_type: Option<String>,
}

/// Run a periodic task on the lead controllers and wait for it
#[utoipa::path(post, path = "/periodictask/run", tag = "PeriodicTask", params(RunParameters),
    responses((status = 200, description = "`{\"succeeded\", \"runs\"}`"), (status = 404, description = "no such task or table")))]
pub(super) async fn run(
    cluster: Cluster,
    Query(parameters): Query<RunParameters>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let name = &parameters.taskname;
    let task: PeriodicTask = serde_json::from_value(json!(name))
        .map_err(|_| ApiError::not_found(format!("there is no task `{name}`; GET /periodictask/names lists them")))?;
    let tables = selected_tables(&cluster, &parameters, &headers)?;
    if tables.is_some() && !task.is_per_table() {
        return Err(ApiError::bad_request(format!(
            "{name} runs for the whole cluster; name no table, type or database"
        )));
    }
    let request = cluster.app.controller.next_operation();
    tracing::info!(%request, ?task, "running a periodic task on request");
    let runs = cluster.context.run_task(task, tables.as_deref()).await;
    let succeeded = runs.iter().all(|run| run.succeeded);
    Ok(Json(
        json!({"Log Request Id": request, "Controllers notified": !runs.is_empty(), "succeeded": succeeded, "runs": runs}),
    ))
}

/// The same as POST, for Pinot's clients
#[utoipa::path(get, path = "/periodictask/run", tag = "PeriodicTask", params(RunParameters),
    responses((status = 200, description = "`{\"succeeded\", \"runs\"}`"), (status = 404, description = "no such task or table")))]
pub(super) async fn run_get(
    cluster: Cluster,
    parameters: Query<RunParameters>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    // This GET changes data, and any page can make a browser send a GET.
    if headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none") {
        return Err(ApiError::new(StatusCode::FORBIDDEN, "a page of another site may not run tasks"));
    }
    run(cluster, parameters, headers).await
}

fn selected_tables(
    cluster: &Cluster,
    parameters: &RunParameters,
    headers: &HeaderMap,
) -> Result<Option<Vec<String>>, ApiError> {
    let (table_type, database) = (parse_type(parameters.table_type.as_deref())?, database(headers));
    let mut tables = match &parameters.table_name {
        Some(name) => cluster.app.controller.tables_named(&in_database(name, headers)?, table_type)?,
        None if table_type.is_none() && database.is_none() => return Ok(None),
        None => cluster.context.state().tables().cloned().collect(),
    };
    tables.retain(|table| table_type.is_none_or(|wanted| wanted == table.table_type()));
    tables.retain(|table| database.is_none_or(|wanted| cluster_broker::database::contains(wanted, &table.name)));
    Ok(Some(tables.iter().map(|table| table.name.clone()).collect()))
}

/// The latest run of each periodic task for each table
#[utoipa::path(get, path = "/periodictask/status", tag = "PeriodicTask",
    responses((status = 200, description = "`{\"runs\", \"unreachableControllers\"}`")))]
pub(super) async fn status(cluster: Cluster) -> Json<Value> {
    let (runs, unreachable) = cluster.context.latest_runs().await;
    Json(json!({"runs": runs, "unreachableControllers": unreachable}))
}
