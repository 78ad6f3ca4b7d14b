//! Pinot's routes for rebalancing tables and tenants.

mod instance_partitions;
mod table;
mod tenant;

use super::context::Cluster;
use crate::{ApiError, AppState};
use axum::Json;
use cluster_catalog::jobs::{Job, Transaction};
use cluster_controller::jobs::Context;
use cluster_controller::{Error, Result};
use serde_json::{Value, json};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(table::start, table::cancel))
        .routes(routes!(table::status))
        .routes(routes!(table::jobs))
        .routes(routes!(tenant::start))
        .routes(routes!(tenant::status))
        .routes(routes!(tenant::jobs))
        .routes(routes!(tenant::cancel))
        .routes(routes!(export))
        .merge(instance_partitions::routes())
}

/// The nodes and the placement of all segments, for `gamay simulate`
#[utoipa::path(get, path = "/cluster/export", tag = "Cluster", responses((status = 200, description = "`{\"nodes\", \"tables\"}`")))]
async fn export(cluster: Cluster) -> Result<axum::response::Response, ApiError> {
    use axum::response::IntoResponse;
    cluster
        .blocking(|context| Ok(Json(cluster_controller::export::Export::of(&context.state())?).into_response()))
        .await
}

/// Answers from the latest state, after committing what `handle` adds to the transaction.
async fn transact(
    cluster: &Cluster,
    handle: impl Fn(Context<'_>, &mut Transaction) -> Result<Value> + Send + 'static,
) -> Result<Json<Value>, ApiError> {
    let plan = move |context: Context<'_>| {
        let mut changes = Transaction::default();
        handle(context, &mut changes).map(|answer| (changes, Json(answer)))
    };
    cluster.blocking(move |coordinator| coordinator.transact(plan)).await
}

fn find<'a>(context: Context<'a>, id: &str, kinds: &[&str]) -> Result<&'a Job> {
    let job = context.state.jobs().get(id).filter(|job| kinds.contains(&&*job.kind));
    job.ok_or_else(|| Error::not_found("rebalance job", id, None))
}

fn unreadable(error: serde_json::Error) -> Error {
    Error::Unsupported(format!("this controller cannot read the job; upgrade it: {error}"))
}

/// Pinot's job metadata, whose values are all strings.
fn metadata(job: &Job, job_type: &str, (key, name): (&str, &str), stats: &Value) -> Value {
    json!({
        "jobId": job.id,
        "jobType": job_type,
        "submissionTimeMs": job.created_ms.to_string(),
        key: name,
        "REBALANCE_PROGRESS_STATS": stats.to_string(),
    })
}
