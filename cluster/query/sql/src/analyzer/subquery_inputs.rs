//! Gives VALUES and ORDER BY the input that their subqueries need, which DataFusion's SQL planner does not.

use crate::analyzer::outer_references::{has_subquery, outer_columns, subquery_of};
use crate::traverse::Traverse;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, Result as DfResult};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Projection, Sort, Union, Values};
use std::sync::Arc;

pub fn prepare_for_subqueries(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    match plan {
        LogicalPlan::Values(values) => values_as_union(values),
        LogicalPlan::Sort(sort) => sort_with_outer_columns(sort),
        other => Ok(other),
    }
}

/// DataFusion evaluates VALUES while it plans, so rows that are not constant become a UNION ALL of SELECTs.
fn values_as_union(values: Values) -> DfResult<LogicalPlan> {
    let mut is_constant = true;
    for value in values.values.iter().flatten() {
        is_constant &= !value.contains_outer() && !has_subquery(value)?;
    }
    if is_constant {
        return Ok(LogicalPlan::Values(values));
    }
    let mut selects = Vec::new();
    for row in values.values {
        let columns = row.into_iter().zip(values.schema.fields()).map(|(value, field)| value.alias(field.name()));
        let select = Projection::try_new(columns.collect(), Arc::new(LogicalPlanBuilder::empty(true).build()?))?;
        selects.push(Arc::new(LogicalPlan::Projection(select)));
    }
    match &selects[..] {
        [only] => Ok(only.as_ref().clone()),
        _ => Union::try_new_with_loose_types(selects).map(LogicalPlan::Union),
    }
}

/// A subquery in ORDER BY may read columns that SELECT drops.
fn sort_with_outer_columns(mut sort: Sort) -> DfResult<LogicalPlan> {
    let LogicalPlan::Projection(select) = sort.input.as_ref() else { return Ok(LogicalPlan::Sort(sort)) };
    let mut missing: Vec<Column> = Vec::new();
    for key in &sort.expr {
        key.expr.apply(|expr| {
            let Some(subquery) = subquery_of(expr) else { return Ok(TreeNodeRecursion::Continue) };
            for (_, column) in outer_columns(&subquery.subquery)? {
                let is_dropped = select.input.schema().has_column(&column) && !select.schema.has_column(&column);
                if is_dropped && !missing.contains(&column) {
                    missing.push(column);
                }
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    if missing.is_empty() {
        return Ok(LogicalPlan::Sort(sort));
    }
    let selected = select.schema.columns().into_iter().map(Expr::Column).collect();
    let widened = select.expr.iter().cloned().chain(missing.into_iter().map(Expr::Column)).collect();
    sort.input = Arc::new(LogicalPlan::Projection(Projection::try_new(widened, select.input.clone())?));
    Projection::try_new(selected, Arc::new(LogicalPlan::Sort(sort))).map(LogicalPlan::Projection)
}
