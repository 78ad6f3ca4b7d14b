//! Reads a few rows from each of many blocks into one Arrow array.

use crate::error::{Error, Result};
use crate::exec::column::decode::{self, Scratch};
use crate::exec::column::directory::{Block, ColumnReader, Entry, Reader};
use crate::exec::column::read::concat;
use crate::exec::expr::stored_form;
use crate::kernels::prefetch;
use crate::source::ColumnKind;
use arrow_array::ArrayRef;
use arrow_buffer::NullBufferBuilder;
use segfmt::{DataType, Dictionary, PageValues, Physical, ScalarRef};
use shard_plan::arrays::{floats_array, ints_array};
use shard_plan::{Type, limits};
use std::ops::Range;

/// Blocks ahead of the one being read whose cache lines are requested.
const PREFETCH_DISTANCE: usize = 12;
/// Up to this many rows of a block are unpacked one by one.
const FEW_ROWS: usize = 8;

/// Rows in the order of their blocks.
#[derive(Debug, Default)]
pub(crate) struct RowBatch {
    pub blocks: Vec<BlockRows>,
    /// Numbered within their blocks.
    pub rows: Vec<u32>,
}

#[derive(Debug, Clone)]
pub(crate) struct BlockRows {
    /// Which of a query's snapshots, and the segment's position in it.
    pub part: u32,
    pub segment: u32,
    /// The block's number in the snapshot, and that of its first row in the segment.
    pub block: u32,
    pub first_row: u32,
    /// Its part of [`RowBatch::rows`]. Never empty.
    pub rows: Range<u32>,
}

impl RowBatch {
    pub fn rows_of(&self, block: &BlockRows) -> &[u32] {
        &self.rows[block.rows.start as usize..block.rows.end as usize]
    }

    /// Keeps the rows at the positions for which `keep` holds.
    pub fn retain(&mut self, keep: impl Fn(usize) -> bool) {
        let (rows, mut kept) = (&mut self.rows, 0);
        self.blocks.retain_mut(|block| {
            let start = kept;
            for at in block.rows.clone() {
                rows[kept as usize] = rows[at as usize];
                kept += u32::from(keep(at as usize));
            }
            block.rows = start..kept;
            start < kept
        });
        rows.truncate(kept as usize);
    }
}

