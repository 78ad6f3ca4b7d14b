//! A plan column resolved against one segment: its storage, dictionary and null bitmap.

use crate::error::{Error, Result};
use crate::exec::column::decode::is_contiguous;
use crate::exec::column::dictionary::Dict;
use crate::exec::column::dictionary_pages::DictionaryPages;
use crate::kernels::bits;
use crate::source::stored::StoredColumn;
use crate::source::{ColumnHandle, ColumnKind};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use shard_plan::{ColumnRef, Error as PlanError, Expr, Scalar, Type};
use std::sync::Arc;

/// A column of the plan in one segment.
#[derive(Debug)]
pub(crate) struct BoundColumn {
    pub reference: Arc<ColumnRef>,
    pub ty: Type,
    pub kind: ColumnKind,
    pub dict: Option<Dict>,
    /// One bit a row of the segment, when nulls count and there are some.
    pub nulls: Option<Arc<[u64]>>,
    /// Nulls count, and rows are null (also for sources whose nulls are in their arrays).
    pub nullable: bool,
    /// The column as it is stored, if that is in another type.
    pub original: Option<Box<BoundColumn>>,
}

impl BoundColumn {
    /// A column that is read as it is stored, with its nulls.
    pub fn as_stored(handle: ColumnHandle) -> BoundColumn {
        let reference = ColumnRef { name: String::new(), ty: handle.ty, nulls: true, default: Scalar::Null(handle.ty) };
        BoundColumn {
            reference: reference.into(),
            ty: handle.ty,
            kind: handle.kind,
            dict: None,
            nulls: None,
            nullable: handle.has_nulls,
            original: None,
        }
    }

    /// The dictionary of a column that has one.
    pub fn dict(&self) -> Result<&Dict> {
        self.dict
            .as_ref()
            .ok_or_else(|| PlanError::Plan(format!("column {} has no dictionary here", self.reference.name)).into())
    }

    /// The dictionary, for a single-value column of a segment.
    pub fn single_dict(&self) -> Option<&Dict> {
        self.dict.as_ref().filter(|_| !self.ty.multi)
    }

    pub fn has_dict(&self) -> Option<&Dict> {
        self.dict.as_ref()
    }

    /// The pages of a dictionary that is not read as a whole.
    pub fn pages(&self) -> Option<&DictionaryPages> {
        self.dict.as_ref()?.pages.as_ref()
    }

    pub fn stored(&self) -> Option<&Arc<StoredColumn>> {
        match &self.kind {
            ColumnKind::Stored(column) => Some(column),
            _ => None,
        }
    }

    /// Whether the column holds single byte strings without a dictionary.
    pub fn has_raw_bytes(&self) -> bool {
        self.dict.is_none() && !self.ty.multi && self.ty.data.fixed_width().is_none() && self.stored().is_some()
    }

    pub fn broken(&self, e: segfmt::Error) -> Error {
        match self.stored() {
            Some(column) => column.broken(0, e),
            None => PlanError::Plan(e.to_string()).into(),
        }
    }

    /// The validity of rows `first_row + rows[i]`; `None` when all are valid.
    pub fn null_buffer(&self, first_row: u64, rows: &[u32]) -> Option<NullBuffer> {
        let words: &[u64] = self.nulls.as_ref()?;
        let mut valid = vec![0; rows.len().div_ceil(64)];
        if is_contiguous(rows) {
            let starts = (first_row as usize + rows[0] as usize..).step_by(64);
            valid.iter_mut().zip(starts).for_each(|(word, start)| *word = !bits::word_at(words, start));
        } else {
            bits::pack(rows, &mut valid, |row| {
                let row = first_row as usize + *row as usize;
                words.get(row / 64).is_none_or(|word| word >> (row % 64) & 1 == 0)
            });
        }
        let buffer = NullBuffer::new(BooleanBuffer::new(valid.into(), 0, rows.len()));
        (buffer.null_count() > 0).then_some(buffer)
    }

    /// Null bits of word `w` of the segment.
    #[inline]
    pub fn null_word(&self, w: usize) -> u64 {
        self.nulls.as_ref().map_or(0, |words| words.get(w).copied().unwrap_or(0))
    }

    /// The set of rows that statistics must speak of.
    pub fn row_set(&self) -> segfmt::RowSet {
        if self.reference.nulls { segfmt::RowSet::NonNull } else { segfmt::RowSet::All }
    }
}

/// Puts constant columns into an expression as literals.
pub(crate) fn substitute(expr: &Expr, columns: &[BoundColumn]) -> Expr {
    crate::exec::expr::rewrite(expr, &|e| match e {
        Expr::Column { index, .. } => match columns.get(*index as usize).map(|c| &c.kind) {
            Some(ColumnKind::Constant(value)) => Some(Expr::Literal(value.clone())),
            _ => None,
        },
        _ => None,
    })
}
