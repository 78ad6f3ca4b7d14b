//! The operators `->` and `#>`, and the normal form of `jsonb`.

use super::Add;
use crate::cast::shown;
use crate::decimal_ops;
use crate::error::{Error, Result};
use crate::limits;
use crate::row::{NULL, Row, string};
use crate::scalar::Scalar;
use crate::scalar_functions::define::Function;
use crate::types::Type;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

const DEPTH_MAX: usize = 128;

pub(super) fn register(add: Add) {
    add(Function::per_row("pgjsonkey", "JSON, STRING", Type::JSON, |r| json(member(document(r)?, r.text(1))?)));
    add(Function::per_row("pgjsonindex", "JSON, INT", Type::JSON, |r| json(element(document(r)?, r.long(1))?)));
    // A scalar of jsonb acts as an array of one element.
    add(Function::per_row("pgjsonbindex", "JSON, INT", Type::JSON, |r| match document(r)? {
        scalar if !scalar.starts_with(['[', '{']) => json(matches!(r.long(1), 0 | -1).then_some(scalar)),
        other => json(element(other, r.long(1))?),
    }));
    // A step of a path is a key or an index, depending on what it meets.
    add(Function::per_row("pgjsonstep", "JSON, STRING", Type::JSON, |r| match (document(r)?, r.text(1).parse()) {
        (array, Ok(index)) if array.starts_with('[') => json(element(array, index)?),
        (other, _) => json(member(other, r.text(1))?),
    }));
    add(Function::per_row("pgjsontext", "JSON", Type::STRING, |r| match document(r)? {
        "null" => Ok(NULL),
        quoted if quoted.starts_with('"') => Ok(string(&parse::<String>(quoted)?)),
        other => Ok(string(other)),
    }));
    add(Function::per_row("pgparsejson", "JSON", Type::JSON, |r| document(r).and_then(|_| json(Some(r.text(0))))));
    add(Function::per_row("pgparsejsonb", "JSON", Type::JSON, |r| json(Some(&normalized(document(r)?, 0)?))));
}

fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T> {
    limits::tick(text.len())?;
    // A map or vector of the members is several times as large as their text.
    limits::reserve(text.len() * 16)?;
    serde_json::from_str(text).map_err(|error| Error::evaluation(format!("'{}' is not JSON: {error}", shown(text))))
}

/// The first argument, checked and without surrounding spaces.
fn document<'a>(row: &Row<'a>) -> Result<&'a str> {
    parse::<&RawValue>(row.text(0)).map(RawValue::get)
}

fn json(text: Option<&str>) -> Result<Scalar> {
    Ok(text.map_or(NULL, |text| Scalar::Json(text.into())))
}

fn member<'a>(value: &'a str, key: &str) -> Result<Option<&'a str>> {
    if !value.starts_with('{') {
        return Ok(None);
    }
    Ok(parse::<BTreeMap<String, &RawValue>>(value)?.remove(key).map(RawValue::get))
}

/// A negative index counts from the end.
fn element(value: &str, index: i64) -> Result<Option<&str>> {
    if !value.starts_with('[') {
        return Ok(None);
    }
    let elements = parse::<Vec<&RawValue>>(value)?;
    let index = if index < 0 { index + elements.len() as i64 } else { index };
    Ok(usize::try_from(index).ok().and_then(|index| elements.get(index).copied()).map(RawValue::get))
}

/// Keys are unique and sorted by length, and numbers have no exponent.
fn normalized(value: &str, depth: usize) -> Result<String> {
    if depth > DEPTH_MAX {
        return Err(Error::evaluation(format!("jsonb is nested more than {DEPTH_MAX} deep")));
    }
    let quoted = |text: String| serde_json::Value::String(text).to_string();
    let inner = |value: &RawValue| normalized(value.get(), depth + 1);
    Ok(match value.as_bytes().first() {
        Some(b'{') => {
            let mut members: Vec<_> = parse::<BTreeMap<String, &RawValue>>(value)?.into_iter().collect();
            members.sort_by_key(|(key, _)| key.len());
            let texts = members.into_iter().map(|(key, value)| Ok(format!("{}: {}", quoted(key), inner(value)?)));
            format!("{{{}}}", texts.collect::<Result<Vec<_>>>()?.join(", "))
        }
        Some(b'[') => {
            let texts = parse::<Vec<&RawValue>>(value)?.into_iter().map(inner);
            format!("[{}]", texts.collect::<Result<Vec<_>>>()?.join(", "))
        }
        Some(b'"') => quoted(parse(value)?),
        Some(b'-' | b'0'..=b'9') => {
            let plain = decimal_ops::to_text(&decimal_ops::parse(value)?)?;
            let scale = decimal_ops::written_scale(value).into();
            limits::reserve(plain.len() + scale)?;
            decimal_ops::with_trailing_zeros(plain, scale)
        }
        _ => value.to_owned(),
    })
}
