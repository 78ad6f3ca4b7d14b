//! Runs a plan: the leaves by whoever has the data, the rest here.

use crate::error::{Result, SqlError};
use crate::execution::explain::{explain, explain_analyze};
use crate::execution::inline::History;
use crate::execution::leaves::LeafContext;
use crate::execution::operators::{self, Operator};
use crate::plan::{Body, Explain, First, Plan, Planned, ResultColumn};
use crate::pushdown::extract::LISTED;
use crate::stats::LeafStats;
use crate::typing::conform;
use cluster_types::ErrorCode;
use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use futures::future::{AbortHandle, abortable};
use shard_plan::eval::value::scalar_at;
use shard_plan::limits::WorkLimit;
use shard_plan::memory::{Reservation, column_bytes};
use shard_plan::reduce_exec::{Reducer, is_answer};
use shard_plan::sort::{SortOptions, sort_indices};
use shard_plan::spill::{SpilledBatch, read_batch};
use shard_plan::{LeafPlan, ReducePlan, Scalar, Type};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

pub use crate::context::ExecuteContext;

/// A leaf's answer of more rows is reduced on a thread of its own: on the edge it would stand in front of small queries.
const REDUCE_IN_PLACE_ROWS: usize = 8192;
const REDUCE_IN_PLACE_BYTES: usize = 4 << 20;

/// What a leaf answers: rows or states as the plan's output says, and what it cost.
#[derive(Debug, Clone, Default)]
pub struct LeafAnswer {
    pub batches: Vec<RecordBatch>,
    /// More groups, on the disk of the query's budget.
    pub spilled: Vec<SpilledBatch>,
    /// No group is in two batches: one server has merged them all.
    pub merged: bool,
    /// Groups are finished: keys and values.
    pub finished: bool,
    pub stats: LeafStats,
}

impl LeafAnswer {
    pub(super) fn rows(&self) -> usize {
        let spilled: usize = self.spilled.iter().map(|batch| batch.rows).sum();
        self.batches.iter().map(RecordBatch::num_rows).sum::<usize>() + spilled
    }
}

pub type LeafFuture<'a> = Pin<Box<dyn Future<Output = Result<LeafAnswer>> + Send + 'a>>;

/// A part of a table's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Portion {
    pub at: usize,
    pub of: usize,
}

impl Portion {
    pub const WHOLE: Portion = Portion { at: 0, of: 1 };
}

/// Runs leaves where the data is. Dropping the future cancels the leaf.
pub trait LeafRunner: Send + Sync {
    fn run<'a>(&'a self, leaf: Arc<LeafPlan>, params: Arc<[Scalar]>, portion: Portion) -> LeafFuture<'a>;

    /// Rows of the leaf's table, whatever its filter: the smaller side of a join is read first.
    fn table_rows(&self, leaf: &LeafPlan) -> u64;

    /// How many portions of the table a leaf that only reads rows is asked for, so that no answer is a whole table.
    fn portions(&self, _leaf: &LeafPlan) -> usize {
        1
    }

    /// Cores that the operators above the leaves may use.
    fn cores(&self) -> usize {
        1
    }

    /// The most keys that a runtime filter may send to the leaf.
    fn filter_keys_max(&self, _leaf: &LeafPlan) -> usize {
        1 << 16
    }
}

/// The answer.
#[derive(Debug, Clone)]
pub struct QueryResult {
    pub columns: Vec<ResultColumn>,
    /// Columns in the Arrow form of their types; at least one batch.
    pub batches: Vec<RecordBatch>,
    pub stats: LeafStats,
    /// Time outside the leaves.
    pub reduce_nanos: u64,
    /// What ran above the leaves, if [`ExecuteContext::measured`].
    pub operators: Option<Operator>,
}

impl QueryResult {
    pub fn rows(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }
}

/// Runs a planned query, or explains it.
pub async fn execute(planned: &Planned, runner: Arc<dyn LeafRunner>, context: &ExecuteContext) -> Result<QueryResult> {
    Ok(super::page::cut(planned, execute_uncut(planned, runner, context).await?))
}

