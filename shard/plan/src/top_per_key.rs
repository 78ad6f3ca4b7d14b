//! Top-N per key: drops rows that have N rows of the same key before them.
//!
//! Each key keeps the N smallest prefixes of the first sort column. Rows that tie on the prefix all stay, so a window
//! function still has to rank those that are left.

use crate::leaf::SortKey;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef};
use arrow_schema::DataType;

/// The largest N. Inserting a prefix takes time in proportion to it.
pub const N_MAX: usize = 1000;

/// Permits a leaf of unordered rows to leave out those that rank after `n` within their key.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct TopPerKey {
    /// Positions in the leaf's output, as is the index of `order`.
    pub keys: Vec<u32>,
    pub order: SortKey,
    pub n: usize,
    /// Equal values count once, as in `dense_rank`.
    pub is_dense: bool,
}

impl TopPerKey {
    /// `None` unless `n` is from 1 to [`N_MAX`].
    pub fn new(keys: Vec<u32>, order: SortKey, n: usize, is_dense: bool) -> Option<TopPerKey> {
        (1..=N_MAX).contains(&n).then_some(TopPerKey { keys, order, n, is_dense })
    }
}

/// For each group, the `n` smallest prefixes so far in ascending order.
#[derive(Debug)]
pub struct Thresholds {
    n: usize,
    is_dense: bool,
    smallest: Vec<u64>,
}

impl Thresholds {
    pub fn new(n: usize, is_dense: bool) -> Thresholds {
        Thresholds { n, is_dense, smallest: Vec::new() }
    }

    /// The memory for so many groups.
    pub fn bytes_for(&self, groups: usize) -> usize {
        // A vector may be half empty.
        2 * groups * self.n * size_of::<u64>()
    }

    pub fn resize(&mut self, groups: usize) {
        self.smallest.resize(groups * self.n, u64::MAX);
    }

    /// Whether a row with this prefix may be among the first.
    #[inline]
    pub fn admits(&self, group: usize, prefix: u64) -> bool {
        prefix <= self.smallest[(group + 1) * self.n - 1]
    }

    /// Counts a row, which must not be offered again. Returns whether it may be among the first.
    #[inline]
    pub fn offer(&mut self, group: usize, prefix: u64) -> bool {
        if !self.admits(group, prefix) {
            return false;
        }
        let smallest = &mut self.smallest[group * self.n..][..self.n];
        if let [only] = smallest {
            *only = prefix;
            return true;
        }
        let at = smallest.partition_point(|known| *known < prefix);
        if !(self.is_dense && smallest[at] == prefix) {
            smallest.copy_within(at..self.n - 1, at + 1);
            smallest[at] = prefix;
        }
        true
    }
}

/// Numbers that never contradict the sort order of the values; `None` for a type without them.
pub fn prefixes(values: &ArrayRef, descending: bool, nulls_first: bool) -> Option<Vec<u64>> {
    let integer = |value: i64| value.cast_unsigned() ^ (1 << 63);
    let float = |value: f64| {
        // Adding zero turns -0.0 into 0.0.
        let bits = (value + 0.0).to_bits();
        if bits >> 63 == 0 { bits | (1 << 63) } else { !bits }
    };
    let bytes = |value: &[u8]| u64::from_be_bytes(std::array::from_fn(|at| value.get(at).copied().unwrap_or(0)));
    let mut prefixes: Vec<u64> = match values.data_type() {
        DataType::Int32 => values.as_primitive::<Int32Type>().values().iter().map(|v| integer((*v).into())).collect(),
        DataType::Int64 => values.as_primitive::<Int64Type>().values().iter().map(|v| integer(*v)).collect(),
        DataType::Timestamp(..) => {
            values.as_primitive_opt::<TimestampMillisecondType>()?.values().iter().map(|v| integer(*v)).collect()
        }
        DataType::Float32 => values.as_primitive::<Float32Type>().values().iter().map(|v| float((*v).into())).collect(),
        DataType::Float64 => values.as_primitive::<Float64Type>().values().iter().map(|v| float(*v)).collect(),
        DataType::Boolean => values.as_boolean().values().iter().map(u64::from).collect(),
        DataType::Utf8 => values.as_string::<i32>().iter().map(|v| bytes(v.unwrap_or_default().as_bytes())).collect(),
        DataType::Binary => values.as_binary::<i32>().iter().map(|v| bytes(v.unwrap_or_default())).collect(),
        DataType::LargeBinary => values.as_binary::<i64>().iter().map(|v| bytes(v.unwrap_or_default())).collect(),
        _ => return None,
    };
    if descending {
        prefixes.iter_mut().for_each(|prefix| *prefix = !*prefix);
    }
    if let Some(nulls) = values.nulls() {
        let null = if nulls_first { 0 } else { u64::MAX };
        (!nulls.inner()).set_indices().for_each(|row| prefixes[row] = null);
    }
    Some(prefixes)
}
