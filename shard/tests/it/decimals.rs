//! Scans of decimals give the model's answer in every encoding, whether or not the values fit 64 bits.

use crate::model::{answered, expected};
use crate::plans::{aggregate, call};
use crate::shards;
use crate::table::{Column, Rng, Table};
use segfmt::decimal::Scaled;
use segfmt::{Codec, DataType, EncodingHint};
use shard::{Executor, LeafRequest, Residency, SegmentHandle, SegmentKey, TableSnapshot};
use shard_plan::{CompareOp, Expr, LeafPlan, Output, Scalar, SortKey, Type};
use std::sync::Arc;

/// The second segment starts at an odd row, so it is written without scaled integers.
const CUTS: [usize; 4] = [0, 2501, 3100, 5000];
const DECIMALS: usize = 3;

fn decimal(unscaled: impl Into<i128>, scale: i32) -> Scalar {
    Scalar::BigDecimal(Scaled::new(unscaled, scale).to_bytes().into())
}

/// Three decimal columns, an integer column and two keys.
fn table(rng: &mut Rng) -> Table {
    let raw = EncodingHint::Raw { codec: Codec::Lz4 };
    let (rows, mut columns) = (CUTS[3], Vec::new());
    for name in ["a", "b", "c"] {
        let (bits, scale) = (*rng.pick(&[1, 4, 12, 24, 31, 40, 56, 64]), rng.below(4) as i32);
        let (nulls, outliers) = (*rng.pick(&[0, 0, 20]), rng.chance(20));
        let encoding = *rng.pick(&[raw, raw, EncodingHint::Auto, EncodingHint::Dictionary]);
        let mut value = || match rng.next() as i64 >> (64 - bits) {
            _ if rng.chance(nulls) => Scalar::Null(Type::BIG_DECIMAL),
            digits if outliers && rng.below(2000) == 0 => decimal(digits, *rng.pick(&[-45, 9, 45])),
            digits => decimal(digits, scale),
        };
        let values = (0..rows).map(|_| value()).collect();
        columns.push(Column { name, ty: Type::BIG_DECIMAL, encoding, default: decimal(0, 0), values });
    }
    for (name, distinct, nulls, encoding) in
        [("n", 50, 5, raw), ("few", 3, 0, EncodingHint::Dictionary), ("many", 300, 0, EncodingHint::Dictionary)]
    {
        let mut value =
            || if rng.chance(nulls) { Scalar::Null(Type::INT) } else { Scalar::Int(rng.below(distinct) as i32) };
        let values = (0..rows).map(|_| value()).collect();
        columns.push(Column { name, ty: Type::INT, encoding, default: Scalar::Int(i32::MIN), values });
    }
    Table { rows, columns }
}

fn column(table: &Table, index: usize) -> Expr {
    Expr::Column { index: index as u32, ty: table.columns[index].ty }
}

fn constant(table: &Table, rng: &mut Rng, index: usize) -> Scalar {
    match rng.below(8) {
        0 => decimal(rng.below(2001) as i64 - 1000, *rng.pick(&[-50, 0, 5, 50])),
        1 => decimal(*rng.pick(&[0, i64::MIN, i64::MAX]), rng.below(4) as i32),
        _ => rng.pick(&table.columns[index].values).clone(),
    }
}

fn integer(table: &Table, rng: &mut Rng) -> Expr {
    let scaled = call("times", vec![column(table, DECIMALS + 2), Expr::Literal(Scalar::Int(rng.below(9) as i32))]);
    let sum = call("plus", vec![column(table, DECIMALS), scaled.clone()]);
    rng.pick(&[column(table, DECIMALS), scaled, sum]).clone()
}

fn arithmetic(table: &Table, rng: &mut Rng, depth: usize) -> Expr {
    match rng.below(if depth == 0 { 6 } else { 12 }) {
        0 => Expr::Literal(decimal(rng.below(30), rng.below(3) as i32)),
        1 => Expr::Cast { expr: integer(table, rng).into(), to: Type::BIG_DECIMAL, lenient: false },
        2..=5 => column(table, rng.below(DECIMALS as u64) as usize),
        6 => call("negate", vec![arithmetic(table, rng, depth - 1)]),
        _ => {
            let function = *rng.pick(&["plus", "minus", "times"]);
            call(function, vec![arithmetic(table, rng, depth - 1), arithmetic(table, rng, depth - 1)])
        }
    }
}

