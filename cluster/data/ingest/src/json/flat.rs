//! The fast path for JSON messages: one pass from bytes to typed columns.
//!
//! A producer writes its keys in a stable order, so each key is predicted from the previous one and checked with a comparison.
//! Any message that is unusual or wrong is declined, and the general reader decides what it means.

use std::collections::{HashMap, HashSet};

use segfmt::value::normalize_f64;
use segfmt::{Bitmap, DataType};

use super::message::is_utf8;
use super::scan::Scanner;
use crate::batch::CellKind;
use crate::column::{Column, Data};
use crate::convert::{Target, binary, lenient, scalar};

/// Bounds on the remembered key spellings.
const KEYS_MAX: usize = 16_384;
const KEY_BYTES_MAX: usize = 512;

struct Key {
    /// Everything between two values, such as `, "price": `.
    text: Box<[u8]>,
    /// The first 16 bytes of `text`, and which of them exist.
    head: u128,
    mask: u128,
    column: Option<usize>,
    /// The key that last followed this one.
    next: Option<usize>,
}

impl Key {
    fn new(text: &[u8], column: Option<usize>) -> Key {
        let (mut head, mut mask, length) = ([0; 16], [0; 16], text.len().min(16));
        head[..length].copy_from_slice(&text[..length]);
        mask[..length].fill(0xff);
        Key { text: text.into(), head: u128::from_le_bytes(head), mask: u128::from_le_bytes(mask), column, next: None }
    }

    #[inline]
    fn starts(&self, rest: &[u8]) -> bool {
        match rest.first_chunk() {
            Some(head) if self.text.len() <= 16 => u128::from_le_bytes(*head) & self.mask == self.head,
            _ => rest.starts_with(&self.text),
        }
    }
}

struct Builder {
    target: Target,
    data: Data,
    rows: usize,
    null_rows: Vec<usize>,
    bytes_max: usize,
    /// String bytes per row in the previous batch.
    row_bytes: usize,
}

pub(crate) struct FlatReader {
    /// Entry 0 stands for the start of a message.
    keys: Vec<Key>,
    by_text: HashMap<Box<[u8]>, usize>,
    lowercase_names: HashSet<Vec<u8>>,
    builders: Vec<Builder>,
    rows: usize,
}

impl FlatReader {
    /// `None` if a column is multi-value or may come from a nested object.
    pub(crate) fn new(targets: &[Target]) -> Option<FlatReader> {
        let builder = |target: &Target| Builder {
            target: target.clone(),
            data: Data::with_capacity(target.data_type, 0, 0),
            rows: 0,
            null_rows: Vec::new(),
            bytes_max: target.max_length.map_or(usize::MAX, |length| length as usize),
            row_bytes: 0,
        };
        targets.iter().all(|target| !target.multi_value && !target.name.contains('.')).then(|| FlatReader {
            keys: vec![Key::new(b"", None)],
            by_text: HashMap::new(),
            lowercase_names: targets.iter().map(|target| target.name.as_bytes().to_ascii_lowercase()).collect(),
            builders: targets.iter().map(builder).collect(),
            rows: 0,
        })
    }

    pub(crate) fn start(&mut self, rows: usize) {
        for builder in &mut self.builders {
            builder.data = Data::with_capacity(builder.target.data_type, rows, rows * builder.row_bytes + 16);
        }
        if self.keys.len() >= KEYS_MAX {
            self.keys = vec![Key::new(b"", None)];
            self.by_text.clear();
        }
    }

    /// Adds a row, or returns false and adds nothing.
    pub(crate) fn push(&mut self, message: &[u8]) -> bool {
        self.push_message::<false>(message)
    }

    /// Like [`FlatReader::push`], for a message whose bytes are tagged.
    pub(crate) fn push_tagged(&mut self, message: &[u8]) -> bool {
        if binary::has_tag(message) { self.push_message::<true>(message) } else { self.push(message) }
    }

    fn push_message<const TAGGED: bool>(&mut self, message: &[u8]) -> bool {
        let is_text = message.is_ascii() || is_utf8(message, TAGGED);
        let Some(filled) = is_text.then(|| self.parse::<TAGGED>(message)).flatten() else {
            for builder in &mut self.builders {
                builder.data.truncate(self.rows);
                builder.null_rows.pop_if(|row| *row == self.rows);
                builder.rows = self.rows;
            }
            return false;
        };
        if filled < self.builders.len() {
            for builder in self.builders.iter_mut().filter(|builder| builder.rows == self.rows) {
                builder.push_null();
                builder.rows += 1;
            }
        }
        self.rows += 1;
        true
    }

