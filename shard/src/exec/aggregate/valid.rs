//! The selected rows of an aggregate whose argument is not null.

use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::input::Input;
use crate::exec::column::nulls::{each_place, may_be_null};
use crate::exec::column::selection::Selection;

/// Selected rows without those where an argument is null.
#[derive(Debug, Default)]
pub(crate) struct Valid {
    pub rows: Selection,
    pub groups: Vec<u32>,
    /// The same rows as bits, where they are known so.
    bits: Vec<u64>,
}

impl Valid {
    /// False when no selected row is null. Else the others are here, and `missing` has the null ones by group, of `all`.
    pub fn leave_nulls_out(
        &mut self,
        input: &Input<'_>,
        columns: &[usize],
        selection: &Selection,
        groups: &[u32],
        missing: &mut Vec<u64>,
        all: usize,
    ) -> bool {
        let columns = columns.iter().map(|column| &input.columns[*column]);
        let columns: Vec<&BoundColumn> = columns.filter(|column| may_be_null(input, column)).collect();
        if columns.is_empty() {
            return false;
        }
        let Some((first, bits)) = selection.bits() else {
            let is_null = |row: u32| columns.iter().any(|c| c.is_null(input.first_row + u64::from(row)));
            if !selection.rows.iter().any(|row| is_null(*row)) {
                return false;
            }
            missing.resize(all.max(missing.len()), 0);
            let count = |group: u32, kept: bool| missing[group as usize] += u64::from(!kept);
            self.keep_where(|_, row| !is_null(row), selection, groups, count);
            return true;
        };
        // Blocks begin at whole words.
        let word = (input.first_row as usize + first) / 64;
        self.bits.clear();
        let valid = |(i, bits): (usize, &u64)| columns.iter().fold(*bits, |bits, c| bits & !c.null_word(word + i));
        self.bits.extend(bits.iter().enumerate().map(valid));
        if self.bits == bits {
            return false;
        }
        missing.resize(all.max(missing.len()), 0);
        self.rows.of_bits(input.simd, first, &self.bits);
        // What lies between two null rows is moved as a whole.
        self.groups.clear();
        let (mut before, mut next) = (0, 0);
        for (bits, valid) in bits.iter().zip(&self.bits) {
            each_place(*bits, bits & !valid, |place| {
                let place = before + place as usize;
                missing[groups[place] as usize] += 1;
                self.groups.extend_from_slice(&groups[next..place]);
                next = place + 1;
            });
            before += bits.count_ones() as usize;
        }
        self.groups.extend_from_slice(&groups[next..]);
        true
    }

    /// The rows whose flag is set; `missing`, if it is wanted, has the others by group, of `all`.
    pub fn keep(
        &mut self,
        flags: &[u32],
        selection: &Selection,
        groups: &[u32],
        missing: Option<&mut Vec<u64>>,
        all: usize,
    ) {
        let keeps = |i: usize, _| flags[i] != 0;
        let Some(missing) = missing else { return self.keep_where(keeps, selection, groups, |_, _| {}) };
        missing.resize(all.max(missing.len()), 0);
        let count = |group: u32, kept: bool| missing[group as usize] += u64::from(!kept);
        self.keep_where(keeps, selection, groups, count);
    }

    /// `keeps` is asked with a row's place in the selection and its number, `count` told the row's group and whether it is kept.
    fn keep_where(
        &mut self,
        keeps: impl Fn(usize, u32) -> bool,
        selection: &Selection,
        groups: &[u32],
        mut count: impl FnMut(u32, bool),
    ) {
        // Rows and groups are overwritten; only what is past the last of them is cut off.
        let kept_groups = &mut self.groups;
        kept_groups.resize(groups.len(), 0);
        self.rows.replace(|rows| {
            rows.resize(groups.len(), 0);
            let mut n = 0;
            // Every row is written, and overwritten where it is left out: a branch would be guessed wrong at each of these.
            for (i, (row, group)) in selection.rows.iter().zip(groups).enumerate() {
                let kept = keeps(i, *row);
                count(*group, kept);
                rows[n] = *row;
                kept_groups[n] = *group;
                n += usize::from(kept);
            }
            rows.truncate(n);
            kept_groups.truncate(n);
        });
    }
}
