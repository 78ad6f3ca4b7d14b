//! Applies Pinot's conversions to the results of a stream's transforms, where a cast cannot store them.

use std::collections::HashSet;

use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use segfmt::DataType;
use shard_plan::Type;
use shard_plan::cast::cast_array;

use crate::batch::{CellKind, RawColumn, TextColumn};
use crate::column::Column;
use crate::convert::{Misfit, Misfits, Target, lenient};
use crate::json;

/// Misfits for the lists that hold a null, which Pinot leaves out.
pub(super) fn lists_with_nulls(values: &ArrayRef) -> Misfits {
    let Some(lists) = values.as_list_opt::<i32>().filter(|lists| lists.values().null_count() > 0) else {
        return Misfits::new();
    };
    let rows = lists.iter().enumerate().filter(|(_, list)| list.as_ref().is_some_and(|list| list.null_count() > 0));
    rows.map(|(row, _)| Misfit { row, reason: "a list holds a NULL".to_owned() }).collect()
}

/// Converts the rows in `misfits` from the function's `results` before the cast. `failures` are the rows without a result.
pub(super) fn retry(
    column: Column,
    (results, ty): (ArrayRef, Type),
    failures: Misfits,
    target: &Target,
    misfits: &mut Misfits,
) -> Column {
    let Some(raw) = raw_column(results, ty) else { return column };
    let failed: HashSet<usize> = failures.iter().map(|failure| failure.row).collect();
    misfits.retain(|misfit| !failed.contains(&misfit.row));
    let column = lenient::retry(column, &raw, target, misfits);
    misfits.extend(failures);
    column
}

fn raw_column(results: ArrayRef, ty: Type) -> Option<RawColumn> {
    if ty.data == DataType::BigDecimal {
        return cast_array(&results, ty, Type { data: DataType::String, ..ty }, false).ok().map(RawColumn::Arrow);
    }
    if ty != Type::JSON {
        return Some(RawColumn::Arrow(results));
    }
    let mut cells = TextColumn { from_json: true, ..TextColumn::default() };
    for text in results.as_string::<i32>() {
        let text = text.unwrap_or("null").as_bytes();
        let (kind, bytes) = json::value(text).unwrap_or_else(|_| (CellKind::Text, text.to_vec()));
        cells.push(kind, &bytes);
    }
    Some(RawColumn::Text(cells))
}
