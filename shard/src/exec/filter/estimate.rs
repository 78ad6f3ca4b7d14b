//! Estimates how many rows of a segment a filter's cheap terms leave, from statistics alone.

use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::id_test::{IdTest, Verdict};
use crate::exec::filter::filter::Node;
use crate::source::RowSource;
use segfmt::RowSet;

/// Assumes uniform and independent columns. Terms of other kinds pass every row.
pub(crate) fn rows_left(filter: &Node, source: &dyn RowSource, columns: &[BoundColumn]) -> u64 {
    let rows = |block: u32| match filter.verdict(block, source.rows_per_block(), columns) {
        Verdict::None => 0.0,
        _ => f64::from(source.block_rows(block)) * share(filter, block, source, columns),
    };
    (0..source.blocks()).map(rows).sum::<f64>().ceil() as u64
}

/// The share of a block's rows that pass.
fn share(node: &Node, block: u32, source: &dyn RowSource, columns: &[BoundColumn]) -> f64 {
    let overlap = |column: usize, low: u64, high: u64| {
        let Some(zone) = columns[column].stored().map(|stored| stored.column().zone(block, RowSet::NonNull)) else {
            return 1.0;
        };
        let width = |low: u64, high: u64| high.checked_sub(low).map_or(0.0, |width| width as f64 + 1.0);
        if zone.is_empty() { 1.0 } else { width(low.max(zone.min), high.min(zone.max)) / width(zone.min, zone.max) }
    };
    let of_segment = |rows: u64| rows as f64 / source.rows().max(1) as f64;
    match node {
        Node::Const(false) => 0.0,
        Node::And(terms) => terms.iter().map(|term| share(term, block, source, columns)).product(),
        Node::Or(terms) => terms.iter().map(|term| share(term, block, source, columns)).sum::<f64>().min(1.0),
        Node::Ids { column, test: IdTest::Range { lo, hi, negated: false }, .. } => {
            overlap(*column, (*lo).into(), (*hi).into())
        }
        Node::Ids { test: IdTest::Set(set), .. } => f64::from(set.count()) / f64::from(set.universe().max(1)),
        Node::Ints { column, lo, hi, negated: false } => {
            overlap(*column, segfmt::value::ordered_i64(*lo), segfmt::value::ordered_i64(*hi))
        }
        Node::Rows { rows, .. } => of_segment(rows.len()),
        Node::Term(term) => term.rows().map_or(1.0, of_segment),
        _ => 1.0,
    }
}
