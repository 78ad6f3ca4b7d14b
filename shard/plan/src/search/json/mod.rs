//! The filters of `JSON_MATCH` and their evaluation on a document.
//!
//! As in Pinot, predicates that are joined by AND and go through the same `[*]` must hold for the same array element.

mod parser;

pub use parser::parse_path;
pub(crate) use parser::parse_query_path;

use super::{AnchoredRegex, DEPTH_MAX, holds, try_any};
use crate::cast::BYTES_LABEL;
use crate::error::{Error, Result};
use crate::json::number::{self, Numbers};
use crate::{CompareOp, limits};
use serde_json::Value;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Keys joined by dots. `a.b` matches both `{"a": {"b": 1}}` and `{"a.b": 1}`.
    Keys(String),
    Element(usize),
    AnyElement,
}

#[derive(Debug)]
pub enum Literal {
    Number(f64),
    String(String),
}

/// A test of the text of a string, number or boolean.
#[derive(Debug)]
pub enum ValueTest {
    Exists,
    In(BTreeSet<String>),
    /// All bounds hold. A numeric bound that is too long for a double takes two entries: NaN, then its text.
    Range(Vec<(CompareOp, Literal)>),
    Regex(AnchoredRegex),
    Not(Box<ValueTest>),
}

impl ValueTest {
    pub fn matches(&self, value: &str) -> Result<bool> {
        Ok(match self {
            ValueTest::Exists => true,
            ValueTest::In(values) => values.contains(value),
            ValueTest::Range(bounds) => is_in_range(value, bounds),
            ValueTest::Regex(regex) => regex.is_match(value)?,
            ValueTest::Not(test) => !test.matches(value)?,
        })
    }
}

fn is_in_range(value: &str, bounds: &[(CompareOp, Literal)]) -> bool {
    let (op, order, rest) = match bounds {
        [] => return true,
        [(op, Literal::Number(marker)), (_, Literal::String(text)), rest @ ..] if marker.is_nan() => {
            (op, text.parse().ok().and_then(|rounded| compare_number(value, rounded, text)), rest)
        }
        [(op, Literal::Number(bound)), rest @ ..] => (op, compare_number(value, *bound, bound), rest),
        [(op, Literal::String(bound)), rest @ ..] => (op, Some(value.cmp(bound.as_str())), rest),
    };
    order.is_some_and(|order| holds(*op, order)) && is_in_range(value, rest)
}

fn compare_number(value: &str, rounded: f64, exact: &impl ToString) -> Option<Ordering> {
    Some(value.parse::<f64>().ok()?.partial_cmp(&rounded)?.then_with(|| number::compare(value, &exact.to_string())))
}

#[derive(Debug)]
pub enum JsonFilter {
    /// Some value at the path passes.
    Test(Vec<Step>, ValueTest),
    And(Vec<JsonFilter>),
    Or(Vec<JsonFilter>),
    Not(Box<JsonFilter>),
    /// The filter holds with the path, which ends in `[*]`, fixed to one element.
    SameElement(Vec<Step>, Box<JsonFilter>),
}

impl JsonFilter {
    pub fn parse(filter: &str) -> Result<JsonFilter> {
        parser::parse(filter)?.correlate(&[])
    }

    /// Parses a filter on the array elements that [`extract`] visits for `path`.
    pub(crate) fn parse_within(filter: &str, path: &[Step]) -> Result<JsonFilter> {
        parser::parse(filter)?.correlate(&arrays_of(path).collect::<Vec<_>>())
    }

    pub(crate) fn matches(&self, document: &Value) -> Result<bool> {
        self.eval(&Scope { path: &[], value: document, outer: None })
    }

    /// Adds `SameElement` only where operands of an AND share an array, so that unrelated arrays are not multiplied.
    fn correlate(self, fixed: &[&[Step]]) -> Result<JsonFilter> {
        if fixed.len() > DEPTH_MAX {
            return Err(Error::Signature(format!("a JSON filter can correlate at most {DEPTH_MAX} arrays")));
        }
        let each = |parts: Vec<JsonFilter>| parts.into_iter().map(|part| part.correlate(fixed)).collect::<Result<_>>();
        Ok(match self {
            JsonFilter::And(parts) => {
                let mut seen = BTreeSet::new();
                let free = parts.iter().flat_map(JsonFilter::arrays).filter(|array| !fixed.contains(array));
                // Negations alone say that no element matches, so they select none.
                let positive = parts.iter().filter(|part| !matches!(part, JsonFilter::Not(_)));
                let selected: BTreeSet<_> = positive.flat_map(JsonFilter::arrays).collect();
                match free.filter(|array| !seen.insert(*array) && selected.contains(array)).min().map(<[Step]>::to_vec)
                {
                    None => JsonFilter::And(each(parts)?),
                    Some(shared) => {
                        let inner = JsonFilter::And(parts).correlate(&[fixed, &[shared.as_slice()]].concat())?;
                        JsonFilter::SameElement(shared, Box::new(inner))
                    }
                }
            }
            JsonFilter::Or(parts) => JsonFilter::Or(each(parts)?),
            JsonFilter::Not(inner) => JsonFilter::Not(Box::new(inner.correlate(fixed)?)),
            test => test,
        })
    }

