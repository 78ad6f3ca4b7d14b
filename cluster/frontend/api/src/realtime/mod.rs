//! Routes for operating real-time and hybrid tables.

mod consumption;
mod copy;
mod hybrid;
pub(crate) mod segments;

use crate::extract::Path;
use crate::parameters::in_database;
use crate::{ApiError, AppState};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use cluster_catalog::Table;
use cluster_types::TableType;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(consumption::pause))
        .routes(routes!(consumption::resume))
        .routes(routes!(consumption::pause_topics))
        .routes(routes!(consumption::resume_topics))
        .routes(routes!(copy::watermarks))
        .routes(routes!(copy::copy))
        .routes(routes!(consumption::pause_status))
        .routes(routes!(consumption::force_commit))
        .routes(routes!(consumption::force_commit_status))
        .routes(routes!(consumption::reset_offsets))
        .routes(routes!(consumption::checkpoint, consumption::restore_checkpoint))
        .routes(routes!(segments::consuming_info))
        .routes(routes!(hybrid::fix_boundary, hybrid::release_boundary))
}

/// The real-time table that the path names.
pub(crate) struct RealtimeTable(pub Arc<Table>);

impl FromRequestParts<AppState> for RealtimeTable {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &AppState) -> Result<Self, ApiError> {
        let Path(name) = Path::<String>::from_request_parts(parts, app).await?;
        let halves = app.controller.tables_named(&in_database(&name, &parts.headers)?, None)?;
        let table = halves.into_iter().find(|table| table.table_type() == TableType::Realtime);
        table.map(RealtimeTable).ok_or_else(|| ApiError::not_found(format!("`{name}` is not a REALTIME table")))
    }
}
