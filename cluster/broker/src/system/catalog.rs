//! `system.tables`, `system.segments`, `system.columns`: what is stored, and how.

use super::rows::{Cell, Rows, time};
use super::{Definition, Known};
use crate::view::ServedTable;
use cluster_types::segment_value;
use segfmt::stats::RowSet;
use segfmt::{Column, RegionKind};
use shard::SegmentHandle;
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
    for served in known.view.tables() {
        let table = served.table();
        let time_column = table.config().ok().and_then(|config| config.segments_config.time_column_name.as_deref());
        rows.push([
            table.raw_name().as_str().into(),
            table.table_type().name().into(),
            table.rows().into(),
            table.segment_count().into(),
            table.bytes().into(),
            time_column.into(),
            time(table.segments().filter_map(|segment| segment.min_time_ms).min()),
            time(table.segments().filter_map(|segment| segment.max_time_ms).max()),
            Cell::Time(table.created_ms),
            table.enabled.into(),
            served.unavailable().len().into(),
            known.view.state().retention_held(table.incarnation).into(),
        ]);
    }
}

fn segments(known: &Known<'_>, rows: &mut Rows) {
    for served in known.view.tables() {
        let (table, name) = (served.table(), served.table().raw_name());
        for segment in table.segments() {
            let handle = served.handle(segment.ordinal, segment.generation);
            let file = handle.as_ref().and_then(|handle| handle.segment());
            let sorted_by = file.map(|file| file.info().sort_columns.join(", "));
            let error = served.unavailable().iter().find(|unavailable| unavailable.segment == *segment.name);
            rows.push([
                name.as_str().into(),
                (&*segment.name).into(),
                segment.rows.into(),
                segment.bytes.into(),
                time(segment.min_time_ms),
                time(segment.max_time_ms),
                sorted_by.as_deref().into(),
                file.map(|file| file.star_trees().len()).into(),
                handle.as_ref().map(|handle| handle.residency()).into(),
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
        for handle in &served.snapshot().segments {
            columns_of(&name, served, handle, rows);
        }
    }
}

fn columns_of(table: &str, served: &ServedTable, handle: &SegmentHandle, rows: &mut Rows) {
    let Some(file) = handle.segment() else { return };
    let key = handle.key();
    let segment = served.table().segment_by_ordinal(cluster_types::SegmentOrdinal(key.ordinal));
    let segment_name = segment.map_or(file.info().name.as_str(), |segment| &segment.name);
    for column in file.columns() {
        let array = if column.multi_value() { "_ARRAY" } else { "" };
        let data_type = format!("{}{array}", column.data_type().pinot_name());
        // A bound that cannot be read says so: the row is still true.
        let bound = |value: segfmt::Result<Option<segfmt::Value>>| match value {
            Ok(value) => value.as_ref().map(segment_value::text),
            Err(error) => Some(format!("damaged: {error}")),
        };
        let (min, max) = (bound(column.min(RowSet::NonNull)), bound(column.max(RowSet::NonNull)));
        let indexes = indexes(column);
        rows.push([
            table.into(),
            segment_name.into(),
            column.name().into(),
            data_type.as_str().into(),
            encodings(column).as_str().into(),
            column.encoded_bytes().into(),
            indexes.iter().map(|(_, bytes)| bytes).sum::<u64>().into(),
            column.cardinality().into(),
            column.null_rows().into(),
            min.as_deref().into(),
            max.as_deref().into(),
            column.is_sorted().into(),
            column.has_dictionary().into(),
            indexes.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ").as_str().into(),
        ]);
    }
}

/// How the column's pages are laid out: each way once, in the order of the blocks.
fn encodings(column: &Column) -> String {
    let mut names: Vec<&str> = Vec::new();
    for encoding in (0..column.blocks()).filter_map(|block| column.encoding(block)) {
        if !names.contains(&encoding.name()) {
            names.push(encoding.name());
        }
    }
    names.join(", ")
}

/// The column's indexes and their bytes.
fn indexes(column: &Column) -> Vec<(&'static str, u64)> {
    let kinds = [
        (RegionKind::Sorted, "sorted"),
        (RegionKind::Inverted, "inverted"),
        (RegionKind::Range, "range"),
        (RegionKind::Bloom, "bloom"),
    ];
    kinds.into_iter().filter_map(|(kind, name)| Some((name, column.region(kind)?.len))).collect()
}
