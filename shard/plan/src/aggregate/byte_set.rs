//! Distinct (group, byte string) pairs of which most are different. They are appended to partitions by their hash, and each
//! partition is deduplicated within the cache. One hash table of all values would miss the cache for each of them.

use crate::error::{Error, Result};
use crate::limits;
use crate::pair_set::pair_hash;
use xxhash_rust::xxh3::xxh3_64;

const PARTITIONS: usize = 256;
/// A smaller partition is not deduplicated before the end.
const CHECKED_BYTES_MIN: usize = 16 << 10;
/// An entry is its group, its value's hash and its value's length, as u32 each, and then the value.
const HEADER: usize = 12;
/// The bytes that one step moves or deduplicates, unless one partition has more.
const STEP_BYTES: usize = 256 << 10;

#[derive(Clone, Copy)]
struct Entry<'a> {
    group: u32,
    hash: u32,
    value: &'a [u8],
}

impl<'a> Entry<'a> {
    #[inline]
    fn at(bytes: &'a [u8], at: usize) -> Entry<'a> {
        let (words, _) = bytes[at..at + HEADER].as_chunks();
        let [group, hash, len] = [0, 1, 2].map(|word| u32::from_le_bytes(words[word]));
        Entry { group, hash, value: &bytes[at + HEADER..][..len as usize] }
    }

    fn size(&self) -> usize {
        HEADER + self.value.len()
    }

    fn pair_hash(&self) -> u64 {
        pair_hash(self.group, self.hash.into())
    }
}

fn entries(mut bytes: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    std::iter::from_fn(move || {
        let entry = (!bytes.is_empty()).then(|| Entry::at(bytes, 0))?;
        bytes = &bytes[entry.size()..];
        Some(entry)
    })
}

#[derive(Debug, Default)]
struct Partition {
    bytes: Vec<u8>,
    len: usize,
    /// No entry is there twice if `len` is this.
    distinct: usize,
}

impl Partition {
    /// Moves the first of equal entries to the front. A slot has the hash's low bits above an entry's offset plus one.
    fn deduplicate(&mut self, slots: &mut Vec<u64>) {
        const OFFSET: u64 = (1 << 40) - 1;
        if self.distinct == self.len {
            return;
        }
        let mask = (self.len * 2).next_power_of_two() - 1;
        slots.clear();
        slots.resize(mask + 1, 0);
        let (mut read, mut kept) = (0, 0);
        while read < self.bytes.len() {
            let entry = Entry::at(&self.bytes, read);
            let (hash, size) = (entry.pair_hash(), entry.size());
            let (tag, mut at) = ((hash >> 24) << 40, hash as usize & mask);
            let is_same = |slot: u64| {
                slot & !OFFSET == tag
                    && self.bytes[(slot & OFFSET) as usize - 1..].starts_with(&self.bytes[read..read + size])
            };
            while slots[at] != 0 && !is_same(slots[at]) {
                at = (at + 1) & mask;
            }
            if slots[at] == 0 {
                slots[at] = tag | (kept as u64 + 1);
                if kept != read {
                    self.bytes.copy_within(read..read + size, kept);
                }
                kept += size;
            } else {
                self.len -= 1;
            }
            read += size;
        }
        self.bytes.truncate(kept);
        self.distinct = self.len;
    }
}

#[derive(Debug)]
pub(super) struct ByteSet {
    partitions: Vec<Partition>,
    /// A partition that would grow past this is deduplicated first.
    checked_bytes: usize,
    /// Partitions of other sets, each with what its groups are here.
    taken: Vec<(Vec<Partition>, Vec<u32>)>,
    /// So many partitions are deduplicated and counted.
    settled: usize,
    counts: Vec<i64>,
    slots: Vec<u64>,
    /// A step failed, and lost pairs.
    failure: Option<Error>,
}

impl ByteSet {
    pub fn new() -> ByteSet {
        let (partitions, (taken, counts, slots)) =
            ((0..PARTITIONS).map(|_| Partition::default()).collect(), Default::default());
        ByteSet { partitions, checked_bytes: CHECKED_BYTES_MIN, taken, settled: 0, counts, slots, failure: None }
    }

    #[inline]
    pub fn add(&mut self, group: u32, value: &[u8]) -> Result<()> {
        self.push(Entry { group, hash: xxh3_64(value) as u32, value })
    }

    #[inline]
    fn push(&mut self, entry: Entry<'_>) -> Result<()> {
        let at = (entry.pair_hash() >> 56) as usize % PARTITIONS;
        if self.partitions[at].bytes.spare_capacity_mut().len() < entry.size() {
            self.make_room(at, entry.size())?;
        }
        let partition = &mut self.partitions[at];
        let header = [entry.group, entry.hash, entry.value.len() as u32].map(u32::to_le_bytes);
        partition.bytes.extend_from_slice(header.as_flattened());
        partition.bytes.extend_from_slice(entry.value);
        partition.len += 1;
        self.settled = 0;
        Ok(())
    }

