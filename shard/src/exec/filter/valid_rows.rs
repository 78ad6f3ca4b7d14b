//! A segment's validity bitmap as a filter. Shortcuts through statistics apply only to blocks that pass every filter
//! entirely, so they cannot count an invalid row.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::Scratch;
use crate::exec::column::id_test::Verdict;
use crate::exec::column::input::Input;
use crate::exec::column::selection::{Mask, Vector};
use crate::exec::filter::filter::Node;
use crate::exec::filter::term::Term;
use crate::source::{SegmentHandle, Validity};

#[derive(Debug)]
pub(crate) struct ValidRows {
    validity: Validity,
    /// Position of the source's first row in the bitmap, a multiple of 64.
    offset: usize,
    rows: usize,
}

impl ValidRows {
    /// `None` if all rows are valid.
    pub fn of(segment: &SegmentHandle) -> Option<Node> {
        let (offset, rows) = (segment.first_row() as usize, segment.rows() as usize);
        Some(Node::Term(Box::new(ValidRows { validity: segment.validity()?.clone(), offset, rows })))
    }
}

impl Term for ValidRows {
    fn column(&self) -> Option<usize> {
        None
    }

    /// Runs first, so that no expression fails on an invalid row.
    fn cost(&self) -> u32 {
        0
    }

    fn is_slow(&self) -> bool {
        false
    }

    fn verdict(&self, block: u32, rows_per_block: u32, _: &[BoundColumn]) -> Verdict {
        let start = block as usize * rows_per_block as usize;
        let end = self.rows.min(start + rows_per_block as usize);
        match self.validity.uniform(self.offset + start..self.offset + end) {
            Some(true) => Verdict::All,
            Some(false) => Verdict::None,
            None => Verdict::Some,
        }
    }

    fn apply(&self, input: &Input<'_>, vector: Vector, mask: &mut Mask, _: &mut Scratch) -> Result<u64> {
        let first = (self.offset + input.first_row as usize + vector.start) / 64;
        for (word, at) in mask[..vector.len.div_ceil(64)].iter_mut().zip(first..) {
            *word &= !self.validity.invalid_word(at);
        }
        Ok(0)
    }

    fn describe(&self, _: &[BoundColumn]) -> String {
        "valid rows".to_owned()
    }
}
