//! Distinct (group, id) pairs: a bit for each pair while these are few, else a hash table, or for many groups a list. Ids that a
//! block has for itself come in order and never again, so that a look at a group's last one tells whether a pair is new.

use crate::exec::aggregate::by_group::{ByGroup, pair};
use crate::exec::aggregate::own::Own;
use crate::exec::aggregate::pair_log::PairLog;
use shard_plan::pair_set::{Help, PairSet};
use std::sync::Arc;

/// Pairs that are kept as bits: 2 MiB.
const BITS: u64 = 1 << 24;
/// As many rows as this for each possible pair leave hardly one that is not there.
const NEW: u64 = 4;
/// Of so many groups hardly all are answered.
const MANY: usize = 1024;
/// With more ids, pairs rarely repeat, and sorting the log takes twice as long as a hash set.
const LOGGED_IDS_MAX: u64 = 1 << 15;
/// Up to this many are looked at one by one.
const SOME: usize = 64;

#[derive(Debug)]
pub(crate) struct Pairs {
    /// Ids of a group, rounded up to whole words.
    stride: u64,
    groups: usize,
    held: Held,
    /// Rows so far, of one group.
    rows: u64,
    own: OwnPairs,
    /// All pairs that are not bits, once they are asked for.
    by_group: ByGroup,
}

#[derive(Debug)]
enum Held {
    Bits(Vec<u64>),
    Table {
        table: Box<PairSet<u64>>,
        /// They went to another worker.
        are_gone: bool,
        /// There were bits before: what a block has for itself may be among them.
        mixed: bool,
    },
    Log {
        log: PairLog,
        mixed: bool,
    },
}

/// Pairs of ids that a block has for itself.
#[derive(Debug, Default)]
struct OwnPairs {
    /// How many each group has, and its last id; empty while there are none.
    of_group: Vec<(u32, u32)>,
    pairs: Vec<u64>,
    /// Those of other workers, and which groups theirs are here.
    absorbed: Vec<(Vec<u64>, Vec<u32>)>,
    /// The pairs went to another worker.
    are_gone: bool,
}

impl OwnPairs {
    fn resize(&mut self, groups: usize) {
        self.of_group.resize(groups, (0, u32::MAX));
    }

    #[inline]
    fn add(&mut self, group: u32, id: u32) {
        let (count, last) = &mut self.of_group[group as usize];
        if *last != id {
            (*count, *last) = (*count + 1, id);
            self.pairs.push(pair(group, id));
        }
    }

    fn count(&self, group: u32) -> u32 {
        self.of_group.get(group as usize).map_or(0, |(count, _)| *count)
    }

    fn len(&self) -> usize {
        self.pairs.len() + self.absorbed.iter().map(|(pairs, _)| pairs.len()).sum::<usize>()
    }

    fn each(&self) -> impl Iterator<Item = u64> + Clone {
        let here = |groups: &[u32], p: u64| pair(groups[(p >> 32) as usize], p as u32);
        let absorbed =
            self.absorbed.iter().flat_map(move |(pairs, groups)| pairs.iter().map(move |p| here(groups, *p)));
        self.pairs.iter().copied().chain(absorbed)
    }

    /// As [`Pairs::absorb`]: one worker's groups come in order.
    fn absorb(&mut self, other: &mut OwnPairs, from: usize, to: &[u32], groups: usize) {
        if other.of_group.is_empty() {
            return;
        }
        self.resize(groups);
        to.iter().zip(&other.of_group[from..]).for_each(|(to, (count, _))| self.of_group[*to as usize].0 += count);
        if !std::mem::replace(&mut other.are_gone, true) {
            if !other.absorbed.is_empty() {
                other.pairs = other.each().collect();
                other.absorbed.clear();
            }
            self.absorbed.push((std::mem::take(&mut other.pairs), Vec::new()));
        }
        if let Some((_, groups)) = self.absorbed.last_mut() {
            groups.resize(from, 0);
            groups.extend_from_slice(to);
        }
    }
}

