//! Pinot's `complexTypeConfig`: objects become columns, elements of lists become rows.
//!
//! A reader around another reader. It asks that one for whole root fields, takes their JSON apart and gives rows of the
//! columns that are wanted; fields that are no objects and no lists keep the form that their format gives them.

mod infer;

pub(crate) use infer::infer;

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::{Array, ArrayRef, UInt32Array};
use arrow_select::take::take;
use cluster_types::{CollectionNotUnnestedToJson as ToJson, ComplexTypeConfig};

use crate::batch::{Batch, CellKind, OnBadRow, RawColumn, RowReader, TextColumn, Texts, Wanted};
use crate::convert::{arrow_json, binary};
use crate::error::{Error, Place, Result};
use crate::json;

/// What the config says, made ready.
#[derive(Debug, Clone)]
pub(crate) struct Shape {
    /// A list stands in front of those inside it.
    unnest: Vec<String>,
    delimiter: String,
    to_json: ToJson,
    rename: Vec<(String, String)>,
    /// Generated fields, each with the root field whose JSON it is parsed from.
    parsed: Vec<(String, String)>,
}

impl Shape {
    pub(crate) fn new(config: &ComplexTypeConfig) -> Self {
        let mut unnest = config.fields_to_unnest.clone();
        unnest.sort();
        let parsed = config.other.get(crate::table_settings::PARSED_FIELDS).and_then(|fields| fields.as_object());
        let parsed = parsed.into_iter().flatten().filter_map(|(to, from)| Some((to.clone(), from.as_str()?.to_owned())));
        Self {
            parsed: parsed.collect(),
            unnest,
            delimiter: config.delimiter.clone().unwrap_or_else(|| ".".to_owned()),
            to_json: config.collection_not_unnested_to_json.unwrap_or_default(),
            rename: config.prefixes_to_rename.clone().into_iter().collect(),
        }
    }

    /// The root fields that any of the columns can come from.
    pub(crate) fn roots(&self, wanted: &Wanted) -> Wanted {
        let mut names: Vec<String> = self.unnest.clone();
        for name in wanted.names() {
            names.push(name.clone());
            for (old, new) in &self.rename {
                names.extend(name.strip_prefix(new.as_str()).map(|rest| format!("{old}{rest}")));
            }
        }
        let mut roots: Vec<String> = self.parsed.iter().map(|(_, from)| from.clone()).collect();
        for name in &names {
            let cuts = name.match_indices(self.delimiter.as_str()).filter(|_| !self.delimiter.is_empty());
            roots.extend(cuts.map(|(at, _)| name[..at].to_owned()).filter(|root| !root.is_empty()));
            roots.push(name.clone());
        }
        roots.sort();
        roots.dedup();
        Wanted::new(roots, true).with(&wanted.parsing)
    }

    fn renamed(&self, name: &str) -> Option<String> {
        self.rename.iter().find_map(|(old, new)| name.strip_prefix(old.as_str()).map(|rest| format!("{new}{rest}")))
    }
}

/// A value of a record.
#[derive(Clone)]
enum Value {
    /// That of root field `usize`, as it is.
    Root(usize),
    Json(CellKind, Arc<[u8]>),
    /// What stands in the record in parts as well.
    Whole(CellKind, Arc<[u8]>),
}

type Record = HashMap<String, Value>;

pub(crate) struct ComplexReader {
    pub(crate) inner: Box<dyn RowReader>,
    pub(crate) shape: Shape,
    pub(crate) roots: Wanted,
    pub(crate) wanted: Wanted,
    pub(crate) file: String,
}

impl Shape {
    /// Puts a value into the record, and beside an object what is in it.
    fn put(&self, record: &mut Record, name: String, kind: CellKind, bytes: Vec<u8>) -> Result<(), String> {
        let (mut kind, mut bytes) = (kind, bytes);
        if bytes.first() == Some(&b'{') && kind == CellKind::Json {
            for (key, (kind, bytes)) in json::members(&bytes)? {
                self.put(record, format!("{name}{}{key}", self.delimiter), kind, bytes)?;
            }
            record.insert(name, Value::Whole(kind, json::compact(&bytes).into()));
            return Ok(());
        }
        if matches!(kind, CellKind::Json | CellKind::List) && !self.unnest.contains(&name) {
            let first = json::members(&bytes)?.into_iter().next();
            let is_nested = first.is_some_and(|(_, (kind, _))| matches!(kind, CellKind::Json | CellKind::List));
            if self.to_json == ToJson::All || (self.to_json == ToJson::NonPrimitive && is_nested) {
                (kind, bytes) = (CellKind::Text, json::compact(&bytes));
            }
        } else if matches!(kind, CellKind::Json | CellKind::List) {
            bytes = json::compact(&bytes);
        }
        record.insert(name, Value::Json(kind, bytes.into()));
        Ok(())
    }

