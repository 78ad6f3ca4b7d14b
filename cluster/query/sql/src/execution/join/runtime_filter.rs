//! Runtime filters: the keys of a join's first side become `key IN (...)` in the scans of the other side.
//!
//! Zone maps, indexes and packed comparisons then drop the rows without a partner before they are decoded. A filter follows its
//! column through the operators below the join, and into the columns that other joins equate with it.

use crate::error::external;
use crate::execution::barrier::BarrierExec;
use crate::execution::join::ChosenJoin;
use crate::execution::join::input::Input;
use crate::execution::leaf_table::{KeyFilter, LeafExec};
use crate::execution::leaves::LeafContext;
use crate::execution::window::{is_packed_sort, is_partitioned_by, is_peer_grouping};
use crate::optimizer::estimate::Estimate;
use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::datatypes::{Int32Type, Int64Type, TimestampMillisecondType};
use datafusion::common::{JoinType, NullEquality, Result as DfResult};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::union::UnionExec;
use shard_plan::eval::key_set::KeySet;
use shard_plan::eval::value::scalar_at;
use shard_plan::group::GroupTable;
use shard_plan::memory::{Reservation, column_bytes};
use shard_plan::{Scalar, Type};
use std::sync::Arc;

/// So few keys cost nothing to look up.
const FEW_KEYS: usize = 4096;
/// More keys must be at most this share of the column's values, and of the table's rows.
const VALUES_SHARE_MAX: f64 = 0.6;
const ROWS_SHARE_MAX: f64 = 0.35;
/// All filters of a scan fit in one request, in case it has to go to a server after all.
const KEYS_PER_SCAN_MAX: usize = 3 << 20;
/// Limits for keys that are not integers, which each segment compares with its dictionary.
const OTHER_KEYS_MAX: usize = 65_536;
const OTHER_BYTES_MAX: usize = 4 << 20;
/// Integers are made distinct in a bitmap if their range is at most this many times their number.
const BITMAP_SPAN_FACTOR: u64 = 256;
/// Operators that one filter is followed through.
const VISITS_MAX: usize = 1024;

/// Adds the filters to the other side, which has not started. Returns the most keys in one of them.
pub fn push_down(
    join: &HashJoinExec,
    from_left: bool,
    (first, estimate): (&Input, &Estimate),
    leaves: &LeafContext,
) -> DfResult<Option<usize>> {
    if join.null_equality() != NullEquality::NullEqualsNothing || !drops_unmatched(*join.join_type(), !from_left) {
        return Ok(None);
    }
    let (mut most, allows_nulls) = (None, has_plain_keys(join));
    for (left, right) in join.on() {
        let (key, probe_key, probe) = if from_left { (left, right, join.right()) } else { (right, left, join.left()) };
        let Some(column) = index_of(probe_key) else { continue };
        let mut scans = scans_of(probe, column, allows_nulls, leaves, &|_| true);
        let Some(&Scan { ty, keys_max, .. }) = scans.iter().max_by_key(|scan| scan.keys_max) else { continue };
        // All keys of a table are unlikely to rule out rows that refer to it, unless they are far fewer than expected there.
        let whole_table = index_of(key).map_or(usize::MAX, |at| (estimate.column(Some(at)).table_rows - 1.0) as usize);
        let keys_max = keys_max.min(whole_table.max(keys_max / 4).max(FEW_KEYS));
        let Some((keys, prepared, memory)) = distinct_keys(key, first, ty, keys_max, leaves)? else { continue };
        let accepts = |scan: &Scan<'_>| scan.ty == ty && keys.len() <= scan.keys_max;
        if !scans.iter().all(accepts) {
            scans = scans_of(probe, column, allows_nulls, leaves, &accepts);
        }
        for Scan { leaf, column, .. } in scans {
            leaf.add_filter(KeyFilter {
                column,
                keys: keys.clone(),
                _prepared: prepared.clone(),
                _memory: memory.clone(),
            });
            most = most.max(Some(keys.len()));
        }
    }
    Ok(most)
}

