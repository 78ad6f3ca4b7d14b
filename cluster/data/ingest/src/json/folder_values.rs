//! Partition folders' values in JSON records that lack the key.
//!
//! Such a value is read like a CSV cell, which depends on its column's type. The column is only known after
//! `complexTypeConfig` has renamed the fields, so the value is marked until then.

use std::sync::Arc;

use segfmt::DataType;

use crate::batch::{Batch, CellKind, OnBadRow, RawColumn, RowReader, TextColumn};
use crate::convert::Target;
use crate::error::Result;

/// UTF-8 text never has this byte.
const MARK: u8 = 0xF8;

pub(super) fn marked(value: &str) -> Vec<u8> {
    std::iter::once(MARK).chain(value.bytes()).collect()
}

pub(crate) fn unmarked(cell: &[u8]) -> &[u8] {
    cell.strip_prefix(&[MARK]).unwrap_or(cell)
}

/// Replaces marked cells with their JSON equivalents.
pub(crate) struct FolderValues {
    pub(crate) inner: Box<dyn RowReader>,
    pub(crate) targets: Arc<[Target]>,
}

impl RowReader for FolderValues {
    fn next_batch(&mut self, on_bad_row: &mut OnBadRow<'_>) -> Result<Option<Batch>> {
        let Some(mut batch) = self.inner.next_batch(on_bad_row)? else { return Ok(None) };
        for (i, column) in batch.columns.iter_mut().enumerate() {
            let RawColumn::Text(text) = column else { continue };
            if memchr::memchr(MARK, &text.data).is_none() {
                continue;
            }
            let mut cells = TextColumn { from_json: true, ..TextColumn::default() };
            let mut replacement = None;
            for (kind, cell) in text.kinds.iter().zip(text.cells()) {
                if let Some(value) = cell.strip_prefix(&[MARK]) {
                    let (kind, json) = replacement.get_or_insert_with(|| as_json(value, self.targets.get(i)));
                    cells.push(*kind, json);
                } else {
                    cells.push(*kind, cell);
                }
            }
            *text = cells;
        }
        Ok(Some(batch))
    }

    fn digest(&self) -> Result<u64> {
        self.inner.digest()
    }
}

/// The JSON cell that converts to the same value as this CSV cell.
fn as_json(value: &[u8], target: Option<&Target>) -> (CellKind, Vec<u8>) {
    let Some(list) = target.filter(|target| target.multi_value) else {
        let is_text = target.is_some_and(|target| matches!(target.data_type, DataType::String | DataType::Bytes));
        return (if value.is_empty() && !is_text { CellKind::Null } else { CellKind::Text }, value.to_vec());
    };
    if value.starts_with(b"[") && super::check_document(value).is_ok() {
        return (CellKind::List, value.to_vec());
    }
    if list.list_delimiter == 0 {
        return (CellKind::Text, value.to_vec());
    }
    let mut json = vec![b'['];
    for element in value.split(|c| *c == list.list_delimiter).filter(|_| !value.is_empty()) {
        if json.len() > 1 {
            json.push(b',');
        }
        super::write_string(&String::from_utf8_lossy(element), &mut json);
    }
    json.push(b']');
    (CellKind::List, json)
}
