//! Consuming segments: append-only rows that queries scan with the kernels of sealed segments.
//!
//! A segment is a list of immutable chunks whose sizes are the digits of its row count:
//!
//! ```text
//!   | 65,536 | 65,536 | ... | up to 7 of 8,192 | up to 7 of 1,024 | under 1,024 |
//!     encoded with segfmt     Arrow; only queried columns are also encoded
//! ```
//!
//! An append replaces only the last chunks. Since a chunk never changes, it needs no lock, and everything that is
//! cached per segment or dictionary can be cached for it.

mod chunk;

use crate::error::Result;
use crate::exec::read::gather;
use crate::rt::Shards;
use crate::source::encode::type_of;
use crate::source::{SegmentHandle, SegmentKey, Validity};
use arrow_array::{Array, ArrayRef, RecordBatch, new_null_array};
use chunk::{Chunk, Layout};
use segfmt::{BLOCK_ROWS, ColumnSpec};
use shard_plan::Error as PlanError;
use std::ops::Range;
use std::sync::Arc;

const SMALL_CHUNK_ROWS: u32 = 1024;
const CHUNK_ROWS: [u32; 3] = [BLOCK_ROWS, 8192, SMALL_CHUNK_ROWS];
/// `$docId` is an INT.
const ROWS_MAX: usize = i32::MAX as usize;

/// The writer's side of a consuming segment.
#[derive(Debug)]
pub struct ConsumingSegment {
    current: ConsumingSnapshot,
    shards: Shards,
}

impl ConsumingSegment {
    pub fn new(name: &str, key: SegmentKey, partition: u32, columns: Vec<ColumnSpec>, shards: &Shards) -> Self {
        let current = ConsumingSnapshot { key, layout: Layout::new(name, partition, columns), chunks: Arc::new([]) };
        ConsumingSegment { current, shards: shards.clone() }
    }

    pub fn rows(&self) -> u32 {
        self.current.rows()
    }

    /// Memory held by the rows.
    pub fn bytes(&self) -> u64 {
        self.current.bytes()
    }

    /// Pins the current rows in constant time.
    pub fn snapshot(&self) -> ConsumingSnapshot {
        self.current.clone()
    }

    /// Switches to a new schema version. Added columns are null in earlier rows, and widened ones are cast when read.
    pub fn set_columns(&mut self, columns: Vec<ColumnSpec>) -> Result<()> {
        let old = &self.current.layout;
        for spec in &columns {
            let fits = |old: &ColumnSpec| shard_plan::cast::is_infallible(type_of(old), type_of(spec));
            if old.position(&spec.name).is_some_and(|at| !fits(&old.columns[at])) {
                let message = format!("column {} cannot change its type in consuming segment {}", spec.name, old.name);
                return Err(PlanError::Plan(message).into());
            }
        }
        self.current.layout = Layout::new(&old.name, old.partition, columns);
        Ok(())
    }

    /// Appends all rows or, on error, none. Columns are matched by name, and absent ones are null.
    ///
    /// Completing a block takes milliseconds, so hold no lock that queries need.
    pub fn append(&mut self, batch: &RecordBatch) -> Result<()> {
        let (layout, old_rows) = (&self.current.layout, self.rows());
        if old_rows as usize + batch.num_rows() > ROWS_MAX {
            let message = format!("segment {} would exceed {ROWS_MAX} rows: lower the flush threshold", layout.name);
            return Err(PlanError::Plan(message).into());
        }
        let arrays = layout.columns.iter().map(|spec| input_column(batch, spec)).collect::<Result<Vec<_>>>()?;
        let (mut chunks, mut old) = (Vec::new(), &self.current.chunks[..]);
        for range in chunk_ranges(old_rows + batch.num_rows() as u32) {
            if range.end <= old_rows {
                chunks.extend(old.split_off_first().cloned());
                continue;
            }
            // The first chunk with new rows absorbs all smaller ones.
            let absorbed = std::mem::take(&mut old);
            let added = range.start.saturating_sub(old_rows)..range.end - old_rows;
            let chunk = Arc::new(Chunk::new(layout, range, |at| {
                let earlier = absorbed.iter().map(|(chunk, _)| chunk.array(&layout.columns[at]));
                earlier.chain([arrays[at].slice(added.start as usize, added.len())]).collect()
            })?);
            let handle = SegmentHandle::chunk(chunk.clone(), self.current.key, chunk.range.start);
            // The next append replaces the last chunk, often before any query has seen it.
            if chunk.range.len() >= SMALL_CHUNK_ROWS as usize {
                chunk.encode_queried();
                self.shards.segment_opened(&handle);
            }
            chunks.push((chunk, handle));
        }
        self.current.chunks = chunks.into();
        Ok(())
    }
}

