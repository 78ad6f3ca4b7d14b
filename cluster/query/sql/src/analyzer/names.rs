//! Rewrites expressions without changing the names by which the operators above read them.

use crate::traverse::{Traverse, TraversePlan};
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};

/// Applies `rule` to every subexpression of one node, operands first. Each key of a grouping set is a column of its own.
pub fn rewrite_keeping_names(
    node: LogicalPlan,
    rule: &dyn Fn(Expr) -> DfResult<Transformed<Expr>>,
) -> DfResult<Transformed<LogicalPlan>> {
    let names = NamePreserver::new(&node);
    let named = |expr: Expr| {
        let name = names.save(&expr);
        let rewritten = expr.transform_up(rule)?;
        Ok(if rewritten.transformed { rewritten.update_data(|expr| name.restore(expr)) } else { rewritten })
    };
    node.rewrite_expressions(
        |expr| if matches!(expr, Expr::GroupingSet(_)) { expr.map_children(named) } else { named(expr) },
    )
}
