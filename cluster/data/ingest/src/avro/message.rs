//! Reads stream messages that each hold one Avro record.

use std::collections::HashSet;
use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use serde_json::Value;

use super::bytes::Bytes;
use super::column::Column;
use super::schema::{Rows, Types};
use super::walk::{Times, Walker};
use crate::batch::{RawColumn, TextColumn, Wanted};
use crate::fields::{Path, at, resolve};
use crate::json;

/// Reads the wanted fields of a writer's schema, and skips the others.
pub(crate) struct Projection {
    rows: Rows,
    paths: Vec<Option<Path>>,
    /// Whether a wanted field is read as JSON, because it is recursive or has times inside.
    pub(crate) has_json: bool,
}

impl Projection {
    pub(crate) fn new(schema: &Value, wanted: &Wanted, times: Times) -> Result<Projection, String> {
        let invalid = |reason: String| format!("invalid Avro schema: {reason}");
        let mut types = Types::for_messages();
        let mut rows = Rows::with_types(schema, &mut types).map_err(invalid)?;
        let names: HashSet<String> = wanted.names().iter().map(|name| name.to_lowercase()).collect();
        let parents = names.iter().flat_map(|name| name.match_indices('.').map(|(dot, _)| name[..dot].to_owned()));
        let mut pruner = Pruner {
            definitions: types.recursive_definitions().map_err(invalid)?.into(),
            parents: parents.collect(),
            types,
            names,
            times,
            has_json: false,
        };
        for (name, column) in &mut rows.columns {
            pruner.prune(column, &name.to_lowercase()).map_err(invalid)?;
        }
        let fields = rows.fields().map_err(|error| invalid(error.to_string()))?;
        let paths = resolve(&fields, wanted, "Avro schema").map_err(|error| error.to_string())?;
        Ok(Projection { rows, paths, has_json: pruner.has_json })
    }

    /// One row per message. Fails if any message is malformed.
    /// Bytes after the record are ignored, as in Pinot: a producer may append fields to a schema that the table has fixed.
    pub(crate) fn read<'a>(mut self, messages: impl Iterator<Item = &'a [u8]>) -> Result<Vec<RawColumn>, String> {
        for message in messages {
            let mut bytes = Bytes(message);
            for (name, column) in &mut self.rows.columns {
                column.read(&mut bytes).map_err(|reason| format!("invalid Avro in field '{name}': {reason}"))?;
            }
        }
        let arrays: Result<Vec<_>, _> = self.rows.columns.iter_mut().map(|(_, column)| column.finish()).collect();
        let arrays = arrays.map_err(|error| format!("invalid Avro: {error}"))?;
        let column = |path: Option<Path>| match path {
            Some(Path(path)) => raw_column(at(&arrays[path[0]], &path[1..])?),
            None => Ok(RawColumn::Missing),
        };
        self.paths.into_iter().map(column).collect()
    }
}

fn raw_column(array: ArrayRef) -> Result<RawColumn, String> {
    let Some(documents) = array.as_binary_opt::<i64>() else { return Ok(RawColumn::Arrow(array)) };
    let mut cells = TextColumn { from_json: true, ..TextColumn::default() };
    for document in documents {
        let (kind, bytes) = json::value(document.unwrap_or(b"null"))?;
        cells.push(kind, &bytes);
    }
    Ok(RawColumn::Text(cells))
}

/// Replaces the parts of a schema that are not read as Arrow arrays, which include all recursive ones.
struct Pruner<'a> {
    types: Types<'a>,
    definitions: Arc<[Column]>,
    /// The wanted fields, and the records that hold one. In lower case, as case need not match.
    names: HashSet<String>,
    parents: HashSet<String>,
    times: Times,
    has_json: bool,
}

impl Pruner<'_> {
    fn prune(&mut self, column: &mut Column, name: &str) -> Result<(), String> {
        let is_wanted = self.names.contains(name);
        let is_parent = !is_wanted && self.parents.contains(name);
        match column {
            Column::Optional { value, .. } if is_parent => self.prune(value, name)?,
            Column::Record { fields, .. } if is_parent => {
                for (field, inner) in fields {
                    self.prune(inner, &format!("{name}.{}", field.to_lowercase()))?;
                }
            }
            Column::Recursive(at) if is_parent => {
                *column = self.types.recursive_definition(*at)?;
                self.prune(column, name)?;
            }
            _ if is_wanted && !self.needs_json(column, false) => {}
            _ => {
                let schema = std::mem::replace(column, Column::null());
                let definitions = self.definitions.clone();
                self.has_json |= is_wanted;
                *column = Column::Walked(Box::new(match is_wanted {
                    true => Walker::writing_json(schema, definitions, self.times),
                    false => Walker::skipping(schema, definitions),
                }));
            }
        }
        Ok(())
    }

    fn needs_json(&self, column: &Column, is_nested: bool) -> bool {
        match column {
            Column::Recursive(_) => true,
            Column::Int(_, ty) | Column::Long(_, ty) => is_nested && ty.is_temporal() && self.times != Times::Text,
            Column::Optional { value, .. } => self.needs_json(value, is_nested),
            Column::Union { variants, .. } => variants.iter().any(|(variant, _)| self.needs_json(variant, is_nested)),
            Column::List { item: inner, .. } | Column::Map { value: inner, .. } => self.needs_json(inner, true),
            Column::Record { fields, .. } => fields.iter().any(|(_, field)| self.needs_json(field, true)),
            _ => false,
        }
    }
}
