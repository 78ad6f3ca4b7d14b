//! Turns a comparison of `dateTrunc(unit, column)` into ranges of the column.

use super::{Constants, both_ways, column_of, uncast};
use crate::datetime::{TimeUnit, TruncUnit, Zone};
use crate::{CompareOp, Expr, Scalar};
use std::ops::RangeInclusive;

const LONGEST_UNIT_MS: i64 = 366 * 86_400_000;
/// Far from where calendar arithmetic saturates.
const MILLIS_MAX: u64 = 1 << 52;
/// A longer IN list is evaluated faster by hashing.
const RANGES_MAX: usize = 16;

/// The predicate is true for the values in `ranges`, or for all others if `negated`.
#[derive(Debug)]
pub struct TimeRanges {
    pub column: usize,
    pub ranges: Vec<RangeInclusive<i64>>,
    pub negated: bool,
}

impl TimeRanges {
    pub fn of(predicate: &Expr, constants: Constants<'_>) -> Option<TimeRanges> {
        match predicate {
            Expr::Compare { op, left, right } => {
                both_ways(left, *op, right).into_iter().find_map(|(call, op, value)| {
                    let (column, unit) = truncated_column(call, constants)?;
                    let ranges = vec![range(unit, op, &constants.value(value)?)?];
                    Some(TimeRanges { column, ranges, negated: op == CompareOp::NotEq })
                })
            }
            Expr::In { expr, list, negated } => {
                let (column, unit) = truncated_column(expr, constants)?;
                let Scalar::List(_, values) = constants.value(list)? else { return None };
                (1..=RANGES_MAX).contains(&values.len()).then_some(())?;
                let ranges = values.iter().map(|value| range(unit, CompareOp::Eq, value)).collect::<Option<_>>()?;
                Some(TimeRanges { column, ranges, negated: *negated })
            }
            _ => None,
        }
    }
}

/// Only for milliseconds in UTC.
fn truncated_column(expr: &Expr, constants: Constants<'_>) -> Option<(usize, TruncUnit)> {
    let Expr::Call { function, args, .. } = uncast(expr) else { return None };
    let ("datetrunc", [unit, column, options @ ..]) = (function.as_str(), args.as_slice()) else { return None };
    let column = column_of(column)?;
    let string = |expr: &Expr| match constants.value(expr)? {
        Scalar::String(string) => Some(string),
        _ => None,
    };
    for (position, option) in options.iter().enumerate() {
        let is_default = match position {
            1 => Zone::parse(&string(option)?).ok()? == Zone::Utc,
            _ => TimeUnit::parse(&string(option)?).ok()? == TimeUnit::Milliseconds,
        };
        is_default.then_some(())?;
    }
    Some((column, TruncUnit::parse(&string(unit)?).ok()?))
}

fn range(unit: TruncUnit, op: CompareOp, value: &Scalar) -> Option<RangeInclusive<i64>> {
    let (Scalar::Long(value) | Scalar::Timestamp(value)) = *value else { return None };
    (value.unsigned_abs() < MILLIS_MAX).then_some(())?;
    let (equal, greater) = (ceiling(unit, value), ceiling(unit, value + 1));
    let (first, last) = match op {
        CompareOp::Eq | CompareOp::NotEq => (equal, greater - 1),
        CompareOp::Lt => (i64::MIN, equal - 1),
        CompareOp::LtEq => (i64::MIN, greater - 1),
        CompareOp::Gt => (greater, i64::MAX),
        CompareOp::GtEq => (equal, i64::MAX),
    };
    Some(first..=last)
}

/// The first instant that truncates to `value` or later.
fn ceiling(unit: TruncUnit, value: i64) -> i64 {
    let (mut low, mut high) = (value, value + unit.fixed_millis().unwrap_or(LONGEST_UNIT_MS));
    while low < high {
        let middle = low + (high - low) / 2;
        if unit.floor_local(middle) >= value { high = middle } else { low = middle + 1 }
    }
    low
}
