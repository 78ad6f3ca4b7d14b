//! Aggregation with more groups or values than a cache-sized table holds, against the model.

use crate::consuming::{group_by, key};
use crate::model::{answered, expected};
use crate::plans::{Plans, aggregate, call};
use crate::shards;
use crate::table::{Column, Rng, Table, string};
use segfmt::{Codec, EncodingHint};
use shard::{Executor, LeafAnswer, LeafRequest, Residency, SegmentHandle, Shards, TableSnapshot};
use shard_plan::leaf::TopGroups;
use shard_plan::sort::{concat, sort_indices, take};
use shard_plan::{CompareOp, Expr, LeafPlan, Output, Scalar, SortKey, Type, scalar_at};
use std::sync::Arc;

const RAW: EncodingHint = EncodingHint::Raw { codec: Codec::Lz4 };

/// `wide` and `name` have about `values` values each. `run` repeats for four rows, and `edge` is large in the last segment.
fn table(seed: u64, rows: usize, values: u64) -> Table {
    let mut rng = Rng::new(seed);
    let mut column = |name, default: Scalar, encoding, nulls, make: &dyn Fn(u64, usize) -> Scalar| {
        let ty = default.ty();
        let cell = |row| if rng.chance(nulls) { Scalar::Null(ty) } else { make(rng.below(values), row) };
        Column { name, ty, encoding, default, values: (0..rows).map(cell).collect() }
    };
    let dictionary = EncodingHint::Dictionary;
    let columns = vec![
        column("wide", Scalar::Long(0), RAW, 2, &|n, _| Scalar::Long((n as i64 - 99) << 40)),
        column("name", string(""), dictionary, 2, &|n, _| string(&format!("{:x}/{n}", n * 7919 % 4096))),
        column("kind", string(""), dictionary, 5, &|n, _| string(&"kind".repeat(n as usize % 4))),
        column("side", string("no"), dictionary, 20, &|n, _| string(&"s".repeat(n as usize % 7))),
        column("run", Scalar::Double(0.0), RAW, 0, &|_, row| Scalar::Double((row / 4) as f64)),
        column("number", Scalar::Int(0), RAW, 10, &|n, _| Scalar::Int((n * 31) as i32 - 500)),
        column("time", Scalar::Timestamp(0), RAW, 3, &|n, row| Scalar::Timestamp(row as i64 * 900_000 - n as i64)),
        column("edge", Scalar::Int(0), RAW, 0, &|n, row| {
            Scalar::Int(if row + 1 == rows { i32::MAX } else { n as i32 })
        }),
    ];
    Table { rows, columns }
}

/// Three segments, each listed `copies` times so that several workers have something to do.
fn snapshot(table: &Table, copies: usize, shards: &Shards) -> Arc<TableSnapshot> {
    let open = |n: usize| {
        let file = tempfile::NamedTempFile::new().unwrap();
        table.write(n * table.rows / 3..(n + 1) * table.rows / 3, 4096, "part", file.path());
        SegmentHandle::open(&file, key(n), Residency::Resident, shards).unwrap()
    };
    TableSnapshot::new((0..3).map(open).flat_map(|segment| vec![segment; copies]).collect())
}

fn run(shards: &Shards, plan: &LeafPlan, snapshot: &Arc<TableSnapshot>, whole: bool) -> LeafAnswer {
    let request = LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), snapshot.clone());
    shards.run_blocking(LeafRequest { whole, ..request }).unwrap()
}

/// Finished groups in the model's format, in `order`.
fn finished(plan: &LeafPlan, answer: &LeafAnswer, order: &[SortKey]) -> Vec<String> {
    assert!(answer.finished);
    let Output::Groups { keys, aggregates, .. } = &plan.output else { unreachable!() };
    let types: Vec<Type> = keys.iter().map(Expr::ty).chain(aggregates.iter().map(|call| call.ty)).collect();
    let mut columns = concat(&answer.batches.iter().map(|batch| batch.columns().to_vec()).collect::<Vec<_>>()).unwrap();
    if !order.is_empty() {
        let by: Vec<_> = order.iter().map(|key| (columns[key.index as usize].clone(), (*key).into())).collect();
        columns = take(&columns, &sort_indices(&by, None).unwrap()).unwrap();
    }
    let line = |row: usize| {
        let cells = columns.iter().zip(&types).map(|(column, ty)| match scalar_at(column, *ty, row).unwrap() {
            Scalar::Null(_) => "NULL".to_owned(),
            Scalar::Double(value) => format!("{value:?}"),
            value => format!("{value:?}"),
        });
        let cells: Vec<String> = cells.collect();
        [&[cells[..keys.len()].join(" | ")], &cells[keys.len()..]].concat().join(" # ")
    };
    (0..columns[0].len()).map(line).collect()
}

