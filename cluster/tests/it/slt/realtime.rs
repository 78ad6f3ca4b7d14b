//! The suite over real-time tables whose rows are split between committed and consuming segments.

use super::files::{parquet_files, repository};
use crate::harness::{Node, wait_for};
use serde_json::{Value, json};
use std::path::Path;

const ROWS_PER_REQUEST: usize = 10_000;

#[test]
fn committed_and_consuming_segments() {
    let node = super::start(&["--shards", "2"]);
    for folder in ["perf/data/nycflights13", "cluster/tests/slt/data"] {
        parquet_files(&repository().join(folder)).iter().for_each(|file| stream(&node, file));
    }
    super::check_files(Some(1), &node);
}

/// Loads the file as an offline table to get its schema and its rows as JSON.
fn stream(node: &Node, file: &Path) {
    let table = file.file_stem().unwrap().to_str().unwrap();
    node.ingest(file, "source", &[]);
    let mut documents = node.get("/tableConfigs/source").ok();
    let (mut schema, mut config) = (documents["schema"].take(), documents["offline"].take());
    schema["schemaName"] = json!(table);
    (config["tableName"], config["tableType"]) = (json!(table), json!("REALTIME"));
    config["tableIndexConfig"]["streamConfigs"] = json!({"streamType": "http"});
    node.post("/tableConfigs", &json!({"tableName": table, "schema": schema, "realtime": config})).ok();

    let total = node.count("source").unwrap() as usize;
    for (start, end) in [(0, total / 3), (total / 3, total * 2 / 3), (total * 2 / 3, total)] {
        let committed = node.gamay(&["stream", "commit", table]);
        assert!(committed.status.success(), "{committed:?}");
        for first in (start..end).step_by(ROWS_PER_REQUEST) {
            let lines = json_lines(node, first, end.min(first + ROWS_PER_REQUEST));
            let send = || node.post_text(&format!("/tables/{table}/rows"), "application/x-ndjson", lines.as_bytes());
            wait_for("room in the stream", || {
                Some(send()).filter(|reply| reply.status != 429).map(|r| r.ok()).is_some()
            });
        }
        wait_for("the rows", || node.count(&format!("\"{table}\"")) == Some(end as i64));
    }
    let sql = format!("SELECT \"rows\" FROM system.tables WHERE name = '{table}'");
    assert_eq!(node.rows(&sql), json!([[total * 2 / 3]]), "the last third of {table} is consuming");
    node.delete("/tableConfigs/source").ok();
}

fn json_lines(node: &Node, start: usize, end: usize) -> String {
    let sql =
        format!(r#"SELECT * FROM source WHERE "$docId" >= {start} AND "$docId" < {end} ORDER BY "$docId" LIMIT {end}"#);
    let result = node.ask(&sql)["resultTable"].take();
    let names = || result["dataSchema"]["columnNames"].as_array().unwrap().iter().map(|name| name.as_str().unwrap());
    let line = |row: &Value| names().zip(row.as_array().unwrap().clone()).collect::<Value>().to_string() + "\n";
    result["rows"].as_array().unwrap().iter().map(line).collect()
}
