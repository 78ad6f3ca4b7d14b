//! Removes from a plan what would mislead DataFusion's optimizer about an expression.

use crate::analyzer::names::rewrite_keeping_names;
use crate::analyzer::outer_references::outer_columns;
use crate::functions::internal::Internal;
use crate::traverse::TraversePlan;
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Expr, LogicalPlan, ScalarUDF};

pub fn prepare(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let plan = plan.rewrite_up(|node| rewrite_keeping_names(node, &without_parameter_number))?.data;
    let plan = plan.rewrite_up(|node| rewrite_keeping_names(node, &nullable_subquery))?;
    if !plan.transformed {
        return Ok(plan.data);
    }
    Ok(plan.data.rewrite_up(|node| node.recompute_schema().map(Transformed::yes))?.data)
}

/// Equal literals with different metadata count as different, which makes `x = 1 AND x = 1` false.
fn without_parameter_number(expr: Expr) -> DfResult<Transformed<Expr>> {
    Ok(match expr {
        Expr::Literal(value, Some(_)) => Transformed::yes(Expr::Literal(value, None)),
        other => Transformed::no(other),
    })
}

/// A scalar subquery without rows is NULL, but DataFusion takes the nullability of its column. Correlated ones become
/// outer joins.
fn nullable_subquery(expr: Expr) -> DfResult<Transformed<Expr>> {
    match &expr {
        Expr::ScalarSubquery(node) if outer_columns(&node.subquery)?.is_empty() => {
            Ok(Transformed::yes(ScalarUDF::from(Internal::Opaque).call(vec![expr])))
        }
        _ => Ok(Transformed::no(expr)),
    }
}
