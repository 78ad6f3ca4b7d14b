//! What a node says of itself in SQL: `system.*`, `information_schema.*`, SHOW and DESCRIBE.

use crate::harness::{Node, sample_csv};
use serde_json::{Value, json};

fn node() -> Node {
    let node = Node::start();
    node.ingest(&node.file("t.csv", sample_csv(30)), "t", &["--rows-per-segment", "12", "--sort", "id"]);
    node
}

#[test]
fn every_system_table_has_rows_that_fit_its_columns() {
    let node = node();
    let tables =
        node.rows("SELECT table_schema, table_name FROM information_schema.tables WHERE table_type = 'SYSTEM VIEW'");
    assert!(tables.as_array().unwrap().len() >= 9, "{tables}");
    for table in tables.as_array().unwrap() {
        let name = format!("{}.{}", table[0].as_str().unwrap(), table[1].as_str().unwrap());
        let rows = node.rows(&format!("SELECT * FROM {name}"));
        // The real-time system tests read rows of these.
        if ["system.dead_letters", "system.partitions", "system.stream_events"].contains(&name.as_str()) {
            assert_eq!(rows, json!([]), "{name}");
            continue;
        }
        assert!(!rows.as_array().unwrap().is_empty(), "{name}");
        let columns = node.rows(&format!("DESCRIBE {name}"));
        assert_eq!(columns.as_array().unwrap().len(), rows[0].as_array().unwrap().len(), "{name}");
    }
}

#[test]
fn segments_and_columns_add_up() {
    let node = node();
    assert_eq!(node.rows("SELECT name, \"rows\", segments FROM system.tables"), json!([["t", 30, 3]]));
    let sums = node.rows(
        "SELECT s.name, min(s.\"rows\"), count(*), min(s.sorted_by) FROM system.segments s \
         JOIN system.columns c ON c.segment_name = s.name WHERE c.table_name = 't' GROUP BY s.name ORDER BY 2 DESC, 1",
    );
    let columns = node.rows("SELECT count(*) FROM information_schema.columns WHERE table_name = 't'")[0][0].clone();
    let seen: Vec<Value> = sums.as_array().unwrap().iter().map(|row| json!([row[1], row[2], row[3]])).collect();
    assert_eq!(seen, [12, 12, 6].map(|rows| json!([rows, columns, "id"])));
}

#[test]
fn commands_are_answered_at_every_door() {
    let node = node();
    let shown = node.ask_with("SHOW TABLES", "");
    assert_eq!(shown["resultTable"]["rows"][0][0], "t", "{shown}");
    let columns = node.ask_with("DESCRIBE t", "useMultistageEngine=false");
    let columns = columns["resultTable"]["rows"].as_array().unwrap().clone();
    assert!(columns.iter().any(|column| column[0] == "amount" && column[1] == "DOUBLE"), "{columns:?}");
    // No implicit LIMIT 10.
    assert!(node.ask_with("SHOW FUNCTIONS", "")["resultTable"]["rows"].as_array().unwrap().len() > 100);
    assert_eq!(node.rows("SHOW FUNCTIONS LIKE 'datetrunc'")[0][1], "scalar");
    assert_eq!(node.rows("SHOW SEGMENTS FROM \"t\"").as_array().unwrap().len(), 3);
    assert_eq!(node.rows("SHOW DATABASES").as_array().unwrap().len(), 3);
    assert_eq!(node.rows("show tables like 'x%'"), json!([]));
    assert!(node.failure("DESCRIBE tt").1.contains("did you mean t?"));
    assert!(node.failure("SELECT * FROM system.segmets").1.contains("did you mean system.segments?"));
    assert!(node.failure("SHOW nothing").1.contains("TABLES"));
    assert!(node.failure("SHOW TABLES now").1.contains("unexpected `now`"));
}
