//! Groups that are made before a join, or by all keys of grouping sets (`eager.rs`), give what groups after it give.

use crate::common::{World, column, rows, table_info};
use cluster_sql::{Body, Profile, QueryResult, SqlError};
use shard_plan::{Scalar, Type};
use std::sync::Arc;

/// Name, type, and the value of each row.
type TestColumn<'a> = (&'a str, Type, &'a dyn Fn(i64) -> Option<i64>);

/// A table of 3,000 facts, of whose 40 keys one dimension has some twice and some not, and the other all.
fn world(facts: bool) -> Arc<World> {
    let mut world = World::new();
    world.facts = facts;
    let or_null = |value: Option<i64>, ty: Type| match (value, ty) {
        (None, ty) => Scalar::Null(ty),
        (Some(v), Type::INT) => Scalar::Int(v as i32),
        (Some(v), Type::DOUBLE) => Scalar::Double(v as f64 / 4.0),
        (Some(v), Type::STRING) => Scalar::String(format!("n{v}").into()),
        (Some(v), _) => Scalar::Long(v),
    };
    let mut add = |name: &str, rows: i64, columns: &[TestColumn<'_>]| {
        let values = columns.iter().map(|(_, ty, of)| (0..rows).map(|n| or_null(of(n), *ty)).collect()).collect();
        world.add(table_info(name, columns.iter().map(|(name, ty, _)| column(name, *ty)).collect()), values);
    };
    add(
        "f",
        3000,
        &[
            ("k", Type::INT, &|n| (n % 41 != 40).then_some(n % 41)),
            ("g", Type::STRING, &|n| Some(n / 7 % 3)),
            ("i", Type::INT, &|n| (n % 5 != 0).then_some(n * 37 % 1000 - 300)),
            ("l", Type::LONG, &|n| Some(n * 1_000_003 - 7)),
            ("x", Type::DOUBLE, &|n| (n % 41 != 3).then_some(n % 97)),
            ("huge", Type::LONG, &|n| Some(if n % 2 == 0 { i64::MAX - n } else { n - i64::MAX })),
        ],
    );
    add("d", 50, &[("k", Type::INT, &|n| (n % 9 != 8).then_some(n % 30)), ("name", Type::STRING, &|n| Some(n % 4))]);
    add("e", 3, &[("g", Type::STRING, &|n| Some(n)), ("w", Type::INT, &|n| Some(n * 10))]);
    Arc::new(world)
}

