//! The servers that a table or one of its tiers may use.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{Node, Topology};
use cluster_types::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::balancer::{Background, Balancer, Server};
use crate::picker::intern;

pub(super) struct Pool<'a> {
    pub topology: &'a Topology,
    pub nodes: Vec<&'a Node>,
    pub replication: usize,
    pub tag: &'a str,
}

/// The size of each item, and what the tenant's other tables put on a server, in the same unit.
pub(super) type Sizes<'a> = (&'a [u64], &'a dyn Fn(NodeId) -> u64);

impl<'a> Pool<'a> {
    /// `seed` breaks ties, so that small tables do not all prefer the same servers.
    pub fn new(topology: &'a Topology, mut nodes: Vec<&'a Node>, tag: &'a str, replication: usize, seed: u64) -> Self {
        nodes.sort_by_cached_key(|node| xxh3_64_with_seed(&node.id.0.to_le_bytes(), seed));
        Pool { topology, nodes, replication, tag }
    }

    pub fn ids(&self) -> BTreeSet<NodeId> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// Keeps `count` servers, spread over hosts and zones, and otherwise those `in_use`.
    pub fn limit(&mut self, count: usize, in_use: &BTreeSet<NodeId>) {
        let mut rest = std::mem::take(&mut self.nodes);
        let (mut hosts, mut zones) = (BTreeSet::<&str>::new(), BTreeMap::<&str, usize>::new());
        while self.nodes.len() < count {
            let rank = |node: &Node| {
                (hosts.contains(&*node.host_id), zones.get(&*node.zone).copied(), !in_use.contains(&node.id))
            };
            let Some(best) = (0..rest.len()).min_by_key(|at| rank(rest[*at])) else { return };
            let node = rest.remove(best);
            hosts.insert(&node.host_id);
            *zones.entry(&node.zone).or_default() += 1;
            self.nodes.push(node);
        }
    }

    /// The new servers of each item. Without `level`, only replicas that break a rule move.
    pub fn assign(
        &self,
        before: &[&[NodeId]],
        level: bool,
        sizes: Option<Sizes<'_>>,
    ) -> Result<Vec<Vec<NodeId>>, String> {
        if before.is_empty() {
            return Ok(Vec::new());
        }
        let servers = self.numbered()?;
        let positions: BTreeMap<NodeId, usize> = self.nodes.iter().map(|node| node.id).zip(0..).collect();
        let numbered: Vec<Vec<usize>> =
            before.iter().map(|ids| ids.iter().filter_map(|id| positions.get(id).copied()).collect()).collect();
        let background = sizes.map(|(sizes, others)| {
            let others = self.nodes.iter().map(|node| others(node.id)).collect();
            Background::new(&servers, others, sizes, &numbered, self.replication)
        });
        let balancer = Balancer::beside(background.as_ref(), &servers, &numbered, self.replication)?;
        let after = match &background {
            _ if !level => balancer,
            Some(background) => balancer.level().swap_by_size(background),
            None => balancer.level(),
        }
        .finish()?;
        let ids = after.into_iter().map(|servers| servers.into_iter().map(|at| self.nodes[at].id).collect());
        Ok(ids.zip(before).map(|(after, before)| self.in_group_order(before, after)).collect())
    }

    fn numbered(&self) -> Result<Vec<Server>, String> {
        let (mut zones, mut hosts, mut zone_of_host) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let mut servers = Vec::new();
        for node in &self.nodes {
            let host = intern(&mut hosts, &node.host_id);
            let zone = *zone_of_host.entry(host).or_insert_with(|| intern(&mut zones, &node.zone));
            servers.push(Server { zone, host, weight: node.weight.into() });
        }
        if hosts.len() < self.replication {
            return Err(format!(
                "replication {} needs as many hosts, and {} with the tag `{}` can be used; add, tag or enable servers, \
                 or lower the replication",
                self.replication,
                hosts.len(),
                self.tag
            ));
        }
        Ok(servers)
    }

    /// A position in the list is a replica group: servers that stay keep theirs, and new ones follow the zones.
    fn in_group_order(&self, before: &[NodeId], mut after: Vec<NodeId>) -> Vec<NodeId> {
        if after.iter().any(|id| !before.contains(id)) {
            after.sort_by_key(|id| self.topology.node(*id).map(|node| &node.zone));
        }
        for (position, id) in before.iter().enumerate().take(after.len()) {
            if let Some(at) = after.iter().position(|other| other == id) {
                after.swap(at, position);
            }
        }
        after
    }
}
