//! The sqllogictest files of `cluster/tests/slt` over HTTP, on nodes that differ in what must not show in an answer: the number of
//! shards, the executor, the SIMD kernels, and whether plans and states go through the wire encoding (E-5).
//!
//! `duckdb_*.slt` hold DuckDB's answers and run as `useMultistageEngine=true`; so does `pinot_mse.slt`; `pinot_sse.slt` runs
//! on the single-stage door.

mod files;
mod realtime;

use crate::harness::{Node, slowdown};
use files::{parquet_files, repository};
use serde_json::{Value, json};

fn start(arguments: &[&str]) -> Node {
    let timeout = format!("--query-timeout-ms={}", 10_000 * slowdown());
    Node::start_with(&[arguments, &[timeout.as_str()]].concat())
}

/// A node with nycflights13 and the edge tables, `rows_per_segment` rows a segment.
fn loaded_node(arguments: &[&str], rows_per_segment: &str) -> Node {
    load(start(arguments), rows_per_segment, &[])
}

/// Loads the tables; some have a config.
fn load(node: Node, rows_per_segment: &str, configs: &[Value]) -> Node {
    for folder in ["perf/data/nycflights13", "cluster/tests/slt/data"] {
        for file in parquet_files(&repository().join(folder)) {
            let table = file.file_stem().and_then(|s| s.to_str()).expect("plain file names").to_owned();
            let mut options = vec!["--rows-per-segment", rows_per_segment];
            let config = configs.iter().find(|config| config["tableName"] == *table);
            let config = config.map(|config| node.file(&format!("{table}.json"), config.to_string()));
            if let Some(config) = &config {
                options.extend(["--table-config", config.to_str().expect("plain names")]);
            }
            node.ingest(&file, &table, &options);
        }
    }
    node
}

fn check_files(share: Option<usize>, node: &Node) {
    files::check_files(share, &|sql, options| node.ask_with(sql, options));
}

#[test]
fn one_shard_on_threads_or_the_callers_thread() {
    check_files(Some(0), &loaded_node(&["--shards", "1", "--executor", "threads", "--residency", "resident"], "100000"));
}

#[test]
fn four_shards_on_threads_with_small_segments() {
    let node = loaded_node(&["--shards", "4", "--executor", "threads", "--caller-micros", "0"], "9000");
    // Most of the tables are too small to get several partitions otherwise.
    files::check_files(Some(1), &|sql, options| node.ask_with(sql, &format!("{options};stageParallelism=3")));
}

#[test]
fn two_shards_of_the_machines_executor_over_mapped_files() {
    check_files(None, &loaded_node(&["--shards", "2", "--residency", "mapped"], "100000"));
}

#[test]
fn through_the_loopback_codec_from_streamed_blocks() {
    check_files(Some(2), &loaded_node(&["--shards", "2", "--loopback-codec", "--residency", "streamed"], "50000"));
}

/// Many of the questions find a star-tree that serves them, also about columns with nulls, and get the same answers.
#[test]
fn two_shards_over_tables_with_star_trees() {
    let tree = |dimensions: &[&str], pairs: &[&str], leaf: u32| json!({"dimensionsSplitOrder": dimensions, "functionColumnPairs": pairs, "maxLeafRecords": leaf});
    let config = |table: &str, trees: Vec<Value>| json!({"tableName": table, "tableType": "OFFLINE", "tableIndexConfig": {"starTreeIndexConfigs": trees}});
    let of_flights = [
        "COUNT__*",
        "SUM__distance",
        "AVG__distance",
        "AVG__dep_delay",
        "AVG__arr_delay",
        "SUM__dep_delay",
        "MAX__arr_delay",
        "MIN__dep_delay",
        "DISTINCTCOUNT__dest",
        "DISTINCTCOUNT__carrier",
        "MAX__dep_time",
    ];
    let configs = [
        config(
            "flights",
            vec![
                tree(&["carrier", "origin", "dest"], &of_flights, 100),
                tree(&["month", "day", "origin"], &of_flights, 10),
                tree(&["tailnum"], &of_flights, 1),
            ],
        ),
        config("groups", vec![tree(&["h", "g"], &["SUM__v", "MIN__v", "MAX__w", "AVG__w", "SUM__w", "SUM__x"], 5)]),
        config("weather", vec![tree(&["origin", "month"], &["AVG__temp", "MAX__wind_speed", "SUM__precip"], 5)]),
    ];
    let node = load(start(&["--shards", "2", "--executor", "threads"]), "100000", &configs);
    let scanned = |sql: &str| {
        let answer = node.ask(sql);
        assert_eq!(answer["exceptions"], json!([]), "{answer}");
        answer["numDocsScanned"].as_i64().expect("a number")
    };
    let sql = "SELECT carrier, count(*), avg(dep_delay) FROM flights WHERE origin IN ('JFK', 'LGA') GROUP BY carrier";
    assert!(scanned(sql) < 10_000, "{}", scanned(sql));
    assert!(scanned(&format!("SET useStarTree = false; {sql}")) > 200_000);
    let wrong = node.put("/tables/flights", &config("flights", vec![tree(&["carrier"], &["MEDIUM__distance"], 1)]));
    assert!(wrong.status == 400 && wrong.body.contains("MEDIUM"), "{wrong:?}");
    // With nulls off, null rows count with their default values: as dimensions, in filters and in what is aggregated.
    for sql in [
        "SELECT tailnum, count(*), count(dep_delay), sum(dep_delay), min(dep_delay) FROM flights WHERE tailnum < 'N102' GROUP BY tailnum ORDER BY tailnum LIMIT 99",
        "SELECT count(*), sum(dep_delay), avg(arr_delay), max(arr_delay), count(arr_delay) FROM flights WHERE tailnum = 'null' OR tailnum = 'N14228'",
        "SELECT h, sum(v), avg(w), max(w), count(w) FROM groups GROUP BY h ORDER BY h LIMIT 99",
        "SELECT h > 5, sum(w) FROM groups WHERE h NOT IN (3, 4) GROUP BY h > 5 ORDER BY 1 LIMIT 99",
        "SELECT origin, count(*), count(DISTINCT dest) FROM flights WHERE carrier LIKE '%A' AND dest <> 'ATL' GROUP BY origin ORDER BY origin LIMIT 99",
    ] {
        for nulls in ["enableNullHandling=false", "enableNullHandling=true"] {
            let with = node.ask_with(sql, nulls);
            let without = node.ask_with(sql, &format!("{nulls};useStarTree=false"));
            assert_eq!(with["exceptions"], json!([]), "{with}");
            assert_eq!(with["resultTable"], without["resultTable"], "{sql}, {nulls}");
            assert!(with["numDocsScanned"].as_i64() < without["numDocsScanned"].as_i64(), "{sql}, {nulls}: {with}");
        }
    }
    check_files(Some(0), &node);
}
