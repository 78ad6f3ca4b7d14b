//! Reads a column that a segment stores in another type than the plan's, as it does between a schema change and a reload.
//!
//! Operators see a column of arrays, so they use none of its indexes or statistics. Blocks are cast as they are scanned.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::{self, Scratch};
use crate::rt::task::Slice;
use crate::source::stored::Fetched;
use crate::source::{BlockColumn, ColumnKind};
use segfmt::Value;
use shard_plan::ColumnRef;
use shard_plan::cast::cast_array;
use std::sync::Arc;

impl BoundColumn {
    /// Wraps a column whose type is not that of its reference.
    pub fn converted(mut self, has_nulls: bool) -> BoundColumn {
        let (reference, nullable) = (self.reference.clone(), self.nullable);
        // A default that the user chose stays with its rows. That of the old type gives way to the current one.
        let stored = self.stored().and_then(|stored| stored.column().default_null().ok());
        if stored.is_none_or(|value| value == Value::default_null(value.data_type(), false)) {
            // The default has the plan's type, so it can replace nulls only after the cast.
            self.reference = Arc::new(ColumnRef { nulls: true, ..ColumnRef::clone(&reference) });
            self.nullable = has_nulls;
        }
        let (ty, kind) = (reference.ty, ColumnKind::Arrays(Arc::new([])));
        BoundColumn { reference, ty, kind, dict: None, nulls: None, nullable, original: Some(Box::new(self)) }
    }

    /// A block of the original column in the plan's type.
    pub fn cast_block(&self, block: u32, first_row: u64, rows: u32, slice: &Slice<'_>) -> Result<Fetched<BlockColumn>> {
        let values = match &self.kind {
            ColumnKind::Stored(stored) => match stored.page(block, slice)? {
                Fetched::Here(page) => BlockColumn::Page(page),
                Fetched::Later => return Ok(Fetched::Later),
            },
            ColumnKind::Arrays(blocks) => BlockColumn::Array(blocks[block as usize].clone()),
            ColumnKind::Constant(value) => BlockColumn::Constant(value.clone()),
            ColumnKind::Sequence => BlockColumn::Sequence { first: first_row as i64 },
        };
        let rows: Vec<u32> = (0..rows).collect();
        let array = decode::column(self, &values, first_row, &rows, &mut Scratch::default())?;
        Ok(Fetched::Here(BlockColumn::Array(cast_array(&array, self.ty, self.reference.ty, false)?)))
    }
}
