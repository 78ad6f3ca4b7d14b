//! The controller's side of replicated segments: `publish` runs a push, `rule` says when it may become visible, `files`
//! reads segments that are stored elsewhere, `visibility` waits for the brokers, and this file keeps the servers in step.

mod consumed;
pub(crate) mod deep_store;
mod files;
mod publish;
mod purge;
mod release;
mod replicas;
pub mod rule;
pub(crate) mod visibility;

use crate::SegmentHost;
use crate::assign::assign_table;
use cluster_base::blocking::block_on;
use cluster_base::rpc::{Link, Method};
use cluster_catalog::topology::Node;
use cluster_catalog::{CatalogClient, State, Table, Tombstone};
use cluster_deepstore::Objects;
use cluster_health::Health;
use cluster_routing::observed::Observed;
use cluster_routing::reports::RELOAD;
use cluster_types::{NodeId, NodeRole, TableIncarnation};
use futures_util::future::join_all;
pub use purge::file_holders;
use rule::{Readiness, readiness};
use serde::Serialize;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;
use visibility::Readers;
pub use visibility::serve_await_index;

/// How long a request waits for servers to load or delete files.
const FILES_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Distribution {
    catalog: Arc<dyn CatalogClient>,
    link: Arc<dyn Link>,
    objects: Arc<Objects>,
    observed: watch::Receiver<Arc<Observed>>,
    /// Its shutdown ends the waits of pushes.
    runtime: Handle,
    pub(crate) health: OnceLock<Arc<Health>>,
    pub(crate) streams: cluster_stream::Streams,
    /// For each broker that is down and its `since_ms`, when half of its peers were first known to have recorded that.
    announced_down: Mutex<BTreeMap<(NodeId, i64), Instant>>,
    /// The progress of the newest catalog that queries are known to see.
    visible: Mutex<(u64, u64)>,
}

impl Distribution {
    /// Every node has one, which answers the controllers' calls. `drop_links` removes this node's other names of a
    /// tombstone's objects.
    pub fn serve(
        catalog: Arc<dyn CatalogClient>,
        states: watch::Receiver<Arc<State>>,
        link: Arc<dyn Link>,
        objects: Arc<Objects>,
        observed: watch::Receiver<Arc<Observed>>,
        runtime: Handle,
        drop_links: impl Fn(&Tombstone) -> io::Result<()> + Clone + Send + Sync + 'static,
    ) -> Arc<Distribution> {
        let streams = cluster_stream::Streams::new(link.clone(), states.clone(), cluster_base::blocking::runtime());
        serve_await_index(&link, &catalog, states.clone());
        deep_store::serve(&link, objects.local().clone());
        purge::serve(&link, catalog.clone(), states, objects.local().clone(), drop_links);
        let (health, announced_down, visible) = Default::default();
        Arc::new(Distribution { catalog, link, objects, observed, runtime, health, streams, announced_down, visible })
    }

    /// Gives the controller the node's health and the cluster's clock.
    pub fn use_health(&self, health: Arc<Health>) {
        self.health.get_or_init(|| health);
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.health.get().map_or_else(cluster_types::clock::now_ms, |health| health.clock().now_ms())
    }

    /// A sick node is recorded as down, but must still delete files: that may be its cure.
    fn files_timeout(&self, node: &Node) -> Option<Duration> {
        (node.up || self.health.get().is_some_and(|health| health.hears(node.id))).then_some(FILES_TIMEOUT)
    }

    /// Calls the selected nodes, and returns those that failed or are down, with a line each.
    fn broadcast(
        &self,
        is_selected: impl Fn(&Node) -> bool,
        method: &'static Method,
        request: &impl Serialize,
    ) -> Vec<(NodeId, String)> {
        let state = self.catalog.snapshot();
        let calls = state.topology().nodes().filter(|node| is_selected(node)).map(|node| async move {
            let error = match self.files_timeout(node) {
                Some(limit) => self.link.call_json::<_, ()>(node.id, method, request, limit).await.err()?.to_string(),
                None => "the node is down".to_owned(),
            };
            Some((node.id, format!("{}: {error}", node.name())))
        });
        block_on(join_all(calls)).into_iter().flatten().collect()
    }

    /// Waits for segments that became visible without a push, as an undelete makes them.
    pub(crate) fn await_loaded(&self, table: &Table) {
        let id = table.incarnation;
        let state = self.catalog.snapshot();
        if table.segments().any(|segment| state.topology().replicas(id, segment.ordinal).is_empty())
            && let Err(error) = assign_table(&*self.catalog, id)
        {
            tracing::warn!(table = %table.name, %error, "cannot assign segments yet");
        }
        let settled = |observed: &Arc<Observed>| {
            let state = self.catalog.snapshot();
            state.table(id).into_iter().flat_map(|table| table.segments()).all(|s| {
                let mut replicas = state.topology().replicas(id, s.ordinal).iter();
                replicas.any(|node| observed.has(*node, id, s.ordinal, s.generation))
                    || readiness(&state, observed, self.link.local(), (id, s.ordinal, s.generation))
                        != Readiness::Loading
            })
        };
        let mut observed = self.observed.clone();
        if block_on(async { timeout(FILES_TIMEOUT, observed.wait_for(settled)).await.is_err() }) {
            tracing::warn!(table = %table.name, "segments are still loading; results are flagged as partial until then");
        }
    }
}

impl SegmentHost for Distribution {
    fn follow(&self, _: &Arc<State>) {
        self.await_brokers(&self.readers(Readers::Lagging));
    }

    fn reload(&self, _: &Arc<State>) {
        // In a fleet with subscriptions, only where a load has failed.
        let (is_fleet, observed) = (self.catalog.snapshot().has_subscriptions(), self.observed.borrow().clone());
        let has_failed =
            |id| observed.servers.get(&id).is_some_and(|of| of.tables.values().any(|of| !of.failed.is_empty()));
        let is_selected = |node: &Node| node.roles.contains(NodeRole::Server) && (!is_fleet || has_failed(node.id));
        for (_, failure) in self.broadcast(is_selected, &RELOAD, &()) {
            tracing::warn!(%failure, "a server did not reload");
        }
    }

    fn drop_files(&self, tombstones: &[Arc<Tombstone>]) -> io::Result<()> {
        self.purge(tombstones)
    }

    fn unavailable(&self, table: TableIncarnation) -> Vec<String> {
        let (state, observed) = (self.catalog.snapshot(), self.observed.borrow().clone());
        let segments = state.table(table).into_iter().flat_map(|table| table.segments());
        let reports: Vec<_> = observed.servers.values().filter(|report| report.tables.contains_key(&table)).collect();
        let missing = segments.filter(|s| !reports.iter().any(|report| report.has(table, s.ordinal, s.generation)));
        missing.map(|segment| segment.name.to_string()).collect()
    }
}
