//! Joins two small inputs into one batch. Setting up DataFusion's hash join would take longer than this does.

use crate::error::external;
use crate::execution::join::input::Input;
use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, UInt32Array};
use datafusion::arrow::compute::{concat_batches, take};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{JoinType, NullEquality, Result as DfResult};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::HashJoinExec;
use shard_plan::group::GroupTable;
use std::sync::Arc;

/// The most that each input and the result may have.
pub const ROWS_MAX: usize = 4096;
pub const BYTES_MAX: usize = 4 << 20;
/// The group of a key with a NULL, and the end of a chain of rows.
const NONE: u32 = u32::MAX;

pub fn supports(join: &HashJoinExec) -> bool {
    use DataType::{Boolean, Int32, Int64, Timestamp, Utf8};
    use JoinType::{Full, Inner, Left, LeftAnti, LeftSemi, Right, RightAnti, RightSemi};
    let schemas = [join.left().schema(), join.right().schema()];
    let type_of = |key: &Arc<dyn PhysicalExpr>, side: usize| {
        key.downcast_ref::<Column>().map(|column| schemas[side].field(column.index()).data_type())
    };
    matches!(join.join_type(), Inner | Left | Right | Full | LeftSemi | LeftAnti | RightSemi | RightAnti)
        && join.filter().is_none()
        && join.fetch().is_none()
        && join.null_equality() == NullEquality::NullEqualsNothing
        && join.on().iter().all(|(left, right)| {
            let ty = type_of(left, 0);
            ty == type_of(right, 1) && matches!(ty, Some(Boolean | Int32 | Int64 | Timestamp(_, None) | Utf8))
        })
}

/// `None` if the inputs or the result are too large. The join must be one that this module [`supports`].
pub fn join(join: &HashJoinExec, inputs: &[Input; 2]) -> DfResult<Option<RecordBatch>> {
    if inputs.iter().any(|input| !input.has_ended() || input.rows() > ROWS_MAX) {
        return Ok(None);
    }
    let whole = |input: &Input| match input.batches().collect::<Vec<_>>()[..] {
        [only] => Ok(only.clone()),
        ref several => concat_batches(&input.schema, several.iter().copied()),
    };
    let sides = [whole(&inputs[0])?, whole(&inputs[1])?];
    let keys = |side: usize| {
        let keys = join.on().iter().map(|(left, right)| [left, right][side].evaluate(&sides[side]));
        keys.map(|key| key?.into_array(sides[side].num_rows())).collect::<DfResult<Vec<_>>>()
    };
    let keys = [keys(0)?, keys(1)?];
    let types: Vec<_> = keys[0].iter().map(|key| key.data_type().clone()).collect();
    let (mut table, mut groups) = (GroupTable::new(&types).map_err(external)?, [Vec::new(), Vec::new()]);
    for ((keys, groups), side) in keys.iter().zip(&mut groups).zip(&sides) {
        table.assign(keys, side.num_rows(), groups).map_err(external)?;
        for nulls in keys.iter().filter_map(|key| key.nulls()) {
            nulls.iter().zip(&mut *groups).filter(|(is_valid, _)| !is_valid).for_each(|(_, group)| *group = NONE);
        }
    }
    let Some(rows) = pair(*join.join_type(), &groups, table.len(), inputs.each_ref().map(Input::bytes)) else {
        return Ok(None);
    };
    let rows = rows.map(|rows| rows.map(UInt32Array::from));
    let count = rows.iter().flatten().next().map(Array::len);
    let all = sides.iter().zip(&rows).filter_map(|(side, rows)| Some((side, rows.as_ref()?)));
    let all: Vec<_> = all.flat_map(|(side, rows)| side.columns().iter().map(move |column| (column, rows))).collect();
    let column = |at: usize| take(all[at].0, all[at].1, None);
    let columns: Result<Vec<ArrayRef>, _> = match &join.projection {
        Some(kept) => kept.iter().copied().map(column).collect(),
        None => (0..all.len()).map(column).collect(),
    };
    let options = RecordBatchOptions::new().with_row_count(count);
    Ok(Some(RecordBatch::try_new_with_options(join.schema(), columns?, &options)?))
}

