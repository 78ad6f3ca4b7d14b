//! What separates the cells of a file, where nobody says it.

use super::sample::{self, Row};
use super::scan::Dialect;

pub(super) const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];

/// Finds the delimiter: `own`, which the file's name promises, unless the first records have the same number of cells, and
/// more than one, by another and not by it. An error has both of two that would do.
pub(super) fn find(bytes: &[u8], eof: bool, own: Dialect, comment: Option<u8>) -> Result<u8, [u8; 2]> {
    let others = DELIMITERS.into_iter().filter(|other| *other != own.delimiter);
    let all = std::iter::once(own.delimiter).chain(others);
    let is_table = |dialect| is_table(&sample::rows(bytes, eof, dialect, comment));
    let mut fits: Vec<u8> = all.filter(|d| is_table(Dialect { delimiter: *d, ..own })).collect();
    if fits.is_empty() {
        fits.extend(b"\t|".iter().filter(|d| is_table(Dialect { delimiter: **d, ..own.unquoted() })));
    }
    // A ragged row is an error of that row, and no reason for another delimiter.
    let is_ragged_table = |delimiter: &u8| {
        let rows = sample::rows(bytes, eof, Dialect { delimiter: *delimiter, ..own }, comment);
        // The header speaks only for the delimiter that the name promises.
        let evidence = rows.get(usize::from(*delimiter != own.delimiter)..).unwrap_or_default();
        2 * evidence.iter().filter(|row| fits_header(row, &rows[0])).count() > evidence.len()
    };
    // Files of all kinds are called CSV, so only other names are a promise.
    if own.delimiter != b',' && !fits.contains(&own.delimiter) && is_ragged_table(&own.delimiter) {
        return Ok(own.delimiter);
    }
    match fits.as_slice() {
        [] => Ok(std::iter::once(own.delimiter).chain(DELIMITERS).find(is_ragged_table).unwrap_or(own.delimiter)),
        [one] => Ok(*one),
        [one, other, ..] => Err([*one, *other]),
    }
}

fn is_table(rows: &[Row]) -> bool {
    let Some(header) = rows.first() else { return false };
    rows.iter().all(|row| fits_header(row, header))
}

fn fits_header(row: &Row, header: &Row) -> bool {
    let width = header.cells.len();
    !row.is_malformed && width > 1 && row.cells.len() >= header.used().max(2) && row.used() <= width
}

/// The delimiter that Excel's first line names, `sep=;`, and the length of that line.
pub(super) fn named(bytes: &[u8]) -> Option<(u8, usize)> {
    let (head, rest) = bytes.split_at_checked(5)?;
    let end = if rest.starts_with(b"\r\n") { 2 } else { 1 };
    (head[..4].eq_ignore_ascii_case(b"sep=") && matches!(rest.first(), Some(b'\r' | b'\n')))
        .then_some((head[4], 5 + end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_every_record_agrees_on() {
        for (text, own, want) in [
            ("a,b\n1,2\n", b',', Ok(b',')),
            ("a;b\n1,5;2\n", b',', Ok(b';')),
            ("a;b\r\n\"x;y\";\"1,5\"\r\n\r\n", b',', Ok(b';')),
            ("a\tb\n1\t2\n", b',', Ok(b'\t')),
            ("a,b\n1,2\n", b'\t', Ok(b',')),
            ("a|b|c\n1|2|3\n", b',', Ok(b'|')),
            ("a,b\n1;2,3\n", b',', Ok(b',')),
            ("a,b\n1\n", b',', Ok(b',')),
            ("note\nx; y\n", b',', Ok(b',')),
            ("\"a;b\",c\n\"1;2\",3\n", b',', Ok(b',')),
            ("a\tb, c\n1\tx, y\n2\tx, y\tz\n", b'\t', Ok(b'\t')),
            ("a;b;c\n1;x;3\n2;y\n3;z;5\n", b',', Ok(b';')),
            ("name;price, EUR\nx;1,5\n", b',', Err([b',', b';'])),
        ] {
            assert_eq!(find(text.as_bytes(), true, own.into(), None), want, "{text:?}");
        }
        assert_eq!(named(b"sep=;\r\na;b"), Some((b';', 7)));
        assert_eq!(named(b"SEP=|\na|b"), Some((b'|', 6)));
        assert_eq!(named(b"sep=x,b\n"), None);
    }
}
