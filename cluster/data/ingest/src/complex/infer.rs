//! The columns that records have once they are taken apart, where nobody says them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::{ComplexReader, Shape, Value};
use crate::avro::Defaults;
use crate::batch::{OnBadRow, RawColumn, ReadOptions, Wanted};
use crate::error::{Error, Result};
use crate::infer::Inferred;
use crate::json;
use crate::read::Opening;
use crate::source::Source;

/// More columns than this are data: an object has keys of its own in each record.
const COLUMNS_MAX: usize = 10_000;

/// What one column was seen to hold.
#[derive(Default)]
struct Found {
    /// Values out of JSON and CSV.
    place: json::Place,
    /// Of values that their file has a type for.
    typed: Option<Inferred>,
}

/// `plain` are the columns of the file as it is.
pub(crate) fn infer(
    source: &Source,
    shape: &Shape,
    plain: &[Inferred],
    read: &ReadOptions,
    tick: &mut dyn FnMut(u64) -> Result<()>,
    on_bad_row: &mut OnBadRow<'_>,
) -> Result<Vec<Inferred>> {
    let roots = roots(plain);
    let defaults = Defaults::default();
    let opening = Opening { source, options: read, wanted: &roots, defaults: &defaults, shape: None, threads: 1 };
    let inner = opening.rows(&Arc::default())?;
    let mut reader = ComplexReader {
        inner,
        shape: shape.clone(),
        roots: roots.clone(),
        wanted: Wanted::new(Vec::new(), true),
        file: source.name.clone(),
    };
    let mut found: HashMap<String, Found> = HashMap::new();
    let mut taken_apart: HashSet<String> = HashSet::new();
    while let Some(batch) = reader.inner.next_batch(on_bad_row)? {
        tick(batch.rows as u64)?;
        for row in 0..batch.rows {
            for (name, value) in reader.records(&batch, row)?.into_iter().flatten() {
                if matches!(value, Value::Whole(..)) {
                    taken_apart.insert(name);
                    continue;
                }
                let column = found.entry(name).or_default();
                let added = match value {
                    Value::Root(root) => column.add_root(&batch.columns[root], row, read, || {
                        plain.iter().find(|column| column.name == roots.names()[root]).cloned()
                    }),
                    Value::Json(kind, bytes) => column.place.add(kind, &bytes, read.quoted_numbers),
                    Value::Whole(..) => Ok(()),
                };
                added.map_err(|reason| Error::file(&source.name, reason))?;
            }
            if found.len() > COLUMNS_MAX {
                let reason = format!(
                    "complexTypeConfig: the records have more than {COLUMNS_MAX} different fields; say the columns with a schema"
                );
                return Err(Error::file(&source.name, reason));
            }
        }
    }
    // A field that is null in every record is a column like any other.
    for column in plain.iter().filter(|column| !column.name.contains('.') && !taken_apart.contains(&column.name)) {
        let name = shape.renamed(&column.name).unwrap_or_else(|| column.name.clone());
        found.entry(name).or_insert_with(|| Found { typed: Some(column.clone()), ..Found::default() });
    }
    // As the fields of the file that they come from, so that the same file has the same columns.
    let place = |name: &str| {
        let is_of = |root: &String| {
            name.strip_prefix(root.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with(&shape.delimiter))
        };
        roots.names().iter().position(is_of).unwrap_or(usize::MAX)
    };
    let mut columns: Vec<Inferred> = found.into_iter().map(|(name, found)| found.column(&name)).collect();
    columns.sort_by_cached_key(|column| (place(&column.name), column.name.clone()));
    Ok(columns)
}

/// The fields of a record, and of each name with dots what may be one: an object's members have such names.
fn roots(plain: &[Inferred]) -> Wanted {
    let mut seen = HashSet::new();
    let ends = |name: &str| name.match_indices('.').map(|(dot, _)| dot).chain([name.len()]).collect::<Vec<_>>();
    let names = plain.iter().flat_map(|column| ends(&column.name).into_iter().map(|end| column.name[..end].to_owned()));
    Wanted::new(names.filter(|name| !name.is_empty() && seen.insert(name.clone())).collect(), true)
}

impl Found {
    /// Adds a field that is as its file has it; `typed` gives its type there.
    fn add_root(
        &mut self,
        column: &RawColumn,
        row: usize,
        read: &ReadOptions,
        typed: impl FnOnce() -> Option<Inferred>,
    ) -> Result<(), String> {
        match column {
            RawColumn::Text(text) if text.from_json => {
                let (kind, bytes) = text.cell(row);
                return self.place.add(kind, bytes, read.quoted_numbers);
            }
            RawColumn::Text(text) => {
                let (kind, bytes) = text.cell(row);
                self.place.seen.csv_cell(kind, bytes);
            }
            RawColumn::Arrow(_) if self.typed.is_none() => self.typed = typed(),
            RawColumn::Arrow(_) | RawColumn::Missing => {}
        }
        Ok(())
    }

    fn column(self, name: &str) -> Inferred {
        let mut column = self.place.column(name);
        if let Some(typed) = self.typed {
            column.join(Inferred { name: name.to_owned(), ..typed });
        }
        column
    }
}
