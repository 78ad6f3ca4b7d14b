//! The block of column data that an operator reads.

use crate::exec::column::bound_column::BoundColumn;
use crate::kernels::Simd;
use crate::source::BlockColumn;

/// Where a vector's values come from.
pub(crate) struct Input<'a> {
    pub columns: &'a [BoundColumn],
    pub blocks: &'a [BlockColumn],
    /// Number of the block's first row in the segment.
    pub first_row: u64,
    pub block: u32,
    /// Every row of the block passes, as its statistics say.
    pub all: bool,
    pub simd: Simd,
    /// Set while rows come once for each element of a multi-value key: the key's number for each selected row.
    pub elements: Option<&'a [u32]>,
}
