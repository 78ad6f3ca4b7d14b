//! From the code of a row to its group: a plain array while the possible groups are few, a hash table when they are many.

use crate::kernels::prefetch;
use shard_plan::group::hash_u64;
use std::ops::Range;

/// Tables of hashed codes: none of them is so large that its growth is a long step (E-16).
const HASHED: usize = 256;
/// Slots of a table with its first group.
const SLOTS: usize = 16;
/// Entries of a table cleared in one step.
const CLEARED: usize = 1 << 15;
/// Codes that are looked up together.
const AHEAD: usize = 64;

#[derive(Debug)]
pub(super) enum Codes {
    /// Code and group are the same. A group is there when rows fell into it.
    Direct,
    /// One more than the group, 0 for none, for each of `codes` codes.
    Indexed { group_after: Vec<u32>, codes: usize, code_of: Vec<u64> },
    Hashed {
        tables: Vec<Slots>,
        /// With [`OWN`] where the group is in no table.
        code_of: Vec<u64>,
        recent: Recent,
    },
}

/// Marks the code of a group that got all of its rows from one block.
const OWN: u64 = 1 << 63;

/// An open hash table of groups. Each is kept with the upper half of its code's hash, which tells nearly all codes apart and
/// says where it goes in a larger table: other memory is read for groups that are found only.
#[derive(Debug)]
pub(super) struct Slots {
    slots: Vec<u64>,
    held: usize,
    /// It grows with more groups than this share of its slots, in parts of 128.
    full: usize,
}

const EMPTY: u64 = u64::MAX;
/// A table grows by this factor, seldom and far: growing touches all of it.
const GROWTH: usize = 4;

impl Slots {
    /// The `number`th of [`HASHED`]. Each gets as many groups as the others: with limits of their own they do not all grow at once.
    fn new(number: usize) -> Slots {
        Slots { slots: Vec::new(), held: 0, full: 36 + 36 * number / HASHED }
    }

    /// Asks for the memory that a look-up begins at.
    #[inline]
    fn prefetch(&self, hash: u64) {
        prefetch::element(&self.slots, (hash >> 32) as usize & self.slots.len().wrapping_sub(1));
    }

    #[inline]
    fn find_or_insert(&mut self, hash: u64, code: u64, code_of: &mut Vec<u64>) -> u32 {
        if self.slots.is_empty() {
            self.grow();
        }
        let mask = self.slots.len() - 1;
        let mut at = (hash >> 32) as usize & mask;
        loop {
            let slot = self.slots[at];
            if slot == EMPTY {
                let new = code_of.len() as u32;
                code_of.push(code);
                self.slots[at] = hash >> 32 << 32 | u64::from(new);
                self.held += 1;
                if self.held * 128 > self.slots.len() * self.full {
                    self.grow();
                }
                return new;
            }
            if (slot ^ hash) >> 32 == 0 && code_of[slot as u32 as usize] == code {
                return slot as u32;
            }
            at = (at + 1) & mask;
        }
    }

    #[cold]
    fn grow(&mut self) {
        let mut slots = vec![EMPTY; (self.slots.len() * GROWTH).max(SLOTS)];
        let mask = slots.len() - 1;
        for slot in self.slots.iter().filter(|slot| **slot != EMPTY) {
            let mut at = (slot >> 32) as usize & mask;
            while slots[at] != EMPTY {
                at = (at + 1) & mask;
            }
            slots[at] = *slot;
        }
        self.slots = slots;
    }
}

/// Groups of the rows at hand, as long as these share a value that no other block has.
#[derive(Debug)]
pub(super) struct Recent {
    slots: Vec<RecentSlot>,
    held: usize,
    /// Slots of other turns are empty.
    turn: u32,
    /// The number of the value.
    lead: u32,
}

#[derive(Debug, Clone, Copy, Default)]
struct RecentSlot {
    code: u64,
    group: u32,
    turn: u32,
}

impl Recent {
    fn new() -> Recent {
        Recent { slots: vec![RecentSlot::default(); 64], held: 0, turn: 1, lead: u32::MAX }
    }

    fn begin(&mut self, lead: u32) {
        self.lead = lead;
        self.held = 0;
        self.turn = self.turn.wrapping_add(1);
        if self.turn == 0 {
            self.slots.fill(RecentSlot::default());
            self.turn = 1;
        }
    }

    #[inline]
    fn slot(&self, code: u64) -> usize {
        let mask = self.slots.len() - 1;
        let mut at = (hash_u64(code) >> 32) as usize & mask;
        while self.slots[at].turn == self.turn && self.slots[at].code != code {
            at = (at + 1) & mask;
        }
        at
    }

    #[inline]
    fn find_or_insert(&mut self, code: u64, code_of: &mut Vec<u64>) -> u32 {
        let at = self.slot(code);
        if self.slots[at].turn == self.turn {
            return self.slots[at].group;
        }
        let group = code_of.len() as u32;
        code_of.push(code | OWN);
        self.slots[at] = RecentSlot { code, group, turn: self.turn };
        self.held += 1;
        if self.held * 2 > self.slots.len() {
            self.grow();
        }
        group
    }

