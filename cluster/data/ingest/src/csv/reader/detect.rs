//! Applies the detection of titles, stray quotes, repeated headers and totals while a file is read.

use super::{CsvReader, Record};
use crate::batch::{ReadOptions, TextColumn};
use crate::csv::delimiter::DELIMITERS;
use crate::csv::layout::find_title;
use crate::csv::sample::{self, Row};
use crate::csv::scan::{Dialect, Field};
use crate::csv::totals::{Total, find_subtotal, find_total};
use crate::error::{Error, Place, Result};
use crate::locale::is_value;
use crate::number::trim;

/// Counts rows of one kind.
#[derive(Default)]
pub(super) struct Tally {
    rows: u64,
    first_line: u64,
}

impl Tally {
    fn add(&mut self, line: u64) {
        if self.rows == 0 {
            self.first_line = line;
        }
        self.rows += 1;
    }
}

impl CsvReader {
    fn note(&self, text: &str) {
        self.wanted.parsing.notes.add(format!("{}: {text}", self.window.name()));
    }

    pub(super) fn sample(&self, dialect: Dialect) -> Vec<Row> {
        sample::rows(self.window.bytes(), self.window.at_eof(), dialect, self.comment)
    }

    /// Skips the lines above the header. With `any_delimiter`, the title may have hidden the real delimiter.
    pub(super) fn skip_title(&mut self, options: &ReadOptions, any_delimiter: bool) -> Result<()> {
        if options.header.is_some() || self.wanted.parsing.options.keep_all_rows {
            return Ok(());
        }
        let own = self.sample(self.dialect);
        let Some(first) = own.first() else { return Ok(()) };
        let is_known = |cell: &Vec<u8>| self.wanted.names().iter().any(|n| n.as_bytes().eq_ignore_ascii_case(cell));
        // A lone known name may still be a title, such as "Sales" above a column of that name.
        let is_header = first.filled() > 1 || self.wanted.names().len() == 1;
        if is_header && first.filled() > 0 && first.cells.iter().all(|cell| cell.is_empty() || is_known(cell)) {
            return Ok(());
        }
        let is_table = own.iter().all(|row| row.cells.len() > 1);
        let others = DELIMITERS.into_iter().filter(|d| any_delimiter && !is_table && *d != self.dialect.delimiter);
        let others =
            others.map(|delimiter| (delimiter, find_title(&self.sample(Dialect { delimiter, ..self.dialect }))));
        let all = std::iter::once((self.dialect.delimiter, find_title(&own))).chain(others);
        let titles = all.filter_map(|(delimiter, title)| Some((delimiter, title?)));
        let best =
            titles.filter(|(_, title)| title.lines > first.lines_above).min_by_key(|(_, title)| !title.is_certain);
        let Some((delimiter, title)) = best else { return Ok(()) };
        let header = self.window.line + title.lines;
        if !title.is_certain {
            let reason = format!(
                "this line looks like a title and line {header} like the header; skip the title with --skip-lines {}, \
                 or use this line as the header with --keep-all-rows",
                header - 1
            );
            return Err(Error::data(Place::line(self.window.name(), self.window.line + first.lines_above), reason));
        }
        self.note(&format!("the header is in line {header}; skipped the lines above it (--keep-all-rows reads them)"));
        self.dialect.delimiter = delimiter;
        self.skip_lines(title.lines)
    }

    /// Many programs write tab- and pipe-separated files without any quoting.
    pub(super) fn may_be_unquoted(&self) -> bool {
        matches!(self.dialect.delimiter, b'\t' | b'|') && !self.wanted.parsing.options.explicit_quote
    }

    /// Called at the first quoted cell. Turns quoting off if the next rows form a table only without it.
    pub(super) fn decide_quoting(&mut self) {
        self.quoting_undecided = false;
        let (bytes, quoted) = (self.window.bytes(), self.sample(self.dialect));
        let width = self.header.names.len();
        let broken =
            quoted.iter().filter(|row| row.has_quotes && (row.is_malformed || row.cells.len() < width)).count();
        // One damaged row among many well-quoted ones is an error in a quoted file.
        let is_common = broken * 4 >= quoted.iter().filter(|row| row.has_quotes).count().max(1);
        let has_escapes = memchr::memmem::find(bytes, &[b'\\', self.dialect.quote]).is_some();
        let is_table = || self.sample(self.dialect.unquoted()).iter().all(|row| row.cells.len() == width);
        if is_common && !has_escapes && is_table() {
            self.note(&format!("quotes are read as plain text, first in line {}", self.window.line));
            self.dialect = self.dialect.unquoted();
        }
    }

