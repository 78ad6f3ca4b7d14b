//! Recognizes an EXISTS that a scan can test as an IN list.

use crate::analyzer::outer_references::outer_columns;
use crate::traverse::Traverse;
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Expr, Filter, LogicalPlan, Operator, Projection, Subquery};
use std::sync::Arc;

/// `EXISTS(SELECT ... FROM i WHERE i.k = o.k AND ...)` asks whether a value is in a list: `o.k`, and the plan of all `i.k` that are not
/// NULL.
pub fn as_list(subquery: &Subquery) -> DfResult<Option<(Expr, LogicalPlan)>> {
    let mut plan = &subquery.subquery;
    while let LogicalPlan::Projection(projection) = &**plan {
        plan = &projection.input;
    }
    let LogicalPlan::Filter(filter) = &**plan else { return Ok(None) };
    let (mut outer, mut own): (Vec<Expr>, Vec<Expr>) =
        split_conjunction_owned(filter.predicate.clone()).into_iter().partition(Expr::contains_outer);
    let (Some(condition), true) = (outer.pop().filter(is_equal), outer.is_empty()) else { return Ok(None) };
    let Expr::BinaryExpr(BinaryExpr { left, right, .. }) = condition else { return Ok(None) };
    let (value, key) = if left.contains_outer() { (left, right) } else { (right, left) };
    if !outer_columns(&filter.input)?.is_empty() {
        return Ok(None);
    }
    let value = value.transform_up(|e| match e {
        Expr::OuterReferenceColumn(_, column) => Ok(Transformed::yes(Expr::Column(column))),
        other => Ok(Transformed::no(other)),
    })?;
    own.push(key.clone().is_not_null());
    let Some(own) = conjunction(own) else { return Ok(None) };
    let rows = LogicalPlan::Filter(Filter::try_new(own, filter.input.clone())?);
    Ok(Some((value.data, LogicalPlan::Projection(Projection::try_new(vec![*key], Arc::new(rows))?))))
}

/// `column = outer`
fn is_equal(condition: &Expr) -> bool {
    let only_outer = |e: &Expr| e.contains_outer() && e.column_refs().is_empty();
    let is_column = |e: &Expr| matches!(e, Expr::Column(_));
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            (only_outer(left) && is_column(right)) || (only_outer(right) && is_column(left))
        }
        _ => false,
    }
}
