//! Purge and the hourly retention run, on a real catalog and deep store with a clock that the test moves.

use crate::distribution::Distribution;
use crate::purge::is_visible;
use crate::{Controller, SegmentHost, Servers};
use cluster_base::data_dir::DataDir;
use cluster_base::rpc::LocalNetwork;
use cluster_catalog::command::PushSegments;
use cluster_catalog::legacy::{Catalog, ClusterInit, Options};
use cluster_catalog::log::FileDisk;
use cluster_catalog::topology::{NodeSpec, TopologyChange};
use cluster_catalog::{Body, CatalogClient, Command, PushMode, State, Tombstone};
use cluster_consensus::protocol::Config;
use cluster_consensus::{Mode, ReplicatedCatalog};
use cluster_deepstore::{DeepStore, Objects, PreparedSegment};
use cluster_ingest::{Cancel, ReadOptions, Source, TransformPlanner, Transforms};
use cluster_types::{
    ClusterId, Generation, NodeAddress, NodeId, Roles, Schema, SegmentOrdinal, TableConfig, TableIncarnation,
};
use serde_json::json;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use tokio::runtime::Runtime;
use tokio::sync::watch;

const CLUSTER: ClusterId = ClusterId([1; 16]);
const DAY_MS: i64 = 86_400_000;

/// Counts the tombstones whose local files it is told to delete.
#[derive(Default)]
struct FakeServer {
    purged: AtomicUsize,
}

