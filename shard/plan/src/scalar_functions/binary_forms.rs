//! Strings in Java's standard character sets, and numbers as bytes or hexadecimal digits.

use super::define::{Function, RowFn};
use crate::cast::shown;
use crate::error::{Error, Result};
use crate::function::Registry;
use crate::row::{bytes, string};
use crate::scalar::Scalar;
use crate::types::Type;
use crate::{decimal_ops, limits};
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use std::char::REPLACEMENT_CHARACTER;
use std::sync::Arc;

pub(super) fn register(registry: &mut Registry) {
    let mut add =
        |name, takes, result, f: RowFn| registry.add_scalar(Arc::new(Function::per_row(name, takes, result, f)));
    add("tobytes", "STRING, STRING", Type::BYTES, |r| Charset::named(r.text(1))?.encode(r.text(0)));
    add("frombytes", "BYTES, STRING", Type::STRING, |r| Charset::named(r.text(1))?.decode(r.bytes(0)));
    add("toascii", "STRING", Type::BYTES, |r| Charset::UpTo(0x7f).encode(r.text(0)));
    add("fromascii", "BYTES", Type::STRING, |r| Charset::UpTo(0x7f).decode(r.bytes(0)));
    add("longtohexdecimal", "LONG", Type::STRING, |r| Ok(string(&format!("{:x}", r.long(0)))));
    add("hexdecimaltolong", "STRING", Type::LONG, |r| {
        let value = i64::from_str_radix(r.text(0).strip_prefix("0x").unwrap_or(r.text(0)), 16);
        value
            .map(Scalar::Long)
            .map_err(|_| Error::evaluation(format!("'{}' is not a hexadecimal LONG", shown(r.text(0)))))
    });
    // Pinot's layout: a 16-bit scale, then the unscaled value, both big-endian.
    add("bigdecimaltobytes", "BIG_DECIMAL", Type::BYTES, |r| {
        let value = decimal_ops::decode(r.bytes(0))?;
        let scale = i16::try_from(value.fractional_digit_count());
        let scale = scale.map_err(|_| Error::evaluation("the scale of the decimal does not fit 16 bits"))?.max(0);
        let unscaled = value.with_scale(scale.into()).into_bigint_and_exponent().0;
        Ok(bytes(&[scale.to_be_bytes().as_slice(), &unscaled.to_signed_bytes_be()].concat()))
    });
    add("bytestobigdecimal", "BYTES", Type::BIG_DECIMAL, |r| match r.bytes(0).split_first_chunk() {
        Some((scale, unscaled)) if (1..segfmt::decimal::MAX_DIGITS / 2).contains(&unscaled.len()) => {
            limits::tick_pairs(unscaled.len(), unscaled.len())?;
            let value = BigDecimal::new(BigInt::from_signed_bytes_be(unscaled), i16::from_be_bytes(*scale).into());
            Ok(Scalar::BigDecimal(decimal_ops::encode(&value)?.into()))
        }
        _ => Err(Error::evaluation(format!("{} bytes are not a serialized BIG_DECIMAL", r.bytes(0).len()))),
    });
}

#[derive(Clone, Copy, PartialEq)]
enum Charset {
    Utf8,
    /// One byte for each code point up to this one.
    UpTo(u8),
    /// With a byte order mark.
    Utf16,
    Utf16Be,
    Utf16Le,
}

impl Charset {
    fn named(name: &str) -> Result<Charset> {
        match name.replace(['-', '_'], "").to_ascii_uppercase().as_str() {
            "UTF8" => Ok(Charset::Utf8),
            "ASCII" | "USASCII" => Ok(Charset::UpTo(0x7f)),
            "ISO88591" | "LATIN1" => Ok(Charset::UpTo(0xff)),
            "UTF16" => Ok(Charset::Utf16),
            "UTF16BE" => Ok(Charset::Utf16Be),
            "UTF16LE" => Ok(Charset::Utf16Le),
            _ => Err(Error::evaluation(format!(
                "unknown character set '{}'; use UTF-8, US-ASCII, ISO-8859-1, UTF-16, UTF-16BE or UTF-16LE",
                shown(name)
            ))),
        }
    }

    fn encode(self, text: &str) -> Result<Scalar> {
        limits::reserve(text.len() * 4)?;
        let encoded: Vec<u8> = match self {
            Charset::Utf8 => text.into(),
            Charset::UpTo(last) => text.chars().map(|c| if c <= last.into() { c as u8 } else { b'?' }).collect(),
            _ => {
                let mark = (self == Charset::Utf16 && !text.is_empty()).then_some(0xfeff);
                let unit = if self == Charset::Utf16Le { u16::to_le_bytes } else { u16::to_be_bytes };
                mark.into_iter().chain(text.encode_utf16()).flat_map(unit).collect()
            }
        };
        Ok(bytes(&encoded))
    }

    fn decode(self, encoded: &[u8]) -> Result<Scalar> {
        limits::reserve(encoded.len() * 6)?;
        let text: String = match (self, encoded) {
            (Charset::Utf8, _) => String::from_utf8_lossy(encoded).into(),
            (Charset::UpTo(last), _) => encoded
                .iter()
                .map(|byte| if *byte <= last { char::from(*byte) } else { REPLACEMENT_CHARACTER })
                .collect(),
            (Charset::Utf16, [0xff, 0xfe, rest @ ..]) => return Charset::Utf16Le.decode(rest),
            (Charset::Utf16, [0xfe, 0xff, rest @ ..]) => return Charset::Utf16Be.decode(rest),
            _ => {
                let unit = if self == Charset::Utf16Le { u16::from_le_bytes } else { u16::from_be_bytes };
                let units = encoded.chunks(2).map(|pair| pair.try_into().map_or(REPLACEMENT_CHARACTER as u16, unit));
                char::decode_utf16(units).map(|c| c.unwrap_or(REPLACEMENT_CHARACTER)).collect()
            }
        };
        Ok(string(&text))
    }
}
