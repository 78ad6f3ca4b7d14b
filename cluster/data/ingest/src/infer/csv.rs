//! The columns of a CSV, and what in it is likely not meant.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use segfmt::DataType;

use super::cells::{Cells, Count, STRAY_TEXTS_MAX};
use super::{InferOptions, Inferred, Profile, Seen};
use crate::DecimalMark;
use crate::batch::{OnBadRow, Wanted};
use crate::csv::CsvReader;
use crate::error::{Error, Place, Result, Shown};
use crate::locale::is_value;
use crate::number::{int, trim};
use crate::parse_options::Parsing;
use crate::source::Source;

/// Cells of a first line that a message shows, at most.
const VALUES_SHOWN: usize = 5;

pub(super) fn infer(
    source: &Source,
    delimiter: u8,
    options: &InferOptions,
    consumed: &Arc<AtomicU64>,
    tick: &mut dyn FnMut(u64) -> Result<()>,
    on_bad_row: &mut OnBadRow<'_>,
    parsing: &Parsing,
) -> Result<Vec<Inferred>> {
    let known = Wanted::new(Vec::new(), true).with(parsing);
    let reader = CsvReader::open_all(source.open(consumed)?, delimiter, &options.read, &known)?;
    let profile = Profile::scan(reader, &source.name, parsing, tick, on_bad_row)?;
    let Profile { names, nameless, columns, .. } = &profile;
    if options.read.header.is_none() && is_row(names, nameless, columns) {
        let values = names.iter().take(VALUES_SHOWN).map(|name| Shown(name.as_bytes()).to_string());
        let reason = format!(
            "its first line has values ({}) where the names of the columns should be; say the names with --header \
             NAME,..., or, if these are the names, say the columns with --schema",
            values.collect::<Vec<_>>().join(", ")
        );
        return Err(Error::file(&source.name, reason));
    }
    if let Some(line) = second_header(columns).filter(|_| !parsing.options.keep_text && !parsing.options.keep_all_rows)
    {
        let reason = format!(
            "this line has only text above columns of numbers or dates; use --skip-lines {} if it is the header, \
             --skip-lines {line} --header NAME,... if it holds units, or --keep-all-rows if it is data",
            line - 1
        );
        return Err(Error::data(Place::line(&source.name, line), reason));
    }
    if let Some(line) =
        other_header(names, columns).filter(|_| !parsing.options.keep_text && !parsing.options.keep_all_rows)
    {
        let reason = "this line looks like a header with other columns or another order; load the parts as separate files, \
                      or use --keep-all-rows if it is data";
        return Err(Error::data(Place::line(&source.name, line), reason));
    }
    // What spreadsheets leave behind the last column is none.
    let there = (0..names.len()).filter(|i| !nameless[*i] || !columns[*i].samples.is_empty());
    let inferred = there.map(|i| {
        let has_format = options.time_format.is_some() && options.time_column.as_ref() == Some(&names[i]);
        let keep_text = parsing.options.keep_text || (has_format && columns[i].dates.any());
        Ok(Inferred::seen(&names[i], &kinds(&profile, i, keep_text)?, false))
    });
    inferred.collect()
}

/// The kinds of a column's values once they are in plain formats.
fn kinds(profile: &Profile, column: usize, keep_text: bool) -> Result<Seen> {
    let (cells, text) = (&profile.columns[column], Seen::of_type(DataType::String));
    if cells.is_text() {
        if let Some(padded) = cells.samples.iter().find(|cell| cells.has_unquoted && trim(cell).len() < cell.len()) {
            profile.note_padding(column, padded);
        }
        if let Some(reason) = why_text(cells) {
            profile.note(column, &format!("is text because {reason}"));
        }
        return Ok(text);
    }
    let others_are_unquoted = profile.columns.iter().any(|other| other.has_unquoted);
    if cells.are_quoted_codes(others_are_unquoted) {
        profile.note(
            column,
            &format!("is text because its quoted values look like codes, such as {}", Shown(&cells.samples[0])),
        );
        return Ok(text);
    }
    if cells.are_versions() && others_are_unquoted {
        profile.note(column, "is text because its quoted values look like versions, such as 1.1 and 1.10");
        return Ok(text);
    }
    let name = profile.names[column].to_lowercase();
    let is_date_name =
        name.split(|c: char| !c.is_alphabetic()).any(|word| matches!(word, "date" | "day" | "time" | "at" | "on"));
    if is_date_name && cells.are_within(30_000.0..=60_000.0) {
        profile.note(
            column,
            "is numeric, but may hold spreadsheet date serials; if so, format them as dates before saving",
        );
    }
    if keep_text {
        return Ok(if cells.numbers.any() || cells.dates.any() || cells.missing.any() { text } else { cells.plain });
    }
    let seen = if cells.dates.any() {
        profile.date_order(column)?;
        cells.plain.and(if cells.has_times { Seen::of_type(DataType::Timestamp) } else { Seen::DATES })
    } else {
        match profile.decimal_mark(column)? {
            DecimalMark::Comma if !cells.marks.only[0].any() => {
                cells.plain.with_grouping_points().and(cells.formatted[1])
            }
            DecimalMark::Point if !cells.marks.only[1].any() => cells.plain.and(cells.formatted[0]),
            mark => {
                let Count { line, example, .. } = &cells.marks.only[1 - mark as usize];
                profile.note(column, &format!("is text because {example} in line {line} does not fit --decimal-mark"));
                text
            }
        }
    };
    if seen.data_type() != DataType::String || seen.time_like() {
        profile.note_missing(column);
    }
    Ok(seen)
}

