//! Rows of totals and subtotals, which would count the other rows twice.

use std::ops::Range;

use crate::DecimalMark;
use crate::batch::TextColumn;
use crate::locale::{is_missing, is_value, plain_number};
use crate::number::{double, trim};

const LABELS: &[&str] =
    &["total", "totals", "grand total", "sum", "summe", "gesamt", "totale", "totaal", "итого", "合计", "合計"];
const SUBTOTAL_LABELS: &[&str] = &["subtotal", "zwischensumme", "ergebnis", "小计", "小計"];
const FOOTNOTES_MAX: usize = 10;

/// A row of totals, with its index. Only footnotes follow it.
pub(super) enum Total {
    /// It is labelled, and holds the sum of a column or stands below numbers or dates.
    Certain(usize),
    Possible(usize),
}

/// Examines the end of the first `rows` rows.
pub(super) fn find_total(columns: &[&TextColumn], rows: usize) -> Option<Total> {
    let filled = |row| columns.iter().copied().filter(move |column| !is_missing(column.cell(row).1));
    let is_footnote = |row| filled(row).count() <= 1 && !filled(row).any(|column| is_value(column.cell(row).1));
    let last = (2..rows).rev().take(FOOTNOTES_MAX + 1).find(|row| !is_footnote(*row))?;
    let cells: Vec<_> = filled(last).collect();
    let (labels, sums) = cells.split_first()?;
    if !sums.iter().all(|column| is_value(column.cell(last).1)) {
        return None;
    }
    let has_sum = |columns: &[&TextColumn]| columns.iter().any(|column| adds_up(column, 0..last));
    if is_value(labels.cell(last).1) {
        let lacks_label = (0..=last).all(|row| is_missing(columns[0].cell(row).1) == (row == last));
        return (lacks_label && has_sum(&cells)).then_some(Total::Possible(last));
    }
    let label = lower_case(labels, last);
    if !mentions_total(&label) || (0..last).any(|row| labels.cell(row) == labels.cell(last)) {
        return None;
    }
    match (LABELS.contains(&label.trim_end_matches(':')), has_sum(sums)) {
        (true, adds_up) if adds_up || (0..last).all(|row| is_value(labels.cell(row).1)) => Some(Total::Certain(last)),
        (false, false) => None,
        _ => Some(Total::Possible(last)),
    }
}

/// The first row with a label such as "East Total", if it holds the sum of the rows above it.
pub(super) fn find_subtotal(columns: &[&TextColumn], rows: usize) -> Option<usize> {
    let is_labelled = |row: &usize| columns.iter().take(2).any(|column| mentions_total(&lower_case(column, *row)));
    (1..rows).find(is_labelled).filter(|row| columns.iter().any(|column| adds_up(column, 0..*row)))
}

fn lower_case(column: &TextColumn, row: usize) -> String {
    String::from_utf8_lossy(trim(column.cell(row).1)).to_lowercase()
}

fn mentions_total(label: &str) -> bool {
    label.split([' ', ':', '-']).any(|word| LABELS.contains(&word) || SUBTOTAL_LABELS.contains(&word))
}

/// Whether the cell after `rows` is their sum.
fn adds_up(column: &TextColumn, rows: Range<usize>) -> bool {
    [DecimalMark::Point, DecimalMark::Comma].into_iter().any(|mark| {
        let mut plain = Vec::new();
        let mut value = |row| plain_number(column.cell(row).1, mark, &mut plain).and_then(|_| double(&plain));
        let Some(total) = value(rows.end).filter(|total| *total != 0.0) else { return false };
        (total - rows.clone().filter_map(value).sum::<f64>()).abs() <= total.abs() * 1e-9
    })
}
