//! LAG and aggregates over preceding rows against their definitions, across batches and partitions.

use crate::common::{World, column, rows, table_info};
use cluster_sql::Profile;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use shard_plan::{Scalar, Type, cast_scalar};
use std::sync::Arc;

/// More than one batch.
const ROWS: usize = 9000;

fn value_at(row: usize) -> Option<i64> {
    (row % 7 != 3 && row % 500 > 20).then_some((row * row % 101) as i64 - 50)
}

fn typed(value: Option<i64>, ty: Type) -> Scalar {
    value.map_or(Scalar::Null(ty), |value| cast_scalar(&Scalar::Long(value), ty).unwrap())
}

fn world(partition_rows: usize, ty: Type) -> Arc<World> {
    let numbers = |of: &dyn Fn(usize) -> usize| (0..ROWS).rev().map(|row| Scalar::Int(of(row) as i32)).collect();
    let values = (0..ROWS).rev().map(|row| typed(value_at(row), ty)).collect();
    let columns = vec![column("id", Type::INT), column("g", Type::INT), column("v", ty)];
    let mut world = World::new();
    world.add(table_info("t", columns), vec![numbers(&|row| row), numbers(&|row| row / partition_rows), values]);
    Arc::new(world)
}

/// The results of the calls as integers, by row, and whether the streaming operator computed them.
fn run(world: &Arc<World>, calls: &[String], partitions: usize) -> (Vec<Vec<Scalar>>, bool) {
    let calls: Vec<_> = calls.iter().map(|call| format!("CAST({call} AS LONG)")).collect();
    let sql = format!("SELECT {} FROM t ORDER BY id LIMIT {ROWS}", calls.join(", "));
    let result = world.query(&sql, &format!("stageParallelism={partitions}"), Profile::Mse).unwrap();
    (rows(&result), result.operators.unwrap().to_string().contains("StreamingWindowExec"))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, rng_seed: RngSeed::Fixed(38), ..ProptestConfig::default() })]

    #[test]
    fn each_row_sees_the_preceding_rows_of_its_partition(
        partition_rows in prop::sample::select(&[1, 5, 100, 8192, 8195, ROWS][..]),
        preceding in prop::sample::select(&[1, 2, 9, 40][..]),
        ty in prop::sample::select(&[Type::INT, Type::DOUBLE, Type::BIG_DECIMAL][..]),
        partitions in 1..3_usize,
    ) {
        let window = "PARTITION BY g ORDER BY id";
        let mut calls = ["sum(v)", "min(v)", "count(v)", "count(*)"]
            .map(|call| format!("{call} OVER ({window} ROWS BETWEEN {preceding} PRECEDING AND CURRENT ROW)"))
            .to_vec();
        calls.extend(["", ", 77"].map(|default| format!("lag(v, {preceding}{default}) OVER ({window})")));
        let (found, is_streamed) = run(&world(partition_rows, ty), &calls, partitions);
        prop_assert!(is_streamed && found.len() == ROWS);
        for (row, found) in found.iter().enumerate() {
            let first = row - preceding.min(row % partition_rows);
            let values = || (first..=row).filter_map(value_at);
            let lag = |default| if row - first == preceding { value_at(first) } else { default };
            let counts = [values().count(), row + 1 - first].map(|count| Some(count as i64));
            let expected = [values().reduce(|a, b| a + b), values().min(), counts[0], counts[1], lag(None), lag(Some(77))];
            prop_assert_eq!(&found[..], &expected.map(|value| typed(value, Type::LONG))[..], "row {}", row);
        }
    }
}

#[test]
fn moving_sums_of_decimals_are_exact_at_any_scale_and_size() {
    // Hundreds, mixed scales, and values whose prefix sums or digits exceed 64 bits.
    for (factor, units) in [("100", "0.01"), ("0.125", "8"), ("1e16", "1e-16"), ("1e30", "1e-30")] {
        for (partition_rows, preceding) in [(5, 2), (8195, 40), (ROWS, 0)] {
            let decimal = |text| format!("CAST('{text}' AS BIG_DECIMAL)");
            let sum = format!("sum(coalesce(v, 7) * {})", decimal(factor));
            let call =
                format!("{sum} OVER (PARTITION BY g ORDER BY id ROWS {preceding} PRECEDING) * {}", decimal(units));
            let (found, is_streamed) = run(&world(partition_rows, Type::BIG_DECIMAL), &[call], 1);
            let expected = (0..ROWS).map(|row| {
                let frame = row - preceding.min(row % partition_rows)..=row;
                vec![Scalar::Long(frame.map(|row| value_at(row).unwrap_or(7)).sum())]
            });
            assert!(is_streamed && found.into_iter().eq(expected), "{factor}, {partition_rows}, {preceding}");
        }
    }
}

#[test]
fn filters_ignored_nulls_and_later_rows_are_respected() {
    let world = world(ROWS, Type::INT);
    let check = |call: &str, expected: fn(usize) -> Option<i64>| {
        let (found, _) = run(&world, &[call.to_owned()], 1);
        let expected: Vec<_> = (0..ROWS).map(|row| vec![typed(expected(row), Type::LONG)]).collect();
        assert!(found == expected, "{call}");
    };
    check("sum(v) FILTER (WHERE v > 0) OVER (ORDER BY id ROWS 1 PRECEDING)", |row| {
        (row.saturating_sub(1)..=row).filter_map(value_at).filter(|value| *value > 0).reduce(|a, b| a + b)
    });
    check("lag(v) IGNORE NULLS OVER (ORDER BY id)", |row| (0..row).rev().find_map(value_at));
    check("lead(v) OVER (ORDER BY id)", |row| value_at(row + 1).filter(|_| row + 1 < ROWS));
    check("lead(v) OVER (ORDER BY id DESC)", |row| row.checked_sub(1).and_then(value_at));
    check("lag(v, 0) OVER (ORDER BY id)", value_at);
}

#[test]
fn a_column_as_offset_or_default_is_refused_by_name() {
    let world = world(ROWS, Type::INT);
    for (name, args) in [("lag", "v, 1, v"), ("lead", "v, g")] {
        let error =
            world.query(&format!("SELECT {name}({args}) OVER (ORDER BY id) FROM t"), "", Profile::Mse).unwrap_err();
        assert!(error.message.contains(&format!("of {name} must be constants")), "{error}");
    }
}