pub(crate) async fn execute_uncut(
    planned: &Planned,
    runner: Arc<dyn LeafRunner>,
    context: &ExecuteContext,
) -> Result<QueryResult> {
    match planned.explain {
        None => run(planned, runner, context).await,
        Some(Explain::Plan) => explain(planned),
        Some(Explain::Analyze) => {
            let start = Instant::now();
            let result = run(planned, runner, context).await?;
            explain_analyze(planned, &result, nanos(start))
        }
    }
}

async fn run(planned: &Planned, runner: Arc<dyn LeafRunner>, context: &ExecuteContext) -> Result<QueryResult> {
    context.check()?;
    let plan = planned.plan.clone();
    match &plan.body {
        Body::Leaf { leaf, reduce } => match (run_leaf(planned, leaf, reduce, &*runner, context).await, &plan.joined) {
            // The list of a subquery got too long, or the scan that looks values up in it.
            (Err(error), Some(joined)) if error.code == ErrorCode::ServerResourceLimitExceeded => {
                run_above(joined.clone(), planned, runner, context).await
            }
            (result, _) => result,
        },
        Body::Above { .. } => run_above(plan, planned, runner, context).await,
    }
}

pub(crate) async fn run_leaf(
    planned: &Planned,
    leaf: &Arc<LeafPlan>,
    reduce: &Arc<ReducePlan>,
    runner: &dyn LeafRunner,
    context: &ExecuteContext,
) -> Result<QueryResult> {
    let plan = &planned.plan;
    let (params, before, _memory) = with_subqueries(planned, runner, context).await?;
    let mut answer = runner.run(leaf.clone(), params.clone(), Portion::WHOLE).await?;
    let start = Instant::now();
    context.check()?;
    let (batch, limited) = reduce_anywhere(leaf, reduce, &mut answer, &params, context).await?;
    answer.stats.num_groups_limit_reached |= limited;
    let operators = (context.measured && !before.is_empty())
        .then(|| operators::with_subqueries(plan, &params, &answer.stats, &before));
    before.iter().for_each(|before| answer.stats.merge(before));
    let batch = shaped(&batch, &plan.columns)?;
    let reduce_nanos = nanos(start);
    Ok(QueryResult {
        columns: plan.columns.clone(),
        batches: vec![batch],
        stats: answer.stats,
        reduce_nanos,
        operators,
    })
}

/// Reduces on the calling thread if that is little work, otherwise on a thread of the query's own.
async fn reduce_anywhere(
    leaf: &Arc<LeafPlan>,
    reduce: &Arc<ReducePlan>,
    answer: &mut LeafAnswer,
    params: &Arc<[Scalar]>,
    context: &ExecuteContext,
) -> Result<(RecordBatch, bool)> {
    if answer.rows() <= REDUCE_IN_PLACE_ROWS && answer.spilled.is_empty() {
        let (batches, limit) = (answer.batches.clone(), WorkLimit::new(REDUCE_IN_PLACE_BYTES));
        match reduced(leaf, reduce, answer, params, context) {
            Err(_) if limit.is_reached() => answer.batches = batches,
            outcome => return outcome,
        }
    }
    let (leaf, reduce, params, own) = (leaf.clone(), reduce.clone(), params.clone(), context.clone());
    let mut answer = LeafAnswer {
        batches: std::mem::take(&mut answer.batches),
        spilled: std::mem::take(&mut answer.spilled),
        merged: answer.merged,
        finished: answer.finished,
        stats: LeafStats::default(),
    };
    let task = context.threads.spawn_blocking(move || {
        let _meter = own.budget.meter_thread();
        reduced(&leaf, &reduce, &mut answer, &params, &own)
    });
    task.await.map_err(ended)?
}

fn leaf_context(plan: &Plan, planned: &Planned, runner: Arc<dyn LeafRunner>, context: &ExecuteContext) -> LeafContext {
    let params = if plan.params.is_empty() { Arc::from([]) } else { planned.params.clone() };
    LeafContext::new(runner, context.clone()).with_params(params)
}