impl Pairs {
    /// For ids below `ids`.
    pub fn new(ids: u32) -> Pairs {
        Pairs {
            stride: u64::from(ids).max(1).next_multiple_of(64),
            groups: 0,
            held: Held::Bits(Vec::new()),
            rows: 0,
            own: OwnPairs::default(),
            by_group: ByGroup::default(),
        }
    }

    pub fn resize(&mut self, groups: usize) {
        self.groups = groups;
        let bits = groups as u64 * self.stride;
        match &mut self.held {
            Held::Bits(words) if bits <= BITS => words.resize((bits / 64) as usize, 0),
            Held::Bits(words) => {
                let words = std::mem::take(words);
                let mixed = !words.is_empty();
                self.held = if groups >= MANY && self.stride <= LOGGED_IDS_MAX {
                    let mut log = PairLog::new();
                    log.resize(groups);
                    Held::Log { log, mixed }
                } else {
                    Held::Table { table: Box::default(), are_gone: false, mixed }
                };
                let per = (self.stride / 64) as usize;
                for (group, words) in words.chunks_exact(per).enumerate() {
                    each(words, |id| self.add(group as u32, id));
                }
            }
            Held::Table { .. } => {}
            Held::Log { log, .. } => log.resize(groups),
        }
        if !self.own.of_group.is_empty() {
            self.own.resize(groups);
        }
    }

    /// Whether ids that a block has for itself are held apart.
    fn has_own(&mut self) -> bool {
        if !matches!(self.held, Held::Table { mixed: false, .. } | Held::Log { mixed: false, .. }) {
            return false;
        }
        self.own.resize(self.groups);
        true
    }

    #[inline]
    fn add(&mut self, group: u32, id: u32) {
        match &mut self.held {
            Held::Bits(words) => {
                let bit = u64::from(group) * self.stride + u64::from(id);
                words[(bit / 64) as usize] |= 1 << (bit % 64);
            }
            Held::Table { table, .. } => table.add(std::iter::once(pair(group, id))),
            Held::Log { log, .. } => log.add(std::iter::once((group, id))),
        }
    }

    /// Adds a pair for each of some rows in the order of the segment, `own` of whose ids the block has for itself.
    pub fn add_rows(&mut self, groups: &[u32], ids: &[u32], own: Option<Own>) {
        let own = match own {
            Some(own) if self.has_own() => own.within(ids),
            _ => 0..0,
        };
        self.add_all(&groups[..own.start], &ids[..own.start]);
        groups[own.clone()].iter().zip(&ids[own.clone()]).for_each(|(group, id)| self.own.add(*group, *id));
        self.add_all(&groups[own.end..], &ids[own.end..]);
    }

    /// As [`Pairs::add_rows`], for rows of one group.
    pub fn add_run(&mut self, group: u32, ids: &[u32], own: Option<Own>) {
        if let Held::Bits(words) = &mut self.held {
            let per = (self.stride / 64) as usize;
            let words = &mut words[group as usize * per..(group as usize + 1) * per];
            self.rows += ids.len() as u64;
            // While many are new, each look is a wrong guess.
            if self.rows < NEW * self.stride {
                return ids.iter().for_each(|id| words[(id / 64) as usize] |= 1 << (id % 64));
            }
            // As in `add_pairs`.
            for id in ids {
                let word = &mut words[(id / 64) as usize];
                if *word >> (id % 64) & 1 == 0 {
                    *word |= 1 << (id % 64);
                }
            }
            return;
        }
        self.add_each(ids.iter().map(|id| (group, *id)), own);
    }

    /// As [`Pairs::add_rows`], one pair after the other.
    pub fn add_each(&mut self, pairs: impl Iterator<Item = (u32, u32)>, own: Option<Own>) {
        match own {
            Some(own) if self.has_own() => pairs.for_each(|(group, id)| match own.has(id) {
                true => self.own.add(group, id),
                false => self.add(group, id),
            }),
            _ => self.add_pairs(pairs),
        }
    }

    fn add_all(&mut self, groups: &[u32], ids: &[u32]) {
        self.add_pairs(groups.iter().copied().zip(ids.iter().copied()));
    }

