//! Spreads a server's task over several partitions.
//!
//! Scans, filters, projections, joins and partial aggregations run in all of them. Operators that may spill, or that need all
//! rows, still get one, so the task keeps its partitions and its order.

use super::Node;
use crate::execution::barrier::BarrierExec;
use crate::execution::join::ChosenJoin;
use crate::execution::leaf_table::LeafExec;
use datafusion::common::Result as DfResult;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::{ExecutionPlanProperties, Partitioning};
use std::sync::Arc;

fn partitions_of(plan: &Node) -> usize {
    plan.output_partitioning().partition_count()
}

/// A plan with the same output, which works in `partitions` below.
pub(super) fn in_parallel(plan: &Node, partitions: usize) -> DfResult<Node> {
    let spread = spread(plan, partitions)?;
    Ok(if partitions_of(&spread) == partitions_of(plan) {
        spread
    } else {
        Arc::new(CoalescePartitionsExec::new(spread))
    })
}

/// As [`in_parallel`], but one partition without an order may become several.
fn spread(plan: &Node, partitions: usize) -> DfResult<Node> {
    let may_widen = partitions_of(plan) == 1 && plan.output_ordering().is_none() && plan.fetch().is_none();
    let inputs = |of: fn(&Node, usize) -> DfResult<Node>| {
        plan.children().into_iter().map(|input| of(input, partitions)).collect::<DfResult<Vec<_>>>()
    };
    if let Some(leaf) = plan.downcast_ref::<LeafExec>().filter(|_| may_widen) {
        return leaf.in_partitions(partitions);
    }
    if let Some(join) = plan.downcast_ref::<ChosenJoin>().filter(|_| may_widen) {
        return join.in_partitions(inputs(round_robin)?, partitions);
    }
    let is_partial =
        plan.downcast_ref::<AggregateExec>().is_some_and(|groups| *groups.mode() == AggregateMode::Partial);
    let passes_rows = plan.is::<CooperativeExec>() || plan.is::<BarrierExec>();
    let is_per_row = plan.is::<ProjectionExec>() || plan.is::<FilterExec>() || passes_rows;
    let mixes =
        (plan.is::<RepartitionExec>() || plan.is::<CoalescePartitionsExec>()) && plan.output_ordering().is_none();
    let takes_any = mixes || may_widen && (is_per_row || is_partial);
    replace_children_if_necessary(plan.clone(), inputs(if takes_any { spread } else { in_parallel })?)
}

/// Rows that arrive in one stream, as from the network, are spread over all partitions.
fn round_robin(plan: &Node, partitions: usize) -> DfResult<Node> {
    let spread = spread(plan, partitions)?;
    if partitions_of(&spread) > 1 {
        return Ok(spread);
    }
    Ok(Arc::new(RepartitionExec::try_new(spread, Partitioning::RoundRobinBatch(partitions))?))
}
