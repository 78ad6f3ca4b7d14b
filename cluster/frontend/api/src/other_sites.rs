//! A node on loopback asks nobody who they are, and neither does a browser: any page that somebody has open could send it a
//! form. What a page of another site sends may read, and changes nothing.

use super::ApiError;
use axum::extract::Request;
use axum::http::{HeaderName, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

/// Browsers say with it where a request comes from; pages cannot change it.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

pub async fn refuse(request: Request, next: Next) -> Response {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
    if !reads && request.headers().get(FETCH_SITE).is_some_and(|site| site == "cross-site") {
        let message = "a page of another site may not change anything here; use the console or a client of your own";
        return ApiError::new(StatusCode::FORBIDDEN, message).into_response();
    }
    next.run(request).await
}
