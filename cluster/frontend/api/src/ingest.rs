//! `/ingestFromFile` and `/ingestFromURI`: a file of rows in, visible segments out.

use super::extract::Query;
use super::parameters::in_database;
use super::staging::Staging;
use super::tables::config_value;
use super::{ApiError, AppState, receive, uploads};
use crate::memory::{admit_load, reserve_load};
use crate::one_node::Controller;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use cluster_catalog::Table;
use cluster_controller::ingest::BatchConfig;
use cluster_controller::push;
use cluster_controller::unused_settings::UnusedSetting;
use cluster_ingest::{Cancel, InferOptions};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use utoipa::IntoParams;

/// Ends a request's work when the request ends, also halfway, when its client goes away: nobody waits for the rows of a file whose
/// sender gave it up.
#[derive(Default)]
struct EndsWithRequest(Cancel);

impl Drop for EndsWithRequest {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub struct FileParameters {
    /// The table with its type, for example t_OFFLINE
    table_name_with_type: String,
    /// How to read the file, as JSON: {"inputFormat": "csv", "recordReader.prop.delimiter": "|"}
    batch_config_map_str: Option<String>,
}

/// Ingest a file of rows
///
/// The file is the body, or the part `file` of a form: CSV, JSON (lines or an array), Parquet, Avro or ORC, the text ones also
/// packed with gzip or zstd. The table config's ingestionConfig says what becomes of the rows.
/// A bad row fails the whole file and is named with its line and column. The answer comes when the rows are visible; a client that
/// goes away before the segments are built leaves nothing.
#[utoipa::path(post, path = "/ingestFromFile", tag = "Ingestion", params(FileParameters),
    request_body(content = Vec<u8>, content_type = "multipart/form-data"), responses(
    (status = 200, description = "the rows are visible"), (status = 400, description = "what is wrong and where"),
    (status = 404, description = "no such table")))]
pub async fn from_file(
    State(app): State<AppState>,
    Query(parameters): Query<FileParameters>,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let table_name = in_database(&parameters.table_name_with_type, request.headers())?;
    let config = batch_config(parameters.batch_config_map_str.as_deref())?;
    let unused = unused_keys(&app, &config).await?;
    let table = match app.controller.table_named(&table_name, None) {
        Ok(table) => table,
        Err(error) => {
            receive::drain(request).await;
            return Err(error.into());
        }
    };
    let staging = Staging::create(&app).await?;
    let path = staging.path().join("input");
    let pushed = match receive::file(request, &path, &app.limits).await {
        Err(error) => Err(error),
        Ok(name) => load(&app, table, (path, name), config, staging).await,
    };
    answer(&app, pushed, &unused, &format!("file into table: {table_name}"))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub struct SchemaParameters {
    /// The table that the schema is for, without its type
    table_name: String,
    /// The column that says when a row happened
    time_column: Option<String>,
    /// What its values mean, as a schema says it: 1:SECONDS:EPOCH; needed where they do not tell it
    time_format: Option<String>,
    /// How to read the file, as for /ingestFromFile
    batch_config_map_str: Option<String>,
}

/// Find the schema that fits a file of rows
///
/// The file comes as for /ingestFromFile. All of its rows are looked at, and nothing is kept.
#[utoipa::path(post, path = "/ingestFromFile/schema", tag = "Ingestion", params(SchemaParameters),
    request_body(content = Vec<u8>, content_type = "multipart/form-data"), responses(
    (status = 200, description = "the schema, as /schemas takes it, with `notes` if there are any"), (status = 400, description = "what is wrong and where")))]
