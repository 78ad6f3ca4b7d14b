//! Moving sums of decimals as differences of prefix sums, so that each value is parsed once and not for every frame.

use crate::error::external;
use crate::functions::aggregates::BoundAggregate;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, LargeBinaryArray};
use datafusion::common::Result as DfResult;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use segfmt::decimal::{Scaled, power_of_ten};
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
    let numbers = values.iter().map(|value| Scaled::read(value?)).collect::<Option<Vec<_>>>()?;
    let scale = numbers.iter().map(|number| number.scale).max()?.max(0);
    let (mut totals, mut total) = (Vec::with_capacity(numbers.len() + 1), 0_i64);
    totals.push(total);
    for number in numbers {
        let factor = i64::try_from(power_of_ten(scale - number.scale)?).ok()?;
        total = total.checked_add(i64::try_from(number.unscaled).ok()?.checked_mul(factor)?)?;
        totals.push(total);
    }
    let ends = values.len() - positions.len() + 1..;
    let sums = positions.iter().zip(ends).map(|(position, end)| {
        let rows = preceding.min(*position as usize) + 1;
        totals[end].checked_sub(totals[end - rows])
    });
    Some((sums.collect::<Option<_>>()?, u8::try_from(scale).ok()?))
}