fn may_be_inline(planned: &Planned, context: &ExecuteContext) -> bool {
    planned.cached
        && !context.measured
        && matches!(crate::execution::run_above::parallelism(&planned.options), Ok(None))
}

/// Runs a plan on this thread if its last runs were small. `None` if they were not, or this one is not.
pub(crate) async fn run_inline(
    plan: &Plan,
    planned: &Planned,
    runner: &Arc<dyn LeafRunner>,
    context: &ExecuteContext,
) -> Option<QueryResult> {
    let history = History::of(plan).filter(|history| history.is_small() && may_be_inline(planned, context))?;
    let (leaves, start) = (leaf_context(plan, planned, runner.clone(), context).inline(), Instant::now());
    let (batches, leaves) = Box::pin(history.run(plan, leaves)).await?;
    let (columns, stats, reduce_nanos) = (plan.columns.clone(), leaves.stats(), nanos(start));
    Some(QueryResult { columns, batches, stats, reduce_nanos, operators: None })
}

async fn run_above(
    plan: Arc<Plan>,
    planned: &Planned,
    runner: Arc<dyn LeafRunner>,
    context: &ExecuteContext,
) -> Result<QueryResult> {
    let parallelism = crate::execution::run_above::parallelism(&planned.options)?;
    let start = Instant::now();
    if let Some(result) = run_inline(&plan, planned, &runner, context).await {
        return Ok(result);
    }
    let (leaves, may_be_inline) =
        (Arc::new(leaf_context(&plan, planned, runner, context)), may_be_inline(planned, context));
    let (work, asked) =
        abortable(crate::execution::run_above::run(plan.clone(), leaves.clone(), parallelism, may_be_inline));
    // Dropping this future drops the guard, which ends the work.
    let _guard = AbortOnDrop(asked.clone());
    let watched = context.clone();
    let task = context.threads.spawn_blocking(move || crate::functions::watch::run(watched, asked, work));
    let waited = match context.deadline {
        Some(deadline) => tokio::time::timeout_at(deadline.into(), task)
            .await
            .map_err(|_| SqlError::new(ErrorCode::ExecutionTimeout, "the query ran past its timeout (timeoutMs)"))?,
        None => task.await,
    };
    let (batches, operators) = waited.map_err(ended)??;
    let stats = leaves.stats();
    let reduce_nanos = nanos(start);
    Ok(QueryResult { columns: plan.columns.clone(), batches, stats, reduce_nanos, operators })
}

/// The parameters with the values of the subqueries, which run one after the other: they may be parameters of each other. What each
/// of them cost, and the memory of lists. Where one gets too long the error is that of too little memory.
async fn with_subqueries(
    planned: &Planned,
    runner: &dyn LeafRunner,
    context: &ExecuteContext,
) -> Result<(Arc<[Scalar]>, Vec<LeafStats>, Reservation)> {
    let mut params = planned.params.clone();
    let (mut stats, mut memory, mut held) = (Vec::new(), Reservation::new(context.budget.clone()), 0);
    for First { param, leaf, reduce } in &planned.plan.first {
        let mut answer = runner.run(leaf.clone(), params.clone(), Portion::WHOLE).await?;
        context.check()?;
        let (rows, limited) = reduce_anywhere(leaf, reduce, &mut answer, &params, context).await?;
        answer.stats.num_groups_limit_reached |= limited;
        let slot = &planned.plan.params[*param];
        let column = conform(rows.column(0), slot.ty)?;
        let value = if slot.list {
            // A value and its share of the column's bytes.
            held += rows.num_rows() * size_of::<Scalar>() + column_bytes(std::slice::from_ref(&column));
            memory.resize(held)?;
            if rows.num_rows() as u64 > LISTED {
                let message = format!("the list of a subquery has more than {LISTED} values");
                return Err(SqlError::new(ErrorCode::ServerResourceLimitExceeded, message));
            }
            list_of(&column, slot.ty)?
        } else {
            scalar_at(&*column, slot.ty, 0)?
        };
        params = params.iter().enumerate().map(|(at, old)| if at == *param { &value } else { old }).cloned().collect();
        stats.push(answer.stats);
    }
    Ok((params, stats, memory))
}