/// Queries, and whether their groups can be made below the join.
const QUERIES: &[(&str, bool)] = &[
    (
        "SELECT d.name, COUNT(*), COUNT(f.i), SUM(f.i), MIN(f.i), MAX(f.l), AVG(f.x), AVG(f.i) FROM f JOIN d ON f.k = d.k GROUP BY d.name",
        true,
    ),
    (
        "SELECT d.name, f.g, SUM(f.l) AS s FROM d JOIN f ON f.k = d.k WHERE f.i > 0 GROUP BY d.name, f.g HAVING COUNT(*) > 3",
        true,
    ),
    (
        "SELECT UPPER(d.name), LENGTH(f.g), SUM(f.x) FROM f JOIN d ON f.k = d.k GROUP BY UPPER(d.name), LENGTH(f.g)",
        true,
    ),
    (
        "SELECT d.name, SUM(f.i) FILTER (WHERE f.x > 10), COUNT(*) FILTER (WHERE f.i IS NULL) FROM f JOIN d ON f.k = d.k GROUP BY d.name",
        true,
    ),
    (
        "SELECT d.name, e.w, COUNT(*), SUM(f.i) FROM f JOIN d ON f.k = d.k JOIN e ON f.g = e.g GROUP BY d.name, e.w",
        true,
    ),
    ("SELECT d.name, COUNT(*) FROM f JOIN d ON f.k = d.k GROUP BY d.name", true),
    (
        "SELECT LEFT(f.g, 1), LEFT(f.g, 2), LEFT(d.name, 1), LEFT(d.name, 2), SUM(f.i) FROM f JOIN d ON f.k = d.k GROUP BY 1, 2, 3, 4",
        true,
    ),
    ("SELECT COUNT(*), SUM(f.i) FROM f JOIN (SELECT DISTINCT k FROM d) q ON f.k = q.k", true),
    (
        "SELECT g, COUNT(*), SUM(i) FROM f WHERE EXISTS (SELECT 1 FROM d WHERE d.k = f.k AND CONCAT('n', d.k % 3) = f.g) GROUP BY g",
        true,
    ),
    (
        "SELECT g, COUNT(*), MAX(l) FROM f WHERE NOT EXISTS (SELECT 1 FROM d WHERE d.k = f.k AND d.name = f.g) GROUP BY g",
        true,
    ),
    ("SELECT SUM(f.l * 2 + f.i), AVG(f.l) FROM f JOIN d ON f.k = d.k", true),
    ("SELECT g, k, k + 0, COUNT(*) FROM f GROUP BY ROLLUP(g, k, CAST(k AS INT))", false),
    ("SELECT DISTINCT UPPER(f.g), UPPER(h.g) FROM f JOIN f h ON f.k = h.k", true),
    // Rows without a partner may hold what fails.
    ("SELECT COUNT(*), SUM(100 / (f.k - 35)) FROM f JOIN d ON f.k = d.k", false),
    ("SELECT f.g || d.name, SUM(f.i) FROM f JOIN d ON f.k = d.k GROUP BY 1", false),
    ("SELECT f.i - d.k, COUNT(*) FROM f JOIN d ON f.k = d.k GROUP BY 1", false),
    ("SELECT d.name, COUNT(DISTINCT f.i) FROM f JOIN d ON f.k = d.k GROUP BY d.name", false),
    ("SELECT d.name, SUM(f.i + LENGTH(d.name)) FROM f JOIN d ON f.k = d.k GROUP BY d.name", false),
    ("SELECT d.name, COUNT(*) FROM f LEFT JOIN d ON f.k = d.k GROUP BY d.name", true),
    ("SELECT d.k, COUNT(f.i), SUM(f.l), AVG(f.x), MIN(f.i) FROM d LEFT JOIN f ON f.k = d.k AND f.k > 9 GROUP BY d.k", true),
    ("SELECT d.k, COUNT(*) FROM d LEFT JOIN f ON f.k = d.k AND f.k > 9 GROUP BY d.k", false),
    ("SELECT d.k, SUM(COALESCE(f.i, 1)) FROM d LEFT JOIN f ON f.k = d.k AND f.k > 9 GROUP BY d.k", false),
    ("SELECT COALESCE(f.g, 'none'), COUNT(f.i) FROM d LEFT JOIN f ON f.k = d.k AND f.k > 9 GROUP BY 1", false),
    ("SELECT d.name, COUNT(*) FROM f JOIN d ON f.k = d.k AND f.i > d.k GROUP BY d.name", false),
    ("SELECT COUNT(*), SUM(f.i) FROM f JOIN d ON f.k = d.k", true),
    (
        "SELECT COUNT(*), COUNT(f.i), SUM(f.i), AVG(f.x), MAX(f.l) FROM f JOIN d ON f.k = d.k WHERE d.name = 'none'",
        true,
    ),
    (
        "SELECT g, k, COUNT(*), COUNT(i), SUM(l), AVG(x), MIN(i), SUM(i) FILTER (WHERE x > 10), GROUPING(k) FROM f GROUP BY ROLLUP(g, k)",
        true,
    ),
    ("SELECT UPPER(g), k % 3, COUNT(*) FROM f GROUP BY CUBE(UPPER(g), k % 3) HAVING COUNT(*) > 3", true),
    ("SELECT g, k, COUNT(*), SUM(i) FROM f WHERE i > 100000 GROUP BY ROLLUP(g, k)", true),
    ("SELECT g, k, SUM(i) FROM f GROUP BY GROUPING SETS ((g), (k), ())", true),
    ("SELECT d.name, f.g, SUM(f.i) FROM f JOIN d ON f.k = d.k GROUP BY ROLLUP(d.name, f.g)", true),
    ("SELECT i, l, SUM(k) FROM f GROUP BY GROUPING SETS ((i), (l))", false),
    ("SELECT g, k, COUNT(DISTINCT i) FROM f GROUP BY ROLLUP(g, k)", false),
    // Parts of such sums may overflow where the whole does not.
    ("SELECT d.name, SUM(f.huge) FROM f JOIN d ON f.k = d.k GROUP BY d.name", false),
    ("SELECT g, AVG(huge), SUM(huge) FROM f GROUP BY ROLLUP(g)", false),
    ("SELECT g, AVG(l * l) FROM f GROUP BY ROLLUP(g)", false),
];

