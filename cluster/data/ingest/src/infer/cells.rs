//! Statistics of one CSV column: which types and regional formats its cells fit.

use super::Seen;
use crate::batch::{CellKind, TextColumn};
use crate::error::Shown;
use crate::locale::{Date, has_ambiguous_point, is_missing, is_value, plain_number, suggest_grouping};
use crate::number::{Look, double, look};
use crate::{DateOrder, DecimalMark};

/// This many strings among numbers may be mistakes; more make an ordinary text column.
pub(super) const STRAY_TEXTS_MAX: u64 = 3;

/// Cells that are kept to compare the header with.
const SAMPLES_MAX: usize = 20;
const SAMPLE_BYTES_MAX: usize = 100;

/// Counts the cells of one kind and remembers the first.
#[derive(Default)]
pub(super) struct Count {
    pub(super) cells: u64,
    pub(super) line: u64,
    pub(super) example: String,
}

impl Count {
    #[inline]
    fn add(&mut self, cell: &[u8], line: u64) {
        if self.cells == 0 {
            (self.line, self.example) = (line, Shown(cell).to_string());
        }
        self.cells += 1;
    }

    pub(super) fn any(&self) -> bool {
        self.cells > 0
    }
}

/// Evidence for one of two readings, indexed by [`DecimalMark`] or [`DateOrder`].
#[derive(Default)]
pub(super) struct Votes {
    /// Cells that fit only one reading.
    pub(super) only: [Count; 2],
    /// Cells that fit both, with different values.
    pub(super) ambiguous: Count,
}

impl Votes {
    fn add<T: PartialEq>(&mut self, readings: [Option<T>; 2], cell: &[u8], line: u64) {
        match readings {
            [Some(_), None] => self.only[0].add(cell, line),
            [None, Some(_)] => self.only[1].add(cell, line),
            [one, other] if one != other => self.ambiguous.add(cell, line),
            _ => {}
        }
    }

    pub(super) fn is_mixed(&self) -> bool {
        self.only.iter().all(Count::any)
    }

    pub(super) fn winner(&self) -> Option<usize> {
        self.only.iter().any(Count::any).then_some(usize::from(self.only[1].cells > self.only[0].cells))
    }
}

#[derive(Default)]
pub(super) struct Cells {
    /// The kinds of the cells in plain formats.
    pub(super) plain: Seen,
    pub(super) plain_cells: u64,
    /// The kinds of the formatted numbers under each decimal mark.
    pub(super) formatted: [Seen; 2],
    pub(super) numbers: Count,
    pub(super) dates: Count,
    pub(super) missing: Count,
    pub(super) texts: Count,
    pub(super) marks: Votes,
    pub(super) orders: Votes,
    pub(super) currency: Option<char>,
    /// Some formatted number cannot be a code.
    pub(super) has_amounts: bool,
    pub(super) suggests_grouping: bool,
    pub(super) has_leading_zeros: bool,
    pub(super) has_undotted_dates: bool,
    pub(super) has_short_years: bool,
    /// A date in a regional format has a time of day.
    pub(super) has_times: bool,
    pub(super) samples: Vec<Vec<u8>>,
    /// The line of the first cell that is not empty.
    pub(super) first_line: u64,
    /// Some cell is not quoted.
    pub(super) has_unquoted: bool,
    /// While all cells are quoted: a bit for each length of a fraction, and whether one is padded with a zero.
    fraction_lengths: u64,
    has_padded_fraction: bool,
    scratch: [Vec<u8>; 2],
}

impl Cells {
    pub(super) fn add(&mut self, column: &TextColumn, lines: &[u64]) {
        let cells = || column.cells().zip(lines.iter().copied()).filter(|(cell, _)| !cell.is_empty());
        for (cell, line) in cells().take(SAMPLES_MAX - self.samples.len()) {
            if self.samples.is_empty() {
                self.first_line = line;
            }
            self.samples.push(cell.get(..SAMPLE_BYTES_MAX).map_or(cell, <[u8]>::trim_ascii_end).to_vec());
        }
        if self.is_plainly_text() {
            return;
        }
        for (cell, line) in cells() {
            let mut kind = Seen::default();
            if kind.csv_cell(CellKind::Text, cell) {
                self.add_other(cell, line);
                if self.is_plainly_text() {
                    return;
                }
                continue;
            }
            self.plain = self.plain.and(kind);
            self.plain_cells += 1;
            if kind.has_fractions() {
                self.add_fraction(cell, line);
            }
        }
        if self.marks.ambiguous.any() && self.marks.winner().is_none() {
            self.suggests_grouping |= suggest_grouping(column.cells());
        }
    }

    /// No later cell can matter. A few bad values do not end the scan, since their rows may be rejected.
    fn is_plainly_text(&self) -> bool {
        self.texts.cells > STRAY_TEXTS_MAX && self.texts.cells > self.numbers.cells + self.dates.cells
    }

