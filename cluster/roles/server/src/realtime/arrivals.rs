//! The stream order of a committed segment's rows. Each row keeps its arrival number through all generations.

use super::error::{Error, Result};
use super::upsert::{KeyRules, Watermarks};
use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use arrow_array::types::Int32Type;
use cluster_ingest::stream_segment::{ARRIVAL_COLUMN, OUT_OF_ORDER_COLUMN, WATERMARK_COLUMN};
use roaring::RoaringBitmap;
use segfmt::{ColumnSpec, DataType};
use shard::SegmentHandle;

fn hidden_column(file: &SegmentHandle, name: &str, data_type: DataType) -> Result<Option<ArrayRef>> {
    if file.source().column(name).is_none() {
        return Ok(None);
    }
    let rows: Vec<u32> = (0..file.rows() as u32).collect();
    Ok(Some(shard::read_rows(file, &[ColumnSpec::new(name, data_type)], &rows)?.remove_column(0)))
}

pub(super) fn out_of_order_rows(file: &SegmentHandle) -> Result<RoaringBitmap> {
    let flags = hidden_column(file, OUT_OF_ORDER_COLUMN, DataType::Boolean)?;
    Ok(flags.iter().flat_map(|flags| flags.as_boolean().values().set_indices_u32()).collect())
}

pub(super) fn watermarks(rules: Option<&KeyRules>, file: &SegmentHandle) -> Watermarks {
    if file.segment().is_some_and(|footer| footer.info().identity.sequence.is_none()) {
        return Watermarks::None;
    }
    let is_missing = rules.is_some_and(KeyRules::stores_watermarks) && file.source().column(WATERMARK_COLUMN).is_none();
    if is_missing { Watermarks::Derived } else { Watermarks::Stored }
}

/// Each row's arrival number, in the order of the file.
fn arrivals(file: &SegmentHandle) -> Result<Vec<u32>> {
    Ok(match hidden_column(file, ARRIVAL_COLUMN, DataType::Int)? {
        Some(stored) => stored.as_primitive::<Int32Type>().values().iter().map(|number| *number as u32).collect(),
        None => (0..file.rows() as u32).collect(),
    })
}

/// The position of each arrival number. Removed rows leave gaps.
fn positions(file: &SegmentHandle) -> Result<Vec<Option<u32>>> {
    let arrivals = arrivals(file)?;
    let mut positions = vec![None; arrivals.iter().max().map_or(0, |last| *last as usize + 1)];
    (0..).zip(arrivals).for_each(|(position, arrival)| positions[arrival as usize] = Some(position));
    Ok(positions)
}

/// Each row's position in the file, in arrival order. `None` if the file is in arrival order.
pub(super) fn sorted_positions(file: &SegmentHandle) -> Result<Option<Vec<u32>>> {
    let is_reordered = file.source().column(ARRIVAL_COLUMN).is_some();
    is_reordered.then(|| Ok(positions(file)?.into_iter().flatten().collect())).transpose()
}

/// For each row of `old`, its position in `new`.
pub(super) fn moves(old: &SegmentHandle, new: &SegmentHandle) -> Result<Vec<Option<u32>>> {
    let positions = positions(new)?;
    let moves: Vec<_> = arrivals(old)?.into_iter().map(|arrival| *positions.get(arrival as usize)?).collect();
    if moves.iter().flatten().count() as u64 != new.rows() {
        return Err(Error::Outdated("a committed segment was replaced by one with other rows"));
    }
    Ok(moves)
}
