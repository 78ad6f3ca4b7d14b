//! JSON paths in the dialect of Jayway JsonPath, which Pinot uses. It differs from RFC 9535 in its functions, its filter
//! operators and the shape of its results.

mod filter;
mod parse;
pub(super) mod scan;

use crate::error::Result;
use crate::json::{Map, Value};
use crate::limits;
use filter::Filter;
use std::borrow::Cow;

#[derive(Debug)]
pub(super) struct Path {
    steps: Vec<Step>,
    function: Option<PathFunction>,
}

#[derive(Debug)]
enum Step {
    Keys(Vec<String>),
    Indexes(Vec<i64>),
    Slice(i64, i64),
    Children,
    /// The value itself and every container below it.
    Descendants,
    Filter(Box<Filter>),
}

#[derive(Debug, Clone, Copy)]
enum PathFunction {
    Length,
    Keys,
    Element(i64),
    Statistic(fn(&[f64]) -> f64),
}

impl Path {
    /// Whether the path can match only one value.
    pub fn is_definite(&self) -> bool {
        self.steps.iter().enumerate().all(|(at, step)| match step {
            Step::Keys(keys) => keys.len() == 1 || at + 1 == self.steps.len(),
            Step::Indexes(indexes) => indexes.len() == 1,
            _ => false,
        })
    }

    /// The matching parts of the document, before any function is applied.
    pub fn find<'v>(&self, root: &'v Value) -> Result<Vec<&'v Value>> {
        select(&self.steps, root, root)
    }

    /// The value of a definite path, otherwise an array of all matches.
    pub fn read<'v>(&self, root: &'v Value) -> Result<Option<Cow<'v, Value>>> {
        self.read_from(root, root)
    }

    fn read_from<'v>(&self, start: &'v Value, root: &'v Value) -> Result<Option<Cow<'v, Value>>> {
        let mut found: Vec<Cow<Value>> = match self.steps.split_last() {
            Some((Step::Keys(keys), parents)) if keys.len() > 1 => {
                let objects = select(parents, start, root)?.into_iter().filter(|value| value.is_object());
                objects.map(|object| project(object, keys).map(Cow::Owned)).collect::<Result<_>>()?
            }
            _ => {
                let found = select(&self.steps, start, root)?;
                limits::reserve(found.len() * 2 * size_of::<Value>())?;
                found.into_iter().map(Cow::Borrowed).collect()
            }
        };
        // After `..` a function applies to all matches together, otherwise to each.
        let scans = self.steps.iter().any(|step| matches!(step, Step::Descendants));
        if let Some(function) = self.function.filter(|_| !scans) {
            found = found.iter().map(|value| function.apply(value).map(Cow::Owned)).collect::<Result<_>>()?;
        }
        if self.is_definite() {
            return Ok(found.pop());
        }
        let all = Value::Array(found.iter().map(|value| copy(value)).collect::<Result<_>>()?);
        Ok(Some(Cow::Owned(match self.function {
            Some(function) if scans => function.apply(&all)?,
            _ => all,
        })))
    }
}

fn select<'v>(steps: &[Step], start: &'v Value, root: &'v Value) -> Result<Vec<&'v Value>> {
    let mut found = vec![start];
    for (at, step) in steps.iter().enumerate() {
        let mut next = Vec::new();
        for value in found {
            let (before, items) = (next.len(), value.as_array().map_or(&[][..], Vec::as_slice));
            match step {
                Step::Keys(keys) => {
                    limits::tick(keys.len())?;
                    next.extend(keys.iter().filter_map(|key| value.get(key)));
                }
                Step::Indexes(indexes) => {
                    limits::tick(indexes.len())?;
                    next.extend(indexes.iter().filter_map(|index| element(items, *index)));
                }
                Step::Slice(from, to) => {
                    let bound = |index: &i64| position(items, *index).clamp(0, items.len() as i64) as usize;
                    next.extend(items.get(bound(from)..bound(to)).unwrap_or_default());
                }
                Step::Children => next.extend(children(value)),
                Step::Descendants => containers(value, &mut next),
                Step::Filter(filter) => {
                    // A scan reaches the objects in an array by itself.
                    let scanned = at > 0 && matches!(steps[at - 1], Step::Descendants);
                    let items = items.iter().filter(|item| !(scanned && item.is_object()));
                    for candidate in items.chain(value.is_object().then_some(value)) {
                        next.extend(filter.accepts(candidate, root)?.then_some(candidate));
                    }
                }
            }
            limits::reserve((next.len() - before + 1) * size_of::<&Value>())?;
        }
        found = next;
    }
    Ok(found)
}

fn children(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten().chain(value.members().iter().map(|(_, value)| value))
}

/// serde_json limits the recursion to 128 levels.
fn containers<'v>(value: &'v Value, found: &mut Vec<&'v Value>) {
    if value.is_array() || value.is_object() {
        found.push(value);
        children(value).for_each(|child| containers(child, found));
    }
}

fn position(items: &[Value], index: i64) -> i64 {
    if index < 0 { index + items.len() as i64 } else { index }
}

fn element(items: &[Value], index: i64) -> Option<&Value> {
    items.get(usize::try_from(position(items, index)).ok()?)
}

fn size(value: &Value) -> usize {
    let keys: usize = value.members().iter().map(|(key, _)| key.len() + size_of::<Value>()).sum();
    let text = if let Value::String(text) | Value::LongNumber(text) = value { text.len() } else { 0 };
    size_of::<Value>() + keys + text + children(value).map(size).sum::<usize>()
}

/// Matches can overlap, so their copies can be far larger than the document.
fn copy(value: &Value) -> Result<Value> {
    limits::reserve(size(value)).map(|()| value.clone())
}

fn project(object: &Value, keys: &[String]) -> Result<Value> {
    limits::tick(keys.len() + size_of::<Value>())?;
    let mut members = Map::default();
    for key in keys {
        if let Some(value) = object.get(key) {
            members.insert(key.clone(), copy(value)?);
        }
    }
    Ok(Value::Object(members))
}

impl PathFunction {
    fn apply(self, value: &Value) -> Result<Value> {
        Ok(match (self, value) {
            (PathFunction::Length, Value::Array(items)) => Value::Number(items.len().into()),
            (PathFunction::Length, Value::Object(_)) => Value::Number(value.members().len().into()),
            (PathFunction::Keys, Value::Object(_)) => {
                limits::reserve(size(value))?;
                Value::Array(value.members().iter().map(|(key, _)| Value::String(key.clone())).collect())
            }
            (PathFunction::Element(index), Value::Array(items)) => copy(element(items, index).unwrap_or(&Value::Null))?,
            (PathFunction::Statistic(statistic), Value::Array(items)) => {
                limits::reserve(items.len() * size_of::<f64>())?;
                let numbers: Vec<f64> = items.iter().filter_map(Value::as_f64).collect();
                if numbers.is_empty() { Value::Null } else { statistic(&numbers).into() }
            }
            _ => Value::Null,
        })
    }
}
