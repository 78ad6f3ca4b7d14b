//! Consuming segments and validity bitmaps against the row-by-row model.

use crate::model::{answered, columns, expected};
use crate::plans::{Plans, aggregate};
use crate::shards;
use crate::table::{Column, Rng, Table, stored};
use arrow_array::{ArrayRef, Int32Array, RecordBatch, UInt32Array};
use arrow_select::take::take_record_batch;
use segfmt::ColumnSpec;
use shard::source::ColumnKind;
use shard::{
    ConsumingSegment, Executor, LeafAnswer, LeafRequest, Residency, SegmentHandle, SegmentKey, Shards, TableSnapshot,
    Validity, read_rows,
};
use shard_plan::{AggregateCall, ColumnRef, Expr, LeafPlan, Output, Scalar, SortKey, Type};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

pub fn key(ordinal: usize) -> SegmentKey {
    SegmentKey { table_incarnation: 1, ordinal: ordinal as u32, generation: 1 }
}

/// `GAMAY_SEEDS` asks for a longer run.
pub fn seeds(default: u64) -> Range<u64> {
    0..std::env::var("GAMAY_SEEDS").map_or(default, |count| count.parse().unwrap())
}

pub fn specs(table: &Table) -> Vec<ColumnSpec> {
    let spec = |c: &Column| ColumnSpec {
        multi_value: c.ty.multi,
        default_null: stored(&c.default),
        ..ColumnSpec::new(c.name, c.ty.data)
    };
    table.columns.iter().map(spec).collect()
}

pub fn group_by(columns: Vec<ColumnRef>, keys: Vec<Expr>, aggregates: Vec<AggregateCall>) -> LeafPlan {
    let output = Output::Groups { keys, aggregates, limit: None };
    LeafPlan { table: "t".into(), columns, filter: None, output, options: Default::default(), made: Default::default() }
}

pub fn batch(table: &Table) -> RecordBatch {
    let arrays = columns(table, &group_by(table.references(true), vec![], vec![]));
    RecordBatch::try_from_iter_with_nullable(table.columns.iter().zip(arrays).map(|(c, a)| (c.name, a, true))).unwrap()
}

pub fn select(table: &Table, rows: impl IntoIterator<Item = usize>) -> Table {
    let rows: Vec<usize> = rows.into_iter().collect();
    let column = |c: &Column| Column {
        default: c.default.clone(),
        values: rows.iter().map(|row| c.values[*row].clone()).collect(),
        ..*c
    };
    Table { rows: rows.len(), columns: table.columns.iter().map(column).collect() }
}

pub fn run(shards: &Shards, plan: &LeafPlan, params: &[Scalar], snapshot: &Arc<TableSnapshot>) -> LeafAnswer {
    shards.run_blocking(LeafRequest::new(Arc::new(plan.clone()), params.into(), snapshot.clone())).unwrap()
}

#[track_caller]
pub fn assert_rows(got: &[String], wanted: &[String], context: impl std::fmt::Debug) {
    let difference = got.iter().zip(wanted).find(|(a, b)| a != b);
    assert!(
        got == wanted,
        "{} rows, expected {}; first difference {difference:?}: {context:?}",
        got.len(),
        wanted.len()
    );
}

/// Unfiltered plans, which statistics, dictionaries and top-N bounds could answer.
fn shortcuts(table: &Table, rng: &mut Rng) -> Vec<LeafPlan> {
    let plans = Plans { table, rng: Rng::new(0), params: vec![] };
    let (name, columns) = (*rng.pick(&["i", "run", "l", "dd"]), table.references(rng.chance(50)));
    let of = |function| group_by(columns.clone(), vec![], vec![aggregate(function, vec![plans.column(name)], None)]);
    let order = vec![SortKey { index: 0, descending: rng.chance(50), nulls_first: rng.chance(50) }];
    let top = LeafPlan { output: Output::Rows { exprs: vec![plans.column(name)], order, limit: Some(5) }, ..of("min") };
    ["count", "sum", "min", "max", "distinctcount"].map(of).into_iter().chain([top]).collect()
}

