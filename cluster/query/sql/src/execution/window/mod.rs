//! Window operators that replace DataFusion's where those are slow.

mod decimal_sums;
mod functions;
mod packed_sort;
mod peer_groups;
mod running;
mod streaming;
mod top_n;

pub use streaming::StreamWindows;
pub use top_n::PushTopN;

use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::window::{StandardWindowExpr, WindowExpr};
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec, WindowUDFExpr};
use datafusion::physical_plan::{ExecutionPlan, InputOrderMode};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ranking {
    RowNumber,
    Rank,
    DenseRank,
}

impl Ranking {
    fn of(expr: &Arc<dyn WindowExpr>) -> Option<Ranking> {
        let function = expr.as_any().downcast_ref::<StandardWindowExpr>()?.get_standard_func_expr();
        match function.as_any().downcast_ref::<WindowUDFExpr>()?.fun().name() {
            "row_number" => Some(Ranking::RowNumber),
            "rank" => Some(Ranking::Rank),
            "dense_rank" => Some(Ranking::DenseRank),
            _ => None,
        }
    }
}

/// Whether the operator works on window partitions that each have one value of a column, and passes that column on.
pub fn is_partitioned_by(plan: &Arc<dyn ExecutionPlan>, column: usize) -> bool {
    let has_column = |keys: &[Arc<dyn PhysicalExpr>]| {
        keys.iter().any(|key| key.downcast_ref::<Column>().is_some_and(|key| key.index() == column))
    };
    let all_have_column =
        |functions: &[Arc<dyn WindowExpr>]| functions.iter().all(|one| has_column(one.partition_by()));
    plan.downcast_ref::<streaming::StreamingWindowExec>().is_some_and(|window| has_column(&window.partition_by))
        || plan.downcast_ref::<top_n::TopNExec>().is_some_and(|top_n| has_column(&top_n.partition_by))
        || plan.downcast_ref::<BoundedWindowAggExec>().is_some_and(|window| all_have_column(window.window_expr()))
        || plan.downcast_ref::<WindowAggExec>().is_some_and(|window| all_have_column(window.window_expr()))
}

/// Whether the operator only changes the order of its rows.
pub fn is_packed_sort(plan: &Arc<dyn ExecutionPlan>) -> bool {
    plan.is::<packed_sort::PackedSortExec>()
}

/// Whether the operator only moves the boundaries between its batches.
pub fn is_peer_grouping(plan: &Arc<dyn ExecutionPlan>) -> bool {
    plan.is::<peer_groups::PeerGroupsExec>()
}

/// DataFusion's sort in place of a packed one, which cannot be sent to a server. Any other operator as it is.
pub fn unpacked(plan: &Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
    match plan.downcast_ref::<packed_sort::PackedSortExec>() {
        Some(sort) => Arc::new(sort.unpacked()),
        None => plan.clone(),
    }
}

/// Whether the operator only drops rows that a filter above its window would drop too.
pub fn is_top_n(plan: &Arc<dyn ExecutionPlan>) -> bool {
    plan.is::<top_n::TopNExec>()
}

/// DataFusion's form of a window that computes only `rank`, whose result does not depend on the order of ties.
pub fn plain_rank(plan: &Arc<dyn ExecutionPlan>) -> Option<Arc<dyn ExecutionPlan>> {
    let exprs = &plan.downcast_ref::<streaming::StreamingWindowExec>()?.exprs;
    let exprs = exprs.iter().all(|expr| Ranking::of(expr) == Some(Ranking::Rank)).then(|| exprs.clone())?;
    let window = BoundedWindowAggExec::try_new(exprs, plan.children()[0].clone(), InputOrderMode::Sorted, false);
    Some(Arc::new(window.ok()?))
}

/// The functions of a window operator, if all of them rank rows by the same partitioning and order.
fn rankings(window: &BoundedWindowAggExec) -> Option<Vec<Ranking>> {
    let first = window.window_expr().first()?;
    let rankings = window.window_expr().iter().map(|expr| {
        Ranking::of(expr).filter(|_| expr.partition_by() == first.partition_by() && expr.order_by() == first.order_by())
    });
    rankings.collect()
}