    #[inline]
    fn add_fraction(&mut self, cell: &[u8], line: u64) {
        if self.marks.only[0].any() {
            self.marks.only[0].cells += 1;
        } else if has_ambiguous_point(cell) {
            self.marks.ambiguous.add(cell, line);
        } else if cell.contains(&b'.') {
            self.marks.only[0].add(cell, line);
        } else {
            self.formatted[1].csv_cell(CellKind::Text, cell);
        }
        if !self.has_unquoted {
            let digits = cell.iter().rev().take_while(|c| c.is_ascii_digit()).count();
            self.fraction_lengths |= 1 << digits.min(63);
            self.has_padded_fraction |= digits > 1 && cell.ends_with(b"0") && cell[cell.len() - digits - 1] == b'.';
        }
    }

    #[cold]
    fn add_other(&mut self, cell: &[u8], line: u64) {
        if is_missing(cell) {
            return self.missing.add(cell, line);
        }
        let styles =
            [DecimalMark::Point, DecimalMark::Comma].map(|m| plain_number(cell, m, &mut self.scratch[m as usize]));
        if let Some(style) = styles.iter().flatten().next()
            && style.currency.is_none_or(|symbol| *self.currency.get_or_insert(symbol) == symbol)
        {
            let readings = [0, 1].map(|mark| styles[mark].as_ref().map(|_| self.scratch[mark].as_slice()));
            for (seen, plain) in self.formatted.iter_mut().zip(readings) {
                seen.csv_cell(CellKind::Text, plain.unwrap_or_default());
            }
            self.marks.add(readings, cell, line);
            self.has_amounts |= !style.may_be_code;
            self.numbers.add(cell, line);
        } else if let Some(date) = Date::parse(cell) {
            self.orders.add([DateOrder::DayFirst, DateOrder::MonthFirst].map(|order| date.millis(order)), cell, line);
            self.has_undotted_dates |= !date.dotted;
            self.has_short_years |= date.short_year;
            self.has_times |= date.has_time;
            self.dates.add(cell, line);
        } else {
            self.has_leading_zeros |= look(cell) == Look::Code;
            self.texts.add(cell, line);
        }
    }

    pub(super) fn values(&self) -> u64 {
        self.plain_cells + self.numbers.cells + self.dates.cells
    }

    /// Whether the column holds anything but values of one kind and format.
    pub(super) fn is_text(&self) -> bool {
        self.texts.any()
            || self.marks.is_mixed()
            || self.orders.is_mixed()
            || (self.numbers.any() && (self.dates.any() || (!self.has_amounts && self.plain_cells == 0)))
            || (self.dates.any() && self.plain_cells > 0 && !self.plain.time_like())
            || (self.missing.any() && self.values() == 0)
    }

    /// Whether the first cells are all numbers in this range.
    pub(super) fn are_within(&self, range: std::ops::RangeInclusive<f64>) -> bool {
        !self.samples.is_empty() && self.samples.iter().all(|cell| double(cell).is_some_and(|v| range.contains(&v)))
    }

    /// Quoted cells such as "1.1" and "1.10": no number format pads some values and not others.
    pub(super) fn are_versions(&self) -> bool {
        !self.has_unquoted && self.has_padded_fraction && self.fraction_lengths.count_ones() > 1
    }

    /// Cells such as "1234e56". A program that writes numbers puts one digit before the exponent.
    pub(super) fn are_quoted_codes(&self, others_are_unquoted: bool) -> bool {
        let is_long = |cell: &Vec<u8>| look(cell) == Look::BareExponent && cell.get(1).is_some_and(u8::is_ascii_digit);
        !self.has_unquoted && self.plain.may_be_codes() && (others_are_unquoted || self.samples.iter().any(is_long))
    }

    /// Whether `name` looks like the cells below it; `None` for free text, which any name resembles.
    pub(super) fn resembles(&self, name: &[u8]) -> Option<bool> {
        let samples = || self.samples.iter().filter(|cell| !is_missing(cell));
        samples().next()?;
        let kinds: [fn(&[u8]) -> bool; 4] = [
            is_value,
            |cell| cell.eq_ignore_ascii_case(b"true") || cell.eq_ignore_ascii_case(b"false"),
            |cell| cell.contains(&b'@') && cell.contains(&b'.'),
            |cell| cell.iter().filter(|c| c.is_ascii_digit()).count() >= cell.len().div_ceil(2).max(3),
        ];
        let is_special = |cell: &[u8]| look(cell) == Look::Special;
        let kind = kinds.into_iter().find(|kind| samples().all(|cell| kind(cell) || is_special(cell)))?;
        (!is_missing(name)).then(|| kind(name))
    }
}
