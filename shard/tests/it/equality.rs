//! One plan, one answer: whatever holds the bytes, however many shards, wherever segments and blocks are cut.

use crate::model::{answered, columns, expected};
use crate::plans::{Plans, aggregate};
use crate::table::{Rng, Table};
use crate::{registry, shards, shards_and_caller};
use proptest::prelude::*;
use shard::exec::selection;
use shard::{Advice, BatchSource, Executor, LeafRequest, Residency, SegmentHandle, SegmentKey, Shards, TableSnapshot};
use shard_plan::{LeafPlan, Output, Scalar, SortKey};
use std::sync::{Arc, OnceLock};

/// Shards are made once per process: both executors, one shard and several; the last ones take over from the caller's
/// thread, early or hardly ever.
fn all_shards() -> &'static [Shards] {
    static SHARDS: OnceLock<Vec<Shards>> = OnceLock::new();
    SHARDS.get_or_init(|| {
        [(1, Executor::Threads), (3, Executor::Threads), (1, Executor::Auto), (4, Executor::Auto)]
            .into_iter()
            .map(|(count, executor)| shards(count, executor))
            .chain(
                [5, 1_000_000]
                    .map(|micros| shards_and_caller(2, Executor::Threads, std::time::Duration::from_micros(micros))),
            )
            .collect()
    })
}

fn key(ordinal: usize) -> SegmentKey {
    SegmentKey { table_incarnation: 1, ordinal: ordinal as u32, generation: 1 }
}

/// Cuts of a table into segments, each in a different form.
fn cut(
    table: &Table,
    pieces: usize,
    block_rows: u32,
    residency: Residency,
    shards: &Shards,
    dir: &std::path::Path,
) -> Arc<TableSnapshot> {
    let per = table.rows.div_ceil(pieces).max(1);
    let mut segments = Vec::new();
    for (n, start) in (0..table.rows).step_by(per).enumerate() {
        let path = dir.join(format!("{n}-{block_rows}.seg"));
        table.write(start..(start + per).min(table.rows), block_rows, &format!("t_{n}"), &path);
        segments.push(SegmentHandle::open(&path, key(n), residency, shards).unwrap());
    }
    TableSnapshot::new(segments)
}

fn in_memory(table: &Table, plan: &LeafPlan) -> Arc<TableSnapshot> {
    let mut plan = plan.clone();
    plan.columns.iter_mut().for_each(|c| c.nulls = true);
    let arrays = columns(table, &plan);
    let columns = plan.columns.iter().zip(arrays).map(|(c, a)| (c.name.clone(), c.ty, a)).collect();
    let source = BatchSource::new("memory", 1024, columns).unwrap().shared();
    TableSnapshot::new(vec![SegmentHandle::over(source, key(0))])
}