    fn arrays(&self) -> BTreeSet<&[Step]> {
        match self {
            JsonFilter::Test(path, _) => arrays_of(path).collect(),
            JsonFilter::And(parts) | JsonFilter::Or(parts) => parts.iter().flat_map(JsonFilter::arrays).collect(),
            JsonFilter::Not(inner) | JsonFilter::SameElement(_, inner) => inner.arrays(),
        }
    }

    fn eval(&self, scope: &Scope<'_>) -> Result<bool> {
        match self {
            JsonFilter::Test(path, test) => scope.any(path, &mut |value| match scalar_text(value) {
                Some(text) => {
                    limits::tick(text.len())?;
                    test.matches(text.strip_suffix(BYTES_LABEL).unwrap_or(&text))
                }
                None => Ok(false),
            }),
            JsonFilter::And(parts) => Ok(!try_any(parts, |part| Ok(!part.eval(scope)?))?),
            JsonFilter::Or(parts) => try_any(parts, |part| part.eval(scope)),
            JsonFilter::Not(inner) => Ok(!inner.eval(scope)?),
            JsonFilter::SameElement(path, inner) => {
                let mut with = |value: &Value| inner.eval(&Scope { path, value, outer: Some(scope) });
                // Without elements, predicates on other paths can still make the filter true.
                if scope.any(path, &mut |_| Ok(true))? { scope.any(path, &mut with) } else { with(&Value::Null) }
            }
        }
    }
}

/// The prefixes of a path that end in `[*]`.
fn arrays_of(path: &[Step]) -> impl Iterator<Item = &[Step]> {
    (1..=path.len()).map(|len| &path[..len]).filter(|prefix| prefix.last() == Some(&Step::AnyElement))
}

type Visitor<'v> = dyn FnMut(&Value) -> Result<bool> + 'v;

/// The array elements that paths are fixed to, innermost first, and then the document.
struct Scope<'a> {
    path: &'a [Step],
    value: &'a Value,
    outer: Option<&'a Scope<'a>>,
}

impl Scope<'_> {
    /// Visits the values at `path` until the visitor returns true.
    fn any(&self, path: &[Step], visit: &mut Visitor<'_>) -> Result<bool> {
        match path.strip_prefix(self.path) {
            Some(rest) => walk(self.value, rest, visit),
            None => self.outer.map_or(Ok(false), |outer| outer.any(path, visit)),
        }
    }

    fn extract(&self, path: &[Step], filter: Option<&JsonFilter>, out: &mut Vec<String>) -> Result<bool> {
        match arrays_of(path).find(|array| array.len() > self.path.len()) {
            Some(array) => {
                self.any(array, &mut |value| Scope { path: array, value, outer: Some(self) }.extract(path, filter, out))
            }
            None if filter.map_or(Ok(true), |filter| filter.eval(self))? => self.any(path, &mut |value| {
                out.extend(scalar_text(value).map(Cow::into_owned));
                Ok(false)
            }),
            None => Ok(false),
        }
    }
}

fn walk(value: &Value, path: &[Step], visit: &mut Visitor<'_>) -> Result<bool> {
    limits::tick(16)?;
    match path {
        [] => visit(value),
        [Step::Keys(keys), rest @ ..] => walk_keys(value, keys, rest, visit),
        [Step::Element(at), rest @ ..] => try_any(value.get(*at), |item| walk(item, rest, visit)),
        [Step::AnyElement, rest @ ..] => {
            try_any(value.as_array().into_iter().flatten(), |item| walk(item, rest, visit))
        }
    }
}

fn walk_keys(value: &Value, keys: &str, rest: &[Step], visit: &mut Visitor<'_>) -> Result<bool> {
    let nested = keys.match_indices('.').filter_map(|(dot, _)| Some((value.get(&keys[..dot])?, &keys[dot + 1..])));
    Ok(try_any(nested, |(child, keys)| walk_keys(child, keys, rest, visit))?
        || try_any(value.get(keys), |child| walk(child, rest, visit))?)
}

/// Appends the scalars at `path` whose array elements pass the filter.
pub(crate) fn extract(
    document: &Value,
    path: &[Step],
    filter: Option<&JsonFilter>,
    out: &mut Vec<String>,
) -> Result<()> {
    Scope { path: &[], value: document, outer: None }.extract(path, filter, out).map(drop)
}

/// `None` for null, objects and arrays.
pub fn scalar_text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(Cow::Borrowed(text)),
        Value::Number(_) | Value::Bool(_) => Some(Cow::Owned(value.to_string())),
        _ => None,
    }
}

/// An upper estimate of the memory that a parsed document takes.
pub fn document_bytes(text: &str) -> usize {
    let containers = memchr::memchr2_iter(b'[', b'{', text.as_bytes()).count();
    text.len() + (5 * containers + 2 * memchr::memchr_iter(b',', text.as_bytes()).count()) * size_of::<Value>()
}

/// Invalid JSON is a document without values. A number that a double would round becomes a string.
pub fn parse_document(text: &str) -> Result<Value> {
    limits::reserve(document_bytes(text))?;
    if Numbers(text).all(|text| number::is_short(text) || text.parse::<i64>().is_ok()) {
        return Ok(serde_json::from_str(text).unwrap_or_default());
    }
    Ok(crate::json::Value::parse(text).unwrap_or_default().into_serde())
}
