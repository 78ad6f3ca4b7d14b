//! A block that a worker has taken, and its pages.

use crate::error::{Error, Result};
use crate::exec::column::input::Input;
use crate::exec::driver::bind::{BoundSegment, OutputColumns};
use crate::kernels::Simd;
use crate::rt::task::Slice;
use crate::source::stored::Fetched;
use crate::source::{BlockColumn, ColumnKind};
use std::sync::Arc;

/// One block of one segment, or a part of its rows.
#[derive(Debug, Clone)]
pub(crate) struct Piece {
    pub segment: Arc<BoundSegment>,
    /// Of its block in the segment's list.
    pub place: usize,
    /// The place where blocks begin that are not worth being read ahead.
    pub until: usize,
    pub block: u32,
    /// Where its rows end.
    pub rows: usize,
    pub first_row: u64,
    /// Every row passes the filter, as the zone maps say.
    pub all: bool,
    /// One a plan column.
    pub columns: Vec<BlockColumn>,
    /// Its pages are there and it is counted.
    pub started: bool,
    /// All columns of the output are read: it may have a row of it. Those of a streamed segment begin with [`OutputColumns::first`].
    pub wanted: bool,
    /// Next row to scan.
    pub next: usize,
    pub bytes: u64,
}

impl Piece {
    /// The block at `place` of the segment's list, if there is one.
    pub fn new(segment: Arc<BoundSegment>, place: usize) -> Option<Piece> {
        let (block, all) = *segment.blocks.get(place)?;
        let rows = segment.source.block_rows(block) as usize;
        let first_row = segment.first_row(block);
        let columns = vec![BlockColumn::Unread; segment.columns.len()];
        let (until, wanted) = (segment.blocks.len(), segment.ahead.is_none());
        let (started, next, bytes) = (false, 0, 0);
        Some(Piece { segment, place, until, block, rows, first_row, all, columns, started, wanted, next, bytes })
    }

    /// Leaves the last vector to this piece and gives the rows before it to another one; `None` when there are none.
    pub fn split(&mut self, vector: usize) -> Option<Piece> {
        let at = (self.rows.max(1) - 1) / vector * vector;
        let before = (at > 0).then(|| Piece { rows: at, bytes: 0, ..self.clone() });
        self.next = at;
        before
    }

    /// Ends in [`Error::Absent`] when some columns are not read yet, as rows of the block may be among the first after all.
    pub fn want(&mut self, used: impl Fn(usize) -> bool) -> Result<()> {
        let unread = |(i, column): (usize, &BlockColumn)| matches!(column, BlockColumn::Unread) && used(i);
        if self.columns.iter().enumerate().any(unread) {
            self.wanted = true;
            return Err(Error::Absent);
        }
        Ok(())
    }

    /// Gets the pages that the plan needs; false when some are on their way, or have to wait for the next slice: then the work is woken.
    /// Asks for all of them at once.
    pub fn load(&mut self, output: &OutputColumns, slice: &Slice<'_>) -> Result<bool> {
        let (mut complete, mut taken) = (true, false);
        let segment = self.segment.clone();
        segment.reach(self.place..self.until, slice);
        let filter: &[usize] = if self.all { &[] } else { &segment.filter_columns };
        let output = if self.wanted { &output.all } else { &output.first };
        for column in filter.iter().chain(&**output) {
            if !matches!(self.columns[*column], BlockColumn::Unread) {
                continue;
            }
            // Pages that have just been read are verified here, which takes some time.
            if taken && segment.ahead.is_some() && slice.expired() {
                slice.waker().wake();
                return Ok(false);
            }
            if let Some(original) = &segment.columns[*column].original {
                match original.cast_block(self.block, self.first_row, segment.source.block_rows(self.block), slice)? {
                    Fetched::Here(values) => self.columns[*column] = values,
                    Fetched::Later => complete = false,
                }
                continue;
            }
            self.columns[*column] = match &segment.columns[*column].kind {
                ColumnKind::Constant(value) => BlockColumn::Constant(value.clone()),
                ColumnKind::Sequence => BlockColumn::Sequence { first: self.first_row as i64 },
                ColumnKind::Arrays(blocks) => BlockColumn::Array(blocks[self.block as usize].clone()),
                ColumnKind::Stored(stored) => match stored.page(self.block, slice)? {
                    Fetched::Later => {
                        complete = false;
                        continue;
                    }
                    Fetched::Here(page) => {
                        self.bytes += stored.page_len(self.block);
                        taken = true;
                        BlockColumn::Page(page)
                    }
                },
            };
        }
        Ok(complete)
    }
}

impl<'a> Input<'a> {
    pub fn of(piece: &'a Piece, simd: Simd) -> Input<'a> {
        let Piece { segment, columns, first_row, block, all, .. } = piece;
        let (blocks, first_row, block, all) = (columns, *first_row, *block, *all);
        Input { columns: &segment.columns, blocks, first_row, block, all, simd, elements: None }
    }
}
