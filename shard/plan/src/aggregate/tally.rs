//! Values and how often each occurs: what an aggregate that needs all of them holds. A few distinct values take little room,
//! however many rows there are.

use super::rows::{column, unnest};
use crate::error::{Error, Result};
use crate::group::hash_u64;
use arrow_array::{Array, ArrayRef, Int64Array, ListArray};

/// From this many new values on they are counted.
const NEW: usize = 1 << 12;
/// Values in the sample that estimates how many are distinct.
const SAMPLE: usize = 1 << 7;
/// A key that occurs no more often is kept so many times.
const FEW: u64 = 4;

/// The values of a group as keys that order like them.
#[derive(Debug, Default, Clone)]
pub(super) struct Tally {
    /// As they came.
    new: Vec<u64>,
    /// Most groups are small, and need none.
    counted: Option<Box<Counted>>,
}

/// Keys with how often each occurs.
#[derive(Debug, Default, Clone)]
struct Counted {
    /// As they came.
    new: Vec<(u64, u64)>,
    /// Distinct ones, ascending.
    sorted: Vec<(u64, u64)>,
}

impl Tally {
    /// Returns how many more numbers are held.
    #[inline]
    pub fn add(&mut self, key: u64) -> isize {
        self.new.push(key);
        if self.new.len().is_multiple_of(NEW) { 1 + self.count() } else { 1 }
    }

    /// Adds all values of another, and returns how many more numbers are held.
    pub fn append(&mut self, mut other: Tally) -> isize {
        let mut more = other.new.len() as isize;
        if self.new.len() < other.new.len() {
            std::mem::swap(&mut self.new, &mut other.new);
        }
        self.new.reserve_exact(other.new.len());
        self.new.append(&mut other.new);
        if let Some(mut theirs) = other.counted {
            more += theirs.len();
            let counted = self.counted.get_or_insert_default();
            counted.new.append(&mut theirs.new);
            counted.new.append(&mut theirs.sorted);
        }
        more
    }

    /// Adds a key that occurs `n` times, and returns how many more numbers are held.
    pub fn add_counted(&mut self, key: u64, n: u64) -> isize {
        if n <= FEW {
            return (0..n).map(|_| self.add(key)).sum();
        }
        let counted = self.counted.get_or_insert_default();
        let before = counted.len();
        counted.new.push((key, n));
        if counted.new.len() >= NEW.max(counted.sorted.len()) {
            counted.sort();
        }
        counted.len() - before
    }

    #[cold]
    fn count(&mut self) -> isize {
        if self.counted.is_none() && self.rarely_repeats() {
            return 0;
        }
        let counted = self.counted.get_or_insert_default();
        if self.new.len() < counted.sorted.len() {
            return 0;
        }
        let before = counted.len() + self.new.len() as isize;
        self.new.sort_unstable();
        let new = self.new.chunk_by(|a, b| a == b).map(|same| (same[0], same.len() as u64));
        counted.sorted = merge(std::mem::take(&mut counted.sorted), new);
        self.new.clear();
        counted.len() - before
    }

    /// Whether counting would save too little to be worth a sort. It is judged from a sample, each time the values double.
    fn rarely_repeats(&self) -> bool {
        if !self.new.len().is_power_of_two() {
            return true;
        }
        let one_in = (self.new.len() / SAMPLE) as u64;
        let mut sample: Vec<u64> = self.new.iter().copied().filter(|key| hash_u64(*key) & (one_in - 1) == 0).collect();
        sample.sort_unstable();
        sample.dedup();
        sample.len() * FEW as usize > SAMPLE
    }

    /// All values, equal ones too, sorted or not.
    pub fn rows(&self) -> u64 {
        self.len() + self.counted.iter().flat_map(|counted| &counted.new).map(|(_, n)| n).sum::<u64>()
    }

    /// The keys at two places of the order that are equal or adjacent.
    pub fn select(&mut self, first: u64, second: u64) -> Option<(u64, u64)> {
        if self.counted.is_some() {
            self.sort();
            return self.nth(first).zip(self.nth(second));
        }
        let (below, upper, _) = self.new.select_nth_unstable(first.max(second) as usize);
        let lower = if first == second { *upper } else { *below.iter().max()? };
        Some(if first <= second { (lower, *upper) } else { (*upper, lower) })
    }

    /// Brings everything into order, which what follows needs.
    pub fn sort(&mut self) {
        self.new.sort_unstable();
        if let Some(counted) = &mut self.counted {
            counted.sort();
            let new = self.new.chunk_by(|a, b| a == b).map(|same| (same[0], same.len() as u64));
            counted.sorted = merge(std::mem::take(&mut counted.sorted), new);
            self.new.clear();
        }
    }

