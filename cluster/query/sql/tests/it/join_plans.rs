//! Join order, runtime filters, partitions and parameters against a nested-loop model.

use crate::common::{World, column, rows, table_info};
use cluster_sql::{Profile, QueryResult};
use cluster_types::ErrorCode;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use shard_plan::{Scalar, Type};
use std::sync::Arc;

type Row = [Option<i32>; 2];

fn scalar(value: Option<i32>) -> Scalar {
    value.map_or(Scalar::Null(Type::INT), Scalar::Int)
}

/// Tables `t0`, `t1`, ... with columns `c0` and `c1`.
fn world(tables: &[Vec<Row>]) -> Arc<World> {
    let mut world = World::new();
    for (number, rows) in tables.iter().enumerate() {
        let info = table_info(&format!("t{number}"), vec![column("c0", Type::INT), column("c1", Type::INT)]);
        world.add(info, (0..2).map(|at| rows.iter().map(|row| scalar(row[at])).collect()).collect());
    }
    Arc::new(world)
}

fn run(world: &Arc<World>, sql: &str, partitions: usize) -> QueryResult {
    world.query(sql, &format!("stageParallelism={partitions}"), Profile::Mse).unwrap_or_else(|e| panic!("{sql}: {e}"))
}

fn sorted(rows: impl IntoIterator<Item = Vec<Scalar>>) -> Vec<String> {
    let mut rows: Vec<String> = rows.into_iter().map(|row| format!("{row:?}")).collect();
    rows.sort_unstable();
    rows
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Inner,
    Left,
    Right,
    Full,
}

/// Compares a column of the joined table with a column of an earlier one.
#[derive(Debug, Clone)]
struct Condition {
    own: usize,
    earlier: prop::sample::Index,
    is_equal: bool,
}

fn joins() -> impl Strategy<Value = Vec<(Kind, Vec<Condition>)>> {
    let kind =
        prop_oneof![9 => Just(Kind::Inner), 1 => Just(Kind::Left), 1 => Just(Kind::Right), 1 => Just(Kind::Full)];
    let condition = (0..2_usize, any::<prop::sample::Index>(), prop::bool::weighted(0.85))
        .prop_map(|(own, earlier, is_equal)| Condition { own, earlier, is_equal });
    prop::collection::vec((kind, prop::collection::vec(condition, 1..3)), 1..5)
}

fn tables() -> impl Strategy<Value = Vec<Vec<Row>>> {
    let value = || prop::option::weighted(0.9, 0..4_i32);
    prop::collection::vec(prop::collection::vec([value(), value()], 0..12), 5)
}

