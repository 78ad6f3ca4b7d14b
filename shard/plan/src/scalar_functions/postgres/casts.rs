//! PostgreSQL's input and output syntax of numbers, booleans and bytes.

use super::Add;
use super::numbers::{finite, nonzero};
use crate::cast::{hex_text, parse_hex, shown};
use crate::decimal_ops;
use crate::error::{Error, Result};
use crate::row::{Row, bytes, double, string};
use crate::scalar::Scalar;
use crate::scalar_functions::define::Function;
use crate::scalar_functions::shapes::reserve_text;
use crate::types::Type;
use bigdecimal::BigDecimal;
use segfmt::value::normalize_f32;
use std::fmt::{Display, LowerExp};
use std::str::FromStr;

pub(super) fn register(add: Add) {
    add(Function::per_row("pgparseinteger", "STRING", Type::LONG, |r| {
        trimmed(r).parse().map(Scalar::Long).map_err(|_| invalid(r, "integer"))
    }));
    add(Function::per_row("pgparsedouble", "STRING", Type::DOUBLE, |r| parse_float::<f64>(r).map(double)));
    add(Function::per_row("pgparsereal", "STRING", Type::FLOAT, |r| parse_float::<f32>(r).map(real)));
    add(Function::per_row("pgparsenumeric", "STRING", Type::BIG_DECIMAL, |r| {
        let is_plain = trimmed(r).bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
        if is_plain { numeric(trimmed(r)) } else { Err(invalid(r, "numeric")) }
    }));
    add(Function::per_row("pgparseboolean", "STRING", Type::BOOLEAN, parse_boolean));
    add(Function::per_row("pgparsebytes", "STRING", Type::BYTES, |r| match r.text(0).strip_prefix("\\x") {
        Some(digits) => parse_hex(digits).map(|value| bytes(&value)).ok_or_else(|| invalid(r, "bytea")),
        None if r.text(0).contains('\\') => Err(invalid(r, "bytea")),
        None => Ok(bytes(r.bytes(0))),
    }));
    add(Function::per_row("pgreal", "DOUBLE", Type::FLOAT, |r| {
        let (wide, narrow) = (r.double(0), r.double(0) as f32);
        nonzero(finite(narrow.into(), wide, wide)?, wide != 0.0).map(|_| real(narrow))
    }));
    add(Function::per_row("pgsmallint", "INT", Type::INT, |r| match i16::try_from(r.long(0)) {
        Ok(value) => Ok(Scalar::Int(value.into())),
        Err(_) => Err(Error::evaluation("smallint out of range")),
    }));
    // The second argument is the number of significant digits.
    add(Function::per_row("pgnumeric", "DOUBLE, INT", Type::BIG_DECIMAL, |r| {
        numeric(&format!("{:.*e}", r.long(1).clamp(1, 17) as usize - 1, r.double(0)))
    }));
    add(Function::per_row("pgdoubletext", "DOUBLE", Type::STRING, |r| {
        let value = r.double(0);
        Ok(float_text([value, value.next_down(), value.next_up()], 15))
    }));
    add(Function::per_row("pgrealtext", "DOUBLE", Type::STRING, |r| {
        let value = r.double(0) as f32;
        Ok(float_text([value, value.next_down(), value.next_up()], 6))
    }));
    add(Function::per_row("pgbytestext", "BYTES", Type::STRING, |r| {
        Ok(string(&format!("\\x{}", hex_text(r.bytes(0)))))
    }));
    add(Function::per_row("pgnumerictext", "BIG_DECIMAL, INT", Type::STRING, |r| {
        let scale = usize::try_from(r.long(1)).unwrap_or(0);
        reserve_text(scale)?;
        Ok(string(&decimal_ops::with_trailing_zeros(decimal_ops::to_text(r.bytes(0))?, scale)))
    }));
}

fn trimmed<'a>(row: &Row<'a>) -> &'a str {
    row.text(0).trim_ascii()
}

fn invalid(row: &Row, ty: &str) -> Error {
    Error::evaluation(format!("invalid input syntax for type {ty}: \"{}\"", shown(row.text(0))))
}

fn real(value: f32) -> Scalar {
    Scalar::Float(normalize_f32(value))
}

fn numeric(text: &str) -> Result<Scalar> {
    Ok(Scalar::BigDecimal(decimal_ops::parse(text)?.into()))
}

fn parse_float<T: FromStr + Into<f64> + Copy>(row: &Row) -> Result<T> {
    let value: T = trimmed(row).parse().map_err(|_| invalid(row, "float"))?;
    let mantissa = trimmed(row).split(['e', 'E']).next().unwrap_or_default();
    let has_digits = mantissa.contains(|c| matches!(c, '1'..='9'));
    if has_digits && (value.into().is_infinite() || value.into() == 0.0) {
        return Err(Error::evaluation(format!("\"{}\" is out of range for its type", shown(row.text(0)))));
    }
    Ok(value)
}

fn parse_boolean(row: &Row) -> Result<Scalar> {
    let text = trimmed(row).to_ascii_lowercase();
    let is_prefix = |words: [&str; 4]| words.iter().any(|word| word.starts_with(&text));
    match (is_prefix(["true", "yes", "on", "1"]), is_prefix(["false", "no", "off", "0"])) {
        (is_true, is_false) if is_true != is_false => Ok(Scalar::Boolean(is_true)),
        _ => Err(invalid(row, "boolean")),
    }
}

/// The shortest digits that read back, with an exponent below 1e-4 and from `10^limit` on.
/// Unlike Rust, PostgreSQL rounds a tie to even, and never chooses digits that lie halfway to a neighbour of the value.
fn float_text<T: LowerExp + Display + Copy + Into<f64>>([value, below, above]: [T; 3], limit: i32) -> Scalar {
    let exact = |value: T| BigDecimal::try_from(value.into()).ok();
    let is_between = |digits: &str| {
        let twice = digits.parse::<BigDecimal>().ok()?.double() - exact(value)?;
        Some(exact(below)? < twice && twice < exact(above)?)
    };
    let mut scientific = format!("{value:e}");
    let decimals = |digits: &str| digits.find('e').zip(digits.find('.')).map_or(0, |(end, point)| end - point - 1);
    // With a precision, Rust rounds to even too.
    let rounded = format!("{value:.*e}", decimals(&scientific));
    if rounded != scientific && is_between(&rounded) == Some(true) {
        scientific = rounded;
    }
    if value.into().abs() >= 10f64.powi(limit) && is_between(&scientific) == Some(false) {
        let mut longer = (1..17).map(|precision| format!("{value:.precision$e}"));
        scientific = longer.find(|digits| is_between(digits) == Some(true)).unwrap_or(scientific);
    }
    let parts = scientific.split_once('e').and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?)));
    string(&match parts {
        None => scientific.replace("inf", "Infinity"),
        Some((_, exponent)) if (-4..limit).contains(&exponent) => {
            scientific.parse::<BigDecimal>().map_or_else(|_| value.to_string(), |digits| digits.to_plain_string())
        }
        Some((digits, exponent)) => format!("{digits}e{exponent:+03}"),
    })
}