    /// An error if a quoted cell spans lines that would each be a complete row.
    pub(super) fn check_joined_rows(&self, record: &Record) -> Option<String> {
        let bytes = &self.window.bytes()[..record.len];
        let newline = self.line_end_byte();
        if record.newlines <= u64::from(bytes.last() == Some(&newline)) || self.wanted.parsing.options.explicit_quote {
            return None;
        }
        let width = self.header.names.len();
        let lines = || bytes.split(|c| *c == newline).filter(|line| !matches!(line, [] | [b'\r']));
        let is_row = |line: &[u8]| memchr::memchr_iter(self.dialect.delimiter, line).count() + 1 == width;
        if width == 1 || !self.fields.iter().any(|field| field.quoted) || !lines().all(is_row) {
            return None;
        }
        let reason = "a quote joins lines that each look like a row; use --quote none if quotes are plain text, or \
                      --quote '\"' if the cell spans lines";
        if self.may_be_unquoted() {
            return Some(reason.to_owned());
        }
        // Commas are common inside quoted text, so this is valid far more often than not.
        if lines().all(|line| line[0].is_ascii_digit()) && !self.noted_joined_rows.replace(true) {
            self.note(&format!("line {}: {reason}", self.window.line));
        }
        None
    }

    /// Whether the current record is skipped as a repeated header or an empty row.
    #[inline]
    pub(super) fn skips(&mut self, record: &Record) -> bool {
        let (bytes, names, options) = (self.window.bytes(), &self.header.names, &self.wanted.parsing.options);
        if self.fields.iter().all(|field| field.start == field.end && !field.quoted) {
            if names.len() > 1 && !options.skip_empty_rows {
                self.empty_rows.add(self.window.line);
            }
            return options.skip_empty_rows;
        }
        // The end of a Markdown code fence; its start is skipped as a title.
        if self.fields.len() < self.named_width && bytes[..record.len].trim_ascii() == b"```" {
            return true;
        }
        let is_name = |(column, field): (usize, &Field)| {
            let name = names.get(column).filter(|_| !self.header.nameless[column]).map_or("", |name| name.as_str());
            trim(&bytes[field.start..field.end]).eq_ignore_ascii_case(name.as_bytes())
        };
        let repeats = self.fields.iter().enumerate().all(is_name)
            && self.fields.len() >= self.named_width
            && record.problem.is_none()
            && !options.keep_all_rows
            && !self.fields.iter().all(|field| field.start == field.end || is_value(&bytes[field.start..field.end]))
            // In a single column of text, the column's name is an ordinary value.
            && (names.len() > 1 || bytes[record.len..].split(u8::is_ascii_control).next().is_some_and(is_value));
        if repeats {
            self.repeated_headers.add(self.window.line);
        }
        repeats
    }

    /// Removes a totals row from the last batch and reports the unusual rows of the file.
    pub(super) fn finish(&mut self, columns: &mut [Option<TextColumn>], lines: &mut Vec<u64>) {
        if let Tally { rows: rows @ 1.., first_line } = std::mem::take(&mut self.empty_rows) {
            let have = if rows == 1 { "row has" } else { "rows have" };
            self.note(&format!(
                "{rows} {have} no value at all, the first in line {first_line} (--skip-empty-rows skips such rows)"
            ));
        }
        if let Tally { rows: rows @ 1.., first_line } = std::mem::take(&mut self.repeated_headers) {
            self.note(&format!(
                "skipped repeated headers: {rows}, the first in line {first_line} (--keep-all-rows loads them)"
            ));
        }
        let in_file_order: Vec<_> = self.targets.iter().filter_map(|target| columns[(*target)?].as_ref()).collect();
        let last = (0..lines.len()).rfind(|row| in_file_order.iter().any(|column| !column.cell(*row).1.is_empty()));
        let Some(last) = last.filter(|_| !self.wanted.parsing.options.keep_all_rows) else { return };
        match find_total(&in_file_order, last + 1) {
            Some(Total::Certain(row)) => {
                let (line, below) = (lines[row], if row < last { " and the notes below" } else { "" });
                self.note(&format!("skipped the totals in line {line}{below} (--keep-all-rows loads them)"));
                lines.truncate(row);
                columns.iter_mut().flatten().for_each(|column| column.truncate(lines.len()));
            }
            Some(Total::Possible(row)) => {
                self.note(&format!("line {} may hold totals, but is loaded as a row", lines[row]));
            }
            None => {}
        }
    }

    /// Looks for subtotals at the start of the first batch.
    pub(super) fn note_subtotals(&self, columns: &[Option<TextColumn>], lines: &[u64]) {
        const ROWS_MAX: usize = 1_000;
        let in_file_order: Vec<_> = self.targets.iter().filter_map(|target| columns[(*target)?].as_ref()).collect();
        if !self.wanted.parsing.options.keep_all_rows
            && let Some(row) = find_subtotal(&in_file_order, lines.len().saturating_sub(1).min(ROWS_MAX))
        {
            self.note(&format!(
                "line {} looks like a subtotal, but is loaded as a row; remove subtotals, or sums count them twice",
                lines[row]
            ));
        }
    }
}
