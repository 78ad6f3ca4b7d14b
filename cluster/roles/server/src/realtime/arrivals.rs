//! The stream order of a committed segment's rows. Each row keeps its arrival number through all generations, and in a
//! merged segment also the sequence of the segment that it arrived in.

use super::error::{Error, Result};
use super::upsert::{KeyRules, Moves, Watermarks};
use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use cluster_ingest::stream_segment::{ARRIVAL_COLUMN, OUT_OF_ORDER_COLUMN, SEQUENCE_COLUMN, WATERMARK_COLUMN};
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

pub(super) fn is_merged(file: &SegmentHandle) -> bool {
    file.source().column(SEQUENCE_COLUMN).is_some()
}

/// Each row's sequence and arrival number, in the order of the file. `sequence` is that of the file.
fn origins(file: &SegmentHandle, sequence: u64) -> Result<Vec<u64>> {
    let sequences = hidden_column(file, SEQUENCE_COLUMN, DataType::Long)?;
    let sequences = sequences.as_ref().map(|stored| stored.as_primitive::<Int64Type>().values());
    // The catalog keeps sequences below 2^32.
    let origin = |(row, arrival): (usize, u32)| {
        sequences.map_or(sequence, |stored| stored[row].cast_unsigned()) << 32 | u64::from(arrival)
    };
    Ok(arrivals(file)?.into_iter().enumerate().map(origin).collect())
}

/// Each row's origin and position, in arrival order.
fn in_arrival_order(file: &SegmentHandle, sequence: u64) -> Result<Vec<(u64, u32)>> {
    let mut rows: Vec<_> = origins(file, sequence)?.into_iter().zip(0..).collect();
    rows.sort_unstable();
    Ok(rows)
}

/// Each row's position in the file, in arrival order. `None` if the file is in arrival order.
pub(super) fn sorted_positions(file: &SegmentHandle) -> Result<Option<Vec<u32>>> {
    let is_reordered = file.source().column(ARRIVAL_COLUMN).is_some();
    is_reordered.then(|| Ok(in_arrival_order(file, 0)?.into_iter().map(|(_, position)| position).collect())).transpose()
}

/// Where the rows of the `old` files are in `new`. All come with their sequences, and `new` has that of the last one.
pub(super) fn moves(old: &[(u64, &SegmentHandle)], new: (u64, &SegmentHandle)) -> Result<Vec<Moves>> {
    let mut targets = in_arrival_order(new.1, new.0)?.into_iter().peekable();
    let mut all = Vec::new();
    for (sequence, file) in old {
        let mut moves = vec![None; file.rows() as usize];
        for (origin, position) in in_arrival_order(file, *sequence)? {
            moves[position as usize] = targets.next_if(|(of, _)| *of == origin).map(|(_, target)| target);
        }
        all.push(moves);
    }
    match targets.next() {
        None => Ok(all),
        Some(_) => Err(Error::Outdated("a committed segment was replaced by one with other rows")),
    }
}
