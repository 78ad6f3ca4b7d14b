//! Retention follows the table config, and waits for approval only after a time jump.

use super::*;
use cluster_catalog::Body;
use cluster_catalog::command::{CreateTable, PutSchema};

fn run(node: &Node, table: &str) -> Reply {
    node.post(&format!("/tables/{table}/retention"), &Value::Null)
}

#[test]
fn short_retention_runs_whatever_its_share_of_the_table() {
    let node = Node::start();
    create(&node, "t", &[0, 4, 5, 6]);
    run(&node, "t").ok();
    assert_eq!(ages(&node, "t"), [0]);
}

#[test]
fn only_append_tables_expire() {
    let node = Node::start();
    create(&node, "t", &[9]);
    for (ingestion_type, push_type, rows) in [
        (Some("REFRESH"), None, 1),
        (None, Some("refresh"), 1),
        (Some("REFRESH"), Some("APPEND"), 1),
        (Some("APPEND"), Some("REFRESH"), 0),
    ] {
        let mut config = config("t");
        config["ingestionConfig"] = json!({"batchIngestionConfig": {"segmentIngestionType": ingestion_type}});
        config["segmentsConfig"]["segmentPushType"] = json!(push_type);
        node.put("/tables/t", &config).ok();
        node.post("/tables/t/retention?approve=true", &Value::Null).ok();
        assert_eq!(node.count("t"), Some(rows), "{config}");
    }
}

#[test]
fn after_a_time_jump_deleting_over_half_needs_approval() {
    let mut node = Node::start();
    restart_on_old_catalog(&mut node, 2, |catalog| {
        for name in ["half", "most"] {
            let put = PutSchema { name: name.into(), document: schema(name).to_string(), if_version: None };
            catalog.propose_body(Body::PutSchema(put)).unwrap();
            let table = CreateTable {
                name: format!("{name}_OFFLINE"),
                schema: name.into(),
                document: config(name).to_string(),
            };
            catalog.propose_body(Body::CreateTable(table)).unwrap();
        }
    });
    load(&node, "half", &[0, 4]);
    load(&node, "most", &[0, 4, 5]);
    run(&node, "half").ok();
    assert_eq!(ages(&node, "half"), [0]);
    assert_error(run(&node, "most"), 409, "2 of the 3 segments");

    node.kill();
    node.restart();
    let status = cli(&node, &["status"]);
    assert!(status.contains("retention of `most` is held") && !status.contains("degraded    nothing"), "{status}");
    assert!(node.get("/metrics").body.contains("gamay_retention_held_tables 1\n"));
    assert_error(run(&node, "most"), 409, "approve=true");

    node.post("/tables/most/retention?approve=true", &Value::Null).ok();
    assert!(cli(&node, &["status"]).contains("degraded    nothing"));
    assert!(node.get("/metrics").body.contains("gamay_retention_held_tables 0\n"));
    assert_eq!(ages(&node, "most"), [0]);
    load(&node, "most", &[6, 7]);
    run(&node, "most").ok();
    assert_eq!(ages(&node, "most"), [0]);
}
