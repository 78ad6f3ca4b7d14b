//! Folders that say a column's value for all rows below them, as Hive names them: `dt=2024-05-01/a.csv`.
//!
//! Such a value is read as a cell of CSV would be. Where a file has the column itself, its own values count.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::batch::{Batch, CellKind, OnBadRow, RawColumn, RowReader, TextColumn, Wanted};
use crate::error::Result;
use crate::infer::{Inferred, Seen};

/// Columns with their values; none is NULL.
pub type Partition = Vec<(String, Option<String>)>;

/// Hive's folder of the rows that have no value.
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// What the folders of a file's path say.
pub(crate) fn of_path(path: &str) -> Partition {
    let folders = path.rsplit_once('/').map_or("", |(folders, _)| folders);
    let column = |folder: &str| {
        let (name, value) = folder.split_once('=')?;
        let is_name = !name.is_empty() && name.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'_');
        is_name.then(|| (name.to_owned(), (value != NULL).then(|| decoded(value))))
    };
    folders.split('/').filter_map(column).collect()
}

/// Characters that a folder's name cannot have are written `%3A`.
fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Adds the columns that the file does not have itself.
pub(crate) fn add_columns(partition: &Partition, columns: &mut Vec<Inferred>) {
    for (name, value) in partition {
        if !columns.iter().any(|column| column.name.eq_ignore_ascii_case(name)) {
            let mut seen = Seen::default();
            seen.csv_cell(CellKind::Text, value.as_deref().unwrap_or_default().as_bytes());
            columns.push(Inferred::seen(name, &seen, false));
        }
    }
}

/// A reader of a file that lies in such folders.
pub(crate) struct PartitionReader {
    inner: Box<dyn RowReader>,
    /// The places of the wanted columns that folders say, with the values.
    values: Vec<(usize, Option<String>)>,
}

impl PartitionReader {
    /// `inner` itself where no folder says anything that is wanted.
    pub(crate) fn around(inner: Box<dyn RowReader>, partition: &Partition, wanted: &Wanted) -> Box<dyn RowReader> {
        let values = wanted_values(partition, wanted);
        if values.is_empty() { inner } else { Box::new(Self { inner, values }) }
    }
}

impl RowReader for PartitionReader {
    fn next_batch(&mut self, on_bad_row: &mut OnBadRow<'_>) -> Result<Option<Batch>> {
        let Some(mut batch) = self.inner.next_batch(on_bad_row)? else { return Ok(None) };
        for (place, value) in &self.values {
            if !matches!(batch.columns[*place], RawColumn::Missing) {
                continue;
            }
            let mut cells = TextColumn::default();
            for _ in 0..batch.rows {
                match value {
                    Some(value) => cells.push(CellKind::Text, value.as_bytes()),
                    None => cells.push(CellKind::Null, b""),
                }
            }
            batch.columns[*place] = RawColumn::Text(cells);
        }
        Ok(Some(batch))
    }

    /// The same text below another folder is other rows.
    fn digest(&self) -> Result<u64> {
        Ok(digest(&self.values, self.inner.digest()?))
    }
}

pub(crate) fn wanted_values(partition: &Partition, wanted: &Wanted) -> Vec<(usize, Option<String>)> {
    let names: Vec<String> = partition.iter().map(|(name, _)| name.clone()).collect();
    let wanted = wanted.as_written(&names);
    let place = |(name, value): &(String, Option<String>)| Some((*wanted.index.get(name)?, value.clone()));
    partition.iter().filter_map(place).collect()
}

pub(crate) fn digest(values: &[(usize, Option<String>)], of_file: u64) -> u64 {
    let values: Vec<_> = values.iter().map(|(_, value)| value).collect();
    if values.is_empty() { of_file } else { xxh3_64_with_seed(format!("{values:?}").as_bytes(), of_file) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_folders_say() {
        let said = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
        let path = "s3://b/x=/a b=1/at=08%3A00%/k=__HIVE_DEFAULT_PARTITION__/c=d.csv";
        assert_eq!(of_path(path), [said("x", ""), said("at", "08:00%"), ("k".to_owned(), None)]);
        assert!(of_path("a=1.csv").is_empty());
    }
}
