//! Answers over one small table of nasty values, above the leaves and in them.

use crate::harness::Node;
use serde_json::{Value, json};

const ROWS: &str = r#"{"id":1,"l":9007199254740993,"i":2147483647,"d":NaN,"s":"abc"}
{"id":2,"l":null,"i":null,"d":1.5,"s":"x"}
{"id":3,"l":5,"i":0,"d":2.5,"s":null}
"#;

fn node() -> Node {
    let node = Node::start();
    let schema = json!({"schemaName": "r", "enableColumnBasedNullHandling": true,
        "dimensionFieldSpecs": [{"name": "id", "dataType": "INT"}, {"name": "l", "dataType": "LONG"},
            {"name": "i", "dataType": "INT"}, {"name": "s", "dataType": "STRING"}],
        "metricFieldSpecs": [{"name": "d", "dataType": "DOUBLE"}]});
    let schema = node.file("r.schema.json", schema.to_string());
    node.ingest(&node.file("r.jsonl", ROWS), "r", &["--schema", schema.to_str().unwrap()]);
    node
}

#[test]
fn of_nasty_values() {
    let node = node();
    let ids = |ids: &[i32]| ids.iter().map(|id| json!([id])).collect::<Value>();
    for (sql, rows) in [
        // A LONG is never equal to a fraction, and of a NULL nobody knows.
        ("SELECT id FROM r WHERE l NOT IN (0.5) ORDER BY id", ids(&[1, 3])),
        ("SELECT a.id FROM r a LEFT JOIN r b ON a.id = b.id WHERE a.l NOT IN (0.5) ORDER BY 1", ids(&[1, 3])),
        ("SELECT a.id FROM r a JOIN r b ON a.id = b.id WHERE (a.l IN (0.5)) IS NULL", ids(&[2])),
        ("SELECT id, row_number() OVER (ORDER BY id) FROM r WHERE NOT l IN (0.5, 1.5)", json!([[1, 1], [3, 2]])),
        // Frames of RANGE.
        (
            "SELECT sum(id) OVER (ORDER BY i RANGE BETWEEN CURRENT ROW AND 1 FOLLOWING) FROM r ORDER BY id",
            ids(&[1, 2, 3]),
        ),
        ("SELECT rank() OVER (ORDER BY CAST(id AS DECIMAL) DESC) FROM r ORDER BY id", ids(&[3, 2, 1])),
        ("SELECT sum(id) OVER (ORDER BY CAST(id / 2 AS DECIMAL)) FROM r ORDER BY id", ids(&[1, 6, 6])),
        (
            "SELECT id, row_number() OVER (PARTITION BY length(s) > 2 ORDER BY id) FROM r ORDER BY id",
            json!([[1, 1], [2, 1], [3, 1]]),
        ),
        (
            "SELECT id, row_number() OVER (ORDER BY CASE WHEN d > i THEN 1 ELSE 0 END, id) FROM r ORDER BY id",
            json!([[1, 2], [2, 1], [3, 3]]),
        ),
        (
            "SELECT rank() OVER (PARTITION BY a.i ORDER BY a.id, b.s) FROM r a JOIN r b ON a.id = b.id WHERE coalesce(b.s, a.s) = a.s",
            ids(&[1, 1]),
        ),
        // What is not asked for is not computed.
        ("SELECT coalesce(id, 100 / i) FROM r ORDER BY id", ids(&[1, 2, 3])),
        ("SELECT coalesce(i, id * 10, 1 / 0) FROM r WHERE id = 2", ids(&[20])),
        ("SELECT nullif(l, 0.5), nullif(id, 1.0) FROM r WHERE id = 1", json!([[9_007_199_254_740_993_i64, null]])),
        // Many digits beside a DOUBLE do not make a decimal of it.
        ("SELECT d * 3.14159265358979323846 FROM r WHERE id = 1", json!([["NaN"]])),
        ("SELECT a FROM (VALUES (NULL, 1), (NULL, 2)) v(a, b) WHERE b = 1", json!([[null]])),
        ("WITH a AS (SELECT 1 AS x) SELECT (WITH a AS (SELECT 2 AS x) SELECT a.x FROM a), x FROM a", json!([[2, 1]])),
    ] {
        assert_eq!(node.rows(sql), rows, "{sql}");
    }
}

/// Each level is bound and computed once.
#[test]
fn nested_coalesce() {
    let node = node();
    let nested = (0..60).fold("i".to_owned(), |inner, _| format!("coalesce(abs({inner}), length(s))"));
    assert_eq!(node.rows(&format!("SELECT {nested} FROM r ORDER BY id")), json!([[i32::MAX], [1], [0]]));
}

/// A chain of conditions is followed term by term, which takes a stack.
#[test]
fn long_chains_above_leaves() {
    let node = node();
    // Unoptimised frames are several times larger, so fewer terms need as much stack.
    let terms = if cfg!(debug_assertions) { 2_000 } else { 6_000 };
    let chain: Vec<String> = (10..terms).map(|id| format!("id <> {id}")).collect();
    let sql = format!("SELECT count(*) FROM (SELECT * FROM r LIMIT 100) q WHERE {}", chain.join(" AND "));
    assert_eq!(node.rows(&sql), json!([[3]]));
}

#[test]
fn pages_over_joins() {
    let node = node();
    let page = |at: usize| {
        let sql =
            format!("SELECT a.id, b.id FROM r a JOIN r b ON a.id <> b.id ORDER BY a.id - a.id LIMIT 2 OFFSET {at}");
        node.rows(&sql).as_array().unwrap().clone()
    };
    let mut all = [page(0), page(2), page(4)].concat();
    all.sort_by_key(Value::to_string);
    assert_eq!(Value::Array(all), json!([[1, 2], [1, 3], [2, 1], [2, 3], [3, 1], [3, 2]]));
}

#[test]
fn where_functions_may_stand() {
    let node = node();
    for (sql, says) in [
        ("SELECT id FROM r WHERE row_number() OVER (ORDER BY id) = 1", "a window function stands in SELECT"),
        ("SELECT id FROM r GROUP BY id, max(i)", "an aggregate function stands in SELECT"),
        ("SELECT count(*) * 9223372036854775807 FROM r", "LONG overflow in count(*) *"),
        ("SELECT count(*) FROM r GROUP BY 1", "column 1 of the answer, which is an aggregate"),
    ] {
        let (_, message) = node.failure(sql);
        assert!(message.contains(says), "{sql}: {message}");
    }
}
