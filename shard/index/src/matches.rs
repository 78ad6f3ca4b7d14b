//! The result of a lookup, and its three-valued logic.

use roaring::RoaringBitmap;
use shard_plan::Result;

#[derive(Debug, Clone, Default)]
pub struct Matches {
    /// The predicate is true for these rows.
    pub certain: RoaringBitmap,
    /// It is false for all rows but these, which include the certain ones.
    pub possible: RoaringBitmap,
}

impl Matches {
    pub fn exactly(rows: RoaringBitmap) -> Matches {
        Matches { certain: rows.clone(), possible: rows }
    }

    pub(crate) fn at_most(possible: RoaringBitmap) -> Matches {
        Matches { certain: RoaringBitmap::new(), possible }
    }

    pub fn complement(self, rows: u32) -> Matches {
        Matches { certain: all(rows) - self.possible, possible: all(rows) - self.certain }
    }

    pub(crate) fn intersection(rows: u32, mut parts: impl Iterator<Item = Result<Matches>>) -> Result<Matches> {
        let mut result = parts.next().unwrap_or_else(|| Ok(Matches::exactly(all(rows))))?;
        while !result.possible.is_empty()
            && let Some(part) = parts.next().transpose()?
        {
            result.certain &= part.certain;
            result.possible &= part.possible;
        }
        Ok(result)
    }

    pub(crate) fn union(mut parts: impl Iterator<Item = Result<Matches>>) -> Result<Matches> {
        parts.try_fold(Matches::default(), |sum, part| {
            part.map(|part| Matches { certain: sum.certain | part.certain, possible: sum.possible | part.possible })
        })
    }

    pub(crate) fn shifted(self, by: u32) -> Matches {
        let shift = |rows: RoaringBitmap| if by == 0 { rows } else { rows.iter().map(|row| row + by).collect() };
        Matches { certain: shift(self.certain), possible: shift(self.possible) }
    }
}

pub(crate) fn all(rows: u32) -> RoaringBitmap {
    let mut all = RoaringBitmap::new();
    all.insert_range(0..rows);
    all
}

/// Collects rows in any order, which a bitmap does slowly.
#[derive(Default)]
pub(crate) struct RowCollector {
    buffered: Vec<u32>,
    rows: RoaringBitmap,
}

impl RowCollector {
    const BUFFERED_MAX: usize = 1 << 16;

    pub fn add(&mut self, rows: &[u32]) {
        self.buffered.extend_from_slice(rows);
        if self.buffered.len() >= Self::BUFFERED_MAX {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.buffered.sort_unstable();
        self.buffered.dedup();
        self.rows |= RoaringBitmap::from_sorted_iter(self.buffered.drain(..)).expect("the rows were just sorted");
    }

    pub fn finish(mut self) -> RoaringBitmap {
        self.flush();
        self.rows
    }
}
