//! Pinot's `/tasks` routes.

mod control;
mod scheduler;
mod status;
mod view;

use crate::parameters::{database, in_database};
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use cluster_catalog::{CatalogClient, State, Table};
use cluster_controller::Error;
use cluster_minion::Minion;
use cluster_minion::config::TaskKind;
use serde_json::Value;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use view::Task;

type Reply = Result<Json<Value>, ApiError>;

pub(crate) fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(status::types))
        .routes(routes!(status::summary))
        .routes(routes!(status::queue_state))
        .routes(routes!(status::names))
        .routes(routes!(status::count))
        .routes(routes!(status::states))
        .routes(routes!(status::table_states))
        .routes(routes!(status::subtask_counts))
        .routes(routes!(status::type_debug))
        .routes(routes!(status::table_debug))
        .routes(routes!(status::task_debug))
        .routes(routes!(status::task_state))
        .routes(routes!(status::task_config))
        .routes(routes!(status::runtime_config))
        .routes(routes!(status::subtask_states))
        .routes(routes!(status::subtask_configs))
        .routes(routes!(status::subtask_progress))
        .routes(routes!(status::worker_progress))
        .routes(routes!(status::minions))
        .routes(routes!(scheduler::information))
        .routes(routes!(scheduler::job_keys))
        .routes(routes!(scheduler::job_details))
        .routes(routes!(scheduler::generator_debug))
        .routes(routes!(scheduler::metadata))
        .routes(routes!(control::schedule))
        .routes(routes!(control::execute))
        .routes(routes!(control::stop))
        .routes(routes!(control::resume))
        .routes(routes!(control::cleanup))
        .routes(routes!(control::delete_all))
        .routes(routes!(control::delete_task))
        .routes(routes!(control::delete_metadata))
}

/// The tasks and tables of the request's database, with every change that any controller has acknowledged.
struct Tasks {
    app: AppState,
    minion: Arc<Minion>,
    state: Arc<State>,
    headers: HeaderMap,
}

impl FromRequestParts<AppState> for Tasks {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &AppState) -> Result<Tasks, ApiError> {
        let missing = || ApiError::new(StatusCode::NOT_IMPLEMENTED, "this router is not part of a cluster node");
        let minion: Arc<Minion> = parts.extensions.get().cloned().ok_or_else(missing)?;
        let catalog = minion.coordinator.catalog().clone();
        app.control(move |_| catalog.barrier().map_err(Error::from)).await?;
        Ok(Tasks { app: app.clone(), state: minion.coordinator.state(), minion, headers: parts.headers.clone() })
    }
}

impl Tasks {
    fn includes(&self, table: &str) -> bool {
        database(&self.headers).is_none_or(|database| cluster_broker::database::contains(database, table))
    }

    fn all(&self) -> impl Iterator<Item = Task<'_>> {
        self.state
            .jobs()
            .all()
            .filter_map(|job| Task::of(&self.state, job))
            .filter(|task| self.includes(&task.params.table_name))
    }

    fn of(&self, kind: &str, table: Option<&str>) -> Result<Vec<Task<'_>>, ApiError> {
        let (table, kind) = (table.map(|name| self.table(name)).transpose()?, kind.parse::<TaskKind>()?);
        let is_of_table = |task: &Task<'_>| table.as_ref().is_none_or(|table| table.name == task.params.table_name);
        Ok(self.all().filter(|task| task.job.kind == kind.name() && is_of_table(task)).collect())
    }

    fn named(&self, name: &str) -> Result<Task<'_>, ApiError> {
        let task = self.state.jobs().get(name).and_then(|job| Task::of(&self.state, job));
        Ok(task
            .filter(|task| self.includes(&task.params.table_name))
            .ok_or_else(|| Error::not_found("task", name, None))?)
    }

    fn table(&self, name: &str) -> Result<Arc<Table>, ApiError> {
        Ok(self.app.controller.table_named(&in_database(name, &self.headers)?, None)?)
    }

    async fn blocking(self, call: impl FnOnce(&Tasks) -> Reply + Send + 'static) -> Reply {
        self.app.clone().control(move |_| call(&self)).await
    }
}