    #[cold]
    fn grow(&mut self) {
        let larger = vec![RecentSlot::default(); self.slots.len() * GROWTH];
        let slots = std::mem::replace(&mut self.slots, larger);
        for slot in slots.into_iter().filter(|slot| slot.turn == self.turn) {
            let at = self.slot(slot.code);
            self.slots[at] = slot;
        }
    }
}

#[inline]
fn indexed(group_after: &mut [u32], code_of: &mut Vec<u64>, code: u64) -> u32 {
    let slot = &mut group_after[code as usize];
    if *slot == 0 {
        code_of.push(code);
        *slot = code_of.len() as u32;
    }
    *slot - 1
}

#[inline]
fn table_of(hash: u64) -> usize {
    (hash >> 56) as usize % HASHED
}

impl Codes {
    /// A table for each of `codes` codes.
    pub fn indexed(codes: usize) -> Codes {
        Codes::Indexed { group_after: spare::take(codes), codes, code_of: Vec::new() }
    }

    pub fn hashed() -> Codes {
        let tables = (0..HASHED).map(Slots::new).collect();
        Codes::Hashed { tables, code_of: Vec::new(), recent: Recent::new() }
    }

    pub fn is_direct(&self) -> bool {
        matches!(self, Codes::Direct)
    }

    /// Codes fit 32 bits.
    pub fn are_narrow(&self) -> bool {
        !matches!(self, Codes::Hashed { .. })
    }

    /// Groups that have been made; `None` where every possible group is one.
    pub fn made(&self) -> Option<usize> {
        match self {
            Codes::Direct => None,
            Codes::Indexed { code_of, .. } | Codes::Hashed { code_of, .. } => Some(code_of.len()),
        }
    }

    /// Groups that are in a hash table.
    pub fn hashed_groups(&self) -> usize {
        match self {
            Codes::Hashed { tables, .. } => tables.iter().map(|table| table.held).sum(),
            _ => 0,
        }
    }

    pub fn of(&self, group: u32) -> u64 {
        match self {
            Codes::Direct => u64::from(group),
            Codes::Indexed { code_of, .. } | Codes::Hashed { code_of, .. } => code_of[group as usize] & !OWN,
        }
    }

    /// The groups of many rows. Narrow codes are in `groups` and replaced there, others are in `wide`.
    pub fn place(&mut self, groups: &mut Vec<u32>, wide: &[u64]) {
        match self {
            Codes::Direct => {}
            Codes::Indexed { group_after, code_of, .. } => {
                let group_after = group_after.as_mut_slice();
                groups.iter_mut().for_each(|code| *code = indexed(group_after, code_of, u64::from(*code)));
            }
            Codes::Hashed { tables, code_of, .. } => {
                // Rows of sorted segments repeat the code before.
                let mut last = (u64::MAX, u32::MAX);
                for codes in wide.chunks(AHEAD) {
                    // The slots of many groups are far apart: asked for together they come together.
                    let mut hashes = [0; AHEAD];
                    for (hash, code) in hashes.iter_mut().zip(codes) {
                        *hash = hash_u64(*code);
                        tables[table_of(*hash)].prefetch(*hash);
                    }
                    groups.extend(codes.iter().zip(hashes).map(|(code, hash)| {
                        if *code != last.0 {
                            last = (*code, tables[table_of(hash)].find_or_insert(hash, *code, code_of));
                        }
                        last.1
                    }));
                }
            }
        }
    }

    /// As [`Codes::place`], for rows with a value that no other block has; `leads` are its numbers, which do not descend. Their
    /// groups are looked up among those of the same value only: none of that falls out of the L1 cache.
    pub fn place_own(&mut self, groups: &mut Vec<u32>, wide: &[u64], leads: &[u32]) {
        let Codes::Hashed { code_of, recent, .. } = self else { return };
        let mut last = (u64::MAX, u32::MAX);
        groups.extend(wide.iter().zip(leads).map(|(code, lead)| {
            if *lead != recent.lead {
                recent.begin(*lead);
            }
            if *code != last.0 {
                last = (*code, recent.find_or_insert(*code, code_of));
            }
            last.1
        }));
    }

    /// The groups here of some of another worker's; false when not both hash.
    pub fn take_over(&mut self, other: &Codes, groups: Range<usize>, to: &mut Vec<u32>) -> bool {
        let Codes::Hashed { code_of: others, .. } = other else { return false };
        for codes in others[groups].chunk_by(|a, b| (a ^ b) & OWN == 0) {
            match self {
                Codes::Hashed { code_of, .. } if codes[0] & OWN != 0 => {
                    to.extend(code_of.len() as u32..(code_of.len() + codes.len()) as u32);
                    code_of.extend_from_slice(codes);
                }
                Codes::Hashed { .. } => self.place(to, codes),
                _ => return false,
            }
        }
        true
    }

