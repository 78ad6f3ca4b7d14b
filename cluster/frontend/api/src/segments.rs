//! `/segments` and `/v2/segments`: list, push, download, drop.

use super::extract::{Parameters, Path, Query, Tables};
use super::parameters::{DropParameters, TypeParameter, flag, in_database, parse_type};
use super::segment_admin::pinot_push::convert_if_pinot;
use super::staging::Staging;
use super::{ApiError, AppState, receive, uploads};
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use cluster_catalog::{PushMode, Segment};
use cluster_controller::push::{self, SegmentFile};
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

/// Names of a table's segments, by type
#[utoipa::path(get, path = "/segments/{tableName}", tag = "Segment", params(("tableName" = String, Path), TypeParameter, SelectParameters),
    responses((status = 200, description = "`[{\"OFFLINE\": [...]}]`"), (status = 404, description = "no such table")))]
pub(crate) async fn list_in_range(tables: Tables, range: Query<SelectParameters>) -> Json<Value> {
    select(tables, range).await
}

/// Names of all segments of a table, by type.
pub async fn list(tables: Tables) -> Json<Value> {
    named_lists(&tables, |_| true)
}

/// Names of segments by type, as Pinot lists them.
fn named_lists(tables: &Tables, wanted: impl Fn(&Segment) -> bool) -> Json<Value> {
    let lists = tables.0.iter().map(|table| {
        let names = table.segments().filter(|segment| wanted(segment)).map(|segment| &*segment.name);
        // Their time range is open, so Pinot lists them for any range.
        let names = names.chain(crate::realtime::segments::open_segments(table).map(|(_, open)| open.name.as_str()));
        json!({table.table_type().name(): names.collect::<Vec<_>>()})
    });
    Json(lists.collect())
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub struct SelectParameters {
    /// UTC milliseconds; segments that end before are left out
    pub(crate) start_timestamp: Option<i64>,
    /// UTC milliseconds; segments that begin then or later are left out
    pub(crate) end_timestamp: Option<i64>,
    /// true: also segments that begin before `startTimestamp` or end after `endTimestamp` are left out
    pub(crate) exclude_overlapping: Option<bool>,
}

impl SelectParameters {
    pub(crate) fn is_unbounded(&self) -> bool {
        self.start_timestamp.is_none() && self.end_timestamp.is_none()
    }

    pub(crate) fn contains(&self, segment: &Segment) -> bool {
        let from = self.start_timestamp.unwrap_or(i64::MIN);
        let to = self.end_timestamp.unwrap_or(i64::MAX);
        match (segment.min_time_ms, segment.max_time_ms) {
            (Some(min), Some(max)) if self.exclude_overlapping == Some(true) => min >= from && max < to,
            (Some(min), Some(max)) => max >= from && min < to,
            _ => self.is_unbounded(),
        }
    }
}

/// Names of a table's segments of a time range, by type
#[utoipa::path(get, path = "/segments/{tableName}/select", tag = "Segment", params(("tableName" = String, Path), TypeParameter, SelectParameters),
    responses((status = 200, description = "`[{\"OFFLINE\": [...]}]`"), (status = 404, description = "no such table")))]
pub async fn select(tables: Tables, Query(range): Query<SelectParameters>) -> Json<Value> {
    named_lists(&tables, |segment| range.contains(segment))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub struct PushParameters {
    /// The table; the one that the segment names where it is left out
    table_name: Option<String>,
    /// OFFLINE
    table_type: Option<String>,
    /// Whether a segment of that name may be replaced (default true)
    allow_refresh: Option<String>,
}

/// The segment's file while it is looked at.
const SENT: &str = "0.seg";

/// Push one segment file
///
/// The body is a Pinot segment or one that `gamay segment build` wrote, plain or as a part of a form. Every byte is verified before it
/// becomes visible. A segment of the same name is replaced. With the header `UPLOAD_TYPE: URI` or `METADATA`, the controller
/// fetches the file from the header `DOWNLOAD_URI` instead.
#[utoipa::path(post, path = "/v2/segments", tag = "Segment", params(PushParameters),
    request_body(content = Vec<u8>, content_type = "application/octet-stream"), responses(
    (status = 200, description = "visible"), (status = 400, description = "damaged, or it does not fit the table's schema"),
    (status = 403, description = "the URI is not allowed, or the table is over its quota"),
    (status = 404, description = "no such table")))]
