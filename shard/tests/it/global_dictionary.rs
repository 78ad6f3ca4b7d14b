//! Grouping stays on ids while a table changes. Counters show that, and the model checks the results.

use crate::consuming::{assert_rows, batch, group_by, key, run, seeds, select, specs};
use crate::model::{answered, expected};
use crate::plans::{Plans, aggregate};
use crate::table::{Column, Rng, Table, string};
use crate::{registry, shards};
use segfmt::{Codec, EncodingHint};
use shard::{
    BatchSource, ConsumingSegment, Executor, LeafRequest, Residency, SegmentHandle, ShardOptions, Shards, TableSnapshot,
};
use shard_plan::eval::value::scalar_at;
use shard_plan::leaf::TopGroups;
use shard_plan::{Expr, LeafPlan, Scalar, SortKey, Type};
use std::ops::Range;
use std::sync::Arc;

const PAGE: Expr = Expr::Column { index: 0, ty: Type::STRING };
const SIZE: Expr = Expr::Column { index: 1, ty: Type::INT };

/// One row per number.
fn pages(numbers: impl Iterator<Item = i32> + Clone) -> Table {
    let column = |name, ty, default, values| Column { name, ty, encoding: EncodingHint::Dictionary, default, values };
    let columns = vec![
        column("page", Type::STRING, string("none"), numbers.clone().map(|n| string(&format!("/{n}"))).collect()),
        column("size", Type::INT, Scalar::Int(0), numbers.clone().map(|n| Scalar::Int(n * 7919 % 10_007)).collect()),
    ];
    Table { rows: numbers.count(), columns }
}

fn open(table: &Table, rows: Range<usize>, shards: &Shards) -> Arc<SegmentHandle> {
    let file = tempfile::NamedTempFile::new().unwrap();
    table.write(rows.clone(), 1024, "part", file.path());
    SegmentHandle::open(&file, key(rows.start), Residency::Resident, shards).unwrap()
}

fn seal(table: &Table, shards: &Shards) -> Arc<SegmentHandle> {
    open(table, 0..table.rows, shards)
}

/// The finished groups, sorted and in the model's format. `None` if they had to be merged by value.
fn finished(shards: &Shards, plan: &LeafPlan, segments: &[Arc<SegmentHandle>]) -> Option<Vec<String>> {
    let request = LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), TableSnapshot::new(segments.to_vec()));
    let merged = shards.dictionary_stats().groups_merged_by_value;
    let answer = shards.run_blocking(LeafRequest { whole: true, ..request }).unwrap();
    let mut rows = Vec::new();
    for batch in
        (answer.finished && shards.dictionary_stats().groups_merged_by_value == merged).then_some(answer.batches)?
    {
        for row in 0..batch.num_rows() {
            let values = batch.columns().iter().map(|column| {
                let ty = [Type::STRING, Type::INT, Type::LONG, Type::DOUBLE]
                    .into_iter()
                    .find(|ty| ty.arrow() == *column.data_type());
                match scalar_at(column, ty.unwrap(), row).unwrap() {
                    Scalar::Double(value) => format!("{value:?}"),
                    value => format!("{value:?}"),
                }
            });
            rows.push(values.collect::<Vec<_>>().join(" # "));
        }
    }
    rows.sort();
    Some(rows)
}

/// The first page by an order over (page, views, sum of sizes), given as (index, descending).
fn top_page(order: [(u32, bool); 2]) -> LeafPlan {
    let aggregates = vec![aggregate("count", vec![], None), aggregate("sum", vec![SIZE], None)];
    let mut plan = group_by(pages(0..0).references(true), vec![PAGE], aggregates);
    let order = order.map(|(index, descending)| SortKey { index, descending, nulls_first: false }).to_vec();
    plan.options.top = Some(TopGroups { order, limit: 1 });
    plan
}

