//! Filters on truncated times: they become ranges of the column, and narrow ranges are read from the timestamp index.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::id_test::IdTest;
use crate::exec::filter::filter::Node;
use crate::exec::filter::indexes::no_nulls;
use crate::exec::filter::predicate::{Builder, compare};
use crate::source::{RowSource, SideIndex};
use segfmt::side_index::IndexKind;
use shard_plan::eval::value::Millis;
use shard_plan::search::{Constants, TimeRanges, is_skipped};
use shard_plan::{CompareOp, Datum, Expr, Scalar, Type};
use std::sync::Arc;

/// Comparing packed values is faster than the index for a range with more than one row in this many.
const SPARSE: u64 = 16;
/// The lookup runs on the shard, so it must be short.
const ROWS_MAX: u64 = 1 << 16;

impl Builder<'_> {
    /// The rows where a comparison of `dateTrunc` is `want`.
    pub(super) fn time_ranges(&self, expr: &Expr, want: bool) -> Result<Option<Node>> {
        let constants = Constants { registry: self.registry, params: self.params };
        let Some(TimeRanges { column, ranges, negated }) = TimeRanges::of(expr, constants) else { return Ok(None) };
        if is_skipped(self.skip_indexes, &self.columns[column].reference.name, "timestamp") {
            return Ok(None);
        }
        let scalar = if self.columns[column].ty == Type::TIMESTAMP { Scalar::Timestamp } else { Scalar::Long };
        let test = |op, millis: &i64| compare(self.columns, column, op, &scalar(*millis));
        let inside = want != negated;
        let (low, high) = if inside { (CompareOp::GtEq, CompareOp::LtEq) } else { (CompareOp::Lt, CompareOp::Gt) };
        let mut nodes = Vec::new();
        for range in ranges {
            let (Some(low), Some(high)) = (test(low, range.start())?, test(high, range.end())?) else {
                return Ok(None);
            };
            nodes.push(if inside { Node::and(vec![low, high]) } else { Node::or(vec![low, high]) });
        }
        Ok(Some(if inside { Node::or(nodes) } else { Node::and(nodes) }))
    }
}

/// The timestamp index for a range test, and the position of its column.
pub(crate) fn index_for(
    term: &Node,
    source: &dyn RowSource,
    columns: &[BoundColumn],
) -> Option<(usize, Arc<SideIndex>)> {
    let (Node::Ints { column, negated: false, .. }
    | Node::Ids { column, test: IdTest::Range { negated: false, .. }, null_match: false }) = *term
    else {
        return None;
    };
    let indexes = source.side_indexes().filter(|_| matches!(columns[column].ty, Type::TIMESTAMP | Type::LONG))?;
    Some((column, indexes.find(&columns[column].reference.name, |kind| matches!(kind, IndexKind::Timestamp { .. }))?))
}

/// Replaces a range test by its rows, if they are few of the `rows` that zone maps have left.
pub(crate) fn use_index(
    term: &mut Node,
    source: &dyn RowSource,
    columns: &[BoundColumn],
    skip: &[(String, String)],
    rows: u64,
) -> Result<()> {
    let found = index_for(term, source, columns).filter(|(_, index)| !is_skipped(skip, index.column(), index.kind()));
    let Some((column, index)) = found else { return Ok(()) };
    let time_of = |id: u32| -> Result<i64> {
        let dict = columns[column].dict()?;
        let id = id.min(dict.len() - 1);
        Ok(Millis::of(&Datum::Array(dict.range(id..id + 1)?))?.array().value(0))
    };
    let range = match *term {
        Node::Ints { lo, hi, .. } => lo..=hi,
        // Waiting for a page of a dictionary would cost more than the index saves.
        Node::Ids { test: IdTest::Range { lo, hi, .. }, .. } if columns[column].pages().is_none() => {
            time_of(lo)?..=time_of(hi)?
        }
        _ => return Ok(()),
    };
    if let Some(Some(matches)) = index.read(|reader| reader.search_time(&range, ROWS_MAX.min(rows / SPARSE)))? {
        let test = std::mem::replace(term, Node::Const(false));
        let recheck =
            if matches.certain.len() == matches.possible.len() { no_nulls(column, &columns[column]) } else { test };
        let index = format!("the timestamp index of {}", index.column());
        *term = Node::and(vec![Node::Rows { rows: Arc::new(matches.possible), index }, recheck]);
    }
    Ok(())
}
