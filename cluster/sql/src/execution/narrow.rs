//! The keys of a join's one side as a condition on the scan of the other.
//!
//! `SELECT ... FROM f JOIN d ON f.k = d.k WHERE d.x = 1` reads d first. Where few of its keys are left, f's leaf has one more
//! condition, `k IN (...)`, so that zone maps, indexes and packed comparisons rule out the rows that would find no partner. The
//! idea is that of Bloom filters in joins: E. Babb, "Implementing a Relational Database by Means of Specialized Hardware", TODS 1979.

use crate::error::external;
use crate::execution::join::ChosenJoin;
use crate::execution::leaf_table::LeafExec;
use crate::execution::leaves::LeafContext;
use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::common::{HashSet, JoinType, NullEquality, Result as DfResult};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::projection::ProjectionExec;
use shard_plan::eval::value::scalar_at;
use shard_plan::{Expr as Ir, Output, Scalar};
use std::sync::Arc;

/// The most rows that are read of a side before the other one is begun.
pub const ROWS_MAX: usize = 65_536;
/// The most keys in a condition: each is looked up in every segment's dictionary.
const KEYS_MAX: usize = 4096;

/// One side of a join that is read first, and who may learn of its keys.
pub struct Narrowing {
    pub by_left: bool,
    keys: Vec<Key>,
}

struct Key {
    /// Over the rows of the side that is read first.
    of: Arc<dyn PhysicalExpr>,
    /// The leaf of the other side whose column has to be equal.
    leaf: Arc<dyn ExecutionPlan>,
    column: Ir,
}

impl Narrowing {
    /// The side with conditions of its own, or with aggregates for keys, where that one's tables are smaller than the other's.
    pub fn of(join: &HashJoinExec, leaves: &LeafContext) -> Option<Narrowing> {
        if join.null_equality() != NullEquality::NullEqualsNothing {
            return None;
        }
        let sides = [(true, join.left(), join.right()), (false, join.right(), join.left())];
        let sides = sides.into_iter().filter_map(|(by_left, first, other)| {
            let asks = may_drop(*join.join_type(), by_left)?
                || has_conditions(first)
                || join.on().iter().any(|(left, right)| is_of_groups(if by_left { left } else { right }, first));
            let rows = rows_of(first, leaves, true);
            if !asks || rows >= rows_of(other, leaves, false) {
                return None;
            }
            let keys = join.on().iter().filter_map(|(left, right)| {
                let (of, at) = if by_left { (left, right) } else { (right, left) };
                let (leaf, column) = leaf_below(other, at.downcast_ref::<Column>()?.index())?;
                Some(Key { of: of.clone(), leaf, column })
            });
            let keys: Vec<Key> = keys.collect();
            (!keys.is_empty()).then_some((rows, Narrowing { by_left, keys }))
        });
        sides.min_by_key(|(rows, _)| *rows).map(|(_, narrowing)| narrowing)
    }

    /// Tells the other side's leaves, which have not begun, all keys of the first; how many there are, unless there are too many.
    pub fn tell(self, batches: &[RecordBatch]) -> DfResult<Option<usize>> {
        let mut most = None;
        for key in self.keys {
            let Some(values) = distinct(&key, batches)? else { continue };
            most = most.max(Some(values.len()));
            let list = Ir::Literal(Scalar::List(key.column.ty().data, values.into()));
            if let Some(leaf) = key.leaf.downcast_ref::<LeafExec>() {
                leaf.narrow(Ir::In { expr: Box::new(key.column), list: Box::new(list), negated: false });
            }
        }
        Ok(most)
    }
}

/// Whether a row of one side without a partner on the other, which is `by`, is as good as none: `None` where it is in the answer.
/// True for joins that only ask for a partner: these mostly find few, whatever the partners' conditions are.
fn may_drop(join: JoinType, by_left: bool) -> Option<bool> {
    use JoinType as J;
    match (join, by_left) {
        (J::Inner, _)
        | (J::Left | J::LeftAnti | J::LeftMark, true)
        | (J::Right | J::RightAnti | J::RightMark, false) => Some(false),
        (J::LeftSemi, _) => Some(!by_left),
        (J::RightSemi, _) => Some(by_left),
        _ => None,
    }
}