/// Whether the rows of one side that have no partner leave no trace in the result.
fn drops_unmatched(join: JoinType, of_left: bool) -> bool {
    match join {
        JoinType::Inner | JoinType::LeftSemi | JoinType::RightSemi => true,
        JoinType::Left | JoinType::LeftAnti | JoinType::LeftMark => !of_left,
        JoinType::Right | JoinType::RightAnti | JoinType::RightMark => of_left,
        JoinType::Full => false,
    }
}

/// The most keys with which a filter saves more than it costs.
fn useful_keys(leaf: &LeafExec, column: usize, leaves: &LeafContext) -> usize {
    let (plan, distinct) = (&leaf.query().leaf, leaf.estimate(leaves).column(Some(column)).distinct);
    let many = (distinct * VALUES_SHARE_MAX).min(leaves.table_rows(plan) as f64 * ROWS_SHARE_MAX) as usize;
    // The estimate of a column's values may be low, so a list that seems to hold them all is still tried if it is very short.
    let few = FEW_KEYS.min((distinct as usize).saturating_sub(1)).max(16);
    many.min(leaves.filter_keys_max(plan)).min(KEYS_PER_SCAN_MAX.saturating_sub(leaf.filter_keys())).max(few)
}

fn index_of(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    expr.downcast_ref::<Column>().map(Column::index)
}

/// A column of a scan that can be filtered.
struct Scan<'p> {
    leaf: &'p LeafExec,
    column: usize,
    ty: Type,
    keys_max: usize,
}

/// The accepted scans in which rows can be dropped for the value that `column` of the plan would have.
fn scans_of<'p>(
    plan: &'p Arc<dyn ExecutionPlan>,
    column: usize,
    allows_nulls: bool,
    leaves: &LeafContext,
    accepts: &dyn Fn(&Scan<'_>) -> bool,
) -> Vec<Scan<'p>> {
    let mut search = Search { leaves, accepts, scans: Vec::new(), visits: 0 };
    search.follow(plan, column, allows_nulls);
    search.scans
}

struct Search<'p, 'a> {
    leaves: &'a LeafContext,
    accepts: &'a dyn Fn(&Scan<'_>) -> bool,
    scans: Vec<Scan<'p>>,
    visits: usize,
}

impl<'p> Search<'p, '_> {
    /// Adds the scans below an operator. Returns whether the filter is complete there: no row with another key is left.
    ///
    /// A filter on the optional side of an outer join turns matched rows into rows with NULL in the column. The join that
    /// made the filter drops those, and `allows_nulls` says that nothing fails on them before.
    fn follow(&mut self, plan: &'p Arc<dyn ExecutionPlan>, column: usize, allows_nulls: bool) -> bool {
        self.visits += 1;
        if self.visits > VISITS_MAX {
            return false;
        }
        if let Some(leaf) = plan.downcast_ref::<LeafExec>() {
            return self.add(leaf, column);
        }
        let allows_nulls = allows_nulls && only_moves_values(plan);
        if let Some(join) = plan.downcast_ref::<ChosenJoin>().map(ChosenJoin::joined) {
            return self.follow_join(join, column, allows_nulls);
        }
        let Some(below) = input_column(plan, column) else { return false };
        let (before, mut is_complete) = (self.scans.len(), true);
        for child in plan.children() {
            is_complete &= self.follow(child, below, allows_nulls);
        }
        // A part of a group has values that the whole does not have, and an expression could fail on them.
        let aggregates = plan.downcast_ref::<AggregateExec>().is_some_and(|groups| !groups.aggr_expr().is_empty());
        if !is_complete && (aggregates || is_partitioned_by(plan, column)) {
            self.scans.truncate(before);
        }
        is_complete
    }

    fn follow_join(&mut self, join: &'p HashJoinExec, column: usize, allows_nulls: bool) -> bool {
        let Some((is_left, column)) = join_column(join, column, allows_nulls) else { return false };
        let (own, other) = if is_left { (join.left(), join.right()) } else { (join.right(), join.left()) };
        let mut is_complete = self.follow(own, column, allows_nulls);
        let needs_partner = drops_unmatched(*join.join_type(), is_left);
        // Otherwise rows that remain would lose their partners, and pass the join as unmatched.
        if is_complete || needs_partner || allows_nulls {
            for (left, right) in join.on() {
                let (own_key, other_key) = if is_left { (left, right) } else { (right, left) };
                if let Some(equal) = index_of(other_key).filter(|_| index_of(own_key) == Some(column)) {
                    is_complete |= self.follow(other, equal, allows_nulls) && needs_partner;
                }
            }
        }
        is_complete
    }

    fn add(&mut self, leaf: &'p LeafExec, column: usize) -> bool {
        let Some(stored) = leaf.column(column) else { return false };
        let scan = Scan { leaf, column, ty: stored.ty(), keys_max: useful_keys(leaf, column, self.leaves) };
        let is_accepted = (self.accepts)(&scan);
        if is_accepted && !self.scans.iter().any(|known| std::ptr::eq(known.leaf, leaf) && known.column == column) {
            self.scans.push(scan);
        }
        is_accepted
    }
}

