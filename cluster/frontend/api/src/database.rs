//! Applies the `Database` header to the names inside a schema or table config.

use crate::parameters::{database, in_database};
use crate::{ApiError, receive};
use axum::extract::Request;
use serde_json::Value;

/// Reads a schema, a table config or a combined document, and qualifies its names with the request's database.
pub(crate) async fn document(request: Request, limit: usize) -> Result<String, ApiError> {
    let headers = request.headers().clone();
    let text = receive::document(request, limit).await?;
    if database(&headers).is_none() {
        return Ok(text);
    }
    let mut document: Value =
        serde_json::from_str(&text).map_err(|e| ApiError::bad_request(format!("the body is not JSON: {e}")))?;
    for part in ["", "/schema", "/offline", "/realtime"] {
        for key in ["/tableName", "/schemaName", "/segmentsConfig/schemaName"] {
            if let Some(Value::String(name)) = document.pointer_mut(&format!("{part}{key}"))
                && !name.is_empty()
            {
                *name = in_database(name, &headers)?;
            }
        }
    }
    Ok(document.to_string())
}