pub async fn push(
    State(app): State<AppState>,
    Query(parameters): Query<PushParameters>,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let headers = request.headers().clone();
    let staging = Staging::create(&app).await?;
    let received = crate::segment_admin::uri_push::receive_segment(&app, request, &staging.path().join(SENT)).await;
    let pushed = match received {
        Err(error) => Err(error),
        Ok(_) => push_file(&app, parameters, &headers, staging).await,
    };
    uploads::count(&app, &pushed.as_ref().map(|(_, _, pushed)| *pushed).map_err(|e| ApiError::new(e.status, "")));
    let (segment, table, _) = pushed?;
    Ok(Json(json!({"status": format!("Successfully uploaded segment: {segment} of table: {table}")})))
}

async fn push_file(
    app: &AppState,
    parameters: PushParameters,
    headers: &HeaderMap,
    staging: Staging,
) -> Result<(String, String, push::Pushed), ApiError> {
    let table_type = parse_type(parameters.table_type.as_deref())?;
    let headers = headers.clone();
    let refresh = flag("allowRefresh", parameters.allow_refresh.as_deref(), true)?;
    let mode = if refresh { PushMode::ReplaceByName } else { PushMode::Append };
    let find_table = move |controller: &cluster_controller::Controller, built_for: &str| {
        let name = in_database(parameters.table_name.as_deref().unwrap_or(built_for), &headers)?;
        Ok::<_, ApiError>(controller.push_target(&name, table_type)?)
    };
    convert_if_pinot(app, staging.path().join(SENT), None, find_table.clone()).await?;
    app.control(move |controller| {
        let path = staging.path().join(SENT);
        let (segment, _) = push::open(&path, "of the request")?;
        let info = segment.info();
        let table = find_table(controller, &info.table)?;
        let file = SegmentFile { name: info.name.clone(), path, checked: false };
        let pushed = controller.push(&table, vec![file], Vec::new(), mode)?;
        Ok::<_, ApiError>((info.name.clone(), table.name.clone(), pushed))
    })
    .await
}

/// Push one segment file (the older path)
#[utoipa::path(post, path = "/segments", tag = "Segment", params(PushParameters),
    request_body(content = Vec<u8>, content_type = "application/octet-stream"),
    responses((status = 200, description = "visible"), (status = 400, description = "damaged, or it does not fit")))]
pub async fn push_v1(
    app: State<AppState>,
    parameters: Query<PushParameters>,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    push(app, parameters, request).await
}

/// Download a segment file
#[utoipa::path(get, path = "/segments/{tableName}/{segmentName}", tag = "Segment",
    params(("tableName" = String, Path), ("segmentName" = String, Path)),
    responses((status = 200, description = "the file"), (status = 404, description = "no such segment"),
    (status = 409, description = "it has deleted rows")))]
pub async fn download(
    State(app): State<AppState>,
    Path((table, segment)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let (table, segment) = app.segment(&in_database(&table, &headers)?, &segment)?;
    if app.controller.state().deleted_parts(table.incarnation, segment.ordinal, segment.generation) > 0 {
        let message = format!("`{}` has deleted rows that are not erased yet; see `gamay jobs list`", segment.name);
        return Err(cluster_controller::Error::Refused(message).into());
    }
    let row = segment.clone();
    let copy = app.control(move |controller| controller.local_copy(&row.name, &row.key, row.bytes)).await?;
    let open = tokio::fs::File::open(&copy.path).await;
    let file =
        open.map_err(|e| ApiError::internal(format!("open segment `{}` in the deep store: {e}", segment.name)))?;
    let mut response = Response::new(Body::from_stream(futures_util::stream::unfold(file, next_chunk).fuse()));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(segment.bytes));
    if let Ok(value) =
        HeaderValue::from_bytes(format!("attachment; filename=\"{}.seg\"", segment.name.replace('"', "_")).as_bytes())
    {
        headers.insert(header::CONTENT_DISPOSITION, value);
    }
    Ok(response)
}

