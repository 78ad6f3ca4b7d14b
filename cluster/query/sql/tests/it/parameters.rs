//! A plan with values bound again answers as a plan made afresh (E-3).

use crate::common::{World, column, rows, table_info};
use cluster_sql::{Planner, PlannerOptions, Profile};
use proptest::prelude::*;
use shard_plan::{Scalar, Type};
use std::sync::Arc;

fn world() -> World {
    let mut world = World::new();
    let columns = vec![
        column("i", Type::INT),
        column("l", Type::LONG),
        column("d", Type::DOUBLE),
        column("s", Type::STRING),
        column("t", Type::TIMESTAMP),
    ];
    let n = 60i64;
    let values = vec![
        (0..n).map(|k| if k % 7 == 0 { Scalar::Null(Type::INT) } else { Scalar::Int((k % 11) as i32 - 3) }).collect(),
        (0..n).map(|k| Scalar::Long((k * 37) % 23 - 5)).collect(),
        (0..n).map(|k| Scalar::Double((k % 9) as f64 / 2.0)).collect(),
        (0..n).map(|k| Scalar::String(format!("{}", k % 6).into())).collect(),
        (0..n).map(|k| Scalar::Timestamp(k * 3_600_000)).collect(),
    ];
    world.add(table_info("t", columns), values);
    world
}

fn literal() -> impl Strategy<Value = String> {
    prop_oneof![
        (-6i64..12, -6i64..12, 0usize..5).prop_map(|(a, b, op)| format!("{a} {} {b}", ["+", "-", "*", "/", "%"][op])),
        (0i64..9, 0i64..5, 1i64..4).prop_map(|(a, b, c)| format!("({a} + {b}.5) * {c} - 5000000000 % 7")),
        (-6i64..12).prop_map(|v| v.to_string()),
        (-6i64..12).prop_map(|v| format!("{v}.0")),
        (-6i64..12).prop_map(|v| format!("{v}.5")),
        (0i64..7).prop_map(|v| format!("'{v}'")),
        Just("5000000000".to_owned()),
        (0u32..24).prop_map(|h| format!("'1970-01-02 {h:02}:00:00'")),
    ]
}

