//! Pairs of many groups, written down as they come. Few of the groups are answered, and only theirs are looked at: that costs a part
//! of a hash table, which has to find each pair in memory first.

use crate::exec::aggregate::by_group::pair;
use shard_plan::group::hash_u64;
use std::sync::OnceLock;

/// Groups that share a list. The first ones have one each: groups with most of the rows come early, and a list is sorted in one step.
const SHARED: usize = 256;
/// A list is first sorted when it has so many pairs.
const SORTED: usize = 1 << 14;

/// Pairs that are merged, counted or returned in one step, rounded up to whole lists.
const STEP_PAIRS: usize = 1 << 12;

/// Pairs that are known to be there: some groups have most rows, and these say the same again and again.
const KNOWN: usize = 1 << 12;

#[derive(Debug)]
pub(super) struct PairLog {
    lists: Vec<List>,
    /// By hash, the last pair with it.
    known: Box<[u64; KNOWN]>,
}

#[derive(Debug, Default)]
struct List {
    pairs: Vec<u64>,
    /// So many of them, from the first on, are distinct, and sorted.
    clean: usize,
    /// Distinct ids of each group, once they are asked for.
    counts: OnceLock<Box<[u32]>>,
}

/// The list of a group.
#[inline]
fn list_of(group: usize) -> usize {
    if group < SHARED { group } else { SHARED - 1 + group / SHARED }
}

impl List {
    #[inline]
    fn add(&mut self, pair: u64) {
        self.pairs.push(pair);
        if self.pairs.len() >= SORTED.max(self.clean * 2) {
            self.clean();
        }
    }

    /// Calls `f` with each group of the list, by its place, and its ids, which ascend.
    fn each(&self, mut f: impl FnMut(usize, &[u32])) {
        let place = |pair: &u64| (pair >> 32) as usize % SHARED;
        let mut ends = [0; SHARED];
        self.pairs.iter().for_each(|pair| ends[place(pair)] += 1);
        (1..SHARED).for_each(|group| ends[group] += ends[group - 1]);
        let mut next = [0; SHARED];
        next[1..].copy_from_slice(&ends[..SHARED - 1]);
        let mut ids = vec![0; self.pairs.len()];
        for pair in &self.pairs {
            let next = &mut next[place(pair)];
            ids[*next] = *pair as u32;
            *next += 1;
        }
        let mut start = 0;
        for (group, end) in ends.into_iter().enumerate() {
            let ids = &mut ids[std::mem::replace(&mut start, end)..end];
            // With a closure of its own: a development build would link a dependency's unoptimised sort.
            ids.sort_unstable_by_key(|id| *id);
            let mut distinct = usize::from(!ids.is_empty());
            for at in 1..ids.len() {
                if ids[at] != ids[distinct - 1] {
                    ids[distinct] = ids[at];
                    distinct += 1;
                }
            }
            f(group, &ids[..distinct]);
        }
    }

    #[cold]
    fn clean(&mut self) {
        let Some(first) = self.pairs.first().map(|pair| (pair >> 32) as u32 / SHARED as u32 * SHARED as u32) else {
            return;
        };
        let mut clean = Vec::with_capacity(self.pairs.len());
        self.each(|group, ids| clean.extend(ids.iter().map(|id| pair(first + group as u32, *id))));
        self.clean = clean.len();
        self.pairs = clean;
    }

    /// The ids of a group, ascending.
    fn ids(&self, group: u32, out: &mut Vec<u32>) {
        out.clear();
        let (clean, others) = self.pairs.split_at(self.clean);
        let from = clean.partition_point(|p| (p >> 32) < u64::from(group));
        out.extend(clean[from..].iter().take_while(|p| (*p >> 32) as u32 == group).map(|p| *p as u32));
        let sorted = out.len();
        out.extend(others.iter().filter(|p| (*p >> 32) as u32 == group).map(|p| *p as u32));
        if out.len() > sorted {
            out.sort_unstable();
            out.dedup();
        }
    }

    fn count(&self, group: u32) -> u32 {
        let counts = self.counts.get_or_init(|| {
            let mut counts = Vec::with_capacity(SHARED);
            self.each(|_, ids| counts.push(ids.len() as u32));
            counts.into()
        });
        counts[group as usize % SHARED]
    }
}

impl PairLog {
    pub fn new() -> PairLog {
        // No id is the greatest number.
        PairLog { lists: Vec::new(), known: Box::new([u64::MAX; KNOWN]) }
    }

    pub fn resize(&mut self, groups: usize) {
        self.lists.resize_with(groups.checked_sub(1).map_or(0, |last| list_of(last) + 1), List::default);
    }

    pub fn add(&mut self, pairs: impl Iterator<Item = (u32, u32)>) {
        let lists = self.lists.as_mut_slice();
        for (group, id) in pairs {
            let pair = pair(group, id);
            let known = &mut self.known[hash_u64(pair) as usize % KNOWN];
            if std::mem::replace(known, pair) != pair {
                lists[list_of(group as usize)].add(pair);
            }
        }
    }

    /// The ids of a group, ascending: quick for some groups.
    pub fn ids(&self, group: u32, out: &mut Vec<u32>) {
        self.lists[list_of(group as usize)].ids(group, out);
    }

    /// How many ids a group has: quick when all are asked about, after the last pair was added.
    pub fn count(&self, group: u32) -> u32 {
        self.lists[list_of(group as usize)].count(group)
    }

    /// The group before which a step that starts at `from` should end. It may be beyond the last one.
    pub fn step_end(&self, from: usize) -> usize {
        let (mut list, mut pairs) = (list_of(from), 0);
        while pairs < STEP_PAIRS && list < self.lists.len() {
            pairs += self.lists[list].pairs.len();
            list += 1;
        }
        let first_group = if list < SHARED { list } else { (list + 1 - SHARED) * SHARED };
        first_group.max(from + 1)
    }

    /// Takes the pairs of groups `from ..` out, of which there are `groups`.
    pub fn take(&mut self, from: usize, groups: usize) -> impl Iterator<Item = (u32, u32)> {
        let wanted = from as u64..(from + groups) as u64;
        let lists = if groups == 0 { 0..0 } else { list_of(from)..list_of(from + groups - 1) + 1 };
        self.lists[lists].iter_mut().flat_map(move |list| {
            let pairs = std::mem::take(list).pairs;
            // Most lists go as a whole.
            let (taken, left) = pairs.into_iter().partition::<Vec<u64>, _>(|p| wanted.contains(&(p >> 32)));
            list.pairs = left;
            taken.into_iter().map(|p| ((p >> 32) as u32, p as u32))
        })
    }

    /// Pairs, some of which may be there twice.
    pub fn len(&self) -> usize {
        self.lists.iter().map(|list| list.pairs.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_steps_are_bounded_by_pairs_and_cover_all_groups() {
        let (groups, mut log) = (3_000, PairLog::new());
        log.resize(groups);
        log.add((0..groups as u32).flat_map(|group| (0..40).map(move |id| (group, id))));
        let mut from = 0;
        while from < groups {
            let end = log.step_end(from).min(groups);
            let taken = log.take(from, end - from).count();
            assert_eq!(taken, (end - from) * 40);
            assert!(taken < STEP_PAIRS + SHARED * 40, "{taken} pairs in groups {from}..{end}");
            from = end;
        }
        assert_eq!(log.len(), 0);
    }
}
