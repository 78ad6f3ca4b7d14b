//! Ranking functions and top-N per partition against their definitions.

use crate::common::{World, column, rows, table_info};
use cluster_sql::Profile;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use shard_plan::{Scalar, Type, cast_scalar};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const TYPES: [Type; 6] = [Type::INT, Type::LONG, Type::DOUBLE, Type::TIMESTAMP, Type::BIG_DECIMAL, Type::STRING];

/// Values of a type in the order of `key`. Some strings differ only after their eighth byte.
fn value(key: Option<i32>, ty: Type) -> Scalar {
    match key {
        None => Scalar::Null(ty),
        Some(key) if ty == Type::STRING => Scalar::String(format!("{}-shared-{}", (key + 9) / 3, (key + 9) % 3).into()),
        Some(key) => cast_scalar(&Scalar::Long(key.into()), ty).unwrap(),
    }
}

fn world(table: &[(Option<i32>, Option<i32>)], ty: Type) -> Arc<World> {
    let mut world = World::new();
    let groups = table.iter().map(|row| value(row.0, Type::INT)).collect();
    let values = table.iter().map(|row| value(row.1, ty)).collect();
    world.add(table_info("t", vec![column("g", Type::INT), column("v", ty)]), vec![groups, values]);
    Arc::new(world)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, rng_seed: RngSeed::Fixed(38), ..ProptestConfig::default() })]

    #[test]
    fn top_rows_are_those_with_few_before_them(
        table in prop::collection::vec((prop::option::of(0..4_i32), prop::option::weighted(0.9, -9..9_i32)), 0..120),
        ty in prop::sample::select(&TYPES[..]),
        function in prop::sample::select(&["row_number", "rank", "dense_rank"][..]),
        (descending, nulls_first) in any::<(bool, bool)>(),
        n in 1..6_usize,
        partitions in 1..4_usize,
    ) {
        let place = |key: Option<i32>| (key.is_none() != nulls_first, key.map(|key| if descending { -key } else { key }));
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        table.iter().for_each(|(group, key)| groups.entry(*group).or_default().push(*key));
        let mut expected = Vec::new();
        for (group, mut keys) in groups {
            keys.sort_by_key(|key| place(*key));
            for (at, key) in keys.iter().enumerate() {
                let before = keys.iter().filter(|other| place(**other) < place(*key));
                let rank = 1 + match function {
                    "row_number" => at,
                    "rank" => before.count(),
                    _ => before.collect::<BTreeSet<_>>().len(),
                };
                if rank <= n {
                    expected.push(format!("{:?}", [value(group, Type::INT), value(*key, ty), Scalar::Long(rank as i64)]));
                }
            }
        }
        let order = format!("{} NULLS {}", if descending { "DESC" } else { "ASC" }, if nulls_first { "FIRST" } else { "LAST" });
        let sql = format!("SELECT * FROM (SELECT g, v, {function}() OVER (PARTITION BY g ORDER BY v {order}) r FROM t) WHERE r <= {n}");
        let result = world(&table, ty).query(&sql, &format!("stageParallelism={partitions}"), Profile::Mse).unwrap();
        let mut found: Vec<String> = rows(&result).iter().map(|row| format!("{row:?}")).collect();
        found.sort();
        expected.sort();
        prop_assert_eq!(found, expected, "{}", sql);
        let plan = result.operators.unwrap().to_string();
        prop_assert!(plan.contains("PartitionTopNExec") && plan.contains("StreamingWindowExec"), "{}", plan);
    }
}

#[test]
fn ranks_continue_across_batches() {
    // Two partitions of 10,000 rows, in runs of 25 equal values.
    let table: Vec<_> = (0..20_000).map(|n| (Some(n % 2), Some(n / 50))).collect();
    let ranks =
        ["row_number", "rank", "dense_rank"].map(|f| format!("{f}() OVER (PARTITION BY g ORDER BY v) AS \"{f}\""));
    let sql = format!(
        "SELECT sum(\"row_number\"), sum(\"rank\"), sum(\"dense_rank\") FROM (SELECT {} FROM t)",
        ranks.join(", ")
    );
    let sum = |rank: fn(i64) -> i64| Scalar::Long(2 * (0..10_000).map(rank).sum::<i64>());
    let result = world(&table, Type::INT).query(&sql, "", Profile::Mse).unwrap();
    assert_eq!(rows(&result), [[sum(|n| n + 1), sum(|n| n / 25 * 25 + 1), sum(|n| n / 25 + 1)]]);
}

#[test]
fn a_window_that_reads_later_rows_gets_all_of_them() {
    let table: Vec<_> = (0..100).map(|n| (Some(0), Some(n))).collect();
    let sql = "SELECT lead(v, 50) OVER (PARTITION BY g ORDER BY v) FROM t QUALIFY rank() OVER (PARTITION BY g ORDER BY v) = 1";
    assert_eq!(rows(&world(&table, Type::INT).query(sql, "", Profile::Mse).unwrap()), [[Scalar::Int(50)]]);
}