fn model(tables: &[Vec<Row>], joins: &[(Kind, Vec<Condition>)]) -> Vec<Vec<Option<i32>>> {
    let mut result: Vec<Vec<Option<i32>>> = tables[0].iter().map(|row| row.to_vec()).collect();
    for (number, ((kind, conditions), table)) in (1..).zip(joins.iter().zip(&tables[1..])) {
        let matches = |left: &[Option<i32>], right: &Row| {
            conditions.iter().all(|c| {
                left[c.earlier.index(2 * number)]
                    .zip(right[c.own])
                    .is_some_and(|(a, b)| if c.is_equal { a == b } else { a <= b })
            })
        };
        let mut next = Vec::new();
        for left in &result {
            let before = next.len();
            next.extend(table.iter().filter(|right| matches(left, right)).map(|right| [&left[..], right].concat()));
            if next.len() == before && matches!(kind, Kind::Left | Kind::Full) {
                next.push([&left[..], &[None, None]].concat());
            }
        }
        if matches!(kind, Kind::Right | Kind::Full) {
            let unmatched = table.iter().filter(|right| !result.iter().any(|left| matches(left, right)));
            next.extend(unmatched.map(|right| [&vec![None; 2 * number][..], right].concat()));
        }
        result = next;
    }
    result
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, rng_seed: RngSeed::Fixed(38), ..ProptestConfig::default() })]

    #[test]
    fn joins_equal_nested_loops(
        tables in tables(),
        joins in joins(),
        filtered in any::<prop::sample::Index>(),
        partitions in 1..4_usize,
    ) {
        let name = |column: usize| format!("t{}.c{}", column / 2, column % 2);
        let width = 2 * (joins.len() + 1);
        let columns: Vec<String> = (0..width).map(|column| format!("{} AS o{column}", name(column))).collect();
        let mut sql = format!("SELECT {} FROM t0", columns.join(", "));
        for (number, (kind, conditions)) in (1..).zip(&joins) {
            let conditions = conditions.iter().map(|c| {
                let op = if c.is_equal { "=" } else { "<=" };
                format!("{} {op} {}", name(c.earlier.index(2 * number)), name(2 * number + c.own))
            });
            sql += &format!(" {kind:?} JOIN t{number} ON {}", conditions.collect::<Vec<_>>().join(" AND "));
        }
        let (world, joined, filtered) = (world(&tables), model(&tables, &joins), filtered.index(width));
        // The second bound finds the plan and the operators of the first.
        for bound in [None, Some(1), Some(3)] {
            let sql = bound.map_or_else(|| sql.clone(), |bound| format!("{sql} WHERE {} < {bound}", name(filtered)));
            let passes = |row: &&Vec<Option<i32>>| bound.is_none_or(|bound| row[filtered].is_some_and(|value| value < bound));
            let expected = joined.iter().filter(passes).map(|row| row.iter().copied().map(scalar).collect());
            prop_assert_eq!(sorted(rows(&run(&world, &sql, partitions))), sorted(expected), "{}", sql);
        }
    }
}

/// 3,000 facts, their 300 products, and the products' 10 categories.
fn snowflake() -> Arc<World> {
    let table = |rows: i32, parents: i32| (0..rows).map(|n| [Some(n), Some(n % parents)]).collect();
    world(&[table(3000, 300), table(300, 10), table(10, 10)])
}

#[test]
fn a_selective_dimension_is_joined_first_and_filters_the_other_scans() {
    let sql = "SELECT t0.c0 FROM t0, t1, t2 WHERE t0.c1 = t1.c0 AND t1.c1 = t2.c0 AND t2.c1 = 4";
    let result = run(&snowflake(), sql, 1);
    assert_eq!(sorted(rows(&result)), sorted((4..3000).step_by(10).map(|n| vec![Scalar::Int(n)])));
    let plan = result.operators.unwrap().to_string();
    assert!(plan.contains("table=t1 portions=2 rows=30 ") && plan.contains("table=t0 portions=2 rows=300 "), "{plan}");
}

#[test]
fn a_runtime_filter_reaches_equal_columns_groups_and_unions() {
    let world = snowflake();
    for (other, scanned, expected) in [
        ("SELECT a.c0 AS k FROM t0 a LEFT JOIN t0 b ON a.c0 = b.c0 WHERE b.c1 IS NULL OR a.c1 < b.c1 + 1", 2, 1),
        ("SELECT c0 AS k FROM t0 UNION ALL SELECT c0 FROM t0 WHERE c1 < 200", 2, 2),
        ("SELECT c0 AS k FROM t0 UNION SELECT c0 FROM t0 WHERE c1 < 200", 2, 1),
    ] {
        let sql = format!("SELECT k FROM ({other}) o JOIN t2 ON o.k = t2.c0 WHERE t2.c1 = 4");
        let result = run(&world, &sql, 2);
        assert_eq!(rows(&result), vec![[Scalar::Int(4)]; expected], "{sql}");
        let plan = result.operators.unwrap().to_string();
        assert_eq!(plan.matches("table=t0 portions=2 rows=1 ").count(), scanned, "{sql}\n{plan}");
    }
}