fn chunk_ranges(rows: u32) -> impl Iterator<Item = Range<u32>> {
    let starting_at = move |start: u32| {
        let left = rows - start;
        (left > 0).then(|| start..start + CHUNK_ROWS.into_iter().find(|size| *size <= left).unwrap_or(left))
    };
    std::iter::successors(starting_at(0), move |previous| starting_at(previous.end))
}

fn input_column(batch: &RecordBatch, spec: &ColumnSpec) -> Result<ArrayRef> {
    let ty = type_of(spec);
    let mismatch = |found: String| Err(PlanError::Plan(format!("column {} is {ty}, but {found}", spec.name)).into());
    if spec.default_null.data_type() != ty.data {
        return mismatch(format!("its default is {}", spec.default_null.data_type()));
    }
    match batch.column_by_name(&spec.name) {
        None => Ok(new_null_array(&ty.arrow(), batch.num_rows())),
        Some(array) if *array.data_type() == ty.arrow() => Ok(array.clone()),
        Some(array) => mismatch(format!("the batch holds {}", array.data_type())),
    }
}

/// The rows of a consuming segment at one moment.
#[derive(Debug, Clone)]
pub struct ConsumingSnapshot {
    key: SegmentKey,
    layout: Arc<Layout>,
    chunks: Arc<[(Arc<Chunk>, Arc<SegmentHandle>)]>,
}

impl ConsumingSnapshot {
    pub fn rows(&self) -> u32 {
        self.chunks.last().map_or(0, |(chunk, _)| chunk.range.end)
    }

    /// Memory held by the rows.
    pub fn bytes(&self) -> u64 {
        self.chunks.iter().map(|(chunk, _)| chunk.bytes()).sum()
    }

    /// What a query scans: one handle per chunk, all with the segment's key. Keep them adjacent and in order.
    pub fn handles(&self, validity: Option<&Validity>) -> Vec<Arc<SegmentHandle>> {
        let handles = self.chunks.iter().map(|(_, handle)| handle);
        handles.map(|handle| validity.map_or_else(|| handle.clone(), |valid| handle.with_validity(valid))).collect()
    }

    /// All columns of a range of rows.
    pub fn read(&self, rows: Range<u32>) -> Result<RecordBatch> {
        self.read_columns(&self.layout.columns, rows)
    }

    /// Some columns of a range of rows.
    pub fn read_columns(&self, columns: &[ColumnSpec], rows: Range<u32>) -> Result<RecordBatch> {
        self.take_columns(columns, &rows.collect::<Vec<u32>>())
    }

    /// One column of a range of rows. A whole block is fastest, and may come as an Arrow dictionary with `Int32` keys.
    pub fn read_block(&self, column: &ColumnSpec, rows: Range<u32>) -> Result<ArrayRef> {
        if let Some((chunk, _)) = self.chunks.iter().find(|(chunk, _)| chunk.range == rows)
            && let Some(array) = chunk.read_block(column)?
        {
            return Ok(array);
        }
        Ok(self.read_columns(std::slice::from_ref(column), rows)?.remove_column(0))
    }

    /// All columns of some rows, in the order given.
    pub fn take(&self, rows: &[u32]) -> Result<RecordBatch> {
        self.take_columns(&self.layout.columns, rows)
    }

    /// Some columns of some rows, in the order given. A column that the segment lacks is null.
    pub fn take_columns(&self, columns: &[ColumnSpec], rows: &[u32]) -> Result<RecordBatch> {
        gather(columns, rows, self.rows().into(), |spec, mut rows| {
            let mut arrays = Vec::new();
            for (chunk, _) in &*self.chunks {
                let (inside, rest) = rows.split_at(rows.partition_point(|row| *row < chunk.range.end));
                if !inside.is_empty() {
                    arrays.extend(chunk.read(spec, inside)?);
                }
                rows = rest;
            }
            Ok(arrays)
        })
    }
}
