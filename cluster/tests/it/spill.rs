//! More groups than a query's memory holds, over HTTP.

use crate::harness::Node;
use serde_json::json;
use std::fmt::Write;
use std::path::{Path, PathBuf};

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

const ROWS: i64 = 400_000;
const GROUPS: i64 = 200_000;

fn node(spill_mib: &str) -> Node {
    let node = Node::start_with(&["--query-memory-mib", "16", "--spill-mib", spill_mib]);
    let mut csv = String::from("name,amount\n");
    for row in 0..ROWS {
        writeln!(csv, "customer-{:06},{}", row * 7919 % GROUPS, row / GROUPS + 1).unwrap();
    }
    node.ingest(&node.file("t.csv", csv), "t", &[]);
    node
}

const QUERY: &str = "SELECT name, sum(amount), distinctcount(amount), avg(amount) FROM t GROUP BY name ORDER BY name DESC LIMIT 2 \
     OPTION(timeoutMs=50000)";

#[test]
fn groups_beyond_the_memory_are_answered_and_the_disk_is_told_about() {
    let node = node("1000");
    assert_eq!(node.rows(QUERY), json!([["customer-199999", 3, 2, 1.5], ["customer-199998", 3, 2, 1.5]]));
    let lines = node.rows(&format!("EXPLAIN ANALYZE {QUERY}")).to_string();
    assert!(lines.contains("spill groups that did not fit the memory"), "{lines}");
    // The folders for joins and sorts stay.
    assert_eq!(files(&node.data_dir().join("work")), Vec::<PathBuf>::new());
}

#[test]
fn a_disk_that_is_too_small_is_an_error_that_names_both_limits() {
    // Half of it is for groups.
    let node = node("2");
    let (code, message) = node.failure(QUERY);
    assert_eq!(code, 245, "{message}");
    for part in ["--query-memory-mib", "--spill-mib", &(16 << 20).to_string(), &(1 << 20).to_string()] {
        assert!(message.contains(part), "{message}");
    }
    assert_eq!(node.count("t"), Some(ROWS));
}
