//! Pushes that name their files by URI. The controller always copies and verifies the file, so it needs no metadata.

use super::pinot_push::convert_if_pinot;
use crate::extract::Parameters;
use crate::memory::reserve_body;
use crate::parameters::{flag, in_database, parse_type};
use crate::staging::Staging;
use crate::{ApiError, AppState, receive, uploads};
use axum::Json;
use axum::extract::{Request, State};
use cluster_catalog::PushMode;
use cluster_catalog::command::ROWS_MAX;
use cluster_controller::Error;
use cluster_controller::push::{self, SegmentFile};
use cluster_types::TableType;
use serde_json::{Value, json};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tokio::sync::Mutex;

/// The file of a batch's archive that has a line with a name and a line with a URI for each segment.
const MANIFEST: &str = "all_segments_metadata";
const UNPACKED_BYTES_MAX: u64 = 64 << 20;
/// One archive is unpacked at a time, because its memory can be reserved only afterwards.
static UNPACKING: Mutex<()> = Mutex::const_new(());

/// Writes a pushed segment to `path`, from the body or from the header `DOWNLOAD_URI`.
pub(crate) async fn receive_segment(app: &AppState, request: Request, path: &Path) -> Result<(), ApiError> {
    let [upload_type, uri] = ["upload_type", "download_uri"]
        .map(|name| request.headers().get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()));
    let upload_type = upload_type.map_or("SEGMENT".to_owned(), |name| name.to_ascii_uppercase());
    if upload_type == "SEGMENT" {
        return receive::file(request, path, &app.limits).await.map(drop);
    }
    receive::drain(request).await;
    match (upload_type.as_str(), uri) {
        ("URI" | "METADATA", Some(uri)) => fetch(app, uri, path.to_owned()).await,
        ("URI" | "METADATA", None) => {
            Err(ApiError::bad_request(format!("a {upload_type} push needs the header DOWNLOAD_URI")))
        }
        (other, _) => Err(ApiError::bad_request(format!("UPLOAD_TYPE `{other}` is none of SEGMENT, URI, METADATA"))),
    }
}

pub(super) fn free_disk_bytes(app: &AppState) -> Result<u64, ApiError> {
    let disk = rustix::fs::statvfs(app.controller.work()).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(app.limits.disk_reserve))
}

async fn fetch(app: &AppState, uri: String, path: PathBuf) -> Result<(), ApiError> {
    crate::auth::check_push_source(&app.controller.state(), &uri)?;
    let limit = app.limits.file.min(free_disk_bytes(app)?);
    app.control(move |controller| controller.fetch_segment(&uri, &path, limit)).await
}

/// Push several segments by URI, all of them or none
///
/// The body is a `.tar.gz` archive whose file `all_segments_metadata` has each segment's name and URI on two lines.
#[utoipa::path(post, path = "/segments/batchUpload", tag = "Segment",
    params(("tableName" = String, Query), ("tableType" = Option<String>, Query, description = "OFFLINE or REALTIME"),
        ("allowRefresh" = Option<bool>, Query, description = "Whether segments of these names may be replaced (default true)")),
    request_body(content = Vec<u8>, content_type = "application/octet-stream"),
    responses((status = 200, description = "pushed"), (status = 403, description = "a URI is not allowed"),
        (status = 404, description = "no such table"), (status = 409, description = "a segment exists")))]
pub(super) async fn batch(
    State(app): State<AppState>,
    parameters: Parameters,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let name = in_database(parameters.one("tableName")?.unwrap_or_default(), request.headers())?;
    let table = app.controller.push_target(&name, parse_type(parameters.one("tableType")?)?)?;
    let refresh = flag("allowRefresh", parameters.one("allowRefresh")?, true)?;
    let staging = Staging::create(&app).await?;
    let archive = staging.path().join("archive");
    receive::file(request, &archive, &app.limits).await?;
    let unreadable = |error| ApiError::bad_request(format!("cannot read the archive: {error}"));
    let turn = UNPACKING.lock().await;
    let unpack = move |_: &_| read_manifest(&archive).map(|manifest| (manifest, turn)).map_err(unreadable);
    let (manifest, turn) = app.control(unpack).await?;
    let mut memory = None;
    reserve_body(&mut memory, manifest.iter().map(|(name, uri)| name.len() + uri.len()).sum()).await?;
    drop(turn);
    let mut files = Vec::new();
    for (name, uri) in manifest {
        let path = staging.path().join(files.len().to_string());
        fetch(&app, uri, path.clone()).await?;
        let table = table.clone();
        convert_if_pinot(&app, path.clone(), Some(name.clone()), |_, _| Ok(table)).await?;
        files.push(SegmentFile { name, path, checked: false });
    }
    let pushed = app.control(move |controller| {
        let _in_use = (staging, memory);
        controller.push(&table, files, Vec::new(), if refresh { PushMode::ReplaceByName } else { PushMode::Append })
    });
    let pushed = pushed.await;
    uploads::count(&app, &pushed);
    Ok(Json(json!({"status": format!("Successfully uploaded {} segments of table: {name}", pushed?.segments)})))
}

fn read_manifest(path: &Path) -> io::Result<Vec<(String, String)>> {
    let unpacked = flate2::read::GzDecoder::new(std::fs::File::open(path)?).take(UNPACKED_BYTES_MAX);
    for entry in tar::Archive::new(unpacked).entries()? {
        let entry = entry?;
        if entry.path()?.ends_with(MANIFEST) {
            let (size, text) = (entry.size(), io::read_to_string(entry)?);
            let lines: Vec<_> = text.lines().take(2 * ROWS_MAX + 1).collect();
            if text.len() as u64 != size || lines.len() % 2 == 1 {
                return Err(io::Error::other(format!(
                    "{MANIFEST} needs two lines for each of up to {ROWS_MAX} segments"
                )));
            }
            return Ok(lines.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())).collect());
        }
    }
    Err(io::Error::other(format!("it has no file {MANIFEST}")))
}

/// Replace the file of a committed real-time segment, which keeps its offsets
///
/// The file comes as for /v2/segments.
#[utoipa::path(post, path = "/segments/reingested", tag = "Segment", params(("tableName" = String, Query)),
    request_body(content = Vec<u8>, content_type = "application/octet-stream"),
    responses((status = 200, description = "replaced"), (status = 403, description = "the URI is not allowed"),
        (status = 404, description = "no such table or segment")))]
pub(super) async fn reingested(
    State(app): State<AppState>,
    parameters: Parameters,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let table = in_database(parameters.one("tableName")?.unwrap_or_default(), request.headers())?;
    let staging = Staging::create(&app).await?;
    let path = staging.path().join("segment");
    receive_segment(&app, request, &path).await?;
    let target = app.controller.table_named(&table, Some(TableType::Realtime))?;
    convert_if_pinot(&app, path.clone(), None, |_, _| Ok(target)).await?;
    app.control(move |controller| {
        let (_in_use, table) = (staging, controller.table_named(&table, Some(TableType::Realtime))?);
        let name = push::open(&path, "of the request")?.0.info().name.clone();
        table.segment(&name).ok_or_else(|| Error::not_found("committed segment", &name, None))?;
        let status = format!("Successfully uploaded reingested segment: {name} of table: {}", table.name);
        controller.push(
            &table,
            vec![SegmentFile { name, path, checked: false }],
            Vec::new(),
            PushMode::ReplaceByName,
        )?;
        Ok::<_, Error>(Json(json!({"status": status})))
    })
    .await
}