#[test]
fn pinned_snapshots_show_exactly_their_valid_rows() {
    for seed in seeds(12) {
        let (mut rng, dir) = (Rng::new(seed), tempfile::tempdir().unwrap());
        let (sealed_rows, rows) = *rng.pick(&[(30, 70), (2500, 4000), (1500, 11_000)]);
        let table = Table::random(seed, rows).with_younger_columns(seed);
        let (shards, all, path) = (shards(2, Executor::Threads), batch(&table), dir.path().join("sealed"));
        table.write(0..sealed_rows, 512, "sealed", &path);
        let residency = if seed % 4 == 3 { Residency::Streamed } else { Residency::Resident };
        let sealed = SegmentHandle::open(&path, key(0), residency, &shards).unwrap();
        let mut consuming = ConsumingSegment::new("consuming", key(1), 0, specs(&table), &shards);
        let (mut old, mut new, mut hidden) = (Validity::default(), Validity::default(), BTreeSet::new());
        let (mut end, mut pinned) = (sealed_rows, None);
        for round in 1..=4 {
            let target = sealed_rows + (rows - sealed_rows) * round.min(3) / 3;
            while end < target {
                let len = (target - end).min(*rng.pick(&[0, 1, 7, 300, 1024, 10_000]));
                consuming.append(&all.slice(end, len)).unwrap();
                end += len;
            }
            // After the first round has filled the caches: scattered rows, or whole blocks with the extremes.
            let (kind, percent) = (rng.below(3), *rng.pick(&[1, 50]));
            for row in (1..end).filter(|_| round > 1) {
                if [rng.chance(percent), row < end / 3, row > end / 2][kind as usize] {
                    let was_valid = match row.checked_sub(sealed_rows) {
                        None => old.invalidate(row as u32),
                        Some(row) => new.invalidate(row as u32),
                    };
                    assert_eq!(was_valid, hidden.insert(row));
                }
            }
            let snapshot =
                TableSnapshot::new(vec![sealed.with_validity(&old)]).extended(consuming.snapshot().handles(Some(&new)));
            let visible = select(&table, (0..end).filter(|row| !hidden.contains(row)));
            // The previous snapshot is checked, so that later changes have had the chance to leak into it.
            let Some((snapshot, visible)) = pinned.replace((snapshot, visible)) else { continue };
            let random = (0..6).map(|n| {
                let mut plans = Plans { table: &table, rng: Rng::new(seed * 100 + n), params: vec![] };
                (plans.plan(), plans.params)
            });
            for (plan, params) in random.chain(shortcuts(&table, &mut rng).into_iter().map(|plan| (plan, vec![]))) {
                let answer = run(&shards, &plan, &params, &snapshot);
                assert_rows(
                    &answered(&plan, &answer),
                    &expected(&visible, &plan, &params),
                    (seed, round, &plan.filter, &plan.output),
                );
                assert_eq!(answer.stats.num_segments_queried, 2);
            }
        }
        assert!(old.invalid_rows().map(|row| row as usize).eq(hidden.range(..sealed_rows).copied()));
        let picked: Vec<u32> = (0..50).map(|_| rng.below(sealed_rows as u64) as u32).collect();
        let read = read_rows(&sealed, &specs(&table), &picked).unwrap();
        assert_eq!(read, take_record_batch(&all, &UInt32Array::from(picked)).unwrap(), "seed {seed}");
    }
}