/// `readers` has the column for each part.
pub(crate) fn gather(readers: &[ColumnReader<'_>], batch: &RowBatch, scratch: &mut Scratch) -> Result<ArrayRef> {
    let entry = |block: &BlockRows| {
        let entry = readers[block.part as usize].entry(block.block);
        prefetch::element(std::slice::from_ref(entry), 0);
        entry
    };
    let entries: Vec<&Entry<'_>> = batch.blocks.iter().map(entry).collect();
    let request = |at: usize| match entries.get(at).map(|entry| &entry.reader) {
        Some(Reader::Ints { packed, .. } | Reader::Ids { packed, .. }) => {
            prefetch::lines(packed, batch.rows_of(&batch.blocks[at]), true);
        }
        Some(Reader::Other) => prefetch::element(std::slice::from_ref(entries[at].block), 0),
        None => {}
    };
    (0..PREFETCH_DISTANCE).for_each(request);
    let mut values = Builder::new(readers[0].directory.reference.ty, batch.rows.len());
    for (at, (block, entry)) in batch.blocks.iter().zip(&entries).enumerate() {
        request(at + PREFETCH_DISTANCE);
        let rows = batch.rows_of(block);
        match &entry.reader {
            Reader::Ints { base, packed } if rows.len() <= FEW_ROWS => {
                values.ints.extend(rows.iter().map(|row| base.wrapping_add(packed.get(*row as usize) as i64)));
            }
            Reader::Ids { packed, dictionary } if rows.len() <= FEW_ROWS => {
                for row in rows {
                    values.push_entry(dictionary, packed.get(*row as usize) as u32, entry.block)?;
                }
            }
            _ if values.extend(entry.block, rows, scratch)? => {}
            _ => {
                values.push_array(read_bound(&readers[block.part as usize], entry.block, rows, scratch)?)?;
                continue;
            }
        }
        match entry.block.column.as_ref().filter(|_| entry.nullable) {
            None => values.nulls.append_n_non_nulls(rows.len()),
            Some(column) => {
                for row in rows.iter().map(|row| (block.first_row + row) as usize) {
                    values.nulls.append(column.null_word(row / 64) >> (row % 64) & 1 == 0);
                }
            }
        }
    }
    values.finish()
}

/// The general way, for lists, decimals, Arrow arrays and columns of an older type.
fn read_bound(reader: &ColumnReader<'_>, block: &Block, rows: &[u32], scratch: &mut Scratch) -> Result<ArrayRef> {
    if let Some(column) = &block.column {
        return column.read(block.number, block.first_row, rows, scratch);
    }
    let mut column = reader.resolve(block.segment)?;
    column.open()?;
    column.read(block.number, block.first_row, rows, scratch)
}

fn broken(block: &Block, error: segfmt::Error) -> Error {
    block.column.as_ref().expect("a block with a page has a column").broken(error)
}

/// Only the vectors of the column's type are filled.
struct Builder {
    ty: Type,
    physical: Physical,
    ints: Vec<i64>,
    floats: Vec<f64>,
    bytes: Vec<u8>,
    lengths: Vec<usize>,
    nulls: NullBufferBuilder,
    /// The rows before those in the vectors.
    arrays: Vec<ArrayRef>,
    buffer: Vec<u8>,
}

impl Builder {
    fn new(ty: Type, rows: usize) -> Builder {
        let physical = ty.data.physical();
        let capacity = |of: Physical| if physical == of { rows } else { 0 };
        Builder {
            ty,
            physical,
            ints: Vec::with_capacity(capacity(Physical::Int)),
            floats: Vec::with_capacity(capacity(Physical::Float)),
            bytes: Vec::with_capacity(8 * capacity(Physical::Var)),
            lengths: Vec::with_capacity(capacity(Physical::Var)),
            nulls: NullBufferBuilder::new(rows),
            arrays: Vec::new(),
            buffer: Vec::new(),
        }
    }

    #[inline]
    fn push_entry(&mut self, dictionary: &Dictionary<'_>, id: u32, block: &Block) -> Result<()> {
        let broken = |error| broken(block, error);
        match self.physical {
            Physical::Int => self.ints.push(dictionary.get_i64(id).map_err(broken)?),
            Physical::Float => self.floats.push(dictionary.get_f64(id).map_err(broken)?),
            Physical::Var => {
                let value = dictionary.get_bytes(id, &mut self.buffer).map_err(broken)?;
                push_bytes(&mut self.bytes, &mut self.lengths, value)?;
            }
        }
        Ok(())
    }

    /// Appends the values of a block's rows, if it has a page or a constant.
    fn extend(&mut self, block: &Block, rows: &[u32], scratch: &mut Scratch) -> Result<bool> {
        let Some(cell) = &block.page else { return self.repeat(block, rows.len()) };
        match (cell.borrow_dependent().values(), &block.dictionary) {
            (PageValues::Ints(page), _) if rows.len() == 1 => self.ints.push(page.get(rows[0] as usize)),
            (PageValues::Ints(page), _) => {
                decode::ints(page, rows, &mut scratch.ids, &mut scratch.ints);
                self.ints.extend_from_slice(&scratch.ints);
            }
            (PageValues::Floats(page), _) => self.floats.extend(rows.iter().map(|row| page.get(*row as usize))),
            (PageValues::Ids(page), Some(dictionary)) => {
                decode::ids(page, rows, &mut scratch.ids);
                for id in &scratch.ids {
                    self.push_entry(dictionary.borrow_dependent(), *id, block)?;
                }
            }
            (PageValues::Var(page), _) => {
                let appended = scratch.chunks.append(cell, page, rows, &mut self.bytes, &mut self.lengths);
                appended.map_err(|error| broken(block, error))?;
            }
            (PageValues::Ids(_), None) => return Ok(false),
        }
        Ok(true)
    }

    fn repeat(&mut self, block: &Block, rows: usize) -> Result<bool> {
        let Some(ColumnKind::Constant(value)) = block.column.as_ref().map(|column| &column.kind) else {
            return Ok(false);
        };
        match stored_form(value).filter(|_| value.ty() == self.ty && self.ty.data != DataType::BigDecimal) {
            Some(ScalarRef::Int(value)) => self.ints.extend(std::iter::repeat_n(value, rows)),
            Some(ScalarRef::Bytes(value)) => {
                (0..rows).try_for_each(|_| push_bytes(&mut self.bytes, &mut self.lengths, value))?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn push_array(&mut self, array: ArrayRef) -> Result<()> {
        self.flush()?;
        self.arrays.push(array);
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        if self.nulls.is_empty() {
            return Ok(());
        }
        let (data, nulls) = (self.ty.data, self.nulls.finish());
        self.arrays.push(match self.physical {
            Physical::Int => ints_array(data, &std::mem::take(&mut self.ints), nulls),
            Physical::Float => floats_array(data, &std::mem::take(&mut self.floats), nulls),
            Physical::Var => {
                decode::bytes_array(data, std::mem::take(&mut self.bytes), std::mem::take(&mut self.lengths), nulls)?
            }
        });
        Ok(())
    }

    fn finish(mut self) -> Result<ArrayRef> {
        self.flush()?;
        if self.arrays.len() == 1 { Ok(self.arrays.swap_remove(0)) } else { concat(self.ty, &self.arrays) }
    }
}

#[inline]
fn push_bytes(bytes: &mut Vec<u8>, lengths: &mut Vec<usize>, value: &[u8]) -> Result<()> {
    if value.len() > bytes.capacity() - bytes.len() {
        limits::reserve(bytes.len() + value.len())?;
    }
    bytes.extend_from_slice(value);
    lengths.push(value.len());
    Ok(())
}