/// For each side that has columns in the result, its row in each row of the result.
type Rows = [Option<Vec<Option<u32>>>; 2];

fn pair(kind: JoinType, groups: &[Vec<u32>; 2], keys: usize, bytes: [usize; 2]) -> Option<Rows> {
    use JoinType::{Full, Left, LeftAnti, LeftSemi, Right, RightAnti, RightSemi};
    let mut counts = vec![[0_usize; 2]; keys];
    for (side, groups) in groups.iter().enumerate() {
        groups.iter().filter(|group| **group != NONE).for_each(|group| counts[*group as usize][side] += 1);
    }
    let rows_of = |side: usize, has_partner: bool| -> Vec<Option<u32>> {
        let is_wanted = |group: u32| counts.get(group as usize).is_some_and(|rows| rows[1 - side] > 0) == has_partner;
        (0..).zip(&groups[side]).filter(|(_, group)| is_wanted(**group)).map(|(row, _)| Some(row)).collect()
    };
    match kind {
        LeftSemi | LeftAnti => return Some([Some(rows_of(0, kind == LeftSemi)), None]),
        RightSemi | RightAnti => return Some([None, Some(rows_of(1, kind == RightSemi))]),
        _ => {}
    }
    // A row is repeated once for each of its partners, and one row may have nearly all of its side's bytes.
    let repeats = |side: usize| counts.iter().map(|rows| rows[1 - side]).max().unwrap_or(0);
    let matches: usize = counts.iter().map(|[left, right]| left * right).sum();
    if matches > ROWS_MAX || bytes[0] * repeats(0) + bytes[1] * repeats(1) > BYTES_MAX {
        return None;
    }
    let (mut first, mut next) = (vec![NONE; keys], vec![NONE; groups[1].len()]);
    for (row, group) in groups[1].iter().enumerate().rev().filter(|(_, group)| **group != NONE) {
        next[row] = std::mem::replace(&mut first[*group as usize], row as u32);
    }
    let mut rows = [Vec::with_capacity(matches), Vec::with_capacity(matches)];
    for (row, group) in (0..).zip(&groups[0]) {
        let mut partner = first.get(*group as usize).copied().unwrap_or(NONE);
        while partner != NONE {
            rows[0].push(Some(row));
            rows[1].push(Some(partner));
            partner = next[partner as usize];
        }
    }
    for (side, keeps_all) in [matches!(kind, Left | Full), matches!(kind, Right | Full)].into_iter().enumerate() {
        if keeps_all {
            rows[side].extend(rows_of(side, false));
            let len = rows[side].len();
            rows[1 - side].resize(len, None);
        }
    }
    Some(rows.map(Some))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_full_join_equals_nested_loops(
            groups in [(); 2].map(|()| prop::collection::vec(prop_oneof![4 => 0..6_u32, 1 => Just(NONE)], 0..20)),
        ) {
            let is_match = |left: usize, right: usize| groups[0][left] == groups[1][right] && groups[0][left] != NONE;
            let [lefts, rights] = [0, 1].map(|side| 0..groups[side].len());
            let mut expected = Vec::new();
            for left in lefts.clone() {
                let partners: Vec<_> = rights.clone().filter(|right| is_match(left, *right)).collect();
                expected.extend(partners.iter().map(|right| (Some(left as u32), Some(*right as u32))));
                expected.extend(partners.is_empty().then_some((Some(left as u32), None)));
            }
            let alone = rights.filter(|right| !lefts.clone().any(|left| is_match(left, *right)));
            expected.extend(alone.map(|right| (None, Some(right as u32))));
            let [left, right] = pair(JoinType::Full, &groups, 6, [0; 2]).unwrap().map(Option::unwrap);
            let mut found: Vec<_> = left.into_iter().zip(right).collect();
            found.sort_unstable();
            expected.sort_unstable();
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn a_wide_row_with_many_partners_is_left_to_the_hash_join() {
        assert!(pair(JoinType::Inner, &[vec![0], vec![0; 100]], 1, [1 << 20, 800]).is_none());
    }
}
