//! Schema evolution between the files of one load: a column that a file lacks has the default that another file's schema
//! gives it, as Avro has it; without one it is null.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, UInt32Array};
use arrow_select::take::take;
use serde_json::Value as Json;

use super::column::{Column, Text, wide};
use super::container::Container;
use crate::error::{Error, Result};
use crate::source::{Format, Source};

/// One value for each column that has a default; where files differ, the last one's.
#[derive(Default)]
pub(crate) struct Defaults(HashMap<String, ArrayRef>);

impl Defaults {
    pub(crate) fn of(sources: &[Source]) -> Result<Self> {
        let mut defaults = HashMap::new();
        let avro = || sources.iter().filter(|source| source.format == Format::Avro);
        if avro().count() < 2 {
            return Ok(Self::default());
        }
        for source in avro() {
            let rows = Container::open(source, &Arc::new(AtomicU64::new(0)))?.rows()?;
            for ((name, mut column), default) in rows.columns.into_iter().zip(rows.defaults) {
                // Writers put defaults into schemas that are none of the type; those mean nothing.
                if default.is_some_and(|default| column.push_default(&default).is_ok()) {
                    defaults.insert(name, column.finish().map_err(|e| Error::file(&source.name, e.to_string()))?);
                }
            }
        }
        Ok(Self(defaults))
    }

    pub(super) fn of_column(&self, name: &str) -> Option<ArrayRef> {
        self.0.get(name).map(ArrayRef::clone)
    }
}

/// The one value, `rows` times.
pub(super) fn repeated(value: &ArrayRef, rows: usize) -> ArrayRef {
    take(value, &UInt32Array::from(vec![0; rows]), None).expect("the first value is there")
}

impl Column {
    /// Takes a default out of a schema, which writes them in JSON.
    pub(super) fn push_default(&mut self, default: &Json) -> Result<(), String> {
        let number = || default.as_i64().ok_or_else(|| not_of_type(default));
        let text = || default.as_str().ok_or_else(|| not_of_type(default));
        // Bytes are written as the characters of the same numbers.
        let bytes = || {
            text()?.chars().map(|c| u8::try_from(c).map_err(|_| not_of_type(default))).collect::<Result<Vec<u8>, _>>()
        };
        match self {
            Column::Null(_) if default.is_null() => self.push_null()?,
            Column::Boolean(out) => out.append_value(default.as_bool().ok_or_else(|| not_of_type(default))?),
            Column::Int(out, _) => out.append_value(i32::try_from(number()?).map_err(|_| not_of_type(default))?),
            Column::Long(out, _) => out.append_value(number()?),
            Column::Float(out) => out.append_value(default.as_f64().ok_or_else(|| not_of_type(default))? as f32),
            Column::Double(out) => out.append_value(default.as_f64().ok_or_else(|| not_of_type(default))?),
            Column::Bytes(out, _) => out.append_value(bytes()?),
            Column::String(out, Text::AsItIs) => out.append_value(text()?),
            Column::Decimal(out, _) => out.append_value(wide(&bytes()?)?),
            Column::Symbols(out, symbols) => {
                let symbol = text()?;
                let at = symbols.as_string::<i32>().iter().position(|s| s == Some(symbol));
                out.append_value(at.ok_or_else(|| not_of_type(default))? as i32);
            }
            // The first type's, as the specification has it.
            Column::Optional { value, at: 0, .. } => value.push_default(default)?,
            Column::Union { variants, ids, offsets } => {
                variants[0].0.push_default(default)?;
                ids.push(0);
                offsets.push(variants[0].1);
                variants[0].1 += 1;
            }
            Column::List { item, ends } => {
                let items = default.as_array().ok_or_else(|| not_of_type(default))?;
                items.iter().try_for_each(|default| item.push_default(default))?;
                ends.push(items.len(), true)?;
            }
            Column::Map { keys, value, ends } => {
                let items = default.as_object().ok_or_else(|| not_of_type(default))?;
                for (key, default) in items {
                    keys.append_value(key);
                    value.push_default(default)?;
                }
                ends.push(items.len(), true)?;
            }
            _ => return Err(not_of_type(default)),
        }
        Ok(())
    }
}

fn not_of_type(default: &Json) -> String {
    format!("the default {default} is not of its type")
}
