//! Blocking reads of rows by number, outside any query.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::{Scratch, arrow};
use crate::exec::column::dictionary::Dict;
use crate::io::reads::Blocking;
use crate::io::{ReadDone, ReadQueue, ReadRequest};
use crate::rt::Inbox;
use crate::rt::task::Slice;
use crate::source::encode::type_of;
use crate::source::stored::Fetched;
use crate::source::{ColumnHandle, SegmentHandle};
use arrow_array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, UInt32Array, new_empty_array, new_null_array};
use arrow_schema::{Field, Schema};
use segfmt::{ColumnSpec, Physical};
use shard_plan::cast::{can_cast, cast_array};
use shard_plan::{Error as PlanError, Type};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// One lookup in a front-coded dictionary costs as much as decoding this many entries in order.
const LOOKUP_COST: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_micros(50);

/// Reads rows in the order given, valid or not. A column that the segment lacks is null. May block on disk reads.
pub fn read_rows(segment: &SegmentHandle, columns: &[ColumnSpec], rows: &[u32]) -> Result<RecordBatch> {
    let source = segment.source();
    source.intact()?;
    let batch = gather(columns, rows, source.rows(), |spec, rows| {
        read_column(source.column(&spec.name), spec, source.rows_per_block(), rows)
    });
    source.intact().and(batch)
}

/// Builds a batch of `rows`, in any order, with a function that reads strictly ascending rows of one column.
pub(crate) fn gather(
    columns: &[ColumnSpec],
    rows: &[u32],
    total: u64,
    read: impl Fn(&ColumnSpec, &[u32]) -> Result<Vec<ArrayRef>>,
) -> Result<RecordBatch> {
    let mut sorted = rows.to_vec();
    sorted.sort_unstable();
    sorted.dedup();
    if let Some(row) = sorted.last().filter(|row| u64::from(**row) >= total) {
        return Err(PlanError::Plan(format!("cannot read row {row} of a segment with {total} rows")).into());
    }
    let position = |row: &u32| sorted.partition_point(|other| other < row) as u32;
    let order = (sorted != rows).then(|| UInt32Array::from_iter_values(rows.iter().map(position)));
    let column = |spec: &ColumnSpec| -> Result<ArrayRef> {
        let array = concat(type_of(spec), &read(spec, &sorted)?)?;
        match &order {
            Some(order) => arrow_select::take::take(&array, order, None).map_err(arrow),
            None => Ok(array),
        }
    };
    let arrays = columns.iter().map(column).collect::<Result<_>>()?;
    let fields: Vec<Field> = columns.iter().map(|spec| Field::new(&spec.name, type_of(spec).arrow(), true)).collect();
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options).map_err(arrow)
}

pub(crate) fn concat(ty: Type, arrays: &[ArrayRef]) -> Result<ArrayRef> {
    if arrays.is_empty() {
        return Ok(new_empty_array(&ty.arrow()));
    }
    let arrays: Vec<&dyn Array> = arrays.iter().map(|array| &**array).collect();
    arrow_select::concat::concat(&arrays).map_err(arrow)
}

/// Reads strictly ascending rows, one array per block.
pub(crate) fn read_column(
    column: Option<ColumnHandle>,
    spec: &ColumnSpec,
    block_rows: u32,
    rows: &[u32],
) -> Result<Vec<ArrayRef>> {
    let ty = type_of(spec);
    let Some(column) = column else { return Ok(vec![new_null_array(&ty.arrow(), rows.len())]) };
    if !can_cast(column.ty, ty) {
        let message = format!("column {} is stored as {}, not {ty}: rebuild the segment", spec.name, column.ty);
        return Err(PlanError::Plan(message).into());
    }
    let mut bound = BoundColumn::as_stored(column);
    if let Some(stored) = bound.stored().cloned() {
        bound.nulls = fetch(|slice| stored.nulls(slice))?;
        if let Some(cell) = fetch(|slice| stored.dictionary(slice))? {
            let mut dict = Dict::new(stored, cell)?;
            let dense = rows.len() * LOOKUP_COST >= dict.len() as usize;
            if dense && dict.entries.is_none() && bound.ty.data.physical() == Physical::Var {
                dict.entries = Some(dict.range(0..dict.len())?);
            }
            bound.dict = Some(dict);
        }
    }
    let (mut scratch, mut arrays, mut rest) = (Scratch::default(), Vec::new(), rows);
    while let Some(row) = rest.first() {
        let block = row / block_rows;
        let first = block * block_rows;
        let local: Vec<u32> =
            rest[..rest.partition_point(|row| row - first < block_rows)].iter().map(|row| row - first).collect();
        rest = &rest[local.len()..];
        let array = bound.read(block, first.into(), &local, &mut scratch)?;
        arrays.push(cast_array(&array, bound.ty, ty, false)?);
    }
    Ok(arrays)
}

struct SyncReads;

impl ReadQueue for SyncReads {
    fn read(&self, request: ReadRequest, done: ReadDone) {
        done(request.file.read(request.offset, request.len));
    }

    fn run(&self, work: Blocking) {
        work();
    }
}

/// Reads through the buffer pool on this thread.
pub(super) fn fetch<T>(get: impl Fn(&Slice<'_>) -> Result<Fetched<T>>) -> Result<T> {
    let slice = Slice { shard: 0, until: Instant::now(), task: 0, inbox: Inbox::nowhere(), reads: &SyncReads };
    let mut requested = false;
    loop {
        if let Fetched::Here(found) = get(&slice)? {
            return Ok(found);
        }
        // A second miss means that a query is reading the same page.
        if std::mem::replace(&mut requested, true) {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
