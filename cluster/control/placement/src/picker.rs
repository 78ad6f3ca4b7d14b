//! Chooses the server for one more replica, in time logarithmic in the number of servers.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{Node, Topology};
use cluster_types::{NodeId, NodeRole};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::pools::FaultDomains;

/// Fixed-point scale of load divided by weight.
const SCALE: u64 = 1 << 24;

/// Zones and hosts are known by the hashes of their names. A pool may take the place of the zone.
#[derive(Clone, Copy)]
struct Server {
    zone: u64,
    host: u64,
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
    host: u64,
}

#[derive(Default)]
struct Zone {
    candidates: BTreeSet<Rank>,
    weight: u64,
    load: u64,
}

pub(crate) struct Picker {
    topology: Topology,
    domains: FaultDomains,
    lost: BTreeSet<NodeId>,
    seed: u64,
    /// The members, and other servers once they have load. The rest of the fleet is looked up when needed.
    servers: BTreeMap<NodeId, Server>,
    zones: BTreeMap<u64, Zone>,
    /// In round-robin mode, the latest turn.
    turn: Option<u64>,
}

impl Picker {
    /// `seed` breaks ties, so that small tables do not all start on the same server.
    pub(crate) fn new(
        topology: &Topology,
        domains: &FaultDomains,
        members: &[&Node],
        lost: &BTreeSet<NodeId>,
        seed: u64,
    ) -> Picker {
        let (servers, zones) = Default::default();
        let (topology, domains, lost) = (topology.clone(), domains.clone(), lost.clone());
        let mut picker = Picker { topology, domains, lost, seed, servers, zones, turn: None };
        for node in members {
            let server = picker.describe(node);
            picker.servers.insert(node.id, server);
            if node.enabled && !server.lost {
                let zone = picker.zones.entry(server.zone).or_default();
                zone.candidates.insert(server.rank);
                zone.weight += server.weight;
            }
        }
        picker
    }

    fn describe(&self, node: &Node) -> Server {
        let (zone, host, weight) =
            (xxh3_64(self.domains.of(node).as_bytes()), xxh3_64(node.host_id.as_bytes()), u64::from(node.weight));
        let tie_break = xxh3_64_with_seed(&node.id.0.to_le_bytes(), self.seed) / weight;
        let down = !node.up || self.topology.is_claimed(node.id);
        let rank = Rank { down, relative_load: 0, tie_break, id: node.id, host };
        Server { zone, host, weight, load: 0, lost: self.lost.contains(&node.id), rank }
    }

    fn node(&self, id: NodeId) -> Option<&Node> {
        self.topology.node(id).filter(|node| node.roles.contains(NodeRole::Server))
    }

    fn server(&self, id: NodeId) -> Option<Server> {
        self.servers.get(&id).copied().or_else(|| Some(self.describe(self.node(id)?)))
    }

    pub(crate) fn is_removed(&self, id: NodeId) -> bool {
        self.server(id).is_none()
    }

    pub(crate) fn is_lost(&self, id: NodeId) -> bool {
        self.server(id).is_none_or(|server| server.lost)
    }

    pub(crate) fn count_up(&self, ids: &[NodeId]) -> usize {
        self.known(ids).filter(|server| !server.rank.down).count()
    }

    pub(crate) fn count_zones(&self, ids: &[NodeId]) -> usize {
        self.known(ids).map(|server| server.zone).collect::<BTreeSet<_>>().len()
    }

    pub(crate) fn zone(&self, id: NodeId) -> Option<&str> {
        self.node(id).map(|node| self.domains.of(node))
    }

    pub(crate) fn min_weight(&self, ids: &[NodeId]) -> u64 {
        self.known(ids).map(|server| server.weight).min().unwrap_or(1)
    }

    /// Whether none of the servers is disabled or outside the tenant.
    pub(crate) fn all_eligible(&self, ids: &[NodeId]) -> bool {
        let is_candidate =
            |server: &Server| self.zones.get(&server.zone).is_some_and(|zone| zone.candidates.contains(&server.rank));
        self.known(ids).all(|server| server.lost || is_candidate(&server))
    }

