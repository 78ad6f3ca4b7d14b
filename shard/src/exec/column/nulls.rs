//! Finds the null rows of a selection in the null bitmaps.

use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::input::Input;
use crate::exec::column::selection::Selection;

/// Which selected rows are null in one of some columns, as places in the selection, ascending.
pub(crate) fn null_places(input: &Input<'_>, columns: &[usize], selection: &Selection, out: &mut Vec<u32>) {
    out.clear();
    let columns = columns.iter().map(|column| &input.columns[*column]);
    let columns: Vec<&BoundColumn> = columns.filter(|column| may_be_null(input, column)).collect();
    if columns.is_empty() {
        return;
    }
    let null_word = |word: usize| columns.iter().fold(0, |nulls, column| nulls | column.null_word(word));
    if selection.dense {
        let rows = selection.span();
        let start = input.first_row as usize + rows.start;
        for word in start / 64..(start + rows.len).div_ceil(64) {
            let mut nulls = null_word(word);
            while nulls != 0 {
                let row = word * 64 + nulls.trailing_zeros() as usize;
                if (start..start + rows.len).contains(&row) {
                    out.push((row - start) as u32);
                }
                nulls &= nulls - 1;
            }
        }
    } else if let Some((first, bits)) = selection.bits() {
        // Blocks begin at whole words.
        let word = (input.first_row as usize + first) / 64;
        let mut before = 0;
        for (i, bits) in bits.iter().enumerate() {
            each_place(*bits, bits & null_word(word + i), |place| out.push(before + place));
            before += bits.count_ones();
        }
    } else {
        let is_null = |row: u32| columns.iter().any(|column| column.is_null(input.first_row + u64::from(row)));
        out.extend(selection.rows.iter().zip(0..).filter(|(row, _)| is_null(**row)).map(|(_, place)| place));
    }
}

/// Whether rows of the block at hand are null.
pub(crate) fn may_be_null(input: &Input<'_>, column: &BoundColumn) -> bool {
    column.nulls.is_some() && column.stored().is_none_or(|stored| stored.column().null_count(input.block) > 0)
}

/// Calls `f` with the place of each of `some` among the set bits of a word.
#[inline]
pub(crate) fn each_place(bits: u64, mut some: u64, mut f: impl FnMut(u32)) {
    while some != 0 {
        f((bits & (some ^ (some - 1)) >> 1).count_ones());
        some &= some - 1;
    }
}
