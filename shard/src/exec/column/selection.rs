//! Which rows of a vector are still wanted.

use crate::kernels::{self, Simd};

/// Rows of a vector: the unit between two looks at the clock (E-16).
pub const VECTOR: usize = 4096;
/// Rows of the shortest vector.
pub const SHORTEST: usize = 64;
/// Words of a vector's mask.
pub const WORDS: usize = VECTOR / 64;

/// A bit a row, of the rows of one vector.
pub type Mask = [u64; WORDS];

/// The mask of the first `len` rows.
pub fn first(len: usize) -> Mask {
    if len >= VECTOR {
        return [u64::MAX; WORDS];
    }
    std::array::from_fn(|i| match len.saturating_sub(i * 64) {
        0 => 0,
        n if n >= 64 => u64::MAX,
        n => (1 << n) - 1,
    })
}

pub fn is_empty(mask: &Mask) -> bool {
    mask.iter().all(|w| *w == 0)
}

/// A run of rows of one block: `start` is a multiple of 64, and of 512 unless rows are slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vector {
    pub start: usize,
    pub len: usize,
}

/// The rows of a vector that passed the filter.
#[derive(Debug, Default)]
pub struct Selection {
    /// Block-local row numbers, ascending.
    pub rows: Vec<u32>,
    /// The rows are all of `start ..`, without a gap.
    pub dense: bool,
    /// The same rows as bits, of which the first is row `first`; empty where only `rows` has them.
    bits: Vec<u64>,
    first: usize,
}

impl Selection {
    pub fn clear(&mut self) {
        self.rows.clear();
        self.bits.clear();
    }

    /// The rows as a bit each, and the row of the first bit; `None` where they are known by number only.
    pub fn bits(&self) -> Option<(usize, &[u64])> {
        (!self.bits.is_empty()).then_some((self.first, &self.bits))
    }

    /// Replaces the rows by those of the mask.
    pub fn set(&mut self, simd: Simd, vector: Vector, mask: &Mask) {
        self.clear();
        self.extend(simd, vector, mask);
    }

    /// Replaces the rows by some that ascend.
    pub fn replace(&mut self, rows: impl FnOnce(&mut Vec<u32>)) {
        self.bits.clear();
        rows(&mut self.rows);
        self.dense = false;
    }

    /// Replaces the rows by those whose bit is set; the first bit is that of row `first`, a multiple of 64.
    pub fn of_bits(&mut self, simd: Simd, first: usize, bits: &[u64]) {
        self.clear();
        self.first = first;
        self.bits.extend_from_slice(bits);
        kernels::select::rows(simd, bits, first as u32, &mut self.rows);
        self.dense = self.span().len == self.rows.len();
    }

    /// Replaces the rows by all of a vector.
    pub fn all(&mut self, simd: Simd, vector: Vector) {
        self.clear();
        kernels::select::run(simd, vector.start as u32, vector.len, &mut self.rows);
        self.dense = true;
    }

    /// Adds the rows of a later vector's mask.
    pub fn extend(&mut self, simd: Simd, vector: Vector, mask: &Mask) {
        if self.rows.is_empty() {
            self.bits.clear();
            self.first = vector.start;
        }
        if self.rows.is_empty() || !self.bits.is_empty() {
            self.bits.resize((vector.start - self.first) / 64, 0);
            self.bits.extend_from_slice(&mask[..vector.len.div_ceil(64)]);
        }
        if kernels::count_ones(mask) == vector.len {
            kernels::select::run(simd, vector.start as u32, vector.len, &mut self.rows);
        } else {
            kernels::select::rows(simd, &mask[..vector.len.div_ceil(64)], vector.start as u32, &mut self.rows);
        }
        self.dense = self.span().len == self.rows.len();
    }

    /// From the first row to the last.
    pub fn span(&self) -> Vector {
        match (self.rows.first(), self.rows.last()) {
            (Some(first), Some(last)) => Vector { start: *first as usize, len: (last - first) as usize + 1 },
            _ => Vector { start: 0, len: 0 },
        }
    }

    /// Keeps the rows at these positions, which ascend.
    pub fn keep(&mut self, positions: &[u32]) {
        for (to, from) in positions.iter().enumerate() {
            self.rows[to] = self.rows[*from as usize];
        }
        self.dense &= positions.len() == self.rows.len();
        self.rows.truncate(positions.len());
        self.bits.clear();
    }
}
