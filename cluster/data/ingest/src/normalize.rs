//! Rewrites the regional formats of a CSV file for the typed columns of a table.
//!
//! The file is profiled only once a batch needs it, so a clean file is read once.

use std::sync::Arc;

use segfmt::DataType;
use shard_plan::datetime::format_timestamp;

use crate::batch::{Batch, CellKind, RawColumn, TextColumn};
use crate::convert::Target;
use crate::convert::suspect::is_numeric;
use crate::csv::CsvReader;
use crate::error::{Error, Place, Result};
use crate::infer::Profile;
use crate::locale::{Date, has_ambiguous_point, is_missing, plain_number, suggest_grouping};
use crate::read::Opening;
use crate::time_format::TimeConversion;
use crate::{Cancel, DateOrder, DecimalMark, Format};

enum Rule {
    Number(DecimalMark, Option<char>),
    Date(DateOrder),
    /// Only markers for missing values are rewritten.
    Markers,
}

pub(crate) struct Normalizer<'a> {
    opening: &'a Opening<'a>,
    targets: &'a [Target],
    times: &'a [Option<TimeConversion>],
    /// The delimiter of a CSV file that has not been profiled yet.
    unprofiled: Option<u8>,
    rules: Vec<(usize, Rule)>,
    /// For each column, the first row of the batch in which all its fractions were like `1.200`.
    ambiguous_from: Vec<Option<u64>>,
}

impl<'a> Normalizer<'a> {
    pub(crate) fn new(opening: &'a Opening<'a>, targets: &'a [Target], times: &'a [Option<TimeConversion>]) -> Self {
        let unprofiled = match opening.source.format {
            Format::PINOT => None,
            Format::Csv { delimiter } => Some(delimiter),
            _ => None,
        };
        Self { opening, targets, times, unprofiled, rules: Vec::new(), ambiguous_from: vec![None; targets.len()] }
    }

    /// Whether the batch can be tried as it is. `1.200` cannot if commas nearby may be decimal marks.
    pub(crate) fn assumes_plain(&mut self, batch: &Batch) -> bool {
        if self.unprofiled.is_none() || self.opening.wanted.parsing.options.decimal_mark == Some(DecimalMark::Comma) {
            return false;
        }
        let texts = || {
            batch.columns.iter().enumerate().filter_map(|(i, column)| match column {
                RawColumn::Text(text) => Some((i, text)),
                _ => None,
            })
        };
        for (i, text) in texts().filter(|(i, _)| is_numeric(self.targets[*i].data_type)) {
            if self.ambiguous_from[i].is_none()
                && memchr::memchr(b'.', &text.data).is_some()
                && text.cells().all(|cell| has_ambiguous_point(cell) || !cell.contains(&b'.'))
            {
                self.ambiguous_from[i] = Some(batch.first_row);
                if matches!(self.targets[i].data_type, DataType::Int | DataType::Long) || suggest_grouping(text.cells())
                {
                    return false;
                }
            }
        }
        let has_decimal_comma = |text: &TextColumn| {
            let first = memchr::memchr(b',', &text.data).and_then(|_| text.cells().find(|cell| cell.contains(&b',')));
            first.is_some_and(|cell| plain_number(cell, DecimalMark::Comma, &mut Vec::new()).is_some())
        };
        self.ambiguous_from.iter().all(Option::is_none) || !texts().any(|(_, text)| has_decimal_comma(text))
    }

    pub(crate) fn apply(&mut self, batch: &mut Batch, cancel: &Cancel) -> Result<()> {
        if let Some(delimiter) = self.unprofiled.take() {
            self.profile(delimiter, batch.first_row, cancel)?;
        }
        for (column, rule) in &self.rules {
            if let RawColumn::Text(text) = &mut batch.columns[*column] {
                *text = rule.rewrite(text);
            }
        }
        Ok(())
    }

    fn profile(&mut self, delimiter: u8, rows_stored: u64, cancel: &Cancel) -> Result<()> {
        let Opening { source, options, wanted, .. } = self.opening;
        let reader = CsvReader::open_all(source.open(&Arc::default())?, delimiter, options, wanted)?;
        // The load itself reports the bad rows.
        let profile = Profile::scan(reader, &source.name, &wanted.parsing, &mut |_| cancel.check(), &mut |_| Ok(()))?;
        let wanted = wanted.as_written(&profile.names);
        for (in_file, name) in profile.names.iter().enumerate() {
            let Some(&column) = wanted.index.get(name) else { continue };
            let rule = match self.targets[column].data_type {
                _ if self.targets[column].multi_value => continue,
                DataType::String | DataType::Json | DataType::Bytes => continue,
                _ if self.times[column].as_ref().is_some_and(TimeConversion::has_input_format) => Rule::Markers,
                DataType::Boolean => Rule::Markers,
                DataType::Timestamp => Rule::Date(profile.date_order(in_file)?),
                _ => Rule::Number(profile.decimal_mark(in_file)?, profile.currency(in_file)),
            };
            let is_too_late = self.ambiguous_from[column].is_some_and(|row| row < rows_stored);
            if is_too_late && matches!(rule, Rule::Number(DecimalMark::Comma, _)) {
                let reason = "its points may separate thousands, because decimal commas appear late in the file; use \
                              --decimal-mark comma or --decimal-mark point";
                return Err(Error::data(Place::file(&source.name).column(name), reason));
            }
            profile.note_missing(in_file);
            self.rules.push((column, rule));
        }
        Ok(())
    }
}

impl Rule {
    /// Cells that do not fit stay as they are, for typing to report.
    fn rewrite(&self, text: &TextColumn) -> TextColumn {
        let mut rewritten = TextColumn { from_json: text.from_json, ..TextColumn::default() };
        let mut plain = Vec::new();
        for (kind, cell) in text.kinds.iter().zip(text.cells()) {
            let fits = match self {
                Rule::Number(..) if cell.iter().all(u8::is_ascii_digit) => false,
                Rule::Number(mark, currency) => plain_number(cell, *mark, &mut plain)
                    .is_some_and(|style| style.currency.is_none() || style.currency == *currency),
                Rule::Date(_) if crate::timestamp::millis(cell).is_some() => false,
                Rule::Date(order) => {
                    let millis = Date::parse(cell).and_then(|date| date.millis(*order));
                    plain = millis.map(format_timestamp).unwrap_or_default().into_bytes();
                    millis.is_some()
                }
                Rule::Markers => false,
            };
            if fits {
                rewritten.push(*kind, &plain);
            } else if !cell.first().is_some_and(u8::is_ascii_digit) && is_missing(cell) {
                rewritten.push(CellKind::Null, b"");
            } else {
                rewritten.push(*kind, cell);
            }
        }
        rewritten
    }
}
