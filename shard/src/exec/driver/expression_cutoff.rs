//! The cutoff of an ordered LIMIT whose first key is integer or decimal arithmetic, as a comparison on plain vectors.

use crate::error::Result;
use crate::exec::column::decode::Scratch;
use crate::exec::column::input::Input;
use crate::exec::column::selection::{Mask, Vector};
use crate::exec::driver::bind::BoundSegment;
use crate::exec::driver::job::Job;
use crate::exec::filter::compared::Compared;
use arrow_array::ArrayRef;
use shard_plan::eval::value::scalar_at;
use shard_plan::{CompareOp, Expr, Output, Scalar};

#[derive(Debug, Default)]
pub(super) struct ExpressionCutoff {
    /// The segment and the kth key that `comparison` was made for.
    made_for: Option<(usize, Scalar)>,
    comparison: Option<Compared>,
}

impl ExpressionCutoff {
    /// `last` holds the keys of the kth row so far, and is empty while there are fewer rows.
    pub fn update(&mut self, job: &Job, segment: &BoundSegment, last: &[ArrayRef]) -> Result<()> {
        let Output::Rows { exprs, order, .. } = &job.request.plan.output else { return Ok(()) };
        let (Some(key), Some(last)) = (order.first(), last.first()) else { return Ok(()) };
        let expr = &exprs[key.index as usize];
        if matches!(expr, Expr::Column { .. }) || !expr.ty().is_numeric() {
            return Ok(());
        }
        let now = (segment.index, scalar_at(last, expr.ty(), 0)?);
        if self.made_for.as_ref() == Some(&now) {
            return Ok(());
        }
        // The comparison drops NULL keys, and all keys if the kth is NULL.
        let may_be_null = expr.columns().iter().any(|column| segment.columns[*column as usize].nullable);
        let needs_nulls = now.1.is_null() || (key.nulls_first && may_be_null);
        let op = if key.descending { CompareOp::GtEq } else { CompareOp::LtEq };
        let sides = [expr, &Expr::Literal(now.1.clone())];
        let comparison = Compared::bind(op, sides, &segment.columns, &job.registry, &job.request.params);
        (self.made_for, self.comparison) = (Some(now), comparison.filter(|_| !needs_nulls));
        Ok(())
    }

    /// Clears the bits of rows that come after the kth. Rows whose key overflows stay, so that their error is reported.
    pub fn apply(&self, input: &Input<'_>, vector: Vector, mask: &mut Mask, scratch: &mut Scratch) -> Result<()> {
        let Some(comparison) = &self.comparison else { return Ok(()) };
        let mut room = std::mem::take(&mut scratch.compared);
        let applied = comparison.apply(input, vector, mask, &mut room, scratch);
        scratch.compared = room;
        applied.map(drop)
    }
}
