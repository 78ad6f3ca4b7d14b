//! Numbers with thousands separators, decimal commas, currency symbols and accounting signs.

use crate::DecimalMark;
use crate::number::{Look, int, look, trim};

const CURRENCIES: [char; 6] = ['$', '€', '£', '¥', '₹', '₩'];
const SEPARATORS: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’'];

/// How a number was written.
pub(crate) struct Style {
    pub(crate) currency: Option<char>,
    /// Phone numbers, IP addresses and footnotes look the same: `555 123 456`, `10.100.100.200`, `(1)`.
    pub(crate) may_be_code: bool,
}

/// Writes the plain form of `cell` to `out`, if it is a number with this decimal mark.
pub(crate) fn plain_number(cell: &[u8], mark: DecimalMark, out: &mut Vec<u8>) -> Option<Style> {
    let mut currency = None;
    let text = strip_currency(std::str::from_utf8(cell).ok()?.trim(), &mut currency);
    // The accounting format shows zero as a dash beside the currency symbol.
    let text = if currency.is_some() && matches!(text, "-" | "–" | "-??") { "0" } else { text };
    let accounting = text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).or_else(|| text.strip_suffix('-'));
    let negative = accounting.or_else(|| text.strip_prefix(['-', '−', '–']));
    let text = strip_currency(negative.unwrap_or(text), &mut currency);
    let (decimal, thousands) = if mark == DecimalMark::Point { ('.', ',') } else { (',', '.') };
    let (whole, fraction) = match text.split_once(decimal) {
        Some((_, "")) => return None,
        Some((whole, fraction)) => (whole.strip_prefix('+').unwrap_or(whole), Some(fraction)),
        None => (text, None),
    };
    let separator = whole.chars().find(|c| !c.is_ascii_digit());
    let is_valid = |c: char| (c == thousands || SEPARATORS.contains(&c)) && is_grouped(whole, c);
    if whole.is_empty() || !separator.is_none_or(is_valid) {
        return None;
    }
    out.clear();
    out.extend(negative.map(|_| b'-'));
    out.extend(whole.bytes().filter(u8::is_ascii_digit));
    if let Some(fraction) = fraction {
        out.push(b'.');
        out.extend_from_slice(fraction.as_bytes());
    }
    let may_be_code =
        fraction.is_none() && currency.is_none() && (accounting.is_some() || matches!(separator, Some(' ' | '.')));
    (!matches!(look(out), Look::Code | Look::Other)).then_some(Style { currency, may_be_code })
}

fn strip_currency<'a>(text: &'a str, currency: &mut Option<char>) -> &'a str {
    match text.strip_prefix(CURRENCIES).or_else(|| text.strip_suffix(CURRENCIES)) {
        Some(rest) if currency.is_none() => {
            *currency = text.chars().find(|c| CURRENCIES.contains(c));
            rest.trim()
        }
        _ => text,
    }
}

/// Groups of three digits, or the Indian `12,34,567`.
fn is_grouped(whole: &str, separator: char) -> bool {
    let mut groups = whole.split(separator);
    let (Some(first), Some(last)) = (groups.next(), groups.next_back()) else { return false };
    let fits = |size: usize| (1..=size).contains(&first.len()) && groups.clone().all(|group| group.len() == size);
    whole.chars().all(|c| c == separator || c.is_ascii_digit())
        && last.len() == 3
        && (fits(3) || (separator == ',' && fits(2)))
}

/// Whether the cell is like `1.200`, whose point may separate thousands.
pub(crate) fn has_ambiguous_point(cell: &[u8]) -> bool {
    let cell = trim(cell);
    match cell.strip_prefix(b"-").unwrap_or(cell) {
        [b'1'..=b'9', more @ .., b'.', a, b, c] => {
            more.len() < 3 && more.iter().chain([a, b, c]).all(u8::is_ascii_digit)
        }
        _ => false,
    }
}

/// Whether cells like `1.200` stand beside cells like `950`: no number format pads some fractions and omits others.
pub(crate) fn suggest_grouping<'a>(cells: impl Iterator<Item = &'a [u8]>) -> bool {
    let (mut padded, mut bare) = (false, false);
    for cell in cells {
        padded = padded || (cell.ends_with(b"0") && has_ambiguous_point(cell));
        bare = bare || (cell.len() <= 3 && int(cell).is_some_and(|value| value != 0));
    }
    padded && bare
}
