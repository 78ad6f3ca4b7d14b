//! The value of an expression in one row.

use crate::error::{Error, Result};
use crate::limits::{SLOT_BYTES, admit_search, reserve, reserve_rows, reserve_value, reserve_values};
use crate::plan::{Node, Pattern, Test};
use crate::run::{Row, Run, Scope};
use crate::value::Value;
use regex::{Regex, RegexBuilder};
use shard_plan::regex_size::RegexSize;

impl Run<'_> {
    pub fn all(&self, nodes: &[Node], scope: &Scope<'_>) -> Result<Row> {
        let row: Row = nodes.iter().map(|node| self.eval(node, scope)).collect::<Result<_>>()?;
        reserve_values(&row)?;
        Ok(row)
    }

    pub fn eval(&self, node: &Node, scope: &Scope<'_>) -> Result<Value> {
        let eval = |node: &Node| self.eval(node, scope);
        // An operand that is compared costs its size.
        let operand = |node: &Node| {
            let value = eval(node)?;
            reserve_values(std::slice::from_ref(&value)).map(|()| value)
        };
        reserve(SLOT_BYTES)?;
        Ok(match node {
            Node::Value(value) => value.clone(),
            Node::Column { depth, at } => {
                let mut scope = scope;
                for _ in 0..*depth {
                    scope = scope.outer.ok_or_else(|| Error::new("XX000", "a column of no query"))?;
                }
                scope.row.get(*at).cloned().unwrap_or(Value::Null)
            }
            Node::Call(function, args) => {
                let args = self.all(args, scope)?;
                if function.strict && args.iter().any(Value::is_null) {
                    return Ok(Value::Null);
                }
                (function.call)(self.tables, &args)?
            }
            Node::And(left, right) => match (truth(eval(left)?)?, right) {
                (Some(false), _) => Value::Bool(false),
                (left, right) => match (left, truth(eval(right)?)?) {
                    (_, Some(false)) => Value::Bool(false),
                    (Some(true), Some(true)) => Value::Bool(true),
                    _ => Value::Null,
                },
            },
            Node::Or(left, right) => match (truth(eval(left)?)?, right) {
                (Some(true), _) => Value::Bool(true),
                (left, right) => match (left, truth(eval(right)?)?) {
                    (_, Some(true)) => Value::Bool(true),
                    (Some(false), Some(false)) => Value::Bool(false),
                    _ => Value::Null,
                },
            },
            Node::Not(inner) => truth(eval(inner)?)?.map(|value| !value).into(),
            Node::IsNull(inner) => Value::Bool(eval(inner)?.is_null()),
            Node::Is(inner, expected) => Value::Bool(truth(eval(inner)?)? == Some(*expected)),
            Node::Compare(left, compare, right) => {
                operand(left)?.compare(&operand(right)?)?.map(|order| compare.holds(order)).into()
            }
            Node::Same(left, right) => Value::Bool(operand(left)?.order(&operand(right)?).is_eq()),
            Node::Case(branches, otherwise) => {
                for (condition, value) in branches {
                    if eval(condition)?.holds() {
                        return eval(value);
                    }
                }
                eval(otherwise)?
            }
            Node::Match(text, pattern, with) => matches(&operand(text)?, pattern, &operand(with)?)?,
            Node::Cast(inner, ty) => self.tables.cast(&eval(inner)?, *ty)?,
            Node::NameOf(inner, ty) => self.tables.name_of(&eval(inner)?, *ty),
            Node::Array(values) => Value::Array(self.all(values, scope)?.into()),
            Node::Element(array, at) => {
                let (array, at) = (eval(array)?.elements()?, eval(at)?);
                match at {
                    Value::Null => Value::Null,
                    at => {
                        let at = usize::try_from(at.int()?).ok().and_then(|at| at.checked_sub(1));
                        at.and_then(|at| array.get(at)).cloned().unwrap_or(Value::Null)
                    }
                }
            }
            Node::Field(record, at) => match eval(record)? {
                Value::Record(fields) => fields.get(*at).cloned().unwrap_or(Value::Null),
                _ => Value::Null,
            },
            Node::Quantified { left, test, values, all } => {
                let (left, mut doubt) = (operand(left)?, false);
                let left_bytes = crate::limits::row_bytes(std::slice::from_ref(&left));
                for value in eval(values)?.elements()?.iter() {
                    reserve_value(left_bytes.max(crate::limits::row_bytes(std::slice::from_ref(value))))?;
                    let held = match test {
                        Test::Compare(compare) => left.compare(value)?.map(|order| compare.holds(order)),
                        Test::Match(pattern) => truth(matches(&left, pattern, value)?)?,
                    };
                    match held {
                        None => doubt = true,
                        Some(held) if held != *all => return Ok(Value::Bool(held)),
                        Some(_) => {}
                    }
                }
                if doubt { Value::Null } else { Value::Bool(*all) }
            }
            Node::Scalar(plan) => {
                let rows = self.plan(plan, Some(scope))?;
                if rows.len() > 1 {
                    return Err(Error::new("21000", "more than one row returned by a subquery used as an expression"));
                }
                rows.first().and_then(|row| row.first()).cloned().unwrap_or(Value::Null)
            }
            Node::Exists(plan) => Value::Bool(!self.plan(plan, Some(scope))?.is_empty()),
            Node::Collect(plan) => {
                let rows = self.plan(plan, Some(scope))?;
                reserve_rows(rows.iter())?;
                Value::array(rows.iter().map(|row| match row.as_slice() {
                    [value] => value.clone(),
                    values => Value::Record(values.into()),
                }))
            }
        })
    }
}

fn truth(value: Value) -> Result<Option<bool>> {
    Ok(match value {
        Value::Null => None,
        Value::Bool(value) => Some(value),
        other => match other.cast(crate::types::Ty::BOOL)? {
            Value::Bool(value) => Some(value),
            _ => None,
        },
    })
}

fn matches(text: &Value, pattern: &Pattern, with: &Value) -> Result<Value> {
    if text.is_null() || with.is_null() {
        return Ok(Value::Null);
    }
    let (found, negated) = match pattern {
        Pattern::Ready { regex, negated } => (is_match(regex, &text.text())?, *negated),
        Pattern::Like { any_case } => (is_match(&like(&with.text(), *any_case)?, &text.text())?, false),
        Pattern::Regex { any_case, negated } => (is_match(&regex(&with.text(), *any_case)?, &text.text())?, *negated),
    };
    Ok(Value::Bool(found != negated))
}

pub fn is_match(regex: &Regex, text: &str) -> Result<bool> {
    admit_search(regex, text)?;
    Ok(regex.is_match(text))
}

pub fn regex(pattern: &str, any_case: bool) -> Result<Regex> {
    RegexSize::reserve(pattern)?;
    RegexBuilder::new(pattern)
        .case_insensitive(any_case)
        .build()
        .map_err(|error| match error {
            regex::Error::CompiledTooBig(limit) => {
                Error::new("2201B", format!("the compiled regular expression exceeds the limit of {limit} bytes: {pattern}"))
            }
            _ => Error::new("2201B", format!("invalid regular expression: {pattern}")),
        })
}

pub fn like(pattern: &str, any_case: bool) -> Result<Regex> {
    let mut written = String::from("(?s)^");
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        match c {
            '%' => written.push_str(".*"),
            '_' => written.push('.'),
            '\\' => written.push_str(&regex::escape(&chars.next().unwrap_or('\\').to_string())),
            c => written.push_str(&regex::escape(c.encode_utf8(&mut [0; 4]))),
        }
    }
    written.push('$');
    regex(&written, any_case)
}
