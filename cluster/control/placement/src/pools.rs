//! Pinot's instance pools. A server's pool for a tag is stored as one more tag, such as `gold_OFFLINE:pool=1`.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{Node, Topology};
use cluster_types::NodeRole;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SEPARATOR: &str = ":pool=";

pub fn pool_tag(tag: &str, pool: u32) -> String {
    format!("{tag}{SEPARATOR}{pool}")
}

/// The tag and the pool that a pool tag stands for.
pub fn parse_pool_tag(text: &str) -> Option<(&str, u32)> {
    let (tag, number) = text.rsplit_once(SEPARATOR)?;
    // One spelling for each pool, because pools are also compared as text.
    number.parse().ok().filter(|pool: &u32| pool.to_string() == number).map(|pool| (tag, pool))
}

/// The node's pool tag for `tag`, and its number.
fn pool_of<'a>(node: &'a Node, tag: &str) -> Option<(&'a str, u32)> {
    let mut candidates = node.tags.iter().filter(|text| text.starts_with(tag));
    candidates.find_map(|text| parse_pool_tag(text).filter(|(of, _)| *of == tag).map(|(_, pool)| (&**text, pool)))
}

/// A `tagPoolConfig` with `poolBased`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pools {
    pub(crate) tag: String,
    pub(crate) choice: Choice,
    pub(crate) replication: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Choice {
    All,
    Any { count: usize, seed: u64 },
    Listed(BTreeSet<u32>),
}

impl Pools {
    /// The servers of the chosen pools. While those have too few hosts, as when pools are first assigned, all `tagged`.
    pub(crate) fn select<'a>(&self, tagged: Vec<&'a Node>) -> Vec<&'a Node> {
        self.servers(&tagged).unwrap_or(tagged)
    }

    fn chosen(&self, tagged: &[&Node]) -> BTreeSet<u32> {
        let existing: BTreeSet<u32> = tagged.iter().filter_map(|node| Some(pool_of(node, &self.tag)?.1)).collect();
        match &self.choice {
            Choice::All => existing,
            Choice::Listed(listed) => listed & &existing,
            // Rendezvous hashing, so that a new pool replaces at most one of a table's.
            Choice::Any { count, seed } => {
                let mut ranked = Vec::from_iter(existing);
                ranked.sort_by_key(|pool| xxh3_64_with_seed(&pool.to_le_bytes(), *seed));
                ranked.into_iter().take(*count).collect()
            }
        }
    }

    fn servers<'a>(&self, tagged: &[&'a Node]) -> Option<Vec<&'a Node>> {
        let chosen = self.chosen(tagged);
        let is_chosen = |node: &&Node| pool_of(node, &self.tag).is_some_and(|(_, pool)| chosen.contains(&pool));
        let servers: Vec<&Node> = tagged.iter().copied().filter(is_chosen).collect();
        let hosts: BTreeSet<_> = servers.iter().map(|node| &node.host_id).collect();
        (hosts.len() >= self.replication.max(1)).then_some(servers)
    }

    fn overlap<'a>(&self, servers: &[&'a Node]) -> Overlap<'a> {
        let (mut overlap, mut by_host) = (Overlap::default(), BTreeMap::new());
        for node in servers {
            let Some((_, pool)) = pool_of(node, &self.tag) else { continue };
            overlap.splits_a_host |= by_host.insert(&node.host_id, pool).is_some_and(|other| other != pool);
            overlap.pools_by_zone.entry(&node.zone).or_default().insert(pool);
            overlap.zones_by_pool.entry(pool).or_default().insert(&node.zone);
        }
        overlap
    }

    /// What the cluster cannot follow.
    pub(crate) fn warning(&self, tagged: &[&Node]) -> Option<String> {
        let tag = &self.tag;
        let Some(servers) = self.servers(tagged) else {
            return Some(format!(
                "the table's pools of `{tag}` have too few hosts, so all servers with that tag are used; set `pools` \
                 with PUT /instances/{{instanceName}}"
            ));
        };
        let overlap = self.overlap(&servers);
        let (found, wanted) = match &self.choice {
            Choice::All => (0, 0),
            Choice::Any { count, .. } => (overlap.zones_by_pool.len(), *count),
            Choice::Listed(listed) => (overlap.zones_by_pool.len(), listed.len()),
        };
        if found < wanted {
            return Some(format!("only {found} of the table's {wanted} pools of `{tag}` have servers; add some"));
        }
        let zones = tagged.iter().map(|node| &node.zone).collect::<BTreeSet<_>>().len().min(self.replication);
        if overlap.pools_by_zone.len() < zones {
            return Some(format!("the table's pools of `{tag}` span fewer than {zones} zones; choose more pools"));
        }
        if overlap.splits_a_host {
            return Some(format!("a host is in two pools of `{tag}`, so only zones spread the replicas; give it one"));
        }
        (!overlap.pools_spread_zones(self.replication) && !overlap.zones_spread_pools(self.replication)).then(|| {
            format!("replicas are spread over zones first, so two may share a pool of `{tag}`; make each zone a pool")
        })
    }
}

#[derive(Default)]
struct Overlap<'a> {
    pools_by_zone: BTreeMap<&'a str, BTreeSet<u32>>,
    zones_by_pool: BTreeMap<u32, BTreeSet<&'a str>>,
    splits_a_host: bool,
}

impl Overlap<'_> {
    fn pools_spread_zones(&self, replication: usize) -> bool {
        let are_nested = self.pools_by_zone.values().all(|pools| pools.len() == 1);
        !self.splits_a_host
            && (self.pools_by_zone.len() == 1 || (are_nested && self.zones_by_pool.len() >= replication))
    }

    fn zones_spread_pools(&self, replication: usize) -> bool {
        let (zones, pools) = (self.pools_by_zone.len(), self.zones_by_pool.len());
        let are_nested = self.zones_by_pool.values().all(|zones| zones.len() == 1);
        pools == 1 || replication == 1 || (are_nested && zones >= replication.min(pools))
    }
}

/// What replicas are spread over: the pools of this tag, and zones for servers without such a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FaultDomains(Option<String>);

impl FaultDomains {
    pub(crate) const ZONES: FaultDomains = FaultDomains(None);

    /// Pools take the place of zones only if that costs no zone.
    pub(crate) fn new(pools: Option<&Pools>, topology: &Topology) -> FaultDomains {
        let replace_zones = |pools: &&Pools| {
            let servers = pools.servers(&topology.nodes_tagged(&pools.tag).filter(is_server).collect::<Vec<_>>());
            servers.is_some_and(|servers| pools.overlap(&servers).pools_spread_zones(pools.replication))
        };
        FaultDomains(pools.filter(replace_zones).map(|pools| pools.tag.clone()))
    }

    pub(crate) fn of<'a>(&self, node: &'a Node) -> &'a str {
        self.0.as_ref().and_then(|tag| pool_of(node, tag)).map_or(&node.zone, |(name, _)| name)
    }
}

fn is_server(node: &&Node) -> bool {
    node.roles.contains(NodeRole::Server)
}
