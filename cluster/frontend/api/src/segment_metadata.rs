//! What a segment is made of, under Pinot's keys.

use super::extract::{Path, Query, Tables};
use super::parameters::{TypeParameter, asked_columns, in_database, pairs};
use super::{ApiError, AppState};
use crate::one_node::Controller;
use crate::realtime::segments::{committed_fields, open_metadata};
use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;
use cluster_catalog::{Segment, Table};
use cluster_types::segment_value;
use segfmt::RegionKind;
use segfmt::stats::RowSet;
use serde_json::{Map, Value, json};

/// Metadata of all segments of a table, by name; `columns` as for one segment
#[utoipa::path(get, path = "/segments/{tableName}/metadata", tag = "Segment",
    params(("tableName" = String, Path), TypeParameter,
    ("segments" = Option<Vec<String>>, Query, description = "A segment name; may be repeated"), ("columns" = Option<String>, Query, description = "* or a name; may be repeated")),
    responses((status = 200, description = "`{segment: {...}}`"), (status = 404, description = "no such table")))]
pub async fn all(
    State(app): State<AppState>,
    RawQuery(query): RawQuery,
    tables: Tables,
) -> Result<Json<Value>, ApiError> {
    let wanted = asked_columns(query.as_deref());
    let described = app.control(move |controller| {
        let parameters = Query(pairs(query.as_deref()));
        let names = parameters.all("segments");
        // One state for the segments and their deleted rows, or a backup could take a file that was just erased.
        let state = controller.state();
        let current = tables.0.iter().map(|table| state.table(table.incarnation).unwrap_or(table).clone());
        let tables = Tables(current.collect());
        let selected = tables.segments().filter(|(_, segment)| names.is_empty() || names.contains(&&*segment.name));
        let rows = selected.map(|(table, segment)| {
            Ok((segment.name.to_string(), Value::Object(described(controller, &state, table, segment, &wanted)?)))
        });
        rows.collect::<Result<Map<String, Value>, cluster_controller::Error>>()
    });
    Ok(Json(Value::Object(described.await?)))
}

/// Metadata of a segment; `columns=*` or `columns=a&columns=b` adds what its footer says of columns
#[utoipa::path(get, path = "/segments/{tableName}/{segmentName}/metadata", tag = "Segment",
    params(("tableName" = String, Path), ("segmentName" = String, Path), ("columns" = Option<String>, Query, description = "* or a name; may be repeated")),
    responses((status = 200, description = "metadata"), (status = 404, description = "no such segment")))]
