//! The first records of a file, parsed on trial with one dialect.

use super::scan::{Dialect, LineEnd, Scan, scan};
use crate::number::trim;

const RECORDS_MAX: usize = 200;

pub(super) struct Row {
    /// Unquoted and trimmed.
    pub(super) cells: Vec<Vec<u8>>,
    pub(super) lines_above: u64,
    pub(super) is_malformed: bool,
    pub(super) has_quotes: bool,
    /// A space follows each delimiter, as in prose.
    pub(super) has_spaces: bool,
}

impl Row {
    pub(super) fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }

    /// The width without trailing empty cells.
    pub(super) fn used(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1)
    }
}

/// Skips blank lines and comments.
pub(super) fn rows(mut bytes: &[u8], eof: bool, dialect: Dialect, comment: Option<u8>) -> Vec<Row> {
    let (mut rows, mut fields, mut scratch) = (Vec::new(), Vec::new(), Vec::new());
    let (mut line_end, mut lines_above) = (LineEnd::Unknown, 0);
    while rows.len() < RECORDS_MAX && !bytes.is_empty() {
        let is_comment = bytes.first() == comment.as_ref();
        let dialect = if is_comment { dialect.unquoted() } else { dialect };
        let Scan::Record { len, problem } = scan(bytes, eof, dialect, &mut line_end, &mut fields) else { break };
        let row = Row {
            cells: fields.iter().map(|field| trim(field.bytes(bytes, dialect, &mut scratch)).to_vec()).collect(),
            lines_above,
            is_malformed: problem.is_some(),
            has_quotes: fields.iter().any(|field| field.quoted),
            has_spaces: super::header::has_spaces(bytes, &fields),
        };
        if !is_comment && (row.cells.len() > 1 || row.filled() > 0) {
            rows.push(row);
        }
        let newline = if line_end == LineEnd::Cr { b'\r' } else { b'\n' };
        lines_above += memchr::memchr_iter(newline, &bytes[..len]).count() as u64;
        bytes = &bytes[len..];
    }
    rows
}
