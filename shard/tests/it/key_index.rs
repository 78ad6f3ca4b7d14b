//! Lookups through key indexes against the row-by-row model.

use crate::consuming::{assert_rows, batch, group_by, key, run, seeds, select, specs};
use crate::model::{answered, expected};
use crate::plans::{Plans, aggregate};
use crate::shards;
use crate::table::{Rng, Table, string};
use futures_lite::future::block_on;
use segfmt::EncodingHint;
use shard::{ConsumingSegment, Executor, LeafRequest, Residency, SegmentHandle, Shards, TableSnapshot, Validity};
use shard_plan::{CompareOp, Expr, LeafPlan, Scalar};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

/// Columns with hundreds of values: sorted, with nulls, with a dictionary, raw.
const KEYS: [&str; 6] = ["step", "l", "ts", "u", "t", "y"];

fn table(seed: u64, rows: usize) -> Table {
    let (mut table, mut rng) = (Table::random(seed, rows).with_younger_columns(seed), Rng::new(seed));
    let spread = *rng.pick(&[1, 1 << 50]);
    for column in &mut table.columns {
        for value in column.values.iter_mut().filter(|value| !value.is_null()) {
            match column.name {
                "l" => *value = Scalar::Long((rng.below(400) as i64 - 200) * spread),
                "u" => *value = string(&format!("user {}", rng.below(400))),
                _ => {}
            }
        }
        if column.name == "t" {
            column.encoding = EncodingHint::Auto;
        }
    }
    table
}

fn segments(table: &Table, ends: &[usize], dir: &Path, streamed: bool, shards: &Shards) -> Vec<Arc<SegmentHandle>> {
    let open = |(n, rows): (usize, &[usize])| {
        let path = dir.join(rows[0].to_string());
        table.write(rows[0]..rows[1], [512, 4096][n % 2], &format!("s{}", rows[0]), &path);
        let residency = if streamed && n % 3 == 1 { Residency::Streamed } else { Residency::Resident };
        SegmentHandle::open(&path, key(rows[0]), residency, shards).unwrap()
    };
    ends.windows(2).enumerate().map(open).collect()
}

fn equals(plans: &Plans<'_>, name: &str, value: Expr) -> Expr {
    Expr::Compare { op: CompareOp::Eq, left: plans.column(name).into(), right: value.into() }
}

fn count_of(table: &Table, name: &str, value: Scalar) -> LeafPlan {
    let plans = Plans { table, rng: Rng::new(0), params: vec![] };
    let filter = Some(equals(&plans, name, Expr::Literal(value)));
    LeafPlan { filter, ..group_by(table.references(true), vec![], vec![aggregate("count", vec![], None)]) }
}

/// Repeats a lookup until it is answered by an index.
fn build_index(shards: &Shards, table: &Table, name: &str, snapshot: &Arc<TableSnapshot>) {
    let values = &table.columns[table.column(name)].values;
    let plan = count_of(table, name, values.iter().rfind(|value| !value.is_null()).unwrap().clone());
    let before = shards.key_index_stats().lookups;
    for _ in 0..1000 {
        run(shards, &plan, &[], snapshot);
        if shards.key_index_stats().lookups > before {
            return;
        }
        shards.maintain_key_indexes();
    }
    panic!("{name} gets no index: {:?}", shards.key_index_stats());
}

/// A random plan whose filter also asks for a few values of a column.
fn lookup(table: &Table, name: &str, seed: u64) -> (LeafPlan, Vec<Scalar>) {
    let mut plans = Plans { table, rng: Rng::new(seed), params: vec![] };
    let (mut plan, column) = (plans.plan(), &table.columns[table.column(name)]);
    let mut value = || Some(plans.rng.pick(&column.values)).filter(|v| !v.is_null()).unwrap_or(&column.default).clone();
    let values: Vec<Scalar> = (0..8).map(|_| value()).collect();
    let term = match plans.rng.below(4) {
        0 => equals(&plans, name, Expr::Literal(values[0].clone())),
        1 => {
            plans.params.push(values[0].clone());
            equals(&plans, name, Expr::Param { index: plans.params.len() as u32 - 1, ty: column.ty })
        }
        2 => Expr::Or(values.into_iter().map(|value| equals(&plans, name, Expr::Literal(value))).collect()),
        _ => {
            let list = Expr::Literal(Scalar::List(column.ty.data, values.into()));
            Expr::In { expr: plans.column(name).into(), list: list.into(), negated: false }
        }
    };
    plan.filter = Some(match plan.filter.take().filter(|_| plans.rng.chance(60)) {
        Some(other) => Expr::And(vec![other, term]),
        None => term,
    });
    (plan, plans.params)
}