fn check(
    plan: &LeafPlan,
    params: &[Scalar],
    snapshot: &Arc<TableSnapshot>,
    shards: &Shards,
    expected: &[String],
    what: &str,
) -> Result<(), TestCaseError> {
    let request = LeafRequest::new(Arc::new(plan.clone()), params.into(), snapshot.clone());
    let answer = shards.run_blocking(request).map_err(|e| TestCaseError::fail(format!("{what}: {e}\n{plan:#?}")))?;
    let got = answered(plan, &answer);
    prop_assert!(
        got == expected,
        "{what}: {} rows, expected {}; first difference: {:?}\n{plan:#?}\n{params:?}",
        got.len(),
        expected.len(),
        got.iter().zip(expected).find(|(a, b)| a != b)
    );
    prop_assert_eq!(answer.stats.total_docs, snapshot.rows());
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn every_way_to_run_a_plan_gives_the_answer_of_the_model(seed: u64, rows in prop_oneof![1usize..40, 500usize..9000], pieces in 1usize..4, block in 1u32..5) {
        let table = Table::random(seed, rows).with_younger_columns(seed);
        let dir = tempfile::tempdir().unwrap();
        let all = all_shards();
        let snapshots: Vec<(String, &Shards, Arc<TableSnapshot>)> = [Residency::Resident, Residency::Mapped(Advice::Normal), Residency::Streamed, Residency::Streamed, Residency::Resident, Residency::Resident]
            .into_iter()
            .zip(all)
            .enumerate()
            .map(|(i, (residency, shards))| {
                let dir = dir.path().join(i.to_string());
                std::fs::create_dir(&dir).unwrap();
                (format!("{residency:?} on {shards:?}"), shards, cut(&table, pieces, block * 512, residency, shards, &dir))
            })
            .collect();
        for n in 0..10u64 {
            let mut plans = Plans { table: &table, rng: Rng::new(seed.wrapping_add(n)), params: vec![] };
            let plan = plans.plan();
            let params = plans.params;
            let expected = expected(&table, &plan, &params);
            for (what, shards, snapshot) in &snapshots {
                check(&plan, &params, snapshot, shards, &expected, what)?;
            }
            // Each kind of index left out, then all of them.
            let kinds = ["sorted", "inverted", "range", "bloom"];
            for skipped in kinds.iter().map(std::slice::from_ref).chain([&kinds[..]]) {
                let mut plan = plan.clone();
                let of_column = |c: &shard_plan::ColumnRef| skipped.iter().map(|kind| (c.name.clone(), (*kind).to_owned())).collect::<Vec<_>>();
                plan.options.skip_indexes = plan.columns.iter().flat_map(of_column).collect();
                let (_, shards, snapshot) = &snapshots[n as usize % snapshots.len()];
                check(&plan, &params, snapshot, shards, &expected, &format!("without {skipped:?}"))?;
            }
            check(&plan, &params, &in_memory(&table, &plan), &all[1], &expected, "in memory")?;
        }
    }

    #[test]
    fn long_lists_of_integers_select_the_rows_of_the_model(seed: u64, rows in 500usize..6000, nulls: bool) {
        use shard_plan::{Expr, Type, eval::key_set::KeySet};
        let (table, dir, mut rng) = (Table::random(seed, rows), tempfile::tempdir().unwrap(), Rng::new(seed));
        let shards = &all_shards()[1];
        let snapshot = cut(&table, 5, 512, Residency::Resident, shards, dir.path());
        for name in ["i", "run", "step", "l", "ts"] {
            let index = table.column(name);
            let (ty, values) = (table.columns[index].ty, &table.columns[index].values);
            let number = |value: &Scalar| match value {
                Scalar::Int(v) => Some(i64::from(*v)),
                Scalar::Long(v) | Scalar::Timestamp(v) => Some(*v),
                _ => None,
            };
            // Some values of the first rows, so that later segments can be pruned, and many that no row has.
            let mut keys: Vec<i64> = values[..rows / 2].iter().filter(|_| rng.chance(10)).filter_map(number).collect();
            keys.extend(-9000..-8700);
            keys.sort_unstable();
            keys.dedup();
            let prepared = KeySet::new(ty.data, keys);
            let with_null = prepared.list().iter().cloned().chain([Scalar::Null(ty)]).collect();
            for list in [prepared.list().clone(), prepared.list().to_vec().into(), with_null] {
                for negated in [false, true] {
                    let (expr, param) = (Expr::Column { index: index as u32, ty }, Expr::Param { index: 0, ty: Type::multi(ty.data) });
                    let plan = LeafPlan {
                        table: "t".into(),
                        columns: table.references(nulls),
                        filter: Some(Expr::In { expr: expr.clone().into(), list: param.into(), negated }),
                        output: Output::Groups { keys: vec![expr], aggregates: vec![aggregate("count", vec![], None)], limit: None },
                        options: Default::default(),
                        made: Default::default(),
                    };
                    let params = [Scalar::List(ty.data, list.clone())];
                    check(&plan, &params, &snapshot, shards, &expected(&table, &plan, &params), name)?;
                }
            }
        }
    }

    #[test]
    fn an_ordered_limit_gives_the_first_rows_and_of_equal_ones_those_that_come_first(
        seed: u64,
        rows in 1usize..9000,
        limit in prop_oneof![0u64..3, 0u64..60],
        descending: bool,
        nulls_first: bool,
        nulls: bool,
        filtered: bool,
    ) {
        let table = Table::random(seed, rows);
        let dir = tempfile::tempdir().unwrap();
        let mut plans = Plans { table: &table, rng: Rng::new(seed), params: vec![] };
        let filter = filtered.then(|| plans.filter(1));
        let params = plans.params.clone();
        for (shards, residency) in [(&all_shards()[0], Residency::Resident), (&all_shards()[2], Residency::Streamed)] {
            let snapshot = cut(&table, 6, 512, residency, shards, dir.path());
            let names = ["i", "l", "ts", "f", "d", "b", "s", "u", "t", "dec", "y", "run"];
            for name in names.iter().skip(seed as usize % 4).step_by(4) {
                let exprs = vec![plans.column(name), plans.column("ts")];
                let order = vec![SortKey { index: 0, descending, nulls_first }];
                let plan = LeafPlan {
                    table: "t".into(),
                    columns: table.references(nulls),
                    filter: filter.clone(),
                    output: Output::Rows { exprs, order, limit: Some(limit) },
                    options: Default::default(),
                    made: Default::default(),
                };
                check(&plan, &params, &snapshot, shards, &expected(&table, &plan, &params), name)?;
            }
        }
    }

    #[test]
    fn an_unordered_limit_gives_that_many_rows_of_the_whole_answer(seed: u64, rows in 1usize..9000, limit in 0u64..3000) {
        let table = Table::random(seed, rows);
        let dir = tempfile::tempdir().unwrap();
        for shards in [&all_shards()[0], &all_shards()[2]] {
            let snapshot = cut(&table, 3, 512, Residency::Resident, shards, dir.path());
            let mut plans = Plans { table: &table, rng: Rng::new(seed), params: vec![] };
            let filter = plans.filter(1);
            let exprs = vec![plans.column("ts"), plans.column("s")];
            let params: Arc<[Scalar]> = plans.params.clone().into();
            let mut plan = LeafPlan {
                table: "t".into(),
                columns: table.references(true),
                filter: Some(filter),
                output: Output::Rows { exprs: exprs.clone(), order: vec![], limit: None },
                options: Default::default(),
                made: Default::default(),
            };
            let whole = expected(&table, &plan, &params);
            plan.output = Output::Rows { exprs, order: vec![], limit: Some(limit) };
            let answer = shards.run_blocking(LeafRequest::new(Arc::new(plan.clone()), params, snapshot)).unwrap();
            let got = answered(&plan, &answer);
            prop_assert_eq!(got.len() as u64, limit.min(whole.len() as u64));
            let mut rest = whole.clone();
            for row in got {
                let at = rest.binary_search(&row);
                prop_assert!(at.is_ok(), "{row} is not a row of the unlimited answer, or is there too often");
                rest.remove(at.unwrap());
            }
        }
    }
}

