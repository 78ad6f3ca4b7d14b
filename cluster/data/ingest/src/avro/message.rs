//! Reads stream messages that each hold one Avro record.

use serde_json::Value;

use super::bytes::Bytes;
use super::schema::Rows;
use crate::batch::{RawColumn, Wanted};
use crate::fields::{Path, at, resolve};

/// One row per message. Fails if any message is malformed.
pub(crate) fn read<'a>(
    messages: impl Iterator<Item = &'a [u8]>,
    schema: &Value,
    wanted: &Wanted,
) -> Result<Vec<RawColumn>, String> {
    let mut rows = Rows::new(schema).map_err(|reason| format!("invalid Avro schema: {reason}"))?;
    let fields = rows.fields().map_err(|error| format!("invalid Avro schema: {error}"))?;
    let paths = resolve(&fields, wanted, "Avro schema").map_err(|error| error.to_string())?;
    for message in messages {
        let mut bytes = Bytes(message);
        for (name, column) in &mut rows.columns {
            column.read(&mut bytes).map_err(|reason| format!("invalid Avro in field '{name}': {reason}"))?;
        }
        if !bytes.0.is_empty() {
            return Err(format!("invalid Avro: {} bytes follow the record", bytes.0.len()));
        }
    }
    let arrays: Result<Vec<_>, _> = rows.columns.iter_mut().map(|(_, column)| column.finish()).collect();
    let arrays = arrays.map_err(|error| format!("invalid Avro: {error}"))?;
    let column = |path: Option<Path>| match path {
        Some(Path(path)) => at(&arrays[path[0]], &path[1..]).map(RawColumn::Arrow),
        None => Ok(RawColumn::Missing),
    };
    paths.into_iter().map(column).collect()
}
