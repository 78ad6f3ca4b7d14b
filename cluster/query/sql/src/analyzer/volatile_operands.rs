//! Computes `rand()` in the operand of `IN (subquery)` once for each row, as a column of the node's input.
//!
//! The operand becomes a join condition or a filter of the subquery, where it would be computed for each of its rows.

use crate::analyzer::names::rewrite_keeping_names;
use crate::analyzer::outer_references::outer_columns;
use crate::analyzer::subqueries::with_columns;
use crate::traverse::Traverse;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, Result as DfResult};
use datafusion::logical_expr::expr::InSubquery;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection};
use shard_plan::Registry;
use std::cell::RefCell;
use std::sync::Arc;

pub fn precompute_volatile_operands(registry: &Registry, plan: LogicalPlan) -> DfResult<LogicalPlan> {
    // A seed makes `rand` repeatable. It may also read both sides of a join, or need the CASE around it.
    let is_volatile = |expr: &Expr| match expr {
        Expr::ScalarFunction(call) if call.args.is_empty() => {
            registry.scalar(call.name()).is_some_and(|function| !function.flags().deterministic)
        }
        _ => false,
    };
    let has_volatile_operand = |expr: &Expr| match expr {
        Expr::InSubquery(test) => test.expr.exists(|e| Ok(is_volatile(e))),
        _ => Ok(false),
    };
    let mut is_needed = false;
    plan.apply_expressions(|expr| {
        is_needed |= expr.exists(has_volatile_operand)?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    if !is_needed {
        return Ok(plan);
    }

    let (columns, inputs) = (plan.schema().columns(), plan.inputs());
    let right = inputs.get(1).map(|input| input.schema().clone());
    let added = RefCell::new([Vec::new(), Vec::new()]);
    let plan = rewrite_keeping_names(plan, &|expr| {
        let Expr::InSubquery(test) = expr else { return Ok(Transformed::no(expr)) };
        // In a join, the column belongs to the side that the rest of the test reads.
        let outer = outer_columns(&test.subquery.subquery)?;
        let mut read = test.expr.column_refs().into_iter().chain(outer.iter().map(|(_, column)| column));
        let side = usize::from(right.as_ref().is_some_and(|right| read.any(|column| right.has_column(column))));
        let operand = test.expr.transform_up(|e| {
            if !is_volatile(&e) {
                return Ok(Transformed::no(e));
            }
            let values = &mut added.borrow_mut()[side];
            let name = format!("gamay_volatile_{side}_{}", values.len());
            values.push(e.alias(&name));
            Ok(Transformed::yes(Expr::Column(Column::from_name(name))))
        })?;
        Ok(operand.update_data(|operand| Expr::InSubquery(InSubquery { expr: Box::new(operand), ..test })))
    })?;
    let mut added = added.into_inner().into_iter();
    let plan = plan.data.map_children(|input| {
        let input = with_columns(Arc::new(input), added.next().unwrap_or_default())?;
        Ok(Transformed::yes(Arc::unwrap_or_clone(input)))
    })?;
    let plan = plan.data.recompute_schema()?;
    if plan.schema().fields().len() == columns.len() {
        return Ok(plan);
    }
    Projection::try_new(columns.into_iter().map(Expr::Column).collect(), Arc::new(plan)).map(LogicalPlan::Projection)
}
