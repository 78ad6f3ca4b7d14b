//! Finds the null rows of a selection in the null bitmaps.

use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::input::Input;
use crate::exec::column::selection::Selection;
use crate::kernels::{bits, select};

/// Which selected rows are null in one of some columns, as places in the selection, ascending.
pub(crate) fn null_places(input: &Input<'_>, columns: &[usize], selection: &Selection, out: &mut Vec<u32>) {
    out.clear();
    let mut nulls = Vec::new();
    if null_bits(input, columns, selection, &mut nulls) {
        select::rows(input.simd, &nulls, 0, out);
    }
}

/// The same as a bit for each selected row. Returns false, and `out` means nothing, if none is null.
pub(crate) fn null_bits(input: &Input<'_>, columns: &[usize], selection: &Selection, out: &mut Vec<u64>) -> bool {
    let columns = columns.iter().map(|column| &input.columns[*column]);
    let columns: Vec<&BoundColumn> = columns.filter(|column| may_be_null(input, column)).collect();
    if columns.is_empty() {
        return false;
    }
    let null_word = |word: usize| columns.iter().fold(0, |nulls, column| nulls | column.null_word(word));
    let (first_row, rows) = (input.first_row as usize, &selection.rows);
    out.clear();
    if selection.dense {
        let start = first_row + selection.span().start;
        let shifted = |word: usize| bits::word_at(&[null_word(word), null_word(word + 1)], start % 64);
        out.extend((start / 64..).take(rows.len().div_ceil(64)).map(shifted));
        bits::truncate(out, rows.len());
    } else if let Some((first, mask)) = selection.bits() {
        // Blocks begin at whole words.
        bits::extract(input.simd, mask, |word| null_word((first_row + first) / 64 + word), out);
    } else {
        out.resize(rows.len().div_ceil(64), 0);
        bits::pack(rows, out, |row| null_word((first_row + *row as usize) / 64) >> (row % 64) & 1 == 1);
    }
    out.iter().any(|word| *word != 0)
}

/// Whether rows of the block at hand are null.
pub(crate) fn may_be_null(input: &Input<'_>, column: &BoundColumn) -> bool {
    column.nulls.is_some() && column.stored().is_none_or(|stored| stored.column().null_count(input.block) > 0)
}