#[test]
fn groups_below_a_join_are_those_above_it() {
    let (with, without) = (world(true), world(false));
    for profile in [Profile::Mse, Profile::Sse] {
        for (sql, splits) in QUERIES {
            let sql = format!("{sql} ORDER BY 1, 2 LIMIT 100");
            let planned = with.planner.plan(&with.request(&sql, "", profile), with.as_ref()).unwrap();
            let Body::Above { plan, .. } = &planned.plan.body else { panic!("one leaf: {sql}") };
            assert_eq!(
                plan.display_indent().to_string().contains("gamay_part"),
                *splits,
                "{sql}\n{}",
                plan.display_indent()
            );
            let (ours, plain) = (with.run(&planned), without.query(&sql, "", profile));
            let outcome = |result: Result<QueryResult, SqlError>| result.map(|r| rows(&r)).map_err(|e| e.message);
            assert_eq!(outcome(ours), outcome(plain), "{sql}");
        }
    }
}

#[test]
fn conditions_of_several_lists_and_joins_of_unions() {
    let world = world(true);
    let counts = [
        ("f.i IN (1, 2, 3, 4, 5, 6) AND f.i IN (1, 2, 3, 4, 7)", "f.i BETWEEN 1 AND 4"),
        ("f.i NOT IN (1, 2) AND f.i IN (1, 2, 3)", "f.i = 3"),
        ("(f.i = 1 OR f.i = 2) AND (f.i = 1 OR f.i = 3)", "f.i = 1"),
        ("f.i IN (1, 2, 3, 4, 5) AND f.i = 1", "f.i = 1"),
        ("f.i NOT IN (1, 2, 3, 4) AND f.i NOT IN (1, 5, 6, 7)", "f.i < 1 OR f.i > 7"),
    ];
    let count = |condition: &str| {
        let sql = format!("SELECT COUNT(*), MAX(d.name) FROM f JOIN d ON f.k = d.k WHERE {condition}");
        rows(&world.query(&sql, "", Profile::Mse).unwrap())
    };
    for (lists, plain) in counts {
        assert_eq!(count(lists), count(plain), "{lists}");
    }
    let union = "(SELECT k FROM f WHERE i < 0 UNION ALL SELECT k FROM f WHERE i >= 0 UNION ALL SELECT k FROM f WHERE i IS NULL)";
    for join in ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"] {
        for (left, right) in [(union, "d"), ("d", union)] {
            let sql =
                |left: &str, right: &str| format!("SELECT COUNT(*) FROM {left} AS a {join} {right} AS b ON a.k = b.k");
            let whole = |side: &str| side.replace(union, "f");
            let answer = |sql: &str| rows(&world.query(sql, "", Profile::Mse).unwrap());
            assert_eq!(answer(&sql(left, right)), answer(&sql(&whole(left), &whole(right))), "{join}");
        }
    }
    let named = world.query("SELECT x, y FROM d AS a(x, y) ORDER BY 1, 2 LIMIT 1", "", Profile::Mse).unwrap();
    assert_eq!(named.columns[1].name, "y");
    for refused in ["SELECT * FROM d TABLESAMPLE BERNOULLI (10)", "SELECT 2 ^ 3"] {
        assert!(world.query(refused, "", Profile::Mse).is_err(), "{refused}");
    }
}
