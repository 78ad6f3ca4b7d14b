//! Runs what is above the leaves: DataFusion's physical plan, under the query's budget, deadline and disk.

use crate::checkpoint::interruptible;
use crate::error::{Result, SqlError, external, from_datafusion};
use crate::execution::execute::{answer_schema, shaped};
use crate::execution::join::ChooseJoins;
use crate::execution::leaves::LeafContext;
use crate::execution::operators::{self, Operator};
use crate::execution::orders::HideEqualities;
use crate::execution::pool::BudgetPool;
use crate::functions::batch_memory::{self, BATCH_ROWS, batch_rows};
use crate::functions::watch::WatchPlan;
use crate::plan::{Body, Plan};
use cluster_types::ErrorCode;
use datafusion::arrow::array::RecordBatch;
use datafusion::common::Result as DfResult;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::{SessionState, SessionStateBuilder, TaskContext};
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion::prelude::SessionConfig;
use futures::StreamExt;
use shard_plan::memory::{Reservation, column_bytes};
use std::sync::Arc;

/// The most that a sort keeps for the merge of what it wrote to disk.
const MERGE_BYTES: usize = 10 << 20;

/// What can be run again after a reset. Others, such as a scalar subquery, share what they found with their copies.
const REPEATABLE: &[&str] = &[
    "AggregateExec",
    "BoundedWindowAggExec",
    "CooperativeExec",
    "CrossJoinExec",
    "EmptyExec",
    "FilterExec",
    "GlobalLimitExec",
    "HashJoinExec",
    "JoinExec",
    "LeafExec",
    "LocalLimitExec",
    "PlaceholderRowExec",
    "ProjectionExec",
    "SortExec",
    "SortExec(TopK)",
    "UnionExec",
    "WindowAggExec",
];

/// Runs the plan to the end: the answer, and what DataFusion measured if that is wanted.
pub async fn run(plan: Arc<Plan>, leaves: Arc<LeafContext>) -> Result<(Vec<RecordBatch>, Option<Operator>)> {
    if let Body::Above { plan, .. } = &plan.body {
        batch_memory::start(plan, leaves.budget().limit())
            .map_err(|e| from_datafusion(e, ErrorCode::QueryExecution))?;
    }
    loop {
        let rows = batch_rows();
        match run_once(plan.clone(), leaves.clone()).await {
            Err(_) if batch_rows() < rows => leaves.forget_runs(),
            outcome => return outcome,
        }
    }
}

async fn run_once(plan: Arc<Plan>, leaves: Arc<LeafContext>) -> Result<(Vec<RecordBatch>, Option<Operator>)> {
    let failed = |e| from_datafusion(e, ErrorCode::QueryExecution);
    let (config, runtime) = (config(&leaves), runtime(&leaves)?);
    let physical = operators(&plan, &config, &runtime).await.map_err(failed)?;
    let task = Arc::new(TaskContext::default().with_session_config(config).with_runtime(runtime));
    let mut stream = execute_stream(physical.clone(), task).map_err(failed)?;
    let mut batches = Vec::new();
    let mut held = 0;
    let mut memory = Reservation::new(leaves.budget().clone());
    while let Some(batch) = stream.next().await {
        let batch = shaped(&batch.map_err(failed)?, &plan.columns)?;
        held += column_bytes(batch.columns());
        memory.resize(held)?;
        batches.push(batch);
    }
    if batches.is_empty() {
        batches.push(RecordBatch::new_empty(answer_schema(&plan.columns)));
    }
    Ok((batches, leaves.context.measured.then(|| operators::above(&physical, &leaves))))
}

/// The plan's operators, for one run.
async fn operators(plan: &Plan, config: &SessionConfig, runtime: &Arc<RuntimeEnv>) -> DfResult<Arc<dyn ExecutionPlan>> {
    let Body::Above { plan: logical, operators: known, .. } = &plan.body else {
        return Err(external(SqlError::planning("a leaf has no operators above it")));
    };
    // Some operators fix their batch size when they are planned.
    let is_default = batch_rows() == BATCH_ROWS;
    if let Some(known) = known.get().filter(|_| is_default) {
        return reset_plan_states(known.clone());
    }
    let state = session(config.clone(), runtime.clone());
    let mut planning = state.query_planner().create_physical_plan(logical, &state);
    let made =
        std::future::poll_fn(|context| interruptible(None, 0, || planning.as_mut().poll(context)).map_err(external)?)
            .await?;
    if !is_default || !is_repeatable(&made) {
        return Ok(made);
    }
    reset_plan_states(known.get_or_init(|| made).clone())
}

fn is_repeatable(plan: &Arc<dyn ExecutionPlan>) -> bool {
    REPEATABLE.contains(&plan.name()) && plan.children().into_iter().all(is_repeatable)
}

fn config(leaves: &Arc<LeafContext>) -> SessionConfig {
    let mut config = SessionConfig::new()
        .with_batch_size(batch_rows())
        .with_target_partitions(1)
        .with_repartition_joins(false)
        .with_sort_spill_reservation_bytes((leaves.budget().limit() / 16).min(MERGE_BYTES))
        .with_extension(leaves.clone());
    // The planners of plans and of expressions disagree on whether `x IS TRUE` may be NULL.
    config.options_mut().execution.skip_physical_aggregate_schema_check = true;
    let optimizer = &mut config.options_mut().optimizer;
    // It fails on a DISTINCT with a LIMIT and no order, and drops groups whose MIN or MAX is NULL.
    optimizer.enable_topk_aggregation = false;
    // Of a window's partly ordered rows it would ask for an order that no key has.
    optimizer.enable_distinct_aggregation_soft_limit = false;
    // No leaf reads them, and a join's sides could not be swapped any more.
    optimizer.enable_dynamic_filter_pushdown = false;
    optimizer.enable_join_dynamic_filter_pushdown = false;
    optimizer.enable_topk_dynamic_filter_pushdown = false;
    optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    config
}

fn runtime(leaves: &LeafContext) -> Result<Arc<RuntimeEnv>> {
    let pool = Arc::new(BudgetPool::new(leaves.budget().clone()));
    let runtime = RuntimeEnvBuilder::new().with_memory_pool(pool).build();
    let mut runtime = runtime.map_err(|e| from_datafusion(e, ErrorCode::QueryExecution))?;
    runtime.disk_manager = leaves.context.disk.0.clone();
    Ok(Arc::new(runtime))
}

fn session(config: SessionConfig, runtime: Arc<RuntimeEnv>) -> SessionState {
    let mut rules = PhysicalOptimizer::new().rules;
    let after_selection = rules.iter().position(|rule| rule.name() == "join_selection").map_or(0, |at| at + 1);
    rules.insert(after_selection, Arc::new(ChooseJoins));
    rules.insert(after_selection, Arc::new(HideEqualities));
    rules.push(Arc::new(WatchPlan));
    SessionStateBuilder::new()
        .with_config(config)
        .with_runtime_env(runtime)
        .with_physical_optimizer_rules(rules)
        .build()
}