#[test]
fn lookups_equal_the_model_while_segments_arrive_and_rows_are_replaced() {
    for seed in seeds(6) {
        let (table, dir, mut rng) = (table(seed, 7000), tempfile::tempdir().unwrap(), Rng::new(seed));
        let (shards, streamed) = (shards(2, Executor::Threads), seed % 3 == 2);
        let ends = [0, 1, 900, 2501, 2600, 4000, 5000];
        let mut sealed = segments(&table, &ends[..6], dir.path(), streamed, &shards);
        let (first, indexed) = (TableSnapshot::new(sealed.clone()), select(&table, 0..4000));
        KEYS.iter().for_each(|name| build_index(&shards, &indexed, name, &first));

        sealed.extend(segments(&table, &ends[5..], dir.path(), false, &shards));
        let mut consuming = ConsumingSegment::new("consuming", key(5000), 0, specs(&table), &shards);
        let (all, mut end) = (batch(&table), 5000);
        for round in 0..3 {
            let added = [3, 1100, 897][round];
            consuming.append(&all.slice(end, added)).unwrap();
            end += added;
            // The last round also leaves out a segment, as a broker's route may.
            let mut hidden: BTreeSet<usize> = (0..end).filter(|_| round > 0 && rng.chance(20)).collect();
            let invalid = |from: usize, to| hidden.range(from..to).map(|row| (row - from) as u32).collect::<Validity>();
            let with_validity = |(segment, rows): (&Arc<SegmentHandle>, &[usize])| match round {
                0 => segment.clone(),
                _ => segment.with_validity(&invalid(rows[0], rows[1])),
            };
            let mut handles: Vec<_> = sealed.iter().zip(ends.windows(2)).map(with_validity).collect();
            let chunks = consuming.snapshot().handles(Some(&invalid(5000, end)));
            if round == 2 {
                handles.remove(2);
                hidden.extend(ends[2]..ends[3]);
            }
            let snapshot = TableSnapshot::new(handles).extended(chunks);
            let visible = select(&table, (0..end).filter(|row| !hidden.contains(row)));
            let before = shards.key_index_stats().lookups;
            for n in 0..18 {
                let name = KEYS[n % KEYS.len()];
                let (plan, params) = lookup(&table, name, seed * 1000 + (round * 100 + n) as u64);
                let (answer, context) = (run(&shards, &plan, &params, &snapshot), (seed, round, n, &plan));
                assert_rows(&answered(&plan, &answer), &expected(&visible, &plan, &params), context);
            }
            assert!(shards.key_index_stats().lookups - before >= 15, "seed {seed}: the lookups use no index");
        }
        assert_eq!(shards.key_index_stats().failures, 0);
    }
}

#[test]
fn a_lookup_reads_only_the_segments_of_its_key() {
    let (mut table, dir, shards) = (table(1, 4000), tempfile::tempdir().unwrap(), shards(1, Executor::Threads));
    let users = table.column("u");
    [7, 3907].into_iter().for_each(|row| table.columns[users].values[row] = string("user 2 of many"));
    let ends: Vec<usize> = (0..=40).map(|n| n * 100).collect();
    let snapshot = TableSnapshot::new(segments(&table, &ends, dir.path(), false, &shards));
    build_index(&shards, &table, "u", &snapshot);
    let mut plan = count_of(&table, "u", string("user 2 of many"));
    let answer = run(&shards, &plan, &[], &snapshot);
    assert_eq!(answered(&plan, &answer), [" # Long(2)"]);
    let stats = answer.stats;
    assert_eq!((stats.num_segments_queried, stats.num_segments_processed, stats.total_docs), (40, 2, 4000));

    plan.made = Default::default();
    plan.options.skip_indexes.push(("u".to_owned(), "inverted".to_owned()));
    let before = shards.key_index_stats().lookups;
    assert_eq!(answered(&plan, &run(&shards, &plan, &[], &snapshot)), [" # Long(2)"]);
    assert_eq!(shards.key_index_stats().lookups, before);
}

#[test]
fn long_ranges_of_rows_are_scanned_and_short_ones_gathered() {
    let (mut table, dir, shards) = (table(3, 6000), tempfile::tempdir().unwrap(), shards(1, Executor::Threads));
    let (column, short, long) = (table.column("l"), Scalar::Long(1000), Scalar::Long(1001));
    table.columns[column].values[100..300].fill(short.clone());
    table.columns[column].values[2000..4000].fill(long.clone());
    let handles = segments(&table, &[0, 500, 1000, 3000, 6000], dir.path(), false, &shards);
    let [snapshot, head, tail] = [0..4, 0..3, 3..4].map(|range| TableSnapshot::new(handles[range].to_vec()));
    build_index(&shards, &table, "l", &snapshot);
    for (value, is_gathered) in [(short, true), (long, false)] {
        let count = Arc::new(count_of(&table, "l", value));
        let mut request = LeafRequest::new(count.clone(), Arc::from([]), snapshot.clone());
        request.profile = true;
        let operators = shards.run_blocking(request).unwrap().stats.profile;
        assert_eq!(operators.iter().any(|operator| operator.name == "lookup"), is_gathered, "{operators:?}");
        for seed in 0..40 {
            let mut plans = Plans { table: &table, rng: Rng::new(seed), params: vec![] };
            let mut plan = plans.plan();
            plan.filter = Some(Expr::And(plan.filter.iter().chain(&count.filter).cloned().collect()));
            let request = LeafRequest::new(Arc::new(plan.clone()), plans.params.clone().into(), head.clone());
            let in_parts = block_on(shards.run_extended(request, vec![tail.clone()], false)).unwrap();
            let wanted = expected(&table, &plan, &plans.params);
            for answer in [run(&shards, &plan, &plans.params, &snapshot), in_parts] {
                assert_rows(&answered(&plan, &answer), &wanted, (seed, &plan));
            }
        }
    }
}

#[test]
fn the_keys_of_closed_segments_are_erased() {
    let (table, dir, shards) = (table(2, 3000), tempfile::tempdir().unwrap(), shards(1, Executor::Threads));
    let mut handles = segments(&table, &[0, 100, 3000], dir.path(), false, &shards);
    build_index(&shards, &table, "u", &TableSnapshot::new(handles.clone()));
    let mut bytes = shards.key_index_stats().bytes;
    while handles.pop().is_some() {
        // A worker may hold the last query's snapshot for a moment after it has answered.
        let shrinks = (0..500).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(10));
            shards.maintain_key_indexes();
            shards.key_index_stats().bytes < bytes
        });
        assert!(shrinks, "{bytes} bytes stay");
        bytes = shards.key_index_stats().bytes;
    }
    assert_eq!(bytes, 0);
}
