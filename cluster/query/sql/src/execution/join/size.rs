//! Estimates the output of a physical plan just before it runs, with the runtime filters that its scans have by then.

use crate::execution::join::ChosenJoin;
use crate::execution::leaf_table::LeafExec;
use crate::execution::leaves::LeafContext;
use crate::execution::shared::SharedScanExec;
use crate::optimizer::estimate::{DEFAULT_SELECTIVITY, DEPTH_MAX, Estimate, UNKNOWN_ROWS};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::projection::ProjectionRef;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::union::UnionExec;
use std::sync::Arc;

pub fn estimate(plan: &Arc<dyn ExecutionPlan>, leaves: &LeafContext) -> Estimate {
    at_depth(plan, leaves, 0)
}

fn at_depth(plan: &Arc<dyn ExecutionPlan>, leaves: &LeafContext, depth: usize) -> Estimate {
    let width = plan.schema().fields().len();
    if let Some(leaf) = plan.downcast_ref::<LeafExec>() {
        return leaf.estimate(leaves);
    }
    if let Some(scan) = plan.downcast_ref::<SharedScanExec>() {
        return scan.estimate(leaves);
    }
    if depth > DEPTH_MAX {
        return Estimate::unknown(UNKNOWN_ROWS, width);
    }
    let mut inputs: Vec<_> = plan.children().into_iter().map(|child| at_depth(child, leaves, depth + 1)).collect();
    let join =
        plan.downcast_ref::<ChosenJoin>().map(ChosenJoin::joined).or_else(|| plan.downcast_ref::<HashJoinExec>());
    if let (Some(join), [left, right]) = (join, &inputs[..]) {
        let keys: Vec<_> = join.on().iter().map(|(l, r)| [left.column(source(l)), right.column(source(r))]).collect();
        let share = if join.filter().is_some() { DEFAULT_SELECTIVITY } else { 1.0 };
        return kept(left.joined(right, *join.join_type(), &keys, share), join.projection.as_ref());
    }
    if inputs.len() != 1 {
        // Nested-loop joins, and plans that receive their rows from elsewhere.
        let rows = inputs.iter().map(|input| input.rows);
        let rows = if plan.is::<UnionExec>() { Some(rows.sum()) } else { rows.reduce(|a, b| a * b) };
        return Estimate::unknown(rows.unwrap_or(UNKNOWN_ROWS), width);
    }
    let input = inputs.swap_remove(0);
    let output = if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        input.projected(projection.expr().iter().map(|column| source(&column.expr)))
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        kept(input.scaled(DEFAULT_SELECTIVITY), filter.projection().as_ref())
    } else if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        input.grouped(aggregate.group_expr().expr().iter().map(|(key, _)| source(key)), width)
    } else {
        input.projected((0..width).map(Some))
    };
    output.limited(plan.fetch())
}

fn kept(estimate: Estimate, projection: Option<&ProjectionRef>) -> Estimate {
    match projection {
        Some(columns) => estimate.projected(columns.iter().copied().map(Some)),
        None => estimate,
    }
}

/// The only column that an expression reads.
fn source(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    let columns = collect_columns(expr);
    columns.iter().next().filter(|_| columns.len() == 1).map(|column| column.index())
}
