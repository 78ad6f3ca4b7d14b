//! Finds the end of a malformed record in a file whose records may span lines.
//!
//! The record may be truncated, so its brackets alone do not decide. An object at the start of a line is nested if
//! what follows it continues the record, and otherwise starts the next record.

use super::records::{Discard, record};
use super::scan::Scanner;

/// The adjacent objects that one missing comma explains.
const ADJACENT_MAX: usize = 2;

pub(super) enum End {
    At(usize),
    /// The object at this offset can be a nested value or the next record.
    Ambiguous(usize),
}

/// The buffered text from the start of a malformed record.
pub(super) struct Malformed<'a> {
    pub(super) text: &'a [u8],
    pub(super) error_at: usize,
    pub(super) at_eof: bool,
    /// No record is longer than `text`.
    pub(super) is_full: bool,
}

/// Valid objects with only white space between them.
#[derive(Default)]
struct Objects {
    count: usize,
    first_end: usize,
    end: usize,
    next: Option<u8>,
    /// Whether `next` is indented less than they are.
    outdents: bool,
}

impl Malformed<'_> {
    /// `None` if more text is needed.
    pub(super) fn end(&self) -> Option<End> {
        let text = self.text;
        let (mut at, mut brackets, mut member_indent) = (0, Brackets::default(), None::<usize>);
        loop {
            let end = memchr::memchr(b'\n', &text[at..]).map_or(text.len(), |n| at + n);
            brackets.read_line(&text[at..end]);
            let (start, indent) = next_token(text, end);
            if start == text.len() {
                return self.at_eof.then_some(End::At(end));
            }
            let indent = indent.unwrap_or(0);
            let may_be_record = text[start] == b'{' && member_indent.is_none_or(|members| indent <= members);
            if brackets.open.is_empty() && brackets.last != b':' && (may_be_record || text[0] != b'{') {
                return Some(End::At(end));
            }
            at = start;
            if may_be_record {
                let (in_list, is_one_line) = (brackets.open.last() == Some(&b'['), member_indent.is_none());
                let expects_value = brackets.last == b':' || (in_list && matches!(brackets.last, b'[' | b','));
                let objects = self.objects(start, indent, if in_list { usize::MAX } else { ADJACENT_MAX + 1 })?;
                let is_value = expects_value && objects.count == 1;
                let continues = match objects.next {
                    Some(b',' | b']' | b'}') => true,
                    Some(b'"') => expects_value || !is_one_line,
                    _ => false,
                };
                let is_outdented = member_indent.is_some_and(|members| indent < members);
                let is_nested = (continues && objects.count <= ADJACENT_MAX)
                    || (objects.outdents && (in_list || expects_value))
                    || (is_value && !is_outdented && objects.next != Some(b'{') && self.error_at > start);
                if objects.count == 0 {
                    // It is malformed too, and is skipped either way.
                    if is_outdented || !(expects_value || (in_list && !is_one_line)) {
                        return Some(End::At(end));
                    }
                } else if is_nested {
                    (at, brackets.last) = (objects.end, b'}');
                } else {
                    let lacks_value = brackets.last == b':' && !text[start..objects.first_end].contains(&b'\n');
                    let is_bad_line = is_one_line && (self.error_at < start || lacks_value);
                    let is_ambiguous = (continues && in_list) || (expects_value && !is_bad_line && !is_outdented);
                    return Some(if is_ambiguous { End::Ambiguous(start) } else { End::At(end) });
                }
            }
            member_indent = member_indent.or(Some(indent));
        }
    }

    /// Reads up to `limit` objects. `None` if more text is needed.
    fn objects(&self, mut at: usize, indent: usize, limit: usize) -> Option<Objects> {
        let (text, is_complete) = (self.text, self.at_eof || self.is_full);
        let mut objects = Objects { next: Some(b'{'), ..Objects::default() };
        let (mut scratch, mut key, mut path) = (Vec::new(), Vec::new(), Vec::new());
        while objects.next == Some(b'{') && !objects.outdents && objects.count < limit {
            let mut scanner = Scanner { text, at };
            if let Err(fault) = record(&mut scanner, &mut Discard, &mut None, &mut scratch, &mut key, &mut path) {
                return (is_complete || !fault.ended).then_some(objects);
            }
            let (next, next_indent) = next_token(text, scanner.at);
            if objects.count == 0 {
                objects.first_end = scanner.at;
            }
            objects.count += 1;
            (at, objects.end, objects.next) = (next, scanner.at, text.get(next).copied());
            objects.outdents = objects.next.is_some() && next_indent.is_some_and(|next| next < indent);
        }
        (is_complete || objects.next.is_some()).then_some(objects)
    }
}

/// The offset after the white space at `at`, and the indentation if that is on a new line.
fn next_token(text: &[u8], at: usize) -> (usize, Option<usize>) {
    let next = text.len() - text[at..].trim_ascii_start().len();
    (next, text[at..next].iter().rev().position(|c| *c == b'\n'))
}

#[derive(Default)]
struct Brackets {
    open: Vec<u8>,
    /// The last byte outside strings and white space.
    last: u8,
}

impl Brackets {
    fn read_line(&mut self, line: &[u8]) {
        let (mut bytes, mut in_string) = (line.iter().copied(), false);
        while let Some(byte) = bytes.next() {
            match (byte, self.open.last().copied()) {
                (b'"', _) => in_string = !in_string,
                (b'\\', _) if in_string => {
                    bytes.next();
                    continue;
                }
                _ if in_string || byte.is_ascii_whitespace() => continue,
                (b'[' | b'{', _) => self.open.push(byte),
                (b']', Some(b'[')) | (b'}', Some(b'{')) => self.open.truncate(self.open.len() - 1),
                _ => {}
            }
            self.last = byte;
        }
        // An unpaired quote must not hide the value that the line opens.
        match line.trim_ascii_end().last().copied() {
            Some(byte @ (b'[' | b'{')) if in_string => self.open.push(byte),
            Some(b':') if in_string && self.open.is_empty() => self.open.push(b'{'),
            _ => {}
        }
    }
}
