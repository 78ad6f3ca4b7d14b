//! Chooses the server for one more replica, in time logarithmic in the number of servers.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{Node, Topology};
use cluster_types::{NodeId, NodeRole};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Fixed-point scale of load divided by weight.
const SCALE: u64 = 1 << 24;

struct Server {
    zone: usize,
    host: usize,
    weight: u64,
    load: u64,
    lost: bool,
    rank: Rank,
}

/// The smallest is the best candidate of its zone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    down: bool,
    relative_load: u64,
    tie_break: u64,
    id: NodeId,
    host: usize,
}

#[derive(Default)]
struct Zone {
    candidates: BTreeSet<Rank>,
    weight: u64,
    load: u64,
}

pub(crate) struct Picker {
    servers: BTreeMap<NodeId, Server>,
    zones: Vec<Zone>,
    /// In round-robin mode, the latest turn.
    turn: Option<u64>,
}

impl Picker {
    /// `seed` breaks ties, so that small tables do not all start on the same server.
    pub(crate) fn new(topology: &Topology, members: &[&Node], lost: &BTreeSet<NodeId>, seed: u64) -> Picker {
        let (mut zone_ids, mut host_ids, mut servers) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for node in topology.nodes_with(NodeRole::Server) {
            let (zone, host) = (intern(&mut zone_ids, &node.zone), intern(&mut host_ids, &node.host_id));
            let weight = u64::from(node.weight);
            let tie_break = xxh3_64_with_seed(&node.id.0.to_le_bytes(), seed) / weight;
            let down = !node.up || topology.is_claimed(node.id);
            let rank = Rank { down, relative_load: 0, tie_break, id: node.id, host };
            servers.insert(node.id, Server { zone, host, weight, load: 0, lost: lost.contains(&node.id), rank });
        }
        let mut zones: Vec<Zone> = zone_ids.iter().map(|_| Zone::default()).collect();
        for server in members.iter().filter(|node| node.enabled).map(|node| &servers[&node.id]) {
            if !server.lost {
                zones[server.zone].candidates.insert(server.rank);
                zones[server.zone].weight += server.weight;
            }
        }
        Picker { servers, zones, turn: None }
    }

    pub(crate) fn is_removed(&self, id: NodeId) -> bool {
        !self.servers.contains_key(&id)
    }

    pub(crate) fn is_lost(&self, id: NodeId) -> bool {
        self.servers.get(&id).is_none_or(|server| server.lost)
    }

    pub(crate) fn count_up(&self, ids: &[NodeId]) -> usize {
        self.known(ids).filter(|server| !server.rank.down).count()
    }

    pub(crate) fn count_zones(&self, ids: &[NodeId]) -> usize {
        self.known(ids).map(|server| server.zone).collect::<BTreeSet<_>>().len()
    }

    pub(crate) fn zone(&self, id: NodeId) -> Option<usize> {
        self.servers.get(&id).map(|server| server.zone)
    }

    pub(crate) fn min_weight(&self, ids: &[NodeId]) -> u64 {
        self.known(ids).map(|server| server.weight).min().unwrap_or(1)
    }

    /// Whether none of the servers is disabled or outside the tenant.
    pub(crate) fn all_eligible(&self, ids: &[NodeId]) -> bool {
        self.known(ids).all(|server| server.lost || self.zones[server.zone].candidates.contains(&server.rank))
    }

    pub(crate) fn live_candidates(&self) -> usize {
        self.candidates().filter(|rank| !rank.down).count()
    }

    pub(crate) fn add_load(&mut self, id: NodeId, units: u64) {
        let Some(server) = self.servers.get_mut(&id) else { return };
        let zone = &mut self.zones[server.zone];
        let is_candidate = zone.candidates.remove(&server.rank);
        server.load += units;
        server.rank.relative_load = relative_load(server.load, server.weight);
        if is_candidate {
            zone.load += units;
            zone.candidates.insert(server.rank);
        }
    }

