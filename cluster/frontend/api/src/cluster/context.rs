//! How handlers reach the cluster.

use crate::{ApiError, AppState};
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use std::sync::Arc;

/// A node layers it on its routers as `Extension<Arc<ClusterContext>>`.
pub type ClusterContext = cluster_controller::Coordinator;

/// Extracts the context for routes that have no answer without one.
pub(crate) struct Cluster {
    pub(crate) app: AppState,
    pub(crate) context: Arc<ClusterContext>,
}

impl FromRequestParts<AppState> for Cluster {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &AppState) -> Result<Self, ApiError> {
        let missing = || ApiError::new(StatusCode::NOT_IMPLEMENTED, "this router is not part of a cluster node");
        Ok(Cluster { app: app.clone(), context: parts.extensions.get().cloned().ok_or_else(missing)? })
    }
}

impl Cluster {
    /// For calls that propose, or that visit every segment.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(&ClusterContext) -> cluster_controller::Result<T> + Send + 'static,
    ) -> Result<T, ApiError> {
        let context = self.context.clone();
        self.app.control(move |_| call(&context)).await
    }
}
