//! Decides how much of the aggregation the servers can finish, and combines their responses for the reducer.

use super::call::{Half, LeafCall, Response, partial_of_all};
use super::scatter::Gathered;
use super::top_n;
use crate::leaf_runner::statistics;
use arrow_array::RecordBatch;
use cluster_leaf::protocol::AggregateMode;
use cluster_leaf::ranking::batch_of;
use cluster_sql::{LeafAnswer, SqlError};
use shard_plan::sort::{SortOptions, concat, sort_indices, take};
use shard_plan::{Expr, LeafPlan, Output};
use std::collections::{BTreeSet, HashMap};

/// More rows are sorted on a blocking thread, where they cannot delay small queries.
const INLINE_SORT_ROWS: usize = 8192;

/// The responses of each half. All have the same mode, and either all or none are finalized.
pub(super) async fn fetch(halves: &[Half<'_>]) -> Result<Vec<Gathered<Response>>, SqlError> {
    if let [(call, plan)] = halves
        && (call.route.servers.len() == 1 || groups_are_disjoint(call, plan))
    {
        let top = plan.options.top.clone().or_else(|| top_n::key_order(plan));
        let gathered = call.round(plan, top.as_ref(), AggregateMode::Final).await?;
        // Failover or spilling on only some servers leaves a mix of values and states, which cannot be merged.
        let kind = |response: &Response| (response.mode, response.summary.finalized);
        if gathered.responses.iter().all(|response| {
            kind(response) == kind(&gathered.responses[0])
                && (!response.summary.finalized || response.buffer.spilled.is_empty())
        }) {
            return Ok(vec![gathered]);
        }
    } else if let Some(gathered) = top_n::fetch(halves).await? {
        return Ok(gathered);
    }
    partial_of_all(halves, None).await
}

/// Whether a group key is the partition column and no partition spans servers.
fn groups_are_disjoint(call: &LeafCall<'_>, plan: &LeafPlan) -> bool {
    let (Output::Groups { keys, .. }, None) = (&plan.output, plan.options.num_groups_limit) else { return false };
    let Some(scheme) = call.table.table.segments().next().and_then(|first| first.partition.as_ref()) else {
        return false;
    };
    let is_partition_column = |key: &Expr| match key {
        Expr::Column { index, ty } => !ty.multi && plan.columns[*index as usize].name == scheme.column,
        _ => false,
    };
    let mut owners = HashMap::new();
    // A producer may send any key to any stream partition.
    call.table.tails.is_none()
        && keys.iter().any(is_partition_column)
        && call.route.servers.iter().all(|(node, segments)| {
            call.table.segments_in(segments).all(|segment| {
                segment.partition.as_ref().is_some_and(|of| {
                    (&of.column, &of.function, of.partitions) == (&scheme.column, &scheme.function, scheme.partitions)
                        && of.ids.iter().all(|id| owners.entry(*id).or_insert(*node) == node)
                })
            })
        })
}

pub(super) async fn combine(plan: &LeafPlan, responses: Vec<Response>) -> Result<LeafAnswer, SqlError> {
    let servers = responses.iter().map(|response| response.node).collect::<BTreeSet<_>>().len() as u64;
    let mut answer = LeafAnswer::default();
    for Response { mode, buffer, summary, .. } in responses {
        (answer.merged, answer.finished) = (mode == AggregateMode::Final, summary.finalized);
        answer.batches.extend(buffer.batches);
        answer.spilled.extend(buffer.spilled);
        let segments = summary.stats.num_segments_queried;
        answer.stats.merge(&statistics(summary.stats, segments, 0));
        let consuming = summary.consuming.unwrap_or_default();
        answer.stats.num_consuming_segments_queried += consuming.queried;
        answer.stats.num_consuming_segments_processed += consuming.processed;
        answer.stats.num_consuming_segments_matched += consuming.matched;
        answer.stats.thread_mem_allocated_bytes += summary.peak_memory_bytes;
    }
    (answer.stats.num_servers_queried, answer.stats.num_servers_responded) = (servers, servers);
    if !answer.merged && matches!(&plan.output, Output::Rows { order, limit: Some(_), .. } if !order.is_empty()) {
        let batches = std::mem::take(&mut answer.batches);
        answer.batches = if batches.iter().map(RecordBatch::num_rows).sum::<usize>() <= INLINE_SORT_ROWS {
            sort_by_segment(&batches)?
        } else {
            let sorted = tokio::task::spawn_blocking(move || sort_by_segment(&batches)).await;
            sorted.map_err(|error| SqlError::execution(error.to_string()))??
        };
    }
    Ok(answer)
}

/// Sorts by the trailing ordinal column and drops it. This sort and the reducer's are stable, so ties end up ordered by
/// segment and row, as on one server.
fn sort_by_segment(batches: &[RecordBatch]) -> shard_plan::Result<Vec<RecordBatch>> {
    let mut columns = concat(&batches.iter().map(|batch| batch.columns().to_vec()).collect::<Vec<_>>())?;
    let Some(ordinals) = columns.pop() else { return Ok(Vec::new()) };
    let order = sort_indices(&[(ordinals, SortOptions::default())], None)?;
    Ok(vec![batch_of(take(&columns, &order)?, order.len())?])
}