    fn add_pairs(&mut self, pairs: impl Iterator<Item = (u32, u32)>) {
        match &mut self.held {
            Held::Bits(words) => {
                let (words, stride) = (words.as_mut_slice(), self.stride);
                for (group, id) in pairs {
                    let bit = u64::from(group) * stride + u64::from(id);
                    let word = &mut words[(bit / 64) as usize];
                    // Soon hardly a pair is new: what is not written need not be waited for.
                    if *word >> (bit % 64) & 1 == 0 {
                        *word |= 1 << (bit % 64);
                    }
                }
            }
            Held::Table { table, .. } => table.add(pairs.map(|(group, id)| pair(group, id))),
            Held::Log { log, .. } => log.add(pairs),
        }
    }

    /// Adds ids of one group.
    pub fn add_to_one(&mut self, group: u32, ids: &[u32]) {
        match &mut self.held {
            Held::Bits(words) => {
                let per = (self.stride / 64) as usize;
                let words = &mut words[group as usize * per..(group as usize + 1) * per];
                ids.iter().for_each(|id| words[(id / 64) as usize] |= 1 << (id % 64));
            }
            Held::Table { .. } | Held::Log { .. } => ids.iter().for_each(|id| self.add(group, *id)),
        }
    }

    /// Pairs of all groups, or somewhat more.
    pub fn len(&self) -> usize {
        let held = match &self.held {
            Held::Bits(words) => words.iter().map(|word| word.count_ones() as usize).sum(),
            Held::Table { table, .. } => table.len(),
            Held::Log { log, .. } => log.len(),
        };
        held + self.own.len()
    }

    /// Part of what has to be done before pairs can be counted; true when that is all.
    pub fn settle_step(&mut self) -> bool {
        match &mut self.held {
            Held::Table { table, .. } => table.settle_step(self.groups),
            Held::Bits(_) | Held::Log { .. } => true,
        }
    }

    /// What others can do of it, while it is much.
    pub fn help(&self) -> Option<Arc<dyn Help>> {
        match &self.held {
            Held::Table { table, .. } => table.help(),
            Held::Bits(_) | Held::Log { .. } => None,
        }
    }

    /// Whether that may be much.
    pub fn may_need_help(&self) -> bool {
        matches!(&self.held, Held::Table { table, .. } if table.may_need_help())
    }

    /// Distinct ids of a group.
    pub fn count(&mut self, group: u32) -> u32 {
        while !self.settle_step() {}
        self.count_settled(group)
    }

    fn count_settled(&self, group: u32) -> u32 {
        let held: u32 = match &self.held {
            Held::Bits(words) => self.words(words, group).iter().map(|w| w.count_ones()).sum(),
            Held::Table { table, .. } => table.counts()[group as usize] as u32,
            Held::Log { log, .. } => log.count(group),
        };
        held + self.own.count(group)
    }

    /// Distinct ids of each of some groups.
    pub fn counts(&mut self, groups: &[u32]) -> Vec<u32> {
        while !self.settle_step() {}
        match &self.held {
            Held::Log { log, .. } if groups.len() <= SOME => {
                let mut ids = Vec::new();
                let count = |group: &u32| {
                    log.ids(*group, &mut ids);
                    ids.len() as u32 + self.own.count(*group)
                };
                groups.iter().map(count).collect()
            }
            _ => groups.iter().map(|group| self.count_settled(*group)).collect(),
        }
    }

