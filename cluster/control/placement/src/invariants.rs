//! Checks the planners' results against the design rules I-3 (spread) and I-4 (release), before they are proposed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cluster_catalog::topology::Topology;
use cluster_types::NodeId;

use crate::pools::FaultDomains;

/// A planned change that breaks a design rule. It is always a bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    rule: &'static str,
    detail: String,
}

impl Violation {
    pub(crate) fn spread(detail: impl Into<String>) -> Violation {
        Violation { rule: "I-3", detail: detail.into() }
    }

    /// The release of a replica whose replacement does not serve yet.
    pub fn release(before: &[NodeId], after: &[NodeId]) -> Violation {
        Violation {
            rule: "I-4",
            detail: format!("going from {before:?} to {after:?} releases a replica before its replacement serves"),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invariant violated ({}): {}; the change was not made, report this", self.rule, self.detail)
    }
}

impl std::error::Error for Violation {}

/// Rebalance planning returns its errors as text.
impl From<Violation> for String {
    fn from(violation: Violation) -> String {
        violation.to_string()
    }
}

/// Only added servers are checked, because a server may have changed its host since it got its replicas.
pub(crate) fn check_hosts(topology: &Topology, before: &[NodeId], after: &[NodeId]) -> Result<(), Violation> {
    let host = |id: &NodeId| topology.node(*id).map(|node| &node.host_id);
    let mut by_host = BTreeMap::new();
    for (id, host) in after.iter().filter_map(|id| Some((id, host(id)?))) {
        if by_host.insert(host, id).is_some_and(|other| !before.contains(id) || !before.contains(other)) {
            return Err(Violation::spread(format!("{after:?} has two replicas on host `{host}`")));
        }
    }
    Ok(())
}

/// Checks one step of placement or repair. Servers that were removed from the cluster do not count.
pub(crate) fn check_change(
    topology: &Topology,
    domains: &FaultDomains,
    replication: usize,
    before: &[NodeId],
    after: &[NodeId],
    serves: impl Fn(NodeId) -> bool,
) -> Result<(), Violation> {
    check_hosts(topology, before, after)?;
    if before.iter().all(|id| after.contains(id)) {
        return Ok(());
    }
    let zones = |ids: &[NodeId]| {
        ids.iter().filter_map(|id| Some(domains.of(topology.node(*id)?))).collect::<BTreeSet<_>>().len()
    };
    if zones(after) < zones(before).min(replication) {
        return Err(Violation::spread(format!("{after:?} spans fewer zones than {before:?}")));
    }
    let serving = |ids: &[NodeId]| ids.iter().filter(|id| topology.node(**id).is_some() && serves(**id)).count();
    if serving(after) < serving(before).min(replication) {
        return Err(Violation::release(before, after));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_catalog::topology::{NodeSpec, TopologyChange};
    use cluster_catalog::{Body, Command, State};
    use cluster_types::{ClusterId, NodeAddress, OperationId, Roles};

    /// The rule that a change breaks at replication 2. Servers 1 and 2 share a host, and only server 4 is in zone `b`.
    fn broken_rule(before: &[u64], after: &[u64], serving: &[u64]) -> Option<&'static str> {
        let mut state = State::new(ClusterId([1; 16]));
        for (id, host, zone) in [(1, "h1", "a"), (2, "h1", "a"), (3, "h3", "a"), (4, "h4", "b")] {
            let address = NodeAddress { ip: [127, 0, 0, 1].into(), query: id as u16, control: 0, bulk: 0 };
            let spec = NodeSpec { host_id: host.to_owned(), ..NodeSpec::new(NodeId(id), Roles::SERVER, zone, address) };
            let body = Body::Topology(TopologyChange::RegisterNode(spec));
            state.apply(id, 0, &Command::new(OperationId { session: 1, sequence: id }, body)).unwrap();
        }
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let checked = check_change(state.topology(), &FaultDomains::ZONES, 2, &ids(before), &ids(after), |id| {
            serving.contains(&id.0)
        });
        checked.err().map(|violation| violation.rule)
    }

    #[test]
    fn shared_hosts_and_lost_zones_are_violations() {
        assert_eq!(broken_rule(&[], &[1, 4], &[]), None);
        assert_eq!(broken_rule(&[], &[1, 2], &[]), Some("I-3"));
        assert_eq!(broken_rule(&[1, 2], &[1, 2, 4], &[]), None);
        assert_eq!(broken_rule(&[1, 3, 4], &[1, 3], &[1, 3, 4]), Some("I-3"));
    }

    #[test]
    fn a_release_needs_a_serving_replacement() {
        assert_eq!(broken_rule(&[1, 4, 3], &[3, 4], &[1, 4]), Some("I-4"));
        assert_eq!(broken_rule(&[1, 4, 3], &[3, 4], &[1, 3, 4]), None);
        assert_eq!(broken_rule(&[9, 4], &[4], &[9, 4]), None, "server 9 was removed");
    }
}
