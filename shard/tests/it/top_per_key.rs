//! A top-N per key may drop only rows that have N rows of their key before them.

use crate::consuming::{batch, key, run, seeds, specs};
use crate::model::{answered, expected};
use crate::plans::Plans;
use crate::shards;
use crate::table::{Rng, Table};
use shard::{ConsumingSegment, Executor, Residency, SegmentHandle, Shards, TableSnapshot};
use shard_plan::top_per_key::TopPerKey;
use shard_plan::{LeafPlan, Output, Scalar, SortKey, wire};
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

/// With and without dictionaries and nulls.
const COLUMNS: [&str; 10] = ["i", "run", "step", "l", "ts", "d", "b", "s", "u", "t"];

fn snapshot(table: &Table, dir: &Path, shards: &Shards) -> Arc<TableSnapshot> {
    let third = table.rows / 3;
    let open = |(n, residency): (usize, Residency)| {
        let path = dir.join(n.to_string());
        table.write(n * third..(n + 1) * third, 512, &format!("s{n}"), &path);
        SegmentHandle::open(&path, key(n), residency, shards).unwrap()
    };
    let sealed = [Residency::Resident, Residency::Streamed].into_iter().enumerate().map(open).collect();
    let mut consuming = ConsumingSegment::new("consuming", key(2), 0, specs(table), shards);
    consuming.append(&batch(table).slice(2 * third, table.rows - 2 * third)).unwrap();
    TableSnapshot::new(sealed).extended(consuming.snapshot().handles(None))
}

/// Checks the rows of `columns`, whose last is the sort column. Returns how many were dropped.
fn check(table: &Table, columns: &[&str], top: &TopPerKey, run: impl Fn(&LeafPlan) -> Vec<String>) -> usize {
    let plans = Plans { table, rng: Rng::new(0), params: vec![] };
    let plan = |order: Vec<SortKey>| LeafPlan {
        table: "t".into(),
        columns: table.references(top.n != 2),
        filter: None,
        output: Output::Rows { exprs: columns.iter().map(|name| plans.column(name)).collect(), order, limit: None },
        options: Default::default(),
        made: Default::default(),
    };
    let hinted = wire::decode_leaf(&wire::encode_leaf(&plan(vec![]).with_top_per_key(top.clone()))).unwrap();
    assert_eq!(hinted.top_per_key(), Some(top));
    let mut found: HashMap<String, usize> = HashMap::new();
    run(&hinted).into_iter().for_each(|row| *found.entry(row).or_default() += 1);

    let (sorted, mut dropped) = (expected(table, &plan(vec![top.order]), &[]), 0);
    let mut keys: HashMap<&str, (&str, usize, usize)> = HashMap::new();
    for row in &sorted {
        let (key, value) = row.rsplit_once(" | ").unwrap_or(("", row));
        let (last, rank, rows) = keys.entry(key).or_default();
        *rows += 1;
        if std::mem::replace(last, value) != value {
            *rank = if top.is_dense { *rank + 1 } else { *rows };
        }
        match found.get_mut(row).filter(|count| **count > 0) {
            Some(count) => *count -= 1,
            None if *rank > top.n => dropped += 1,
            None => panic!("{row} of {columns:?} has rank {rank} and is missing: {top:?}"),
        }
    }
    assert!(found.values().all(|count| *count == 0), "{columns:?} has extra rows");
    dropped
}

#[test]
fn the_first_rows_of_every_key_stay() {
    for seed in seeds(4) {
        let (table, dir, mut rng) = (Table::random(seed, 6000), tempfile::tempdir().unwrap(), Rng::new(seed));
        let shards = shards(2, Executor::Threads);
        let (snapshot, mut dropped) = (snapshot(&table, dir.path(), &shards), 0);
        for name in COLUMNS {
            let mut columns: Vec<&str> = (0..rng.below(3)).map(|_| *rng.pick(&COLUMNS)).collect();
            let index = columns.len() as u32;
            columns.push(name);
            let order = SortKey { index, descending: rng.chance(50), nulls_first: rng.chance(50) };
            let top = TopPerKey::new((0..index).collect(), order, *rng.pick(&[1, 2, 5]), rng.chance(30)).unwrap();
            dropped += check(&table, &columns, &top, |plan| answered(plan, &run(&shards, plan, &[], &snapshot)));
        }
        assert!(dropped > table.rows, "seed {seed}: only {dropped} rows were dropped");
    }
}

#[test]
fn many_integer_keys_stay_apart() {
    let (mut table, dir, mut rng) = (Table::random(1, 36_000), tempfile::tempdir().unwrap(), Rng::new(1));
    let column = table.column("l");
    for value in &mut table.columns[column].values {
        *value = Scalar::Long(rng.below(4000) as i64 + rng.pick(&[i64::MIN, -2000, 1 << 19, i64::MAX - 4000]));
    }
    let shards = shards(1, Executor::Threads);
    let snapshot = snapshot(&table, dir.path(), &shards);
    let top = TopPerKey::new(vec![0], SortKey { index: 1, descending: false, nulls_first: false }, 1, false).unwrap();
    assert!(check(&table, &["l", "ts"], &top, |plan| answered(plan, &run(&shards, plan, &[], &snapshot))) > 1000);
}