#[test]
fn a_condition_that_can_fail_meets_no_more_rows_than_as_written() {
    // Product 0 would divide by zero, and no fact that passes the filter has it.
    let sql =
        "SELECT count(*) FROM t0 JOIN t1 ON t0.c1 = t1.c0 JOIN t2 ON t2.c0 = 9 / t1.c0 WHERE t0.c0 BETWEEN 1 AND 299";
    assert_eq!(rows(&run(&snowflake(), sql, 1)), [[Scalar::Long(299)]]);
}

#[test]
fn integer_arithmetic_meets_no_more_rows_than_as_written() {
    // The last product would overflow, and no fact has it. The range of the facts' keys includes its key.
    let facts: Vec<Row> = (0..3000).map(|n| [Some(n), Some(n % 100 * 2)]).collect();
    let mut products: Vec<Row> = (0..100).map(|n| [Some(n * 2), Some(n)]).collect();
    products.push([Some(1), Some(i32::MAX)]);
    let world = world(&[facts, products, vec![[Some(5), Some(1)]]]);
    for condition in ["t2.c0 = t1.c1 + 1", "t1.c1 + t2.c1 = 5", "t1.c1 * 2 = t2.c0 + 3"] {
        let joins = format!("t0 JOIN t1 ON t0.c1 = t1.c0 JOIN t2 ON {condition}");
        for count in ["count(t0.c0)", "count(*)", "count(t1.c1)"] {
            let sql = format!("SELECT {count} FROM {joins}");
            assert_eq!(rows(&run(&world, &sql, 1)), [[Scalar::Long(30)]], "{sql}");
        }
        assert_eq!(rows(&run(&world, &format!("SELECT t0.c0 FROM {joins}"), 1)).len(), 30, "{condition}");
    }
}

#[test]
fn arithmetic_in_the_last_join_does_not_fix_the_order() {
    for condition in ["t1.c1 = t2.c0 + 1", "t1.c1 = t2.c0 AND t1.c0 + t2.c1 >= 0"] {
        let sql = format!("SELECT t0.c0 FROM t0 JOIN t1 ON t0.c1 = t1.c0 JOIN t2 ON {condition} WHERE t2.c1 = 4");
        let plan = run(&snowflake(), &sql, 1).operators.unwrap().to_string();
        assert!(plan.contains("table=t0 portions=2 rows=300 "), "{plan}");
    }
}

#[test]
fn one_plan_serves_every_value_of_the_scan_filters() {
    let world = snowflake();
    let count = |condition: String, cached: bool| {
        let sql = format!("SELECT count(*) FROM t0 JOIN t1 ON t0.c1 = t1.c0 WHERE {condition}");
        let planned = world.planner.plan(&world.request(&sql, "", Profile::Mse), world.as_ref()).unwrap();
        assert_eq!(planned.cached, cached, "{sql}");
        rows(&world.run(&planned).unwrap())[0][0].clone()
    };
    for (at, (a, b)) in [(100, 200), (250, 50), (7, 7)].into_iter().enumerate() {
        let expected =
            |passes: &dyn Fn(i32, i32) -> bool| Scalar::Long((0..3000).filter(|n| passes(*n, n % 300)).count() as i64);
        // The optimizer would keep only the greater bound.
        assert_eq!(count(format!("t1.c0 > {a} AND t1.c0 > {b}"), at > 0), expected(&|_, key| key > a.max(b)));
        assert_eq!(
            count(format!("t0.c0 IN ({a}, {b}) AND t1.c1 < 8"), at > 0),
            expected(&|n, key| [a, b].contains(&n) && key % 10 < 8)
        );
        assert_eq!(count(format!("t0.c0 < {a} OR t1.c0 < {b}"), at > 0), expected(&|n, key| n < a || key < b));
    }
}

