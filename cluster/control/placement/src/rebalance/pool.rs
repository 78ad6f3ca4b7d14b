//! The servers that a table or one of its tiers may use.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{Node, Topology};
use cluster_types::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::balancer::{Background, Balancer, Server};
use crate::Policy;
use crate::picker::intern;
use crate::pools::FaultDomains;
use crate::replicas::REPLICATION_MAX;

pub(super) struct Pool<'a> {
    pub topology: &'a Topology,
    pub domains: &'a FaultDomains,
    pub nodes: Vec<&'a Node>,
    pub replication: usize,
    pub tag: &'a str,
}

/// What the tenant's other tables put on a server.
pub(super) type Others<'a> = dyn Fn(NodeId) -> u64 + 'a;

/// The size of each item, in the unit of the others.
pub(super) type Sizes<'a, 'b> = (&'a [u64], &'a Others<'b>);

impl<'a> Pool<'a> {
    /// `seed` breaks ties, so that small tables do not all prefer the same servers.
    pub fn new(
        topology: &'a Topology,
        policy: &'a Policy,
        mut nodes: Vec<&'a Node>,
        tier: Option<&'a str>,
        seed: u64,
    ) -> Self {
        nodes.sort_by_cached_key(|node| xxh3_64_with_seed(&node.id.0.to_le_bytes(), seed));
        let (domains, tag) = (policy.domains_of(tier), tier.unwrap_or(&policy.server_tag));
        Pool { topology, domains, nodes, replication: policy.planned_replicas(), tag }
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
                (hosts.contains(&*node.host_id), zones.get(self.domains.of(node)).copied(), !in_use.contains(&node.id))
            };
            let Some(best) = (0..rest.len()).min_by_key(|at| rank(rest[*at])) else { return };
            let node = rest.remove(best);
            hosts.insert(&node.host_id);
            *zones.entry(self.domains.of(node)).or_default() += 1;
            self.nodes.push(node);
        }
    }

    /// The new servers of each item. Without `level`, only replicas that break a rule move.
    pub fn assign(
        &self,
        before: &[&[NodeId]],
        level: bool,
        sizes: Option<Sizes<'_, '_>>,
    ) -> Result<Vec<Vec<NodeId>>, String> {
        if before.is_empty() {
            return Ok(Vec::new());
        }
        let servers = self.numbered()?;
        if self.replication > REPLICATION_MAX {
            return Ok(before.iter().map(|ids| self.on_every_host(ids)).collect());
        }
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

    /// For lists that are too long for the balancer, whose time is cubic in their length.
    fn on_every_host(&self, before: &[NodeId]) -> Vec<NodeId> {
        let (members, mut hosts) = (self.ids(), BTreeSet::new());
        let kept = before.iter().filter(|id| members.contains(id)).filter_map(|id| self.topology.node(*id));
        let servers = kept.chain(self.nodes.iter().copied()).filter(|node| hosts.insert(&node.host_id));
        servers.map(|node| node.id).take(self.replication).collect()
    }

    fn numbered(&self) -> Result<Vec<Server>, String> {
        let (mut zones, mut hosts, mut zone_of_host) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let mut servers = Vec::new();
        for node in &self.nodes {
            let host = intern(&mut hosts, &node.host_id);
            let zone = *zone_of_host.entry(host).or_insert_with(|| intern(&mut zones, self.domains.of(node)));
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
            after.sort_by_key(|id| self.topology.node(*id).map(|node| self.domains.of(node)));
        }
        for (position, id) in before.iter().enumerate().take(after.len()) {
            if let Some(at) = after.iter().position(|other| other == id) {
                after.swap(at, position);
            }
        }
        after
    }
}
