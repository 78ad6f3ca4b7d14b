//! Spreads the replicas of many items over servers with the fewest copies.
//!
//! Each server gets a quota. Items keep the replicas that the host and zone rules allow and are filled up. The remaining
//! excess is a minimum-cost flow in which a replica costs 1 on a server that did not have it. It is solved by the
//! primal-dual method: replicas move only between servers whose prices make the move free, and prices rise on the
//! servers from which no such path leads to one below its quota.

mod tenant;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use crate::Violation;
use crate::picker::relative_load;
pub(super) use tenant::Background;

/// Zones and hosts are numbered from 0, and a host is in one zone.
#[derive(Clone, Copy)]
pub(super) struct Server {
    pub zone: usize,
    pub host: usize,
    pub weight: u64,
}

/// How many replicas of an item each zone holds when they are spread as widely as possible.
struct Spread {
    min: Vec<usize>,
    max: Vec<usize>,
    /// The replicas beyond the minimums.
    extra: usize,
}

impl Spread {
    fn new(servers: &[Server], replication: usize) -> Spread {
        let mut hosts = vec![0; servers.iter().map(|server| server.zone + 1).max().unwrap_or(0)];
        let zone_of: BTreeMap<_, _> = servers.iter().map(|server| (server.host, server.zone)).collect();
        zone_of.values().for_each(|zone| hosts[*zone] += 1);
        let capped = |level: usize| hosts.iter().map(move |count| level.min(*count));
        let level = (1..replication).find(|level| capped(*level).sum::<usize>() >= replication).unwrap_or(replication);
        let extra = replication - capped(level - 1).sum::<usize>();
        Spread { min: capped(level - 1).collect(), max: capped(level).collect(), extra }
    }
}

pub(super) struct Balancer<'a> {
    servers: &'a [Server],
    before: &'a [Vec<usize>],
    after: Vec<Vec<usize>>,
    spread: Spread,
    /// Replicas minus quota.
    excess: Vec<i64>,
    price: Vec<i64>,
    /// The items on each server.
    held: Vec<Vec<usize>>,
}

