//! What SQL says of a DATE, and PostgreSQL of texts of times. A DATE is a TIMESTAMP at midnight here, which arithmetic would count
//! in milliseconds: so it is known by how it is written.

use super::CAST;
use super::expr::{call, take, text};
use crate::error::{Result, SqlError};
use datafusion::sql::sqlparser::ast::{BinaryOperator, DataType, Expr, UnaryOperator, Value};
use datafusion::sql::sqlparser::tokenizer::Span;

fn is_date(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_date(inner),
        Expr::TypedString(typed) => typed.data_type == DataType::Date,
        Expr::Cast { data_type, .. } => *data_type == DataType::Date,
        Expr::Function(function) => {
            let name = function.name.to_string();
            ["CURRENT_DATE", "CURDATE", "TO_DATE", "DATE"].iter().any(|date| name.eq_ignore_ascii_case(date))
        }
        Expr::BinaryOp { left, op: BinaryOperator::Plus | BinaryOperator::Minus, right } => {
            is_date(left) && is_number(right)
        }
        _ => false,
    }
}

fn is_number(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) | Expr::UnaryOp { op: UnaryOperator::Minus, expr: inner } => is_number(inner),
        Expr::Value(value) => matches!(&value.value, Value::Number(digits, _) if digits.parse::<u64>().is_ok()),
        _ => false,
    }
}

/// `date + 7`, `date - 7` and `date - date` in days; `None` for other arithmetic.
pub fn days(left: &mut Expr, op: &BinaryOperator, right: &mut Expr, span: Span) -> Option<Expr> {
    if *op == BinaryOperator::Plus && is_number(left) && is_date(right) {
        std::mem::swap(left, right);
    }
    if !is_date(left) {
        return None;
    }
    match op {
        BinaryOperator::Minus if is_date(right) => {
            Some(call("timestampdiff", vec![text("DAY"), take(right), take(left)], span))
        }
        BinaryOperator::Plus | BinaryOperator::Minus if is_number(right) => {
            let count = match op {
                BinaryOperator::Minus => Expr::UnaryOp { op: UnaryOperator::Minus, expr: Box::new(take(right)) },
                _ => take(right),
            };
            Some(call("timestampadd", vec![text("DAY"), count, take(left)], span))
        }
        _ => None,
    }
}

/// PostgreSQL's parts of a pattern, the longer ones first, and Java's.
const PARTS: &[(&str, &str)] = &[
    ("YYYY", "yyyy"),
    ("HH24", "HH"),
    ("HH12", "hh"),
    ("MONTH", "MMMM"),
    ("MON", "MMM"),
    ("MM", "MM"),
    ("DDD", "DDD"),
    ("DD", "dd"),
    ("HH", "hh"),
    ("MI", "mm"),
    ("SS", "ss"),
    ("MS", "SSS"),
    ("US", "SSSSSS"),
    ("AM", "a"),
    ("PM", "a"),
];

/// `to_timestamp(text, 'YYYY-MM-DD HH24:MI:SS')`.
pub fn of_text(value: Expr, pattern: &Expr, span: Span) -> Result<Expr> {
    let Expr::Value(written) = pattern else {
        return Err(SqlError::validation("the pattern of a time has to be a text, as in 'YYYY-MM-DD'"));
    };
    let written = written.value.clone().into_string().unwrap_or_default();
    let (mut java, mut rest) = (String::new(), written.as_str());
    while let Some(first) = rest.chars().next() {
        let part =
            PARTS.iter().find(|(part, _)| rest.get(..part.len()).is_some_and(|start| start.eq_ignore_ascii_case(part)));
        rest = match part {
            Some((part, same)) => {
                java.push_str(same);
                &rest[part.len()..]
            }
            None if first == '"' => {
                let (quoted, after) = rest[1..].split_once('"').unwrap_or((&rest[1..], ""));
                java.push_str(&format!("'{}'", quoted.replace('\'', "''")));
                after
            }
            None if first.is_ascii_alphabetic() => {
                return Err(SqlError::validation(format!("'{rest}' in the pattern '{written}' is no part of a time")));
            }
            None => {
                java.push(first);
                &rest[first.len_utf8()..]
            }
        };
    }
    let ms = call("fromdatetime", vec![value, text(&java)], span);
    Ok(call(CAST, vec![ms, text("TIMESTAMP")], span))
}