#[test]
fn a_large_build_side_is_hashed_in_partitions() {
    let mut world = World::new();
    world.facts = false;
    world.add(table_info("t", vec![column("k", Type::INT)]), vec![(0..760).map(Scalar::Int).collect()]);
    let many = "(SELECT x.k * 760 + y.k AS k FROM t x CROSS JOIN t y)";
    let sql = format!("SELECT count(*), count(b.k) FROM {many} a LEFT JOIN {many} b ON a.k = b.k + 5");
    let result = run(&Arc::new(world), &sql, 4);
    assert_eq!(rows(&result), [[Scalar::Long(760 * 760), Scalar::Long(760 * 760 - 5)]]);
    let plan = result.operators.unwrap().to_string();
    assert!(plan.contains("hashed in partitions"), "{plan}");
}

#[test]
fn a_side_that_turns_out_much_smaller_is_hashed() {
    let mut world = World::new();
    world.facts = false;
    world.add(table_info("t", vec![column("k", Type::INT)]), vec![(0..400).map(Scalar::Int).collect()]);
    let world = Arc::new(world);
    // Both sides have the same estimate, so the left one is read first.
    let side = |condition| format!("(SELECT x.k * 400 + y.k AS k FROM t x CROSS JOIN t y WHERE {condition})");
    let (many, few) = (side("x.k + y.k < 1000"), side("x.k + y.k < 10"));
    for (left, right, hashed) in [(&many, &few, "right side hashed"), (&few, &many, "left side hashed")] {
        let result = run(&world, &format!("SELECT count(*) FROM {left} a JOIN {right} b ON a.k = b.k"), 1);
        assert_eq!(rows(&result), [[Scalar::Long(55)]]);
        let plan = result.operators.unwrap().to_string();
        assert!(plan.contains(hashed), "{plan}");
    }
}

#[test]
fn a_condition_derived_from_a_join_is_evaluated_once() {
    let sql = "EXPLAIN SELECT t0.c0 FROM t0, t1 WHERE t0.c1 = t1.c0 AND (t0.c0 = 77 AND t1.c1 = 7 OR t0.c0 > 2998 AND t1.c1 = 9)";
    let plan = format!("{:?}", rows(&run(&snowflake(), sql, 1))[0][1]);
    assert_eq!((plan.matches("(c0 > 2998)").count(), plan.matches("(c1 IS NOT NULL)").count()), (1, 1), "{plan}");
}

#[test]
fn a_subquery_of_unknown_selectivity_filters_the_join_around_it() {
    let sql = "SELECT count(*) FROM t1 JOIN t2 ON t1.c1 = t2.c0 WHERE t1.c0 IN (SELECT c0 FROM t0 GROUP BY c0 HAVING max(c0) + 0 < 3)";
    let result = run(&snowflake(), sql, 1);
    assert_eq!(rows(&result), [[Scalar::Long(3)]]);
    let plan = result.operators.unwrap().to_string();
    assert!(plan.contains("table=t1 portions=2 rows=3 "), "{plan}");
}

#[test]
fn a_large_subquery_is_joined_to_few_outer_rows_and_listed_for_many() {
    let table: Vec<Row> = (0..40_000).map(|n| [Some(n), Some(n)]).collect();
    let world = world(&[table.clone(), table]);
    for (condition, outer_rows, is_joined) in [("c1 = 5", 1, true), ("c1 <> 5", 39_999, false)] {
        let sql = format!("SELECT count(*) FROM t0 WHERE {condition} AND c0 IN (SELECT c1 FROM t1)");
        let result = run(&world, &sql, 1);
        assert_eq!(rows(&result), [[Scalar::Long(outer_rows)]]);
        assert_eq!(result.operators.unwrap().to_string().contains("JoinExec"), is_joined, "{sql}");
    }
}

#[test]
fn the_number_of_partitions_is_checked() {
    for value in ["0", "257", "many"] {
        let sql = "SELECT count(*) FROM t0 JOIN t1 ON t0.c1 = t1.c0";
        let error = snowflake().query(sql, &format!("stageParallelism={value}"), Profile::Mse).unwrap_err();
        assert!(error.code == ErrorCode::QueryValidation && error.message.contains("stageParallelism"), "{error}");
    }
}