    /// One record for each element of the list at `field`.
    fn unnest(&self, records: Vec<Record>, field: &str) -> Result<Vec<Record>, String> {
        let mut all = Vec::new();
        for mut record in records {
            let list = match record.get(field) {
                Some(Value::Json(kind @ (CellKind::Json | CellKind::List), bytes)) if bytes.first() == Some(&b'[') => {
                    Some((*kind, Arc::clone(bytes)))
                }
                _ => None,
            };
            let Some((kind, bytes)) = list else {
                all.push(record);
                continue;
            };
            // A column of the list's own name keeps the list, unless its elements take that place.
            let items = json::members(&bytes)?;
            record.insert(field.to_owned(), Value::Whole(kind, bytes));
            if items.is_empty() {
                all.push(record);
                continue;
            }
            for (_, (kind, bytes)) in items {
                let mut copy = record.clone();
                if kind == CellKind::Json && bytes.first() == Some(&b'{') {
                    for (key, (kind, bytes)) in json::members(&bytes)? {
                        self.put(&mut copy, format!("{field}{}{key}", self.delimiter), kind, bytes)?;
                    }
                } else {
                    copy.insert(field.to_owned(), Value::Json(kind, bytes.into()));
                }
                all.push(copy);
            }
        }
        Ok(all)
    }
}

/// The JSON value that a cell holds, as a string or as a nested value.
fn parse_json(column: &RawColumn, row: usize) -> Result<Option<(CellKind, Vec<u8>)>, String> {
    let parse = |bytes: &[u8]| -> Result<_, String> {
        if !bytes.is_empty() {
            json::check_document(&binary::replace_tags(bytes, binary::LABEL))?;
        }
        let mut values = json::members(&[b"[", bytes, b"]"].concat())?;
        Ok(values.pop().map(|(_, value)| value).filter(|(kind, _)| *kind != CellKind::Null))
    };
    match column {
        RawColumn::Missing => Ok(None),
        RawColumn::Text(text) => parse(json::folder_values::unmarked(text.cell(row).1)),
        RawColumn::Arrow(array) => {
            let mut bytes = Vec::new();
            arrow_json::write_exact(array, row, &mut bytes)?;
            match parse(&bytes)? {
                Some((CellKind::Text, text)) => parse(&text),
                nested => Ok(nested),
            }
        }
    }
}

impl ComplexReader {
    /// The records that a row becomes.
    fn records(&self, batch: &Batch, row: usize) -> Result<Vec<Record>> {
        self.taken_apart(batch, row).map_err(|reason| {
            let place = Place {
                line: batch.lines.get(row).copied(),
                row: Some(batch.first_row + row as u64 + 1),
                ..Place::file(&self.file)
            };
            Error::data(place, format!("complexTypeConfig: {reason}"))
        })
    }