    pub(crate) fn finish(&mut self) -> Vec<Column> {
        let rows = std::mem::take(&mut self.rows);
        let finish = |builder: &mut Builder| {
            let mut nulls = None;
            builder.null_rows.drain(..).for_each(|row| nulls.get_or_insert_with(|| Bitmap::new(rows)).set(row));
            builder.rows = 0;
            builder.row_bytes = (builder.data.string_bytes() as usize / rows.max(1) + 2).min(128);
            let data = std::mem::replace(&mut builder.data, Data::with_capacity(builder.target.data_type, 0, 0));
            Column { data, nulls, lists: None }
        };
        self.builders.iter_mut().map(finish).collect()
    }

    /// Returns how many columns the message has.
    fn parse<const TAGGED: bool>(&mut self, mut rest: &[u8]) -> Option<usize> {
        let (mut previous, mut filled) = (0, 0);
        while previous == 0 || rest != b"}" {
            previous = match self.keys[previous].next {
                Some(next) if self.keys[next].starts(rest) => next,
                _ if previous != 0 && rest.iter().filter(|c| !b" \t\r\n".contains(c)).eq(b"}") => break,
                _ => self.learn(previous, rest)?,
            };
            let key = &self.keys[previous];
            rest = &rest[key.text.len()..];
            let length = match key.column.map(|column| &mut self.builders[column]) {
                Some(builder) if builder.rows > self.rows => return None,
                Some(builder) => {
                    let length = if TAGGED {
                        builder.push_tagged(rest)?
                    } else {
                        builder.push_common(rest).or_else(|| builder.push_any(rest))?
                    };
                    builder.rows += 1;
                    filled += 1;
                    length
                }
                None => with_value(rest, |_, _| Some(()))?,
            };
            rest = &rest[length..];
        }
        Some(filled)
    }

    #[cold]
    fn learn(&mut self, previous: usize, rest: &[u8]) -> Option<usize> {
        let mut scanner = Scanner::new(rest);
        scanner.skip_space();
        scanner.expect(if previous == 0 { b'{' } else { b',' }).ok()?;
        scanner.skip_space();
        let cell = scanner.key().ok().filter(|cell| !cell.escaped)?;
        scanner.skip_space();
        let (text, name) = (&rest[..scanner.at], &rest[cell.start..cell.end]);
        let index = match self.by_text.get(text) {
            Some(index) => *index,
            None => {
                let column = self.builders.iter().position(|builder| builder.target.name.as_bytes() == name);
                let differs_in_case = column.is_none() && self.lowercase_names.contains(&name.to_ascii_lowercase());
                if differs_in_case || self.keys.len() >= KEYS_MAX || text.len() > KEY_BYTES_MAX {
                    return None;
                }
                self.by_text.insert(text.into(), self.keys.len());
                self.keys.push(Key::new(text, column));
                self.keys.len() - 1
            }
        };
        self.keys[previous].next = Some(index);
        Some(index)
    }
}

impl Builder {
    fn push_null(&mut self) {
        self.null_rows.push(self.rows);
        self.data.push_value(&self.target.default_null);
    }

    /// Takes a plain number or a string without escapes, and returns its length.
    #[inline]
    fn push_common(&mut self, text: &[u8]) -> Option<usize> {
        if let Data::Bytes { offsets, data } = &mut self.data {
            let text = text.strip_prefix(b"\"").filter(|_| self.target.data_type == DataType::String)?;
            let length = string_length(text).filter(|length| *length <= self.bytes_max)?;
            match text.first_chunk::<16>() {
                // A copy of constant size needs no call.
                Some(chunk) if length <= 16 => {
                    data.extend_from_slice(chunk);
                    data.truncate(data.len() - 16 + length);
                }
                _ => data.extend_from_slice(&text[..length]),
            }
            offsets.push(data.len() as u64);
            return Some(length + 2);
        }
        let (digits, scale, length) = decimal(text)?;
        match &mut self.data {
            Data::I64(values) if scale == 0 => values.push(digits),
            Data::I32(values) if scale == 0 => values.push(i32::try_from(digits).ok()?),
            // Both operands are exact, so the quotient is correctly rounded.
            Data::F64(values) if digits.abs() < 1 << 53 => {
                values.push(normalize_f64(digits as f64 / 10i64.pow(scale) as f64));
            }
            _ => return None,
        }
        Some(length)
    }