async fn next_chunk(mut file: tokio::fs::File) -> Option<(std::io::Result<bytes::Bytes>, tokio::fs::File)> {
    use tokio::io::AsyncReadExt;
    let mut buffer = bytes::BytesMut::with_capacity(256 * 1024);
    match file.read_buf(&mut buffer).await {
        Ok(0) => None,
        Ok(_) => Some((Ok(buffer.freeze()), file)),
        Err(error) => Some((Err(error), file)),
    }
}

/// Drop a segment
#[utoipa::path(delete, path = "/segments/{tableName}/{segmentName}", tag = "Segment",
    params(("tableName" = String, Path), ("segmentName" = String, Path), DropParameters),
    responses((status = 200, description = "dropped"), (status = 404, description = "no such segment")))]
pub async fn drop_one(
    State(app): State<AppState>,
    Path((table, segment)): Path<(String, String)>,
    Query(parameters): Query<DropParameters>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let table = in_database(&table, &headers)?;
    let table = match app.segment(&table, &segment) {
        Ok((half, _)) if parameters.table_type.is_none() => half.name.clone(),
        // Dropping says why a segment cannot go.
        _ => table,
    };
    drop_named(&app, table, Some(vec![segment]), parameters).await?;
    Ok(Json(json!({"status": "Segment deleted"})))
}

/// Drop the named segments of a table, or all of them
#[utoipa::path(delete, path = "/segments/{tableName}", tag = "Segment", params(("tableName" = String, Path), DropParameters,
    ("segments" = Option<Vec<String>>, Query, description = "A segment name; may be repeated. All segments if absent")),
    responses((status = 200, description = "dropped"), (status = 404, description = "no such table")))]
pub(crate) async fn drop_selected(
    app: State<AppState>,
    table: Path<String>,
    options: Query<DropParameters>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let names: Vec<String> = parameters.all("segments").into_iter().map(str::to_owned).collect();
    if names.is_empty() {
        return drop_all(app, table, options, headers).await;
    }
    let (table, count) = drop_named(&app, in_database(&table.0, &headers)?, Some(names), options.0).await?;
    Ok(Json(json!({"status": format!("Deleted {count} segments from table: {table}")})))
}

/// Drops all segments of a table.
pub async fn drop_all(
    State(app): State<AppState>,
    Path(table): Path<String>,
    Query(parameters): Query<DropParameters>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let table = in_database(&table, &headers)?;
    let (name, _) = drop_named(&app, table, None, parameters).await?;
    Ok(Json(json!({"status": format!("All segments of table {name} deleted")})))
}

/// Drop the segments that the body lists
#[utoipa::path(post, path = "/segments/{tableName}/delete", tag = "Segment", params(("tableName" = String, Path), DropParameters),
    request_body = Vec<String>, responses((status = 200, description = "dropped"), (status = 404, description = "no such segment")))]
pub async fn drop_listed(
    State(app): State<AppState>,
    Path(table): Path<String>,
    Query(parameters): Query<DropParameters>,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let table = in_database(&table, request.headers())?;
    let names = receive::json(request, app.limits.document).await?;
    let (_, count) = drop_named(&app, table, Some(names), parameters).await?;
    Ok(Json(json!({"status": format!("Deleted {count} segments")})))
}

async fn drop_named(
    app: &AppState,
    table: String,
    names: Option<Vec<String>>,
    parameters: DropParameters,
) -> Result<(String, u64), ApiError> {
    let table_type = parse_type(parameters.table_type.as_deref())?;
    app.control(move |controller| {
        let table = controller.table_named(&table, table_type)?;
        let count = controller.drop_segments(&table, names, parameters.retention.as_deref())?;
        Ok::<_, cluster_controller::Error>((table.name.clone(), count))
    })
    .await
}
