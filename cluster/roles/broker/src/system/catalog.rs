//! `system.tables`, `system.segments`, `system.columns`: what is stored, and how.

use super::rows::{Cell, Rows, time};
use super::{Definition, Known};
use crate::view::ServedTable;
use cluster_catalog::Segment;
use cluster_leaf::metadata::SegmentDetails;
use cluster_routing::hybrid::{Hybrid, has_future_times};
use cluster_types::TableType;
use shard_plan::Type;

pub const TABLES: &[Definition] = &[
    (
        "system.tables",
        &[
            ("name", Type::STRING),
            ("type", Type::STRING),
            ("rows", Type::LONG),
            ("segments", Type::LONG),
            ("bytes", Type::LONG),
            ("time_column", Type::STRING),
            ("start_time", Type::TIMESTAMP),
            ("end_time", Type::TIMESTAMP),
            ("created", Type::TIMESTAMP),
            ("enabled", Type::BOOLEAN),
            ("unavailable_segments", Type::LONG),
            ("retention_held_segments", Type::LONG),
            ("retention_waiting_segments", Type::LONG),
            ("future_segments", Type::LONG),
            ("possible_overlap_time", Type::TIMESTAMP),
        ],
        tables,
    ),
    (
        "system.segments",
        &[
            ("table_name", Type::STRING),
            ("name", Type::STRING),
            ("rows", Type::LONG),
            ("bytes", Type::LONG),
            ("start_time", Type::TIMESTAMP),
            ("end_time", Type::TIMESTAMP),
            ("sorted_by", Type::STRING),
            ("star_trees", Type::LONG),
            ("residency", Type::STRING),
            ("created", Type::TIMESTAMP),
            ("pushed", Type::TIMESTAMP),
            ("error", Type::STRING),
        ],
        segments,
    ),
    (
        "system.columns",
        &[
            ("table_name", Type::STRING),
            ("segment_name", Type::STRING),
            ("name", Type::STRING),
            ("type", Type::STRING),
            ("encoding", Type::STRING),
            ("bytes", Type::LONG),
            ("index_bytes", Type::LONG),
            ("distinct_values", Type::LONG),
            ("null_rows", Type::LONG),
            ("min_value", Type::STRING),
            ("max_value", Type::STRING),
            ("sorted", Type::BOOLEAN),
            ("dictionary", Type::BOOLEAN),
            ("indexes", Type::STRING),
        ],
        columns,
    ),
];

fn tables(known: &Known<'_>, rows: &mut Rows) {
    for table in known.view.filtered_tables() {
        let (name, mut cells) = (table.raw_name(), [Cell::Null; 15]);
        (cells[0], cells[1], cells[9]) = (name.as_str().into(), table.table_type().name().into(), table.enabled.into());
        rows.push(cells);
    }
    for served in known.view.tables() {
        let table = served.table();
        let time_column = table.config().ok().and_then(|config| config.segments_config.time_column_name.as_deref());
        let hybrid =
            (table.table_type() == TableType::Offline).then(|| Hybrid::of(known.view.state(), table)).flatten();
        // A bound may be a deleted value.
        let has_bounds = !known.view.state().has_deleted_rows(table.incarnation);
        rows.push([
            table.raw_name().as_str().into(),
            table.table_type().name().into(),
            table.rows().into(),
            table.segment_count().into(),
            table.bytes().into(),
            time_column.into(),
            time(table.segments().filter_map(|segment| segment.min_time_ms).min().filter(|_| has_bounds)),
            time(table.segments().filter_map(|segment| segment.max_time_ms).max().filter(|_| has_bounds)),
            Cell::Time(table.created_ms),
            table.enabled.into(),
            served.unavailable().len().into(),
            known.view.state().retention_held(table.incarnation).into(),
            Hybrid::waiting_segments(known.view.state(), table).into(),
            table.segments().filter(|segment| has_future_times(segment)).count().into(),
            time(hybrid.and_then(|hybrid| hybrid.split.possible_overlap_ms())),
        ]);
    }
}

fn segments(known: &Known<'_>, rows: &mut Rows) {
    for served in known.view.tables() {
        let (table, name) = (served.table(), served.table().raw_name());
        for segment in table.segments() {
            let details = details(known, served, segment, false);
            let error = served.unavailable().iter().find(|unavailable| unavailable.segment == *segment.name);
            let has_bounds = known.view.state().deleted_parts(table.incarnation, segment.ordinal, segment.generation) == 0;
            rows.push([
                name.as_str().into(),
                (&*segment.name).into(),
                segment.rows.into(),
                segment.bytes.into(),
                time(segment.min_time_ms.filter(|_| has_bounds)),
                time(segment.max_time_ms.filter(|_| has_bounds)),
                details.as_ref().map(|details| details.sorted_by.as_str()).into(),
                details.as_ref().map(|details| details.star_trees).into(),
                details.as_ref().map(|details| details.residency.as_str()).into(),
                Cell::Time(segment.created_ms),
                Cell::Time(segment.pushed_ms),
                error.map(|error| error.reason.as_str()).into(),
            ]);
        }
    }
}

fn columns(known: &Known<'_>, rows: &mut Rows) {
    for served in known.view.tables() {
        let name = served.table().raw_name();
        for segment in served.table().segments() {
            // A bound may be a deleted value.
            let has_bounds =
                known.view.state().deleted_parts(served.table().incarnation, segment.ordinal, segment.generation) == 0;
            for column in details(known, served, segment, true).iter().flat_map(|details| &details.columns) {
                rows.push([
                    name.as_str().into(),
                    (&*segment.name).into(),
                    column.name.as_str().into(),
                    column.data_type.as_str().into(),
                    column.encoding.as_str().into(),
                    column.bytes.into(),
                    column.index_bytes.into(),
                    column.distinct_values.into(),
                    column.null_rows.into(),
                    column.min.as_deref().filter(|_| has_bounds).into(),
                    column.max.as_deref().filter(|_| has_bounds).into(),
                    column.sorted.into(),
                    column.dictionary.into(),
                    column.indexes.as_str().into(),
                ]);
            }
        }
    }
}

/// From the local copy, or else from a server that has one.
fn details(known: &Known<'_>, served: &ServedTable, segment: &Segment, with_columns: bool) -> Option<SegmentDetails> {
    match served.handle(segment.ordinal, segment.generation) {
        Some(handle) => SegmentDetails::of(&handle, with_columns),
        None => known.view.remote_rows()?.segments.get(&(served.table().incarnation, segment.ordinal)).cloned(),
    }
}