    fn words<'w>(&self, words: &'w [u64], group: u32) -> &'w [u64] {
        let per = (self.stride / 64) as usize;
        &words[group as usize * per..(group as usize + 1) * per]
    }

    /// The ids of `groups`, and for each the place of its group among these.
    pub fn of(&mut self, groups: &[u32]) -> (Vec<u32>, Vec<u32>) {
        while !self.settle_step() {}
        let hashed = match &self.held {
            Held::Table { table, .. } => Some(&**table),
            Held::Bits(_) | Held::Log { .. } => None,
        };
        if self.by_group.len() != self.own.len() + hashed.map_or(0, PairSet::len) {
            let pairs = self.own.each().chain(hashed.into_iter().flat_map(PairSet::iter));
            self.by_group = ByGroup::new(self.groups, pairs);
        }
        let (mut ids, mut places, mut of_group) = (Vec::new(), Vec::new(), Vec::new());
        for (group, place) in groups.iter().zip(0..) {
            let before = ids.len();
            match &self.held {
                Held::Bits(words) => each(self.words(words, *group), |id| ids.push(id)),
                Held::Log { log, .. } => {
                    log.ids(*group, &mut of_group);
                    ids.extend_from_slice(&of_group);
                }
                Held::Table { .. } => {}
            }
            if self.by_group.len() > 0 {
                ids.extend_from_slice(self.by_group.of(*group));
                ids[before..].sort_unstable();
            }
            places.resize(ids.len(), place);
        }
        (ids, places)
    }

    /// Where a step from group `from` should end, if its cost follows the pairs and not the groups.
    pub fn step_end(&self, from: usize) -> Option<usize> {
        match &self.held {
            Held::Log { log, .. } => Some(log.step_end(from)),
            Held::Bits(_) | Held::Table { .. } => None,
        }
    }

    /// Adds the pairs of another's groups `from ..`, which are the groups `to` here.
    pub fn absorb(&mut self, other: &mut Pairs, from: usize, to: &[u32]) {
        self.own.absorb(&mut other.own, from, to, self.groups);
        match (&mut self.held, &other.held) {
            (Held::Bits(words), Held::Bits(more)) if self.stride == other.stride => {
                let per = (self.stride / 64) as usize;
                for (to, more) in to.iter().zip(more.chunks_exact(per).skip(from)) {
                    let words = &mut words[*to as usize * per..(*to as usize + 1) * per];
                    words.iter_mut().zip(more).for_each(|(word, more)| *word |= more);
                }
            }
            // Unless the first groups were copied, into the bits that were here then.
            (Held::Table { table, .. }, Held::Table { .. }) if other.by_group.len() == 0 => {
                if let Held::Table { table: more, are_gone, .. } = &mut other.held {
                    if !std::mem::replace(are_gone, true) {
                        table.take_over(std::mem::take(&mut **more), None);
                    }
                    table.map_groups(from, to);
                }
            }
            (_, Held::Log { .. }) => {
                let Held::Log { log: more, .. } = &mut other.held else { return };
                let pairs = more.take(from, to.len());
                self.add_pairs(pairs.map(|(group, id)| (to[group as usize - from], id)));
            }
            (_, Held::Bits(more)) => {
                for (to, group) in to.iter().zip(from as u32..) {
                    each(other.words(more, group), |id| self.add(*to, id));
                }
            }
            (_, Held::Table { .. }) => {
                while !other.settle_step() {}
                let Held::Table { table, .. } = &other.held else { return };
                if other.by_group.len() != table.len() {
                    other.by_group = ByGroup::new(other.groups, table.iter());
                }
                if other.by_group.len() > 0 {
                    let ids = |group| other.by_group.of(group).iter().copied();
                    self.add_pairs(to.iter().zip(from as u32..).flat_map(|(to, group)| ids(group).map(|id| (*to, id))));
                }
            }
        }
    }
}

