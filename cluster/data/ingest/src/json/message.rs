//! Reads stream messages that each hold one JSON object.

use std::borrow::Cow;

use super::columns::Columns;
use super::records::{Sink, record};
use super::scan::Scanner;
use crate::batch::{RawColumn, Wanted};
use crate::convert::binary::BYTES_TAG;

/// One row per message. Fails if any message is malformed.
/// As in Pinot, a message may have a byte order mark, a repeated key or half of a surrogate pair.
pub(crate) fn read<'a>(
    messages: impl Iterator<Item = &'a [u8]>,
    wanted: &Wanted,
    is_tagged: bool,
) -> Result<Vec<RawColumn>, String> {
    let mut columns = Columns::new(wanted);
    columns.last_key_wins = true;
    let (mut scratch, mut key, mut path) = (Vec::new(), Vec::new(), Vec::new());
    for message in messages {
        if !is_utf8(message, is_tagged) {
            return Err("invalid JSON: not UTF-8".to_owned());
        }
        let message = replace_lone_surrogates(message.strip_prefix("\u{feff}".as_bytes()).unwrap_or(message));
        let (mut scanner, mut misfit) = (Scanner::new(&message), None);
        scanner.skip_space();
        columns.start();
        record(&mut scanner, &mut columns, &mut misfit, &mut scratch, &mut key, &mut path)
            .map_err(|fault| format!("invalid JSON at byte {}: {}", fault.offset + 1, fault.reason))?;
        scanner.skip_space();
        if scanner.peek().is_some() {
            return Err(format!("invalid JSON at byte {}: text follows the object", scanner.at + 1));
        }
        if let Some((_, misfit)) = misfit {
            return Err(misfit.column.map(|name| format!("column '{name}': ")).unwrap_or_default() + &misfit.reason);
        }
        columns.end_record();
    }
    Ok(columns.fresh())
}

pub(super) fn is_utf8(message: &[u8], is_tagged: bool) -> bool {
    let is_valid = |text: &[u8]| simdutf8::basic::from_utf8(text).is_ok();
    if is_tagged { message.split(|byte| *byte == BYTES_TAG).all(is_valid) } else { is_valid(message) }
}

/// A producer that cuts a string between two UTF-16 units escapes half of a pair. Java stores `?` for it.
fn replace_lone_surrogates(message: &[u8]) -> Cow<'_, [u8]> {
    const ESCAPE_BYTES: usize = 6;
    let unit = |at: usize| {
        let digits = message.get(at..at + ESCAPE_BYTES)?.strip_prefix(br"\u")?;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    };
    let mut replaced = Cow::Borrowed(message);
    let mut next = 0;
    for at in memchr::memchr_iter(b'\\', message) {
        if at < next {
            continue;
        }
        next = at + 2;
        match unit(at) {
            Some(0xD800..0xDC00) if matches!(unit(at + ESCAPE_BYTES), Some(0xDC00..0xE000)) => {
                next = at + 2 * ESCAPE_BYTES;
            }
            Some(0xD800..0xE000) => replaced.to_mut()[at..at + ESCAPE_BYTES].copy_from_slice(br"\u003f"),
            _ => {}
        }
    }
    replaced
}
