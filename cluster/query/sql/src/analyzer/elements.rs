//! Groups by the elements of a multi-value key above the leaves (E-4): a row for each element, then groups of single values.

use crate::functions::calls::Expand;
use crate::traverse::Traverse;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, NullHandling, Result as DfResult, UnnestOptions};
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, Projection, Unnest};
use std::sync::Arc;

/// Writes an aggregation that no leaf took as one that DataFusion can run.
pub fn taken_apart(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    let LogicalPlan::Aggregate(aggregate) = &node else { return Ok(Transformed::no(node)) };
    let mut lists: Vec<Expr> = Vec::new();
    let mut element = |key: Expr| {
        let written = key.transform_up(|e| match &e {
            Expr::ScalarFunction(call) if call.func.inner().downcast_ref::<Expand>().is_some() => {
                let at = lists.iter().position(|list| *list == call.args[0]).unwrap_or_else(|| {
                    lists.push(call.args[0].clone());
                    lists.len() - 1
                });
                Ok(Transformed::yes(Expr::Column(Column::from_name(name(at)))))
            }
            _ => Ok(Transformed::no(e)),
        });
        written.map(|written| written.data)
    };
    let keys = aggregate.group_expr.iter().cloned().map(&mut element).collect::<DfResult<Vec<_>>>()?;
    if lists.is_empty() {
        return Ok(Transformed::no(node));
    }
    // Only what is read above: a list that stays would be repeated for each of its elements.
    let read = |column: &Column| keys.iter().chain(&aggregate.aggr_expr).any(|e| e.column_refs().contains(column));
    let columns = aggregate.input.schema().columns().into_iter().filter(read).map(Expr::Column);
    let named = lists.iter().enumerate().map(|(at, list)| list.clone().alias(name(at)));
    let mut rows =
        LogicalPlan::Projection(Projection::try_new(columns.chain(named).collect(), aggregate.input.clone())?);
    for at in 0..lists.len() {
        // A null or empty list is in the group of NULL.
        let options = UnnestOptions::new().with_null_handling(NullHandling::PreserveAndExpandEmpty);
        rows = LogicalPlan::Unnest(Unnest::try_new(Arc::new(rows), vec![Column::from_name(name(at))], options)?);
    }
    let (calls, schema) = (aggregate.aggr_expr.clone(), aggregate.schema.clone());
    let groups = Aggregate::try_new_with_schema(Arc::new(rows), keys, calls, schema)?;
    Ok(Transformed::yes(LogicalPlan::Aggregate(groups)))
}

fn name(at: usize) -> String {
    format!("gamay_element_{at}")
}
