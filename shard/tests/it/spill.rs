//! Groups that do not fit a query's memory: the answer is the same, and nothing stays behind.

use crate::model::answered;
use crate::plans::{Plans, aggregate};
use crate::shards;
use crate::table::{Column, Rng, Table, string};
use segfmt::{Codec, EncodingHint};
use shard::memory::Budget;
use shard::{
    Error, Executor, LeafAnswer, LeafRequest, Residency, SegmentHandle, SegmentKey, SpillSpace, TableSnapshot,
};
use shard_plan::spill::read_batch;
use shard_plan::{AggregateCall, Expr, LeafPlan, Output, Scalar, Type};
use std::sync::Arc;
use std::time::{Duration, Instant};

const GROUPS: usize = 120_000;
const MEMORY: u64 = 10 << 20;

/// Every group in two rows far apart, by a raw number, and by a dictionary's string.
fn table() -> Table {
    let rows = GROUPS * 2;
    let column = |name, ty, encoding, default, value: &dyn Fn(usize) -> Scalar| Column {
        name,
        ty,
        encoding,
        default,
        values: (0..rows).map(value).collect(),
    };
    let raw = EncodingHint::Raw { codec: Codec::Lz4 };
    let group = |row: usize| (row * 7919 % GROUPS) as i64;
    let columns = vec![
        column("k", Type::LONG, raw, Scalar::Long(0), &|row| Scalar::Long(group(row) * 1_000_003)),
        column("s", Type::STRING, EncodingHint::Dictionary, string(""), &|row| string(&format!("g{:06}", group(row)))),
        column("v", Type::INT, raw, Scalar::Int(0), &|row| Scalar::Int((row % 1000) as i32)),
    ];
    Table { rows, columns }
}

fn plan(table: &Table, key: &str) -> LeafPlan {
    let plans = Plans { table, rng: Rng::new(1), params: vec![] };
    let value = || vec![plans.column("v")];
    let registry = crate::registry();
    let params = vec![Scalar::Double(50.0)];
    let double = Expr::Cast { expr: plans.column("v").into(), to: Type::DOUBLE, lenient: false };
    let percentile = registry.aggregate("percentile").unwrap();
    let percentile = AggregateCall {
        function: "percentile".to_owned(),
        version: percentile.state_version(),
        ty: percentile.resolve(&[Type::DOUBLE], &params).unwrap().result,
        args: vec![double],
        params,
        filter: None,
    };
    let aggregates = vec![
        aggregate("sum", value(), None),
        aggregate("avg", value(), None),
        aggregate("distinctcount", value(), None),
        percentile,
    ];
    LeafPlan {
        table: "t".into(),
        columns: table.references(true),
        filter: None,
        output: Output::Groups { keys: vec![plans.column(key)], aggregates, limit: None },
        options: Default::default(),
        made: Default::default(),
    }
}

fn snapshot(table: &Table, shards: &shard::Shards, dir: &std::path::Path) -> Arc<TableSnapshot> {
    let half = table.rows / 2;
    let handle = |n: usize| {
        let path = dir.join(format!("{n}.seg"));
        table.write(n * half..(n + 1) * half, 16_384, &format!("t_{n}"), &path);
        let key = SegmentKey { table_incarnation: 1, ordinal: n as u32, generation: 1 };
        SegmentHandle::open(&path, key, Residency::Resident, shards).unwrap()
    };
    TableSnapshot::new(vec![handle(0), handle(1)])
}

fn request(plan: &LeafPlan, snapshot: &Arc<TableSnapshot>) -> LeafRequest {
    LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), snapshot.clone())
}

