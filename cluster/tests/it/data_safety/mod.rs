//! Calls that delete or replace data do what was requested, to the table that was meant, and can be undone.

mod databases;
mod parameters;
mod retention;
mod undelete;

use crate::harness::{Node, Reply, text};
use cluster_base::rpc::LocalNetwork;
use cluster_catalog::log::FileDisk;
use cluster_catalog::{Body, Catalog, CatalogClient, ClusterInit, Command, Options};
use cluster_consensus::{Mode, ReplicatedCatalog};
use cluster_types::{ClusterId, NodeId, Roles};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

const DAY_MS: i64 = 86_400_000;

fn days_ago(days: i64) -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap() - days * DAY_MS
}

fn schema(name: &str) -> Value {
    json!({"schemaName": name, "metricFieldSpecs": [{"name": "age", "dataType": "INT"}], "dateTimeFieldSpecs":
        [{"name": "ts", "dataType": "TIMESTAMP", "format": "TIMESTAMP", "granularity": "1:MILLISECONDS"}]})
}

/// Keeps three days.
fn config(name: &str) -> Value {
    json!({"tableName": name, "tableType": "OFFLINE",
        "segmentsConfig": {"timeColumnName": "ts", "retentionTimeUnit": "DAYS", "retentionTimeValue": "3"}})
}

/// Creates a table, loads it and returns its segment names.
fn create(node: &Node, table: &str, ages: &[i64]) -> Vec<String> {
    node.post("/tableConfigs", &json!({"schema": schema(table), "offline": config(table)})).ok();
    load(node, table, ages);
    serde_json::from_value(node.get(&format!("/segments/{table}")).ok()[0]["OFFLINE"].clone()).unwrap()
}

/// Adds a segment of one row for each age in days.
fn load(node: &Node, table: &str, ages: &[i64]) {
    let url = format!(
        "/ingestFromFile?tableNameWithType={table}_OFFLINE&batchConfigMapStr=%7B%22inputFormat%22:%22csv%22%7D"
    );
    for age in ages {
        node.post_text(&url, "text/csv", format!("age,ts\n{age},{}\n", days_ago(*age)).as_bytes()).ok();
    }
}

fn ages(node: &Node, table: &str) -> Vec<i64> {
    let rows = node.rows(&format!("SELECT age FROM {table} ORDER BY age"));
    rows.as_array().unwrap().iter().map(|row| row[0].as_i64().unwrap()).collect()
}

fn send(method: &str, url: &str, headers: &[(&str, &str)], body: impl AsRef<[u8]>) -> Reply {
    let request = ureq::http::Request::builder().method(method).uri(url);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
    let config = ureq::Agent::config_builder().http_status_as_error(false).allow_non_standard_methods(true);
    let mut response = config.build().new_agent().run(request.body(body.as_ref()).unwrap()).unwrap();
    let body = text(&response.body_mut().read_to_vec().unwrap());
    Reply { status: response.status().as_u16(), headers: response.headers().clone(), body }
}

fn download(node: &Node, table: &str, segment: &str) -> Vec<u8> {
    ureq::get(format!("{}/segments/{table}/{segment}", node.controller))
        .call()
        .unwrap()
        .body_mut()
        .read_to_vec()
        .unwrap()
}

/// Method, URL template and OpenAPI operation of every route on both ports.
fn routes(node: &Node) -> Vec<(String, String, Value)> {
    let mut routes = Vec::new();
    for base in [&node.controller, &node.broker] {
        for (path, item) in node.get(&format!("{base}/openapi.json")).ok()["paths"].as_object().unwrap() {
            let operations = item.as_object().unwrap().iter();
            routes.extend(operations.map(|(method, op)| (method.to_uppercase(), format!("{base}{path}"), op.clone())));
        }
    }
    assert!(routes.len() > 100);
    routes
}

#[track_caller]
fn cli(node: &Node, arguments: &[&str]) -> String {
    let output = node.gamay(arguments);
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
}

#[track_caller]
fn assert_error(reply: Reply, status: u16, message: &str) {
    assert!(reply.status == status && reply.body.contains(message), "{} {}", reply.status, reply.body);
}

/// Stops the node, logs `commands` in its catalog and restarts it.
fn restart_after(node: &mut Node, commands: Vec<Body>) {
    node.kill();
    let identity: Value = serde_json::from_slice(&std::fs::read(node.data_dir().join("identity")).unwrap()).unwrap();
    let link = LocalNetwork::default().attach(NodeId(identity["node"].as_u64().unwrap()), Roles::ALL);
    let disk = Arc::new(FileDisk::open(&node.data_dir().join("catalog")).unwrap());
    let catalog = ReplicatedCatalog::open(disk, link, Mode::Bootstrap { cluster: ClusterId([1; 16]) }).unwrap();
    for body in commands {
        catalog.propose(Command::new(catalog.operation(), body)).unwrap();
    }
    catalog.stop();
    node.restart();
}

/// Restarts an empty node on a catalog of the released format that was written `days` ago.
fn restart_on_old_catalog(node: &mut Node, days: i64, fill: impl FnOnce(Catalog)) {
    node.kill();
    let folder = node.data_dir().join("catalog");
    std::fs::remove_dir_all(&folder).and_then(|()| std::fs::create_dir(&folder)).unwrap();
    let options = Options { clock: Box::new(move || days_ago(days)), ..Options::default() };
    let init = ClusterInit::CreateIfMissing(ClusterId([1; 16]));
    fill(Catalog::open_with(Arc::new(FileDisk::open(&folder).unwrap()), init, options).unwrap());
    node.restart();
}
