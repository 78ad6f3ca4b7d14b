//! Deleted tables and segments can be restored until their recovery window ends.

use super::*;
use cluster_catalog::Body;
use cluster_catalog::command::{DropSchema, DropTable};

fn undelete(node: &Node, target: &str, query: &str) -> Reply {
    node.post(&format!("/deleted/{target}/undelete?{query}"), &Value::Null)
}

#[test]
fn segments_come_back_with_their_metadata() {
    let mut node = Node::start();
    let names = create(&node, "t", &[0, 1, 2]);
    let metadata = "SELECT name, \"rows\", bytes, start_time, end_time FROM system.segments ORDER BY name";
    let before = node.rows(metadata);
    node.delete("/segments/t").ok();
    node.kill();
    node.restart();
    let listed = cli(&node, &["segment", "deleted", "t"]);
    assert!(names.iter().all(|name| listed.contains(name)), "{listed}");
    assert!(cli(&node, &["segment", "undelete", "t", "--all", "--dry-run"]).starts_with("would restore 3 rows"));
    assert_error(undelete(&node, "segments/t", ""), 400, "exactly one");
    assert_error(undelete(&node, "segments/t", &format!("segments={}&segments=x", names[0])), 404, "`x`");
    cli(&node, &["segment", "undelete", "t", &names[1]]);
    assert_eq!(ages(&node, "t"), [1]);
    let rest: Value = serde_json::from_str(&cli(&node, &["segment", "undelete", "t", "--all", "--json"])).unwrap();
    assert_eq!(rest["segments"], 2);
    node.kill();
    node.restart();
    assert_eq!((ages(&node, "t"), node.rows(metadata)), (vec![0, 1, 2], before));
    assert_eq!(node.get("/deleted/segments/t").ok(), json!([]));
}

#[test]
fn undelete_never_replaces_or_duplicates_a_segment() {
    let node = Node::start();
    let name = create(&node, "t", &[0]).remove(0);
    node.post_text("/v2/segments", "application/octet-stream", &download(&node, "t", &name)).ok();
    let replaced = format!("id={}", node.get("/deleted/segments/t").ok()[0]["id"]);
    assert_error(undelete(&node, "segments/t", &replaced), 409, "delete it first");
    node.delete("/segments/t?retention=0d").ok();
    assert_eq!(undelete(&node, "segments/t", "all=true").ok()["segments"], 0);
    undelete(&node, "segments/t", &replaced).ok();
    assert_error(undelete(&node, "segments/t", &replaced), 404, "recovery window");
    assert_eq!(ages(&node, "t"), [0]);
}

#[test]
fn a_damaged_segment_is_not_restored() {
    let node = Node::start();
    let name = create(&node, "t", &[0, 1]).remove(1);
    let key = node.get(&format!("/segments/t/{name}/metadata")).ok()["segment.download.url"].clone();
    node.delete("/segments/t").ok();
    std::fs::write(node.data_dir().join("deepstore").join(key.as_str().unwrap()), "damaged").unwrap();
    assert_error(undelete(&node, "segments/t", "all=true"), 400, &name);
    assert_eq!(node.count("t"), Some(0));
}

#[test]
fn a_table_comes_back_with_its_config_and_schema() {
    let mut node = Node::start();
    create(&node, "t", &[0, 1]);
    let before = node.get("/tableConfigs/t").ok();
    cli(&node, &["table", "drop", "t", "--yes"]);
    node.kill();
    node.restart();
    let listed: Value = serde_json::from_str(&cli(&node, &["table", "deleted", "--json"])).unwrap();
    create(&node, "t", &[7]);
    assert_error(undelete(&node, "tables/t", ""), 409, "drop it first");
    node.delete("/tables/t").ok();
    let other = json!({"schemaName": "t", "dimensionFieldSpecs": [{"name": "age", "dataType": "STRING"}]});
    node.post("/schemas?force=true", &other).ok();
    assert_error(undelete(&node, "tables/t", ""), 400, "column `age`");
    node.delete("/schemas/t").ok();
    assert!(cli(&node, &["table", "undelete", "t", "--dry-run"]).starts_with("would restore 1 row"));
    assert_eq!(node.count("t"), None);
    cli(&node, &["table", "undelete", "t", "--id", &listed[0]["id"].to_string()]);
    load(&node, "t", &[2]);
    node.kill();
    node.restart();
    assert_eq!((ages(&node, "t"), node.get("/tableConfigs/t").ok()), (vec![0, 1, 2], before));

    create(&node, "gone", &[0]);
    node.delete("/tables/gone?retention=0d").ok();
    assert_error(undelete(&node, "tables/gone", ""), 404, "recovery window");
}

/// The first release logged these two commands for `gamay table drop`.
#[test]
fn a_schema_that_was_not_saved_is_rebuilt_from_the_segments() {
    let mut node = Node::start();
    create(&node, "t", &[0, 1]);
    let drop_table = DropTable { table: cluster_types::TableIncarnation(1), window_ms: DAY_MS.unsigned_abs() };
    restart_after(&mut node, vec![Body::DropTable(drop_table), Body::DropSchema(DropSchema { name: "t".into() })]);
    assert_eq!(undelete(&node, "tables/t", "").ok()["schema"], "rebuilt");
    load(&node, "t", &[2]);
    assert_eq!(ages(&node, "t"), [0, 1, 2]);
}

#[test]
fn a_node_restarts_with_a_segment_that_it_cannot_assign() {
    let mut node = Node::start();
    create(&node, "t", &[1]);
    node.delete("/segments/t").ok();
    let set_state = |node: &Node, state| {
        node.put(&format!("/instances/Server_127.0.0.1_8098/state?state={state}"), &Value::Null).ok()
    };
    set_state(&node, "disable");
    undelete(&node, "segments/t", "all=true").ok();
    node.kill();
    node.restart();
    set_state(&node, "enable");
    crate::harness::wait_for("the segment to be served", || node.count("t") == Some(1));
}
