//! How often each id occurs in each group: what percentiles need to know. Ids of a dictionary are in the order of their values.

/// The ids of many groups, with their counts.
#[derive(Debug)]
pub(crate) struct IdTally {
    /// Ids are below this.
    ids: u32,
    groups: Vec<Held>,
}

/// A group has a list up to so many rows for each id: the lists of many groups grow at their ends, where the counts of each would be
/// looked for all over the memory.
const LISTED: usize = 4;
/// With fewer rows for each id than one in this many, a list is sorted.
const SORTED: usize = 16;
/// The counts of so many ids are small beside what else a query holds.
const COUNTED: u32 = 1 << 20;
/// The counts of so many ids stay in the cache where there is one group.
const FEW: u32 = 1 << 16;

/// Those of one group.
#[derive(Debug, Clone)]
enum Held {
    /// As they came.
    List(Vec<u32>),
    /// How often each id has come.
    Counts(Box<[u64]>),
}

impl Held {
    #[inline]
    fn add_one(&mut self, id: u32, ids: u32) {
        match self {
            Held::Counts(counts) => counts[id as usize] += 1,
            Held::List(list) if list.len() < LISTED * ids as usize => list.push(id),
            Held::List(_) => self.count(ids)[id as usize] += 1,
        }
    }

    fn add(&mut self, id: u32, n: u64, ids: u32) {
        match self {
            Held::Counts(counts) => counts[id as usize] += n,
            Held::List(list) if list.len() as u64 + n <= (LISTED * ids as usize) as u64 => {
                list.extend(std::iter::repeat_n(id, n as usize));
            }
            Held::List(_) => self.count(ids)[id as usize] += n,
        }
    }

    #[cold]
    fn count(&mut self, ids: u32) -> &mut [u64] {
        if let Held::List(list) = self {
            let mut counts = vec![0; ids as usize].into_boxed_slice();
            list.iter().for_each(|id| counts[*id as usize] += 1);
            *self = Held::Counts(counts);
        }
        match self {
            Held::Counts(counts) => counts,
            Held::List(_) => &mut [],
        }
    }

    /// Calls `f` with each id that has come, in ascending order, and how often.
    fn each(&mut self, ids: u32, mut f: impl FnMut(u32, u64)) {
        let counted = |rows: usize| rows > ids as usize / if ids <= COUNTED { SORTED } else { 1 };
        if matches!(self, Held::List(list) if counted(list.len())) {
            self.count(ids);
        }
        match self {
            Held::List(list) => {
                list.sort_unstable();
                list.chunk_by(|a, b| a == b).for_each(|same| f(same[0], same.len() as u64));
            }
            Held::Counts(counts) => {
                let each = counts.iter().zip(0..).filter(|(n, _)| **n > 0);
                each.for_each(|(n, id)| f(id, *n));
            }
        }
    }
}

impl IdTally {
    pub fn new(ids: u32) -> IdTally {
        IdTally { ids, groups: Vec::new() }
    }

    pub fn resize(&mut self, groups: usize) {
        self.groups.resize(groups, Held::List(Vec::new()));
    }

    pub fn add_rows(&mut self, groups: &[u32], ids: &[u32]) {
        groups.iter().zip(ids).for_each(|(group, id)| self.groups[*group as usize].add_one(*id, self.ids));
    }

    /// Adds ids of one group.
    pub fn add_run(&mut self, group: u32, ids: &[u32]) {
        let alone = self.groups.len() == 1 && self.ids <= FEW;
        let held = &mut self.groups[group as usize];
        if alone {
            held.count(self.ids);
        }
        if let Held::Counts(counts) = held {
            return ids.iter().for_each(|id| counts[*id as usize] += 1);
        }
        ids.iter().for_each(|id| held.add_one(*id, self.ids));
    }

    /// Adds an id that `n` rows have.
    pub fn add(&mut self, group: u32, id: u32, n: u64) {
        self.groups[group as usize].add(id, n, self.ids);
    }