#[test]
fn a_large_dictionary_is_built_once_and_survives_every_kind_of_segment() {
    let (shards, plan) = (shards(2, Executor::Threads), top_page([(1, true), (0, false)]));
    let views = |count: usize| Some(vec![format!(r#"String("/0") # Long({count}) # Long(0)"#)]);
    let mut segments = vec![seal(&pages(0..50_000), &shards), seal(&pages((0..80_000).step_by(2)), &shards)];
    // The first query neither builds it nor waits for it.
    assert_eq!(finished(&shards, &plan, &segments), None);
    shards.maintain_dictionaries();
    let idle = shards.dictionary_stats();
    assert_eq!((idle.builds, idle.entries_mapped_by_queries), (1, 0));
    assert_eq!(finished(&shards, &plan, &segments), views(2));
    assert_eq!(finished(&shards, &plan, &segments[1..]), views(1));

    let new = |first: i32| pages((first..first + 999).chain([0]));
    let (mut raw, mut without_key, mut without_argument) = (new(91_000), pages(0..1), new(92_000));
    raw.columns[0].encoding = EncodingHint::Raw { codec: Codec::Lz4 };
    without_key.columns.remove(0);
    without_argument.columns.remove(1);
    for (table, count) in [(new(90_000), 3), (raw, 4), (without_key, 4), (without_argument, 5)] {
        segments.push(seal(&table, &shards));
        assert_eq!(finished(&shards, &plan, &segments), views(count));
    }
    assert_eq!(shards.dictionary_stats().entries_mapped_by_queries, 0);

    let arrow = vec![("page".to_owned(), Type::STRING, batch(&new(93_000)).column(0).clone())];
    segments.push(SegmentHandle::over(BatchSource::new("arrow", 512, arrow).unwrap().shared(), key(9)));
    assert_eq!(finished(&shards, &plan, &segments), views(6));

    let mut consuming = ConsumingSegment::new("c", key(10), 0, specs(&new(0)), &shards);
    for round in 1..=70 {
        consuming.append(&batch(&new(round * 700))).unwrap();
        let before = shards.dictionary_stats().entries_mapped_by_queries;
        let live = [segments.clone(), consuming.snapshot().handles(None)].concat();
        assert_eq!(finished(&shards, &plan, &live), views(6 + round as usize));
        assert!(shards.dictionary_stats().entries_mapped_by_queries - before < 1024);
    }
    let busy = shards.dictionary_stats();
    assert_eq!((busy.builds, busy.groups_merged_by_value), (1, idle.groups_merged_by_value));

    // Many new values cause one rebuild.
    segments.push(seal(&pages(100_000..130_000), &shards));
    shards.maintain_dictionaries();
    assert_eq!(finished(&shards, &plan, &segments), views(6));
    assert_eq!((shards.dictionary_stats().builds, shards.dictionary_stats().failures), (2, 0));

    drop((segments, consuming));
    // A shard may still hold the last query for a moment.
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while shards.dictionary_stats().bytes > 0 {
        assert!(std::time::Instant::now() < deadline, "the dictionary outlived its table");
        shards.maintain_dictionaries();
    }
}

#[test]
fn appended_ids_compare_by_value() {
    let shards = shards(1, Executor::Threads);
    let parts = [vec![50, 51, 52], vec![8, 8, 20, 20, 505], vec![9, 10, 7, 30, 515]];
    let by_page = |descending| top_page([(0, descending), (1, true)]);
    let calls = [("min", PAGE), ("max", PAGE), ("min", SIZE), ("max", SIZE), ("median", SIZE)];
    let calls = calls.map(|(function, column)| aggregate(function, vec![column], None)).to_vec();
    let ordered = group_by(pages(0..0).references(true), vec![Expr::Literal(Scalar::Int(1))], calls);
    let mut segments = Vec::new();
    for part in &parts {
        segments.push(seal(&pages(part.iter().copied()), &shards));
        let table = pages(parts[..segments.len()].concat().into_iter());
        assert_eq!(finished(&shards, &ordered, &segments).unwrap(), expected(&table, &ordered, &[]));
        let all = expected(&table, &by_page(false), &[]);
        let [first, last] = [false, true].map(|descending| finished(&shards, &by_page(descending), &segments).unwrap());
        assert_eq!((first.first(), last.last()), (all.first(), all.last()));
        assert!(first.len() <= 3 && last.len() <= 3);
    }
}

#[test]
fn queries_go_on_when_a_dictionary_outgrows_the_memory_limit() {
    let options = ShardOptions {
        shards: 1,
        executor: Executor::Threads,
        resident_bytes: Some(1 << 20),
        ..ShardOptions::default()
    };
    let (shards, table) = (Shards::start(options, registry()).unwrap(), pages(0..10_000));
    let plan = top_page([(1, true), (0, false)]);
    let mut segments = vec![open(&table, 0..1000, &shards)];
    assert!(finished(&shards, &plan, &segments).is_some());
    segments.push(open(&table, 1000..10_000, &shards));
    let answer = run(&shards, &plan, &[], &TableSnapshot::new(segments));
    assert_rows(&answered(&plan, &answer), &expected(&table, &plan, &[]), "over the limit");
    let stats = shards.dictionary_stats();
    assert!(stats.failures >= 1 && stats.bytes <= 1 << 17, "{stats:?}");
}

#[test]
fn any_subset_of_a_changing_table_equals_the_model() {
    for seed in seeds(12) {
        let (mut rng, shards) = (Rng::new(seed), shards(2, Executor::Threads));
        let table = Table::random(seed, 4000).with_younger_columns(seed);
        let mut loaded = Vec::new();
        for round in 0..6 {
            let start = if rng.chance(20) { 0 } else { rng.below(2800) as usize };
            let rows = start..start + *rng.pick(&[1, 5, 100, 1200]);
            loaded.retain(|_| rng.chance(85));
            loaded.push((open(&table, rows.clone(), &shards), rows));
            if rng.chance(20) {
                shards.maintain_dictionaries();
            }
            let routed = loaded.iter().enumerate().filter(|(at, _)| *at == 0 || rng.chance(80));
            let (segments, rows): (Vec<_>, Vec<_>) = routed.map(|(_, segment)| segment.clone()).unzip();
            let (snapshot, visible) = (TableSnapshot::new(segments), select(&table, rows.into_iter().flatten()));
            for n in 0..10 {
                let mut plans = Plans { table: &table, rng: Rng::new(seed * 100 + n), params: vec![] };
                let plan = plans.plan();
                let got = answered(&plan, &run(&shards, &plan, &plans.params, &snapshot));
                assert_rows(&got, &expected(&visible, &plan, &plans.params), (seed, round, &plan.filter, &plan.output));
            }
        }
        assert_eq!(shards.dictionary_stats().failures, 0);
    }
}

#[test]
fn queries_race_with_appends_and_rebuilds() {
    let (shards, table) = (shards(2, Executor::Threads), pages(0..12_000));
    let (all, plan) =
        (batch(&table), group_by(table.references(true), vec![], vec![aggregate("distinctcount", vec![PAGE], None)]));
    let (pinned, queue) = flume::bounded::<shard::ConsumingSnapshot>(2);
    std::thread::scope(|scope| {
        for queue in [queue.clone(), queue] {
            let (shards, plan) = (&shards, &plan);
            scope.spawn(move || {
                for snapshot in queue {
                    let answer = run(shards, plan, &[], &TableSnapshot::new(snapshot.handles(None)));
                    assert_eq!(answered(plan, &answer), [format!(" # Long({})", snapshot.rows())]);
                    if snapshot.rows().is_multiple_of(1000) {
                        shards.maintain_dictionaries();
                    }
                }
            });
        }
        let mut segment = ConsumingSegment::new("c", key(0), 0, specs(&table), &shards);
        for start in (0..table.rows).step_by(200) {
            segment.append(&all.slice(start, 200)).unwrap();
            pinned.send(segment.snapshot()).unwrap();
        }
        drop(pinned);
    });
    assert_eq!(shards.dictionary_stats().failures, 0);
}
