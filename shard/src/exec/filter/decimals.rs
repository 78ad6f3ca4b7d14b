//! Range and set predicates on decimal pages that hold scaled integers.

use crate::exec::column::decode;
use crate::exec::column::selection::{Mask, Vector, WORDS};
use crate::exec::filter::masks::int_mask;
use crate::kernels::{self, Simd};
use segfmt::IntPage;
use segfmt::decimal::Scaled;

/// The integers that match at one scale.
#[derive(Debug, Clone)]
pub(crate) enum ScaledMatches {
    /// Both ends are included.
    Range(i64, i64),
    /// Ascending.
    Set(Vec<i64>),
}

impl ScaledMatches {
    /// Those whose canonical bytes are at least `from` and below `to`.
    pub fn range(from: &[u8], to: Option<&[u8]>, scale: u8) -> ScaledMatches {
        let (first, end) = (lower_bound(from, scale), to.map_or(1 << 63, |to| lower_bound(to, scale)));
        if first < end { ScaledMatches::Range(first as i64, (end - 1) as i64) } else { ScaledMatches::Set(Vec::new()) }
    }

    /// `values` are canonical bytes in ascending order.
    pub fn set(values: &[Vec<u8>], scale: u8) -> ScaledMatches {
        let integer = |bytes: &Vec<u8>| match Scaled::read(bytes)? {
            Scaled { unscaled: 0, .. } => Some(0),
            number => number.at_scale(scale.into())?.try_into().ok(),
        };
        let integers: Vec<i64> = values.iter().filter_map(integer).collect();
        if let [only] = integers[..] { ScaledMatches::Range(only, only) } else { ScaledMatches::Set(integers) }
    }

    /// Clears the bits of rows that do not match, or that do if `negated`.
    pub fn apply(&self, page: &IntPage<'_>, negated: bool, vector: Vector, mask: &mut Mask, simd: Simd) {
        match self {
            ScaledMatches::Range(first, last) => int_mask(page, *first, *last, negated, vector, mask, simd),
            ScaledMatches::Set(set) if set.is_empty() && negated => {}
            ScaledMatches::Set(set) if set.is_empty() => *mask = [0; WORDS],
            ScaledMatches::Set(set) => {
                let (mut rows, mut values) = (Vec::new(), Vec::new());
                kernels::select::rows(simd, &mask[..vector.len.div_ceil(64)], vector.start as u32, &mut rows);
                decode::ints(page, &rows, &mut Vec::new(), &mut values);
                for (row, value) in rows.iter().zip(&values) {
                    let bit = *row as usize - vector.start;
                    mask[bit / 64] &= !(u64::from(set.binary_search(value).is_ok() == negated) << (bit % 64));
                }
            }
        }
    }
}

/// The least 64-bit integer whose bytes are not below `bound`, or 2^63. Searching works for a bound of any size and scale.
fn lower_bound(bound: &[u8], scale: u8) -> i128 {
    let (mut low, mut high, mut bytes) = (i128::from(i64::MIN), 1i128 << 63, Vec::new());
    while low < high {
        let middle = (low + high) >> 1;
        bytes.clear();
        Scaled::new(middle, scale.into()).write(&mut bytes);
        if bytes.as_slice() < bound { low = middle + 1 } else { high = middle }
    }
    low
}
