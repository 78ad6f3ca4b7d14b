//! Levels a tenant's load while each server keeps its share of a table's items.
//!
//! Two choices are left for that: which servers get the items that do not divide evenly, and which items a server gets.

use super::{Balancer, Server};

/// A server keeps its items up to this multiple of its share.
const KEEP_UP_TO: f64 = 1.02;
/// Items are swapped between two servers if one has more than this multiple of the other's load.
const SWAP_ABOVE: f64 = 1.1;

/// Sizes are bytes, or 1 for each stream partition.
pub(in crate::rebalance) struct Background<'a> {
    /// The load of the other tables on each server.
    others: Vec<u64>,
    sizes: &'a [u64],
    mean_size: f64,
    /// The fair load per weight of each zone's servers.
    shares: Vec<f64>,
}

impl<'a> Background<'a> {
    pub(in crate::rebalance) fn new(
        servers: &[Server],
        others: Vec<u64>,
        sizes: &'a [u64],
        before: &[Vec<usize>],
        replication: usize,
    ) -> Background<'a> {
        let own = sizes.iter().sum::<u64>() as f64;
        let weights = servers.iter().map(|server| server.weight).sum::<u64>() as f64;
        let overall = (others.iter().sum::<u64>() as f64 + own * replication as f64) / weights;
        let mut zones = vec![(0, 0); servers.iter().map(|server| server.zone + 1).max().unwrap_or(0)];
        for (server, load) in servers.iter().zip(loads(&others, sizes, before)) {
            zones[server.zone] = (zones[server.zone].0 + load, zones[server.zone].1 + server.weight);
        }
        // A zone that must hold one replica of everything on many servers stays below the overall mean.
        let shares = zones.into_iter().map(|(load, weight)| overall.min(load as f64 / weight as f64)).collect();
        Background { others, sizes, mean_size: (own / sizes.len() as f64).max(1.0), shares }
    }

    /// Orders the servers that could get one more item beyond their `quota`. The smallest gets it.
    pub(super) fn rank(&self, at: usize, server: Server, quota: usize, has_it: bool) -> u64 {
        let load = |items: f64| (self.others[at] as f64 + items * self.mean_size) / server.weight as f64;
        let halfway = load(quota as f64 + 0.5);
        // Non-negative floats order like their bits.
        match has_it {
            true if halfway <= self.shares[server.zone] * KEEP_UP_TO => 0,
            true => load(quota as f64).to_bits(),
            false => halfway.to_bits(),
        }
    }
}

fn loads(others: &[u64], sizes: &[u64], replicas: &[Vec<usize>]) -> Vec<u64> {
    let mut loads = others.to_vec();
    replicas.iter().zip(sizes).for_each(|(servers, size)| servers.iter().for_each(|at| loads[*at] += size));
    loads
}

impl Balancer<'_> {
    /// Swaps large items of the fullest servers for small items of the emptiest.
    pub(in crate::rebalance) fn swap_by_size(mut self, background: &Background<'_>) -> Self {
        let (sizes, servers) = (background.sizes, self.servers);
        let (mut loads, smallest) = (loads(&background.others, sizes, &self.after), sizes.iter().min().unwrap_or(&0));
        let has_large = |items: &Vec<usize>| items.iter().any(|item| sizes[*item] > 2 * smallest);
        let mut open: Vec<bool> = self.held.iter().map(has_large).collect();
        // Each swap lowers the sum of the squared loads, so this ends.
        loop {
            let relative = |at: usize| loads[at] as f64 / servers[at].weight as f64;
            let by_load = |a: &usize, b: &usize| relative(*a).total_cmp(&relative(*b));
            let Some(full) = (0..servers.len()).filter(|at| open[*at]).max_by(by_load) else { return self };
            let in_zone = (0..servers.len()).filter(|at| servers[*at].zone == servers[full].zone).min_by(by_load);
            let emptiest = [(0..servers.len()).min_by(by_load), in_zone].into_iter().flatten();
            let swap = emptiest.filter(|empty| relative(full) > relative(*empty) * SWAP_ABOVE).find_map(|empty| {
                let [a, b] = [full, empty].map(|at| servers[at].weight as f64);
                let excess = (relative(full) - relative(empty)) * a * b / (a + b);
                Some((empty, self.find_swap(full, empty, excess, sizes)?))
            });
            let Some((empty, (large, small))) = swap else {
                open[full] = false;
                continue;
            };
            for (item, from, to) in [(large, full, empty), (small, empty, full)] {
                self.held[from].retain(|other| *other != item);
                self.held[to].push(item);
                self.after[item].iter_mut().filter(|at| **at == from).for_each(|at| *at = to);
                (loads[from], loads[to]) = (loads[from] - sizes[item], loads[to] + sizes[item]);
            }
        }
    }

    /// Moving `excess` would make the two servers equal. A swap shifts at least a third of the bytes that it copies.
    fn find_swap(&self, full: usize, empty: usize, excess: f64, sizes: &[u64]) -> Option<(usize, usize)> {
        let movable = |from: usize, to: usize| {
            self.held[from].iter().copied().filter(move |item| {
                self.may_change_zone(*item, self.servers[from].zone, self.servers[to].zone)
                    && !self.shares_host(&self.after[*item], to)
            })
        };
        let small = movable(empty, full).min_by_key(|item| sizes[*item])?;
        let helps =
            |item: &usize| sizes[*item] > 2 * sizes[small] && (sizes[*item] - sizes[small]) as f64 <= excess * 1.5;
        Some((movable(full, empty).filter(helps).max_by_key(|item| sizes[*item])?, small))
    }
}