pub async fn one(
    State(app): State<AppState>,
    Path((table, segment)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let halves = app.controller.tables_named(&in_database(&table, &headers)?, None)?;
    if let Some((_, metadata)) = open_metadata(&halves).find(|(name, _)| *name == segment) {
        return Ok(Json(metadata));
    }
    let (table, segment) = app.segment(&in_database(&table, &headers)?, &segment)?;
    let wanted = asked_columns(query.as_deref());
    let described =
        app.control(move |controller| described(controller, &controller.state(), &table, &segment, &wanted));
    Ok(Json(Value::Object(described.await?)))
}

/// What the catalog says of a segment, and its footer of the columns that are wanted.
fn described(
    controller: &Controller,
    state: &cluster_catalog::State,
    table: &Table,
    segment: &Segment,
    wanted: &[String],
) -> Result<Map<String, Value>, cluster_controller::Error> {
    let mut answer = summary(table, segment);
    let has_deleted_rows = mark_deleted_rows(state, table, segment, &mut answer);
    if wanted.is_empty() {
        return Ok(answer);
    }
    let footer = controller.footer(segment)?;
    let asked = |name: &str| wanted.iter().any(|w| w == "*" || w == name);
    let failed = |source| cluster_controller::Error::Segment { name: segment.name.to_string(), source };
    let (mut columns, mut indexes) = (Vec::new(), Map::new());
    for column in footer.columns().iter().filter(|column| asked(column.name())) {
        let mut metadata = column_metadata(column).map_err(failed)?;
        if has_deleted_rows {
            // A bound may be a deleted value.
            (metadata["minValue"], metadata["maxValue"]) = (Value::Null, Value::Null);
        }
        columns.push(metadata);
        indexes.insert(column.name().to_owned(), index_metadata(column));
    }
    let star_trees = footer.star_trees().iter().map(|tree| json!({"sizeInBytes": tree.len})).collect();
    answer.insert("columns".to_owned(), Value::Array(columns));
    answer.insert("indexes".to_owned(), Value::Object(indexes));
    answer.insert("star-tree-index".to_owned(), Value::Array(star_trees));
    Ok(answer)
}

/// Returns whether the segment has any. Its time range is removed, because a bound may be a deleted value.
fn mark_deleted_rows(state: &cluster_catalog::State, table: &Table, segment: &Segment, fields: &mut Map<String, Value>) -> bool {
    let has_deleted_rows = state.deleted_parts(table.incarnation, segment.ordinal, segment.generation) > 0;
    if has_deleted_rows {
        let bounds = ["startTimeMillis", "endTimeMillis", "segment.start.time", "segment.end.time"];
        fields.extend(bounds.map(|key| (key.to_owned(), Value::Null)));
        fields.insert("hasDeletedRows".to_owned(), Value::Bool(true));
    }
    has_deleted_rows
}

fn summary(table: &Table, segment: &Segment) -> Map<String, Value> {
    let time = |ms: Option<i64>| ms.map_or(Value::Null, Value::from);
    let value = json!({
        "segmentName": &*segment.name,
        "totalDocs": segment.rows,
        "startTimeMillis": segment.min_time_ms,
        "endTimeMillis": segment.max_time_ms,
        "crc": segment.digest,
        "creationTimeMillis": segment.created_ms,
        "segment.name": &*segment.name,
        "segment.table.name": table.name,
        "segment.crc": segment.digest,
        "segment.creation.time": segment.created_ms.to_string(),
        "segment.push.time": segment.pushed_ms.to_string(),
        "segment.total.docs": segment.rows.to_string(),
        "segment.size.in.bytes": segment.bytes.to_string(),
        "segment.start.time": time(segment.min_time_ms),
        "segment.end.time": time(segment.max_time_ms),
        "segment.time.unit": "MILLISECONDS",
        "segment.download.url": segment.key.to_string(),
        "ordinal": segment.ordinal.0,
        "generation": segment.generation.0,
        "schemaVersion": segment.schema_version,
        "indexVersion": segment.index_version,
        "inputDigests": segment.inputs,
    });
    match value {
        Value::Object(map) => map.into_iter().chain(committed_fields(table, segment)).collect(),
        _ => Map::new(),
    }
}

fn column_metadata(column: &segfmt::Column) -> segfmt::Result<Value> {
    let bound =
        |value: Option<segfmt::Value>| value.map_or(Value::Null, |value| Value::String(segment_value::text(&value)));
    Ok(json!({
        "columnName": column.name(),
        "dataType": column.data_type().pinot_name(),
        "singleValue": !column.multi_value(),
        "cardinality": column.cardinality(),
        "hasDictionary": column.has_dictionary(),
        "sorted": column.is_sorted(),
        "hasNulls": column.has_nulls(),
        "nullRows": column.null_rows(),
        "minValue": bound(column.min(RowSet::NonNull)?),
        "maxValue": bound(column.max(RowSet::NonNull)?),
        "maxNumberOfMultiValues": column.max_list(),
        "columnMaxLength": column.max_len(),
        "encodedBytes": column.encoded_bytes(),
    }))
}

fn index_metadata(column: &segfmt::Column) -> Value {
    let has = |kind| if column.region(kind).is_some() { "YES" } else { "NO" };
    json!({
        "dictionary": if column.has_dictionary() { "YES" } else { "NO" },
        "forward-index": "YES",
        "inverted-index": has(RegionKind::Inverted),
        "range-index": has(RegionKind::Range),
        "bloom-filter": has(RegionKind::Bloom),
        "null-value-vector-reader": has(RegionKind::NullBitmap),
    })
}

/// Digests of all segments, by name
#[utoipa::path(get, path = "/segments/{tableName}/crc", tag = "Segment", params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{segment: digest}`"), (status = 404, description = "no such table")))]
pub async fn crc(tables: Tables) -> Json<Value> {
    let rows = tables.segments().map(|(_, segment)| (segment.name.to_string(), segment.digest.clone().into()));
    Json(Value::Object(rows.collect()))
}

/// What the catalog knows of all segments, by name
#[utoipa::path(get, path = "/segments/{tableName}/zkmetadata", tag = "Segment", operation_id = "zk_metadata",
    params(("tableName" = String, Path), TypeParameter),
    responses((status = 200, description = "`{segment: {...}}`"), (status = 404, description = "no such table")))]
pub(crate) async fn catalog_metadata(State(app): State<AppState>, tables: Tables) -> Json<Value> {
    let (state, mut all) = (app.controller.state(), zk_metadata(Tables(tables.0.clone())).await);
    for (table, segment) in tables.segments() {
        if let Some(fields) = all[&*segment.name].as_object_mut() {
            mark_deleted_rows(&state, table, segment, fields);
        }
    }
    all
}

/// The catalog's fields of each segment, whether or not it has deleted rows.
pub async fn zk_metadata(tables: Tables) -> Json<Value> {
    let rows = tables.segments().map(|(table, segment)| (segment.name.to_string(), summary(table, segment).into()));
    Json(Value::Object(rows.chain(open_metadata(&tables.0)).collect()))
}
