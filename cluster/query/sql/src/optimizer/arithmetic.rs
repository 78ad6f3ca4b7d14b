//! Moves decimal arithmetic on several columns of one table below inner joins.
//!
//! A scan computes on scaled integers, and one column then passes through the joins. Above them, each operand and each
//! intermediate result would be converted from bytes.

use super::eager::exact::may_fail;
use super::eager::{below, origin};
use crate::functions::calls::BoundCall;
use crate::traverse::Traverse;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, Result as DfResult};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Aggregate, Expr, Join, LogicalPlan, Projection};
use shard_plan::{Expr as Ir, Type};
use std::collections::HashSet;
use std::sync::Arc;

/// One step for a projection or an aggregation over a join. `names` counts the columns that have been added.
pub fn push_down(node: LogicalPlan, names: &mut usize) -> DfResult<Transformed<LogicalPlan>> {
    let input = match &node {
        LogicalPlan::Projection(Projection { input, .. }) => input,
        LogicalPlan::Aggregate(aggregate) if !matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)]) => {
            &aggregate.input
        }
        _ => return Ok(Transformed::no(node)),
    };
    let is_column = |expr: &Expr| matches!(expr, Expr::Column(_));
    let has_arithmetic = |expr: &Expr| expr.exists(|part| Ok(is_arithmetic(part))).unwrap_or(false);
    let (join, projection) = match &**input {
        LogicalPlan::Join(join) => (join, None),
        LogicalPlan::Projection(projection)
            if let LogicalPlan::Join(join) = &*projection.input
                && projection.expr.iter().all(is_column) =>
        {
            (join, Some(projection))
        }
        _ => return Ok(Transformed::no(node)),
    };
    if join.join_type != JoinType::Inner || !node.expressions().iter().any(has_arithmetic) {
        return Ok(Transformed::no(node));
    }
    let (sides, mut moved) = ([&join.left, &join.right], [Vec::<(Expr, Column)>::new(), Vec::new()]);
    let mut extract = |part: Expr| {
        let Some(side) = sides.iter().position(|side| is_movable(&part, side)) else {
            return Ok(Transformed::no(part));
        };
        let known = moved[side].iter().find(|(known, _)| *known == part).map(|(_, column)| column.clone());
        let column = known.unwrap_or_else(|| {
            *names += 1;
            Column::from_name(format!("gamay_arithmetic_{names}"))
        });
        moved[side].push((part, column.clone()));
        Ok(Transformed::new(Expr::Column(column), true, TreeNodeRecursion::Jump))
    };
    let preserver = NamePreserver::new(&node);
    let mut exprs = Vec::new();
    for expr in node.expressions() {
        exprs.push(preserver.save(&expr).restore(below(&expr, projection)?.transform_down(&mut extract)?.data));
    }
    if moved.iter().all(Vec::is_empty) {
        return Ok(Transformed::no(node));
    }
    let keys = join.on.iter().flat_map(|(left, right)| [left, right]);
    let needed: HashSet<&Column> = exprs.iter().chain(keys).chain(&join.filter).flat_map(Expr::column_refs).collect();
    let side = |at: usize| -> DfResult<Arc<LogicalPlan>> {
        if moved[at].is_empty() {
            return Ok(sides[at].clone());
        }
        let schema = sides[at].schema();
        let used: HashSet<usize> = needed.iter().filter_map(|column| schema.maybe_index_of_column(column)).collect();
        let kept = schema.columns().into_iter().enumerate().filter(|(index, _)| used.contains(index));
        let mut outputs: Vec<Expr> = kept.map(|(_, column)| Expr::Column(column)).collect();
        let mut seen = HashSet::new();
        let values = moved[at].iter().filter(|(_, column)| seen.insert(column));
        outputs.extend(values.map(|(value, column)| value.clone().alias(&column.name)));
        Ok(Arc::new(LogicalPlan::Projection(Projection::try_new(outputs, sides[at].clone())?)))
    };
    let join =
        Arc::new(LogicalPlan::Join(Join { left: side(0)?, right: side(1)?, ..join.clone() }).recompute_schema()?);
    Ok(Transformed::yes(match &node {
        LogicalPlan::Aggregate(aggregate) => {
            let calls = exprs.split_off(aggregate.group_expr.len());
            LogicalPlan::Aggregate(Aggregate::try_new(join, exprs, calls)?)
        }
        _ => LogicalPlan::Projection(Projection::try_new(exprs, join)?),
    }))
}

fn bound(expr: &Expr) -> Option<&BoundCall> {
    let Expr::ScalarFunction(call) = expr else { return None };
    call.func.inner().downcast_ref()
}

fn is_arithmetic(expr: &Expr) -> bool {
    bound(expr).is_some_and(|call| {
        call.ty == Type::BIG_DECIMAL
            && matches!(&call.template, Ir::Call { function, .. } if matches!(&**function, "plus" | "minus" | "times"))
    })
}

/// Whether it is arithmetic that one scan of the plan can do for rows without a partner too.
fn is_movable(expr: &Expr, plan: &LogicalPlan) -> bool {
    // Integer arithmetic could overflow.
    let is_other = |part: &Expr| {
        let is_parameter = bound(part).is_some_and(|call| matches!(call.template, Ir::Param { .. }));
        Ok(!(is_arithmetic(part) || is_parameter || matches!(part, Expr::Column(_) | Expr::Literal(..))))
    };
    if !is_arithmetic(expr) || expr.exists(is_other).unwrap_or(true) || may_fail(expr) {
        return false;
    }
    let columns = expr.column_refs();
    let table = |column: &&Column| {
        Some((origin(plan, plan.schema().maybe_index_of_column(column)?)?.0, column.relation.clone()))
    };
    let tables: Option<HashSet<_>> = columns.iter().map(table).collect();
    columns.len() > 1 && tables.is_some_and(|tables| tables.len() == 1)
}