fn is_value(expr: &Arc<dyn PhysicalExpr>) -> bool {
    expr.is::<Column>() || expr.is::<Literal>()
}

fn has_plain_keys(join: &HashJoinExec) -> bool {
    join.on().iter().all(|(left, right)| is_value(left) && is_value(right))
}

/// Whether an operator evaluates nothing that an additional row could make fail.
fn only_moves_values(plan: &Arc<dyn ExecutionPlan>) -> bool {
    if let Some(join) = plan.downcast_ref::<ChosenJoin>().map(ChosenJoin::joined) {
        return join.filter().is_none() && has_plain_keys(join);
    }
    match plan.downcast_ref::<ProjectionExec>() {
        Some(projection) => projection.expr().iter().all(|output| is_value(&output.expr)),
        None => passes_all_rows(plan),
    }
}

fn passes_all_rows(plan: &Arc<dyn ExecutionPlan>) -> bool {
    let gathers = plan.is::<CoalescePartitionsExec>() && plan.fetch().is_none();
    let forwards = plan.is::<CooperativeExec>() || plan.is::<BarrierExec>();
    gathers || forwards || plan.is::<RepartitionExec>() || plan.is::<UnionExec>()
}

fn unprojected(kept: Option<&[usize]>, column: usize) -> Option<usize> {
    kept.map_or(Some(column), |kept| kept.get(column).copied())
}

/// The column of its inputs that an operator's column comes from.
fn input_column(plan: &Arc<dyn ExecutionPlan>, column: usize) -> Option<usize> {
    Some(if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        index_of(&projection.expr().get(column)?.expr)?
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        filter.fetch().is_none().then(|| unprojected(filter.projection().as_deref(), column))??
    } else if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let keys = aggregate.group_expr();
        let is_plain = !keys.has_grouping_set() && aggregate.limit_options().is_none();
        index_of(&keys.expr().get(column).filter(|_| is_plain)?.0)?
    } else if plan.is::<SortExec>() || plan.is::<SortPreservingMergeExec>() || is_packed_sort(plan) {
        plan.fetch().is_none().then_some(column)?
    } else {
        (passes_all_rows(plan) || is_peer_grouping(plan) || is_partitioned_by(plan, column)).then_some(column)?
    })
}

/// Whether a join's column comes from the left input, and its position there.
fn join_column(join: &HashJoinExec, column: usize, allows_nulls: bool) -> Option<(bool, usize)> {
    use JoinType as J;
    let [left_width, right_width] = [join.left(), join.right()].map(|side| side.schema().fields().len());
    let column = unprojected(join.projection.as_deref(), column)?;
    Some(match join.join_type() {
        J::Inner | J::Left | J::LeftSemi | J::LeftAnti | J::LeftMark if column < left_width => (true, column),
        J::Inner | J::Right if column >= left_width => (false, column - left_width),
        J::RightSemi | J::RightAnti | J::RightMark if column < right_width => (false, column),
        J::Right | J::Full if allows_nulls && column < left_width => (true, column),
        J::Left | J::Full if allows_nulls => (false, column - left_width),
        _ => return None,
    })
}

type Keys = (Arc<[Scalar]>, Option<Arc<KeySet>>, Arc<Reservation>);

