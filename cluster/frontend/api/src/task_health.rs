//! Fails the health checks after a background task has failed.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

/// Middleware that responds with 503 until the process's background tasks have recovered.
pub async fn require_healthy_tasks(request: Request, next: Next) -> Response {
    match cluster_base::tasks::problem() {
        Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, problem).into_response(),
        None => next.run(request).await,
    }
}