fn predicate() -> impl Strategy<Value = String> {
    let column = prop_oneof![Just("i"), Just("l"), Just("d"), Just("s"), Just("t")];
    let op = prop_oneof![Just("="), Just("<>"), Just("<"), Just("<="), Just(">"), Just(">=")];
    prop_oneof![
        (column.clone(), op.clone(), literal()).prop_map(|(c, o, v)| format!("{c} {o} {v}")),
        (column.clone(), op, literal()).prop_map(|(c, o, v)| format!("{v} {o} {c}")),
        (column.clone(), literal(), literal()).prop_map(|(c, a, b)| format!("{c} BETWEEN {a} AND {b}")),
        (column.clone(), prop::collection::vec(literal(), 1..5))
            .prop_map(|(c, v)| format!("{c} IN ({})", v.join(", "))),
        (column, prop::collection::vec(literal(), 1..5))
            .prop_map(|(c, v)| format!("NOT {c} NOT IN ({})", v.join(", "))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn bound_again_is_planned_afresh(pairs in prop::collection::vec((predicate(), predicate()), 1..6)) {
        let warm = Arc::new(world());
        for (a, b) in pairs {
            let sql = format!("SELECT i, l, s FROM t WHERE {a} OR {b} ORDER BY l, i, s");
            let request = warm.request(&sql, "", Profile::Mse);
            let cold = Planner::with_options(warm.registry.clone(), PlannerOptions { cache_entries: 0, ..PlannerOptions::default() });
            let fresh = cold.plan(&request, warm.as_ref()).and_then(|p| warm.run(&p)).map(|r| rows(&r));
            let bound = warm.planner.plan(&request, warm.as_ref()).and_then(|p| warm.run(&p)).map(|r| rows(&r));
            match (fresh, bound) {
                (Ok(fresh), Ok(bound)) => prop_assert_eq!(fresh, bound, "{}", sql),
                (Err(fresh), Err(bound)) => prop_assert_eq!(fresh.code, bound.code, "{}", sql),
                (fresh, bound) => prop_assert!(false, "{sql}: {fresh:?} / {bound:?}"),
            }
        }
    }
}

#[test]
fn one_shape_one_plan() {
    let world = Arc::new(world());
    let plan = |sql: &str| world.planner.plan(&world.request(sql, "", Profile::Mse), world.as_ref()).unwrap();
    let first = plan("SELECT count(*) FROM t WHERE i = 5 AND s IN ('1', '2')");
    let second = plan("SELECT count(*) FROM t /* other values */ WHERE i = -2 AND s IN ('3','4','5')");
    assert!(!first.cached);
    let third = plan("SELECT count(*) FROM t WHERE i = 7 AND s IN ('3', '4', '5')");
    assert!(third.cached);
    assert!(Arc::ptr_eq(&first.plan, &third.plan));
    assert_eq!(third.params[0], Scalar::Int(7));
    assert!(!second.cached, "a minus is part of the shape");
    let computed = plan("SELECT count(*) FROM t WHERE i BETWEEN 1 * 2 AND (1 + 5) * 2");
    let other = plan("SELECT count(*) FROM t WHERE i BETWEEN 2 * 3 AND (4 + 1) * 9");
    assert!(other.cached && Arc::ptr_eq(&computed.plan, &other.plan));
    // The least INT is written with a number that is none.
    plan("SELECT count(*) FROM t WHERE i > -2147483648 AND l > -2147483648 + 0");
    let less = plan("SELECT count(*) FROM t WHERE i > -2147483650 AND l > -3000000000 + 0");
    assert_eq!(
        rows(&world.run(&less).unwrap()),
        rows(&world.run(&plan("SELECT count(*) FROM t WHERE i IS NOT NULL")).unwrap())
    );
    // An ordinal decides the plan's shape, so it stays in the key.
    plan("SELECT i, l FROM t WHERE i = 1 ORDER BY 1");
    assert!(!plan("SELECT i, l FROM t WHERE i = 1 ORDER BY 2").cached);
    assert!(plan("SELECT i, l FROM t WHERE i = 3 ORDER BY 2").cached);
}

#[test]
fn literals_are_parameters_in_every_clause() {
    let world = Arc::new(world());
    let cold = PlannerOptions { cache_entries: 0, ..PlannerOptions::default() };
    let cold = Planner::with_options(world.registry.clone(), cold);
    for template in [
        "SELECT i, l FROM t ORDER BY l, i LIMIT {a} OFFSET {b}",
        "SELECT s, sum(l) FROM t GROUP BY s HAVING sum(l) > {a} * {b} ORDER BY s LIMIT {b}",
        "SELECT count(*) FILTER (WHERE l > {a}), sum(CASE WHEN s = '{b}' THEN l * {a} ELSE {b} END) + {a} FROM t",
        "SELECT l % {a}, count(*) FROM t WHERE i + {b} > {a} GROUP BY l % {a} ORDER BY l % {a}",
        "SELECT count(*) FROM t WHERE s LIKE '%{a}%' OR regexp_like(s, '[0-{b}]') AND upper(s) <> 'X{a}'",
        "SELECT count(*) FROM t WHERE t >= fromDateTime('1970-01-01 0{a}', 'yyyy-MM-dd HH')",
        "SELECT avg(n) FROM (SELECT s, sum(l) AS n FROM t WHERE l > {a} GROUP BY s) x WHERE n > {b}",
        "SELECT a.s, max(b.l + {a}) FROM t a JOIN t b ON a.i = b.l AND a.d < b.i + {b} GROUP BY a.s ORDER BY a.s",
        "SELECT t, sum(l) OVER (ORDER BY t) + {a} FROM t WHERE l < {b} ORDER BY t",
        "SELECT t, rank() OVER (PARTITION BY l > {a} ORDER BY i < {b}, t) FROM t ORDER BY l >= {b}, t",
    ] {
        for (round, (a, b)) in [(2, 3), (5, 4), (3, 3), (7, 2)].into_iter().enumerate() {
            let sql = template.replace("{a}", &a.to_string()).replace("{b}", &b.to_string());
            let request = world.request(&sql, "", Profile::Mse);
            let [bound, fresh] = [&world.planner, &cold].map(|planner| planner.plan(&request, world.as_ref()).unwrap());
            assert_eq!(rows(&world.run(&bound).unwrap()), rows(&world.run(&fresh).unwrap()), "{sql}");
            assert!(bound.cached || round % 2 == 0, "{sql}");
        }
    }
}

/// Plans each statement with the cache and without, and compares names and rows.
fn check_against_new_plans(world: &Arc<World>, statements: &[String]) {
    let cold = PlannerOptions { cache_entries: 0, ..PlannerOptions::default() };
    let cold = Planner::with_options(world.registry.clone(), cold);
    for (sql, profile) in statements.iter().flat_map(|sql| [(sql, Profile::Mse), (sql, Profile::Sse)]) {
        let request = world.request(sql, "", profile);
        let [bound, fresh] = [&world.planner, &cold].map(|planner| {
            let result = planner.plan(&request, world.as_ref()).and_then(|planned| world.run(&planned));
            result.map(|result| format!("{:?} {:?}", result.columns, rows(&result))).map_err(|error| error.message)
        });
        assert!(fresh.is_ok() || profile == Profile::Sse, "{sql}: {fresh:?}");
        assert_eq!(bound, fresh, "{sql}");
    }
}

#[test]
fn no_literal_of_an_earlier_statement_shows() {
    let world = Arc::new(world());
    for template in [
        // In the names of columns.
        "SELECT sum(l * {a}), count(*) FILTER (WHERE s = '{b}'), max(d + {a}E0) FROM t",
        "SELECT * FROM (SELECT l * {a}, l * {a}, CASE WHEN s = 'it''s {b}' THEN -{a} END FROM t) x ORDER BY 1",
        "SELECT count(*) FILTER (WHERE l IN ({a}, 9)) FROM t WHERE i > {b}",
        "SELECT (SELECT max(l) FROM t WHERE l < {a} AND i NOT IN ({b}, 8)), count(*) FROM t",
        "SELECT l + {a}, count(*) OVER (PARTITION BY l % {b}) FROM t UNION ALL SELECT {b}, {a} ORDER BY 1, 2",
        // One copy of a literal decides a type, and another does not.
        "SELECT CASE WHEN t < '1970-01-0{a}' THEN '1970-01-0{b}' ELSE t END AS x FROM t ORDER BY t",
        "SELECT CASE WHEN s = '{a}' THEN '{b}' ELSE 0 END AS x FROM t ORDER BY t",
        "SELECT count(*) AS n FROM t WHERE CASE WHEN d > {a}.5 THEN l ELSE 0 END > {b}.5",
        "SELECT count(*) AS n FROM t WHERE CASE WHEN d > {a}.5 THEN l ELSE 0 END BETWEEN {b}.5 AND 99",
    ] {
        let sql = |(a, b): (u8, u8)| template.replace("{a}", &a.to_string()).replace("{b}", &b.to_string());
        check_against_new_plans(&world, &[(2, 2), (3, 3), (2, 3), (3, 2), (1, 1)].map(sql));
    }
    // The rewrite merges equal expressions.
    let distinct = |(x, y)| format!("SELECT DISTINCT l % {x} AS x, l % {y} AS y FROM t ORDER BY l % 5, 1, 2");
    check_against_new_plans(&world, &[(5, 7), (7, 5)].map(distinct));
}

#[test]
fn the_clock_may_stand_where_only_a_constant_can() {
    let world = Arc::new(world());
    for sql in [
        "SELECT count(*) FROM (VALUES (now()), (now() + 1)) v(x) WHERE x >= now()",
        "SELECT count(*) FROM (SELECT lag(l, 2, now()) OVER (ORDER BY t) AS x FROM t) v WHERE x = now()",
        "SELECT count(*) FROM t WHERE l * 0 + now() IN (now(), 0) AND t < 7200000",
    ] {
        for _ in 0..2 {
            assert_eq!(rows(&world.query(sql, "", Profile::Mse).unwrap()), [[Scalar::Long(2)]], "{sql}");
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
    }
}

#[test]
fn a_new_version_of_a_table_makes_a_new_plan() {
    let mut before = world();
    let sql = "SELECT i FROM t WHERE i = 1";
    let planner = Planner::new(before.registry.clone());
    assert!(!planner.plan(&before.request(sql, "", Profile::Mse), &before).unwrap().cached);
    assert!(planner.plan(&before.request(sql, "", Profile::Mse), &before).unwrap().cached);
    let table = before.tables.remove("t").unwrap();
    let mut info = table.info.as_ref().clone();
    info.version += 1;
    before.add(info, table.columns);
    assert!(!planner.plan(&before.request(sql, "", Profile::Mse), &before).unwrap().cached);
}

#[test]
fn the_cache_is_bounded() {
    let world = world();
    let options = PlannerOptions { cache_entries: 3, ..PlannerOptions::default() };
    let planner = Planner::with_options(world.registry.clone(), options);
    for n in 0..20 {
        planner.plan(&world.request(&format!("SELECT i AS a{n} FROM t"), "", Profile::Mse), &world).unwrap();
    }
    assert_eq!(planner.cached_plans(), 3);
    assert!(planner.plan(&world.request("SELECT i AS a19 FROM t", "", Profile::Mse), &world).unwrap().cached);
}

/// The clock of a filter is a parameter: the plan is kept and the moment is that of each query.
#[test]
fn the_clock_of_a_filter_moves_with_the_query() {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64;
    let minutes = |ago: i64| now - ago * 60_000;
    let times = [minutes(90), minutes(30), minutes(-30)];
    let mut world = World::new();
    let columns = vec![column("ms", Type::LONG), column("t", Type::TIMESTAMP)];
    world.add(table_info("e", columns), vec![times.map(Scalar::Long).into(), times.map(Scalar::Timestamp).into()]);
    let world = Arc::new(world);
    for (condition, count) in [
        ("t > ago('PT1H')", 2),
        ("ms > ago('PT1H') AND ms <= now()", 1),
        ("t <= now()", 2),
        ("ms BETWEEN ago('PT2H') AND ago('PT1H')", 1),
    ] {
        let sql = format!("SELECT count(*) FROM e WHERE {condition}");
        let request = world.request(&sql, "", Profile::Mse);
        for cached in [false, true] {
            let planned = world.planner.plan(&request, world.as_ref()).unwrap();
            assert_eq!(planned.cached, cached, "{sql}");
            assert_eq!(rows(&world.run(&planned).unwrap()), [[Scalar::Long(count)]], "{sql}");
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
        let values = || world.planner.plan(&request, world.as_ref()).unwrap().params;
        let first = values();
        std::thread::sleep(std::time::Duration::from_millis(2));
        assert_ne!(first, values(), "{sql}");
    }
}

/// `now()` is a number for Pinot's clients and a time for those of PostgreSQL: a text of a time is compared with each in its own way.
#[test]
fn a_clock_of_another_type_is_another_plan() {
    let mut world = World::new();
    world.add(
        table_info("e", vec![column("s", Type::STRING)]),
        vec![vec![Scalar::String("1970-01-02 00:00:00".into())]],
    );
    let world = Arc::new(world);
    let sql = "SELECT count(*) FROM e WHERE s < now()";
    let plan = |options: &str| world.planner.plan(&world.request(sql, options, Profile::Mse), world.as_ref()).unwrap();
    plan("");
    let of_time = plan("nowIsTimestamp=true");
    assert!(!of_time.cached);
    assert_eq!(rows(&world.run(&of_time).unwrap()), [[Scalar::Long(1)]]);
}
