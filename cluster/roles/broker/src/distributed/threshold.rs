//! Threshold top-k over per-server sums, in the style of TPUT.
//!
//! Each server lists its largest scores. An unlisted group scores at most the smallest listed one there, or 0 if the server
//! has no such group, which bounds every total from above. Scores may be negative, so there is no lower bound: the caller
//! must check the exact totals against [`Candidates::threshold`].

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

/// Covers the rounding of floating-point sums and of 64-bit integers converted to `f64`.
const RELATIVE_ERROR: f64 = 1e-9;

pub(super) struct ServerList<K> {
    pub scores: Vec<(K, f64)>,
    /// The server may have further groups.
    pub truncated: bool,
}

pub(super) struct Candidates<K> {
    pub groups: HashSet<K>,
    /// The total of every other group is below this.
    pub threshold: f64,
    /// The lists hold every server's share of every candidate.
    pub complete: bool,
}

/// `None` if a group that no server listed could be among the first `k`.
pub(super) fn candidates<K: Hash + Eq + Clone>(lists: &[ServerList<K>], k: usize) -> Option<Candidates<K>> {
    #[derive(Default)]
    struct Seen {
        sum: f64,
        /// The part of `unlisted_max` that is from servers that listed the group.
        resolved: f64,
        truncated_lists: usize,
    }
    let mut groups: HashMap<&K, Seen> = HashMap::new();
    let (mut unlisted_max, mut slack) = (0.0, 0.0);
    for list in lists {
        let scores = || list.scores.iter().map(|(_, score)| *score);
        let bound = if list.truncated { scores().fold(f64::INFINITY, f64::min).max(0.0) } else { 0.0 };
        unlisted_max += bound;
        slack += scores().map(f64::abs).fold(0.0, f64::max) * RELATIVE_ERROR;
        for (group, score) in &list.scores {
            let seen = groups.entry(group).or_default();
            seen.sum += score;
            seen.resolved += bound;
            seen.truncated_lists += usize::from(list.truncated);
        }
    }
    let mut sums: Vec<f64> = groups.values().map(|seen| seen.sum).collect();
    let kth = k.checked_sub(1).filter(|kth| *kth < sums.len())?;
    let threshold = *sums.select_nth_unstable_by(kth, |a, b| b.total_cmp(a)).1 - slack;
    if !threshold.is_finite() || unlisted_max + slack >= threshold {
        return None;
    }
    groups.retain(|_, seen| seen.sum + (unlisted_max - seen.resolved) + slack >= threshold);
    let truncated_lists = lists.iter().filter(|list| list.truncated).count();
    let complete = groups.values().all(|seen| seen.truncated_lists == truncated_lists);
    Some(Candidates { groups: groups.into_keys().cloned().collect(), threshold, complete })
}

/// Whether at least `k` groups of complete lists reach the threshold.
pub(super) fn is_reached<K: Hash + Eq>(lists: &[ServerList<K>], k: usize, threshold: f64) -> bool {
    let mut totals: HashMap<&K, f64> = HashMap::new();
    for (group, score) in lists.iter().flat_map(|list| &list.scores) {
        *totals.entry(group).or_default() += score;
    }
    totals.values().filter(|total| **total >= threshold).count() >= k
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 1000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn no_group_that_reaches_the_threshold_is_left_out(
            servers in vec(btree_map(0..20_u8, -4..9_i32, 0..20), 1..4),
            k in 1..4_usize,
            listed in 4..10_usize,
        ) {
            let lists = |length: usize| -> Vec<ServerList<u8>> {
                servers.iter().map(|server| {
                    let mut scores: Vec<_> = server.iter().map(|(group, n)| (*group, f64::from(n.pow(3)))).collect();
                    scores.sort_by(|a, b| b.1.total_cmp(&a.1));
                    scores.truncate(length);
                    ServerList { truncated: scores.len() == length, scores }
                }).collect()
            };
            let total = |lists: &[ServerList<u8>], group| -> f64 {
                lists.iter().flat_map(|list| &list.scores).filter(|(of, _)| *of == group).map(|(_, n)| n).sum()
            };
            let (first, all) = (lists(listed), lists(usize::MAX));
            let found = candidates(&first, k);
            prop_assume!(found.is_some());
            let found = found.unwrap();
            for group in 0..20 {
                if !found.groups.contains(&group) {
                    prop_assert!(total(&all, group) < found.threshold);
                } else if found.complete {
                    prop_assert_eq!(total(&first, group), total(&all, group));
                }
            }
            prop_assert!(!found.complete || is_reached(&all, k, found.threshold));
        }
    }
}
