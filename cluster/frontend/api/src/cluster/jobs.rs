//! Durable jobs of every kind.

use super::context::Cluster;
use crate::ApiError;
use crate::extract::{Parameters, Path, Query};
use axum::Json;
use cluster_catalog::State;
use cluster_catalog::jobs::{Signal, Transaction};
use cluster_controller::Error;
use cluster_controller::fleet::Gate;
use cluster_controller::fleet::migration::{self, Action};
use cluster_controller::jobs::{Context, view};
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

type Planned<T> = Result<(Transaction, T), Error>;

impl Cluster {
    pub(super) async fn transact<T: Send + 'static>(
        &self,
        plan: impl FnMut(Context<'_>) -> Planned<T> + Send + 'static,
    ) -> Result<T, ApiError> {
        self.blocking(|coordinator| coordinator.transact(plan)).await
    }

    pub(super) async fn transact_with_gate(
        &self,
        plan: impl FnMut(Gate<'_>) -> Planned<Value> + Send + 'static,
    ) -> Result<Json<Value>, ApiError> {
        self.blocking(|coordinator| coordinator.transact_with_gate(plan)).await.map(Json)
    }

    /// Sees every change that any controller has acknowledged.
    pub(super) async fn read(
        &self,
        read: impl Fn(&State) -> Result<Value, Error> + Send + 'static,
    ) -> Result<Json<Value>, ApiError> {
        self.transact(move |context| Ok((Transaction::default(), Json(read(context.state)?)))).await
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ListParameters {
    /// Such as migration or decommission
    kind: Option<String>,
}

/// The jobs that have no parent, newest first
#[utoipa::path(get, path = "/jobs", tag = "Job", params(ListParameters),
    responses((status = 200, description = "`{\"jobs\": [{\"jobId\", \"kind\", \"status\", \"done\", \"total\", \"message\"}]}`")))]
pub(super) async fn list(cluster: Cluster, Query(parameters): Query<ListParameters>) -> Result<Json<Value>, ApiError> {
    cluster
        .read(move |state| {
            let mut jobs: Vec<_> = state.jobs().all().filter(|job| job.parent.is_none()).collect();
            jobs.retain(|job| parameters.kind.as_ref().is_none_or(|kind| *kind == job.kind));
            jobs.sort_by_key(|job| std::cmp::Reverse(job.created_ms));
            Ok(json!({"jobs": jobs.into_iter().map(view::summary).collect::<Value>()}))
        })
        .await
}

/// A job with its children and history
#[utoipa::path(get, path = "/jobs/{jobId}", tag = "Job", params(("jobId" = String, Path)),
    responses((status = 200, description = "the job"), (status = 404, description = "no such job")))]
pub(super) async fn show(cluster: Cluster, Path(id): Path<String>) -> Result<Json<Value>, ApiError> {
    cluster.read(move |state| Ok(view::details(state, view::find(state, &id)?))).await
}

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct ChangeParameters {
    /// Comma-separated instance names
    instances: Option<String>,
    /// Run the checks and change nothing
    dry_run: Option<bool>,
}

impl ChangeParameters {
    /// An empty name stays in the list and is refused, so that it cannot mean "all".
    pub(super) fn instances(&self) -> Vec<String> {
        self.instances.iter().flat_map(|list| list.split(',')).map(|name| name.trim().to_owned()).collect()
    }

    pub(super) fn respond(&self, changes: Transaction, mut response: Value) -> (Transaction, Json<Value>) {
        let dry_run = self.dry_run == Some(true);
        response["dryRun"] = dry_run.into();
        (if dry_run { Transaction::default() } else { changes }, Json(response))
    }
}

/// Pause, resume, cancel or retry a job; skip hosts of a migration, or roll it back
#[utoipa::path(post, path = "/jobs/{jobId}/{action}", tag = "Job",
    params(("jobId" = String, Path), ("action" = String, Path, description = "pause, resume, cancel, retry, skip or rollback"), ChangeParameters,
        ("force" = Option<bool>, Query, description = "With cancel or skip: stop the running commands of a migration")),
    responses((status = 200, description = "`{\"jobId\", \"instances\"}`"), (status = 404, description = "no such job"),
    (status = 409, description = "the job's status does not allow it")))]
pub(super) async fn act(
    cluster: Cluster,
    Path((id, action)): Path<(String, Action)>,
    Query(parameters): Query<ChangeParameters>,
    others: Parameters,
) -> Result<Json<Value>, ApiError> {
    let force = others.flag("force")?;
    cluster
        .transact(move |context| {
            let (job, instances) = (view::find(context.state, &id)?, parameters.instances());
            let (changes, instances) = match job.kind.as_str() {
                migration::KIND if force => migration::control_by_force(context, &id, action, &instances)?,
                migration::KIND => migration::control(context, &id, action, &instances)?,
                migration::TENANT_KIND => {
                    return Err(Error::Refused(format!("job `{id}` follows its migration; use `gamay migrate`")));
                }
                _ => {
                    let signal = signal_of(action).filter(|_| instances.is_empty() && !force);
                    let signal = signal.ok_or_else(|| {
                        Error::Invalid("skip, rollback, force and instances apply only to migrations".to_owned())
                    })?;
                    if signal.next_status(job.status).is_none() {
                        return Err(Error::Refused(format!(
                            "that does not apply, because job `{id}` is {}",
                            job.status
                        )));
                    }
                    let mut changes = Transaction::default();
                    changes.signal(&id, signal);
                    (changes, instances)
                }
            };
            Ok(parameters.respond(changes, json!({"jobId": id, "instances": instances})))
        })
        .await
}

fn signal_of(action: Action) -> Option<Signal> {
    match action {
        Action::Pause => Some(Signal::Pause),
        Action::Resume => Some(Signal::Resume),
        Action::Retry => Some(Signal::Retry),
        Action::Cancel => Some(Signal::Cancel),
        Action::Skip | Action::Rollback => None,
    }
}