/// Waits until no query holds disk space: the last worker may still be on its way out.
fn all_gone(space: &SpillSpace, folder: &std::path::Path) {
    let until = Instant::now() + Duration::from_secs(30);
    while space.used() > 0 {
        assert!(Instant::now() < until, "{} bytes are still held", space.used());
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(std::fs::read_dir(folder).unwrap().count(), 0);
}

#[test]
fn groups_that_do_not_fit_the_memory_are_answered_all_the_same() {
    let table = table();
    for (count, executor) in [(1, Executor::Threads), (3, Executor::Threads), (3, Executor::Auto)] {
        let (dir, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let shards = shards(count, executor);
        let snapshot = snapshot(&table, &shards, dir.path());
        let space = SpillSpace::new(disk.path().to_owned(), 1 << 30);
        for key in ["k", "s"] {
            let plan = plan(&table, key);
            let whole = shards.run_blocking(request(&plan, &snapshot)).unwrap();
            assert!(whole.spilled.is_empty());
            let mut small = request(&plan, &snapshot);
            let budget = Budget::with_disk(MEMORY, &space);
            (small.budget, small.profile) = (budget.clone(), true);
            let answer = shards.run_blocking(small).unwrap();
            assert!(budget.most() <= MEMORY + (1 << 20), "{} bytes at once", budget.most());
            // One worker's peak does not depend on timing. It must leave room for others that spill at the same moment.
            assert!(count > 1 || budget.most() <= MEMORY * 2 / 3, "{} bytes in one worker", budget.most());
            let line = answer.stats.profile.iter().find(|o| o.name == "spill").expect("a line about the disk");
            assert!(line.bytes > 0 && space.used() >= line.bytes);
            let file = budget.spill().unwrap();
            let back = answer.spilled.iter().map(|batch| read_batch(file, *batch).unwrap());
            let batches: Vec<_> = answer.batches.iter().cloned().chain(back).collect();
            assert_eq!(batches.iter().map(|b| b.num_rows()).sum::<usize>(), GROUPS, "a group came twice");
            let answer = LeafAnswer { batches, ..LeafAnswer::default() };
            let (found, expected) = (answered(&plan, &answer), answered(&plan, &whole));
            assert!(found == expected, "{key} on {shards:?}");
            drop(budget);
            all_gone(&space, disk.path());
        }
    }
}

#[test]
fn a_full_disk_and_a_cancelled_query_leave_nothing_behind() {
    let table = table();
    let (dir, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for executor in [Executor::Threads, Executor::Auto] {
        let shards = shards(2, executor);
        let once = snapshot(&table, &shards, dir.path());
        let plan = plan(&table, "k");

        let little = SpillSpace::new(disk.path().to_owned(), 4 << 20);
        let mut full = request(&plan, &once);
        full.budget = Budget::with_disk(MEMORY, &little);
        let error = shards.run_blocking(full).unwrap_err();
        assert!(matches!(&error, Error::Plan(shard_plan::Error::Memory(_))), "{error:?}");
        let error = error.to_string();
        for part in [&MEMORY.to_string(), "--query-memory-mib", &(4 << 20).to_string(), "--spill-mib"] {
            assert!(error.contains(part), "{error}");
        }
        all_gone(&little, disk.path());

        let space = SpillSpace::new(disk.path().to_owned(), 1 << 40);
        let long = TableSnapshot::new(once.segments.iter().cycle().take(400).cloned().collect());
        let mut cancelled = request(&plan, &long);
        cancelled.budget = Budget::with_disk(MEMORY, &space);
        let token = cancelled.cancel.clone();
        let running = std::thread::spawn({
            let shards = shards.clone();
            move || shards.run_blocking(cancelled).map(drop)
        });
        while space.used() == 0 {
            assert!(!running.is_finished(), "{:?}", running.join());
            std::thread::sleep(Duration::from_millis(1));
        }
        token.cancel();
        assert!(matches!(running.join().unwrap(), Err(Error::Cancelled)));
        all_gone(&space, disk.path());
        assert_eq!(answered(&plan, &shards.run_blocking(request(&plan, &once)).unwrap()).len(), GROUPS);
    }
}
