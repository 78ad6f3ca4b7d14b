//! One pass over a CSV file that decides the regional format of each column. Inference and loading both use it, so
//! they agree without sharing state.

use super::cells::{Cells, Count, Votes};
use crate::batch::{OnBadRow, RawColumn, RowReader as _};
use crate::csv::CsvReader;
use crate::error::{Error, Place, Result, Shown};
use crate::parse_options::Parsing;
use crate::{DateOrder, DecimalMark};

pub(crate) struct Profile {
    pub(crate) names: Vec<String>,
    pub(super) nameless: Vec<bool>,
    pub(super) columns: Vec<Cells>,
    file: String,
    delimiter: u8,
    parsing: Parsing,
    /// The readings that some column of the file proves.
    proven_marks: [bool; 2],
    proven_orders: [bool; 2],
}

impl Profile {
    pub(crate) fn scan(
        mut reader: CsvReader,
        file: &str,
        parsing: &Parsing,
        tick: &mut dyn FnMut(u64) -> Result<()>,
        on_bad_row: &mut OnBadRow<'_>,
    ) -> Result<Profile> {
        let mut columns: Vec<Cells> = reader.header().names.iter().map(|_| Cells::default()).collect();
        while let Some(batch) = reader.next_batch(on_bad_row)? {
            tick(batch.rows as u64)?;
            for (i, (raw, cells)) in batch.columns.iter().zip(&mut columns).enumerate() {
                if let RawColumn::Text(text) = raw {
                    cells.has_unquoted = reader.has_unquoted(i);
                    cells.add(text, &batch.lines);
                }
            }
        }
        let proven = |votes: fn(&Cells) -> &Votes| {
            let is_reliable =
                |cells: &Cells| !cells.is_text() || cells.values() > cells.texts.cells && cells.has_amounts;
            [0, 1]
                .map(|reading| columns.iter().any(|cells| is_reliable(cells) && votes(cells).winner() == Some(reading)))
        };
        Ok(Profile {
            names: reader.header().names.clone(),
            nameless: reader.header().nameless.clone(),
            file: file.to_owned(),
            delimiter: reader.delimiter(),
            parsing: parsing.clone(),
            proven_marks: proven(|cells| &cells.marks),
            proven_orders: proven(|cells| &cells.orders),
            columns,
        })
    }

    /// The decimal mark of a numeric column: the option, else its own values, else the other columns decide.
    pub(crate) fn decimal_mark(&self, column: usize) -> Result<DecimalMark> {
        use DecimalMark::{Comma, Point};
        if let Some(mark) = self.parsing.options.decimal_mark {
            return Ok(mark);
        }
        let Cells { marks, numbers, suggests_grouping, .. } = &self.columns[column];
        let has_comma = marks.ambiguous.example.contains(',');
        let mark = match (marks.winner(), self.proven_marks) {
            (Some(own), _) => [Point, Comma][own],
            _ if !marks.ambiguous.any() => Point,
            (_, [true, false]) => Point,
            // In a comma-separated file, "1,5" in another column may be a list, which proves nothing about a point.
            (_, [false, true]) if self.delimiter != b',' || has_comma => Comma,
            (_, [true, true]) if self.delimiter == b',' && !has_comma => Point,
            (_, [false, false]) if self.delimiter == b',' || !(has_comma || *suggests_grouping) => Point,
            _ => {
                let reason = "may have a decimal mark or a thousands separator; use --decimal-mark point or \
                              --decimal-mark comma";
                return Err(self.error(column, &marks.ambiguous, reason));
            }
        };
        // Semicolons are usual where the comma is the decimal mark.
        let is_doubtful = marks.ambiguous.any() && (mark == Comma || self.delimiter == b';' && !self.proven_marks[0]);
        if numbers.any() || is_doubtful {
            let example = if numbers.any() { &numbers.example } else { &marks.ambiguous.example };
            let name = if mark == Point { "point" } else { "comma" };
            self.note(column, &format!("has numbers such as {example}, read with --decimal-mark {name}"));
        }
        Ok(mark)
    }

    /// The order of day and month in a column of dates, decided like the decimal mark.
    pub(crate) fn date_order(&self, column: usize) -> Result<DateOrder> {
        use DateOrder::{DayFirst, MonthFirst};
        if let Some(order) = self.parsing.options.date_order {
            return Ok(order);
        }
        let cells = &self.columns[column];
        let reason = "fits more than one date format; use --date-order dmy or --date-order mdy, or --keep-text to make \
                      the column of a new table STRING";
        let order = match (cells.orders.winner(), self.proven_orders) {
            (Some(1), _) => MonthFirst,
            _ if cells.has_short_years => return Err(self.error(column, &cells.dates, reason)),
            (Some(_), _) => DayFirst,
            _ if !cells.orders.ambiguous.any() => return Ok(DayFirst),
            _ if !cells.has_undotted_dates => DayFirst,
            (_, [true, false]) => DayFirst,
            (_, [false, true]) => MonthFirst,
            _ => return Err(self.error(column, &cells.orders.ambiguous, reason)),
        };
        let name = if order == DayFirst { "dmy" } else { "mdy" };
        self.note(column, &format!("has dates such as {}, read with --date-order {name}", cells.dates.example));
        Ok(order)
    }

    /// The currency symbol that the numbers of a column may have.
    pub(crate) fn currency(&self, column: usize) -> Option<char> {
        self.columns[column].currency
    }

    /// Reports the markers that become NULL in a column that is not text.
    pub(crate) fn note_missing(&self, column: usize) {
        if let Count { cells: cells @ 1.., line, example } = &self.columns[column].missing {
            self.note(column, &format!("has markers such as {example} in line {line}, read as NULL ({cells} in all)"));
        }
    }

    pub(super) fn note_padding(&self, column: usize, cell: &[u8]) {
        if !self.parsing.options.trim {
            self.note(column, &format!("keeps the spaces around {} (--trim removes them)", Shown(cell)));
        }
    }

    pub(super) fn note(&self, column: usize, text: &str) {
        self.parsing.notes.add(format!("{}: column {} {text}", self.file, Shown(self.names[column].as_bytes())));
    }

    fn error(&self, column: usize, cells: &Count, reason: &str) -> Error {
        Error::data(
            Place::line(&self.file, cells.line).column(&self.names[column]),
            format!("{} {reason}", cells.example),
        )
    }
}
