//! Blocking reads of a whole column in small batches.

use super::bound_column::BoundColumn;
use super::decode::{self, Scratch};
use super::dictionary::Dict;
use super::read::fetch;
use crate::error::Result;
use crate::source::{BlockColumn, ColumnKind, RowSource};
use arrow_array::ArrayRef;

const BATCH_BYTES: usize = 256 << 10;
const BATCH_ROWS_MAX: u32 = 1024;

/// Visits each batch with its first row. Unless `nulls` is set, null rows hold their stored default.
/// A column that the source lacks has no batches.
pub(crate) fn for_each_batch(
    source: &dyn RowSource,
    column: &str,
    nulls: bool,
    visit: &mut dyn FnMut(u32, ArrayRef) -> Result<()>,
) -> Result<()> {
    let Some(mut column) = source.column(column).map(BoundColumn::as_stored) else { return Ok(()) };
    if let Some(stored) = column.stored().cloned() {
        column.nulls = if nulls { fetch(|slice| stored.nulls(slice))? } else { None };
        column.dict = fetch(|slice| stored.dictionary(slice))?.map(|cell| Dict::new(stored, cell)).transpose()?;
    }
    let (mut scratch, mut batch_rows) = (Scratch::default(), 1);
    for block in 0..source.blocks() {
        let (first, mut next) = (block * source.rows_per_block(), 0);
        let values = match &column.kind {
            ColumnKind::Stored(stored) => BlockColumn::Page(fetch(|slice| stored.page(block, slice))?),
            ColumnKind::Arrays(blocks) => BlockColumn::Array(blocks[block as usize].clone()),
            ColumnKind::Constant(value) => BlockColumn::Constant(value.clone()),
            ColumnKind::Sequence => BlockColumn::Sequence { first: first.into() },
        };
        while next < source.block_rows(block) {
            let rows: Vec<u32> = (next..source.block_rows(block).min(next + batch_rows)).collect();
            let batch = decode::column(&column, &values, first.into(), &rows, &mut scratch)?;
            let fitting = BATCH_BYTES * rows.len() / batch.get_buffer_memory_size().max(1);
            batch_rows = (fitting as u32).clamp(1, BATCH_ROWS_MAX.min(4 * batch_rows));
            visit(first + next, batch)?;
            next += rows.len() as u32;
        }
    }
    source.intact()
}
