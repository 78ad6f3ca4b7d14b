//! Exact top-N of groups that span servers or the halves of a hybrid table, without fetching all groups.

use super::call::{Half, Response, partial_of_all};
use super::scatter::Gathered;
use super::threshold::{self, ServerList};
use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type};
use arrow_array::{Array, ArrayRef, BooleanArray, RecordBatch};
use cluster_leaf::ranking::{Cutoff, Finalizer, retain};
use cluster_sql::SqlError;
use cluster_types::ErrorCode;
use shard_plan::leaf::TopGroups;
use shard_plan::sort::{RowOrder, SortOptions};
use shard_plan::{Expr, LeafPlan, Output, Scalar, SortKey, Type, scalar_at};

/// The largest LIMIT plus OFFSET that is pushed down when ordering by group keys, and by an aggregate.
const KEY_LIMIT_MAX: u64 = 10_000;
const THRESHOLD_LIMIT_MAX: u64 = 1000;
/// Each server lists this many times the limit, which tightens the bound on unlisted groups.
const OVERFETCH: u64 = 16;
const LISTED_MIN: u64 = 512;

/// The responses of each half.
type Round = Vec<Gathered<Response>>;
type Fetched = Result<Option<Round>, SqlError>;
/// A group's keys in row format.
type GroupKey = Box<[u8]>;

