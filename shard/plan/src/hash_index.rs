//! An open-addressing hash index from keys to dense ids. The keys themselves are stored by its owner.

use crate::error::{Error, Result};
use crate::limits;

/// Keys whose slots are fetched together.
pub(crate) const PROBE_BATCH: usize = 64;
/// Above this many keys the index is split into [`TABLES`] tables, so that none takes long to grow.
const SPLIT_KEYS: usize = 1 << 16;
const TABLES: usize = 128;
const SLOTS_MIN: usize = 16;
/// Smaller indexes stay in the L2 cache and gain nothing from prefetching.
const CACHED_KEYS: usize = 1 << 13;
/// A slot holds the upper half of the hash above the id plus one. Zero is empty.
const HASH_BITS: u64 = u64::MAX << 32;

#[derive(Debug, Default)]
pub(crate) struct HashIndex {
    /// None, one or [`TABLES`].
    tables: Vec<Table>,
    len: usize,
}

/// Linear probing, at most half full. The position is the top of the hash, so growing reads and writes in order.
#[derive(Debug)]
struct Table {
    slots: Vec<u64>,
    shift: u32,
    len: usize,
}

impl Table {
    fn for_keys(keys: usize) -> Result<Table> {
        let slots = (keys * 2).next_power_of_two().max(SLOTS_MIN);
        limits::reserve(slots * size_of::<u64>())?;
        Ok(Table { slots: vec![0; slots], shift: 64 - slots.ilog2(), len: 0 })
    }

    #[inline]
    fn position(&self, hash: u64) -> usize {
        (hash >> self.shift) as usize
    }

    fn is_full(&self) -> bool {
        self.len * 2 > self.slots.len()
    }

    fn reinsert(&mut self, slot: u64) {
        let mut at = self.position(slot);
        while self.slots[at] != 0 {
            at = (at + 1) & (self.slots.len() - 1);
        }
        self.slots[at] = slot;
        self.len += 1;
    }

    fn resize(&mut self, keys: usize) -> Result<()> {
        let old = std::mem::replace(self, Table::for_keys(keys)?);
        old.slots.into_iter().filter(|slot| *slot != 0).for_each(|slot| self.reinsert(slot));
        Ok(())
    }
}

impl HashIndex {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn size(&self) -> usize {
        self.tables.iter().map(|table| size_of_val(table.slots.as_slice())).sum()
    }

    /// Avoids repeated growth up to about `keys` keys.
    pub fn reserve(&mut self, keys: usize) -> Result<()> {
        let keys = keys.min(SPLIT_KEYS);
        match self.tables.as_mut_slice() {
            [] => self.tables.push(Table::for_keys(keys)?),
            [table] if table.slots.len() < keys * 2 => table.resize(keys)?,
            _ => {}
        }
        Ok(())
    }

    #[inline]
    fn table_of(&self, hash: u64) -> usize {
        (hash >> 32) as usize & self.tables.len().wrapping_sub(1)
    }

    /// Loads the first slot of each hash. The loads are independent, so their cache misses overlap.
    /// Returns the ids in those slots that are likely to match, so that the owner can load their keys in the same way.
    #[inline]
    pub fn prefetch<'a>(&self, hashes: &[u64], ids: &'a mut [u32; PROBE_BATCH]) -> &'a [u32] {
        if self.len <= CACHED_KEYS {
            return &[];
        }
        let mut found = 0;
        for hash in hashes {
            let table = &self.tables[self.table_of(*hash)];
            let slot = table.slots[table.position(*hash)];
            ids[found] = (slot as u32).wrapping_sub(1);
            found += usize::from(((slot ^ hash) & HASH_BITS == 0) & (slot != 0));
        }
        &ids[..found]
    }

    /// The id of the key with this hash for which `is_key` holds. A new key gets the previous length as its id.
    #[inline(always)]
    pub fn find_or_insert(&mut self, hash: u64, is_key: impl Fn(u32) -> bool) -> Result<u32> {
        if self.tables.is_empty() {
            self.reserve(0)?;
        }
        let number = self.table_of(hash);
        let table = &mut self.tables[number];
        let mut at = table.position(hash);
        while table.slots[at] != 0 {
            let slot = table.slots[at];
            if (slot ^ hash) & HASH_BITS == 0 && is_key(slot as u32 - 1) {
                return Ok(slot as u32 - 1);
            }
            at = (at + 1) & (table.slots.len() - 1);
        }
        let id = next_id(self.len)?;
        table.slots[at] = hash & HASH_BITS | u64::from(id + 1);
        table.len += 1;
        self.len += 1;
        if table.is_full() {
            self.grow(number)?;
        }
        Ok(id)
    }

    #[cold]
    fn grow(&mut self, number: usize) -> Result<()> {
        if self.tables.len() > 1 || self.len <= SPLIT_KEYS {
            let table = &mut self.tables[number];
            return table.resize(table.slots.len());
        }
        let tables = (0..TABLES).map(|_| Table::for_keys(2 * SPLIT_KEYS / TABLES)).collect::<Result<_>>()?;
        let old = std::mem::replace(&mut self.tables, tables);
        for slot in old.iter().flat_map(|table| &table.slots).filter(|slot| **slot != 0) {
            let number = self.table_of(*slot);
            self.tables[number].reinsert(*slot);
            if self.tables[number].is_full() {
                self.grow(number)?;
            }
        }
        Ok(())
    }
}

/// The id after `len` others.
#[inline]
pub(crate) fn next_id(len: usize) -> Result<u32> {
    let id = u32::try_from(len).ok().filter(|id| *id != u32::MAX);
    id.ok_or_else(|| Error::Memory(format!("more than {} distinct groups or values on one node", u32::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::hash_u64;
    use std::collections::HashMap;

    fn check(keys: impl Iterator<Item = u64>, hash: impl Fn(u64) -> u64) {
        let (mut index, mut stored, mut model) = (HashIndex::default(), Vec::new(), HashMap::new());
        for key in keys {
            index.prefetch(&[hash(key)], &mut [0; PROBE_BATCH]);
            let id = index.find_or_insert(hash(key), |id| stored[id as usize] == key).unwrap();
            let next = model.len() as u32;
            assert_eq!(id, *model.entry(key).or_insert(next));
            if id == next {
                stored.push(key);
            }
        }
        assert_eq!(index.len(), model.len());
    }

    #[test]
    fn ids_survive_growth_and_the_split() {
        check((0..500_000).map(|row| hash_u64(row) % 250_000), hash_u64);
    }

    #[test]
    fn colliding_hashes_and_uneven_tables_keep_keys_apart() {
        check((0..2_000).map(|row| row % 700), |key| u64::MAX - (key % 3));
        check((0..200_000).map(|row| row % 90_000), |key| hash_u64(key) & !(0xff << 32));
    }
}