pub async fn schema_of_file(
    State(app): State<AppState>,
    Query(parameters): Query<SchemaParameters>,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let table = in_database(&parameters.table_name, request.headers())?;
    let config = batch_config(parameters.batch_config_map_str.as_deref())?;
    let unused = unused_keys(&app, &config).await?;
    let options = InferOptions {
        time_column: parameters.time_column.filter(|column| !column.is_empty()),
        time_format: parameters.time_format.filter(|format| !format.is_empty()),
        ..InferOptions::default()
    };
    let staging = Staging::create(&app).await?;
    let path = staging.path().join("input");
    let name = receive::file(request, &path, &app.limits).await?;
    let work = EndsWithRequest::default();
    let cancel = work.0.clone();
    let memory = reserve_load().await?;
    let infer = move |controller: &Controller| {
        let found = controller.infer_schema_with_notes(&table, &path, name.as_deref(), &config, options, &cancel);
        drop((staging, memory));
        found
    };
    let mut found = app.control(infer).await?;
    found.notes.extend(unused.iter().map(UnusedSetting::to_string));
    let mut schema = config_value(&found.schema.to_json());
    if !found.notes.is_empty() {
        schema["notes"] = json!(found.notes);
    }
    Ok(Json(schema))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub struct UriParameters {
    /// The table with its type, for example t_OFFLINE
    table_name_with_type: String,
    /// How to read the file, as JSON; the response lists keys without effect
    batch_config_map_str: Option<String>,
    /// file:///PATH, a file of the controller's host
    #[serde(rename = "sourceURIStr")]
    source_uri_str: String,
}

/// Ingest a file that the controller can read
///
/// Only after the cluster config `controller.ingestFromURI.allowLocalFileSystem` was set to true.
#[utoipa::path(post, path = "/ingestFromURI", tag = "Ingestion", params(UriParameters), responses(
    (status = 200, description = "the rows are visible"), (status = 400, description = "what is wrong and where"),
    (status = 403, description = "files of the host are not read"), (status = 404, description = "no such table"),
    (status = 501, description = "a scheme that is not file")))]
pub async fn from_uri(
    State(app): State<AppState>,
    Query(parameters): Query<UriParameters>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let table_name = in_database(&parameters.table_name_with_type, &headers)?;
    let config = batch_config(parameters.batch_config_map_str.as_deref())?;
    let unused = unused_keys(&app, &config).await?;
    let table = app.controller.table_named(&table_name, None)?;
    let path = app.controller.local_source(&parameters.source_uri_str, app.limits.file)?;
    let staging = Staging::create(&app).await?;
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
    let pushed = load(&app, table, (path, name), config, staging).await;
    answer(&app, pushed, &unused, &format!("file: {} into table: {table_name}", parameters.source_uri_str))
}

async fn load(
    app: &AppState,
    table: Arc<Table>,
    (path, name): (PathBuf, Option<String>),
    config: BatchConfig,
    staging: Staging,
) -> Result<(push::Pushed, Vec<String>), ApiError> {
    let work = EndsWithRequest::default();
    let cancel = work.0.clone();
    let admission = admit_load(table.incarnation).await;
    let memory = reserve_load().await?;
    app.control(move |controller: &Controller| {
        let (_admission, file) = (admission, (path.as_path(), name.as_deref()));
        let built = controller.build_file(&table, file, &config, staging.path(), &cancel, Some(memory.bytes()))?;
        // The push may wait for a sick server, which must not delay other tables' loads or stream commits.
        drop(memory);
        controller.push_built(built)
    })
    .await
}

fn batch_config(text: Option<&str>) -> Result<BatchConfig, ApiError> {
    match text {
        None | Some("") => Ok(BatchConfig::default()),
        Some(text) => Ok(BatchConfig::from_json(text)?),
    }
}

async fn unused_keys(app: &AppState, config: &BatchConfig) -> Result<Vec<UnusedSetting>, ApiError> {
    let config = config.clone();
    app.control(move |_| Ok::<_, ApiError>(config.unused())).await
}

fn answer(
    app: &AppState,
    pushed: Result<(push::Pushed, Vec<String>), ApiError>,
    unused: &[UnusedSetting],
    what: &str,
) -> Result<Json<Value>, ApiError> {
    let (pushed, mut notes) = match pushed {
        Ok((pushed, notes)) => (Ok(pushed), notes),
        Err(error) => (Err(error), Vec::new()),
    };
    uploads::count(app, &pushed);
    let pushed = pushed?;
    if pushed.replaced > 0 {
        let segments = if pushed.replaced == 1 { "segment" } else { "segments" };
        notes.push(format!("replaced {} {segments} of an earlier upload instead of adding rows", pushed.replaced));
    }
    let status = format!("Successfully ingested {what}");
    Ok(Json(json!({
        "status": status,
        "segments": pushed.segments,
        "rows": pushed.rows,
        "bytes": pushed.bytes,
        "replaced": pushed.replaced,
        "notes": notes,
        "unusedSettings": unused,
    })))
}
