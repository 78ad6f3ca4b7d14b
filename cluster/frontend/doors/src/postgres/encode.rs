//! Values in PostgreSQL's text and binary forms.

use super::error::PgError;
use bytes::{BufMut, BytesMut};
use chrono::{DateTime, Datelike, Timelike};
use cluster_pgcatalog::{Ty, Value};
use shard_plan::datetime::postgres::{format_date, format_time};
use shard_plan::datetime::{Interval, Zone, parse_timestamp};
use shard_plan::decimal_ops::with_trailing_zeros;

/// Milliseconds from 1970 to 2000, where PostgreSQL counts from.
pub const EPOCH_MS: i64 = 946_684_800_000;

/// One value on its way out.
#[derive(Debug, Clone, Copy)]
pub enum Cell<'a> {
    Null,
    Int(i64),
    Float(f32),
    Double(f64),
    Bool(bool),
    /// Milliseconds since 1970.
    Timestamp(i64),
    /// The same, at midnight.
    Date(i64),
    TimestampTz(i64, &'a Zone),
    Text(&'a str),
    Bytes(&'a [u8]),
    /// In segfmt's form.
    Decimal(&'a [u8]),
    /// The same, with at least this many digits after the point.
    Scaled(&'a [u8], u16),
}

impl<'a> Cell<'a> {
    /// Of a value of the catalog that is no array.
    pub fn of(value: &'a Value) -> Option<Cell<'a>> {
        Some(match value {
            Value::Null => Cell::Null,
            Value::Bool(value) => Cell::Bool(*value),
            Value::Int(value) => Cell::Int(*value),
            Value::Float(value) => Cell::Double(*value),
            Value::Text(value) => Cell::Text(value),
            Value::Array(_) | Value::Record(_) => return None,
        })
    }
}

/// Writes the length of what `write` appends, and that.
pub fn with_length(
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Result<(), PgError>,
) -> Result<(), PgError> {
    let at = out.len();
    out.put_i32(0);
    write(out)?;
    let length = i32::try_from(out.len() - at - 4)
        .map_err(|_| PgError::new("54000", "a value of the answer is longer than PostgreSQL's protocol can say"))?;
    out[at..at + 4].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

/// A field of a row.
pub fn field(cell: Cell<'_>, ty: Ty, binary: bool, out: &mut BytesMut) -> Result<(), PgError> {
    if matches!(cell, Cell::Null) {
        out.put_i32(-1);
        return Ok(());
    }
    with_length(out, |out| if binary { write_binary(cell, ty, out) } else { write_text(cell, out) })
}

/// A field that is an array of one dimension.
pub fn array<'a>(
    cells: impl Iterator<Item = Cell<'a>> + Clone,
    element: Ty,
    binary: bool,
    out: &mut BytesMut,
) -> Result<(), PgError> {
    with_length(out, |out| {
        if binary {
            let count = cells.clone().count();
            out.put_i32(i32::from(count > 0));
            out.put_i32(i32::from(cells.clone().any(|cell| matches!(cell, Cell::Null))));
            out.put_u32(element.0);
            if count > 0 {
                out.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
                out.put_i32(1);
            }
            return cells.into_iter().try_for_each(|cell| field(cell, element, true, out));
        }
        out.put_u8(b'{');
        let mut text = BytesMut::new();
        for (n, cell) in cells.enumerate() {
            if n > 0 {
                out.put_u8(b',');
            }
            if matches!(cell, Cell::Null) {
                out.put_slice(b"NULL");
                continue;
            }
            text.clear();
            write_text(cell, &mut text)?;
            let plain = |byte: &u8| !byte.is_ascii_whitespace() && !b"\"\\,{}".contains(byte);
            if !text.is_empty() && text.iter().all(plain) && !text.eq_ignore_ascii_case(b"null") {
                out.put_slice(&text);
                continue;
            }
            out.put_u8(b'"');
            for byte in &text {
                if matches!(byte, b'"' | b'\\') {
                    out.put_u8(b'\\');
                }
                out.put_u8(*byte);
            }
            out.put_u8(b'"');
        }
        out.put_u8(b'}');
        Ok(())
    })
}

fn write_text(cell: Cell<'_>, out: &mut BytesMut) -> Result<(), PgError> {
    match cell {
        Cell::Null => {}
        Cell::Int(value) => out.put_slice(itoa::Buffer::new().format(value).as_bytes()),
        Cell::Float(value) => float(value.into(), ryu::Buffer::new().format(value), out),
        Cell::Double(value) => float(value, ryu::Buffer::new().format(value), out),
        Cell::Bool(value) => out.put_u8(if value { b't' } else { b'f' }),
        Cell::Timestamp(ms) => timestamp(ms, out)?,
        Cell::Date(ms) => out.put_slice(format_date(ms).as_bytes()),
        Cell::TimestampTz(ms, zone) => {
            let text = format_time(ms, Some(zone)).map_err(|error| PgError::new("22008", error.to_string()))?;
            out.put_slice(text.as_bytes());
        }
        Cell::Scaled(value, scale) => out.put_slice(with_trailing_zeros(plain(value)?, scale.into()).as_bytes()),
        Cell::Text(value) => out.put_slice(value.as_bytes()),
        Cell::Bytes(value) => {
            out.put_slice(b"\\x");
            for byte in value {
                const DIGITS: &[u8; 16] = b"0123456789abcdef";
                out.put_slice(&[DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
            }
        }
        Cell::Decimal(value) => out.put_slice(plain(value)?.as_bytes()),
    }
    Ok(())
}

fn plain(decimal: &[u8]) -> Result<String, PgError> {
    segfmt::decimal::to_plain_string(decimal)
        .map_err(|_| PgError::new("XX001", "a BIG_DECIMAL of the answer is damaged"))
}

/// The shortest digits that read back as the same value, written as C's `%g` does.
fn float(value: f64, shortest: &str, out: &mut BytesMut) {
    if value.is_nan() {
        return out.put_slice(b"NaN");
    }
    if value.is_infinite() {
        return out.put_slice(if value > 0.0 { b"Infinity" } else { b"-Infinity" });
    }
    match shortest.split_once('e') {
        None => out.put_slice(shortest.strip_suffix(".0").unwrap_or(shortest).as_bytes()),
        Some((digits, exponent)) => {
            out.put_slice(digits.strip_suffix(".0").unwrap_or(digits).as_bytes());
            let (sign, exponent) = exponent.strip_prefix('-').map_or(("e+", exponent), |exponent| ("e-", exponent));
            out.put_slice(sign.as_bytes());
            if exponent.len() < 2 {
                out.put_u8(b'0');
            }
            out.put_slice(exponent.as_bytes());
        }
    }
}

fn out_of_range() -> PgError {
    PgError::new("22008", "a timestamp of the answer is out of PostgreSQL's range").hint("cast it to LONG")
}

/// Writes the text of a time.
pub fn timestamp(ms: i64, out: &mut BytesMut) -> Result<(), PgError> {
    let utc = DateTime::from_timestamp_millis(ms).ok_or_else(out_of_range)?;
    let (before_christ, year) = if utc.year() > 0 { (false, utc.year()) } else { (true, 1 - utc.year()) };
    let text = format!(
        "{year:04}-{:02}-{:02} {:02}:{:02}:{:02}",
        utc.month(),
        utc.day(),
        utc.hour(),
        utc.minute(),
        utc.second()
    );
    out.put_slice(text.as_bytes());
    let fraction = utc.timestamp_subsec_millis();
    if fraction > 0 {
        out.put_slice(format!(".{fraction:03}").trim_end_matches('0').as_bytes());
    }
    if before_christ {
        out.put_slice(b" BC");
    }
    Ok(())
}

fn write_binary(cell: Cell<'_>, ty: Ty, out: &mut BytesMut) -> Result<(), PgError> {
    let wrong = || PgError::new("42804", format!("a value of the answer is no {ty}"));
    match (cell, ty) {
        (Cell::Int(value), Ty::INT8) => out.put_i64(value),
        (Cell::Int(value), Ty::INT4) => out.put_i32(i32::try_from(value).map_err(|_| wrong())?),
        (Cell::Int(value), Ty::INT2) => out.put_i16(i16::try_from(value).map_err(|_| wrong())?),
        (Cell::Int(value), Ty::OID | Ty::XID | Ty::REGPROC) => out.put_u32(u32::try_from(value).map_err(|_| wrong())?),
        (Cell::Int(value), Ty::FLOAT8) => out.put_f64(value as f64),
        (Cell::Float(value), _) => out.put_f32(value),
        (Cell::Double(value), Ty::FLOAT4) => out.put_f32(value as f32),
        (Cell::Double(value), Ty::FLOAT8) => out.put_f64(value),
        (Cell::Bool(value), Ty::BOOL) => out.put_u8(value.into()),
        (Cell::Date(ms), _) => {
            out.put_i32(i32::try_from(ms.saturating_sub(EPOCH_MS).div_euclid(86_400_000)).map_err(|_| out_of_range())?);
        }
        (Cell::Text(text), Ty::INTERVAL) => {
            let interval = Interval::parse(text).map_err(|_| wrong())?;
            out.put_i64(interval.micros);
            out.put_i32(interval.days);
            out.put_i32(interval.months);
        }
        // Its binary form is a version and the text.
        (Cell::Text(text), Ty::JSONB) => out.put_slice(&[&[1], text.as_bytes()].concat()),
        (Cell::Timestamp(ms) | Cell::TimestampTz(ms, _), _) => {
            out.put_i64(ms.checked_sub(EPOCH_MS).and_then(|ms| ms.checked_mul(1000)).ok_or_else(out_of_range)?);
        }
        (Cell::Decimal(value), _) => numeric(&plain(value)?, out),
        (Cell::Bytes(value), _) => out.put_slice(value),
        (cell, Ty::NUMERIC) => {
            let mut text = BytesMut::new();
            write_text(cell, &mut text)?;
            numeric(std::str::from_utf8(&text).map_err(|_| wrong())?, out);
        }
        // What is text has one form.
        (cell, ty) if ty.is_text() || matches!(ty, Ty::JSON) => write_text(cell, out)?,
        (Cell::Text(text), Ty::TIMESTAMP | Ty::TIMESTAMPTZ) => {
            write_binary(Cell::Timestamp(parse_timestamp(text).ok_or_else(wrong)?), ty, out)?;
        }
        (Cell::Text(text), Ty::DATE) => {
            write_binary(Cell::Date(parse_timestamp(text).ok_or_else(wrong)?), ty, out)?;
        }
        (Cell::Text(text), _) => match Value::from(text).cast(ty) {
            Ok(value) if !matches!(value, Value::Text(_)) => {
                write_binary(Cell::of(&value).ok_or_else(wrong)?, ty, out)?
            }
            _ => return Err(wrong()),
        },
        _ => return Err(wrong()),
    }
    Ok(())
}

/// Digits in groups of four, with the place of the first group.
fn numeric(text: &str, out: &mut BytesMut) {
    let (negative, text) = text.strip_prefix('-').map_or((false, text), |text| (true, text));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let whole = whole.trim_start_matches('0');
    let padded = |text: &str| text.len().div_ceil(4) * 4;
    let digits = [&"000"[..padded(whole) - whole.len()], whole, fraction, &"000"[..padded(fraction) - fraction.len()]].concat();
    let groups: Vec<i16> =
        digits.as_bytes().chunks(4).map(|group| group.iter().fold(0, |n, d| n * 10 + i16::from(d - b'0'))).collect();
    let first = groups.iter().position(|group| *group != 0).unwrap_or(groups.len());
    let last = groups.iter().rposition(|group| *group != 0).map_or(first, |last| last + 1);
    let length = |length: usize| i16::try_from(length).unwrap_or(i16::MAX);
    out.put_i16(length(last - first));
    out.put_i16(if first == last { 0 } else { length(padded(whole) / 4) - 1 - length(first) });
    out.put_u16(if negative && first != last { 0x4000 } else { 0 });
    out.put_i16(length(fraction.len()));
    groups[first..last].iter().for_each(|group| out.put_i16(*group));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(cell: Cell<'_>) -> String {
        let mut out = BytesMut::new();
        write_text(cell, &mut out).unwrap();
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn a_numeric_may_have_more_digits_than_format_can_pad() {
        let mut out = BytesMut::new();
        numeric(&format!("7{}", "0".repeat(70_000)), &mut out);
        assert_eq!(out[..], [1, 17_500, 0, 0, 7].map(i16::to_be_bytes).concat());
    }

    #[test]
    fn texts_are_postgres_own() {
        let floats =
            [(1.0, "1"), (0.1, "0.1"), (1e21, "1e+21"), (5e-324, "5e-324"), (-2.5e-7, "-2.5e-07"), (f64::NAN, "NaN")];
        for (value, expected) in floats {
            assert_eq!(text(Cell::Double(value)), expected);
        }
        assert_eq!(text(Cell::Timestamp(1_000_000_000_120)), "2001-09-09 01:46:40.12");
        assert_eq!(text(Cell::Timestamp(-62_135_596_800_001)), "0001-12-31 23:59:59.999 BC");
        assert_eq!(text(Cell::Bytes(&[0, 255])), "\\x00ff");
        let mut out = BytesMut::new();
        let cells = ["a", "b c", "null", "", "d\"e"].map(Cell::Text);
        array(cells.into_iter().chain([Cell::Null]), Ty::TEXT, false, &mut out).unwrap();
        assert_eq!(&out[4..], br#"{a,"b c","null","","d\"e",NULL}"#);
    }

    #[test]
    fn numbers_in_groups_of_four_digits() {
        // As PostgreSQL 16 sends them: count, weight, sign, scale, groups.
        let cases: [(&str, &[i16]); 6] = [
            ("0", &[0, 0, 0, 0]),
            ("12345.6789", &[3, 1, 0, 4, 1, 2345, 6789]),
            ("-0.00012", &[2, -1, 0x4000, 5, 1, 2000]),
            ("10000", &[1, 1, 0, 0, 1]),
            ("1.50", &[2, 0, 0, 2, 1, 5000]),
            ("0.00001", &[1, -2, 0, 5, 1000]),
        ];
        for (value, expected) in cases {
            let mut out = BytesMut::new();
            numeric(value, &mut out);
            let found: Vec<i16> = out.chunks(2).map(|pair| i16::from_be_bytes([pair[0], pair[1]])).collect();
            assert_eq!(found, expected, "{value}");
        }
    }
}
