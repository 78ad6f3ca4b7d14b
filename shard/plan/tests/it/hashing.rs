//! Packed group keys, top-k thresholds and shared subexpressions against simple models.

use crate::columns::{TYPES, column, registry};
use arrow_array::{Array, ArrayRef, BinaryArray, Int32Array, Int64Array, UInt32Array};
use arrow_buffer::NullBuffer;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use shard_plan::eval::{SharedExprs, SharedValues};
use shard_plan::group::GroupTable;
use shard_plan::sort::{RowOrder, SortOptions, take};
use shard_plan::threshold::rows_not_after;
use shard_plan::{BoundExpr, CompareOp, Error, Expr, Scalar, SortKey, Type};
use std::collections::HashMap;
use std::sync::Arc;

/// Values that differ in one bit, or only in their length. Null rows keep a value, which must not count.
fn edge_column(kind: usize, cells: &[Option<i64>]) -> ArrayRef {
    let nulls = Some(cells.iter().map(Option::is_some).collect::<NullBuffer>());
    let values = cells.iter().enumerate().map(|(row, cell)| cell.map_or(row, |value| value.unsigned_abs() as usize));
    match kind.checked_sub(TYPES.len()) {
        None => column(TYPES[kind], cells),
        Some(0) => Arc::new(Int32Array::new(values.map(|v| [0, -1, i32::MIN, i32::MAX][v % 4]).collect(), nulls)),
        Some(1) => Arc::new(Int64Array::new(values.map(|v| [0, -1, i64::MIN, 1 << 32][v % 4]).collect(), nulls)),
        Some(fill) => {
            let strings = BinaryArray::from_iter_values(values.map(|v| vec![[0, 0xff][fill % 2]; v * 3 % 11]));
            Arc::new(BinaryArray::new(strings.offsets().clone(), strings.values().clone(), nulls))
        }
    }
}

fn table(kinds: &[usize], rows: &[Vec<Option<i64>>]) -> Vec<ArrayRef> {
    let cells = |at: usize| rows.iter().map(|row| row[at]).collect::<Vec<_>>();
    kinds.iter().enumerate().map(|(at, kind)| edge_column(*kind, &cells(at))).collect()
}

fn rows() -> impl Strategy<Value = Vec<Vec<Option<i64>>>> {
    let row = prop::collection::vec(prop::option::weighted(0.9, -6i64..6), 9);
    (prop::collection::vec(row, 1..60), prop::collection::vec(any::<prop::sample::Index>(), 1..300))
        .prop_map(|(distinct, picks)| picks.iter().map(|pick| pick.get(&distinct).clone()).collect())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(38), ..ProptestConfig::default() })]

    #[test]
    fn packed_keys_group_like_encoded_rows(
        kinds in prop::collection::vec(0..TYPES.len() + 4, 1..10),
        rows in rows(),
        vector in 1usize..200,
    ) {
        let keys = table(&kinds, &rows);
        let types: Vec<_> = keys.iter().map(|key| key.data_type().clone()).collect();
        let order = RowOrder::new(&types.iter().map(|ty| (ty.clone(), SortOptions::default())).collect::<Vec<_>>());
        let order = order.unwrap();
        let (mut table, mut found, mut ids) = (GroupTable::new(&types).unwrap(), Vec::new(), Vec::new());
        for start in (0..rows.len()).step_by(vector) {
            let len = vector.min(rows.len() - start);
            table.assign(&keys.iter().map(|key| key.slice(start, len)).collect::<Vec<_>>(), len, &mut ids).unwrap();
            found.extend_from_slice(&ids);
        }
        let (encoded, unpacked) = (order.rows(&keys).unwrap(), order.rows(&table.keys().unwrap()).unwrap());
        let mut model = HashMap::new();
        for (row, id) in encoded.iter().zip(found) {
            let next = model.len() as u32;
            prop_assert_eq!(id, *model.entry(row).or_insert(next));
            prop_assert_eq!(unpacked.row(id as usize), row);
        }
        prop_assert_eq!(table.len(), model.len());
    }

    #[test]
    fn a_threshold_keeps_the_rows_up_to_it(
        keys in prop::collection::vec((0..TYPES.len() + 4, any::<bool>(), any::<bool>()), 1..4),
        rows in rows(),
        without_nulls: bool,
        last in any::<prop::sample::Index>(),
    ) {
        let fill = |row: &Vec<Option<i64>>| row.iter().map(|cell| cell.or(without_nulls.then_some(0))).collect();
        let rows: Vec<Vec<_>> = rows.iter().map(fill).collect();
        let columns = table(&keys.iter().map(|key| key.0).collect::<Vec<_>>(), &rows);
        let key = |(&(_, descending, nulls_first), index)| SortKey { index, descending, nulls_first };
        let order: Vec<SortKey> = keys.iter().zip(0..).map(key).collect();
        let fields: Vec<_> = columns.iter().zip(&order).map(|(c, key)| (c.data_type().clone(), (*key).into())).collect();
        let (encoded, last) = (RowOrder::new(&fields).unwrap().rows(&columns).unwrap(), last.index(rows.len()));
        let threshold: Vec<_> = columns.iter().map(|column| column.slice(last, 1)).collect();
        let found = rows_not_after(rows.len(), &order, &threshold, |at, rows| {
            Ok::<_, Error>(take(&columns[at..=at], &UInt32Array::from(rows.to_vec()))?.remove(0))
        });
        let expected = (0..rows.len() as u32).filter(|row| encoded.row(*row as usize) <= encoded.row(last));
        prop_assert_eq!(found.unwrap(), expected.collect::<Vec<_>>());
    }
}

#[test]
fn a_shared_subexpression_is_evaluated_once_and_only_for_rows_that_reach_it() {
    let (x, long) = (Expr::Column { index: 0, ty: Type::LONG }, |value| Expr::Literal(Scalar::Long(value)));
    let call = |function: &str, args| Expr::Call { function: function.into(), version: 1, args, ty: Type::LONG };
    let double = call("times", vec![x.clone(), long(2)]);
    let guarded = |otherwise| Expr::Case {
        branches: vec![(
            Expr::Compare { op: CompareOp::NotEq, left: x.clone().into(), right: long(0).into() },
            call("intdiv", vec![long(12), double.clone()]),
        )],
        otherwise: Some(long(otherwise).into()),
        ty: Type::LONG,
    };
    let exprs = [double.clone(), guarded(-1), guarded(-2), double.clone()];
    let (shared, mut registry) = (SharedExprs::find(&exprs).unwrap(), registry());
    shard_plan::scalar_functions::register_all(&mut registry);
    let bound = exprs.each_ref().map(|expr| BoundExpr::bind_shared(expr, &registry, &[], &[], &shared).unwrap());
    let longs = |values: [i64; 3]| Arc::new(Int64Array::from(values.to_vec())) as ArrayRef;
    let mut values = SharedValues::default();
    for (input, expected) in [
        ([1, 0, 3], [[2, 0, 6], [6, -1, 2], [6, -2, 2], [2, 0, 6]]),
        ([2, 6, 0], [[4, 12, 0], [3, 1, -1], [3, 1, -2], [4, 12, 0]]),
    ] {
        values.clear();
        let found = bound.each_ref().map(|expr| expr.eval_shared(&[longs(input)], 3, &values).unwrap());
        assert_eq!(found, expected.map(longs));
        assert!(Arc::ptr_eq(&found[0], &found[3]));
    }
}
