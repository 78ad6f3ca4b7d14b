//! Values as numbers that order like them, so that the first of an order are found without a comparison of rows.

use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef};
use arrow_schema::{DataType, TimeUnit};
use segfmt::value::{ordered_f64, ordered_i64};
use shard_plan::SortKey;

/// Where a value comes in an order: the least first.
pub(crate) fn rank(value: Option<u64>, descending: bool, nulls_first: bool) -> u128 {
    match value {
        None if nulls_first => 0,
        None => u128::MAX,
        Some(value) => 1 << 64 | u128::from(if descending { !value } else { value }),
    }
}

/// Numbers that order like the values; `None` for types that are not compared here.
pub(crate) fn ordered(values: &ArrayRef) -> Option<Vec<Option<u64>>> {
    fn each<T: Copy>(values: impl Iterator<Item = Option<T>>, key: impl Fn(T) -> u64) -> Option<Vec<Option<u64>>> {
        Some(values.map(|v| v.map(&key)).collect())
    }
    match values.data_type() {
        DataType::Int32 => each(values.as_primitive::<Int32Type>().iter(), |v| ordered_i64(i64::from(v))),
        DataType::Int64 => each(values.as_primitive::<Int64Type>().iter(), ordered_i64),
        DataType::Timestamp(TimeUnit::Millisecond, None) => {
            each(values.as_primitive::<TimestampMillisecondType>().iter(), ordered_i64)
        }
        DataType::Float64 => each(values.as_primitive::<Float64Type>().iter(), ordered_f64),
        _ => None,
    }
}

/// Positions of the values that come before the `limit`-th of an order, which is one of them, and of those that are equal to it.
/// `None` for types that are not compared here.
pub(crate) fn first(values: &ArrayRef, key: &SortKey, limit: usize) -> Option<(Vec<u32>, Vec<u32>)> {
    let ranks: Vec<u128> =
        ordered(values)?.into_iter().map(|value| rank(value, key.descending, key.nulls_first)).collect();
    let last = *ranks.clone().select_nth_unstable(limit.checked_sub(1)?).1;
    let positions = |keeps: fn(&u128, &u128) -> bool| {
        ranks.iter().zip(0..).filter(|(rank, _)| keeps(rank, &last)).map(|(_, at)| at).collect()
    };
    Some((positions(u128::lt), positions(u128::eq)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow_array::{Int32Array, StringArray};
    use std::sync::Arc;

    #[test]
    fn ties_with_the_last_are_told_apart() {
        let values: ArrayRef = Arc::new(Int32Array::from(vec![Some(3), None, Some(9), Some(-1), Some(9), Some(3)]));
        let key = |descending, nulls_first| SortKey { index: 0, descending, nulls_first };
        assert_eq!(first(&values, &key(true, false), 3), Some((vec![2, 4], vec![0, 5])));
        assert_eq!(first(&values, &key(true, true), 2), Some((vec![1], vec![2, 4])));
        assert_eq!(first(&values, &key(false, false), 1), Some((vec![], vec![3])));
        assert_eq!(first(&values, &key(false, false), 6), Some((vec![0, 2, 3, 4, 5], vec![1])));
        let names: ArrayRef = Arc::new(StringArray::from(vec!["b", "a"]));
        assert_eq!(first(&names, &key(false, false), 1), None);
    }
}
