//! Bulk decoding of a whole block, for the build of a consuming segment.

use super::decode::arrow;
use super::dictionary::Dict;
use super::read::fetch;
use crate::error::Result;
use crate::source::{ColumnHandle, ColumnKind};
use arrow_array::{ArrayRef, DictionaryArray, Int32Array};
use segfmt::PageValues;
use shard_plan::arrays::{floats_array, ints_array};
use std::sync::Arc;

/// The first block, as an Arrow dictionary if it has one. `None` for lists, nulls and strings without a dictionary.
pub(crate) fn first_block(column: &ColumnHandle) -> Result<Option<ArrayRef>> {
    let (ColumnKind::Stored(stored), false) = (&column.kind, column.has_nulls || column.ty.multi) else {
        return Ok(None);
    };
    let cell = fetch(|slice| stored.page(0, slice))?;
    let (page, data) = (cell.borrow_dependent(), column.ty.data);
    Ok(match (page.values(), fetch(|slice| stored.dictionary(slice))?) {
        (PageValues::Ints(packed), _) if page.decimals().is_none() => {
            let mut values = vec![0; page.len()];
            packed.decode(0..page.len(), &mut values);
            Some(ints_array(data, &values, None))
        }
        (PageValues::Floats(packed), _) => {
            let mut values = vec![0.0; page.len()];
            packed.decode(0..page.len(), &mut values);
            Some(floats_array(data, &values, None))
        }
        (PageValues::Ids(packed), Some(dictionary)) => {
            let (mut ids, dictionary) = (vec![0; page.len()], Dict::new(stored.clone(), dictionary)?);
            packed.decode(0..page.len(), &mut ids);
            let ids = Int32Array::from_iter_values(ids.into_iter().map(|id| id as i32));
            Some(Arc::new(DictionaryArray::try_new(ids, dictionary.range(0..dictionary.len())?).map_err(arrow)?))
        }
        _ => None,
    })
}