/// The values of a key without NULL; `None` if there are too many, or no memory for them.
fn distinct_keys(
    key: &Arc<dyn PhysicalExpr>,
    input: &Input,
    ty: Type,
    keys_max: usize,
    leaves: &LeafContext,
) -> DfResult<Option<Keys>> {
    let mut memory = Reservation::new(leaves.budget().clone());
    if key.data_type(&input.schema)? != ty.arrow() || memory.resize(input.rows() * size_of::<i64>()).is_err() {
        return Ok(None);
    }
    let arrays = input.batches().map(|batch| key.evaluate(batch)?.into_array(batch.num_rows()));
    if !matches!(ty, Type::INT | Type::LONG | Type::TIMESTAMP) {
        return distinct_values(arrays, ty, keys_max.min(OTHER_KEYS_MAX), memory);
    }
    let mut values = Vec::with_capacity(input.rows());
    for array in arrays {
        append_integers(&array?, ty, &mut values);
    }
    if !sort_distinct(&mut values, keys_max) || memory.resize(values.len() * KeySet::BYTES_PER_KEY).is_err() {
        return Ok(None);
    }
    values.shrink_to_fit();
    let keys = KeySet::new(ty.data, values);
    Ok(Some((keys.list().clone(), Some(keys), Arc::new(memory))))
}

fn append_integers(array: &ArrayRef, ty: Type, values: &mut Vec<i64>) {
    match ty {
        Type::INT => values.extend(array.as_primitive::<Int32Type>().iter().flatten().map(i64::from)),
        Type::LONG => values.extend(array.as_primitive::<Int64Type>().iter().flatten()),
        _ => values.extend(array.as_primitive::<TimestampMillisecondType>().iter().flatten()),
    }
}

/// False if there are more than `limit` distinct values.
fn sort_distinct(values: &mut Vec<i64>, limit: usize) -> bool {
    let (Some(&min), Some(&max)) = (values.iter().min(), values.iter().max()) else { return true };
    let span = max.abs_diff(min);
    if span / BITMAP_SPAN_FACTOR > values.len() as u64 {
        values.sort_unstable();
        values.dedup();
        return values.len() <= limit;
    }
    let mut words = vec![0_u64; span as usize / 64 + 1];
    for offset in values.drain(..).map(|value| value.abs_diff(min)) {
        words[offset as usize / 64] |= 1 << (offset % 64);
    }
    if words.iter().map(|word| word.count_ones() as usize).sum::<usize>() > limit {
        return false;
    }
    for (at, mut word) in words.into_iter().enumerate() {
        while word != 0 {
            values.push(min + (at as i64 * 64 + i64::from(word.trailing_zeros())));
            word &= word - 1;
        }
    }
    true
}

fn distinct_values(
    arrays: impl Iterator<Item = DfResult<ArrayRef>>,
    ty: Type,
    keys_max: usize,
    mut memory: Reservation,
) -> DfResult<Option<Keys>> {
    let (mut table, mut groups) = (GroupTable::new(&[ty.arrow()]).map_err(external)?, Vec::new());
    for array in arrays {
        let array = array?;
        if column_bytes([&array]) > OTHER_BYTES_MAX {
            return Ok(None);
        }
        groups.clear();
        table.assign(std::slice::from_ref(&array), array.len(), &mut groups).map_err(external)?;
        if table.len() > keys_max || table.size() > 2 * OTHER_BYTES_MAX {
            return Ok(None);
        }
    }
    if memory.resize(table.size() + table.len() * size_of::<Scalar>()).is_err() {
        return Ok(None);
    }
    let values = table.keys().map_err(external)?.swap_remove(0);
    let keys = (0..values.len()).filter(|row| values.is_valid(*row)).map(|row| scalar_at(values.as_ref(), ty, row));
    Ok(Some((keys.collect::<Result<_, _>>().map_err(external)?, None, Arc::new(memory))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn distinct_integers_are_those_of_a_set(
            base in prop_oneof![Just(i64::MIN), Just(-40), Just(i64::MAX - 5000)],
            offsets in prop::collection::vec(0..=5000_i64, 0..200),
            outlier in prop::option::of(any::<i64>()),
            limit in 0..250_usize,
        ) {
            let mut values: Vec<i64> = offsets.iter().map(|offset| base + offset).chain(outlier).collect();
            let expected: Vec<i64> = BTreeSet::from_iter(values.clone()).into_iter().collect();
            prop_assert_eq!(sort_distinct(&mut values, limit), expected.len() <= limit);
            prop_assert!(expected.len() > limit || values == expected);
        }
    }
}
