//! When a staged segment may become visible. Pure: the simulator runs the same function.

use cluster_catalog::State;
use cluster_deepstore::shared_store_url;
use cluster_routing::observed::Observed;
use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    /// A live replica is still loading.
    Loading,
    /// No live replica is loading, and there are too few copies. Holds the reason.
    Blocked(String),
}

/// A segment is ready when every live replica has loaded it, failed or is draining, one has loaded it, and, if it has two
/// replicas or more, it survives the loss of any host. Without a shared deep store, `uploader` holds a copy too.
pub fn readiness(
    state: &State,
    observed: &Observed,
    uploader: NodeId,
    (table, ordinal, generation): (TableIncarnation, SegmentOrdinal, Generation),
) -> Readiness {
    let topology = state.topology();
    let replicas = topology.replicas(table, ordinal);
    let host = |node: NodeId| topology.node(node).map(|node| &node.host_id);
    let (mut hosts, mut failure) = (BTreeSet::new(), None);
    for node in replicas {
        let Some(report) = observed.servers.get(node) else { continue };
        let mut failed = report.tables.get(&table).into_iter().flat_map(|table| &table.failed);
        if report.has(table, ordinal, generation) {
            hosts.extend(host(*node));
        } else if let Some((.., reason)) = failed.find(|failed| (failed.0, failed.1) == (ordinal, generation)) {
            failure = Some(reason.as_str());
        } else if !report.draining {
            return Readiness::Loading;
        }
    }
    let served = !hosts.is_empty();
    hosts.extend(host(uploader));
    if served && (shared_store_url(state).is_some() || hosts.len() >= replicas.len().min(2)) {
        return Readiness::Ready;
    }
    let missing =
        if replicas.is_empty() { "the table's tenant has no enabled server" } else { "too few of its servers are up" };
    Readiness::Blocked(failure.unwrap_or(missing).to_owned())
}