impl<'a> Balancer<'a> {
    /// Makes only the changes that the rules require. There must be at least `replication` hosts.
    pub fn new(servers: &'a [Server], before: &'a [Vec<usize>], replication: usize) -> Result<Balancer<'a>, Violation> {
        Balancer::beside(None, servers, before, replication)
    }

    /// The `background` decides between servers that have an equal claim to an item.
    pub fn beside(
        background: Option<&Background<'_>>,
        servers: &'a [Server],
        before: &'a [Vec<usize>],
        replication: usize,
    ) -> Result<Balancer<'a>, Violation> {
        let spread = Spread::new(servers, replication);
        let mut loads = vec![0; servers.len()];
        before.iter().flatten().for_each(|server| loads[*server] += 1);
        let quotas = quotas(servers, &spread, &loads, before.len(), background);
        let excess = loads.iter().zip(quotas).map(|(load, quota)| *load as i64 - quota as i64).collect();
        let (price, held) = (vec![0; servers.len()], vec![Vec::new(); servers.len()]);
        let mut this = Balancer { servers, before, after: Vec::new(), spread, excess, price, held };
        let mut after: Vec<_> = before.iter().map(|replicas| this.keep(replicas)).collect();
        for (item, replicas) in after.iter_mut().enumerate() {
            while replicas.len() < replication {
                this.add(replicas)?;
            }
            replicas.iter().for_each(|server| this.held[*server].push(item));
        }
        Ok(Balancer { after, ..this })
    }

    /// The servers of each item, after a check of their hosts and zones.
    pub fn finish(self) -> Result<Vec<Vec<usize>>, Violation> {
        let zones = self.spread.max.len();
        for replicas in &self.after {
            if (1..replicas.len()).any(|at| self.shares_host(&replicas[..at], replicas[at])) {
                return Err(Violation::spread("the balancer put two replicas on one host"));
            }
            if (0..zones).filter(|zone| self.in_zone(replicas, *zone) > 0).count() < zones.min(replicas.len()) {
                return Err(Violation::spread("the balancer left a zone unused"));
            }
        }
        Ok(self.after)
    }

    /// Brings every server to its quota.
    pub fn level(mut self) -> Balancer<'a> {
        // A path costs at most 1 per server.
        for _ in 0..=self.servers.len() {
            let mut cut_off = vec![false; self.servers.len()];
            while let Some(source) = (0..self.servers.len()).find(|at| self.excess[*at] > 0 && !cut_off[*at]) {
                if let Some(path) = self.find_path(source, &mut cut_off) {
                    self.push_along(&path);
                }
            }
            if !cut_off.contains(&true) {
                break;
            }
            self.price.iter_mut().zip(cut_off).for_each(|(price, cut_off)| *price += i64::from(cut_off));
        }
        self
    }

    fn keep(&mut self, replicas: &[usize]) -> Vec<usize> {
        let mut kept = replicas.to_vec();
        kept.sort_by_key(|server| self.excess[*server]);
        let mut at = 0;
        while let Some(&server) = kept.get(at) {
            if self.zone_has_room(&kept[..at], self.servers[server].zone) && !self.shares_host(&kept[..at], server) {
                at += 1;
            } else {
                self.excess[kept.remove(at)] -= 1;
            }
        }
        kept
    }

    fn add(&mut self, replicas: &mut Vec<usize>) -> Result<(), Violation> {
        let has_room: Vec<bool> = (0..self.spread.max.len()).map(|zone| self.zone_has_room(replicas, zone)).collect();
        let mut best = (i64::MAX, None);
        for (at, server) in self.servers.iter().enumerate() {
            if self.excess[at] < best.0 && has_room[server.zone] && !self.shares_host(replicas, at) {
                best = (self.excess[at], Some(at));
            }
        }
        let server = best.1.ok_or_else(|| Violation::spread("the balancer found no host for a replica"))?;
        self.excess[server] += 1;
        replicas.push(server);
        Ok(())
    }

    fn in_zone(&self, replicas: &[usize], zone: usize) -> usize {
        replicas.iter().filter(|server| self.servers[**server].zone == zone).count()
    }

    fn shares_host(&self, replicas: &[usize], server: usize) -> bool {
        replicas.iter().any(|other| self.servers[*other].host == self.servers[server].host)
    }

    fn zone_has_room(&self, replicas: &[usize], zone: usize) -> bool {
        let Spread { min, max, extra } = &self.spread;
        let extra_used = || (0..min.len()).filter(|zone| self.in_zone(replicas, *zone) > min[*zone]).count();
        let count = self.in_zone(replicas, zone);
        count < min[zone] || (count < max[zone] && extra_used() < *extra)
    }

    fn may_change_zone(&self, item: usize, from: usize, to: usize) -> bool {
        let count = |zone| self.in_zone(&self.after[item], zone);
        from == to || (count(to) < self.spread.max[to] && count(from) > self.spread.min[from])
    }

    fn cost(&self, item: usize, server: usize) -> i64 {
        self.price[server] + i64::from(!self.before[item].contains(&server))
    }

    fn is_free_move(&self, item: usize, from: usize, to: usize) -> bool {
        let (source, target) = (self.servers[from], self.servers[to]);
        self.cost(item, from) == self.cost(item, to)
            && self.may_change_zone(item, source.zone, target.zone)
            && (source.host == target.host || !self.shares_host(&self.after[item], to))
    }

    /// The shortest chain of free moves to a server below its quota. Without one, marks the servers that it reached.
    fn find_path(&self, source: usize, cut_off: &mut [bool]) -> Option<Vec<usize>> {
        let mut parent: Vec<Option<usize>> = vec![None; self.servers.len()];
        // By price and zone, so that an item skips the servers that it cannot move to.
        let mut unreached: BTreeMap<i64, Vec<Vec<usize>>> = BTreeMap::new();
        for server in (0..self.servers.len()).filter(|server| *server != source && !cut_off[*server]) {
            let zones = unreached.entry(self.price[server]).or_insert_with(|| vec![Vec::new(); self.spread.max.len()]);
            zones[self.servers[server].zone].push(server);
        }
        let (mut queue, mut found) = (VecDeque::from([source]), Vec::new());
        while let Some(from) = queue.pop_front() {
            for &item in &self.held[from] {
                let is_free = |to: usize| self.is_free_move(item, from, to);
                found.extend(self.before[item].iter().copied().filter(|to| *to != from && is_free(*to)));
                for (zone, servers) in unreached.get_mut(&(self.cost(item, from) - 1)).into_iter().flatten().enumerate()
                {
                    if !servers.is_empty() && self.may_change_zone(item, self.servers[from].zone, zone) {
                        found.extend(servers.extract_if(.., |to| is_free(*to)));
                    }
                }
                for to in found.drain(..) {
                    if to == source || cut_off[to] || parent[to].is_some() {
                        continue;
                    }
                    parent[to] = Some(from);
                    if self.excess[to] < 0 {
                        let mut path: Vec<_> = std::iter::successors(Some(to), |server| parent[*server]).collect();
                        path.reverse();
                        return Some(path);
                    }
                    queue.push_back(to);
                }
            }
        }
        cut_off[source] = true;
        cut_off.iter_mut().zip(parent).for_each(|(cut_off, parent)| *cut_off |= parent.is_some());
        None
    }

    /// Excess that a hop cannot pass on stays with its server, which becomes a source itself.
    fn push_along(&mut self, path: &[usize]) {
        let mut cursors = vec![0; path.len()];
        while self.excess[path[0]] > 0 && self.excess[path[path.len() - 1]] < 0 {
            for (hop, cursor) in path.windows(2).zip(&mut cursors) {
                let (from, to) = (hop[0], hop[1]);
                let next = self.held[from][*cursor..].iter().position(|item| self.is_free_move(*item, from, to));
                let Some(next) = next else { return };
                *cursor += next;
                let item = self.held[from].swap_remove(*cursor);
                self.held[to].push(item);
                self.after[item].iter_mut().filter(|server| **server == from).for_each(|server| *server = to);
                self.excess[from] -= 1;
                self.excess[to] += 1;
            }
        }
    }
}