/// The different values of a key; `None` when there are many.
fn distinct(key: &Key, batches: &[RecordBatch]) -> DfResult<Option<Vec<Scalar>>> {
    let mut seen = HashSet::new();
    let mut values = Vec::new();
    let mut rows: Option<RowConverter> = None;
    for batch in batches {
        let array: ArrayRef = key.of.evaluate(batch)?.into_array(batch.num_rows())?;
        let converter = match &mut rows {
            Some(converter) => converter,
            none => none.insert(RowConverter::new(vec![SortField::new(array.data_type().clone())])?),
        };
        let encoded = converter.convert_columns(std::slice::from_ref(&array))?;
        for at in (0..array.len()).filter(|at| array.is_valid(*at)) {
            if seen.insert(encoded.row(at).owned()) {
                if values.len() == KEYS_MAX {
                    return Ok(None);
                }
                values.push(scalar_at(array.as_ref(), key.column.ty(), at).map_err(external)?);
            }
        }
    }
    Ok(Some(values))
}

fn leaves_below<'p>(plan: &'p Arc<dyn ExecutionPlan>, visit: &mut dyn FnMut(&'p LeafExec)) {
    match plan.downcast_ref::<LeafExec>() {
        Some(leaf) => visit(leaf),
        None => plan.children().into_iter().for_each(|child| leaves_below(child, visit)),
    }
}

fn has_conditions(plan: &Arc<dyn ExecutionPlan>) -> bool {
    let mut found = false;
    leaves_below(plan, &mut |leaf| {
        let query = leaf.query();
        found |= query.leaf.filter.as_ref().is_some_and(chooses)
            || query.reduce.having.is_some()
            || query.reduce.limit.is_some();
    });
    found
}

/// Whether a filter does more than DataFusion, which leaves NULLs out of every key.
fn chooses(filter: &Ir) -> bool {
    match filter {
        Ir::And(parts) => parts.iter().any(chooses),
        filter => !matches!(filter, Ir::IsNull { negated: true, .. }),
    }
}

/// Whether a key may be what an aggregate says of groups, as in a join that looks for the latest row of each: few rows have it.
fn is_of_groups(key: &Arc<dyn PhysicalExpr>, plan: &Arc<dyn ExecutionPlan>) -> bool {
    let is_column = key.downcast_ref::<Column>().is_some_and(|column| leaf_below(plan, column.index()).is_some());
    let mut grouped = false;
    leaves_below(plan, &mut |leaf| grouped |= matches!(leaf.query().leaf.output, Output::Groups { .. }));
    grouped && !is_column
}

/// Rows of the largest table below that are read, or come out of it when `out`: how many groups there are is not known, but there are
/// fewer than rows.
fn rows_of(plan: &Arc<dyn ExecutionPlan>, leaves: &LeafContext, out: bool) -> u64 {
    let mut most = 0;
    leaves_below(plan, &mut |leaf| {
        let leaf = &leaf.query().leaf;
        let fewer = if out && matches!(leaf.output, Output::Groups { .. }) { 2 } else { 1 };
        most = most.max(leaves.table_rows(leaf) / fewer);
    });
    most
}

/// The leaf that a column comes from as it is, past what keeps or drops rows one by one, and the leaf's own column.
fn leaf_below(plan: &Arc<dyn ExecutionPlan>, column: usize) -> Option<(Arc<dyn ExecutionPlan>, Ir)> {
    if let Some(leaf) = plan.downcast_ref::<LeafExec>() {
        return leaf.column(column).map(|column| (plan.clone(), column));
    }
    if let Some(same) = plan.downcast_ref::<CooperativeExec>() {
        return leaf_below(same.input(), column);
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let below = projection.expr().get(column)?.expr.downcast_ref::<Column>()?.index();
        return leaf_below(projection.input(), below);
    }
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        let below = filter.projection().as_ref().map_or(Some(column), |kept| kept.get(column).copied())?;
        return leaf_below(filter.input(), below);
    }
    let join = plan.downcast_ref::<ChosenJoin>()?.joined();
    let column = join.projection.as_ref().map_or(Some(column), |kept| kept.get(column).copied())?;
    let columns = join.left().schema().fields().len();
    match join.join_type() {
        JoinType::Inner if column < columns => leaf_below(join.left(), column),
        JoinType::Inner => leaf_below(join.right(), column - columns),
        JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti if column < columns => leaf_below(join.left(), column),
        JoinType::Right if column >= columns => leaf_below(join.right(), column - columns),
        JoinType::RightSemi | JoinType::RightAnti => leaf_below(join.right(), column),
        _ => None,
    }
}