/// The values of a column, ascending: whoever looks them up in a dictionary goes through it once.
fn list_of(column: &ArrayRef, ty: Type) -> Result<Scalar> {
    let order = sort_indices(&[(column.clone(), SortOptions::default())], None)?;
    let values = order.values().iter().map(|row| scalar_at(&**column, ty, *row as usize));
    Ok(Scalar::List(ty.data, values.collect::<shard_plan::Result<_>>()?))
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn nanos(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

/// Merges a leaf's batches into rows; true when `numGroupsLimit` changed them.
pub(crate) fn reduced(
    leaf: &LeafPlan,
    reduce: &ReducePlan,
    answer: &mut LeafAnswer,
    params: &[Scalar],
    context: &ExecuteContext,
) -> Result<(RecordBatch, bool)> {
    if let ([groups], true, true) = (answer.batches.as_slice(), answer.spilled.is_empty(), answer.finished)
        && is_answer(reduce, groups)
    {
        return Ok((groups.clone(), false));
    }
    let budget = context.budget.clone();
    let mut reducer = if answer.finished && !answer.batches.is_empty() {
        Reducer::of_finished(reduce, &context.registry, params, budget)?
    } else {
        let mut reducer = Reducer::with_budget(reduce, &context.registry, params, budget)?;
        reducer.name_columns(&leaf.columns.iter().map(|c| c.name.clone()).collect());
        if let Some(limit) = leaf.options.num_groups_limit {
            reducer.limit_groups(limit)?;
        }
        reducer
    };
    // The leaf's part of the budget has ended: what waits here is held here until the reducer holds it.
    let bytes: Vec<usize> = answer.batches.iter().map(|batch| column_bytes(batch.columns())).collect();
    let mut left: usize = bytes.iter().sum();
    let mut waiting = Reservation::new(context.budget.clone());
    waiting.resize(left)?;
    for (batch, bytes) in std::mem::take(&mut answer.batches).into_iter().zip(bytes) {
        context.check()?;
        left -= bytes;
        waiting.resize(left)?;
        match answer {
            LeafAnswer { finished: true, .. } => reducer.push_finished(&batch)?,
            LeafAnswer { merged: true, .. } => reducer.push_whole(&batch)?,
            _ => reducer.push(batch)?,
        }
    }
    for spilled in std::mem::take(&mut answer.spilled) {
        context.check()?;
        let Some(file) = context.budget.spill() else {
            return Err(SqlError::new(
                ErrorCode::Internal,
                "a leaf's groups are on a disk that this query does not have",
            ));
        };
        let batch = read_batch(file, spilled)?;
        if answer.merged { reducer.push_whole(&batch)? } else { reducer.push(batch)? }
    }
    let limited = reducer.groups_limit_reached();
    Ok((reducer.finish()?, limited))
}

pub(crate) fn ended(e: tokio::task::JoinError) -> SqlError {
    SqlError::new(ErrorCode::Internal, format!("the query's task ended: {e}"))
}

/// The batch in the exact types and names of the answer.
pub(crate) fn shaped(batch: &RecordBatch, columns: &[ResultColumn]) -> Result<RecordBatch> {
    let fits = |(array, column): (&ArrayRef, &ResultColumn)| *array.data_type() == column.ty.arrow();
    if batch.columns().iter().zip(columns).all(fits) {
        return Ok(batch.clone());
    }
    let arrays = batch.columns().iter().zip(columns).map(|(a, c)| conform(a, c.ty)).collect::<Result<Vec<_>>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    RecordBatch::try_new_with_options(answer_schema(columns), arrays, &options)
        .map_err(|e| SqlError::execution(e.to_string()))
}

pub(crate) fn answer_schema(columns: &[ResultColumn]) -> SchemaRef {
    Arc::new(Schema::new(columns.iter().map(|c| crate::typing::field(&c.name, c.ty)).collect::<Vec<_>>()))
}
