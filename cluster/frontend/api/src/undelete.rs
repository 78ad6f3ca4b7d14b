//! `/deleted`: lists and restores tables and segments within their recovery window.

use crate::extract::{Parameters, Path};
use crate::parameters::in_database;
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use chrono::{DateTime, SecondsFormat};
use cluster_catalog::Tombstone;
use cluster_catalog::state::Subject;
use cluster_controller::undelete::SegmentSelection;
use serde_json::{Value, json};

fn describe(tombstone: &Tombstone) -> Value {
    let time = |ms| DateTime::from_timestamp_millis(ms).map(|time| time.to_rfc3339_opts(SecondsFormat::Secs, true));
    let mut entry = match &tombstone.subject {
        Subject::Segment { name, bytes, .. } => json!({"name": name, "bytes": bytes, "reason": tombstone.reason}),
        Subject::Table(table) => {
            json!({"name": table.name, "bytes": table.bytes(), "rows": table.rows(), "segments": table.segment_count()})
        }
    };
    entry["id"] = json!(tombstone.id);
    entry["deletedAt"] = json!(time(tombstone.dropped_ms));
    entry["recoverableUntil"] = json!(time(tombstone.delete_after_ms));
    entry
}

fn parse_id(text: &str) -> Result<u64, ApiError> {
    text.parse().map_err(|_| ApiError::bad_request(format!("id must be a number, not `{text}`")))
}

/// Dropped tables that can be restored
#[utoipa::path(get, path = "/deleted/tables", tag = "Table",
    responses((status = 200, description = "`[{id, name, rows, segments, bytes, deletedAt, recoverableUntil}]`")))]
pub(crate) async fn list_tables(State(app): State<AppState>) -> Json<Value> {
    let tombstones = app.controller.recoverable();
    Json(tombstones.iter().filter(|t| matches!(t.subject, Subject::Table(_))).map(|t| describe(t)).collect())
}

/// Deleted and replaced segments of a table that can be restored
#[utoipa::path(get, path = "/deleted/segments/{tableName}", tag = "Segment", params(("tableName" = String, Path)),
    responses((status = 200, description = "`[{id, name, reason, bytes, deletedAt, recoverableUntil}]`"),
        (status = 404, description = "no such table")))]
pub(crate) async fn list_segments(
    State(app): State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let table = app.controller.table_named(&in_database(&name, &headers)?, None)?;
    Ok(Json(
        app.controller.recoverable().iter().filter(|t| t.table == table.incarnation).map(|t| describe(t)).collect(),
    ))
}

/// Restore a dropped table with its config, schema and segments
#[utoipa::path(post, path = "/deleted/tables/{tableName}/undelete", tag = "Table",
    params(("tableName" = String, Path),
        ("id" = Option<u64>, Query, description = "Which deletion to undo; the latest by default"),
        ("dryRun" = Option<bool>, Query, description = "Run the checks and change nothing")),
    responses((status = 200, description = "`{table, rows, segments, schema, restored}`"),
        (status = 404, description = "nothing to restore"), (status = 409, description = "the name is in use")))]
pub(crate) async fn table(
    State(app): State<AppState>,
    Path(name): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let name = in_database(&name, &headers)?;
    let (id, dry_run) = (parameters.one("id")?.map(parse_id).transpose()?, parameters.flag("dryRun")?);
    let (table, schema) = app.control(move |controller| controller.undelete_table(&name, id, dry_run)).await?;
    let (rows, segments) = (table.rows(), table.segment_count());
    Ok(Json(json!({"table": table.name, "rows": rows, "segments": segments, "schema": schema, "restored": !dry_run})))
}

/// Delete the files of a dropped table, or of a table's deleted segments, for good
#[utoipa::path(delete, path = "/deleted/tables/{tableName}", tag = "Table",
    params(("tableName" = String, Path), ("dryRun" = Option<bool>, Query, description = "List what would go and change nothing")),
    responses((status = 200, description = "`{table, bytes, entries, purged}`"), (status = 404, description = "nothing to purge")))]
pub(crate) async fn purge(
    State(app): State<AppState>,
    Path(name): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let (table, dry_run) = (in_database(&name, &headers)?, parameters.flag("dryRun")?);
    let name = table.clone();
    let purged = app.control(move |controller| controller.purge_table(&name, dry_run)).await?;
    let entries: Vec<Value> = purged.iter().map(|tombstone| describe(tombstone)).collect();
    let bytes: u64 = entries.iter().filter_map(|entry| entry["bytes"].as_u64()).sum();
    Ok(Json(json!({"table": table, "bytes": bytes, "entries": entries, "purged": !dry_run})))
}

/// Restore deleted segments
#[utoipa::path(post, path = "/deleted/segments/{tableName}/undelete", tag = "Segment",
    params(("tableName" = String, Path),
        ("segments" = Option<Vec<String>>, Query, description = "A segment name; may be repeated"),
        ("id" = Option<Vec<u64>>, Query, description = "An id from the list of deleted segments; may be repeated"),
        ("all" = Option<bool>, Query, description = "Every deleted segment whose name is free, except replaced ones"),
        ("dryRun" = Option<bool>, Query, description = "Run the checks and change nothing")),
    responses((status = 200, description = "`{table, rows, segments, names, restored}`"),
        (status = 404, description = "nothing to restore"), (status = 409, description = "a name is in use")))]
pub(crate) async fn segments(
    State(app): State<AppState>,
    Path(name): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let (names, ids, dry_run) = (parameters.all("segments"), parameters.all("id"), parameters.flag("dryRun")?);
    let selection = match (names.len(), ids.len(), parameters.flag("all")?) {
        (1.., 0, false) => SegmentSelection::Names(names.into_iter().map(str::to_owned).collect()),
        (0, 1.., false) => SegmentSelection::Ids(ids.into_iter().map(parse_id).collect::<Result<_, _>>()?),
        (0, 0, true) => SegmentSelection::All,
        _ => return Err(ApiError::bad_request("give exactly one of segments=NAME, id=ID and all=true")),
    };
    let table = app.controller.table_named(&in_database(&name, &headers)?, None)?;
    let name = table.name.clone();
    let restored = app.control(move |controller| controller.undelete_segments(&table, &selection, dry_run)).await?;
    let rows: u64 = restored.iter().map(|segment| segment.rows).sum();
    let names: Vec<&str> = restored.iter().map(|segment| segment.name.as_str()).collect();
    Ok(Json(json!({"table": name, "rows": rows, "segments": names.len(), "names": names, "restored": !dry_run})))
}
