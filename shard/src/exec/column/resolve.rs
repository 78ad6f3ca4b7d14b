//! Finds a plan's column in a source, and reads rows of it outside a scan.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::{self, Scratch};
use crate::exec::column::dictionary::Dict;
use crate::exec::column::read::fetch;
use crate::source::{BlockColumn, ColumnHandle, ColumnKind, HIDDEN_PREFIX, RowSource, virtual_column};
use arrow_array::ArrayRef;
use shard_plan::cast::{can_cast, cast_array};
use shard_plan::{ColumnRef, Error as PlanError, Scalar};
use std::sync::Arc;

impl BoundColumn {
    /// `found` is the source's column of that name. Without one, the column is virtual or newer than the source.
    pub fn resolve(
        reference: &Arc<ColumnRef>,
        found: Option<ColumnHandle>,
        source: &dyn RowSource,
        host: &str,
    ) -> Result<BoundColumn> {
        let handle = found.or_else(|| virtual_column(&reference.name, source, host));
        if handle.is_none() && reference.name.starts_with(HIDDEN_PREFIX) {
            return Err(PlanError::Plan(format!("segment {} lacks column {}", source.name(), reference.name)).into());
        }
        let ColumnHandle { ty, kind, has_nulls } = handle.unwrap_or_else(|| absent(reference));
        if ty != reference.ty && !can_cast(ty, reference.ty) {
            return Err(PlanError::Plan(format!(
                "segment {} holds column {} as {ty}, the schema says {}: change the schema back or push the segment again",
                source.name(),
                reference.name,
                reference.ty
            ))
            .into());
        }
        let (reference, nullable) = (reference.clone(), reference.nulls && has_nulls);
        let column = BoundColumn { reference, ty, kind, dict: None, nulls: None, nullable, original: None };
        Ok(if ty == column.reference.ty { column } else { column.converted(has_nulls) })
    }

    /// Opens the dictionary and the null bitmap. Blocks if the segment is streamed.
    pub fn open(&mut self) -> Result<()> {
        if let Some(original) = &mut self.original {
            return original.open();
        }
        let Some(stored) = self.stored().cloned() else { return Ok(()) };
        if self.nullable {
            self.nulls = fetch(|slice| stored.nulls(slice))?;
        }
        let dictionary = fetch(|slice| stored.dictionary(slice))?;
        self.dict = dictionary.map(|cell| Dict::new(stored, cell)).transpose()?;
        Ok(())
    }

    /// Reads ascending rows of a block of an open column. Blocks if the segment is streamed.
    pub fn read(&self, block: u32, first_row: u64, rows: &[u32], scratch: &mut Scratch) -> Result<ArrayRef> {
        if let Some(original) = &self.original {
            let cast = cast_array(&original.read(block, first_row, rows, scratch)?, original.ty, self.ty, false)?;
            let all: Vec<u32> = (0..rows.len() as u32).collect();
            return decode::column(self, &BlockColumn::Array(cast), 0, &all, scratch);
        }
        let values = match &self.kind {
            ColumnKind::Stored(stored) => BlockColumn::Page(fetch(|slice| stored.page(block, slice))?),
            ColumnKind::Arrays(blocks) => BlockColumn::Array(blocks[block as usize].clone()),
            ColumnKind::Constant(value) => BlockColumn::Constant(value.clone()),
            ColumnKind::Sequence => BlockColumn::Sequence { first: first_row as i64 },
        };
        decode::column(self, &values, first_row, rows, scratch)
    }
}

/// A column that came to the schema after the segment was built: every row is null.
fn absent(reference: &ColumnRef) -> ColumnHandle {
    let value = match &reference.default {
        _ if reference.nulls => Scalar::Null(reference.ty),
        default if reference.ty.multi && !default.ty().multi => {
            Scalar::List(reference.ty.data, Arc::from([default.clone()]))
        }
        default => default.clone(),
    };
    ColumnHandle { ty: reference.ty, kind: ColumnKind::Constant(value), has_nulls: true }
}
