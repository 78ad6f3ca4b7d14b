//! Appends rows to a table's embedded stream.

use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use cluster_stream::{APPEND_BYTES_MAX, Appended, LogError, Streams};
use cluster_types::{StreamConfig, TableType};
use tokio::sync::Semaphore;

use crate::extract::Path;
use crate::parameters::in_database;
use crate::{ApiError, AppState};

const KEY_BYTES_MAX: usize = 256;
/// Bytes of request bodies that a controller holds at once.
static IN_FLIGHT: Semaphore = Semaphore::const_new(64 << 20);

/// Append rows to a REALTIME table whose streamType is http
///
/// The body has one JSON object per line, and at most 8 MiB. All its lines are stored, or none.
#[utoipa::path(post, path = "/tables/{tableName}/rows", tag = "Table",
    params(("tableName" = String, Path),
        ("Idempotency-Key" = Option<String>, Header, description = "A request that repeats a key is stored only once")),
    request_body(content((String = "application/x-ndjson"), (String = "text/plain"))),
    responses((status = 200, description = "the rows are on disk"), (status = 404, description = "no such table"),
        (status = 409, description = "the key was used for other rows"), (status = 413, description = "the body is too large"),
        (status = 429, description = "nothing was stored; retry later"),
        (status = 503, description = "the rows may have been stored; retry with the same key")))]
pub(crate) async fn append(
    State(app): State<AppState>,
    streams: Option<Extension<Streams>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    match store(&app, streams.map(|streams| streams.0), &name, &headers, body).await {
        Ok(appended) => Json(appended).into_response(),
        Err(error) if matches!(error.status.as_u16(), 429 | 503) => {
            ([(header::RETRY_AFTER, "1")], error).into_response()
        }
        Err(error) => error.into_response(),
    }
}

async fn store(
    app: &AppState,
    streams: Option<Streams>,
    name: &str,
    headers: &HeaderMap,
    body: Body,
) -> Result<Appended, ApiError> {
    let size = body.size_hint().upper().unwrap_or(u64::MAX).min(APPEND_BYTES_MAX as u64);
    let busy = |_| ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many rows are in flight; try again later");
    let _permit = IN_FLIGHT.try_acquire_many(size as u32).map_err(busy)?;
    let too_large = |error| ApiError::too_large(format!("{error}; send at most {APPEND_BYTES_MAX} bytes per request"));
    let lines = to_bytes(body, APPEND_BYTES_MAX).await.map_err(too_large)?;

    let tables = app.controller.tables_named(&in_database(name, headers)?, None)?;
    let table = tables.iter().find(|table| {
        let stream = table.config().ok().and_then(|config| StreamConfig::of(config).ok());
        table.table_type() == TableType::Realtime && stream.is_some_and(|stream| stream.is_embedded())
    });
    let Some((table, streams)) = table.zip(streams) else {
        return Err(ApiError::bad_request(format!("`{name}` is not a REALTIME table with \"streamType\": \"http\"")));
    };
    let key = headers.get("idempotency-key").map(|key| key.as_bytes());
    if key.is_some_and(|key| key.is_empty() || key.len() > KEY_BYTES_MAX) {
        return Err(ApiError::bad_request(format!("Idempotency-Key must have 1 to {KEY_BYTES_MAX} bytes")));
    }
    if headers.get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err(ApiError::bad_request("Content-Encoding is not supported; send the rows uncompressed"));
    }
    // An array or an indented document would be acknowledged and then rejected line by line.
    let is_declared =
        headers.get(header::CONTENT_TYPE).is_some_and(|name| name.as_bytes().starts_with(b"application/x-ndjson"));
    let first = lines.trim_ascii().split(|byte| *byte == b'\n').next().unwrap_or_default();
    if !is_declared && (!first.starts_with(b"{") || serde_json::from_slice::<serde::de::IgnoredAny>(first).is_err()) {
        return Err(ApiError::bad_request("send one JSON object per line (with curl, use --data-binary)"));
    }
    streams.append(table.incarnation, key, lines).await.map_err(|error| {
        let status = match error {
            LogError::Full(_) => StatusCode::TOO_MANY_REQUESTS,
            LogError::KeyReused => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        ApiError::new(status, error.to_string())
    })
}
