//! Purge and the hourly retention run, on a real catalog and deep store with a clock that the test moves.

use crate::{Controller, SegmentHost};
use cluster_base::data_dir::DataDir;
use cluster_catalog::command::PushSegments;
use cluster_catalog::log::FileDisk;
use cluster_catalog::{Body, Catalog, ClusterInit, Options, PushMode, State, Tombstone};
use cluster_deepstore::{DeepStore, PreparedSegment};
use cluster_ingest::{Cancel, ReadOptions, Source, TransformPlanner, Transforms};
use cluster_types::{ClusterId, Generation, Schema, SegmentOrdinal, TableConfig, TableIncarnation};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

const DAY_MS: i64 = 86_400_000;

struct NoServer;

impl crate::LocalHost for NoServer {
    fn prepare(&self, _: &[PreparedSegment<'_>]) -> Result<(), (usize, shard_plan::scan_error::Error)> {
        Ok(())
    }
    fn forget(&self, _: TableIncarnation, _: SegmentOrdinal, _: Generation) {}
}

impl SegmentHost for NoServer {
    fn follow(&self, _: &Arc<State>) {}
    fn drop_files(&self, _: &[Arc<Tombstone>]) -> std::io::Result<()> {
        Ok(())
    }
    fn unavailable(&self, _: TableIncarnation) -> Vec<String> {
        Vec::new()
    }
}

impl TransformPlanner for NoServer {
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

/// Table `t` keeps three days and has one segment, of time 0, in the object `key`.
fn setup() -> (tempfile::TempDir, Controller, Arc<AtomicI64>) {
    let dir = tempfile::tempdir().unwrap();
    let data = DataDir::open(dir.path()).unwrap();
    let clock = Arc::new(AtomicI64::new(0));
    let time = clock.clone();
    let options = Options { clock: Box::new(move || time.load(Ordering::Relaxed)), ..Options::default() };
    let disk = Arc::new(FileDisk::open(&data.catalog()).unwrap());
    let catalog = Catalog::open_with(disk, ClusterInit::CreateIfMissing(ClusterId([1; 16])), options).unwrap();
    let store = DeepStore::local(data.deep_store());
    std::fs::write(store.path("key").unwrap(), "rows").unwrap();
    let controller =
        Controller::new(Arc::new(catalog), store, crate::Servers::Local(Arc::new(NoServer)), Arc::new(NoServer), &data);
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
    (dir, controller, clock)
}

/// This process's clock is decades ahead of the catalog's.
#[test]
fn purge_keeps_a_file_while_the_catalog_would_accept_an_undelete() {
    let (_dir, controller, clock) = setup();
    controller.drop_table(&controller.table_named("t", None).unwrap(), Some("1d")).unwrap();
    for (time, purged) in [(DAY_MS - 1, 0), (DAY_MS, 1)] {
        clock.store(time, Ordering::Relaxed);
        assert_eq!(controller.purge().unwrap(), purged);
        assert_eq!(controller.deep_store().path("key").unwrap().exists(), purged == 0);
    }
}

#[test]
fn a_hold_ends_when_the_clock_is_corrected() {
    let (_dir, controller, _) = setup();
    for (day, held, segments) in [(1, 0, 1), (400, 1, 1), (401, 1, 1), (2, 0, 1), (3, 0, 1), (4, 0, 0)] {
        controller.expire_all(day * DAY_MS);
        let table = controller.table_named("t", None).unwrap();
        assert_eq!((controller.state().retention_held(table.incarnation), table.segment_count()), (held, segments));
    }
}