    /// Adds another's groups `from ..`, which are the groups `to` here.
    pub fn absorb(&mut self, other: &mut IdTally, from: usize, to: &[u32]) {
        for (to, more) in to.iter().zip(&mut other.groups[from..]) {
            let held = &mut self.groups[*to as usize];
            if matches!((&*held, &*more), (Held::List(_), Held::Counts(_))) {
                std::mem::swap(held, more);
            }
            match more {
                Held::List(list) => list.iter().for_each(|id| held.add_one(*id, self.ids)),
                Held::Counts(_) => more.each(self.ids, |id, n| held.add(id, n, self.ids)),
            }
            *more = Held::List(Vec::new());
        }
    }

    /// Calls `f` with the place of each of some groups, its ids in ascending order, and their counts.
    pub fn each(&mut self, groups: &[u32], mut f: impl FnMut(u32, u32, u64)) {
        for (group, place) in groups.iter().zip(0..) {
            self.groups[*group as usize].each(self.ids, |id, n| f(place, id, n));
        }
    }

    /// How many rows a group has.
    pub fn rows(&self, group: u32) -> u64 {
        match &self.groups[group as usize] {
            Held::List(list) => list.len() as u64,
            Held::Counts(counts) => counts.iter().sum(),
        }
    }

    /// The ids at two places of a group's rows in their order, which are the same or next to each other.
    pub fn at(&mut self, group: u32, low: u64, high: u64) -> (u32, u32) {
        if low > high {
            // A percentile of descending values comes from above.
            let (high, low) = self.at(group, high, low);
            return (low, high);
        }
        match &mut self.groups[group as usize] {
            Held::List(list) => {
                let (before, found, _) = list.select_nth_unstable(high as usize);
                let found = *found;
                (if low < high { before.iter().max().copied().unwrap_or(found) } else { found }, found)
            }
            Held::Counts(counts) => {
                let mut end = 0;
                let (mut first, mut last) = (None, 0);
                for (n, id) in counts.iter().zip(0..) {
                    end += n;
                    if first.is_none() && end > low {
                        first = Some(id);
                    }
                    if end > high {
                        last = id;
                        break;
                    }
                }
                (first.unwrap_or(last), last)
            }
        }
    }

    /// Ids that are held, or places for them.
    pub fn len(&self) -> usize {
        let held = |held: &Held| match held {
            Held::List(list) => list.len(),
            Held::Counts(counts) => counts.len(),
        };
        self.groups.iter().map(held).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn counts_are_those_of_a_map(rows in proptest::collection::vec((0u32..5, 0u32..40, 1u64..4, any::<bool>()), 0..900)) {
            let (mut tally, mut other) = (IdTally::new(40), IdTally::new(40));
            tally.resize(5);
            other.resize(6);
            let mut expected = BTreeMap::new();
            for (group, id, n, here) in rows {
                match (here, n) {
                    (true, 1) => tally.add_rows(&[group], &[id]),
                    (true, n) => tally.add(group, id, n),
                    // One group before the others stays behind.
                    (false, n) => other.add_run(group + 1, &vec![id; n as usize]),
                }
                *expected.entry((group, id)).or_insert(0) += n;
            }
            other.add(0, 7, 1);
            tally.absorb(&mut other, 1, &[0, 1, 2, 3, 4]);
            let mut found = Vec::new();
            tally.each(&[0, 1, 2, 3, 4], |place, id, n| found.push(((place, id), n)));
            prop_assert_eq!(found, expected.clone().into_iter().collect::<Vec<_>>());
            for group in 0..5 {
                let of_group = expected.iter().filter(|((of, _), _)| *of == group);
                let all: Vec<u32> = of_group.flat_map(|((_, id), n)| std::iter::repeat_n(*id, *n as usize)).collect();
                prop_assert_eq!(tally.rows(group), all.len() as u64);
                for high in 0..all.len() {
                    for low in high.saturating_sub(1)..(high + 2).min(all.len()) {
                        prop_assert_eq!(tally.at(group, low as u64, high as u64), (all[low], all[high]));
                    }
                }
            }
        }
    }
}
