//! `timeZone`: the text of times, in and out, and nothing else. The offsets are those of the IANA database: New York is UTC-5 in
//! winter, UTC-4 in summer.

use crate::common::{World, column, rows, table_info};
use cluster_sql::{Profile, QueryResult};
use shard_plan::{Scalar, Type, cast_scalar};
use std::sync::Arc;

fn world() -> Arc<World> {
    let mut world = World::new();
    let time = |text: &str| cast_scalar(&Scalar::String(text.into()), Type::TIMESTAMP).unwrap();
    let times = vec![time("2024-01-10 02:00:00"), time("2024-07-10 12:00:00"), Scalar::Null(Type::TIMESTAMP)];
    let ids = vec![Scalar::Int(1), Scalar::Int(2), Scalar::Int(3)];
    world.add(table_info("t", vec![column("id", Type::INT), column("ts", Type::TIMESTAMP)]), vec![ids, times]);
    Arc::new(world)
}

fn ask(world: &Arc<World>, sql: &str, zone: &str) -> QueryResult {
    let options = if zone.is_empty() { String::new() } else { format!("timeZone={zone}") };
    world.query(sql, &options, Profile::Mse).unwrap_or_else(|e| panic!("{sql}: {e}"))
}

fn texts(result: &QueryResult) -> Vec<Vec<String>> {
    let text = |value: &Scalar| match cast_scalar(value, Type::STRING).unwrap() {
        Scalar::String(text) => text.to_string(),
        other => format!("{other:?}"),
    };
    rows(result).iter().map(|row| row.iter().map(text).collect()).collect()
}

#[test]
fn times_are_shown_as_the_zone_has_them() {
    let world = world();
    let sql = "SELECT ts, CAST(ts AS VARCHAR) AS s, id FROM t WHERE id < 3 ORDER BY ts";
    let utc = [
        ["2024-01-10 02:00:00.0", "2024-01-10 02:00:00.0", "1"],
        ["2024-07-10 12:00:00.0", "2024-07-10 12:00:00.0", "2"],
    ];
    let local = [
        ["2024-01-09 21:00:00.0", "2024-01-09 21:00:00.0", "1"],
        ["2024-07-10 08:00:00.0", "2024-07-10 08:00:00.0", "2"],
    ];
    assert_eq!(texts(&ask(&world, sql, "")), utc);
    let result = ask(&world, sql, "America/New_York");
    assert_eq!(texts(&result), local);
    assert_eq!(result.columns[0].ty, Type::TIMESTAMP);
    // The plan of one zone is not another's.
    assert_eq!(texts(&ask(&world, sql, "UTC")), utc);
    assert_eq!(texts(&ask(&world, &format!("SET timeZone='America/New_York'; {sql}"), "")), local);
    // Above a join too.
    let joined =
        "SELECT a.ts, CAST(b.ts AS VARCHAR) AS s, a.id FROM t a JOIN t b ON a.id = b.id WHERE a.id < 3 ORDER BY a.id";
    assert_eq!(texts(&ask(&world, joined, "America/New_York")), local);
}

#[test]
fn texts_are_read_as_the_zone_has_them() {
    let world = world();
    for (condition, utc, local) in [
        ("ts = '2024-01-09 21:00:00'", 0, 1),
        ("ts >= '2024-07-10 08:00:00' AND ts < '2024-07-10 08:00:01'", 0, 1),
        ("ts = '2024-01-10T02:00:00Z'", 1, 1),
        ("ts = CAST('2024-07-10 12:00:00' AS TIMESTAMP)", 1, 0),
        ("ts IN ('2024-01-10 02:00:00', '2024-07-10 08:00:00')", 1, 1),
        ("ts >= DATE '2024-01-10'", 2, 1),
        ("CAST(ts AS DATE) = DATE '2024-01-09'", 0, 1),
        ("CAST(CAST(ts AS VARCHAR) AS TIMESTAMP) = ts", 2, 2),
        // A count of milliseconds has no zone.
        ("ts = 1704852000000", 1, 1),
    ] {
        let sql = format!("SELECT id FROM t WHERE {condition}");
        assert_eq!(ask(&world, &sql, "").rows(), utc, "{condition} in UTC");
        assert_eq!(ask(&world, &sql, "America/New_York").rows(), local, "{condition} in New York");
    }
}

#[test]
fn an_unknown_zone_is_refused() {
    let error = world().query("SELECT ts FROM t", "timeZone=Mars/Olympus", Profile::Sse).unwrap_err().to_string();
    assert!(error.contains("there is no time zone 'Mars/Olympus'"), "{error}");
}
