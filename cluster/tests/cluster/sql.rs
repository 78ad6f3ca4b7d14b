//! SQL over several servers: the same results as on one, from few bytes.

#[path = "../it/slt/files.rs"]
mod slt;

use crate::playground::Playground;
use serde_json::{Value, json};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

const SERVERS: [&str; 3] = ["server-1", "server-2", "server-3"];

/// Appends CSV rows; `config` has the table config's further keys.
pub fn load(cluster: &Playground, table: &str, mut config: Value, csv: &str, rows_per_segment: u64) {
    (config["tableName"], config["tableType"]) = (table.into(), "OFFLINE".into());
    std::fs::write(cluster.folder().join("rows.csv"), csv).unwrap();
    std::fs::write(cluster.folder().join("config.json"), config.to_string()).unwrap();
    let command = format!(
        "ingest rows.csv --json --table {table} --table-config config.json --rows-per-segment {rows_per_segment}"
    );
    cluster.gamay_json(&command.split(' ').collect::<Vec<_>>());
}

pub fn csv(header: &str, rows: u64, row: impl Fn(u64) -> String) -> String {
    std::iter::once(header.to_owned()).chain((0..rows).map(row)).map(|line| line + "\n").collect()
}

/// The rows of a query, and the leaf requests and response bytes that it took.
#[track_caller]
pub fn measure(cluster: &Playground, sql: &str) -> (Value, u64, u64) {
    let total = |name| SERVERS.iter().map(|server| cluster.metric(server, name) as u64).sum::<u64>();
    let read = || ["gamay_leaf_requests_total", "gamay_leaf_sent_bytes_total"].map(total);
    let (before, rows, after) = (read(), cluster.rows(sql), read());
    let (requests, bytes) = (after[0] - before[0], after[1] - before[1]);
    println!("{requests} requests, {bytes} bytes: {sql}");
    (rows, requests, bytes)
}

#[test]
fn sqllogictest_on_three_servers() {
    sqllogictest(3, None);
}

/// A single server finalizes the groups itself.
#[test]
fn sqllogictest_on_one_remote_server() {
    sqllogictest(1, Some(2));
}

fn sqllogictest(servers: u8, share: Option<usize>) {
    let cluster = Playground::up(1, 1, servers);
    for folder in ["perf/data/nycflights13", "cluster/tests/slt/data"] {
        for file in slt::parquet_files(&slt::repository().join(folder)) {
            use parquet::file::reader::{FileReader, SerializedFileReader};
            let reader = SerializedFileReader::new(std::fs::File::open(&file).unwrap()).unwrap();
            let rows = reader.metadata().file_metadata().num_rows();
            let (table, size) = (file.file_stem().unwrap().to_str().unwrap(), (rows / 5).max(1).to_string());
            cluster.gamay_json(&[
                "ingest",
                file.to_str().unwrap(),
                "--json",
                "--table",
                table,
                "--rows-per-segment",
                &size,
            ]);
            let response = cluster.query(&format!("SELECT count(*) FROM \"{table}\""));
            assert_eq!(response["numServersResponded"], rows.clamp(1, servers.into()), "{table}: {response}");
        }
    }
    let url = format!("{}/query/sql", cluster.url("broker-1"));
    slt::check_files(share, &|sql, options| cluster.ok("POST", &url, &json!({"sql": sql, "queryOptions": options})));
}

