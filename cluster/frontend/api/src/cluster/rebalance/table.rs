//! Rebalancing one table.

use super::{Cluster, find, metadata, transact, unreadable};
use crate::ApiError;
use crate::extract::{Parameters, Path, Tables};
use crate::parameters::TypeParameter;
use crate::segment_admin::reload;
use axum::Json;
use cluster_catalog::jobs::Signal;
use cluster_controller::Error;
use cluster_controller::rebalance::status::of_table_job;
use cluster_controller::rebalance::{Options, Previewer, RELOCATION_KIND, TABLE_KIND, TableParams, moving_job};
use cluster_controller::reload_job;
use cluster_placement::rebalance::Goal;
use cluster_types::TableType;
use serde_json::{Map, Value, json};
use utoipa::IntoParams;
use utoipa::openapi::path::{Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::{ObjectBuilder, Type};

const JOB_TYPE: &str = "TABLE_REBALANCE";

/// Declares each option with its explanation and default.
struct OptionParameters;

impl IntoParams for OptionParameters {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let defaults = json!(Options::default());
        let declare = |(name, help): (&str, &str)| {
            let kind = match &defaults[name] {
                Value::Bool(_) => Type::Boolean,
                Value::Number(number) if number.is_f64() => Type::Number,
                Value::Number(_) => Type::Integer,
                _ => Type::String,
            };
            let schema = ObjectBuilder::new().schema_type(kind).default(Some(defaults[name].clone()));
            ParameterBuilder::new()
                .name(name)
                .parameter_in(ParameterIn::Query)
                .description(Some(help))
                .schema(Some(schema))
                .build()
        };
        Options::HELP.map(declare).into()
    }
}

/// Rebalance a table, or show what that would do
#[utoipa::path(post, path = "/tables/{tableName}/rebalance", tag = "Table", operation_id = "rebalance_table",
    params(("tableName" = String, Path), TypeParameter, OptionParameters),
    responses((status = 200, description = "`{\"jobId\", \"status\", \"preChecksResult\", \"rebalanceSummaryResult\"}`"),
        (status = 404, description = "no such table"), (status = 409, description = "refused, with the cause and the remedy")))]
pub(super) async fn start(
    cluster: Cluster,
    Tables(tables): Tables,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let Ok([table]) = <[_; 1]>::try_from(tables) else {
        return Err(ApiError::bad_request("this is a hybrid table; add _OFFLINE or _REALTIME to its name"));
    };
    let mut options = Options::default();
    for (name, _) in Options::HELP {
        parameters.one(name)?.map_or(Ok(()), |value| options.set(name, value)).map_err(ApiError::bad_request)?;
    }
    let is_stream = table.table_type() == TableType::Realtime;
    let offsets =
        if is_stream { cluster.context.partition_statuses(Some(table.incarnation)).await } else { Vec::new() };
    transact(&cluster, move |context, changes| {
        let table =
            context.state.table(table.incarnation).ok_or_else(|| Error::not_found("table", &table.name, None))?;
        if !options.dry_run {
            refuse_conflict(context.state, table)?;
        }
        let preview = Previewer::new(context, Goal::Balance, &options).preview(table).map_err(Error::Refused)?;
        if options.dry_run || preview.moves().is_empty() {
            return Ok(with_conflict(preview.result(None, &offsets), context.state, table));
        }
        preview.check().map_err(Error::Refused)?;
        let id = context.state.new_id(TABLE_KIND);
        changes.create(TableParams::job(&id, table, Goal::Balance, &options));
        preview.errors().for_each(|error| changes.event(&id, format!("started with force despite: {error}")));
        Ok(preview.result(Some(&id), &offsets))
    })
    .await
}

/// Tells in the result of a dry run that the real one would be refused.
pub(super) fn with_conflict(
    mut result: Value,
    state: &cluster_catalog::State,
    table: &cluster_catalog::Table,
) -> Value {
    if let Some(job) = moving_job(state, table) {
        let description = result["description"].as_str().unwrap_or_default();
        result["description"] =
            format!("{description}. Job {} is moving the table, and has to end first", job.id).into();
        result["waitsForJob"] = job.id.clone().into();
    }
    result
}

pub(super) fn refuse_conflict(state: &cluster_catalog::State, table: &cluster_catalog::Table) -> Result<(), Error> {
    let Some(id) = moving_job(state, table).map(|job| &job.id) else { return Ok(()) };
    Err(Error::Refused(format!(
        "job {id} is moving table `{}`; wait for it, or run `gamay jobs cancel {id}`",
        table.name
    )))
}

/// Cancel a table's rebalance; finished moves are kept
#[utoipa::path(delete, path = "/tables/{tableName}/rebalance", tag = "Table", operation_id = "cancel_table_rebalance",
    params(("tableName" = String, Path), TypeParameter), responses((status = 200, description = "the ids of the cancelled jobs"),
        (status = 404, description = "no such table")))]
pub(super) async fn cancel(cluster: Cluster, Tables(tables): Tables) -> Result<Json<Value>, ApiError> {
    transact(&cluster, move |context, changes| {
        let ids: Vec<_> = tables.iter().filter_map(|table| Some(&moving_job(context.state, table)?.id)).collect();
        ids.iter().for_each(|id| changes.signal(id, Signal::Cancel));
        Ok(json!(ids))
    })
    .await
}

/// The progress of a table's rebalance
#[utoipa::path(get, path = "/rebalanceStatus/{jobId}", tag = "Table", operation_id = "table_rebalance_status",
    params(("jobId" = String, Path)),
    responses((status = 200, description = "`{\"tableRebalanceProgressStats\", \"progress\"}`"), (status = 404, description = "no such job")))]
pub(super) async fn status(cluster: Cluster, Path(id): Path<String>) -> Result<Json<Value>, ApiError> {
    transact(&cluster, move |context, _| {
        of_table_job(find(context, &id, &[TABLE_KIND, RELOCATION_KIND])?, context.now_ms).map_err(unreadable)
    })
    .await
}

/// A table's rebalance jobs
#[utoipa::path(get, path = "/table/{tableName}/jobs", tag = "Table", operation_id = "table_jobs",
    params(("tableName" = String, Path), TypeParameter, ("jobTypes" = Option<String>, Query, description = "TABLE_REBALANCE, RELOAD_SEGMENT")),
    responses((status = 200, description = "`{jobId: {\"jobType\", \"REBALANCE_PROGRESS_STATS\"}}`"),
        (status = 404, description = "no such table")))]
pub(super) async fn jobs(
    cluster: Cluster,
    Tables(tables): Tables,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let types = parameters.one("jobTypes")?;
    let [wanted, with_reloads] = [JOB_TYPE, reload::JOB_TYPE]
        .map(|name| types.is_none_or(|types| types.split(',').any(|kind| kind.trim() == name)));
    transact(&cluster, move |context, _| {
        let mut found = Map::new();
        for (job, params) in context.state.jobs().all().filter_map(|job| Some((job, TableParams::of(job)?))) {
            if wanted && tables.iter().any(|table| table.incarnation == params.table) {
                let stats = &of_table_job(job, context.now_ms).map_err(unreadable)?["tableRebalanceProgressStats"];
                found.insert(job.id.clone(), metadata(job, JOB_TYPE, ("tableName", &params.table_name), stats));
            }
        }
        for (job, params) in context.state.jobs().all().filter_map(|job| Some((job, reload_job::Params::of(job)?))) {
            if with_reloads && tables.iter().any(|table| table.incarnation == params.table) {
                found.insert(job.id.clone(), reload::metadata(job, &params));
            }
        }
        Ok(found.into())
    })
    .await
}
