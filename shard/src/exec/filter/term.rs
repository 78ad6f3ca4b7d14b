//! A term of a filter that works on neither ids nor numbers: it reads what it needs and clears the rows that fail.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::Scratch;
use crate::exec::column::id_test::Verdict;
use crate::exec::column::input::Input;
use crate::exec::column::selection::{Mask, Vector};
use std::fmt::Debug;

pub(crate) trait Term: Send + Sync + Debug {
    /// The column whose pages it reads.
    fn column(&self) -> Option<usize>;
    /// As [`crate::exec::filter::filter::Node::cost`].
    fn cost(&self) -> u32;
    /// Whether rows may take so long that vectors must be short (E-16).
    fn is_slow(&self) -> bool;
    /// What statistics say about a block.
    fn verdict(&self, block: u32, rows_per_block: u32, columns: &[BoundColumn]) -> Verdict;
    /// Clears the bits of rows that do not pass, null rows among them. Returns the entries looked at.
    fn apply(&self, input: &Input<'_>, vector: Vector, mask: &mut Mask, scratch: &mut Scratch) -> Result<u64>;
    /// The first row of the segment, from `row` on, that may pass; `u64::MAX` when none does.
    fn next_row(&self, row: u64) -> u64 {
        row
    }
    /// The rows that it leaves, if it lists them.
    fn rows(&self) -> Option<u64> {
        None
    }
    /// For EXPLAIN.
    fn describe(&self, columns: &[BoundColumn]) -> String;
    /// The byte strings that it looks for, when it is true for no others: what a bloom filter can exclude.
    fn sought(&self) -> Option<(usize, Vec<&[u8]>)> {
        None
    }
}
