//! Titles above the header.

use std::collections::HashSet;

use super::sample::Row;
use crate::locale::{is_missing, is_value};
use crate::number::int;

/// Non-empty lines above a header, at most.
const TITLE_ROWS_MAX: usize = 50;

/// Lines above the likely header.
pub(super) struct Title {
    pub(super) lines: u64,
    /// The values below the header confirm it.
    pub(super) is_certain: bool,
}

/// Looks for a row of names that covers columns which the rows above it leave empty.
pub(super) fn find_title(rows: &[Row]) -> Option<Title> {
    let rows: Vec<&Row> = rows.iter().filter(|row| row.filled() > 0).collect();
    let widest = rows.iter().take(TITLE_ROWS_MAX).map(|row| row.used()).max()?;
    // The first column of a cross table often has no name.
    let is_full = |row: &&Row| row.used() == widest && row.cells[1..widest].iter().all(|cell| !cell.is_empty());
    let margin = rows.iter().map(|row| row.cells.iter().take_while(|cell| cell.is_empty()).count()).min()?;
    let at = rows.iter().take(TITLE_ROWS_MAX).position(|row| is_full(row) || row.filled() == widest - margin)?;
    let (header, below) = (rows[at], &rows[at + 1..]);
    let names: Vec<&Vec<u8>> = header.cells.iter().filter(|cell| !cell.is_empty()).collect();
    let is_table = below.iter().filter(|row| row.cells.len() >= widest).count() * 2 >= below.len();
    if header.is_malformed || !is_table {
        return None;
    }
    if at == 0 {
        return (widest > 1).then_some(Title { lines: header.lines_above, is_certain: true });
    }
    let is_word = |cell: &[u8]| !is_value(cell) && !is_missing(cell);
    let is_year = |cell: &[u8]| int(cell).is_some_and(|year| (1900..=2100).contains(&year));
    let confirms = |(column, name): (usize, &Vec<u8>)| {
        let cells = || below.iter().filter_map(|row| row.cells.get(column)).filter(|cell| !is_missing(cell));
        let values = cells().filter(|cell| is_value(cell) && !(is_year(name) && is_year(cell))).count();
        !name.is_empty() && values * 2 > cells().count()
    };
    let are_names = names.iter().all(|name| is_word(name) || is_year(name));
    let is_certain = are_names
        && names.iter().collect::<HashSet<_>>().len() == names.len()
        && header.cells.iter().enumerate().any(confirms);
    let first = rows[0];
    let is_list = || below.is_empty() || header.has_spaces || below.iter().any(|row| row.cells.len() < widest);
    let is_likely = match first.cells.len() {
        1 => are_names && !is_list(),
        2 if first.used() == 1 => are_names && !is_list() && widest == 2 && below.iter().all(|row| row.filled() == 2),
        _ => names.len() >= first.filled() + 2 && (are_names || first.filled() == 1) && first.cells.len() >= widest,
    };
    (is_certain || is_likely).then_some(Title { lines: header.lines_above, is_certain })
}