#[test]
fn distinct_with_a_limit_gives_distinct_groups() {
    let table = Table::random(7, 8000);
    let dir = tempfile::tempdir().unwrap();
    let shards = &all_shards()[1];
    let snapshot = cut(&table, 3, 512, Residency::Resident, shards, dir.path());
    let plans = Plans { table: &table, rng: Rng::new(1), params: vec![] };
    for name in ["u", "t"] {
        let output = |limit| Output::Groups { keys: vec![plans.column(name)], aggregates: vec![], limit };
        let mut plan = LeafPlan {
            table: "t".into(),
            columns: table.references(true),
            filter: None,
            output: output(None),
            options: Default::default(),
            made: Default::default(),
        };
        let whole = expected(&table, &plan, &[]);
        plan.output = output(Some(7));
        let answer =
            shards.run_blocking(LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), snapshot.clone())).unwrap();
        let got = answered(&plan, &answer);
        assert_eq!(got.len(), 7.min(whole.len()), "{name}");
        assert!(got.windows(2).all(|w| w[0] != w[1]) && got.iter().all(|row| whole.contains(row)), "{name}: {got:?}");
    }
}

#[test]
fn columns_that_a_segment_lacks_and_virtual_columns_are_constants() {
    let table = Table::random(3, 2000);
    let dir = tempfile::tempdir().unwrap();
    let shards = &all_shards()[1];
    let snapshot = cut(&table, 2, 512, Residency::Resident, shards, dir.path());
    let reference = |name: &str, nulls, default: Scalar| shard_plan::ColumnRef {
        name: name.into(),
        ty: default.ty(),
        nulls,
        default,
    };
    let columns = vec![
        reference("newer", false, Scalar::Int(42)),
        reference("$segmentName", true, crate::table::string("")),
        reference("$docId", true, Scalar::Int(0)),
        reference("$hostName", true, crate::table::string("")),
        reference("newest", true, Scalar::Int(42)),
    ];
    let column = |i: u32| shard_plan::Expr::Column { index: i, ty: columns[i as usize].ty };
    let plan = LeafPlan {
        table: "t".into(),
        filter: Some(shard_plan::Expr::Compare {
            op: shard_plan::CompareOp::Eq,
            left: column(1).into(),
            right: shard_plan::Expr::Literal(crate::table::string("t_1")).into(),
        }),
        output: Output::Groups {
            keys: vec![column(1), column(0), column(3), column(4)],
            aggregates: vec![
                crate::plans::aggregate("count", vec![], None),
                crate::plans::aggregate("max", vec![column(2)], None),
                crate::plans::aggregate("count", vec![column(4)], None),
            ],
            limit: None,
        },
        columns: columns.clone(),
        options: Default::default(),
        made: Default::default(),
    };
    let answer = shards.run_blocking(LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), snapshot)).unwrap();
    assert_eq!(
        answered(&plan, &answer),
        [r#"String("t_1") | Int(42) | String("localhost") | NULL # Long(1000) # Int(999) # Long(0)"#]
    );
    assert_eq!((answer.stats.num_segments_pruned_by_value, answer.stats.num_segments_processed), (1, 1));
}