fn sorted(mut lines: Vec<String>) -> Vec<String> {
    lines.sort();
    lines
}

fn int(value: i32) -> Expr {
    Expr::Literal(Scalar::Int(value))
}

#[test]
fn partitioned_groups_are_complete_as_states_values_and_top_groups() {
    let (table, shards) = (table(1, 141_000, 45_000), shards(3, Executor::Threads));
    let (snapshot, plans) = (snapshot(&table, 2, &shards), Plans { table: &table, rng: Rng::new(1), params: vec![] });
    // These are the same for a table that has each row twice.
    let number = || vec![plans.column("number")];
    let aggregates = vec![aggregate("avg", number(), None), aggregate("max", number(), None)];
    for keys in [&["wide"][..], &["kind", "wide"], &["run"], &["name", "number"]] {
        let plan = group_by(table.references(true), keys.iter().map(|k| plans.column(k)).collect(), aggregates.clone());
        let all = expected(&table, &plan, &[]);
        assert!(answered(&plan, &run(&shards, &plan, &snapshot, false)) == all, "{keys:?}");
        // From here on the keys have global ids.
        shards.maintain_dictionaries();
        let by_maximum = SortKey { index: keys.len() as u32 + 1, descending: true, nulls_first: true };
        let by_key = |index| SortKey { index, descending: false, nulls_first: false };
        let order: Vec<SortKey> = [by_maximum].into_iter().chain((0..keys.len() as u32).map(by_key)).collect();
        let in_order = finished(&plan, &run(&shards, &plan, &snapshot, true), &order);
        assert!(sorted(in_order.clone()) == all, "{keys:?}");

        let mut top = plan.clone();
        top.options.top = Some(TopGroups { order: order.clone(), limit: 7 });
        let first = finished(&top, &run(&shards, &top, &snapshot, true), &order);
        assert_eq!(first[..7], in_order[..7], "{keys:?}");
        assert!(first.len() < all.len() / 2, "{keys:?}");

        let mut any = plan.clone();
        let Output::Groups { limit, .. } = &mut any.output else { unreachable!() };
        *limit = Some(50);
        let answer = run(&shards, &any, &snapshot, true);
        let some = sorted(finished(&any, &answer, &[]));
        assert!(some.len() == 50 && some.is_sorted_by(|a, b| a < b) && !answer.stats.num_groups_limit_reached);
        assert!(some.iter().all(|line| all.binary_search(line).is_ok()), "{keys:?}");
    }
}

#[test]
fn distinct_values_of_a_large_dictionary_are_the_same_with_and_without_global_ids() {
    let (table, shards) = (table(2, 105_000, 90_000), shards(3, Executor::Threads));
    let (snapshot, plans) = (snapshot(&table, 3, &shards), Plans { table: &table, rng: Rng::new(1), params: vec![] });
    let positive = Expr::Compare { op: CompareOp::Gt, left: plans.column("number").into(), right: int(9999).into() };
    let names = |filter| aggregate("distinctcount", vec![plans.column("name")], filter);
    let plan = group_by(table.references(true), vec![plans.column("kind")], vec![names(None), names(Some(positive))]);
    let all = expected(&table, &plan, &[]);
    // The first query builds the dictionary of `kind` and has that of `name` built.
    for builds in [0, 2] {
        assert_eq!(shards.dictionary_stats().builds, builds);
        assert_eq!(sorted(finished(&plan, &run(&shards, &plan, &snapshot, true), &[])), all);
        shards.maintain_dictionaries();
    }
}