/// Hands out the replicas one by one to the least loaded server that the rules allow. Ties go to a server that has the
/// replica already, so a balanced table stays as it is.
fn quotas(
    servers: &[Server],
    spread: &Spread,
    loads: &[usize],
    items: usize,
    background: Option<&Background<'_>>,
) -> Vec<usize> {
    let mut quotas = vec![0; servers.len()];
    let (mut on_host, mut in_zone) = (vec![0; servers.len()], vec![0; spread.max.len()]);
    let rank = |at: usize, quota: usize| {
        let in_tenant = background.map(|background| background.rank(at, servers[at], quota, quota < loads[at]));
        Reverse((relative_load(quota as u64, servers[at].weight), in_tenant, quota >= loads[at], at))
    };
    let mut queue: BinaryHeap<_> = (0..servers.len()).map(|at| rank(at, 0)).collect();
    let mut extra_left = spread.extra * items;
    while let Some(Reverse((.., at))) = queue.pop() {
        let Server { zone, host, .. } = servers[at];
        let is_extra = in_zone[zone] >= spread.min[zone] * items;
        if on_host[host] < items && in_zone[zone] < spread.max[zone] * items && (!is_extra || extra_left > 0) {
            extra_left -= usize::from(is_extra);
            on_host[host] += 1;
            in_zone[zone] += 1;
            quotas[at] += 1;
            queue.push(rank(at, quotas[at]));
        }
    }
    quotas
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(places: &[(usize, usize)]) -> Vec<Server> {
        places.iter().map(|&(zone, host)| Server { zone, host, weight: 1 }).collect()
    }

    #[test]
    fn too_few_hosts_are_an_error() {
        let (servers, before) = (servers(&[(0, 0), (0, 0)]), [Vec::new()]);
        let violation = Balancer::new(&servers, &before, 2).and_then(Balancer::finish).unwrap_err();
        assert!(violation.to_string().contains("no host"), "{violation}");
    }

    #[test]
    fn a_result_is_checked_for_hosts_and_zones() {
        let (servers, before) = (servers(&[(0, 0), (0, 0), (0, 1), (1, 2)]), [Vec::new()]);
        let finish =
            |replicas| Balancer { after: vec![replicas], ..Balancer::new(&servers, &before, 2).unwrap() }.finish();
        assert!(finish(vec![0, 1]).unwrap_err().to_string().contains("one host"));
        assert!(finish(vec![0, 2]).unwrap_err().to_string().contains("zone"));
        assert_eq!(finish(vec![0, 3]), Ok(vec![vec![0, 3]]));
    }
}