#[test]
fn segments_whose_bounds_exclude_a_filter_are_not_looked_at() {
    let table = Table::random(5, 14_000);
    let dir = tempfile::tempdir().unwrap();
    let shards = &all_shards()[4];
    // Each segment holds one value of the column.
    let snapshot = cut(&table, 20, 512, Residency::Resident, shards, dir.path());
    let plans = Plans { table: &table, rng: Rng::new(1), params: vec![] };
    let run = |snapshot: &Arc<TableSnapshot>, filter: shard_plan::Expr| {
        let plan = LeafPlan {
            table: "t".into(),
            columns: table.references(true),
            filter: Some(filter),
            output: Output::Groups { keys: vec![], aggregates: vec![aggregate("count", vec![], None)], limit: None },
            options: Default::default(),
            made: Default::default(),
        };
        let request = LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), snapshot.clone());
        let answer = shards.run_blocking(LeafRequest { profile: true, ..request }).unwrap();
        assert_eq!(answered(&plan, &answer), expected(&table, &plan, &[]));
        let pruned = answer.stats.profile.into_iter().filter(|operator| operator.name == "prune");
        let pruned: Vec<_> = pruned.map(|operator| (operator.detail, operator.rows_in)).collect();
        (answer.stats.num_segments_processed, answer.stats.num_blocks_pruned, pruned)
    };
    let bounds = |n: u64| vec![(format!("{n} segments: their bounds hold no value that passes the filter"), n * 700)];
    let (column, int) = (|| plans.column("run").into(), shard_plan::Type::INT);
    let values = [Scalar::Int(11), Scalar::Int(99), Scalar::Null(int), Scalar::Int(3)];
    let list = shard_plan::Expr::Literal(Scalar::List(int.data, Arc::from(values)));
    let among = shard_plan::Expr::In { expr: column(), list: list.into(), negated: false };
    assert_eq!(run(&snapshot, among.clone()), (2, 36, bounds(18)));
    let value = crate::plans::call("plus", [2, 3].map(|n| shard_plan::Expr::Literal(Scalar::Int(n))).into());
    let above = shard_plan::Expr::Compare { op: shard_plan::CompareOp::Gt, left: column(), right: value.into() };
    let both = shard_plan::Expr::And(vec![above, among]);
    assert_eq!(run(&snapshot, both.clone()), (1, 38, bounds(19)));
    // A segment is replaced, and then another one goes, so that those after it have other numbers.
    let path = dir.path().join("again.seg");
    table.write(7000..7700, 512, "t_10", &path);
    let again = SegmentKey { generation: 2, ..key(10) };
    let again = SegmentHandle::open(&path, again, Residency::Resident, shards).unwrap();
    let mut segments = snapshot.segments.clone();
    segments[10] = again;
    let next = snapshot.followed_by(segments.clone());
    assert_eq!(run(&next, both.clone()), (1, 38, bounds(19)));
    segments.remove(0);
    assert_eq!(run(&next.followed_by(segments), both), (1, 36, bounds(18)));
}

#[test]
fn a_limit_on_groups_keeps_that_many_and_says_so() {
    let table = Table::random(11, 6000);
    let dir = tempfile::tempdir().unwrap();
    let shards = &all_shards()[1];
    let snapshot = cut(&table, 2, 512, Residency::Resident, shards, dir.path());
    let plans = Plans { table: &table, rng: Rng::new(1), params: vec![] };
    for key in ["run", "ts"] {
        let mut plan = LeafPlan {
            table: "t".into(),
            columns: table.references(true),
            filter: None,
            output: Output::Groups {
                keys: vec![plans.column(key)],
                aggregates: vec![crate::plans::aggregate("count", vec![], None)],
                limit: None,
            },
            options: Default::default(),
            made: Default::default(),
        };
        plan.options.num_groups_limit = Some(3);
        let answer =
            shards.run_blocking(LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), snapshot.clone())).unwrap();
        assert_eq!(answered(&plan, &answer).len(), 3, "{key}");
        assert!(answer.stats.num_groups_limit_reached, "{key}");
    }
}