    /// Calls `f` with each distinct key, ascending, and how often it occurs.
    pub fn each(&self, mut f: impl FnMut(u64, u64)) {
        let mut start = 0;
        for at in 1..=self.new.len() {
            if at == self.new.len() || self.new[at] != self.new[start] {
                f(self.new[start], (at - start) as u64);
                start = at;
            }
        }
        for (key, n) in self.counted.iter().flat_map(|counted| &counted.sorted) {
            f(*key, *n);
        }
    }

    /// All values, equal ones too.
    pub fn len(&self) -> u64 {
        let counted = self.counted.iter().flat_map(|counted| &counted.sorted);
        self.new.len() as u64 + counted.map(|(_, n)| n).sum::<u64>()
    }

    /// The key at a place of the order.
    pub fn nth(&self, place: u64) -> Option<u64> {
        let Some(counted) = &self.counted else { return self.new.get(place as usize).copied() };
        let mut left = place;
        let found = counted.sorted.iter().find(|(_, n)| {
            let here = left < *n;
            left = left.saturating_sub(*n);
            here
        });
        found.map(|(key, _)| *key)
    }
}

impl Counted {
    /// Numbers held.
    fn len(&self) -> isize {
        2 * (self.new.len() + self.sorted.len()) as isize
    }

    fn sort(&mut self) {
        if !self.new.is_empty() {
            self.new.sort_unstable();
            let new = self.new.chunk_by(|a, b| a.0 == b.0);
            let new = new.map(|same| (same[0].0, same.iter().map(|(_, n)| n).sum()));
            self.sorted = merge(std::mem::take(&mut self.sorted), new);
            self.new.clear();
        }
    }
}

/// Puts two ascending lists together.
fn merge(before: Vec<(u64, u64)>, new: impl Iterator<Item = (u64, u64)>) -> Vec<(u64, u64)> {
    let mut merged = Vec::with_capacity(before.len());
    let mut before = before.into_iter().peekable();
    for (key, n) in new {
        while let Some(less) = before.next_if(|(other, _)| *other < key) {
            merged.push(less);
        }
        let same = before.next_if(|(other, _)| *other == key).map_or(0, |(_, n)| n);
        merged.push((key, same + n));
    }
    merged.extend(before);
    merged
}

/// The values of a state of two lists, their counts, and the group of each.
pub(super) fn counted(state: &[ArrayRef], groups: &[u32]) -> Result<(ArrayRef, Int64Array, Vec<u32>)> {
    let (values, counts) = (column::<ListArray>(state, 0)?, column::<ListArray>(state, 1)?);
    if values.value_offsets() != counts.value_offsets() {
        return Err(Error::Plan("a state has not one count a value".into()));
    }
    let (values, _, groups) = unnest(values, &[], groups, None)?;
    let (counts, _, _) = unnest(counts, &[], &vec![0; state[1].len()], None)?;
    let counts = column::<Int64Array>(std::slice::from_ref(&counts), 0)?.clone();
    let has_nulls = values.null_count() > 0 || counts.null_count() > 0;
    if values.len() != counts.len() || has_nulls || counts.values().iter().any(|n| *n <= 0) {
        return Err(Error::Plan("a state holds a value without a count".into()));
    }
    Ok((values, counts, groups))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn holds_all_values(keys in proptest::collection::vec((0u64..900, 1u64..9), 0..9000), counted: bool) {
            let mut tally = Tally::default();
            let mut all = Vec::new();
            for (i, (key, n)) in keys.into_iter().enumerate() {
                if counted && i % 3 == 0 {
                    tally.add_counted(key, n);
                    all.extend(std::iter::repeat_n(key, n as usize));
                } else {
                    tally.add(key);
                    all.push(key);
                }
            }
            tally.sort();
            all.sort_unstable();
            prop_assert_eq!(tally.len(), all.len() as u64);
            let mut found = Vec::new();
            tally.each(|key, n| found.push((key, n as usize)));
            let expected = all.chunk_by(|a, b| a == b).map(|same| (same[0], same.len()));
            prop_assert_eq!(found, expected.collect::<Vec<_>>());
            for place in (0..all.len()).step_by(97) {
                prop_assert_eq!(tally.nth(place as u64), Some(all[place]));
            }
            prop_assert_eq!(tally.nth(all.len() as u64), None);
        }
    }
}
