//! Distinct values and ids of a column, with a limit past which a dictionary does not pay.

use crate::bitmap::iter_ones;
use crate::prefetch::prefetch;
use crate::writer::string_sort::sorted_indexes;

/// Strings that are looked up together, so that their cache misses overlap.
const LOOKUP_VALUES: usize = 256;

/// Sorted distinct keys of numbers and the rank of each number's; `None` past `limit` distinct ones.
pub(super) fn of_numbers<T: Copy>(
    values: &[T],
    key: impl Fn(T) -> u64 + Copy,
    limit: usize,
) -> Option<(Vec<u64>, Vec<u32>)> {
    let (min, max) = values.iter().map(|v| key(*v)).fold((u64::MAX, 0), |(a, b), k| (a.min(k), b.max(k)));
    if min > max {
        return Some((Vec::new(), Vec::new()));
    }
    let range = max - min;
    if range < (values.len() as u64 * 4).clamp(65_536, 1 << 26) {
        return of_dense_numbers(values, |v| (key(v) - min) as usize, min, range as usize + 1, limit);
    }
    let mut table = Table::new();
    let mut distinct: Vec<u64> = Vec::new();
    let mut ids = Vec::with_capacity(values.len());
    let mut last: Option<(u64, u32)> = None;
    for key in values.iter().map(|v| key(*v)) {
        if let Some((k, id)) = last
            && k == key
        {
            ids.push(id);
            continue;
        }
        // A multiplicative hash whose high bits are good; keys that differ in low bits spread.
        let hash = (key ^ (key >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let id = table.find_or_insert(hash, |id| distinct[id as usize] == key);
        if id as usize == distinct.len() {
            if distinct.len() == limit {
                return None;
            }
            distinct.push(key);
        }
        last = Some((key, id));
        ids.push(id);
    }
    let (order, ranks) = rank(distinct.len(), |i| distinct[i]);
    Some((order.iter().map(|i| distinct[*i as usize]).collect(), renumber(ids, &ranks)))
}

fn of_dense_numbers<T: Copy>(
    values: &[T],
    place: impl Fn(T) -> usize,
    min: u64,
    range: usize,
    limit: usize,
) -> Option<(Vec<u64>, Vec<u32>)> {
    // Bits first: they stay near the processor, and most columns that get no dictionary are known by their number.
    let mut held = vec![0u64; range.div_ceil(64)];
    for v in values {
        let at = place(*v);
        held[at / 64] |= 1 << (at % 64);
    }
    let count: usize = held.iter().map(|word| word.count_ones() as usize).sum();
    if count > limit {
        return None;
    }
    let mut distinct = Vec::with_capacity(count);
    let mut ranks = vec![0u32; range];
    for at in iter_ones(&held) {
        ranks[at] = distinct.len() as u32;
        distinct.push(min + at as u64);
    }
    Some((distinct, values.iter().map(|v| ranks[place(*v)]).collect()))
}

/// Sorted distinct byte strings and the rank of each; `None` past `limit` distinct ones.
pub(super) fn of_bytes<'v>(
    count: usize,
    value: impl Fn(usize) -> &'v [u8],
    limit: usize,
) -> Option<(Vec<&'v [u8]>, Vec<u32>)> {
    let mut table = Table::new();
    let mut distinct: Vec<&[u8]> = Vec::new();
    let mut ids: Vec<u32> = Vec::with_capacity(count);
    let (mut hashes, mut guesses, mut guessed) = (Vec::new(), Vec::new(), Vec::new());
    for first in (0..count).step_by(LOOKUP_VALUES) {
        hashes.clear();
        hashes.extend((first..count.min(first + LOOKUP_VALUES)).map(|i| crate::hash::hash_bytes(value(i))));
        guesses.clear();
        guesses.extend(hashes.iter().map(|hash| table.guess(*hash)));
        guessed.clear();
        guessed.extend(guesses.iter().map(|id| distinct.get(*id as usize).copied().unwrap_or_default()));
        for (at, (hash, guess)) in hashes.iter().zip(&guesses).enumerate() {
            prefetch(&guessed, at);
            let v = value(first + at);
            if *guess != u32::MAX && guessed[at] == v {
                ids.push(*guess);
                continue;
            }
            let id = table.find_or_insert(*hash, |id| distinct[id as usize] == v);
            if id as usize == distinct.len() {
                if distinct.len() == limit {
                    return None;
                }
                distinct.push(v);
            }
            ids.push(id);
        }
    }
    drop(table);
    let order = sorted_indexes(&distinct);
    let ranks = ranks_of(&order);
    Some((order.iter().map(|i| distinct[*i as usize]).collect(), renumber(ids, &ranks)))
}

/// As [`of_bytes`], of values that are numbers of `entries` byte strings.
pub(super) fn of_numbered<'v>(
    ids: &[u32],
    entries: usize,
    entry: impl Fn(usize) -> &'v [u8],
    limit: usize,
) -> Option<(Vec<&'v [u8]>, Vec<u32>)> {
    let mut held = vec![false; entries];
    ids.iter().for_each(|id| held[*id as usize] = true);
    let held: Vec<u32> = (0..entries as u32).filter(|i| held[*i as usize]).collect();
    let values: Vec<&[u8]> = held.iter().map(|i| entry(*i as usize)).collect();
    let order = sorted_indexes(&values);
    let mut distinct: Vec<&[u8]> = Vec::with_capacity(values.len());
    let mut ranks = vec![0u32; entries];
    for i in order {
        let value = values[i as usize];
        if distinct.last() != Some(&value) {
            distinct.push(value);
        }
        ranks[held[i as usize] as usize] = distinct.len() as u32 - 1;
    }
    (distinct.len() <= limit).then(|| (distinct, ids.iter().map(|id| ranks[*id as usize]).collect()))
}

