//! The rows of the open segment, with the offset of each, so that it can be cut wherever the cluster decides.

use super::definition::Definition;
use super::error::Result;
use super::upsert::HiddenColumns;
use arrow_array::cast::AsArray;
use arrow_array::{Array, RecordBatch};
use shard::memory::{MemoryPool, Purpose, Reservation};
use shard::{ConsumingSegment, ConsumingSnapshot, Validity};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The weight of a list element in a column's size. It makes 1 GiB equal to the format's limit on values per block.
const LIST_VALUE_BYTES: u64 = (1 << 30) / segfmt::MAX_BLOCK_VALUES as u64;

/// The stream offsets of rows, as runs of consecutive offsets. One message may give several rows.
#[derive(Default)]
pub(super) struct Offsets {
    /// The first row of each run, and its offset.
    runs: Vec<(u32, u64)>,
    rows: u32,
}

impl Offsets {
    fn push(&mut self, offset: u64) {
        if self.runs.last().is_none_or(|(row, first)| first + u64::from(self.rows - row) != offset) {
            self.runs.push((self.rows, offset));
        }
        self.rows += 1;
    }

    pub fn of_row(&self, row: u32) -> u64 {
        let (first_row, offset) = self.runs[self.runs.partition_point(|(first_row, _)| *first_row <= row) - 1];
        offset + u64::from(row - first_row)
    }

    pub fn rows_before(&self, offset: u64) -> u32 {
        let (before, after) = self.runs.split_at(self.runs.partition_point(|(_, first)| *first < offset));
        let end = after.first().map_or(self.rows, |(row, _)| *row);
        before.last().map_or(0, |(row, first)| row + (offset - first).min(u64::from(end - row)) as u32)
    }
}

pub(super) struct Consuming {
    pub sequence: u64,
    pub start: u64,
    /// 0 if the segment was already committed when this replica came to it.
    pub created_ms: i64,
    pub segment: ConsumingSegment,
    pub offsets: Offsets,
    pub memory: Reservation,
    /// The decoded size of each column, by name.
    column_bytes: BTreeMap<String, u64>,
}

/// A segment whose end is fixed. Queries read it from memory until its file is loaded.
pub(super) struct Sealed {
    pub sequence: u64,
    pub offsets: Range<u64>,
    pub rows: u32,
    pub snapshot: ConsumingSnapshot,
    /// Hides the rows of `snapshot` that moved to the next segment.
    pub validity: Validity,
    pub hidden: HiddenColumns,
    pub definition: Arc<Definition>,
    pub largest_column_bytes: u64,
    pub memory: Reservation,
}

impl Consuming {
    pub fn new(sequence: u64, start: u64, created_ms: i64, segment: ConsumingSegment) -> Consuming {
        let memory = MemoryPool::global().reservation(Purpose::Consuming);
        Consuming {
            sequence,
            start,
            created_ms,
            segment,
            offsets: Offsets::default(),
            memory,
            column_bytes: Default::default(),
        }
    }

    pub fn rows(&self) -> u32 {
        self.offsets.rows
    }

    pub fn largest_column_bytes(&self) -> u64 {
        self.column_bytes.values().copied().max().unwrap_or(0)
    }

    pub fn append(&mut self, batch: &RecordBatch, offsets: impl Iterator<Item = u64>) -> Result<()> {
        if batch.num_rows() > 0 {
            self.segment.append(batch)?;
            offsets.for_each(|offset| self.offsets.push(offset));
            for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
                *self.column_bytes.entry(field.name().clone()).or_default() += decoded_bytes(&**column)?;
            }
        }
        self.memory.force_resize(self.segment.bytes() + size_of_val(&self.offsets.runs[..]) as u64);
        Ok(())
    }

    /// Appends the rows from `first` on to `next`.
    pub fn copy_tail(&self, first: u32, next: &mut Consuming) -> Result<()> {
        let snapshot = self.segment.snapshot();
        for start in (first..self.rows()).step_by(segfmt::BLOCK_ROWS as usize) {
            let rows = start..self.rows().min(start + segfmt::BLOCK_ROWS);
            next.append(&snapshot.read(rows.clone())?, rows.map(|row| self.offsets.of_row(row)))?;
        }
        Ok(())
    }

    pub fn seal(self, end: u64, rows: u32, hidden: HiddenColumns, definition: Arc<Definition>) -> Sealed {
        Sealed {
            sequence: self.sequence,
            offsets: self.start..end,
            rows,
            snapshot: self.segment.snapshot(),
            validity: (rows..self.rows()).collect(),
            hidden,
            definition,
            largest_column_bytes: self.largest_column_bytes(),
            memory: self.memory,
        }
    }
}

fn decoded_bytes(column: &dyn Array) -> Result<u64> {
    let Some(lists) = column.as_list_opt::<i32>() else {
        // The segment writer widens numbers and string offsets to 8 bytes.
        return Ok(column.to_data().get_slice_memory_size()?.max(8 * column.len()) as u64);
    };
    let (first, end) = (lists.value_offsets()[0] as usize, lists.value_offsets()[lists.len()] as usize);
    let values = lists.values().slice(first, end - first);
    Ok(decoded_bytes(&*values)?.max(LIST_VALUE_BYTES * (values.len() + lists.len()) as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn offsets_with_gaps_and_repeats_equal_a_plain_list(mut plain in prop::collection::vec(0..40u64, 0..40)) {
            plain.sort_unstable();
            let mut offsets = Offsets::default();
            plain.iter().for_each(|offset| offsets.push(*offset));
            prop_assert_eq!(&(0..offsets.rows).map(|row| offsets.of_row(row)).collect::<Vec<_>>(), &plain);
            for end in 0..42 {
                prop_assert_eq!(offsets.rows_before(end) as usize, plain.partition_point(|offset| *offset < end));
            }
        }
    }
}
