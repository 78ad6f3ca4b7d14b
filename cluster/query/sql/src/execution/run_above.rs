//! Runs what is above the leaves: DataFusion's physical plan, under the query's budget, deadline and disk.

use crate::checkpoint::interruptible;
use crate::error::{Result, SqlError, external, from_datafusion};
use crate::execution::barrier::Barriers;
use crate::execution::execute::{answer_schema, shaped};
use crate::execution::inline::History;
use crate::execution::join::ChooseJoins;
use crate::execution::leaf_table::LeafTable;
use crate::execution::leaves::LeafContext;
use crate::execution::operators::{self, Operator};
use crate::execution::orders::HideEqualities;
use crate::execution::pool::BudgetPool;
use crate::execution::shared::physical_plan;
use crate::execution::window::{PushTopN, StreamWindows};
use crate::execution::workers;
use crate::functions::batch_memory::{self, BATCH_ROWS, batch_rows};
use crate::functions::watch::{self, WatchPlan};
use crate::plan::{Body, Plan};
use crate::spill::SpillDisk;
use crate::traverse::TraversePlan;
use cluster_statement::QueryOptions;
use cluster_types::ErrorCode;
use datafusion::arrow::array::RecordBatch;
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::source_as_provider;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::{SessionState, SessionStateBuilder, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, execute_stream};
use datafusion::prelude::SessionConfig;
use futures::StreamExt;
use shard_plan::memory::{Reservation, column_bytes};
use std::sync::{Arc, OnceLock};

/// The most that a sort keeps for the merge of what it wrote to disk.
const MERGE_BYTES: usize = 10 << 20;

/// The query option that sets the number of partitions.
const PARALLELISM: &str = "stageParallelism";
pub(crate) const PARALLELISM_MAX: u64 = 256;
/// Without it, a partition is worth its thread for so many rows out of the leaves, and needs so much of the query's memory.
const PARTITION_ROWS: f64 = 65_536.0;
const PARTITION_BYTES: usize = 128 << 20;
/// Lets an array replace the hash table of a join whose integer keys fill this share of their range.
const DENSE_KEYS: f64 = 0.02;

/// What can be run again after a reset. Others, such as a scalar subquery, share what they found with their copies.
const REPEATABLE: &[&str] = &[
    "AggregateExec",
    "BoundedWindowAggExec",
    "CoalescePartitionsExec",
    "CooperativeExec",
    "CrossJoinExec",
    "EmptyExec",
    "FilterExec",
    "GlobalLimitExec",
    "HashJoinExec",
    "JoinExec",
    "LeafExec",
    "LocalLimitExec",
    "PackedSortExec",
    "PartitionTopNExec",
    "PlaceholderRowExec",
    "ProjectionExec",
    "RepartitionExec",
    "SharedScanExec",
    "SortExec",
    "SortExec(TopK)",
    "SortPreservingMergeExec",
    "StreamingWindowExec",
    "UnionExec",
    "WindowAggExec",
    "WithSharedExec",
];

/// Marks the session that plans the operators of an inline run.
struct Inline;

type Answer = (Vec<RecordBatch>, Option<Operator>);

/// The partitions that a query asks for.
pub fn parallelism(options: &QueryOptions) -> Result<Option<usize>> {
    match options.number(PARALLELISM)? {
        None => Ok(None),
        Some(count @ 1..=PARALLELISM_MAX) => Ok(Some(count as usize)),
        Some(_) => Err(SqlError::validation(format!("query option {PARALLELISM} must be from 1 to {PARALLELISM_MAX}"))),
    }
}

/// Runs the plan to the end: the answer, and what DataFusion measured if that is wanted.
pub async fn run(
    plan: Arc<Plan>,
    leaves: Arc<LeafContext>,
    parallelism: Option<usize>,
    is_reused: bool,
) -> Result<Answer> {
    let Body::Above { plan: logical, .. } = &plan.body else {
        return Err(SqlError::planning("a leaf has no operators above it"));
    };
    let failed = |e| from_datafusion(e, ErrorCode::QueryExecution);
    watch::set_params(&leaves.params);
    batch_memory::start(logical, leaves.budget().limit()).map_err(failed)?;
    let usual = usual_partitions(logical, &leaves).map_err(failed)?;
    let answer = run_in_partitions(&plan, &leaves, parallelism, usual).await?;
    if let Some(history) = History::of(&plan).filter(|_| is_reused) {
        history.record(logical, &leaves).await;
    }
    Ok(answer)
}

