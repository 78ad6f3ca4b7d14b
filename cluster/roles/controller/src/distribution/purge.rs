//! Deletes the files of tombstones on the nodes that may have them.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use cluster_base::blocking::block_on;
use cluster_base::rpc::{Link, Method, RpcError};
use cluster_catalog::state::Subject;
use cluster_catalog::topology::Node;
use cluster_catalog::{CatalogClient, State, Table, Tombstone};
use cluster_deepstore::{DeepStore, STORAGE_ROLES};
use cluster_placement::Policy;
use cluster_types::{NodeId, NodeRole, Plane, Roles, TableIncarnation, TableType};
use tokio::sync::watch;

use super::Distribution;
use super::visibility::state_at;

static PURGE: Method = Method { name: "object.purge", plane: Plane::Bulk, callers: Roles::CONTROLLER };

pub(super) fn serve(
    link: &Arc<dyn Link>,
    catalog: Arc<dyn CatalogClient>,
    states: watch::Receiver<Arc<State>>,
    store: DeepStore,
    drop_links: impl Fn(&Tombstone) -> io::Result<()> + Clone + Send + Sync + 'static,
) {
    let catalog = Arc::downgrade(&catalog);
    link.serve_json(&PURGE, move |_, (index, ids): (u64, Vec<u64>)| {
        let (state, store, drop_links) = (state_at(&catalog, states.clone(), index), store.clone(), drop_links.clone());
        async move {
            let state = state.await?;
            // The node's own catalog decides what may go, not the caller.
            let purge = move || {
                let tombstones = ids.iter().filter_map(|id| state.tombstone(*id));
                tombstones.filter(|tombstone| tombstone.delete_after_ms <= state.log_time_ms()).try_for_each(
                    |tombstone| {
                        tombstone.keys().iter().try_for_each(|key| store.purge(key)).map_err(io::Error::other)?;
                        drop_links(tombstone)
                    },
                )
            };
            let purged = tokio::task::spawn_blocking(purge).await.unwrap_or_else(|error| Err(error.into()));
            purged.map_err(|error| RpcError::Failed(error.to_string()))
        }
    });
}

impl Distribution {
    /// Fails while a node that may have some of the files is down, so that the tombstones stay until it is back or
    /// removed.
    pub(super) fn purge(&self, tombstones: &[Arc<Tombstone>]) -> io::Result<()> {
        let state = self.catalog.snapshot();
        let request = (state.applied_index(), tombstones.iter().map(|of| of.id).collect::<Vec<_>>());
        let tables: BTreeSet<_> = tombstones.iter().map(|of| of.table).collect();
        let holders: BTreeSet<_> = tables.into_iter().flat_map(|table| file_holders(&state, table)).collect();
        // Any other node that has the tombstones looks for stray copies too.
        let is_called = |node: &Node| holders.contains(&node.id) || !state.is_subscriber(node.roles);
        let mut failures =
            self.broadcast(|node| node.roles.intersects(STORAGE_ROLES) && is_called(node), &PURGE, &request);
        failures.retain(|(node, _)| holders.contains(node));
        if let Some(shared) = self.objects.shared()? {
            block_on(shared.delete_all(tombstones.iter().flat_map(|tombstone| tombstone.keys())))?;
        }
        let reasons: Vec<_> = failures.into_iter().map(|(_, reason)| reason).collect();
        if reasons.is_empty() { Ok(()) } else { Err(io::Error::other(reasons.join("; "))) }
    }

    /// Whether every node that may have files of the table can be called.
    pub(crate) fn reaches_holders(&self, state: &State, table: TableIncarnation) -> bool {
        let holders = file_holders(state, table);
        holders.iter().filter_map(|id| state.topology().node(*id)).all(|node| self.files_timeout(node).is_some())
    }
}

/// The nodes that may have files of a table: the controllers and minions, and its present and former servers.
pub fn file_holders(state: &State, id: TableIncarnation) -> BTreeSet<NodeId> {
    let topology = state.topology();
    let with_role = |role| topology.nodes_with(role).map(|node| node.id);
    let mut nodes: BTreeSet<_> = with_role(NodeRole::Controller).chain(with_role(NodeRole::Minion)).collect();
    let dropped = || {
        state.tombstones().find_map(|of| match &of.subject {
            Subject::Table(table) if of.table == id => Some(table),
            _ => None,
        })
    };
    // Former consumers are recorded only while subscriptions are on.
    let is_tracked = |table: &&Arc<Table>| table.table_type() == TableType::Offline || state.has_subscriptions();
    match state.table(id).or_else(dropped).filter(is_tracked) {
        Some(table) => nodes.extend(Policy::of_table(table).eligible_servers(topology).union(&state.holders(id))),
        None => nodes.extend(with_role(NodeRole::Server)),
    }
    nodes
}
