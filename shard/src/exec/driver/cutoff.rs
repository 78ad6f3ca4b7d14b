//! Rows that come too late for an ordered LIMIT are ruled out like those of a filter: by zone maps and by packed comparisons.

use crate::error::Result;
use crate::exec::column::id_test::Verdict;
use crate::exec::driver::piece::Piece;
use crate::exec::driver::worker::{Sink, Worker};
use crate::exec::filter::filter::Node;
use crate::exec::filter::predicate::compare;
use crate::exec::query::output::places;
use crate::exec::top_n::best_first::first_key;
use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use shard_plan::CompareOp;
use shard_plan::eval::value::scalar_at;

impl Worker {
    /// Which rows of a piece may still be among the first: those whose first key does not come after the last one's. `None`: all
    /// may, or that key is no column.
    pub(super) fn cutoff(&self, piece: &Piece) -> Result<Option<Node>> {
        let Sink::Top(top) = &self.sink else { return Ok(None) };
        let [last, others @ ..] = top.last() else { return Ok(None) };
        let Some((column, key)) = first_key(&self.job.request.plan.output) else { return Ok(None) };
        let segment = &piece.segment;
        let bound = &segment.columns[column];
        let null = match (bound.nullable, bound.nulls.is_some()) {
            (false, _) => Some(Node::Const(false)),
            (true, true) => Some(Node::Null { column, negated: false }),
            (true, false) => None,
        };
        let last = scalar_at(last, bound.ty, 0)?;
        // Rows with equal keys come in the order of their places, which are behind the keys.
        let equal = match others {
            [place] => !is_past(piece, place),
            _ => true,
        };
        if last.is_null() {
            return Ok(match (key.nulls_first, equal) {
                (true, true) => null,
                (true, false) => Some(Node::Const(false)),
                (false, _) => None,
            });
        }
        let op = match (key.descending, equal) {
            (true, true) => CompareOp::GtEq,
            (true, false) => CompareOp::Gt,
            (false, true) => CompareOp::LtEq,
            (false, false) => CompareOp::Lt,
        };
        let near = compare(&segment.columns, column, op, &last)?;
        if !key.nulls_first || !bound.nullable {
            return Ok(near);
        }
        // A comparison rules null rows out, and here they come first.
        Ok(near.zip(null).map(|(near, null)| Node::or(vec![null, near])))
    }

    /// Whether a piece may still have one of the first rows, which also says how far its segment is worth being read ahead.
    pub(super) fn is_in_time(&self, piece: &mut Piece) -> Result<bool> {
        let Some(cutoff) = self.cutoff(piece)? else { return Ok(true) };
        let segment = &piece.segment;
        let late = |(block, _): &(u32, bool)| {
            cutoff.verdict(*block, segment.source.rows_per_block(), &segment.columns) == Verdict::None
        };
        // The best blocks come first.
        let ahead = &segment.blocks[piece.place..];
        piece.until = piece.place + ahead.partition_point(|block| !late(block));
        Ok(!late(&ahead[0]))
    }

    /// Whether nobody has to look at a segment: all of its rows come too late.
    pub(super) fn is_late(&self, segment: usize) -> Result<bool> {
        let (Sink::Top(top), Some(best)) = (&self.sink, &self.job.best_first) else { return Ok(false) };
        let Some(last) = top.last().first() else { return Ok(false) };
        best.is_late(&self.job.request.snapshot, segment, last)
    }
}

/// Whether a piece goes on behind a place.
fn is_past(piece: &Piece, last: &ArrayRef) -> bool {
    let next = places(piece.segment.index, piece.first_row, &[piece.next as u32]);
    next.as_primitive::<Int64Type>().value(0) > last.as_primitive::<Int64Type>().value(0)
}
