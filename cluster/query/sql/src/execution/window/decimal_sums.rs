//! Moving sums of decimals as differences of prefix sums, so that each value is parsed once and not for every frame.

use crate::error::external;
use crate::functions::aggregates::BoundAggregate;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, LargeBinaryArray};
use datafusion::common::Result as DfResult;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use segfmt::decimal::ScaledInts;
use shard_plan::Type;
use shard_plan::decimal_ops::columns::from_scaled;

/// The sums over `ROWS n PRECEDING` for the last rows of `args`, which have `positions` in their partitions.
/// `None` for another aggregate, for NULLs, or if 64 bits at one scale are not enough.
pub fn evaluate(
    call: &AggregateFunctionExpr,
    args: &[ArrayRef],
    preceding: usize,
    positions: &[u64],
) -> Option<DfResult<ArrayRef>> {
    let call = call.fun().inner().downcast_ref::<BoundAggregate>()?;
    if call.aggregate.name() != "sum" || call.result != Type::BIG_DECIMAL {
        return None;
    }
    let (sums, scale) = moving_sums(args.first()?.as_binary_opt()?, preceding, positions)?;
    Some(from_scaled(sums.into_iter(), scale, None).map_err(external))
}

fn moving_sums(values: &LargeBinaryArray, preceding: usize, positions: &[u64]) -> Option<(Vec<i64>, u8)> {
    if values.null_count() > 0 {
        return None;
    }
    let ScaledInts { values: numbers, scale } = ScaledInts::read((0..values.len()).map(|row| values.value(row)))?;
    let (mut totals, mut total) = (Vec::with_capacity(numbers.len() + 1), 0_i64);
    totals.push(total);
    for number in numbers {
        total = total.checked_add(number)?;
        totals.push(total);
    }
    let ends = values.len() - positions.len() + 1..;
    let sums = positions.iter().zip(ends).map(|(position, end)| {
        let rows = preceding.min(*position as usize) + 1;
        totals[end].checked_sub(totals[end - rows])
    });
    Some((sums.collect::<Option<_>>()?, scale))
}