fn each(words: &[u64], mut f: impl FnMut(u32)) {
    for (i, word) in words.iter().enumerate() {
        let mut rest = *word;
        while rest != 0 {
            f(i as u32 * 64 + rest.trailing_zeros());
            rest &= rest - 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    proptest! {
        /// With many ids a few groups are past the bits, so that both forms and the change between them are seen.
        #[test]
        fn equals_a_set_a_group(wide: bool, rows in proptest::collection::vec((0u32..40, 0u32..300), 0..400), cut in 0usize..400) {
            let scale = if wide { 10_007 } else { 1 };
            let mut model: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
            let mut halves = [Pairs::new(300 * scale), Pairs::new(300 * scale)];
            for (i, (group, id)) in rows.iter().enumerate() {
                let half = &mut halves[usize::from(i >= cut)];
                half.resize(half.groups.max(*group as usize + 1));
                half.add_rows(&[*group, *group], &[id * scale, id * scale], None);
                model.entry(*group).or_default().insert(id * scale);
            }
            let [mut all, mut other] = halves;
            let groups = other.groups;
            all.resize(all.groups.max(groups));
            all.absorb(&mut other, 0, &(0..groups as u32).collect::<Vec<_>>());
            for group in 0..all.groups as u32 {
                let expected: Vec<u32> = model.get(&group).into_iter().flatten().copied().collect();
                prop_assert_eq!(all.count(group) as usize, expected.len());
                prop_assert_eq!(all.of(&[group]).0, expected);
            }
        }

        /// More and more groups become known while another worker's are taken over: bits become a table between two steps.
        #[test]
        fn groups_that_come_while_others_are_taken_over(here in 1u32..200, there in 168u32..400, step in 1usize..150) {
            let (mut all, mut other) = (Pairs::new(100_000), Pairs::new(100_000));
            all.resize(here as usize);
            other.resize(there as usize);
            (0..here).for_each(|group| all.add_rows(&[group], &[group], None));
            (0..there).for_each(|group| other.add_rows(&[group, group], &[group, group + 1], None));
            for from in (0..there as usize).step_by(step) {
                let to: Vec<u32> = (from as u32..(from as u32 + step as u32).min(there)).collect();
                all.resize(all.groups.max(from + to.len()));
                all.absorb(&mut other, from, &to);
            }
            for group in 0..here.max(there) {
                let ids: Vec<u32> = if group < there { vec![group, group + 1] } else { vec![group] };
                prop_assert_eq!(all.of(&[group]).0, ids);
            }
        }

        /// Blocks of a sorted column on three workers: each has the ids between its ends for itself.
        #[test]
        fn own_ids_are_counted_once(
            rows in proptest::collection::vec((0u32..3000, 0u32..300), 0..600),
            per in 1usize..90,
            straight: bool,
            chain: bool,
        ) {
            let mut rows = rows;
            rows.sort_by_key(|row| row.1);
            let mut model: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
            let mut workers = [(); 3].map(|()| Pairs::new(10_000));
            workers.iter_mut().for_each(|pairs| pairs.resize(3000));
            for (i, block) in rows.chunks(per).enumerate() {
                // The first worker has the same groups in another order.
                let there = |group: u32| if i % 3 == 0 { 2999 - group } else { group };
                let (groups, ids): (Vec<u32>, Vec<u32>) = block.iter().map(|(group, id)| (there(*group), *id)).unzip();
                let own = Some(Own { first: ids[0], last: ids[ids.len() - 1] });
                // A block comes in several vectors.
                for (groups, ids) in groups.chunks(20).zip(ids.chunks(20)) {
                    match straight {
                        true => workers[i % 3].add_rows(groups, ids, own),
                        false => workers[i % 3].add_each(groups.iter().copied().zip(ids.iter().copied()), own),
                    }
                }
                block.iter().for_each(|(group, id)| { model.entry(*group).or_default().insert(*id); });
            }
            let [mut first, mut second, mut third] = workers;
            let absorb = |to: &mut Pairs, from: &mut Pairs, here: &dyn Fn(u32) -> u32| {
                for group in (0..3000).step_by(1000) {
                    to.absorb(from, group as usize, &(group..group + 1000).map(here).collect::<Vec<u32>>());
                }
            };
            absorb(if chain { &mut second } else { &mut third }, &mut first, &|group| 2999 - group);
            absorb(&mut third, &mut second, &|group| group);
            for (group, expected) in &model {
                prop_assert_eq!(third.count(*group) as usize, expected.len());
                prop_assert_eq!(third.of(&[*group]).0, expected.iter().copied().collect::<Vec<_>>());
            }
            // Some may be written down twice.
            let distinct = model.values().map(BTreeSet::len).sum::<usize>();
            prop_assert!((distinct..=rows.len()).contains(&third.len()), "{distinct} of {}: {}", rows.len(), third.len());
        }
    }
}
