//! What the types of a file do not say of its values, and the columns have to know. A list may hold nulls, and few do: one that
//! does is JSON, since a multi-value column could not keep it. Unsigned numbers may be past a LONG: then they are decimals.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::UInt64Type;
use arrow_array::{Array, ArrayRef};
use segfmt::DataType;

use super::Inferred;
use crate::avro::Defaults;
use crate::batch::{RawColumn, ReadOptions, Wanted};
use crate::error::Result;
use crate::progress::Cancel;
use crate::read::Opening;
use crate::source::{Format, Source};

pub(super) fn check(
    source: &Source,
    mut columns: Vec<Inferred>,
    tick: &mut dyn FnMut(u64) -> Result<()>,
) -> Result<Vec<Inferred>> {
    let open: Vec<usize> = (0..columns.len()).filter(|i| columns[*i].multi_value || columns[*i].unsigned).collect();
    if open.is_empty() {
        return Ok(columns);
    }
    let wanted = Wanted::new(open.iter().map(|i| columns[*i].name.clone()).collect(), true);
    let (options, defaults) = (ReadOptions::default(), Defaults::default());
    let opening = Opening { source, options: &options, wanted: &wanted, defaults: &defaults, shape: None, threads: 1 };
    let mut reader = opening.rows(&Arc::default())?;
    while let Some(batch) = reader.next_batch(&mut |bad| Err(bad.error))? {
        tick(batch.rows as u64)?;
        for (column, i) in batch.columns.iter().zip(&open) {
            let RawColumn::Arrow(array) = column else { continue };
            if has_null_inside(array) {
                columns[*i] = Inferred::one(&columns[*i].name.clone(), DataType::Json);
            } else if columns[*i].data_type == DataType::Long && is_past_long(array) {
                columns[*i].data_type = DataType::BigDecimal;
            }
        }
    }
    Ok(columns)
}

/// Whether `test` holds for a part of a column in files with types of their own.
pub(super) fn any(name: &str, sources: &[Source], cancel: &Cancel, test: fn(&ArrayRef) -> bool) -> Result<bool> {
    let wanted = Wanted::new(vec![name.to_owned()], true);
    let (options, defaults) = (ReadOptions::default(), Defaults::default());
    let has_types = |source: &&Source| matches!(source.format, Format::Parquet | Format::Avro | Format::Orc | Format::PINOT);
    for source in sources.iter().filter(has_types) {
        let opening =
            Opening { source, options: &options, wanted: &wanted, defaults: &defaults, shape: None, threads: 1 };
        let mut reader = opening.rows(&Arc::default())?;
        while let Some(batch) = reader.next_batch(&mut |bad| Err(bad.error))? {
            cancel.check()?;
            if matches!(&batch.columns[0], RawColumn::Arrow(array) if test(array)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn has_null_inside(array: &ArrayRef) -> bool {
    let Some(list) = array.as_list_opt::<i32>() else { return false };
    let Some(nulls) = list.values().logical_nulls().filter(|nulls| nulls.null_count() > 0) else { return false };
    let ranges = list.value_offsets().windows(2).enumerate().filter(|(row, _)| list.is_valid(*row));
    ranges.into_iter().any(|(_, range)| (range[0]..range[1]).any(|item| nulls.is_null(item as usize)))
}

fn is_past_long(array: &ArrayRef) -> bool {
    let items = array.as_list_opt::<i32>().map_or(array, |list| list.values());
    let numbers = items.as_primitive_opt::<UInt64Type>();
    numbers.is_some_and(|numbers| numbers.iter().flatten().any(|number| i64::try_from(number).is_err()))
}