    /// Goes over from hashing to a table for each of `codes` codes.
    pub fn index(&mut self, codes: usize) {
        let Codes::Hashed { code_of, .. } = self else { return };
        let code_of = std::mem::take(code_of);
        let mut group_after = spare::take(codes);
        for (code, group) in code_of.iter().zip(1..) {
            group_after[(*code & !OWN) as usize] = group;
        }
        *self = Codes::Indexed { group_after, codes, code_of };
    }

    /// Clears some of a table that the shard keeps; true when there is no more to clear.
    pub fn clear_step(&mut self) -> bool {
        let Codes::Indexed { group_after, codes, .. } = self else { return true };
        if *codes as u64 > super::id_groups::INDEXED_MAX {
            *self = Codes::Direct;
            return true;
        }
        let from = codes.saturating_sub(CLEARED);
        group_after[from..*codes].fill(0);
        *codes = from;
        if from == 0 {
            spare::keep(std::mem::take(group_after));
            *self = Codes::Direct;
        }
        from == 0
    }
}

/// Tables of group numbers that a shard keeps for its next query: a new one costs a page fault, or the clearing of a page,
/// for each part of it that a row is the first to touch, and a query with many groups touches all of it in its first vectors.
mod spare {
    use std::cell::RefCell;

    /// Tables kept on a shard, each of up to [`super::super::id_groups::INDEXED_MAX`] codes.
    const KEPT: usize = 2;

    thread_local! {
        static TABLES: RefCell<Vec<Vec<u32>>> = const { RefCell::new(Vec::new()) };
    }

    /// At least `codes` zeros.
    pub(super) fn take(codes: usize) -> Vec<u32> {
        TABLES.with_borrow_mut(|tables| match tables.iter().position(|t| t.len() >= codes) {
            Some(found) => tables.swap_remove(found),
            None => vec![0; codes],
        })
    }

    /// `table` is all zeros again.
    pub(super) fn keep(table: Vec<u32>) {
        debug_assert!(table.iter().all(|n| *n == 0));
        TABLES.with_borrow_mut(|tables| {
            tables.push(table);
            if tables.len() > KEPT {
                // The smallest goes: it serves the fewest.
                tables.sort_unstable_by_key(|t| std::cmp::Reverse(t.len()));
                tables.pop();
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::HashMap;

    proptest! {
        #[test]
        fn a_code_keeps_its_group(rows in proptest::collection::vec(0u64..3000, 0..4000), more in proptest::collection::vec(0u64..3000, 0..500)) {
            let mut model: HashMap<u64, u32> = HashMap::new();
            let mut expected = |codes: &[u64]| -> Vec<u32> {
                codes.iter().map(|code| { let next = model.len() as u32; *model.entry(*code).or_insert(next) }).collect()
            };
            let (first, second) = (expected(&rows), expected(&more));
            let mut codes = Codes::hashed();
            let mut groups = Vec::new();
            codes.place(&mut groups, &rows);
            prop_assert_eq!(&groups, &first);
            // The same with a table by code, begun after the first rows.
            codes.index(3000);
            groups = more.iter().map(|code| *code as u32).collect();
            codes.place(&mut groups, &[]);
            prop_assert_eq!(&groups, &second);
            prop_assert_eq!(codes.made(), Some(model.len()));
            for (code, group) in &model {
                prop_assert_eq!(codes.of(*group), *code);
            }
            while !codes.clear_step() {}
        }

        /// Rows in the order of a value that each block has for itself, on two workers.
        #[test]
        fn own_groups_are_the_same(rows in proptest::collection::vec((0u32..40, 0u64..200), 0..3000), shared in proptest::collection::vec(0u64..50, 0..100)) {
            let mut rows: Vec<(u32, u64)> = rows;
            rows.sort_by_key(|row| row.0);
            let half = rows.partition_point(|row| row.0 < 20);
            let mut workers = [Codes::hashed(), Codes::hashed()];
            let mut model: std::collections::HashSet<u64> = shared.iter().copied().collect();
            for (codes, rows) in workers.iter_mut().zip([&rows[..half], &rows[half..]]) {
                let mut groups = Vec::new();
                codes.place(&mut groups, &shared);
                // As vectors end: a value goes on in the next one.
                for rows in rows.chunks(100) {
                    let wide: Vec<u64> = rows.iter().map(|(lead, other)| u64::from(*lead + 1) * 1000 + other).collect();
                    let leads: Vec<u32> = rows.iter().map(|row| row.0).collect();
                    groups.clear();
                    codes.place_own(&mut groups, &wide, &leads);
                    prop_assert!(wide.iter().zip(&groups).all(|(code, group)| codes.of(*group) == *code));
                    model.extend(&wide);
                }
            }
            let [mut all, other] = workers;
            let mut to = Vec::new();
            prop_assert!(all.take_over(&other, 0..other.made().unwrap(), &mut to));
            prop_assert!(to.iter().zip(0..).all(|(to, group)| all.of(*to) == other.of(group)));
            prop_assert_eq!(all.made(), Some(model.len()));
            let codes: std::collections::HashSet<u64> = (0..model.len() as u32).map(|group| all.of(group)).collect();
            prop_assert_eq!(codes, model);
        }
    }
}
