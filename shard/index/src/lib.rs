//! Secondary indexes that are built from a segment and stored beside it.
//!
//! An index is a sequence of independent parts over consecutive rows, so a build needs memory for one part only. `file` frames
//! the parts, and each kind of index has a module. Their predicates are defined in `shard_plan::search`.

mod directory;
mod file;
mod h3;
mod json;
mod matches;
mod postings;
mod text;
mod timestamp;
mod vector;

pub use file::{IndexReader, IndexWriter, fingerprint};
pub use matches::Matches;

use arrow_array::ArrayRef;
use bytemuck::Pod;
use shard_plan::{Error, Result};
use std::fmt::Display;

trait PartBuilder {
    /// Adds the next rows. Rows are numbered from the start of the part.
    fn add(&mut self, first_row: u32, values: &ArrayRef) -> Result<()>;
    /// The most memory that finishing now would take.
    fn memory(&self) -> usize;
    fn finish(self: Box<Self>) -> Result<Vec<u8>>;
}

fn failed(error: impl Display) -> Error {
    Error::evaluation(error.to_string())
}

/// Appends a length, then the items, padded to 8 bytes.
fn write_section<T: Pod>(out: &mut Vec<u8>, items: &[T]) {
    out.extend((size_of_val(items) as u64).to_le_bytes());
    out.extend_from_slice(bytemuck::cast_slice(items));
    out.resize(out.len().next_multiple_of(8), 0);
}

fn read_section<'a, T: Pod>(input: &mut &'a [u8]) -> Result<&'a [T]> {
    let mut read = || {
        let len = u64::from_le_bytes(input.split_off(..8)?.try_into().ok()?) as usize;
        bytemuck::try_cast_slice(&input.split_off(..len.checked_next_multiple_of(8)?)?[..len]).ok()
    };
    read().ok_or_else(|| failed("a section of the index is truncated"))
}