/// Explains a text column that the user probably expects to hold numbers or dates.
fn why_text(cells: &Cells) -> Option<String> {
    let at = |count: &Count| format!("{} in line {}", count.example, count.line);
    let (texts, values) = (&cells.texts, cells.values());
    if !texts.any() {
        return match [&cells.marks, &cells.orders].into_iter().find(|votes| votes.is_mixed()) {
            Some(votes) => Some(format!("it mixes formats: {} and {}", at(&votes.only[0]), at(&votes.only[1]))),
            None => cells.numbers.any().then(|| format!("{} may be a code", at(&cells.numbers))),
        };
    }
    let has_unit = |cell: &Vec<u8>| {
        let end = cell.iter().rposition(u8::is_ascii_digit).map_or(0, |last| last + 1);
        is_value(&cell[..end]) && matches!(&cell[end..], [b'%'] | [b' ', _] | [b' ', _, _] | [b' ', _, _, _])
    };
    if cells.samples.iter().all(has_unit) {
        return Some(format!("its numbers have a unit, such as {}", at(texts)));
    }
    let more = match texts.cells {
        1 => String::new(),
        count @ ..=STRAY_TEXTS_MAX => format!(" and {} more", count - 1),
        _ => " and more".to_owned(),
    };
    // A title with as many cells as the header is taken for the header.
    let header = match texts.cells == 1 && texts.line == cells.first_line && texts.line > 1 {
        true => format!("; if that line is the header, use --skip-lines {}", texts.line - 1),
        false => String::new(),
    };
    (!cells.has_leading_zeros && values > texts.cells)
        .then(|| format!("of {}{more} (--null-token {} makes a NULL of it){header}", at(texts), texts.example))
}

/// The first row, if it has no value and is all that keeps several columns from having a type.
fn second_header(columns: &[Cells]) -> Option<u64> {
    let line = columns.iter().filter(|cells| !cells.samples.is_empty()).map(|cells| cells.first_line).min()?;
    let filled: Vec<&Cells> = columns.iter().filter(|cells| cells.first_line == line).collect();
    let is_label =
        |cells: &&Cells| [cells.texts.line, cells.missing.line].contains(&line) && !is_value(&cells.samples[0]);
    let spoiled = filled.iter().filter(|c| c.texts.cells == 1 && c.texts.line == line && c.values() > 1).count();
    let texts = filled.iter().filter(|cells| cells.texts.line == line).count();
    let is_enough = spoiled > 1 || (spoiled == 1 && texts == 1 && columns.len() > 1);
    (is_enough && filled.iter().all(is_label)).then_some(line)
}

/// The line in which a column's name is the first text below numbers or dates.
fn other_header(names: &[String], columns: &[Cells]) -> Option<u64> {
    let is_name = |text: &Count| names.iter().any(|name| Shown(name.as_bytes()).to_string() == text.example);
    let mut typed = columns.iter().filter(|cells| cells.values() > 0 && cells.texts.line != cells.first_line);
    let first = typed.next().filter(|cells| names.len() > 1 && is_name(&cells.texts))?;
    typed.all(|cells| cells.texts.line == first.texts.line).then_some(first.texts.line)
}

/// Whether the header is likely a row: in each column that is no text, its cell is a value like those below.
fn is_row(names: &[String], nameless: &[bool], columns: &[Cells]) -> bool {
    let named = names.iter().zip(columns).zip(nameless).filter(|(_, nameless)| !**nameless);
    let typed: Vec<_> =
        named.filter_map(|((name, cells), _)| Some((name, cells, cells.resembles(name.as_bytes())?))).collect();
    // Dates above numbers name the columns of a cross table.
    let is_date = |name: &str| {
        crate::timestamp::millis(name.as_bytes()).is_some() || crate::locale::Date::parse(name.as_bytes()).is_some()
    };
    let is_period = |name: &str, cells: &Cells| is_date(name) && !cells.dates.any() && !cells.plain.time_like();
    let are_years = |cells: &Cells| cells.samples.len() > 1 && cells.are_within(1900.0..=2100.0);
    !typed.is_empty()
        && typed.iter().all(|(name, cells, resembles)| *resembles && !is_period(name, cells))
        && (!are_counted(typed.iter().map(|(name, ..)| name.as_str()))
            || typed.iter().all(|(_, cells, _)| are_years(cells)))
}

/// Whether numbers are names after all: years, as tables with a column for each have them, or numbers that count the columns.
fn are_counted<'a>(names: impl Iterator<Item = &'a str>) -> bool {
    const YEARS: std::ops::RangeInclusive<i64> = 1900..=2100;
    let Some(numbers) = names.map(|name| int(name.as_bytes())).collect::<Option<Vec<i64>>>() else { return false };
    let in_a_row = numbers.len() > 2 && numbers.windows(2).all(|pair| pair[0].checked_add(1) == Some(pair[1]));
    in_a_row || numbers.iter().all(|number| YEARS.contains(number))
}
