//! What a broker needs from segment footers, which only servers have.

use cluster_types::segment_value;
use segfmt::{Column, RegionKind, RowSet, Value};
use serde::{Deserialize, Serialize};
use shard::SegmentHandle;

/// One column of one segment. The ranges are inclusive, and known for integers and timestamps only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnStatistics {
    pub distinct: u64,
    /// Includes the default value that null rows store. Brokers know of nulls by its being wider than `non_null_range`.
    pub stored_range: Option<(i64, i64)>,
    pub non_null_range: Option<(i64, i64)>,
}

impl ColumnStatistics {
    /// `None` if the segment lacks the column.
    pub fn of(handle: &SegmentHandle, column: &str) -> Option<ColumnStatistics> {
        let column = handle.segment()?.column(column)?;
        let integer = |value: segfmt::Result<Option<Value>>| match value.ok()?? {
            Value::Int(value) => Some(i64::from(value)),
            Value::Long(value) | Value::Timestamp(value) => Some(value),
            _ => None,
        };
        let range = |rows| integer(column.min(rows)).zip(integer(column.max(rows)));
        let (mut stored_range, non_null_range) = (range(RowSet::All), range(RowSet::NonNull));
        if column.has_nulls() && stored_range == non_null_range {
            stored_range = stored_range.map(|(min, max)| (min.saturating_sub(1), max.saturating_add(1)));
        }
        Some(ColumnStatistics {
            distinct: column.cardinality().map_or(handle.rows(), u64::from),
            stored_range,
            non_null_range,
        })
    }
}

/// The part of `system.segments` and `system.columns` that the catalog does not have.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SegmentDetails {
    pub sorted_by: String,
    pub star_trees: usize,
    pub residency: String,
    pub columns: Vec<ColumnDetails>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ColumnDetails {
    pub name: String,
    pub data_type: String,
    pub encoding: String,
    pub bytes: u64,
    pub index_bytes: u64,
    pub distinct_values: Option<u32>,
    pub null_rows: u64,
    pub min: Option<String>,
    pub max: Option<String>,
    pub sorted: bool,
    pub dictionary: bool,
    pub indexes: String,
}

impl SegmentDetails {
    /// `None` if the segment is not a file.
    pub fn of(handle: &SegmentHandle, with_columns: bool) -> Option<SegmentDetails> {
        let file = handle.segment()?;
        Some(SegmentDetails {
            sorted_by: file.info().sort_columns.join(", "),
            star_trees: file.star_trees().len(),
            residency: handle.residency().to_owned(),
            columns: if with_columns { file.columns().iter().map(column_details).collect() } else { Vec::new() },
        })
    }
}

fn column_details(column: &Column) -> ColumnDetails {
    let array = if column.multi_value() { "_ARRAY" } else { "" };
    // A bound that cannot be read says so: the row is still true.
    let bound = |value: segfmt::Result<Option<Value>>| match value {
        Ok(value) => value.as_ref().map(segment_value::text),
        Err(error) => Some(format!("damaged: {error}")),
    };
    let indexes = indexes(column);
    ColumnDetails {
        name: column.name().to_owned(),
        data_type: format!("{}{array}", column.data_type().pinot_name()),
        encoding: encodings(column),
        bytes: column.encoded_bytes(),
        index_bytes: indexes.iter().map(|(_, bytes)| bytes).sum(),
        distinct_values: column.cardinality(),
        null_rows: column.null_rows(),
        min: bound(column.min(RowSet::NonNull)),
        max: bound(column.max(RowSet::NonNull)),
        sorted: column.is_sorted(),
        dictionary: column.has_dictionary(),
        indexes: indexes.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", "),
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
