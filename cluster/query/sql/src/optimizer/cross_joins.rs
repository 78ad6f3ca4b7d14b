//! DataFusion's rule against cross joins reorders inner joins, and drops a key such as `a.x = b.x + c.x` if it fits
//! none of the new ones. It keeps filters, so such keys are filters while it runs.

use crate::traverse::TraversePlan;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{JoinType, NullEquality, Result as DfResult};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::eliminate_cross_join::EliminateCrossJoin;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};

#[derive(Debug)]
pub struct CrossJoins;

impl OptimizerRule for CrossJoins {
    fn name(&self) -> &str {
        EliminateCrossJoin.name()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        EliminateCrossJoin.rewrite(plan.rewrite_up(|node| Ok(keys_as_filter(node)))?.data, config)
    }
}

fn keys_as_filter(plan: LogicalPlan) -> Transformed<LogicalPlan> {
    let is_inner = |plan: &LogicalPlan| matches!(plan, LogicalPlan::Join(join) if join.join_type == JoinType::Inner);
    let reads_several = |(left, right): &(Expr, Expr)| left.column_refs().len() > 1 || right.column_refs().len() > 1;
    let is_nested = is_inner(&plan) && plan.inputs().into_iter().any(is_inner);
    match plan {
        LogicalPlan::Join(mut join)
            if is_nested
                && join.null_equality == NullEquality::NullEqualsNothing
                && join.on.iter().any(reads_several) =>
        {
            let moved = join.on.extract_if(.., |key| reads_several(key)).map(|(left, right)| left.eq(right));
            join.filter = conjunction(moved.chain(join.filter.take()));
            Transformed::yes(LogicalPlan::Join(join))
        }
        other => Transformed::no(other),
    }
}
