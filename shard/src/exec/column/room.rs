//! Scratch buffers for comparing two columns.

use crate::exec::column::computed::Bounded;
use crate::exec::column::selection::Selection;

/// Memory for the values of a vector.
#[derive(Debug, Default)]
pub(crate) struct Room {
    pub rows: Selection,
    pub ids: Vec<u32>,
    pub values: Vec<i64>,
    pub sides: [Vec<Bounded>; 2],
}
