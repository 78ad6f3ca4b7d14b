//! LIMIT and OFFSET as parameters of a plan with upper stages: the plan returns more rows, and they are cut here.

use crate::execution::execute::QueryResult;
use crate::plan::Planned;
use cluster_statement::params::{CLOCK, ParamSlot};
use shard_plan::{Scalar, Type};

/// The values of [`ParamSlot::away`] that tell the two from other parameters.
const LIMIT: i64 = -1;
const OFFSET: i64 = -2;

/// The parameters for the literals with these numbers.
pub fn slots(limit: u32, offset: Option<u32>) -> impl Iterator<Item = ParamSlot> {
    let slot = |(literal, away)| ParamSlot { literal, away, negated: false, ty: Type::LONG, list: false };
    [(limit, LIMIT)].into_iter().chain(offset.map(|offset| (offset, OFFSET))).map(slot)
}

pub fn cut(planned: &Planned, mut result: QueryResult) -> QueryResult {
    let value = |away| {
        let index = planned.plan.params.iter().rposition(|slot| slot.away == away && slot.literal < CLOCK)?;
        if let Scalar::Long(rows) = planned.params[index] { usize::try_from(rows).ok() } else { None }
    };
    let Some(mut left) = value(LIMIT) else { return result };
    let mut skip = value(OFFSET).unwrap_or(0);
    for batch in &mut result.batches {
        let start = skip.min(batch.num_rows());
        *batch = batch.slice(start, left.min(batch.num_rows() - start));
        (skip, left) = (skip - start, left - batch.num_rows());
    }
    result
}
