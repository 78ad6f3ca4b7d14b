//! Exact operations on the text of JSON numbers, in time that is linear in its length.

use std::cmp::Ordering;

/// A double holds every decimal of this many digits.
pub(crate) const EXACT_DIGITS: usize = 15;

/// `sign * 0.digits * 10^exponent`, without leading or trailing zeros.
struct Decimal {
    sign: i8,
    exponent: i64,
    digits: String,
}

impl Decimal {
    fn of(text: &str) -> Decimal {
        let (mantissa, power) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let power = power.parse().unwrap_or(if power.starts_with('-') { i64::MIN } else { i64::MAX });
        let mantissa = mantissa.trim_start_matches(['+', '-']);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        match [whole, fraction].concat().trim_start_matches('0') {
            "" => Decimal { sign: 0, exponent: 0, digits: String::new() },
            digits => Decimal {
                sign: if text.starts_with('-') { -1 } else { 1 },
                exponent: power.saturating_add(digits.len() as i64 - fraction.len() as i64),
                digits: digits.trim_end_matches('0').to_owned(),
            },
        }
    }
}

pub(crate) fn compare(a: &str, b: &str) -> Ordering {
    if a == b {
        return Ordering::Equal;
    }
    let (a, b) = (Decimal::of(a), Decimal::of(b));
    let magnitude = (a.exponent, a.digits).cmp(&(b.exponent, b.digits));
    a.sign.cmp(&b.sign).then(if a.sign < 0 { magnitude.reverse() } else { magnitude })
}

/// The integer part of a number in the range of a double.
pub(crate) fn truncate(text: &str) -> String {
    let Decimal { sign, exponent, digits } = Decimal::of(text);
    let Ok(width @ 1..) = usize::try_from(exponent) else { return "0".to_owned() };
    format!("{}{digits:0<width$.width$}", if sign < 0 { "-" } else { "" })
}

/// For comparisons of text, in which the scale of a decimal must not matter.
pub(crate) fn without_trailing_zeros(text: &str) -> String {
    let (mantissa, exponent) = text.split_at(text.find('e').unwrap_or(text.len()));
    let mantissa = if mantissa.contains('.') { mantissa.trim_end_matches('0').trim_end_matches('.') } else { mantissa };
    [mantissa, exponent].concat()
}

/// Whether serde_json is certain to read it without a loss.
pub(crate) fn is_short(text: &str) -> bool {
    text.len() <= EXACT_DIGITS && !text.contains(['e', 'E'])
}

/// The numbers of a document, in order.
pub(crate) struct Numbers<'a>(pub &'a str);

impl<'a> Iterator for Numbers<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let (bytes, mut at, mut in_string) = (self.0.as_bytes(), 0, false);
        loop {
            match *bytes.get(at)? {
                b'"' => in_string = !in_string,
                b'\\' => at += 1,
                b'-' | b'0'..=b'9' if !in_string => break,
                _ => {}
            }
            at += 1;
        }
        let is_part = |byte: &&u8| matches!(**byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
        let (number, rest) = self.0[at..].split_at(bytes[at..].iter().take_while(is_part).count());
        self.0 = rest;
        Some(number)
    }
}
