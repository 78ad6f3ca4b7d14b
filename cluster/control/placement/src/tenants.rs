//! Tenants are tags on nodes: `{tenant}_OFFLINE`, `{tenant}_REALTIME` and `{tenant}_BROKER`.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{DEFAULT_TENANT, Node, Topology};
use cluster_types::{NodeId, NodeRole};

use crate::Policy;
use crate::pools::{FaultDomains, parse_pool_tag};

static ZONES: FaultDomains = FaultDomains::ZONES;

/// The tenant and role that a tag stands for.
pub fn parse_tag(tag: &str) -> Option<(&str, NodeRole)> {
    match tag.rsplit_once('_')? {
        (tenant, "BROKER") => Some((tenant, NodeRole::Broker)),
        (tenant, "OFFLINE" | "REALTIME") => Some((tenant, NodeRole::Server)),
        _ => None,
    }
}

pub fn tagged<'a>(topology: &'a Topology, role: NodeRole, tag: &str) -> Vec<&'a Node> {
    topology.nodes_tagged(tag).filter(|node| node.roles.contains(role)).collect()
}

impl Policy {
    pub fn tag(&self, role: NodeRole) -> &str {
        if role == NodeRole::Broker { &self.broker_tag } else { &self.server_tag }
    }

    /// The table's brokers or servers. A single node accepts any tenant name, and such tables must survive its growth
    /// into a cluster, so the default tenant stands in for one without nodes. [`Policy::warnings`] reports that.
    pub fn members<'a>(&self, topology: &'a Topology, role: NodeRole) -> Vec<&'a Node> {
        if topology.nodes().len() == 1 {
            return topology.nodes_with(role).collect();
        }
        let members = tagged(topology, role, self.tag(role));
        if !members.is_empty() {
            return match &self.pools {
                Some(pools) if role == NodeRole::Server => pools.select(members),
                _ => members,
            };
        }
        let suffixes: &[&str] = if role == NodeRole::Broker { &["BROKER"] } else { &["OFFLINE", "REALTIME"] };
        let tagged = suffixes.iter().flat_map(|suffix| tagged(topology, role, &format!("{DEFAULT_TENANT}_{suffix}")));
        tagged.map(|node| (node.id, node)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The servers of the tier with this tag.
    pub(crate) fn tier_members<'a>(&self, topology: &'a Topology, tag: &str) -> Vec<&'a Node> {
        let members = tagged(topology, NodeRole::Server, tag);
        match &self.completed_pools {
            Some(pools) if pools.tag == tag => pools.select(members),
            _ => members,
        }
    }

    /// Of the tier with this tag, or of the table itself.
    pub(crate) fn domains_of(&self, tier: Option<&str>) -> &FaultDomains {
        match tier {
            None => &self.domains,
            Some(tag) if self.completed_pools.as_ref().is_some_and(|pools| pools.tag == tag) => &self.completed_domains,
            Some(_) => &ZONES,
        }
    }

    /// Unlike [`Policy::warnings`], these are no reason to refuse a config: pools may be assigned later.
    pub(crate) fn pool_warnings(&self, topology: &Topology) -> Vec<String> {
        let all = self.pools.iter().chain(&self.completed_pools);
        all.filter_map(|pools| pools.warning(&tagged(topology, NodeRole::Server, &pools.tag))).collect()
    }

    /// The servers that may be given a segment of the table, in any tier.
    pub fn eligible_servers(&self, topology: &Topology) -> BTreeSet<NodeId> {
        let tiers = self.tiers.iter().flat_map(|tier| tagged(topology, NodeRole::Server, &tier.server_tag));
        self.members(topology, NodeRole::Server).into_iter().chain(tiers).map(|node| node.id).collect()
    }

    /// Whether the table's brokers or servers may change when a node gains or loses this tag.
    pub fn depends_on_tag(&self, tag: &str) -> bool {
        let tag = parse_pool_tag(tag).map_or(tag, |(tag, _)| tag);
        [&self.broker_tag, &self.server_tag]
            .into_iter()
            .chain(self.tiers.iter().map(|tier| &tier.server_tag))
            .any(|own| own == tag)
            || parse_tag(tag).is_some_and(|(tenant, _)| tenant == DEFAULT_TENANT)
    }

    /// The settings that this cluster cannot follow.
    pub fn warnings(&self, topology: &Topology) -> Vec<String> {
        let mut warnings = self.problems.clone();
        for role in [NodeRole::Server, NodeRole::Broker] {
            let tag = self.tag(role);
            if parse_tag(tag) != Some((DEFAULT_TENANT, role)) && tagged(topology, role, tag).is_empty() {
                warnings.push(format!("no {role} has the tag `{tag}`; tag one, or use the tenant {DEFAULT_TENANT}"));
            }
        }
        for tier in self.tiers.iter().filter(|tier| tagged(topology, NodeRole::Server, &tier.server_tag).is_empty()) {
            warnings.push(format!("no server has the tag `{}` of tier `{}`; tag one", tier.server_tag, tier.name));
        }
        warnings
    }
}
