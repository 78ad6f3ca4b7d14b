//! Which tables must be routed anew because servers have changed.

use super::table::RoutedTable;
use cluster_catalog::State;
use cluster_catalog::topology::Topology;
use cluster_routing::observed::{Observed, ServerReport};
use cluster_types::{NodeId, TableIncarnation};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type Reports = BTreeMap<NodeId, Arc<ServerReport>>;

/// What a view is built from, apart from the segments of this process.
#[derive(Clone)]
pub(super) struct Inputs {
    pub state: Arc<State>,
    pub observed: Arc<Observed>,
}

#[derive(Default)]
pub(super) struct ServerChanges {
    /// Tables of which a server reports something else, or which a server that became more or less usable reports.
    pub tables: BTreeSet<TableIncarnation>,
    /// Servers that became more or less usable. That also affects the tables that are only assigned to them.
    pub servers: BTreeSet<NodeId>,
}

impl ServerChanges {
    pub fn between(before: &Inputs, after: &Inputs) -> ServerChanges {
        let mut changes = ServerChanges::default();
        if !Arc::ptr_eq(&before.observed, &after.observed) {
            changes.compare_reports(&before.observed.servers, &after.observed.servers);
            changes.compare_reports(&before.observed.silent, &after.observed.silent);
        }
        if !Arc::ptr_eq(&before.state, &after.state) {
            let (old, new) = (before.state.topology(), after.state.topology());
            let removed = old.nodes().filter(|node| new.node(node.id).is_none());
            let nodes = new.nodes().chain(removed).map(|node| node.id);
            changes.servers.extend(nodes.filter(|node| takes_queries(old, *node) != takes_queries(new, *node)));
        }
        changes
    }

    pub fn affects(&self, table: &RoutedTable, state: &State) -> bool {
        self.tables.contains(&table.table.incarnation)
            || (!self.servers.is_empty() && !self.servers.is_disjoint(table.assigned_servers(state)))
    }

    fn compare_reports(&mut self, before: &Reports, after: &Reports) {
        for (node, new) in after {
            match before.get(node) {
                Some(old) if Arc::ptr_eq(old, new) => {}
                Some(old) if old.draining == new.draining => {
                    let ids = new.tables.keys().chain(old.tables.keys().filter(|id| !new.tables.contains_key(id)));
                    self.tables.extend(ids.filter(|id| old.tables.get(id) != new.tables.get(id)));
                }
                old => self.add_server(*node, old.into_iter().chain([new])),
            }
        }
        for (node, old) in before.iter().filter(|(node, _)| !after.contains_key(node)) {
            self.add_server(*node, [old]);
        }
    }

    fn add_server<'a>(&mut self, node: NodeId, reports: impl IntoIterator<Item = &'a Arc<ServerReport>>) {
        self.servers.insert(node);
        self.tables.extend(reports.into_iter().flat_map(|report| report.tables.keys()));
    }
}

/// Whether the catalog lets a server be a query's first choice.
pub(super) fn takes_queries(topology: &Topology, node: NodeId) -> bool {
    topology.node(node).is_some_and(|node| node.enabled && !topology.is_claimed(node.id))
}