    /// Ranks zones by their load after a pick. Otherwise small zones could pair up and leave a large one's servers idle.
    pub(crate) fn prefer_large_zones(&mut self) {
        self.zones.iter_mut().for_each(|zone| zone.load += 1);
    }

    /// Narrows the candidates to those already in use, topped up to `count` across zones.
    pub(crate) fn limit(&mut self, count: usize) {
        let mut kept: Vec<NodeId> = self.candidates().filter(|r| r.relative_load > 0).map(|r| r.id).collect();
        while kept.len() < count
            && let Some(id) = self.best(&kept, true)
        {
            kept.push(id);
        }
        for zone in &mut self.zones {
            zone.candidates.retain(|rank| kept.contains(&rank.id));
        }
    }

    /// Picks a server to join `replicas` and counts the load. With `allow_down`, a server that is down is chosen if
    /// that is the only way to spread over the zones.
    pub(crate) fn pick(&mut self, replicas: &[NodeId], allow_down: bool) -> Option<NodeId> {
        self.best(replicas, allow_down).inspect(|id| self.count_pick(*id))
    }

    /// Counts a server that another table has picked, if it can join `replicas`.
    pub(crate) fn adopt(&mut self, id: NodeId, replicas: &[NodeId]) -> bool {
        let is_apart = |server: &Server| self.known(replicas).all(|other| other.host != server.host);
        let fits =
            self.servers.get(&id).is_some_and(|server| !server.lost && is_apart(server)) && self.all_eligible(&[id]);
        self.add_load(id, u64::from(fits));
        fits
    }

    /// From now on, picks the server that has waited longest. `used` are the earlier picks, oldest first.
    pub(crate) fn take_turns(&mut self, used: impl DoubleEndedIterator<Item = NodeId>) {
        self.turn = Some(self.servers.values().map(|server| server.load).max().unwrap_or(0));
        let mut seen = BTreeSet::new();
        let latest_first: Vec<_> = used.rev().filter(|id| seen.insert(*id)).collect();
        latest_first.into_iter().rev().for_each(|id| self.count_pick(id));
    }

    fn count_pick(&mut self, id: NodeId) {
        self.turn = self.turn.map(|turn| turn + 1);
        let to_the_back = self.turn.zip(self.servers.get(&id)).map(|(turn, server)| turn * server.weight - server.load);
        self.add_load(id, to_the_back.unwrap_or(1));
    }

    fn best(&self, replicas: &[NodeId], allow_down: bool) -> Option<NodeId> {
        let taken: Vec<&Server> = self.known(replicas).collect();
        let best_of_zone = |(index, zone): (usize, &Zone)| {
            let rank = zone.candidates.iter().find(|rank| taken.iter().all(|server| server.host != rank.host))?;
            let in_zone = taken.iter().filter(|server| server.zone == index && !server.lost).count();
            // Draining zones evenly keeps the last idle servers from all being in one zone.
            let zone_load = relative_load(zone.load, zone.weight);
            (allow_down || !rank.down).then_some((in_zone, rank.down, rank.relative_load, zone_load, *rank))
        };
        self.zones.iter().enumerate().filter_map(best_of_zone).min().map(|(.., rank)| rank.id)
    }

    fn candidates(&self) -> impl Iterator<Item = &Rank> {
        self.zones.iter().flat_map(|zone| &zone.candidates)
    }

    fn known(&self, ids: &[NodeId]) -> impl Iterator<Item = &Server> {
        ids.iter().filter_map(|id| self.servers.get(id))
    }
}

pub(crate) fn relative_load(load: u64, weight: u64) -> u64 {
    load * SCALE / weight
}

pub(crate) fn intern<'a>(ids: &mut BTreeMap<&'a str, usize>, name: &'a str) -> usize {
    let next = ids.len();
    *ids.entry(name).or_insert(next)
}
