//! Makes the literals of scan filters parameters, so that one multi-stage plan serves all their values.
//!
//! DataFusion's optimizer reasons about literals: it drops `x > 5` beside `x > 6`. So each such condition becomes an opaque call
//! before the optimizer runs. Only leaves are given parameters, so the caller checks that every call has reached one.

use crate::analyzer::lower::{PARAM_KEY, mark_of};
use crate::functions::calls::BoundCall;
use crate::optimizer::eager::origin;
use crate::optimizer::lists::called_with;
use crate::pushdown::convert::Params;
use crate::traverse::{Traverse, TraversePlan};
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, Filter, LogicalPlan};
use shard_plan::{Expr as Ir, Registry};
use std::sync::Arc;

/// Conditions of one filter. Literals in longer filters stay part of the plan.
const CONDITIONS_MAX: usize = 64;

/// `None` if the plan cannot have parameters.
pub fn parameterized(
    plan: LogicalPlan,
    registry: &Arc<Registry>,
    params: &mut Params,
) -> DfResult<Option<LogicalPlan>> {
    let plan = plan.rewrite_up(|node| {
        let LogicalPlan::Filter(filter) = &node else { return Ok(Transformed::no(node)) };
        let conditions = split_conjunction(&filter.predicate);
        if conditions.len() > CONDITIONS_MAX {
            return Ok(Transformed::no(node));
        }
        let (mut rewritten, mut changed) = (Vec::new(), false);
        for condition in conditions {
            let mut call = None;
            if is_candidate(condition, &filter.input)? {
                // A conversion that fails half way must leave no parameter behind.
                let before = params.slots.len();
                call = called_with(condition, filter.input.schema(), registry, Some(params))?;
                if call.is_none() {
                    params.slots.truncate(before);
                }
            }
            changed |= call.is_some();
            rewritten.push(call.unwrap_or_else(|| condition.clone()));
        }
        match conjunction(rewritten).filter(|_| changed) {
            Some(predicate) => {
                Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(predicate, filter.input.clone())?)))
            }
            None => Ok(Transformed::no(node)),
        }
    })?;
    // The rewriter copies expressions. A literal cannot be a parameter in one copy and a constant in another.
    let is_constant_too =
        |expr: &Expr| mark(expr).is_some_and(|mark| params.slots.iter().any(|slot| slot.literal == mark));
    Ok((!plan.data.has_expression(is_constant_too)?).then_some(plan.data))
}

/// The number of a literal that may be a parameter.
fn mark(expr: &Expr) -> Option<u32> {
    let Expr::Literal(_, Some(metadata)) = expr else { return None };
    Some(mark_of(metadata.inner().get(PARAM_KEY)?)?.literal)
}

/// Whether the condition has a literal that may be a parameter, and reads stored columns of one table through inner joins.
fn is_candidate(condition: &Expr, input: &LogicalPlan) -> DfResult<bool> {
    let is_subquery = |e: &Expr| matches!(e, Expr::ScalarSubquery(_) | Expr::InSubquery(_) | Expr::Exists(_));
    if !condition.exists(|e| Ok(mark(e).is_some()))? || condition.exists(|e| Ok(is_subquery(e)))? {
        return Ok(false);
    }
    let columns = condition.column_refs();
    let Some(first) = columns.iter().next() else { return Ok(false) };
    let is_stored = |column| input.schema().maybe_index_of_column(column).and_then(|at| origin(input, at)).is_some();
    Ok(columns.iter().all(|column| column.relation == first.relation && is_stored(column)))
}

/// Whether an operator outside of the leaves has a parameter.
pub fn has_unbound(plan: &LogicalPlan) -> DfResult<bool> {
    plan.has_expression(|expr| {
        let mut found = false;
        if let Expr::ScalarFunction(call) = expr
            && let Some(call) = call.func.inner().downcast_ref::<BoundCall>()
        {
            call.template.walk(&mut |part| found |= matches!(part, Ir::Param { .. }));
        }
        found
    })
}