fn condition(table: &Table, rng: &mut Rng) -> Expr {
    use CompareOp::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    let (op, index) = (*rng.pick(&[Eq, NotEq, Lt, LtEq, Gt, GtEq]), rng.below(DECIMALS as u64) as usize);
    let compare = |left: Expr, right: Expr| Expr::Compare { op, left: left.into(), right: right.into() };
    match rng.below(6) {
        0 => Expr::Not(condition(table, rng).into()),
        1 => {
            let list = (0..=rng.below(3)).map(|_| constant(table, rng, index)).collect();
            let list = Expr::Literal(Scalar::List(DataType::BigDecimal, list)).into();
            Expr::In { expr: column(table, index).into(), list, negated: rng.chance(50) }
        }
        2 | 3 => compare(arithmetic(table, rng, 1), arithmetic(table, rng, 1)),
        _ => compare(column(table, index), Expr::Literal(constant(table, rng, index))),
    }
}

fn top_rows(table: &Table, rng: &mut Rng) -> Output {
    let key = if rng.chance(30) { integer(table, rng) } else { arithmetic(table, rng, 2) };
    let order = vec![SortKey { index: 0, descending: rng.chance(50), nulls_first: rng.chance(50) }];
    Output::Rows { exprs: vec![key], order, limit: Some(*rng.pick(&[1, 7, 400])) }
}

fn groups(table: &Table, rng: &mut Rng) -> Output {
    let aggregates = ["sum", "sum", "avg", "min", "max"].map(|function| {
        let value = arithmetic(table, rng, 2);
        match rng.below(5) {
            0 => aggregate(function, vec![value], Some(condition(table, rng))),
            1 => {
                let otherwise = rng.chance(80).then(|| Expr::Literal(decimal(rng.below(4) / 3, 0)).into());
                let branches = vec![(condition(table, rng), value)];
                aggregate(function, vec![Expr::Case { branches, otherwise, ty: Type::BIG_DECIMAL }], None)
            }
            _ => aggregate(function, vec![value], None),
        }
    });
    let keys = rng.pick(&[None, Some(0), Some(4), Some(5)]).iter().map(|index| column(table, *index)).collect();
    Output::Groups { keys, aggregates: aggregates.into(), limit: None }
}

fn plan(table: &Table, rng: &mut Rng, output: Output) -> LeafPlan {
    LeafPlan {
        table: "t".into(),
        columns: table.references(rng.chance(70)),
        filter: rng.chance(70).then(|| condition(table, rng)),
        output,
        options: Default::default(),
        made: Default::default(),
    }
}

#[test]
fn filters_aggregates_and_top_rows_equal_the_model() {
    let shards = shards(2, Executor::Threads);
    for seed in 0..12 {
        let (mut rng, dir) = (Rng::new(seed), tempfile::tempdir().unwrap());
        let table = table(&mut rng);
        let residency = if seed % 3 == 0 { Residency::Streamed } else { Residency::Resident };
        let segments = CUTS.windows(2).zip(0..).map(|(cut, ordinal)| {
            let path = dir.path().join(format!("{ordinal}.seg"));
            table.write(cut[0]..cut[1], 2048, &format!("t_{ordinal}"), &path);
            let key = SegmentKey { table_incarnation: 1, ordinal, generation: 1 };
            SegmentHandle::open(&path, key, residency, &shards).unwrap()
        });
        let snapshot = TableSnapshot::new(segments.collect());
        for query in 0..24 {
            let output = if query < 12 { groups(&table, &mut rng) } else { top_rows(&table, &mut rng) };
            let plan = plan(&table, &mut rng, output);
            let request = LeafRequest::new(Arc::new(plan.clone()), Arc::from([]), snapshot.clone());
            let found = answered(&plan, &shards.run_blocking(request).unwrap());
            let wanted = expected(&table, &plan, &[]);
            let difference = found.iter().zip(&wanted).find(|(a, b)| a != b);
            assert!(found == wanted, "seed {seed}: {difference:?}\n{plan:?}");
        }
    }
}
