//! Connects the roles of the first release's one-node engine. No node uses this; it stays because it is public.

use super::Controller;
use arc_swap::ArcSwap;
use cluster_base::data_dir::DataDir;
use cluster_broker::LeafService;
use cluster_broker::transforms::SqlTransformPlanner;
use cluster_broker::view::View;
use cluster_catalog::{Catalog, State, Tombstone};
use cluster_controller::{LocalHost, SegmentHost, Servers};
use cluster_deepstore::{DeepStore, PreparedSegment};
use cluster_types::sync::lock;
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation};
use shard::{Residency, Shards};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// A server that holds every segment, and the broker's view of it.
pub struct Server {
    role: cluster_server::Server,
    view: ArcSwap<View>,
    /// Keeps views in catalog order.
    publishing: Mutex<()>,
}

impl Server {
    pub fn new(
        shards: Shards,
        deep_store: DeepStore,
        segments: PathBuf,
        residency: Residency,
        state: &Arc<State>,
    ) -> Server {
        Server {
            role: cluster_server::Server::new(shards, deep_store, segments, residency, state),
            view: ArcSwap::from_pointee(View::empty(state.clone())),
            publishing: Mutex::default(),
        }
    }

    pub fn shards(&self) -> &Shards {
        self.role.shards()
    }

    pub fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    pub fn prepare(&self, segments: &[PreparedSegment<'_>]) -> Result<(), (usize, shard::Error)> {
        self.role.prepare(segments)
    }

    pub fn forget(&self, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation) {
        self.role.forget(table, ordinal, generation);
    }

    /// Loads the segments of `state` and publishes them to the broker.
    pub fn follow(&self, state: &Arc<State>) {
        let _ordered = lock(&self.publishing);
        self.role.follow(state);
        let served = self.role.view();
        self.view.store(Arc::new(View::new(served.state.clone(), served.tables.clone(), &self.view())));
    }

    pub fn drop_files(&self, tombstone: &Tombstone) -> io::Result<()> {
        self.role.drop_files(tombstone)
    }
}

impl LeafService for Server {
    fn view(&self) -> Arc<View> {
        Server::view(self)
    }

    fn shards(&self) -> &Shards {
        Server::shards(self)
    }
}

impl LocalHost for Server {
    fn prepare(&self, segments: &[PreparedSegment<'_>]) -> Result<(), (usize, shard::Error)> {
        Server::prepare(self, segments)
    }

    fn forget(&self, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation) {
        Server::forget(self, table, ordinal, generation);
    }
}

impl SegmentHost for Server {
    fn follow(&self, state: &Arc<State>) {
        Server::follow(self, state);
    }

    fn drop_files(&self, tombstones: &[Arc<Tombstone>]) -> io::Result<()> {
        tombstones.iter().try_for_each(|tombstone| Server::drop_files(self, tombstone))
    }

    fn unavailable(&self, table: TableIncarnation) -> Vec<String> {
        let view = self.view();
        view.table(table).iter().flat_map(|served| served.unavailable()).map(|u| u.segment.clone()).collect()
    }
}

impl Controller {
    pub fn new(catalog: Arc<Catalog>, deep_store: DeepStore, server: Arc<Server>, data_dir: &DataDir) -> Controller {
        let transforms = Arc::new(SqlTransformPlanner);
        let role = cluster_controller::Controller::new(
            catalog,
            deep_store,
            Servers::Local(server.clone()),
            transforms,
            data_dir,
        );
        Controller { role, server: Some(server) }
    }

    /// The server that was passed to [`Controller::new`]. Panics for a controller of a cluster.
    pub fn server(&self) -> &Arc<Server> {
        self.server.as_ref().expect("only a one-node controller has a server")
    }
}
