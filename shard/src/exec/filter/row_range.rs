//! A comparison of `$docId` with a value, which skips the blocks outside its range.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::Scratch;
use crate::exec::column::id_test::Verdict;
use crate::exec::column::input::Input;
use crate::exec::column::selection::{Mask, Vector, WORDS};
use crate::exec::filter::filter::Node;
use crate::exec::filter::masks::set_bits;
use crate::exec::filter::term::Term;
use shard_plan::{CompareOp, Scalar};
use std::ops::Range;

#[derive(Debug)]
pub(super) struct RowRange(Range<i64>);

impl RowRange {
    /// `None` if the matching rows are not one range.
    pub fn of(op: CompareOp, value: &Scalar) -> Option<Node> {
        let Scalar::Int(row) = value else { return None };
        let row = i64::from(*row);
        let rows = match op {
            CompareOp::Eq => row..row + 1,
            CompareOp::Lt => 0..row,
            CompareOp::LtEq => 0..row + 1,
            CompareOp::Gt => row + 1..i64::MAX,
            CompareOp::GtEq => row..i64::MAX,
            CompareOp::NotEq => return None,
        };
        Some(Node::Term(Box::new(RowRange(rows))))
    }

    /// Which of the `count` rows from `first` on match, counted from `first`.
    fn within(&self, first: i64, count: i64) -> Range<usize> {
        let position = |row: i64| (row - first).clamp(0, count) as usize;
        position(self.0.start)..position(self.0.end)
    }
}

impl Term for RowRange {
    fn column(&self) -> Option<usize> {
        None
    }

    fn cost(&self) -> u32 {
        0
    }

    fn is_slow(&self) -> bool {
        false
    }

    fn verdict(&self, block: u32, rows_per_block: u32, _: &[BoundColumn]) -> Verdict {
        match self.within(i64::from(block) * i64::from(rows_per_block), rows_per_block.into()).len() {
            0 => Verdict::None,
            rows if rows == rows_per_block as usize => Verdict::All,
            _ => Verdict::Some,
        }
    }

    fn apply(&self, input: &Input<'_>, vector: Vector, mask: &mut Mask, _: &mut Scratch) -> Result<u64> {
        let rows = self.within(input.first_row as i64 + vector.start as i64, vector.len as i64);
        let mut passed = [0; WORDS];
        if !rows.is_empty() {
            set_bits(&mut passed, rows.start, rows.end);
        }
        mask.iter_mut().zip(passed).for_each(|(word, passed)| *word &= passed);
        Ok(0)
    }

    fn describe(&self, _: &[BoundColumn]) -> String {
        "a range of $docId".to_owned()
    }
}