async fn run_in_partitions(
    plan: &Arc<Plan>,
    leaves: &Arc<LeafContext>,
    parallelism: Option<usize>,
    usual: usize,
) -> Result<Answer> {
    let partitions = if batch_memory::allows_threads() { parallelism.unwrap_or(usual) } else { 1 };
    if partitions > 1 {
        // In memory only. One partition needs less, and can spill.
        let work = run_once(plan.clone(), leaves.clone(), partitions, partitions == usual);
        match workers::run(partitions, leaves.cores().max(partitions), work).await {
            Ok(Some(answer)) => return Ok(answer),
            Err(error) if error.code != ErrorCode::ServerResourceLimitExceeded => return Err(error),
            Ok(None) | Err(_) => leaves.forget_runs(),
        }
    }
    loop {
        let rows = batch_rows();
        match run_once(plan.clone(), leaves.clone(), 1, usual == 1).await {
            Err(_) if batch_rows() < rows => leaves.forget_runs(),
            Err(error) if can_spill_more(&error, leaves) && batch_memory::shrink_buffers(leaves.budget().limit()) => {
                // Lets the aborted tasks free their memory.
                tokio::task::yield_now().await;
                leaves.forget_runs();
            }
            outcome => return outcome,
        }
    }
}

fn can_spill_more(error: &SqlError, leaves: &LeafContext) -> bool {
    // A scan that has filled the disk has the same error code.
    let has_disk = leaves.context.disk.0.tmp_files_enabled() && !error.message.contains("--spill-mib");
    error.code == ErrorCode::ServerResourceLimitExceeded && has_disk
}

/// What a node's cores and a query's memory allow.
pub(crate) fn partitions_max(cores: usize, memory: usize) -> usize {
    cores.min(memory / PARTITION_BYTES).max(1)
}

