//! Skips an Avro value or rewrites it as JSON, without recursion. Unlike Arrow arrays, this can follow a recursive schema.

use std::io::Write;
use std::sync::Arc;

use arrow_array::builder::{ArrayBuilder, LargeBinaryBuilder};
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, NullArray};
use arrow_schema::DataType as Arrow;

use super::bytes::Bytes;
use super::column::{Column, Text, no_variant};
use crate::convert::arrow_json;
use crate::convert::lenient::time_number;
use crate::json::write_string;

/// Levels of records, arrays and maps. The JSON functions read 128.
const JSON_DEPTH_MAX: usize = 100;
const SKIPPED_DEPTH_MAX: usize = 100_000;
/// Nulls and empty records take no bytes, so the size of a message does not bound the work.
const STEPS_MAX: usize = 20_000_000;
/// For one field of a batch. A batch that exceeds it is split.
const JSON_BYTES_MAX: usize = 256 << 20;

/// How timestamps, dates and times of day are written inside JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Times {
    /// All in ISO 8601.
    Text,
    /// Timestamps as numbers and the others as text, as in Pinot's JSON.
    NumericTimestamps,
    /// All as numbers, as Pinot's `jsonPathLong` reads them.
    Numeric,
}

pub(super) struct Walker {
    /// Only its type is used.
    schema: Column,
    /// What each `Column::Recursive` refers to.
    definitions: Arc<[Column]>,
    output: Output,
}

enum Output {
    Skipped { rows: usize },
    Json { texts: LargeBinaryBuilder, times: Times },
}

/// A container whose end has not been read.
enum Open<'a> {
    Record(std::slice::Iter<'a, (String, Column)>),
    Blocks { item: &'a Column, left_in_block: usize, is_map: bool },
}

impl Walker {
    /// Gives an array of nulls.
    pub(super) fn skipping(schema: Column, definitions: Arc<[Column]>) -> Walker {
        Walker { schema, definitions, output: Output::Skipped { rows: 0 } }
    }

    /// Gives a `LargeBinary` array, which no other Avro column does.
    pub(super) fn writing_json(schema: Column, definitions: Arc<[Column]>, times: Times) -> Walker {
        Walker { schema, definitions, output: Output::Json { texts: LargeBinaryBuilder::new(), times } }
    }

    pub(super) fn read(&mut self, from: &mut Bytes<'_>) -> Result<(), String> {
        let mut json = Vec::new();
        self.walk(from, &mut json)?;
        match &mut self.output {
            Output::Skipped { rows } => *rows += 1,
            Output::Json { texts, .. } => texts.append_value(&json),
        }
        Ok(())
    }

    pub(super) fn push_null(&mut self) {
        match &mut self.output {
            Output::Skipped { rows } => *rows += 1,
            Output::Json { texts, .. } => texts.append_null(),
        }
    }

    pub(super) fn finish(&mut self) -> ArrayRef {
        match &mut self.output {
            Output::Skipped { rows } => Arc::new(NullArray::new(std::mem::take(rows))),
            Output::Json { texts, .. } => ArrayBuilder::finish(texts),
        }
    }

    fn walk(&self, from: &mut Bytes<'_>, json: &mut Vec<u8>) -> Result<(), String> {
        let (times, depth_max, earlier_bytes) = match &self.output {
            Output::Skipped { .. } => (None, SKIPPED_DEPTH_MAX, 0),
            Output::Json { texts, times } => (Some(*times), JSON_DEPTH_MAX, texts.values_slice().len()),
        };
        let mut json = times.map(|times| JsonWriter { out: json, times });
        let mut open = Vec::new();
        let mut next = Some(&self.schema);
        for _ in 0..STEPS_MAX {
            next = match (next, open.last_mut()) {
                (Some(column), _) => self.start_value(column, from, &mut open, &mut json)?,
                (None, None) => return Ok(()),
                (None, Some(container)) => {
                    let member = container.next_member(from, &mut json)?;
                    if member.is_none() {
                        open.pop();
                    }
                    member
                }
            };
            if open.len() > depth_max {
                return Err(format!("it is nested deeper than {depth_max} levels"));
            }
            if json.as_ref().is_some_and(|json| earlier_bytes + json.out.len() > JSON_BYTES_MAX) {
                return Err(format!("it takes more than {JSON_BYTES_MAX} bytes as JSON"));
            }
        }
        Err(format!("it takes more than {STEPS_MAX} steps to read"))
    }

    /// Reads a scalar or opens a container. For a union or a reference, returns the type to read instead.
    fn start_value<'a>(
        &'a self,
        column: &'a Column,
        from: &mut Bytes<'_>,
        open: &mut Vec<Open<'a>>,
        json: &mut Option<JsonWriter<'_>>,
    ) -> Result<Option<&'a Column>, String> {
        let (container, text): (_, &[u8]) = match column {
            Column::Recursive(at) => return Ok(Some(&self.definitions[*at])),
            Column::Optional { value, at, variants } => match from.long()? {
                variant if variant == *at => return Ok(Some(value)),
                variant if (0..*variants).contains(&variant) => (None, b"null"),
                variant => return Err(no_variant(variant)),
            },
            Column::Union { variants, .. } => {
                let variant = from.long()?;
                let declared = &variants[..variants.len() - 1];
                let found = usize::try_from(variant).ok().and_then(|at| declared.get(at));
                return found.map(|(column, _)| Some(column)).ok_or_else(|| no_variant(variant));
            }
            Column::Record { fields, .. } => (Some(Open::Record(fields.iter())), b"{"),
            Column::List { item, .. } => (Some(Open::Blocks { item, left_in_block: 0, is_map: false }), b"["),
            Column::Map { value, .. } => (Some(Open::Blocks { item: value, left_in_block: 0, is_map: true }), b"{"),
            scalar => {
                match json {
                    Some(json) => json.scalar(scalar, from)?,
                    None => skip_scalar(scalar, from)?,
                }
                return Ok(None);
            }
        };
        open.extend(container);
        if let Some(json) = json {
            json.out.extend_from_slice(text);
        }
        Ok(None)
    }
}