    #[cold]
    fn make_room(&mut self, at: usize, size: usize) -> Result<()> {
        let partition = &mut self.partitions[at];
        let before = partition.bytes.len();
        if before >= self.checked_bytes {
            partition.deduplicate(&mut self.slots);
            // With few duplicates here, the other partitions have few too.
            if partition.bytes.len() > before / 4 * 3 {
                self.checked_bytes = before * 4;
            }
        }
        // At least as much again is free, so the work of deduplicating is amortized.
        let wanted = (partition.bytes.len() * 2 + size).max(CHECKED_BYTES_MIN / 2);
        limits::reserve(wanted.saturating_sub(partition.bytes.capacity()))?;
        partition.bytes.reserve_exact(wanted - partition.bytes.len());
        Ok(())
    }

    /// [`ByteSet::map_groups`] then says what its groups are here.
    pub fn take_over(&mut self, mut other: ByteSet) -> Result<()> {
        other.failure.take().map_or(Ok(()), Err)?;
        while other.absorb_step()? {}
        self.taken.push((other.partitions, Vec::new()));
        Ok(())
    }

    /// See [`crate::pair_set::PairSet::map_groups`].
    pub fn map_groups(&mut self, from: usize, to: &[u32]) {
        if let Some((_, groups)) = self.taken.last_mut() {
            groups.resize(from, 0);
            groups.extend_from_slice(to);
        }
    }

    /// Moves a partition that was taken over into these; false if there is none.
    fn absorb_step(&mut self) -> Result<bool> {
        let Some((mut partitions, groups)) = self.taken.pop() else { return Ok(false) };
        let Some(other) = partitions.pop() else { return Ok(true) };
        self.settled = 0;
        if groups == [0] {
            let own = &mut self.partitions[partitions.len()];
            limits::reserve(other.bytes.len())?;
            own.bytes.reserve_exact(other.bytes.len());
            own.bytes.extend_from_slice(&other.bytes);
            own.len += other.len;
        } else {
            entries(&other.bytes)
                .try_for_each(|entry| self.push(Entry { group: groups[entry.group as usize], ..entry }))?;
        }
        self.taken.push((partitions, groups));
        Ok(true)
    }

    /// True when each pair is there once, and counted. All groups are below `groups`.
    pub fn settle_step(&mut self, groups: usize) -> Result<bool> {
        let absorbed = self.failure.clone().map_or_else(|| self.absorb_step(), Err);
        if absorbed.inspect_err(|error| self.failure = Some(error.clone()))? {
            return Ok(false);
        }
        if self.settled == 0 {
            self.counts.clear();
        }
        self.counts.resize(groups, 0);
        let mut bytes = 0;
        while let Some(partition) = self.partitions.get_mut(self.settled).filter(|_| bytes < STEP_BYTES) {
            bytes += partition.bytes.len();
            partition.deduplicate(&mut self.slots);
            match &mut self.counts[..] {
                [all] => *all += partition.len as i64,
                counts => entries(&partition.bytes).for_each(|entry| counts[entry.group as usize] += 1),
            }
            self.settled += 1;
        }
        Ok(self.settled == PARTITIONS)
    }

    /// The number of values in each group.
    pub fn counts(&mut self, groups: usize) -> Result<&[i64]> {
        while !self.settle_step(groups)? {}
        Ok(&self.counts)
    }

    /// The pairs by group, then by value.
    pub fn sorted(&mut self, groups: usize) -> Result<Vec<(u32, &[u8])>> {
        let len = self.counts(groups)?.iter().sum::<i64>() as usize;
        limits::reserve(len * size_of::<(u32, &[u8])>())?;
        let mut pairs = Vec::with_capacity(len);
        pairs.extend(self.partitions.iter().flat_map(|of| entries(&of.bytes)).map(|entry| (entry.group, entry.value)));
        pairs.sort_unstable();
        Ok(pairs)
    }

    pub fn size(&self) -> usize {
        let partitions = self.partitions.iter().chain(self.taken.iter().flat_map(|(partitions, _)| partitions));
        let numbers = self.slots.capacity() + self.counts.capacity();
        partitions.map(|partition| partition.bytes.capacity()).sum::<usize>() + numbers * size_of::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Enough bytes for partitions to be deduplicated early, with few duplicates and with many.
    #[test]
    fn merged_sets_equal_a_tree() {
        for (groups, values) in [(1, 150_000), (5, 900), (3, 50_000)] {
            let pair = |row: u64| {
                let value = crate::group::hash_u64(row) % values;
                ((row % groups) as u32, value.to_string().repeat(value as usize % 23).into_bytes())
            };
            let mirrored: Vec<u32> = (0..groups as u32).rev().collect();
            let (mut set, mut other) = (ByteSet::new(), ByteSet::new());
            for (group, value) in (0..100_000).map(pair) {
                set.add(group, &value).unwrap();
            }
            for (group, value) in (80_000..200_000).map(pair) {
                other.add(mirrored[group as usize], &value).unwrap();
            }
            set.counts(groups as usize).unwrap();
            set.take_over(other).unwrap();
            set.map_groups(0, &mirrored);
            let expected: BTreeSet<_> = (0..200_000).map(pair).collect();
            let first = expected.iter().filter(|(group, _)| *group == 0).count();
            assert_eq!(set.counts(groups as usize).unwrap()[0], first as i64);
            let found = set.sorted(groups as usize).unwrap();
            assert!(found.into_iter().eq(expected.iter().map(|(group, value)| (*group, &value[..]))));
        }
    }
}
