//! Deletes segments by time range or by stream position.

use super::{named_segments, one_table};
use crate::extract::{Parameters, Query, Tables};
use crate::parameters::{DropParameters, flag};
use crate::segments::SelectParameters;
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use cluster_catalog::command::ROWS_MAX;
use cluster_controller::Error;
use serde_json::{Value, json};

/// Drop the segments of a time range
///
/// Both timestamps are required, and `excludeOverlapping` is true by default.
#[utoipa::path(delete, path = "/segments/{tableName}/choose", tag = "Segment", params(("tableName" = String, Path), DropParameters, SelectParameters),
    responses((status = 200, description = "dropped"), (status = 404, description = "no such table")))]
pub(super) async fn by_time(
    State(app): State<AppState>,
    Tables(tables): Tables,
    Query(options): Query<DropParameters>,
    Query(mut range): Query<SelectParameters>,
) -> Result<Json<Value>, ApiError> {
    if range.start_timestamp.zip(range.end_timestamp).is_none_or(|(start, end)| start >= end) {
        return Err(ApiError::bad_request("startTimestamp and a later endTimestamp are required"));
    }
    range.exclude_overlapping.get_or_insert(true);
    app.control(move |controller| {
        let mut count = 0;
        for table in &tables {
            let names: Vec<_> = table.segments().filter(|s| range.contains(s)).map(|s| s.name.to_string()).collect();
            for names in names.chunks(ROWS_MAX) {
                let current = controller.table_named(&table.name, None)?;
                count += controller.drop_segments(&current, Some(names.to_vec()), options.retention.as_deref())?;
            }
        }
        let status = format!("Deleted {count} segments from table: {}", tables[0].raw_name());
        Ok::<_, Error>(Json(json!({"status": status})))
    })
    .await
}

/// Drop consumed segments and all later ones of their partitions, and consume their offsets again
#[utoipa::path(delete, path = "/deleteSegmentsFromSequenceNum/{tableName}", tag = "Segment", params(("tableName" = String, Path),
        ("segments" = Vec<String>, Query, description = "The first segment to drop; may be repeated"),
        ("dryRun" = Option<bool>, Query, description = "Only list the segments (default true)"),
        ("force" = Option<bool>, Query, description = "Even if the table is not paused")),
    responses((status = 200, description = "`{tableName, dryRun, partitions}`"), (status = 404, description = "no such table or segment"),
        (status = 409, description = "the table is not paused, or changed meanwhile")))]
pub(super) async fn from_sequence(
    State(app): State<AppState>,
    tables: Tables,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let (table, dry_run) = (one_table(tables)?, flag("dryRun", parameters.one("dryRun")?, true)?);
    if parameters.all("segments").is_empty() {
        return Err(ApiError::bad_request("segments is required"));
    }
    if !parameters.flag("force")? && table.stream().pause().is_none() {
        return Err(Error::Refused("pause the table's consumption first, or pass force=true".to_owned()).into());
    }
    app.control(move |controller| {
        let dropped = controller.rewind(&table, &named_segments(&table, &parameters, "segments")?, dry_run)?;
        let partitions = dropped.iter().map(|(partition, names)| {
            let shown = json!({
                "segmentsToDelete": names,
                "oldestSegment": names.first(),
                "latestSegment": names.last(),
                "segmentCount": names.len(),
            });
            (partition.to_string(), shown)
        });
        let partitions: Value = partitions.collect();
        Ok::<_, Error>(Json(json!({"tableName": table.name, "dryRun": dry_run, "partitions": partitions})))
    })
    .await
}
