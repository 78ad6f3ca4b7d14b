//! The conditions of `[?(...)]`. A missing value compares as null.

use super::super::regex_engine::Regex;
use super::{Path, children, size};
use crate::cast::BYTES_LABEL;
use crate::error::Result;
use crate::json::{Map, Value, number};
use crate::limits;
use std::borrow::Cow;
use std::cmp::Ordering;

#[derive(Debug)]
pub(super) enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Not(Box<Filter>),
    Exists(Operand),
    Matches(Operand, Box<Regex>),
    Compare(Operand, Operator, Operand),
}

#[derive(Debug)]
pub(super) enum Operand {
    Literal(Value),
    Current(Path),
    Root(Path),
}

type Operator = fn(&Value, &Value) -> bool;

/// An operator comes before its prefixes.
pub(super) const OPERATORS: [(&str, Operator); 16] = [
    ("===", identical),
    ("!==", |a, b| !identical(a, b)),
    ("==", equal),
    ("!=", |a, b| !equal(a, b)),
    ("<=", |a, b| order(a, b).is_some_and(Ordering::is_le)),
    (">=", |a, b| order(a, b).is_some_and(Ordering::is_ge)),
    ("<", |a, b| order(a, b).is_some_and(Ordering::is_lt)),
    (">", |a, b| order(a, b).is_some_and(Ordering::is_gt)),
    ("in", |a, b| contains(b, a)),
    ("nin", |a, b| !contains(b, a)),
    ("subsetof", |a, b| a.as_array().is_some_and(|items| items.iter().all(|item| contains(b, item)))),
    ("anyof", |a, b| a.as_array().is_some_and(|items| items.iter().any(|item| contains(b, item)))),
    ("noneof", |a, b| a.as_array().is_some_and(|items| !items.iter().any(|item| contains(b, item)))),
    ("contains", |a, b| contains(a, b) || a.as_str().zip(b.as_str()).is_some_and(|(a, b)| a.contains(b))),
    ("size", |a, b| length(a).is_some_and(|length| b.as_i64() == Some(length as i64))),
    ("empty", |a, b| length(a).is_some_and(|length| *b == Value::Bool(length == 0))),
];

impl Filter {
    pub fn accepts(&self, current: &Value, root: &Value) -> Result<bool> {
        match self {
            Filter::Any(filters) | Filter::All(filters) => {
                let deciding = matches!(self, Filter::Any(_));
                for filter in filters {
                    if filter.accepts(current, root)? == deciding {
                        return Ok(deciding);
                    }
                }
                Ok(!deciding)
            }
            Filter::Not(filter) => Ok(!filter.accepts(current, root)?),
            Filter::Exists(operand) => {
                let many = matches!(operand, Operand::Current(path) | Operand::Root(path) if !path.is_definite());
                Ok(operand.read(current, root)?.is_some_and(|value| !many || length(&value) != Some(0)))
            }
            Filter::Matches(operand, regex) => match operand.read(current, root)?.as_deref() {
                Some(Value::String(text) | Value::LongNumber(text)) => {
                    let text = text.strip_suffix(BYTES_LABEL).unwrap_or(text);
                    regex.tick(text).and_then(|()| regex.is_match(text))
                }
                Some(value @ (Value::Number(_) | Value::Bool(_))) => regex.is_match(&value.to_string()),
                _ => Ok(false),
            },
            Filter::Compare(left, operator, right) => {
                let left = unlabeled(left.read(current, root)?.unwrap_or_default())?;
                let right = unlabeled(right.read(current, root)?.unwrap_or_default())?;
                limits::tick(size(&left))?;
                limits::tick_pairs(size(&right), left.as_array().map_or(1, Vec::len))?;
                Ok(operator(&left, &right))
            }
        }
    }
}

impl Operand {
    fn read<'v>(&'v self, current: &'v Value, root: &'v Value) -> Result<Option<Cow<'v, Value>>> {
        match self {
            Operand::Literal(value) => Ok(Some(Cow::Borrowed(value))),
            Operand::Current(path) => path.read_from(current, root),
            Operand::Root(path) => path.read(root),
        }
    }
}

fn unlabeled(value: Cow<'_, Value>) -> Result<Cow<'_, Value>> {
    if !has_label(&value) {
        return Ok(value);
    }
    limits::reserve(size(&value))?;
    Ok(Cow::Owned(without_labels(&value)))
}

fn has_label(value: &Value) -> bool {
    value.as_str().map_or_else(|| children(value).any(has_label), |text| text.ends_with(BYTES_LABEL))
}

fn without_labels(value: &Value) -> Value {
    match value {
        Value::String(text) => Value::String(text.strip_suffix(BYTES_LABEL).unwrap_or(text).to_owned()),
        Value::Array(items) => Value::Array(items.iter().map(without_labels).collect()),
        Value::Object(_) => {
            let mut members = Map::default();
            value.members().iter().for_each(|(key, member)| members.insert(key.clone(), without_labels(member)));
            Value::Object(members)
        }
        other => other.clone(),
    }
}

fn order(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        _ if let (Some(a), Some(b)) = (a.as_i64(), b.as_i64()) => Some(a.cmp(&b)),
        _ => Some(a.as_f64()?.partial_cmp(&b.as_f64()?)?.then_with(|| number::compare(&a.to_string(), &b.to_string()))),
    }
}

fn identical(a: &Value, b: &Value) -> bool {
    order(a, b).map_or_else(|| a == b, Ordering::is_eq)
}

/// A string equals the number that it spells.
fn equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::String(text), number) | (number, Value::String(text)) if number.is_number() => {
            let is_bare = number::Numbers(text).next() == Some(text.as_str());
            is_bare && Value::parse(text).is_ok_and(|parsed| identical(&parsed, number))
        }
        _ => identical(a, b),
    }
}

fn contains(array: &Value, value: &Value) -> bool {
    array.as_array().is_some_and(|items| items.iter().any(|item| equal(item, value)))
}

fn length(value: &Value) -> Option<usize> {
    value.as_array().map(Vec::len).or(value.as_str().map(|text| text.chars().count()))
}
