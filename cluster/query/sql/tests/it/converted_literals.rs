//! Literals that planning converts are parameters too, and a cached plan answers as a new one does.

use crate::common::{World, column, rows, table_info};
use cluster_sql::{Planner, PlannerOptions, Profile};
use shard_plan::{Scalar, Type, cast_scalar};
use std::sync::Arc;

const ZONE: &str = "timeZone=America/New_York";
const POSTGRES: &str = "dialect=postgres;timeZone=Asia/Tokyo";

/// A column's value in each row.
type Values<'a> = &'a dyn Fn(i64) -> Scalar;

fn world() -> Arc<World> {
    let text = |k: i64| Scalar::String(k.to_string().into());
    let decimal = |k: i64| cast_scalar(&Scalar::Double(k as f64 / 4.0), Type::BIG_DECIMAL).unwrap();
    let columns: [(&str, Type, Values<'_>); 8] = [
        ("i", Type::INT, &|k| Scalar::Int((k % 11) as i32 - 3)),
        ("l", Type::LONG, &|k| Scalar::Long(k * 37 % 23 - 5)),
        ("f", Type::FLOAT, &|k| Scalar::Float((k % 90) as f32 / 10.0)),
        ("d", Type::DOUBLE, &|k| Scalar::Double((k % 19) as f64 / 2.0)),
        ("m", Type::BIG_DECIMAL, &decimal),
        ("s", Type::STRING, &|k| text(k % 10)),
        ("t", Type::TIMESTAMP, &|k| Scalar::Timestamp(k * 3_600_000)),
        ("tags", Type::multi(Type::STRING.data), &|k| {
            Scalar::List(Type::STRING.data, [text(k % 7), text(k % 9)].into())
        }),
    ];
    let mut world = World::new();
    let values = columns.iter().map(|(_, _, value)| (0..240).map(value).collect()).collect();
    world.add(table_info("t", columns.iter().map(|(name, ty, _)| column(name, *ty)).collect()), values);
    Arc::new(world)
}

/// Returns whether the plan came from the cache.
fn check(world: &Arc<World>, sql: &str, options: &str) -> Result<bool, String> {
    let cold = PlannerOptions { cache_entries: 0, ..PlannerOptions::default() };
    let cold = Planner::with_options(world.registry.clone(), cold);
    let request = world.request(sql, options, Profile::Mse);
    let [bound, fresh] = [&world.planner, &cold].map(|planner| {
        let planned = planner.plan(&request, world.as_ref()).map_err(|error| error.message)?;
        let result = world.run(&planned).map_err(|error| error.message)?;
        Ok((format!("{:?} {:?}", result.columns, rows(&result)), planned.cached))
    });
    assert_eq!(bound.as_ref().map(|(answer, _)| answer), fresh.as_ref().map(|(answer, _)| answer), "{sql}");
    bound.map(|(_, is_cached)| is_cached)
}

#[test]
fn converted_literals_share_a_plan() {
    let (world, mut planned_again) = (world(), Vec::new());
    let anywhere = [
        "l = '{a}'",
        "i BETWEEN '{b}' AND '1{a}'",
        "l > {a}.5",
        "f = {a}.{b}",
        "d <= -{a}.25 OR m > 1{b}.75",
        "m > -{a}.25",
        "s = '{a}' OR s LIKE '%{b}'",
        "s IN ('{a}', '{b}') OR l IN ({a}, -{b}, 0)",
        "l + {a} > i * {b}",
        "d * {a}.5 > {b}",
        "l = CAST('{a}' AS BIGINT) OR d = CAST({b} AS DOUBLE PRECISION)",
        "t >= '1970-01-0{a} 0{b}:00:00'",
        "t BETWEEN TIMESTAMP '1970-01-02 0{a}:00:00' AND CAST('1970-01-05 0{b}:00:00' AS TIMESTAMP)",
    ];
    let own = ["s = {a}", "l IN ('{a}', '{b}')", "tags IN ('{a}', '{b}')", "tags NOT IN ('{b}', '{a}')"];
    let zoned = ["t IN ('1970-01-0{a} 00:00:00', '1970-01-0{b} 00:00:00')"];
    let postgres = ["t < '1970-01-0{a} 00:00:00+0{b}'::timestamptz", "t >= DATE '1970-01-0{a}'", "l IN ({a})"];
    for (options, extra) in [("", &own[..]), (ZONE, &zoned[..]), (POSTGRES, &postgres[..])] {
        let conditions = anywhere.iter().chain(extra);
        for template in conditions.flat_map(|condition| {
            // Where decimals are read, a fraction in arithmetic may decide a scale.
            let columns = if condition.contains("m >") { "*" } else { "i, l, f, d, s, t, tags" };
            [
                format!("SELECT count(*), sum(l) FROM t WHERE {condition}"),
                format!("SELECT count(*) FILTER (WHERE {condition}) FROM t"),
                format!("SELECT count(*) FROM (SELECT {columns}, lag(l) OVER (ORDER BY t) AS p FROM t) x WHERE {condition} OR p IS NULL"),
            ]
        }) {
            for (round, (a, b)) in [(2, 3), (5, 4), (7, 2)].into_iter().enumerate() {
                let sql = template.replace("{a}", &a.to_string()).replace("{b}", &b.to_string());
                if !check(&world, &sql, options).expect(&sql) && round > 0 {
                    planned_again.push(format!("{options}: {sql}"));
                }
            }
        }
    }
    assert!(planned_again.is_empty(), "{planned_again:#?}");
}

#[test]
fn a_value_that_converts_in_another_way_gets_another_plan() {
    let world = world();
    let numbers = ["'3'", "'-2'", "'2.5'", "'5000000000'", "' 4'", "'x'", "'1e1'", "''", "'3'"];
    let fractions = ["2.5", "3.0", "1e300", "4.1", "1e19", "0.30000000000000004e1", "2.50", "1e0"];
    let times =
        ["'1970-01-03'", "'1970-01-03 10:00:00+05'", "'1969-12-01'", "'1970-02-30'", "'172800000'", "'1970-01-04'"];
    let patterns = ["'%1'", r"'\1'", r"'\%'", "'_'"];
    for (templates, values) in [
        (&["i = ?", "l < ?", "l IN (?, '4')", "i = CAST(? AS INT)", "l = CAST(? AS INT)"][..], &numbers[..]),
        (&["l >= ?", "f = ?", "m <= ?", "i > -?", "f IN (?, 0.1)", "l IN (?, 4.0)", "m * ? > 9"], &fractions),
        (&["t > ?", "CASE WHEN i > 100 THEN t > CAST(? AS TIMESTAMP) ELSE s <> ? END"], &times),
        (&["s LIKE ?"], &patterns),
    ] {
        for (options, template) in
            ["", ZONE, POSTGRES].into_iter().flat_map(|options| templates.iter().map(move |t| (options, t)))
        {
            let each = |value: &&str| {
                check(&world, &format!("SELECT sum(l) FROM t WHERE {}", template.replace('?', value)), options)
            };
            assert!(values.iter().chain(values.iter().rev()).map(each).filter(Result::is_ok).count() > 3, "{template}");
        }
    }
}

#[test]
fn the_least_int_keeps_its_type() {
    let world = world();
    for value in ["-3000000000", "-2147483648"] {
        check(&world, &format!("SELECT i + {value} AS x FROM t WHERE i = 1"), "").unwrap();
    }
}

#[test]
fn pages_of_a_join_share_a_plan() {
    let world = world();
    let join = "SELECT a.t, b.l FROM t a JOIN t b ON a.i = b.l WHERE a.d > 5 ORDER BY a.t, b.l";
    for (limit, offset, is_cached) in [
        (10, 0, false),
        (10, 10, false),
        (5, 20, true),
        (1, 63, true),
        (10, 60, false),
        (100, 1, true),
        (5, 0, true),
        (2000, 900, false),
        (100, 3900, true),
        (0, 3, false),
        (70_000, 1, false),
    ] {
        assert_eq!(
            check(&world, &format!("{join} LIMIT {limit} OFFSET {offset}"), ""),
            Ok(is_cached),
            "{limit} {offset}"
        );
    }
}