/// The complete states of all groups that can be in the result. `None` if that takes fetching every group.
pub(super) async fn fetch(halves: &[Half<'_>]) -> Fetched {
    // The halves differ only in their filters.
    let Some(&(_, plan)) = halves.first() else { return Ok(None) };
    let (Output::Groups { keys, aggregates, .. }, None) = (&plan.output, plan.options.num_groups_limit) else {
        return Ok(None);
    };
    if let Some(top) = key_order(plan) {
        return by_keys(halves, &top).await;
    }
    let Some(top) = plan.options.top.as_ref().filter(|top| top.limit <= THRESHOLD_LIMIT_MAX) else { return Ok(None) };
    let score = top.order[0];
    let additive = (score.index as usize).checked_sub(keys.len()).map(|index| &aggregates[index]).is_some_and(|call| {
        matches!(call.function.as_str(), "count" | "sum") && matches!(call.ty, Type::LONG | Type::DOUBLE)
    });
    if keys.is_empty() || !score.descending || !additive {
        return Ok(None);
    }
    match by_threshold(halves, keys, score, top.limit).await {
        // Ranking finalizes partial sums, which can overflow although the total does not.
        Err(error) if error.code == ErrorCode::QueryExecution => Ok(None),
        fetched => fetched,
    }
}

/// The leading part of the order that uses only group keys. Without an order any groups will do, such as the first by key.
pub(super) fn key_order(plan: &LeafPlan) -> Option<TopGroups> {
    let Output::Groups { keys, aggregates, limit } = &plan.output else { return None };
    let top = match &plan.options.top {
        Some(top) => {
            let order = top.order.iter().copied().take_while(|key| (key.index as usize) < keys.len());
            TopGroups { order: order.collect(), limit: top.limit }
        }
        // An unordered DISTINCT already stops at its limit.
        None if aggregates.is_empty() => return None,
        None => TopGroups { order: ascending(keys).collect(), limit: (*limit)? },
    };
    (!top.order.is_empty() && top.limit <= KEY_LIMIT_MAX).then_some(top)
}

fn ascending(keys: &[Expr]) -> impl Iterator<Item = SortKey> {
    (0..keys.len() as u32).map(|index| SortKey { index, descending: false, nulls_first: false })
}

fn responses(round: &Round) -> impl Iterator<Item = &Response> {
    round.iter().flat_map(|gathered| &gathered.responses)
}

fn has_spilled(round: &Round) -> bool {
    responses(round).any(|response| !response.buffer.spilled.is_empty())
}

fn batches_mut(round: &mut Round) -> impl Iterator<Item = &mut RecordBatch> {
    round.iter_mut().flat_map(|gathered| &mut gathered.responses).flat_map(|response| &mut response.buffer.batches)
}

/// A group among the first by key is also among the first on every server that has it.
async fn by_keys(halves: &[Half<'_>], top: &TopGroups) -> Fetched {
    let mut gathered = partial_of_all(halves, Some(top)).await?;
    if has_spilled(&gathered) {
        return Ok(None);
    }
    // Groups behind any server's cutoff may lack that server's rows. A later cutoff is found only if it is no looser.
    let mut tightest: Option<Cutoff> = None;
    let within = |cutoff: &Option<Cutoff>, batch: &RecordBatch| match cutoff {
        Some(cutoff) => retain(batch, &cutoff.mask(batch)?),
        None => Ok(batch.clone()),
    };
    for response in responses(&gathered).filter(|response| response.buffer.rows() as u64 >= top.limit) {
        let cutoff = Cutoff::find(top, response.buffer.batches.iter().map(|batch| within(&tightest, batch)))?;
        tightest = cutoff.or(tightest);
    }
    for batch in batches_mut(&mut gathered) {
        *batch = within(&tightest, batch)?;
    }
    Ok(Some(gathered))
}

/// Fetches each server's largest groups, and in a second round the missing shares of the candidates.
async fn by_threshold(halves: &[Half<'_>], keys: &[Expr], score: SortKey, limit: u64) -> Fetched {
    let (call, plan) = &halves[0];
    let listed = (limit * OVERFETCH).max(LISTED_MIN);
    let top = TopGroups { order: [score].into_iter().chain(ascending(keys)).collect(), limit: listed };
    let mut first = partial_of_all(halves, Some(&top)).await?;
    if responses(&first).all(|response| (response.buffer.rows() as u64) < listed) {
        return Ok(Some(first));
    }
    let fields: Vec<_> = keys.iter().map(|key| (key.ty().element().arrow(), SortOptions::default())).collect();
    let scorer = Scorer {
        finalizer: Finalizer::new(plan, call.query.shards.registry())?,
        encoder: RowOrder::new(&fields)?,
        keys: keys.len(),
        score: score.index as usize,
    };
    let found = scorer.lists(&first, listed)?.and_then(|lists| threshold::candidates(&lists, limit as usize));
    let Some(candidates) = found else { return Ok(None) };
    for batch in batches_mut(&mut first) {
        let mask: BooleanArray = scorer.keys(batch)?.iter().map(|key| Some(candidates.groups.contains(key))).collect();
        *batch = retain(batch, &mask)?;
    }
    if candidates.complete {
        return Ok(Some(first));
    }
    // A second round would see other rows than those that the candidates were chosen from.
    if halves.len() > 1 || call.table.tails.is_some() {
        return Ok(None);
    }
    let Some(narrowed) = narrow(plan, keys, &first)? else { return Ok(None) };
    let second = vec![call.partial(&narrowed, None).await?];
    let lists = scorer.lists(&second, u64::MAX)?;
    let reached = lists.is_some_and(|lists| threshold::is_reached(&lists, limit as usize, candidates.threshold));
    let (Ok([mut first]), Ok([mut second])) = (<[_; 1]>::try_from(first), <[_; 1]>::try_from(second)) else {
        return Ok(None);
    };
    if !reached || !first.missing.is_empty() {
        return Ok(None);
    }
    // The first round's statistics describe the query; the second adds its states and its CPU time.
    first.responses.iter_mut().for_each(|response| response.buffer.batches.clear());
    for Response { summary, .. } in &mut second.responses {
        summary.stats = shard::LeafStats { cpu_nanos: summary.stats.cpu_nanos, ..Default::default() };
    }
    second.responses.extend(first.responses);
    Ok(Some(vec![second]))
}

struct Scorer {
    finalizer: Finalizer,
    encoder: RowOrder,
    keys: usize,
    /// Among the finalized columns.
    score: usize,
}

impl Scorer {
    fn keys(&self, batch: &RecordBatch) -> shard_plan::Result<Vec<GroupKey>> {
        Ok(self.encoder.rows(&batch.columns()[..self.keys])?.iter().map(|row| row.data().into()).collect())
    }

    /// `None` if a score is NULL or not finite, or is on disk.
    fn lists(&self, gathered: &Round, listed: u64) -> shard_plan::Result<Option<Vec<ServerList<GroupKey>>>> {
        let mut lists = Vec::new();
        for response in responses(gathered) {
            let mut scores = Vec::new();
            for batch in &response.buffer.batches {
                let Some(values) = finite(self.finalizer.finalize(batch)?.column(self.score)) else { return Ok(None) };
                scores.extend(self.keys(batch)?.into_iter().zip(values));
            }
            lists.push(ServerList { truncated: scores.len() as u64 >= listed, scores });
        }
        Ok((!has_spilled(gathered)).then_some(lists))
    }
}

fn finite(column: &ArrayRef) -> Option<Vec<f64>> {
    let values: Vec<f64> = match column.as_primitive_opt::<Int64Type>() {
        Some(integers) => integers.values().iter().map(|value| *value as f64).collect(),
        None => column.as_primitive_opt::<Float64Type>()?.values().to_vec(),
    };
    (column.null_count() == 0 && values.iter().all(|value| value.is_finite())).then_some(values)
}

/// Restricts the plan to the candidates' values of each key that is a plain column. Further groups may pass, but each
/// passes whole. `None` if there is no such key.
fn narrow(plan: &LeafPlan, keys: &[Expr], candidates: &Round) -> shard_plan::Result<Option<LeafPlan>> {
    let mut terms = Vec::new();
    for (index, key) in keys.iter().enumerate() {
        let Expr::Column { ty: ty @ Type { multi: false, data }, .. } = *key else { continue };
        let (mut values, mut has_null) = (Vec::new(), false);
        for batch in responses(candidates).flat_map(|response| &response.buffer.batches) {
            for row in 0..batch.num_rows() {
                match scalar_at(&**batch.column(index), ty, row)? {
                    Scalar::Null(_) => has_null = true,
                    value => values.push(value),
                }
            }
        }
        let list = Box::new(Expr::Literal(Scalar::List(data, values.into())));
        let listed = Expr::In { expr: Box::new(key.clone()), list, negated: false };
        let is_null = Expr::IsNull { expr: Box::new(key.clone()), negated: false };
        terms.push(if has_null { Expr::Or(vec![listed, is_null]) } else { listed });
    }
    if terms.is_empty() {
        return Ok(None);
    }
    terms.extend(plan.filter.clone());
    let filter = if terms.len() == 1 { terms.pop() } else { Some(Expr::And(terms)) };
    Ok(Some(LeafPlan { filter, ..plan.clone() }))
}