#[test]
fn sums_of_linear_expressions_equal_the_model_and_still_overflow() {
    let (table, shards) = (table(3, 9_000, 500), shards(2, Executor::Threads));
    let (snapshot, plans) = (snapshot(&table, 1, &shards), Plans { table: &table, rng: Rng::new(1), params: vec![] });
    let mut aggregates = vec![aggregate("sum", vec![plans.column("run")], None)];
    aggregates.push(aggregate("avg", vec![plans.column("run")], None));
    for (function, n) in [("sum", 3), ("avg", -7), ("sum", 0), ("min", 3)] {
        let scaled = call("times", vec![int(n), plans.column("number")]);
        aggregates.push(aggregate(function, vec![call("minus", vec![int(11), scaled])], None));
        aggregates.push(aggregate(function, vec![call("plus", vec![plans.column("edge"), int(-n.abs())])], None));
    }
    let overflowing = aggregate("sum", vec![call("plus", vec![plans.column("edge"), int(1)])], None);
    let small = Expr::Compare { op: CompareOp::Lt, left: plans.column("edge").into(), right: int(400).into() };
    for (keys, nulls) in [(vec![], true), (vec![plans.column("kind")], true), (vec![plans.column("kind")], false)] {
        let plan = group_by(table.references(nulls), keys.clone(), aggregates.clone());
        assert_eq!(sorted(finished(&plan, &run(&shards, &plan, &snapshot, true), &[])), expected(&table, &plan, &[]));
        let mut plan =
            group_by(table.references(nulls), keys, [&aggregates[..], std::slice::from_ref(&overflowing)].concat());
        let request = LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), snapshot.clone());
        assert!(shards.run_blocking(request).unwrap_err().to_string().contains("overflow"));
        plan.filter = Some(small.clone());
        assert_eq!(answered(&plan, &run(&shards, &plan, &snapshot, false)), expected(&table, &plan, &[]));
    }
}

#[test]
fn lists_date_parts_and_combinations_filter_like_the_model() {
    let (table, shards) = (table(4, 30_000, 3_000), shards(1, Executor::Threads));
    let (snapshot, plans) = (snapshot(&table, 1, &shards), Plans { table: &table, rng: Rng::new(1), params: vec![] });
    let compare = |op, left: Expr, value| Expr::Compare { op, left: left.into(), right: int(value).into() };
    let part = |name| call(name, vec![plans.column("time")]);
    let mut filters = vec![compare(CompareOp::Eq, part("month"), 2), compare(CompareOp::Gt, part("dayofweek"), 5)];
    filters.push(compare(CompareOp::Eq, call("coalesce", vec![part("month"), int(3)]), 3));
    for (name, len) in [("number", 2), ("number", 900), ("wide", 900)] {
        let column = &table.columns[table.column(name)];
        let values = column.values[..len].iter().filter(|value| name == "wide" || !value.is_null());
        let list = Expr::Literal(Scalar::List(column.ty.data, values.cloned().collect()));
        filters.push(Expr::In { expr: plans.column(name).into(), list: list.into(), negated: false });
    }
    let twice = call("concat", vec![plans.column("kind"), plans.column("side")]);
    filters.push(compare(CompareOp::Lt, call("coalesce", vec![call("length", vec![twice]), int(0)]), 6));
    let mut pruned = 0;
    for (filter, nulls) in filters.iter().flat_map(|filter| [(filter, true), (filter, false)]) {
        let sparse = Expr::And(vec![compare(CompareOp::Lt, plans.column("edge"), 700), filter.clone()]);
        for filter in [filter.clone(), Expr::Not(filter.clone().into()), sparse] {
            let aggregates = vec![aggregate("count", vec![], None), aggregate("sum", vec![plans.column("run")], None)];
            let plan = LeafPlan { filter: Some(filter), ..group_by(table.references(nulls), vec![], aggregates) };
            let answer = run(&shards, &plan, &snapshot, false);
            assert_eq!(answered(&plan, &answer), expected(&table, &plan, &[]), "{:?}", plan.filter);
            pruned += answer.stats.num_blocks_pruned;
        }
    }
    assert!(pruned > 0);
}
