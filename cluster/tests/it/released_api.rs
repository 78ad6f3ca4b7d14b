//! A program that embeds the roles through the released Rust API, and data directories of each layout edition.

use crate::harness::Node;
use cluster::controller::Controller;
use cluster::controller::ingest::BatchConfig;
use cluster::data_dir::DataDir;
use cluster::deepstore::DeepStore;
use cluster::options::NodeOptions;
use cluster::server::Server;
use cluster::server::view::View;
use cluster_catalog::{Catalog, ClusterInit};
use cluster_ingest::Cancel;
use cluster_types::{ClusterId, Schema, TableConfig};
use serde_json::json;
use shard::{Residency, ShardOptions, Shards};
use std::path::Path;
use std::sync::Arc;

/// Starts a node on the data directory that `write` creates.
fn node_on(write: impl FnOnce(&Path)) -> Node {
    let mut node = Node::start();
    node.kill();
    std::fs::remove_dir_all(node.data_dir()).unwrap();
    write(&node.data_dir());
    node.restart();
    node
}

#[test]
fn embedded_roles_write_a_directory_that_a_node_serves() {
    let node = node_on(|root| {
        let dir = DataDir::open(root).unwrap();
        let catalog =
            Arc::new(Catalog::open(&dir.catalog(), ClusterInit::CreateIfMissing(ClusterId([1; 16]))).unwrap());
        let shards = Shards::start(ShardOptions::default(), Arc::new(shard_plan::Registry::empty())).unwrap();
        let store = DeepStore::local(dir.deep_store());
        let server = Arc::new(Server::new(shards, store.clone(), dir.segments(), Residency::Auto, &catalog.snapshot()));
        let controller = Controller::new(Arc::clone(&catalog), store, Arc::clone(&server), &dir);
        let schema = r#"{"schemaName": "t", "dimensionFieldSpecs": [{"name": "a", "dataType": "INT"}]}"#;
        Controller::put_schema(&controller, &Schema::from_json(schema).unwrap(), false, false).unwrap();
        let config = TableConfig::from_json(r#"{"tableName": "t", "tableType": "OFFLINE"}"#).unwrap();
        controller.create_table(&controller.check_table(config, None).unwrap()).unwrap();
        let (table, file) = (controller.table_named("t", None).unwrap(), dir.work().join("rows.csv"));
        std::fs::write(&file, "a\n1\n2\n").unwrap();
        controller
            .ingest_file(&table, &file, Some("rows.csv"), &BatchConfig::default(), &dir.work(), &Cancel::new())
            .unwrap();
        let view: Arc<View> = Server::view(controller.server());
        assert_eq!(view.table_named("t").unwrap().snapshot().rows(), 2);
    });
    assert_eq!(node.rows("SELECT sum(a) FROM t"), json!([[3]]));
}

/// The fixture has the table `kept` with the values 1 and 2, and the table `dropped` with 5, recoverable for 100 years.
#[test]
fn a_directory_of_edition_2_opens() {
    let node = node_on(|root| {
        let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/data-edition-2.tar.gz");
        let mut tar = std::process::Command::new("tar");
        assert!(tar.args(["xzf", fixture]).current_dir(root.parent().unwrap()).status().unwrap().success());
    });
    assert_eq!(node.rows("SELECT sum(a) FROM kept"), json!([[3]]));
    node.post("/deleted/tables/dropped/undelete", &json!(null)).ok();
    assert_eq!(node.rows("SELECT sum(a) FROM dropped"), json!([[5]]));
}

#[test]
fn a_node_starts_inside_an_async_program() {
    let folder = tempfile::tempdir().unwrap();
    let options = NodeOptions { controller_port: 0, broker_port: 0, ..NodeOptions::new(folder.path()) };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let node = runtime.block_on(async { cluster::node::Node::start(options) }).unwrap();
    assert_eq!(ureq::get(format!("http://{}/health", node.broker_address())).call().unwrap().status(), 200);
    node.stop().unwrap();
}

/// Compiles only while the release's public items exist, and its exhaustive types have no new variant or field.
#[allow(unused, deprecated, clippy::all, reason = "generated code that is checked and never run")]
fn release_26a625b_compiles() {
    include!("../api/26a625b.inc");
}