/// Numbers `0..count` in the order of their keys, and the place of each in it.
fn rank<K: Ord>(count: usize, key: impl Fn(usize) -> K) -> (Vec<u32>, Vec<u32>) {
    let mut order: Vec<u32> = (0..count as u32).collect();
    order.sort_unstable_by_key(|i| key(*i as usize));
    let ranks = ranks_of(&order);
    (order, ranks)
}

fn ranks_of(order: &[u32]) -> Vec<u32> {
    let mut ranks = vec![0; order.len()];
    for (rank, i) in order.iter().enumerate() {
        ranks[*i as usize] = rank as u32;
    }
    ranks
}

fn renumber(mut ids: Vec<u32>, ranks: &[u32]) -> Vec<u32> {
    for id in &mut ids {
        *id = ranks[*id as usize];
    }
    ids
}

/// Open addressing from hashes to ids in order of first occurrence.
struct Table {
    /// id + 1, 0 for free; and the hash's high half, so that most collisions need no compare.
    slots: Vec<(u32, u32)>,
    hashes: Vec<u64>,
}

impl Table {
    fn new() -> Self {
        Self { slots: vec![(0, 0); 1024], hashes: Vec::new() }
    }

    fn slot(&self, hash: u64) -> usize {
        (hash >> (64 - self.slots.len().trailing_zeros())) as usize
    }

    /// The id in the hash's first slot if its tag matches, else `u32::MAX`.
    fn guess(&self, hash: u64) -> u32 {
        let (id, tag) = self.slots[self.slot(hash)];
        if tag == hash as u32 { id.wrapping_sub(1) } else { u32::MAX }
    }

    /// Id of an equal entry, or the next id for a new one.
    fn find_or_insert(&mut self, hash: u64, equal: impl Fn(u32) -> bool) -> u32 {
        let mask = self.slots.len() - 1;
        let tag = hash as u32;
        let mut at = self.slot(hash);
        loop {
            let (id, t) = self.slots[at];
            if id == 0 {
                break;
            }
            if t == tag && equal(id - 1) {
                return id - 1;
            }
            at = (at + 1) & mask;
        }
        let id = self.hashes.len() as u32;
        self.hashes.push(hash);
        self.slots[at] = (id + 1, tag);
        if self.hashes.len() * 2 > self.slots.len() {
            self.grow();
        }
        id
    }

    fn grow(&mut self) {
        // A large table takes less memory at once and is filled anew more often.
        let factor = if self.slots.len() < 1 << 20 { 4 } else { 2 };
        self.slots = vec![(0, 0); self.slots.len() * factor];
        let mask = self.slots.len() - 1;
        for (id, hash) in self.hashes.iter().enumerate() {
            let mut at = (hash >> (64 - self.slots.len().trailing_zeros())) as usize;
            while self.slots[at].0 != 0 {
                at = (at + 1) & mask;
            }
            self.slots[at] = (id as u32 + 1, *hash as u32);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn keys_like_a_sorted_set(keys in proptest::collection::vec(prop_oneof![0u64..50, any::<u64>()], 0..3000)) {
            let (distinct, ids) = of_numbers(&keys, |k| k, usize::MAX).unwrap();
            let set: BTreeSet<u64> = keys.iter().copied().collect();
            prop_assert!(distinct.iter().copied().eq(set.iter().copied()));
            prop_assert!(ids.iter().map(|i| distinct[*i as usize]).eq(keys.iter().copied()));
            if !set.is_empty() {
                prop_assert!(of_numbers(&keys, |k| k, set.len()).is_some());
                prop_assert!(of_numbers(&keys, |k| k, set.len() - 1).is_none());
            }
        }

        #[test]
        fn bytes_like_a_sorted_set(values in proptest::collection::vec("[a-c]{0,6}", 0..3000)) {
            let (distinct, ids) = of_bytes(values.len(), |i| values[i].as_bytes(), usize::MAX).unwrap();
            let set: BTreeSet<&[u8]> = values.iter().map(|v| v.as_bytes()).collect();
            prop_assert!(distinct.iter().copied().eq(set.iter().copied()));
            prop_assert!(ids.iter().map(|i| distinct[*i as usize]).eq(values.iter().map(|v| v.as_bytes())));
            // The same by number, with entries that are equal and one that nothing holds.
            let numbers: Vec<u32> = (0..values.len() as u32).rev().collect();
            let entry = |i: usize| values.iter().rev().nth(i).map_or(&b"zz"[..], |v| v.as_bytes());
            let numbered = of_numbered(&numbers, values.len() + 1, entry, set.len()).unwrap();
            prop_assert_eq!(numbered, (distinct, ids));
            prop_assert!(set.is_empty() || of_numbered(&numbers, values.len() + 1, entry, set.len() - 1).is_none());
        }
    }
}