#[test]
fn full_blocks_are_encoded_and_read_back() {
    let (table, shards) = (Table::random(3, 10_000).with_younger_columns(3), shards(2, Executor::Threads));
    let mut segment = ConsumingSegment::new("c", key(0), 7, specs(&table), &shards);
    let (all, mut bytes) = (batch(&table), Vec::new());
    for _ in 0..7 {
        segment.append(&all).unwrap();
        bytes.push(segment.bytes());
    }
    assert!(bytes[..6].is_sorted() && bytes[6] < bytes[5] / 2, "{bytes:?}");
    let snapshot = segment.snapshot();
    assert!(snapshot.read(60_000..70_000).unwrap() == all);
    let wanted = take_record_batch(&all, &UInt32Array::from(vec![9999, 3, 5536, 3])).unwrap();
    assert_eq!(snapshot.take(&[69_999, 3, 65_536, 3]).unwrap(), wanted);
    assert!(snapshot.take(&[70_000]).is_err());

    let handles = snapshot.handles(Some(&(16_000..66_000).chain([69_999]).collect()));
    assert_eq!(handles.iter().map(|handle| handle.rows()).collect::<Vec<_>>(), [65_536, 1024, 1024, 1024, 1024, 368]);
    for (handle, column) in handles.iter().flat_map(|handle| table.columns.iter().map(move |c| (handle, c))) {
        assert!(matches!(handle.source().column(column.name).unwrap().kind, ColumnKind::Stored(_)));
    }
    let aggregates =
        vec![aggregate("count", vec![], None), aggregate("max", vec![Expr::Column { index: 1, ty: Type::INT }], None)];
    let columns = vec![reference("$partitionId", Type::STRING), reference("$docId", Type::INT)];
    let plan = group_by(columns, vec![Expr::Column { index: 0, ty: Type::STRING }], aggregates);
    let mut answer = run(&shards, &plan, &[], &TableSnapshot::new(handles));
    assert_eq!(answer.stats.take_consuming_segments(), (1, 1));
    assert_eq!(answered(&plan, &answer), [r#"String("7") # Long(19999) # Int(69998)"#]);
    assert_eq!((answer.stats.num_segments_processed, answer.stats.num_segments_matched), (1, 1));
}

pub fn reference(name: &str, ty: Type) -> ColumnRef {
    ColumnRef { name: name.to_owned(), ty, nulls: true, default: Scalar::Null(ty) }
}

#[test]
fn an_added_column_is_null_in_earlier_rows() {
    let (mut table, shards) = (Table::random(5, 3000), shards(1, Executor::Threads));
    let mut segment = ConsumingSegment::new("c", key(0), 0, specs(&table)[1..].to_vec(), &shards);
    segment.append(&batch(&table).slice(0, 1500)).unwrap();
    segment.set_columns(specs(&table)).unwrap();
    segment.append(&batch(&table).slice(1500, 1500)).unwrap();

    let wrong = RecordBatch::try_from_iter([("s", Arc::new(Int32Array::from(vec![1])) as ArrayRef)]).unwrap();
    assert!(segment.append(&wrong).unwrap_err().to_string().contains("column s is STRING"));
    assert!(segment.set_columns(vec![ColumnSpec::new("s", segfmt::DataType::Int)]).is_err());

    table.columns[0].values[..1500].fill(Scalar::Null(Type::INT));
    assert!(segment.snapshot().read(0..segment.rows()).unwrap() == batch(&table));
    for nulls in [true, false] {
        let plan = group_by(
            table.references(nulls),
            vec![Expr::Column { index: 0, ty: Type::INT }],
            vec![aggregate("count", vec![], None)],
        );
        let answer = run(&shards, &plan, &[], &TableSnapshot::new(segment.snapshot().handles(None)));
        assert_rows(&answered(&plan, &answer), &expected(&table, &plan, &[]), nulls);
    }
}

/// The values 10, 30 and 50 in 1,000 rows each, and a star-tree that counts them.
fn star_tree_segment() -> Vec<u8> {
    use segfmt::index::{Node, StateColumn, star_tree::STAR};
    use segfmt::{
        Codec, ColumnInput, DataType, EncodingHint, Segment, SegmentExtender, SegmentInfo, SegmentWriter, Values,
    };
    let info = |rows| SegmentInfo { rows, sort_columns: vec!["n".to_owned()], ..SegmentInfo::default() };
    let spec = |name: &str, data, encoding| ColumnSpec { encoding, ..ColumnSpec::new(name, data) };
    let values: Vec<i32> = (0..3000).map(|row| 10 + row / 1000 * 20).collect();
    let input = |values| ColumnInput { values, nulls: None, lists: None };
    let mut writer = SegmentWriter::new(Vec::new(), info(3000)).unwrap();
    writer.write_column(&spec("n", DataType::Int, EncodingHint::Dictionary), input(Values::I32(&values))).unwrap();
    let (summary, mut file) = writer.finish_into().unwrap();
    let tail = file.split_off(Segment::open(&file, summary.bytes).unwrap().data_end() as usize);
    let mut extender = SegmentExtender::new(&tail, summary.bytes, &mut file).unwrap();
    let count = StateColumn {
        function: "count".to_owned(),
        version: 1,
        parameters: vec![],
        all_rows: true,
        part: 0,
        column: String::new(),
    };
    let (mut writer, raw) = (extender.records(info(4)).unwrap(), EncodingHint::Raw { codec: Codec::Lz4 });
    writer.write_column(&spec("n", DataType::Int, raw), input(Values::I32(&[0, 1, 2, 4]))).unwrap();
    writer
        .write_column(&spec(&count.to_string(), DataType::Long, raw), input(Values::I64(&[1000, 1000, 1000, 3000])))
        .unwrap();
    let records = writer.finish().unwrap();
    extender
        .nodes(&records, &[Node { id: STAR, children: 0..0, records: 0..3, total: 3, zones: vec![(0, 2)] }])
        .unwrap();
    extender.finish().unwrap();
    file
}

#[test]
fn a_star_tree_answers_only_while_all_rows_are_valid() {
    let (file, shards) = (tempfile::NamedTempFile::new().unwrap(), shards(1, Executor::Threads));
    std::fs::write(&file, star_tree_segment()).unwrap();
    let plan = group_by(
        vec![reference("n", Type::INT)],
        vec![Expr::Column { index: 0, ty: Type::INT }],
        vec![aggregate("count", vec![], None)],
    );
    // A streamed segment has no global dictionary, so its keys are offsets from the minimum.
    for residency in [Residency::Resident, Residency::Streamed] {
        let segment = SegmentHandle::open(&file, key(0), residency, &shards).unwrap();
        let answer = run(&shards, &plan, &[], &TableSnapshot::new(vec![segment.clone()]));
        assert_eq!(answer.stats.num_docs_scanned, 3);
        assert_eq!(answered(&plan, &answer), [10, 30, 50].map(|n| format!("Int({n}) # Long(1000)")), "{residency:?}");
        let answer = run(&shards, &plan, &[], &TableSnapshot::new(vec![segment.with_validity(&(0..1001).collect())]));
        assert_eq!(answered(&plan, &answer), ["Int(30) # Long(999)", "Int(50) # Long(1000)"]);
    }
}