fn usual_partitions(plan: &LogicalPlan, leaves: &LeafContext) -> DfResult<usize> {
    let (most, mut rows) = (partitions_max(leaves.cores(), leaves.budget().limit()), 0.0);
    if most > 1 {
        plan.visit_nodes(|node| {
            if let LogicalPlan::TableScan(scan) = node
                && let Some(leaf) = source_as_provider(&scan.source)?.downcast_ref::<LeafTable>()
            {
                rows += leaf.estimate(leaves).rows;
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    Ok(((rows / PARTITION_ROWS) as usize).min(most).max(1))
}

/// `is_usual`: the operators are worth keeping for the next run.
async fn run_once(plan: Arc<Plan>, leaves: Arc<LeafContext>, partitions: usize, is_usual: bool) -> Result<Answer> {
    let failed = |e| from_datafusion(e, ErrorCode::QueryExecution);
    let disk = if partitions == 1 { leaves.context.disk.clone() } else { SpillDisk::none()? };
    let (config, runtime) = (config(&leaves).with_target_partitions(partitions), runtime_with(&leaves, &disk)?);
    let physical = operators(&plan, &config, &runtime, is_usual).await.map_err(failed)?;
    let batches = collect(&plan, physical.clone(), config, runtime, &leaves).await?;
    Ok((batches, leaves.context.measured.then(|| operators::above(&physical, &leaves))))
}

/// Runs operators to their end.
pub(super) async fn collect(
    plan: &Plan,
    physical: Arc<dyn ExecutionPlan>,
    config: SessionConfig,
    runtime: Arc<RuntimeEnv>,
    leaves: &LeafContext,
) -> Result<Vec<RecordBatch>> {
    let failed = |e| from_datafusion(e, ErrorCode::QueryExecution);
    let (scalar, higher_order, aggregate, window) = Default::default();
    let task = TaskContext::new(None, String::new(), config, scalar, higher_order, aggregate, window, runtime);
    let mut stream = execute_stream(physical, Arc::new(task)).map_err(failed)?;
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
    Ok(batches)
}

/// The plan's operators, for one run.
async fn operators(
    plan: &Plan,
    config: &SessionConfig,
    runtime: &Arc<RuntimeEnv>,
    is_usual: bool,
) -> DfResult<Arc<dyn ExecutionPlan>> {
    let Body::Above { plan: logical, operators: known, .. } = &plan.body else {
        return Err(external(SqlError::planning("a leaf has no operators above it")));
    };
    // Some operators fix their batch size when they are planned.
    let is_default = is_usual && batch_rows() == BATCH_ROWS;
    if let Some(known) = known.get().filter(|known| is_default && fits(known, config.target_partitions())) {
        return reset_plan_states(known.clone());
    }
    let made = plan_operators(logical, config.clone(), runtime.clone()).await?;
    if !is_default || known.get().is_some() || !is_repeatable(&made) {
        return Ok(made);
    }
    reset_plan_states(known.get_or_init(|| made).clone())
}

async fn plan_operators(
    plan: &LogicalPlan,
    config: SessionConfig,
    runtime: Arc<RuntimeEnv>,
) -> DfResult<Arc<dyn ExecutionPlan>> {
    let is_inline = config.get_extension::<Inline>().is_some();
    let mut state = session(plan, config, runtime);
    if is_inline {
        // So few rows need no yielding, and each operator takes time to reset and start.
        let rules = state.physical_optimizers().iter().filter(|rule| rule.name() != "EnsureCooperative").cloned().collect();
        state = SessionStateBuilder::new_from_existing(state).with_physical_optimizer_rules(rules).build();
    }
    let mut planning = Box::pin(physical_plan(plan, &state));
    std::future::poll_fn(|context| interruptible(None, 0, || planning.as_mut().poll(context)).map_err(external)?).await
}

/// The plan's operators for these settings, if they can be run many times.
pub(super) async fn repeatable_operators(
    plan: &LogicalPlan,
    settings: &SessionConfig,
    leaves: &Arc<LeafContext>,
) -> DfResult<Option<Arc<dyn ExecutionPlan>>> {
    let runtime = runtime_with(leaves, &leaves.context.disk).map_err(external)?;
    Ok(Some(plan_operators(plan, settings.clone().with_extension(leaves.clone()).with_extension(Arc::new(Inline)), runtime).await?)
        .filter(is_repeatable))
}

/// A table may have grown or shrunk since the operators were made. Those of several partitions must not run with a disk.
fn fits(plan: &Arc<dyn ExecutionPlan>, partitions: usize) -> bool {
    fn widest_scan(plan: &Arc<dyn ExecutionPlan>) -> usize {
        let below = plan.children().into_iter().map(widest_scan).max();
        below.unwrap_or_else(|| plan.output_partitioning().partition_count())
    }
    widest_scan(plan) == partitions
}

fn is_repeatable(plan: &Arc<dyn ExecutionPlan>) -> bool {
    REPEATABLE.contains(&plan.name()) && plan.children().into_iter().all(is_repeatable)
}

pub(crate) fn config(leaves: &Arc<LeafContext>) -> SessionConfig {
    settings(leaves).with_extension(leaves.clone())
}

/// For one partition, and without anything of the query itself.
pub(super) fn settings(leaves: &LeafContext) -> SessionConfig {
    let mut config = SessionConfig::new()
        .with_batch_size(batch_rows())
        .with_target_partitions(1)
        .with_repartition_joins(false)
        // Leaves and joins have all partitions from the start, and an input that has one keeps its order.
        .with_round_robin_repartition(false)
        .with_sort_spill_reservation_bytes((leaves.budget().limit() / 16).min(MERGE_BYTES));
    // The planners of plans and of expressions disagree on whether `x IS TRUE` may be NULL.
    config.options_mut().execution.skip_physical_aggregate_schema_check = true;
    config.options_mut().execution.perfect_hash_join_min_key_density = DENSE_KEYS;
    let optimizer = &mut config.options_mut().optimizer;
    // It fails on a DISTINCT with a LIMIT and no order, and drops groups whose MIN or MAX is NULL.
    optimizer.enable_topk_aggregation = false;
    // Of a window's partly ordered rows it would ask for an order that no key has.
    optimizer.enable_distinct_aggregation_soft_limit = false;
    // It underestimates how many rows a window function reads ahead.
    optimizer.enable_window_limits = false;
    // No leaf reads them, and a join's sides could not be swapped any more.
    optimizer.enable_dynamic_filter_pushdown = false;
    optimizer.enable_join_dynamic_filter_pushdown = false;
    optimizer.enable_topk_dynamic_filter_pushdown = false;
    optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    config
}

pub(super) fn runtime_with(leaves: &LeafContext, disk: &SpillDisk) -> Result<Arc<RuntimeEnv>> {
    // No operator uses its caches or object stores, which take longer to make than a small query to run.
    static SHARED: OnceLock<RuntimeEnv> = OnceLock::new();
    let mut runtime = match SHARED.get() {
        Some(shared) => shared.clone(),
        None => {
            let built = RuntimeEnvBuilder::new().build().map_err(|e| from_datafusion(e, ErrorCode::QueryExecution))?;
            SHARED.get_or_init(|| built).clone()
        }
    };
    runtime.memory_pool = Arc::new(BudgetPool::new(leaves.budget().clone()));
    runtime.disk_manager = disk.0.clone();
    Ok(Arc::new(runtime))
}

pub(crate) fn session(plan: &LogicalPlan, config: SessionConfig, runtime: Arc<RuntimeEnv>) -> SessionState {
    let mut rules = PhysicalOptimizer::new().rules;
    // Filters are in place already, and these rules can expand one exponentially in a step that cannot be cancelled.
    rules.retain(|rule| !rule.name().starts_with("FilterPushdown"));
    // After a spill, an `array_agg` whose input it marks as sorted is reversed twice.
    rules.retain(|rule| rule.name() != "OptimizeAggregateOrder");
    // A second pass confuses the input and output columns of a filter that the first has given a projection.
    let mut is_first = true;
    rules.retain(|rule| rule.name() != "ProjectionPushdown" || std::mem::take(&mut is_first));
    let after_selection = rules.iter().position(|rule| rule.name() == "join_selection").map_or(0, |at| at + 1);
    rules.insert(after_selection, Arc::new(Barriers::Add));
    rules.insert(after_selection, Arc::new(ChooseJoins));
    rules.insert(after_selection, Arc::new(HideEqualities));
    rules.insert(after_selection, Arc::new(PushTopN));
    let limits = rules.iter().position(|rule| rule.name() == "LimitPushdown").expect("DataFusion has this rule");
    rules.insert(limits + 1, Arc::new(Barriers::Remove));
    rules.push(Arc::new(StreamWindows::for_plan(plan)));
    rules.push(Arc::new(WatchPlan));
    SessionStateBuilder::new()
        .with_config(config)
        .with_runtime_env(runtime)
        .with_physical_optimizer_rules(rules)
        .build()
}
