//! The selected rows of an aggregate whose argument is not null.

use crate::exec::column::input::Input;
use crate::exec::column::nulls::null_bits;
use crate::exec::column::selection::Selection;
use crate::kernels::{Simd, bits, count_ones, gather};

/// Selected rows without those where an argument is null.
#[derive(Debug, Default)]
pub(crate) struct Valid {
    pub rows: Selection,
    pub groups: Vec<u32>,
    /// A bit for each row of the selection that these were taken from.
    kept: Vec<u64>,
    mask: Vec<u64>,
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
        let has_nulls = null_bits(input, columns, selection, &mut self.kept);
        if has_nulls {
            bits::invert(&mut self.kept, groups.len());
            self.take(input.simd, selection, groups, Some(missing), all);
        }
        has_nulls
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
        self.kept.resize(groups.len().div_ceil(64), 0);
        bits::pack(&flags[..groups.len()], &mut self.kept, |flag| *flag != 0);
        self.take(Simd::get(), selection, groups, missing, all);
    }

    fn take(&mut self, simd: Simd, selection: &Selection, groups: &[u32], missing: Option<&mut Vec<u64>>, all: usize) {
        if let Some(missing) = missing {
            missing.resize(all.max(missing.len()), 0);
            self.mask.clone_from(&self.kept);
            bits::invert(&mut self.mask, groups.len());
            if let [only] = missing.as_mut_slice() {
                *only += count_ones(&self.mask) as u64;
            } else {
                pick(simd, groups, &self.mask, &mut self.groups);
                self.groups.iter().for_each(|group| missing[*group as usize] += 1);
            }
        }
        pick(simd, groups, &self.kept, &mut self.groups);
        // Columns are decoded faster for rows that are also known as a mask.
        match selection.bits().filter(|_| !self.groups.is_empty()) {
            Some((first, mask)) => {
                mask.clone_into(&mut self.mask);
                bits::keep(simd, &mut self.mask, &self.kept);
                self.rows.of_bits(simd, first, &self.mask);
            }
            None => self.rows.replace(|rows| pick(simd, &selection.rows, &self.kept, rows)),
        }
    }
}

/// Replaces `out` by the values whose bit is set.
fn pick(simd: Simd, values: &[u32], bits: &[u64], out: &mut Vec<u32>) {
    let (whole, rest) = values.as_chunks::<64>();
    gather::pick(simd, whole.as_flattened(), &bits[..whole.len()], out);
    out.extend(rest.iter().enumerate().filter(|(at, _)| bits[whole.len()] >> at & 1 == 1).map(|(_, value)| value));
}