    pub(crate) fn live_candidates(&self) -> usize {
        self.candidates().filter(|rank| !rank.down).count()
    }

    pub(crate) fn add_load(&mut self, id: NodeId, units: u64) {
        let Some(server) = self.server(id) else { return };
        let (zone, server) = (self.zones.entry(server.zone).or_default(), self.servers.entry(id).or_insert(server));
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
        self.zones.values_mut().for_each(|zone| zone.load += 1);
    }

    /// Narrows the candidates to those already in use, topped up to `count` across zones.
    pub(crate) fn limit(&mut self, count: usize) {
        let mut kept: Vec<NodeId> = self.candidates().filter(|r| r.relative_load > 0).map(|r| r.id).collect();
        while kept.len() < count
            && let Some(id) = self.best(&kept, true)
        {
            kept.push(id);
        }
        for zone in self.zones.values_mut() {
            zone.candidates.retain(|rank| kept.contains(&rank.id));
        }
    }

    /// Picks a server to join `replicas` and counts the load. With `allow_down`, a server that is down is chosen if
    /// that is the only way to spread over the zones.
    pub(crate) fn pick(&mut self, replicas: &[NodeId], allow_down: bool) -> Option<NodeId> {
        self.best(replicas, allow_down).inspect(|id| self.count_pick(*id))
    }

    /// One server of each host that has none of the `replicas`, from the zones in turn. Counts no load.
    pub(crate) fn on_other_hosts(&self, replicas: &[NodeId], allow_down: bool) -> Vec<NodeId> {
        let mut hosts: BTreeSet<u64> = self.known(replicas).map(|server| server.host).collect();
        let mut ranks: Vec<_> = self.zones.values().flat_map(|zone| zone.candidates.iter().enumerate()).collect();
        ranks.sort_by_key(|(turn, rank)| (rank.down, *turn));
        let usable = ranks.into_iter().map(|(_, rank)| rank).filter(|rank| allow_down || !rank.down);
        usable.filter(|rank| hosts.insert(rank.host)).map(|rank| rank.id).collect()
    }

    /// Counts a server that another table has picked, if it can join `replicas`.
    pub(crate) fn adopt(&mut self, id: NodeId, replicas: &[NodeId]) -> bool {
        let is_apart = |server: &Server| self.known(replicas).all(|other| other.host != server.host);
        let fits = self.server(id).is_some_and(|server| !server.lost && is_apart(&server)) && self.all_eligible(&[id]);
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
        let to_the_back = self.turn.zip(self.server(id)).map(|(turn, server)| turn * server.weight - server.load);
        self.add_load(id, to_the_back.unwrap_or(1));
    }

    fn best(&self, replicas: &[NodeId], allow_down: bool) -> Option<NodeId> {
        let taken: Vec<Server> = self.known(replicas).collect();
        let best_of_zone = |(id, zone): (&u64, &Zone)| {
            let rank = zone.candidates.iter().find(|rank| taken.iter().all(|server| server.host != rank.host))?;
            let in_zone = taken.iter().filter(|server| server.zone == *id && !server.lost).count();
            // Draining zones evenly keeps the last idle servers from all being in one zone.
            let zone_load = relative_load(zone.load, zone.weight);
            (allow_down || !rank.down).then_some((in_zone, rank.down, rank.relative_load, zone_load, *rank))
        };
        self.zones.iter().filter_map(best_of_zone).min().map(|(.., rank)| rank.id)
    }

    fn candidates(&self) -> impl Iterator<Item = &Rank> {
        self.zones.values().flat_map(|zone| &zone.candidates)
    }

    fn known(&self, ids: &[NodeId]) -> impl Iterator<Item = Server> {
        ids.iter().filter_map(|id| self.server(*id))
    }
}

pub(crate) fn relative_load(load: u64, weight: u64) -> u64 {
    load * SCALE / weight
}

pub(crate) fn intern<'a>(ids: &mut BTreeMap<&'a str, usize>, name: &'a str) -> usize {
    let next = ids.len();
    *ids.entry(name).or_insert(next)
}