    fn push_any(&mut self, text: &[u8]) -> Option<usize> {
        with_value(text, |kind, bytes| self.push_cell(kind, bytes))
    }

    fn push_tagged(&mut self, text: &[u8]) -> Option<usize> {
        with_value(text, |kind, tagged| {
            let bytes = binary::untag_cell(kind, tagged, &self.target);
            let is_decimal = self.target.data_type == DataType::BigDecimal && tagged.ends_with(&[binary::BYTES_TAG]);
            if is_decimal && self.target.lenient {
                return lenient::push(kind, &bytes, DataType::BigDecimal, &mut self.data);
            }
            self.push_cell(kind, &bytes)
        })
    }

    #[inline]
    fn push_cell(&mut self, kind: CellKind, bytes: &[u8]) -> Option<()> {
        match kind {
            CellKind::Null => {
                self.push_null();
                Some(())
            }
            _ if bytes.len() > self.bytes_max => None,
            _ => scalar::push(kind, bytes, self.target.data_type, &mut self.data, &mut Vec::new()).ok().or_else(|| {
                // The general reader applies the Pinot dialect first, and checks the length of converted text.
                let is_converted_here =
                    self.target.lenient && !self.target.coerces && !matches!(self.data, Data::Bytes { .. });
                is_converted_here.then(|| lenient::push(kind, bytes, self.target.data_type, &mut self.data))?
            }),
        }
    }
}

/// Passes the value at the start of `text` to `take`, and returns its length.
fn with_value(text: &[u8], take: impl FnOnce(CellKind, &[u8]) -> Option<()>) -> Option<usize> {
    let mut scanner = Scanner::new(text);
    scanner.skip_space();
    let cell = scanner.value().ok()?;
    take(cell.kind, cell.bytes(text, &mut Vec::new()).ok()?)?;
    Some(scanner.at)
}

const ONES: u64 = u64::MAX / 0xff;

/// The position of the closing quote, unless an escape or a control character comes first.
#[inline]
fn string_length(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    while let Some(word) = text[at..].first_chunk().map(|bytes| u64::from_le_bytes(*bytes)) {
        let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & (ONES << 7);
        let stops = below(word ^ (ONES * 0x22), 1) | below(word ^ (ONES * 0x5c), 1) | below(word, 0x20);
        if stops != 0 {
            at += stops.trailing_zeros() as usize / 8;
            return (text[at] == b'"').then_some(at);
        }
        at += 8;
    }
    at += text[at..].iter().position(|c| matches!(c, b'"' | b'\\' | 0..0x20))?;
    (text[at] == b'"').then_some(at)
}

/// A number of at most 18 digits without an exponent: its digits, how many follow the point, and its length.
#[inline]
fn decimal(text: &[u8]) -> Option<(i64, u32, usize)> {
    let start = usize::from(*text.first()? == b'-');
    let mut value = 0;
    let point = digits(text, start, &mut value);
    if point == start || (text[start] == b'0' && point > start + 1) {
        return None;
    }
    let end = if *text.get(point)? == b'.' { digits(text, point + 1, &mut value) } else { point };
    if end == point + 1 || end - start > 18 || *text.get(end)? | 0x20 == b'e' {
        return None;
    }
    let value = value.cast_signed();
    Some((if start == 1 { -value } else { value }, (end - point).saturating_sub(1) as u32, end))
}

/// Appends the digits at `at` to `value`, eight at a time, and returns where they end.
#[inline]
fn digits(text: &[u8], mut at: usize, value: &mut u64) -> usize {
    const POWERS: [u64; 9] = [1, 10, 100, 1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];
    while let Some(word) = text[at..].first_chunk().map(|bytes| u64::from_le_bytes(*bytes) ^ (ONES * 0x30)) {
        let count = ((word.wrapping_add(ONES * 0x76) | word) & (ONES << 7)).trailing_zeros() / 8;
        let word = word.unbounded_shl(64 - 8 * count);
        let pairs = (word * 10 + (word >> 8)) & 0x00ff_00ff_00ff_00ff;
        let quads = (pairs * 100 + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
        *value = value.wrapping_mul(POWERS[count as usize]).wrapping_add((quads & 0xffff) * 10_000 + (quads >> 32));
        at += count as usize;
        if count < 8 {
            return at;
        }
    }
    while let Some(digit @ b'0'..=b'9') = text.get(at) {
        *value = value.wrapping_mul(10).wrapping_add(u64::from(digit - b'0'));
        at += 1;
    }
    at
}