    fn taken_apart(&self, batch: &Batch, row: usize) -> Result<Vec<Record>, String> {
        let mut record = Record::new();
        for (i, (column, name)) in batch.columns.iter().zip(self.roots.names()).enumerate() {
            match column {
                RawColumn::Missing => {}
                RawColumn::Text(text) => match text.cell(row) {
                    (CellKind::Null, _) => {}
                    (kind @ (CellKind::Json | CellKind::List), bytes) => {
                        self.shape.put(&mut record, name.clone(), kind, bytes.to_vec())?;
                    }
                    _ => drop(record.insert(name.clone(), Value::Root(i))),
                },
                RawColumn::Arrow(array) if array.data_type().is_nested() => {
                    let mut bytes = Vec::new();
                    arrow_json::write_exact(array, row, &mut bytes)?;
                    for (_, (kind, bytes)) in json::members(&[b"[", bytes.as_slice(), b"]"].concat())? {
                        if kind != CellKind::Null {
                            self.shape.put(&mut record, name.clone(), kind, bytes)?;
                        }
                    }
                }
                RawColumn::Arrow(array) if array.is_null(row) => {}
                RawColumn::Arrow(_) => drop(record.insert(name.clone(), Value::Root(i))),
            }
        }
        for (to, from) in &self.shape.parsed {
            let Some(root) = self.roots.index.get(from) else { continue };
            let parsed = parse_json(&batch.columns[*root], row);
            if let Some((kind, bytes)) = parsed.map_err(|reason| format!("'{from}' is not JSON: {reason}"))? {
                self.shape.put(&mut record, to.clone(), kind, bytes)?;
            }
        }
        let mut records = vec![record];
        for field in &self.shape.unnest {
            records = self.shape.unnest(records, field)?;
        }
        if !self.shape.rename.is_empty() {
            for record in &mut records {
                for name in record.keys().cloned().collect::<Vec<_>>() {
                    let Some(new) = self.shape.renamed(&name) else { continue };
                    let value = record.remove(&name);
                    if new.is_empty() || value.and_then(|value| record.insert(new.clone(), value)).is_some() {
                        return Err(format!("prefixesToRename: '{name}' would be called '{new}', which is taken"));
                    }
                }
            }
        }
        Ok(records)
    }
}

impl RowReader for ComplexReader {
    fn next_batch(&mut self, on_bad_row: &mut OnBadRow<'_>) -> Result<Option<Batch>> {
        let Some(batch) = self.inner.next_batch(on_bad_row)? else { return Ok(None) };
        let (mut from, mut values) = (Vec::new(), vec![Vec::new(); self.wanted.names().len()]);
        for row in 0..batch.rows {
            for mut record in self.records(&batch, row)? {
                from.push(row);
                for (name, values) in self.wanted.names().iter().zip(&mut values) {
                    values.push(record.remove(name));
                }
            }
        }
        let columns = values.into_iter().map(|values| column(&batch, &from, values));
        let columns = columns.collect::<Result<_, _>>().map_err(|e| Error::file(&self.file, e))?;
        let texts = batch.texts.as_ref().map(|texts| {
            let mut rows = TextColumn::default();
            from.iter().for_each(|row| rows.push(CellKind::Text, texts.rows.cell(*row).1));
            Texts { header: Arc::clone(&texts.header), rows }
        });
        let lines = from.iter().filter_map(|row| batch.lines.get(*row).copied()).collect();
        Ok(Some(Batch { rows: from.len(), first_row: batch.first_row, lines, columns, texts }))
    }

    fn digest(&self) -> Result<u64> {
        self.inner.digest()
    }
}

/// One column's values; those of row `i` come from row `from[i]` of the batch.
fn column(batch: &Batch, from: &[usize], values: Vec<Option<Value>>) -> Result<RawColumn, String> {
    let root = values.iter().flatten().find_map(|value| if let Value::Root(i) = value { Some(*i) } else { None });
    if let Some(RawColumn::Arrow(array)) = root.map(|root| &batch.columns[root])
        && values.iter().flatten().all(|value| matches!(value, Value::Root(i) if Some(*i) == root))
    {
        let rows = values.iter().zip(from).map(|(value, row)| value.as_ref().and(u32::try_from(*row).ok()));
        let taken: ArrayRef = take(array, &rows.collect::<UInt32Array>(), None).map_err(|e| e.to_string())?;
        return Ok(RawColumn::Arrow(taken));
    }
    let from_json = !matches!(root.map(|root| &batch.columns[root]), Some(RawColumn::Text(text)) if !text.from_json);
    let mut out = TextColumn { from_json, ..TextColumn::default() };
    for (value, &row) in values.into_iter().zip(from) {
        match value {
            None => out.push(CellKind::Null, b""),
            Some(Value::Json(kind, bytes) | Value::Whole(kind, bytes)) => out.push(kind, &bytes),
            Some(Value::Root(i)) => match &batch.columns[i] {
                RawColumn::Missing => out.push(CellKind::Null, b""),
                RawColumn::Text(text) => {
                    let (kind, bytes) = text.cell(row);
                    out.push(kind, bytes);
                }
                RawColumn::Arrow(array) => {
                    let mut bytes = b"[".to_vec();
                    arrow_json::write_exact(array, row, &mut bytes)?;
                    bytes.push(b']');
                    json::members(&bytes)?.iter().for_each(|(_, (kind, bytes))| out.push(*kind, bytes));
                }
            },
        }
    }
    Ok(RawColumn::Text(out))
}