impl<'a> Open<'a> {
    /// The type of the next member, or `None` at the container's end.
    fn next_member(
        &mut self,
        from: &mut Bytes<'_>,
        json: &mut Option<JsonWriter<'_>>,
    ) -> Result<Option<&'a Column>, String> {
        let is_list = matches!(self, Open::Blocks { is_map: false, .. });
        let member = match self {
            Open::Record(fields) => fields.next().map(|(name, column)| (Some(name.as_bytes()), column)),
            Open::Blocks { item, left_in_block, is_map } => {
                if *left_in_block == 0 {
                    *left_in_block = from.items()?;
                }
                if *left_in_block == 0 {
                    None
                } else {
                    *left_in_block -= 1;
                    Some((is_map.then(|| from.length_and_bytes()).transpose()?, *item))
                }
            }
        };
        if let Some(json) = json {
            match member {
                Some((key, _)) => json.start_member(key),
                None => json.out.push(if is_list { b']' } else { b'}' }),
            }
        }
        Ok(member.map(|(_, column)| column))
    }
}

fn skip_scalar(column: &Column, from: &mut Bytes<'_>) -> Result<(), String> {
    let size = match column {
        Column::Null(_) => 0,
        Column::Boolean(_) => 1,
        Column::Float(_) => 4,
        Column::Double(_) => 8,
        Column::String(_, Text::Duration) => 12,
        Column::String(_, Text::Uuid) => 16,
        Column::Bytes(_, Some(size)) | Column::Decimal(_, Some(size)) => *size,
        Column::Int(..) | Column::Long(..) | Column::Symbols(..) => return from.long().map(drop),
        _ => return from.length_and_bytes().map(drop),
    };
    from.take(size).map(drop)
}

struct JsonWriter<'a> {
    out: &'a mut Vec<u8>,
    times: Times,
}

impl JsonWriter<'_> {
    fn start_member(&mut self, key: Option<&[u8]>) {
        if !matches!(self.out.last(), Some(b'{' | b'[')) {
            self.out.push(b',');
        }
        if let Some(key) = key {
            write_string(&String::from_utf8_lossy(key), self.out);
            self.out.push(b':');
        }
    }

    fn scalar(&mut self, column: &Column, from: &mut Bytes<'_>) -> Result<(), String> {
        let mut single = match column {
            Column::Int(_, ty) | Column::Long(_, ty) if self.is_number(ty) => {
                return write!(self.out, "{}", time_number(ty, from.long()?)).map_err(|error| error.to_string());
            }
            Column::String(_, Text::AsItIs | Text::Lossy) => {
                write_string(&String::from_utf8_lossy(from.length_and_bytes()?), self.out);
                return Ok(());
            }
            Column::Boolean(_) => {
                return write!(self.out, "{}", from.array::<1>()? != [0]).map_err(|error| error.to_string());
            }
            Column::Double(_) => {
                let value = f64::from_le_bytes(from.array()?);
                if let Some(exact) = crate::number::exact_text(value) {
                    self.out.extend_from_slice(exact.as_bytes());
                    return Ok(());
                }
                let quote = if value.is_finite() { "" } else { "\"" };
                return write!(self.out, "{quote}{value:?}{quote}").map_err(|error| error.to_string());
            }
            Column::Symbols(_, symbols) => {
                let at = from.int()?;
                let known = usize::try_from(at).ok().filter(|at| *at < symbols.len());
                let known = known.ok_or_else(|| format!("the enum has no symbol of number {at}"))?;
                write_string(symbols.as_string::<i32>().value(known), self.out);
                return Ok(());
            }
            // The rest goes through an array of one value, so that its text is the same as in any other nested value.
            Column::Null(_) => Column::null(),
            Column::Int(_, ty) => Column::int(ty.clone()),
            Column::Long(_, ty) => Column::long(ty.clone()),
            Column::Float(_) => Column::float(),
            Column::Bytes(_, size) => size.map_or_else(Column::bytes, Column::fixed),
            Column::Decimal(builder, size) => Column::decimal(*size, builder.finish_cloned().scale()),
            Column::String(_, Text::Uuid) => Column::uuid(),
            Column::String(_, Text::Duration) => Column::duration(),
            Column::String(_, Text::BigDecimal) => Column::big_decimal(),
            _ => unreachable!("the walker opens containers itself"),
        };
        single.read(from)?;
        arrow_json::write_exact(&single.finish().map_err(|error| error.to_string())?, 0, self.out)
    }

    fn is_number(&self, ty: &Arrow) -> bool {
        match self.times {
            Times::Text => !ty.is_temporal(),
            Times::NumericTimestamps => !ty.is_temporal() || matches!(ty, Arrow::Timestamp(..)),
            Times::Numeric => true,
        }
    }
}