#[test]
fn servers_send_groups_and_only_those_that_a_top_n_needs() {
    let cluster = Playground::up(1, 1, 3);
    // `page` has a few frequent values, one of them NULL, and 30,000 rare ones. `burst` is frequent only in the first
    // segment, and its value "b0" loses its lead through negative amounts in the others.
    let rows = csv("id,few,page,burst,amount,x,y", 60_000, |id| {
        let page = match id.trailing_zeros() {
            0 => format!("rare-{id}"),
            2 => String::new(),
            zeros => format!("top-{zeros}"),
        };
        let burst = if id < 5000 || id % 10_000 == 0 { format!("b{}", id % 5) } else { format!("a{id}") };
        let amount = if id > 0 && id % 10_000 == 0 { -600 } else { 9 - id as i64 % 5 };
        // These do not compress, so the bytes of a response show how many groups it has.
        let [x, y] = [0, 1].map(|seed| BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, id)) as i64);
        format!("{id},{},{page},{burst},{amount},{x},{y}", id % 10)
    });
    load(&cluster, "t", json!({}), &rows, 10_000);

    for groups in [10, 1000] {
        let (rows, _, bytes) = measure(&cluster, &format!("SELECT id % {groups}, count(*), sum(id) FROM t GROUP BY 1"));
        assert_eq!(rows.as_array().unwrap().len() as u64, groups);
        assert!((groups..3 * (2048 + 48 * groups)).contains(&bytes), "{bytes}");
    }
    for (keys, order, rounds, trimmed) in [
        ("page", "count(*) DESC LIMIT 5", 1, true),
        ("page, few", "sum(amount) DESC LIMIT 5 OFFSET 2", 1, true),
        ("page", "page DESC LIMIT 20", 1, true),
        ("burst, few", "burst DESC, count(*) LIMIT 3", 1, true),
        ("burst", "count(*) DESC LIMIT 3", 2, true),
        ("burst", "sum(amount) DESC LIMIT 1", 3, false),
        ("id", "count(*) DESC LIMIT 3", 2, false),
    ] {
        // HAVING turns every top-N pushdown off.
        let columns = format!("{keys}, count(*), avg(id), max(x), max(y)");
        let sql = |having| format!("SELECT {columns} FROM t GROUP BY {keys} {having} ORDER BY {order}");
        let (expected, _, all_bytes) = measure(&cluster, &sql("HAVING count(*) > 0"));
        let (rows, requests, bytes) = measure(&cluster, &sql(""));
        let context = format!("{bytes} of {all_bytes} bytes: {}", sql(""));
        assert_eq!((rows, requests, bytes * 10 < all_bytes), (expected, 3 * rounds, trimmed), "{context}");
    }
    let (rows, _, bytes) = measure(&cluster, "SELECT count(*) FROM t GROUP BY id % 15000 LIMIT 2");
    assert_eq!((rows, bytes < 10_000), (json!([[4], [4]]), true));

    // The planner has the servers' statistics, so it aggregates below the join.
    load(&cluster, "d", json!({}), &csv("few,name", 10, |few| format!("{few},n{}", few % 2)), 4);
    let (rows, _, bytes) =
        measure(&cluster, "SELECT name, count(*) FROM t JOIN d ON t.few = d.few GROUP BY 1 ORDER BY 1");
    assert_eq!((rows, bytes < 20_000), (json!([["n0", 30_000], ["n1", 30_000]]), true));
    assert_eq!(cluster.rows("SELECT count(*) FROM t WHERE id IN (SELECT id FROM t WHERE few = 3)"), json!([[6000]]));
}

#[test]
fn groups_spill_on_the_servers_and_on_the_broker() {
    let cluster = Playground::up_with(1, 1, 3, &["--query-memory-mib", "16", "--query-timeout-ms", "100000"], &[]);
    let rows = csv("name,amount", 600_000, |id| format!("customer-{:06},{}", id * 7919 % 200_000, id / 200_000 + 1));
    load(&cluster, "t", json!({}), &rows, 200_000);
    for having in ["", "HAVING count(*) = 3"] {
        let sql = format!(
            "SELECT name, sum(amount), distinctcount(amount), avg(amount) FROM t GROUP BY 1 {having} ORDER BY 1 DESC LIMIT 2"
        );
        assert_eq!(cluster.rows(&sql), json!([["customer-199999", 6, 3, 2.0], ["customer-199998", 6, 3, 2.0]]));
        let profile = cluster.rows(&format!("EXPLAIN ANALYZE {sql}")).to_string();
        assert!(profile.contains("spill groups"), "{profile}");
    }
}

#[test]
fn a_cached_join_survives_values_that_overflow_its_partial_sums() {
    let cluster = Playground::up(1, 1, 2);
    load(&cluster, "f", json!({}), &csv("k,v", 3000, |id| format!("{},{}", id % 2, 1_i64 << 32)), 1500);
    load(&cluster, "d", json!({}), "k,name\n0,a\n1,a\n", 10);
    let sql = "SELECT name, sum(v) FROM f JOIN d ON f.k = d.k GROUP BY name";
    assert_eq!(cluster.rows(sql), json!([["a", 3000_i64 << 32]]));
    load(&cluster, "f", json!({}), &format!("k,v\n0,{0}\n1,-{0}\n", i64::MAX), 10);
    let requests = || {
        cluster.metric("server-1", "gamay_leaf_requests_total")
            + cluster.metric("server-2", "gamay_leaf_requests_total")
    };
    let [replanned, cached] = [(); 2].map(|()| {
        let before = requests();
        assert_eq!(cluster.rows(sql), json!([["a", 3000_i64 << 32]]));
        requests() - before
    });
    assert!(replanned > cached, "only the first query runs the stale plan: {replanned}, {cached}");
}