impl crate::LocalHost for FakeServer {
    fn prepare(&self, _: &[PreparedSegment<'_>]) -> Result<(), (usize, shard_plan::scan_error::Error)> {
        Ok(())
    }
    fn forget(&self, _: TableIncarnation, _: SegmentOrdinal, _: Generation) {}
}

impl SegmentHost for FakeServer {
    fn follow(&self, _: &Arc<State>) {}
    fn drop_files(&self, tombstones: &[Arc<Tombstone>]) -> std::io::Result<()> {
        self.purged.fetch_add(tombstones.len(), Ordering::Relaxed);
        Ok(())
    }
    fn unavailable(&self, _: TableIncarnation) -> Vec<String> {
        Vec::new()
    }
}

struct NoTransforms;

impl TransformPlanner for NoTransforms {
    fn plan(
        &self,
        _: &Schema,
        _: &TableConfig,
        _: &[Source],
        _: &ReadOptions,
        _: &Cancel,
    ) -> Result<Transforms, String> {
        Err("these tests ingest nothing".to_owned())
    }
}

/// What a controller runs on.
struct Node {
    clock: Arc<AtomicI64>,
    server: Arc<FakeServer>,
    runtime: Runtime,
    data: DataDir,
    _dir: tempfile::TempDir,
}

type Engine = fn(&Node) -> (Arc<dyn CatalogClient>, Servers);

/// One node with all roles, wired as the binary does it.
fn cluster(node: &Node) -> (Arc<dyn CatalogClient>, Servers) {
    let id = NodeId(1);
    let link = LocalNetwork::default().attach(id, Roles::ALL);
    let disk = Arc::new(FileDisk::open(&node.data.catalog()).unwrap());
    let config = Config::new(id, Mode::Bootstrap { cluster: CLUSTER }, 0);
    let clock = node.clock.clone();
    let catalog =
        ReplicatedCatalog::open_with(disk, link.clone(), config, move || clock.load(Ordering::Relaxed)).unwrap();
    let address = NodeAddress { ip: Ipv4Addr::LOCALHOST.into(), query: 1, control: 2, bulk: 3 };
    let register = TopologyChange::RegisterNode(NodeSpec::new(id, Roles::ALL, "zone", address));
    catalog.propose(Command::new(catalog.operation(), Body::Topology(register))).unwrap();

    let objects = Objects::serve(DeepStore::local(node.data.deep_store()), link.clone(), catalog.watch());
    let (_, observed) = watch::channel(Arc::default());
    let server = node.server.clone();
    let drop_links = move |_: &Tombstone| {
        server.purged.fetch_add(1, Ordering::Relaxed);
        Ok(())
    };
    let runtime = node.runtime.handle().clone();
    let distribution =
        Distribution::serve(catalog.clone(), catalog.watch(), link, objects, observed, runtime, drop_links);
    (catalog, Servers::Cluster(distribution))
}

fn legacy(node: &Node) -> (Arc<dyn CatalogClient>, Servers) {
    let clock = node.clock.clone();
    let options = Options { clock: Box::new(move || clock.load(Ordering::Relaxed)), ..Options::default() };
    let disk = Arc::new(FileDisk::open(&node.data.catalog()).unwrap());
    let catalog = Catalog::open_with(disk, ClusterInit::CreateIfMissing(CLUSTER), options).unwrap();
    (Arc::new(catalog), Servers::Local(node.server.clone()))
}

/// Table `t` keeps three days and has one segment, of time 0, in the object `key`.
fn setup(engine: Engine) -> (Node, Controller) {
    let dir = tempfile::tempdir().unwrap();
    let data = DataDir::open(dir.path()).unwrap();
    let node =
        Node { clock: Arc::default(), server: Arc::default(), runtime: Runtime::new().unwrap(), data, _dir: dir };
    let store = DeepStore::local(node.data.deep_store());
    std::fs::write(store.path("key").unwrap(), "rows").unwrap();
    let (catalog, servers) = engine(&node);
    let controller = Controller::new(catalog, store, servers, Arc::new(NoTransforms), &node.data);
    let schema = r#"{"schemaName": "t", "dimensionFieldSpecs": [{"name": "a", "dataType": "INT"}]}"#;
    controller.put_schema(&Schema::from_json(schema).unwrap(), false, false).unwrap();
    let config = r#"{"tableName": "t", "segmentsConfig": {"retentionTimeUnit": "DAYS", "retentionTimeValue": "3"}}"#;
    controller.create_table(&controller.check_table(TableConfig::from_json(config).unwrap(), None).unwrap()).unwrap();
    let segments = json!([{"name": "s", "key": "key", "rows": 1, "bytes": 4, "digest": "00", "max_time_ms": 0,
        "schema_version": 1, "index_version": 1}]);
    let push = PushSegments {
        table: TableIncarnation(1),
        push: controller.next_operation(),
        part: 0,
        last: true,
        mode: PushMode::Append,
        segments: serde_json::from_value(segments).unwrap(),
        window_ms: 0,
    };
    controller.propose(Body::PushSegments(push)).unwrap();
    (node, controller)
}

#[test]
fn purge_keeps_a_file_while_the_catalog_would_accept_an_undelete() {
    check_purge(cluster);
}

#[test]
fn the_legacy_engine_purges_at_the_same_time() {
    check_purge(legacy);
}

/// This process's clock is decades ahead of the catalog's.
fn check_purge(engine: Engine) {
    let (node, controller) = setup(engine);
    controller.drop_table(&controller.table_named("t", None).unwrap(), Some("1d")).unwrap();
    for (time, purged) in [(DAY_MS - 1, 0), (DAY_MS, 1)] {
        node.clock.store(time, Ordering::Relaxed);
        assert_eq!(controller.purge().unwrap(), purged);
        assert_eq!(controller.deep_store().path("key").unwrap().exists(), purged == 0);
        assert_eq!(node.server.purged.load(Ordering::Relaxed), purged);
    }
}

#[test]
fn a_tombstone_counts_as_visible_only_in_a_state_that_still_serves_its_data() {
    let (_node, controller) = setup(cluster);
    let (serving, table) = (controller.state(), controller.table_named("t", None).unwrap());
    for day in 1..5 {
        controller.expire_all(day * DAY_MS);
    }
    controller.drop_table(&table, Some("1d")).unwrap();
    let state = controller.state();
    assert_eq!(state.tombstones().count(), 2);
    assert!(state.tombstones().all(|tombstone| is_visible(&serving, tombstone) && !is_visible(&state, tombstone)));
}

#[test]
fn a_hold_ends_when_the_clock_is_corrected() {
    let (_node, controller) = setup(cluster);
    for (day, held, segments) in [(1, 0, 1), (400, 1, 1), (401, 1, 1), (2, 0, 1), (3, 0, 1), (4, 0, 0)] {
        controller.expire_all(day * DAY_MS);
        let table = controller.table_named("t", None).unwrap();
        assert_eq!((controller.state().retention_held(table.incarnation), table.segment_count()), (held, segments));
    }
}
