//! A tenant's mirror server sets. The catalog stores no such list: it is the sets that the tenant's tables use.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::State;
use cluster_catalog::topology::Topology;
use cluster_types::{NodeId, NodeRole};

use crate::Policy;
use crate::pools::FaultDomains;

pub(crate) struct TenantSet {
    pub(crate) servers: Vec<NodeId>,
    pub(crate) tables: usize,
}

/// The sets of the mirrored tables that have the policy's servers and replication, oldest table first.
pub(crate) fn tenant_sets(state: &State, policy: &Policy) -> Vec<TenantSet> {
    if !policy.is_mirrored() {
        return Vec::new();
    }
    let topology = state.topology();
    let ids = |of: &Policy| of.members(topology, NodeRole::Server).iter().map(|node| node.id).collect::<BTreeSet<_>>();
    let (members, mut positions, mut sets) = (ids(policy), BTreeMap::new(), Vec::new());
    for table in state.tables() {
        let slots = topology.assignment(table.incarnation).into_iter().flat_map(|assignment| assignment.slots());
        let own: BTreeSet<&[NodeId]> =
            slots.map(|(_, servers)| servers).filter(|servers| servers.iter().any(|id| members.contains(id))).collect();
        // Reading a policy is slow, and most tables add no set.
        if own.iter().any(|servers| !positions.contains_key(servers)) {
            let other = Policy::of_table(table);
            let same_servers = || other.has_servers_of(policy) || ids(&other) == members;
            if !(other.is_mirrored() && other.replication == policy.replication && same_servers()) {
                continue;
            }
        }
        for servers in own {
            let at = *positions.entry(servers).or_insert_with(|| {
                sets.push(TenantSet { servers: servers.to_vec(), tables: 0 });
                sets.len() - 1
            });
            sets[at].tables += 1;
        }
    }
    sets
}

pub(crate) fn same_servers(one: &[NodeId], other: &[NodeId]) -> bool {
    one.len() == other.len() && one.iter().all(|id| other.contains(id))
}

/// Whether two sets disagree about the mirrors of a server.
pub(crate) fn conflict(one: &[NodeId], other: &[NodeId]) -> bool {
    one.iter().any(|id| other.contains(id)) && !same_servers(one, other)
}

/// The servers that mirrored tables put into different sets.
pub(crate) fn servers_in_conflict(state: &State) -> BTreeSet<NodeId> {
    let (mut first_sets, mut found) = (BTreeMap::<NodeId, &[NodeId]>::new(), BTreeSet::new());
    for table in state.tables() {
        let Some(assignment) = state.topology().assignment(table.incarnation) else { continue };
        if assignment.slots().next().is_none() || !Policy::of_table(table).is_mirrored() {
            continue;
        }
        for (_, set) in assignment.slots() {
            found.extend(set.iter().filter(|id| !same_servers(first_sets.entry(**id).or_insert(set), set)));
        }
    }
    found
}

/// The sets worth keeping come first: those on `usable` servers, in the most zones, and apart from the earlier ones.
pub(crate) fn best_first<'a>(
    sets: &'a [TenantSet],
    topology: &Topology,
    domains: &FaultDomains,
    usable: &BTreeSet<NodeId>,
) -> Vec<&'a [NodeId]> {
    let mut sets: Vec<&[NodeId]> = sets.iter().map(|set| set.servers.as_slice()).collect();
    sets.sort_by_cached_key(|servers| {
        let nodes = servers.iter().filter(|id| usable.contains(id)).filter_map(|id| topology.node(*id));
        Reverse((nodes.clone().count(), nodes.map(|node| domains.of(node)).collect::<BTreeSet<_>>().len()))
    });
    let mut taken = BTreeSet::new();
    let (apart, overlapping): (Vec<_>, Vec<_>) = sets.into_iter().partition(|servers| {
        let is_apart = servers.iter().all(|id| !taken.contains(id));
        taken.extend(servers.iter().copied().filter(|_| is_apart));
        is_apart
    });
    [apart, overlapping].concat()
}

/// The set that another table has made of `servers` after some of them `leave`.
pub(crate) fn successor<'a>(
    sets: &'a [TenantSet],
    servers: &[NodeId],
    replication: usize,
    leaves: impl Fn(NodeId) -> bool,
) -> Option<&'a [NodeId]> {
    let staying = |servers: &[NodeId]| servers.iter().copied().filter(|id| !leaves(*id)).collect::<BTreeSet<_>>();
    let own = staying(servers);
    let succeeds =
        |set: &&[NodeId]| !own.is_empty() && staying(set).len() >= replication && own.is_subset(&staying(set));
    sets.iter().map(|set| set.servers.as_slice()).find(succeeds)
}
