//! Conversions between JSON strings, maps and arrays. A map is a JSON object.

use super::define::{Function, RowFn};
use super::json::{parse, parse_or_null, text_of};
use crate::cast::{scalar_to_text, shown};
use crate::error::{Error, Result};
use crate::function::Registry;
use crate::json::{Map, Value};
use crate::row::{NULL, Row, array, string};
use crate::scalar::Scalar;
use crate::types::Type;
use segfmt::DataType;
use std::sync::Arc;

pub(super) fn register(registry: &mut Registry) {
    let mut add =
        |name, takes, result, f: RowFn| registry.add_scalar(Arc::new(Function::per_row(name, takes, result, f)));
    add("jsonstringtomap", "JSON", Type::JSON, |r| compact_if(r, Value::is_object));
    add("jsonstringtolistormap", "JSON", Type::JSON, |r| compact_if(r, |value| value.is_object() || value.is_array()));
    add("tojsonmapstr", "JSON", Type::STRING, |r| Ok(string(&parse(r.text(0))?.to_string())));
    add("jsonstringtoarray", "JSON", Type::multi(DataType::String), |r| {
        let Value::Array(items) = parse_or_null(r.text(0))? else { return Ok(NULL) };
        array(
            DataType::String,
            &mut items.iter().map(|item| if item.is_null() { NULL } else { string(&text_of(item)) }),
        )
    });
    add("jsonkeyvaluearraytomap", "JSON|STRING_ARRAY[, STRING, STRING]", Type::JSON, pairs_to_map);
}

fn compact_if(row: &Row, is_wanted: fn(&Value) -> bool) -> Result<Scalar> {
    Ok(Some(parse_or_null(row.text(0))?).filter(is_wanted).map_or(NULL, |value| string(&value.to_string())))
}

fn pairs_to_map(row: &Row) -> Result<Scalar> {
    let (key, value) = (row.text_or(1, "key"), row.text_or(2, "value"));
    let malformed =
        || Error::evaluation(format!("expected an array of objects with '{}' and '{}'", shown(key), shown(value)));
    let mut map = Map::default();
    let mut insert = |pair: &Value| {
        let field = |name| pair.get(name).map(text_of).ok_or_else(malformed);
        map.insert(field(key)?, Value::String(field(value)?));
        crate::limits::reserve(2 * size_of::<Value>())
    };
    if row.types[0].multi {
        row.elements(0)?.iter().try_for_each(|pair| insert(&parse(&scalar_to_text(pair))?))?;
    } else {
        parse(row.text(0))?.as_array().ok_or_else(malformed)?.iter().try_for_each(insert)?;
    }
    Ok(string(&Value::Object(map).to_string()))
}
