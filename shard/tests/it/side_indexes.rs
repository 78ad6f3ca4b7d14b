//! Builds of side indexes under a memory limit. The system tests compare indexes with scans through SQL.

use crate::shards;
use crate::table::{Rng, Table};
use arrow_array::types::Float32Type;
use arrow_array::{ArrayRef, BinaryArray, Int64Array, ListArray, StringArray};
use segfmt::side_index::{IndexKind, Metric, SideIndexSpec, VectorOptions};
use shard::memory::{MemoryPool, Purpose};
use shard::source::SideIndex;
use shard::{Executor, Residency, SegmentHandle, SegmentKey};
use shard_index::{IndexReader, IndexWriter, Matches};
use shard_plan::search::json::JsonFilter;
use shard_plan::search::text::TextQuery;
use shard_plan::search::vector::NearestQuery;
use shard_plan::search::{Constants, IndexPredicate, IndexQuery};
use shard_plan::{CompareOp, Expr, Registry, Scalar, Type};
use std::io::ErrorKind;
use std::sync::Arc;

/// Ends parts at random rows.
fn index(kind: IndexKind, values: ArrayRef, rng: &mut Rng) -> IndexReader {
    let (mut file, mut next) = (Vec::new(), 0);
    let mut writer = IndexWriter::new(&mut file, &kind, 7).unwrap();
    while next < values.len() {
        let rows = (1 + rng.below(200) as usize).min(values.len() - next);
        writer.add(&values.slice(next, rows)).unwrap();
        if rng.below(2) == 0 {
            writer.end_part().unwrap();
        }
        next += rows;
    }
    writer.finish().unwrap();
    let mut damaged = file.clone();
    damaged[rng.below(file.len() as u64) as usize] ^= 1;
    assert!(IndexReader::open(&damaged.into(), &kind, 7).is_err());
    assert!(IndexReader::open(&file.clone().into(), &kind, 8).is_err());
    IndexReader::open(&file.into(), &kind, 7).unwrap()
}

fn point(x: i64) -> Vec<u8> {
    [&[0][..], &(x as f64).to_be_bytes(), &[0; 8]].concat()
}

fn near(x: i64) -> IndexQuery {
    let args = vec![Expr::Column { index: 0, ty: Type::BYTES }, Expr::Literal(Scalar::Bytes(point(x).into()))];
    let left = Expr::Call { function: "stdistance".into(), version: 1, args, ty: Type::DOUBLE }.into();
    let filter = Expr::Compare { op: CompareOp::Lt, left, right: Expr::Literal(Scalar::Double(0.5)).into() };
    IndexPredicate::of(&filter, Constants { registry: &Registry::empty(), params: &[] }).unwrap().query
}

#[test]
fn an_index_of_many_parts_finds_the_rows_of_all() {
    let rng = &mut Rng::new(3);
    let numbers: Vec<i64> = (0..1500).map(|_| rng.below(50) as i64).collect();
    let expected: Vec<u32> = (0..1500).filter(|row| numbers[*row as usize] == 7).collect();
    let check = |found: Matches| {
        assert_eq!(found.certain, found.possible);
        assert_eq!(found.certain.iter().collect::<Vec<_>>(), expected);
    };
    let documents: ArrayRef =
        Arc::new(StringArray::from_iter_values(numbers.iter().map(|n| format!(r#"{{"n": {n}}}"#))));
    let points = BinaryArray::from_iter_values(numbers.iter().map(|n| point(*n)));
    let vectors = numbers.iter().map(|n| Some([Some(*n as f32), Some(rng.below(1000) as f32 / 2000.0)]));
    let vectors = ListArray::from_iter_primitive::<Float32Type, _, _>(vectors);
    let metric = Metric::Euclidean;
    let graph = VectorOptions { dimension: 2, metric, connections: 16, ef_construction: 100, ef_search: 400 };
    let nearest = NearestQuery { vector: vec![7.0, 0.0], count: expected.len(), metric };
    let cases: [(IndexKind, ArrayRef, IndexQuery); 4] = [
        (IndexKind::Json(Default::default()), documents.clone(), IndexQuery::Json(JsonFilter::parse("n = 7").unwrap())),
        (IndexKind::Text(Default::default()), documents, IndexQuery::Text(TextQuery::parse("\"n 7\"", "").unwrap())),
        (IndexKind::H3 { resolution: 5 }, Arc::new(points), near(7)),
        (IndexKind::Vector(graph), Arc::new(vectors), IndexQuery::Nearest(nearest)),
    ];
    for (kind, values, query) in cases {
        check(index(kind, values, rng).search(&query, &|_| true).unwrap());
    }
    let times = index(IndexKind::Timestamp { granularity: "MILLISECOND" }, Arc::new(Int64Array::from(numbers)), rng);
    check(times.search_time(&(7..=7), 100).unwrap().unwrap());
    assert!(times.search_time(&(7..=40), 100).unwrap().is_none());
}

#[test]
fn a_build_that_is_cancelled_or_refused_memory_leaves_nothing() {
    static POOL: MemoryPool = MemoryPool::new(16 << 20, || 0);
    let (segments, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (path, folder) = (segments.path().join("t.seg"), folder.path());
    Table::random(31, 3000).write(0..3000, 512, "t", &path);
    let key = SegmentKey { table_incarnation: 1, ordinal: 0, generation: 1 };
    let segment = SegmentHandle::open(&path, key, Residency::Resident, &shards(1, Executor::Threads)).unwrap();
    let spec = SideIndexSpec { column: "t".into(), kind: IndexKind::Text(Default::default()) };
    let build = |cancelled: bool| SideIndex::build(folder, &segment, &spec, &POOL, &|| cancelled);

    let others = POOL.try_reserve(Purpose::IndexBuilds, POOL.share(Purpose::IndexBuilds)).unwrap();
    assert_eq!(build(false).unwrap_err().kind(), ErrorKind::OutOfMemory);
    drop(others);
    assert!(build(true).is_err());
    assert_eq!(std::fs::read_dir(folder).unwrap().count(), 0);

    build(false).unwrap();
    assert_eq!(POOL.reserved(Purpose::IndexBuilds), 0);
    assert!(SideIndex::open(folder, &segment, &spec).unwrap().is_intact());
}
