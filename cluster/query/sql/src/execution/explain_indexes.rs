//! The lines of EXPLAIN that name the side indexes which a leaf's predicates can use.

use segfmt::side_index::{IndexKind, SideIndexSpec};
use shard_plan::search::{Constants, IndexPredicate, TimeRanges, for_each_predicate, is_skipped};
use shard_plan::{LeafPlan, expr_text};

pub(super) fn index_lines(leaf: &LeafPlan, indexes: &[SideIndexSpec], constants: Constants<'_>) -> Vec<String> {
    let names: Vec<String> = leaf.columns.iter().map(|column| column.name.clone()).collect();
    let mut lines = Vec::new();
    for_each_predicate(leaf, &mut |expr| {
        let (predicate, times) = (IndexPredicate::of(expr, constants), TimeRanges::of(expr, constants));
        for SideIndexSpec { column, kind } in indexes {
            let fitting = match kind {
                IndexKind::Timestamp { .. } => times.as_ref().map(|times| times.column),
                _ => predicate.as_ref().filter(|found| found.query.fits(kind)).map(|found| found.column),
            };
            if fitting.is_some_and(|at| names[at] == *column)
                && !is_skipped(&leaf.options.skip_indexes, column, kind.name())
            {
                let (kind, predicate) = (kind.name().to_uppercase(), expr_text(expr, &names));
                lines.push(format!("FILTER_{kind}_INDEX(column:{column}, predicate:{predicate})"));
            }
        }
    });
    lines
}
