//! Options that settle what detection cannot, and the notes that report what it decided.

use cluster_types::sync::lock;
use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::{Arc, Mutex};

/// How cells and rows are interpreted. [`crate::ReadOptions`] describes the syntax of the file.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ParseOptions {
    /// CSV: detected if absent.
    pub decimal_mark: Option<DecimalMark>,
    /// CSV: detected if absent.
    pub date_order: Option<DateOrder>,
    /// CSV: removes spaces around unquoted cells.
    pub trim: bool,
    /// CSV: skips rows in which every cell is empty.
    pub skip_empty_rows: bool,
    /// CSV: turns off the detection of titles, repeated headers and totals.
    pub keep_all_rows: bool,
    /// CSV: the user named the quote character, so quotes are never plain text.
    pub explicit_quote: bool,
    /// Inference: dates, formatted numbers and columns with markers such as `NA` are STRING.
    pub keep_text: bool,
    /// Inference: makes every column a dimension, because a schema lists metrics last.
    pub keep_column_order: bool,
    /// Loading: dictionaries and segments shrink with the memory of the job, on which they otherwise do not depend.
    pub fit_segments_to_memory: bool,
    /// Accepts numeric times outside 1971 to 2071.
    pub allow_any_time: bool,
    /// Accepts `007` in a numeric column.
    pub drop_leading_zeros: bool,
    /// A time column and the format that the input has for it, in Pinot's syntax.
    pub time_format: Option<(String, String)>,
}

impl ParseOptions {
    /// Reads record reader properties. Cells are trimmed by default, as in Pinot.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Self, String> {
        let flag = |key, default| property(properties, key).map(|value: Option<bool>| value.unwrap_or(default));
        Ok(Self {
            decimal_mark: property(properties, "decimalMark")?,
            date_order: property(properties, "dateOrder")?,
            trim: flag("ignoreSurroundingSpaces", true)?,
            skip_empty_rows: flag("skipEmptyRows", false)?,
            keep_all_rows: flag("keepAllRows", false)?,
            explicit_quote: properties.get("quoteCharacter").is_some_and(|quote| !quote.is_empty()),
            keep_text: flag("keepText", false)?,
            allow_any_time: flag("allowAnyTime", false)?,
            drop_leading_zeros: flag("dropLeadingZeros", false)?,
            time_format: properties.get("timeColumn").cloned().zip(properties.get("timeFormat").cloned()),
            ..Self::default()
        })
    }
}

pub(crate) fn property<T: FromStr<Err: std::fmt::Display>>(
    properties: &BTreeMap<String, String>,
    key: &str,
) -> Result<Option<T>, String> {
    let value = properties.get(key).filter(|value| !value.is_empty());
    value.map(|value| value.to_ascii_lowercase().parse().map_err(|e| format!("{key} `{value}`: {e}"))).transpose()
}

/// The character before a fraction. The other one separates thousands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecimalMark {
    Point,
    Comma,
}

impl FromStr for DecimalMark {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "." | "point" => Ok(Self::Point),
            "," | "comma" => Ok(Self::Comma),
            _ => Err("expected point or comma"),
        }
    }
}

/// How to read a date such as 01/02/2024.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DateOrder {
    DayFirst,
    MonthFirst,
}

impl FromStr for DateOrder {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "dmy" => Ok(Self::DayFirst),
            "mdy" => Ok(Self::MonthFirst),
            _ => Err("expected dmy or mdy"),
        }
    }
}

const NOTES_MAX: usize = 100;

/// Distinct messages for the user. Clones share one list.
#[derive(Debug, Clone, Default)]
pub(crate) struct Notes(Arc<Mutex<Vec<String>>>);

impl Notes {
    pub(crate) fn add(&self, note: String) {
        let mut notes = lock(&self.0);
        if notes.len() <= NOTES_MAX && !notes.contains(&note) {
            let is_full = notes.len() == NOTES_MAX;
            notes.push(if is_full { format!("only the first {NOTES_MAX} notes are shown") } else { note });
        }
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.0))
    }
}

/// What the readers of one load share.
#[derive(Debug, Clone, Default)]
pub(crate) struct Parsing {
    pub(crate) options: ParseOptions,
    pub(crate) notes: Notes,
    pub(crate) pinot: crate::pinot::Settings,
}