/// Which groups a limit keeps does not depend on who scans what first, and those that stay are whole.
#[test]
fn a_limit_on_groups_keeps_the_same_ones_everywhere() {
    let table = Table::random(12, 20_000);
    let plans = Plans { table: &table, rng: Rng::new(1), params: vec![] };
    for key in ["ts", "t", "u"] {
        let mut plan = LeafPlan {
            table: "t".into(),
            columns: table.references(true),
            filter: None,
            output: Output::Groups {
                keys: vec![plans.column(key)],
                aggregates: vec![aggregate("count", vec![], None), aggregate("sum", vec![plans.column("l")], None)],
                limit: None,
            },
            options: Default::default(),
            made: Default::default(),
        };
        let all = expected(&table, &plan, &[]);
        plan.options.num_groups_limit = Some(100);
        let mut kept: Option<Vec<String>> = None;
        for (n, shards) in all_shards().iter().enumerate() {
            let dir = tempfile::tempdir().unwrap();
            let snapshot = cut(&table, 1 + n * 2, 512, Residency::Resident, shards, dir.path());
            let answer =
                shards.run_blocking(LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), snapshot)).unwrap();
            assert_eq!(answer.stats.num_groups_limit_reached, all.len() > 100, "{key}");
            let found = answered(&plan, &answer);
            assert_eq!(found.len(), all.len().min(100), "{key}");
            assert!(found.iter().all(|line| all.binary_search(line).is_ok()), "{key}: a group lost a row");
            assert_eq!(*kept.get_or_insert_with(|| found.clone()), found, "{key} on {shards:?}");
        }
    }
}

#[test]
fn masks_of_short_vectors_have_no_bits_past_the_end() {
    for len in [1, 63, 64, 65, 4095, 4096] {
        assert_eq!(selection::first(len).iter().map(|w| w.count_ones() as usize).sum::<usize>(), len);
    }
    assert!(registry().aggregate("count").is_some());
}

/// More groups than one table holds: they are spread over parts, and every worker merges some of them.
#[test]
fn very_many_groups_are_merged_by_all_workers() {
    let table = Table::random(77, 90_000);
    let plans = Plans { table: &table, rng: Rng::new(1), params: vec![] };
    for (shards, keys) in
        all_shards().iter().zip([vec!["ts"], vec!["ts", "s"], vec!["ts"], vec!["ts", "i"], vec!["ts", "s"], vec!["ts"]])
    {
        let dir = tempfile::tempdir().unwrap();
        // Every second segment once more: those groups come from several workers.
        let once = cut(&table, 6, 2048, Residency::Resident, shards, dir.path());
        let mut segments = once.segments.clone();
        segments.extend(once.segments.iter().step_by(2).cloned());
        let plan = LeafPlan {
            table: "t".into(),
            columns: table.references(true),
            filter: None,
            output: Output::Groups {
                keys: keys.iter().map(|k| plans.column(k)).collect(),
                aggregates: vec![aggregate("count", vec![], None), aggregate("sum", vec![plans.column("l")], None)],
                limit: None,
            },
            options: Default::default(),
            made: Default::default(),
        };
        let request = LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), TableSnapshot::new(segments));
        let answer = shards.run_blocking(request).unwrap();
        let groups: usize = answer.batches.iter().map(|b| b.num_rows()).sum();
        let found = answered(&plan, &answer);
        assert_eq!(groups, found.len(), "a group came twice");
        let mut twice = expected(&table, &plan, &[]);
        assert_eq!(found.len(), twice.len());
        // Keys and their number agree; counts say which segments were there twice.
        let key = |line: &String| line.split(" # ").next().unwrap_or_default().to_owned();
        let count = |line: &String| line.split(" # ").nth(1).unwrap_or_default().to_owned();
        twice.sort();
        assert_eq!(found.iter().map(key).collect::<Vec<_>>(), twice.iter().map(key).collect::<Vec<_>>());
        assert!(found.iter().zip(&twice).any(|(f, t)| count(f) != count(t)));
        assert!(found.iter().zip(&twice).any(|(f, t)| f == t));
    }
}
