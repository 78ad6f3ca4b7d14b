//! Filters rows against the last row of a top-k, one sort key at a time. A key is read only for the rows that tie so far.

use crate::error::Error;
use crate::group::{ByteColumn, normalize};
use crate::leaf::SortKey;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int32Type, Int64Type};
use arrow_array::{Array, ArrayRef};
use arrow_schema::{DataType, SortOptions};
use segfmt::value::ordered_f64;
use std::cmp::Ordering;

/// The rows, ascending, that do not sort after `threshold`, which has one value per key of `order` or is empty.
/// `column` returns the values of some ascending rows for the column that a key names.
pub fn rows_not_after<E: From<Error>>(
    rows: usize,
    order: &[SortKey],
    threshold: &[ArrayRef],
    mut column: impl FnMut(usize, &[u32]) -> Result<ArrayRef, E>,
) -> Result<Vec<u32>, E> {
    let (mut before, mut tied) = (Vec::new(), (0..rows as u32).collect::<Vec<u32>>());
    for (key, last) in order.iter().zip(threshold) {
        if tied.is_empty() {
            break;
        }
        let orders = compare(&column(key.index as usize, &tied)?, last, key)?;
        let mut kept = 0;
        for (at, order) in orders.into_iter().enumerate() {
            if order.is_lt() {
                before.push(tied[at]);
            }
            tied[kept] = tied[at];
            kept += usize::from(order.is_eq());
        }
        tied.truncate(kept);
    }
    before.append(&mut tied);
    before.sort_unstable();
    Ok(before)
}

/// How each value sorts relative to the one value of `last`.
fn compare(values: &ArrayRef, last: &ArrayRef, key: &SortKey) -> Result<Vec<Ordering>, Error> {
    fn each<T: Ord>(values: impl Iterator<Item = T>, last: T, descending: bool) -> Vec<Ordering> {
        values.map(|value| if descending { last.cmp(&value) } else { value.cmp(&last) }).collect()
    }
    let descending = key.descending;
    if values.null_count() == 0 && last.null_count() == 0 && values.data_type() == last.data_type() {
        match values.data_type() {
            DataType::Int32 => {
                let [values, last] = [values, last].map(|array| array.as_primitive::<Int32Type>().values());
                return Ok(each(values.iter(), &last[0], descending));
            }
            DataType::Int64 => {
                let [values, last] = [values, last].map(|array| array.as_primitive::<Int64Type>().values());
                return Ok(each(values.iter(), &last[0], descending));
            }
            DataType::Float64 => {
                let [values, last] = [values, last].map(|array| array.as_primitive::<Float64Type>().values());
                return Ok(each(values.iter().map(|value| ordered_f64(*value)), ordered_f64(last[0]), descending));
            }
            _ => {}
        }
        if let Some((strings, last)) = ByteColumn::new(values.as_ref()).zip(ByteColumn::new(last.as_ref())) {
            return Ok(each((0..values.len()).map(|row| strings.get(row)), last.get(0), descending));
        }
    }
    let options = SortOptions { descending, nulls_first: key.nulls_first };
    let compare = arrow_ord::ord::make_comparator(normalize(values).as_ref(), normalize(last).as_ref(), options)
        .map_err(|e| Error::Plan(format!("rows cannot be ordered by this column: {e}")))?;
    Ok((0..values.len()).map(|row| compare(row, 0)).collect())
}
