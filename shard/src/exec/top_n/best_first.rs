//! An ordered LIMIT looks first where the best values of its first key are, so that most segments and blocks come too late to be
//! looked at: the newest events of a table that is sorted by time are in its last blocks.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::query::bounds::{Bounds, key};
use crate::exec::query::request::{LeafRequest, TableSnapshot};
use arrow_array::ArrayRef;
use shard_plan::eval::value::scalar_at;
use shard_plan::{ColumnRef, Expr, LeafPlan, Output, SortKey};

/// The column that an ordered LIMIT over rows goes by first, and how.
pub(crate) fn first_key(output: &Output) -> Option<(usize, SortKey)> {
    let Output::Rows { exprs, order, limit: Some(_) } = output else { return None };
    let key = order.first()?;
    match &exprs[key.index as usize] {
        Expr::Column { index, ty } if !ty.multi => Some((*index as usize, *key)),
        _ => None,
    }
}

/// The column whose best values a scan should meet first: that of an ordered LIMIT, or of a top-N per key.
pub(crate) fn scan_order(plan: &LeafPlan) -> Option<(usize, SortKey)> {
    let (Some(top), Output::Rows { exprs, .. }) = (plan.top_per_key(), &plan.output) else { return first_key(&plan.output) };
    match exprs[top.order.index as usize] {
        Expr::Column { index, .. } => Some((index as usize, top.order)),
        _ => None,
    }
}

/// Where the best of some values comes: the least first.
fn place((min, max): (u64, u64), key: &SortKey) -> u64 {
    if key.descending { !max } else { min }
}

/// The segments of a table by the best value that each may have.
pub(crate) struct BestFirst {
    key: SortKey,
    column: ColumnRef,
    bounds: Bounds,
}

impl BestFirst {
    /// `None` without a [`scan_order`].
    pub fn new(request: &LeafRequest) -> Result<Option<BestFirst>> {
        let Some((column, key)) = scan_order(&request.plan) else { return Ok(None) };
        let column = request.plan.columns[column].clone();
        let bounds = request.snapshot.bounds.of(&request.snapshot, &column)?;
        Ok(Some(BestFirst { key, column, bounds }))
    }

    pub fn is_descending(&self) -> bool {
        self.key.descending
    }

    /// Segments that are as good stay in their order.
    pub fn sort(&self, segments: &mut [u32]) {
        segments.sort_by_key(|segment| place(self.bounds[*segment as usize], &self.key));
    }

    /// Whether all rows of a segment come after one whose first key is `last`, an array of one value.
    pub fn is_late(&self, snapshot: &TableSnapshot, segment: usize, last: &ArrayRef) -> Result<bool> {
        let Some(last) = key(&scalar_at(last, self.column.ty, 0)?, self.column.ty) else { return Ok(false) };
        if place(self.bounds[segment], &self.key) <= place((last, last), &self.key) {
            return Ok(false);
        }
        // Nulls that come first are no part of the bounds.
        if !self.key.nulls_first || !self.column.nulls {
            return Ok(true);
        }
        Ok(snapshot.source(segment).column(&self.column.name).is_some_and(|column| !column.has_nulls))
    }
}

/// Brings the blocks of a segment into the order of the best value that each may have.
pub(crate) fn sort_blocks(blocks: &mut [(u32, bool)], column: &BoundColumn, key: &SortKey) {
    blocks.sort_by_cached_key(|(block, _)| best_place(*block, column, key));
}

/// Where the best value of a block comes at the earliest.
pub(crate) fn best_place(block: u32, column: &BoundColumn, key: &SortKey) -> Option<u64> {
    let zone = column.stored()?.column().zone(block, column.row_set());
    let nulls = key.nulls_first && column.nullable && zone.null_count > 0;
    Some(if nulls { 0 } else { place((zone.min, zone.max), key) })
}
