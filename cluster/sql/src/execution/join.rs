//! Joins whose way is chosen when their inputs are seen (E-17).
//!
//! Both sides are read in turn, always the one with fewer bytes so far, until one ends: it is hashed, and the other streams past
//! it. When neither has ended at half of the query's memory, both are sorted, on disk where they must, and merged. A small side
//! with conditions of its own is read to its end before the other begins, which then reads fewer rows (`narrow.rs`).

use crate::error::{SqlError, external, from_datafusion};
use crate::execution::leaves::LeafContext;
use crate::execution::narrow::{self, Narrowing};
use crate::execution::pool::BudgetPool;
use crate::functions::watch;
use cluster_types::ErrorCode;
use datafusion::arrow::array::{RecordBatch, UInt32Array};
use datafusion::arrow::compute::{SortOptions, take_record_batch};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result as DfResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::DataFusionError;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, LexOrdering, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode, SortMergeJoinExec};
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, Distribution, ExecutionPlan, InputDistributionRequirements,
    Partitioning, PlanProperties, ReplaceChildrenOptions,
};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use shard_plan::memory::{MemoryBudget, Reservation, column_bytes};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// Batches that a sort has room for, so that it can merge what it wrote to disk.
const SORTED_BATCHES: usize = 32;

/// Puts a [`ChosenJoin`] in the place of every hash join that need not be one. Before DataFusion looks at orders: the rows of a
/// chosen join have none.
#[derive(Debug)]
pub struct ChooseJoins;

impl PhysicalOptimizerRule for ChooseJoins {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _config: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        chosen(plan)
    }

    fn name(&self) -> &str {
        "choose_joins"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn chosen(plan: Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>> {
    plan.transform_up(|node| match node.downcast_ref::<HashJoinExec>() {
        // Of NOT IN only the hash join knows what a NULL means.
        Some(hash) if !hash.null_aware && hash.join_type().supports_swap() => {
            Ok(Transformed::yes(ChosenJoin::over(hash.builder().build()?)))
        }
        _ => Ok(Transformed::no(node)),
    })
    .map(|t| t.data)
}

/// A join by equal keys.
#[derive(Debug)]
pub struct ChosenJoin {
    /// What is joined, and how if a side fits.
    hash: Arc<HashJoinExec>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
    way: Arc<Mutex<String>>,
}

impl ChosenJoin {
    fn over(hash: HashJoinExec) -> Arc<dyn ExecutionPlan> {
        let properties = Arc::new(properties(hash.schema()));
        ChosenJoin::with(hash, properties)
    }

    fn with(hash: HashJoinExec, properties: Arc<PlanProperties>) -> Arc<dyn ExecutionPlan> {
        let (metrics, way) = (ExecutionPlanMetricsSet::new(), Arc::new(Mutex::new("not run".to_owned())));
        Arc::new(ChosenJoin { hash: Arc::new(hash), properties, metrics, way })
    }

    pub fn joined(&self) -> &HashJoinExec {
        &self.hash
    }
}

fn properties(schema: SchemaRef) -> PlanProperties {
    PlanProperties::new(
        EquivalenceProperties::new(schema),
        Partitioning::UnknownPartitioning(1),
        EmissionType::Incremental,
        Boundedness::Bounded,
    )
}

impl DisplayAs for ChosenJoin {
    fn fmt_as(&self, _t: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let on: Vec<String> = self.hash.on().iter().map(|(l, r)| format!("{l} = {r}")).collect();
        let way = self.way.lock().unwrap_or_else(PoisonError::into_inner);
        write!(f, "JoinExec: {}, on=[{}], {way}", self.hash.join_type(), on.join(", "))
    }
}

impl ExecutionPlan for ChosenJoin {
    fn name(&self) -> &str {
        "JoinExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![self.hash.left(), self.hash.right()]
    }

    /// Both sides are read as one stream each: a UNION ALL has several.
    fn input_distribution_requirements(&self) -> InputDistributionRequirements {
        InputDistributionRequirements::new(vec![Distribution::SinglePartition; 2])
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        self.hash.apply_expressions(f)
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        self.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        options: ReplaceChildrenOptions,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let hash = self.hash.builder().with_new_children(children)?.build()?;
        Ok(match options.children_properties {
            ChildrenPropertiesMode::Keep => ChosenJoin::with(hash, self.properties.clone()),
            ChildrenPropertiesMode::Recompute => ChosenJoin::over(hash),
        })
    }

    fn reset_state(self: Arc<Self>) -> DfResult<Arc<dyn ExecutionPlan>> {
        // With other properties, all operators above would work out theirs again before each run.
        let hash = self.hash.builder().reset_state().build()?;
        Ok(ChosenJoin::with(hash, self.properties.clone()))
    }

    fn try_swapping_with_projection(&self, projection: &ProjectionExec) -> DfResult<Option<Arc<dyn ExecutionPlan>>> {
        self.hash.try_swapping_with_projection(projection)?.map(chosen).transpose()
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let joined = join(self.hash.clone(), context, self.way.clone());
        let rows = stream::once(joined).try_flatten().inspect_ok(move |batch| metrics.record_output(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

async fn join(
    hash: Arc<HashJoinExec>,
    context: Arc<TaskContext>,
    way: Arc<Mutex<String>>,
) -> DfResult<SendableRecordBatchStream> {
    let leaves = LeafContext::of(&context)?;
    let budget = leaves.budget().clone();
    let narrowing = Narrowing::of(&hash, &leaves);
    let hash = watch::hash_join(&hash)?;
    let begin =
        |side: &Arc<dyn ExecutionPlan>| Ok::<_, DataFusionError>(Side::new(side.execute(0, context.clone())?, &budget));
    let mut told = String::new();
    let (mut left, mut right) = match narrowing {
        None => (begin(hash.left())?, begin(hash.right())?),
        Some(narrowing) => {
            let by_left = narrowing.by_left;
            let (first, other) = if by_left { (hash.left(), hash.right()) } else { (hash.right(), hash.left()) };
            let mut first = begin(first)?;
            while !first.ended && first.rows() < narrow::ROWS_MAX && first.read().await? {}
            if first.ended
                && let Some(keys) = narrowing.tell(&first.batches)?
            {
                told = format!(", the other one narrowed to {keys} keys");
            }
            let other = begin(other)?;
            if by_left { (first, other) } else { (other, first) }
        }
    };
    let ended = read(&mut left, &mut right, budget.limit() / 2).await?;
    let may_write = context.runtime_env().disk_manager.tmp_files_enabled();
    let choose = |chosen: &str| *way.lock().unwrap_or_else(PoisonError::into_inner) = format!("{chosen}{told}");
    if ended.is_none() && may_write {
        choose("sorted and merged");
        return merged(&hash, left, right, &budget, context);
    }
    let build_left = ended.unwrap_or(left.bytes <= right.bytes);
    let hashed = hash.builder().with_new_children(vec![left.input(), right.input()])?.build()?;
    let joined = if build_left {
        choose("left side hashed");
        hashed.execute(0, context)?
    } else {
        choose("right side hashed");
        hashed.swap_inputs(PartitionMode::CollectLeft)?.execute(0, context)?
    };
    if ended.is_some() {
        return Ok(joined);
    }
    let schema = joined.schema();
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, joined.map_err(without_disk))))
}

/// Reads until a side has ended; `None` when both are longer than `room` together. True: the left one.
async fn read(left: &mut Side, right: &mut Side, room: usize) -> DfResult<Option<bool>> {
    while left.bytes + right.bytes <= room {
        if left.ended || right.ended {
            return Ok(Some(left.ended));
        }
        let side = if left.bytes <= right.bytes { &mut *left } else { &mut *right };
        if !side.read().await? {
            // Others of the query have the memory: the batch that is here already goes first.
            return Ok(None);
        }
    }
    Ok(None)
}

/// An input that has been begun.
struct Side {
    batches: Vec<RecordBatch>,
    bytes: usize,
    memory: Reservation,
    rest: SendableRecordBatchStream,
    ended: bool,
}

impl Side {
    fn new(rest: SendableRecordBatchStream, budget: &Arc<dyn MemoryBudget>) -> Side {
        Side { batches: Vec::new(), bytes: 0, memory: Reservation::new(budget.clone()), rest, ended: false }
    }

    /// Reads a batch, or finds the end; false when there is no memory for what is held.
    async fn read(&mut self) -> DfResult<bool> {
        let Some(batch) = self.rest.next().await.transpose()? else {
            self.ended = true;
            return Ok(true);
        };
        self.bytes += column_bytes(batch.columns());
        self.batches.push(batch);
        Ok(self.memory.resize(self.bytes).is_ok())
    }

    fn rows(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }

    /// How many rows like those that were read take `bytes`.
    fn rows_in(&self, bytes: usize) -> usize {
        (bytes / (self.bytes / self.rows().max(1)).max(1)).max(1)
    }

    /// The whole input again, in batches of at most `rows` rows with memory of their own: a sort counts all of the memory that
    /// a batch is a part of.
    fn copied(self, rows: usize) -> Arc<dyn ExecutionPlan> {
        let (schema, batches) = self.stream();
        let parts = batches.and_then(move |batch| async move {
            let starts = (0..batch.num_rows()).step_by(rows);
            Ok(stream::iter(starts.map(move |start| {
                let end = batch.num_rows().min(start + rows);
                let places = UInt32Array::from_iter_values(start as u32..end as u32);
                Ok(take_record_batch(&batch, &places)?)
            })))
        });
        Given::over(Box::pin(RecordBatchStreamAdapter::new(schema, parts.try_flatten())))
    }

    /// The whole input again.
    fn input(self) -> Arc<dyn ExecutionPlan> {
        let (schema, batches) = self.stream();
        Given::over(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
    }

    fn stream(self) -> (SchemaRef, impl Stream<Item = DfResult<RecordBatch>> + Send + 'static) {
        let Side { batches, mut bytes, mut memory, rest, .. } = self;
        let schema = rest.schema();
        let begun = batches.into_iter().map(move |batch| {
            // Whoever takes it counts it from here on.
            bytes -= column_bytes(batch.columns());
            // A refusal is of a batch that was refused before: it is the next to go.
            let _ = memory.resize(bytes);
            Ok(batch)
        });
        (schema, stream::iter(begun).chain(rest))
    }
}

fn merged(
    hash: &HashJoinExec,
    left: Side,
    right: Side,
    budget: &Arc<dyn MemoryBudget>,
    context: Arc<TaskContext>,
) -> DfResult<SendableRecordBatchStream> {
    // A sort that holds its part of the memory goes to disk, so that the other one and the merge have theirs.
    let part = budget.limit() / 4;
    let sorted = |side: Side, keys: Vec<Arc<dyn PhysicalExpr>>| -> DfResult<Arc<dyn ExecutionPlan>> {
        let batch_rows = side.rows_in(part / SORTED_BATCHES).min(context.session_config().batch_size());
        let order = LexOrdering::new(keys.into_iter().map(PhysicalSortExpr::new_default));
        let order = order.ok_or_else(|| external(SqlError::planning("a join without keys was to be sorted")))?;
        let runtime = context.runtime_env();
        let runtime = RuntimeEnv {
            memory_pool: Arc::new(BudgetPool::part(budget.clone(), part)),
            disk_manager: runtime.disk_manager.clone(),
            cache_manager: runtime.cache_manager.clone(),
            object_store_registry: runtime.object_store_registry.clone(),
        };
        let config = context.session_config().clone().with_batch_size(batch_rows);
        let context = Arc::new(TaskContext::default().with_session_config(config).with_runtime(Arc::new(runtime)));
        Ok(Given::over(SortExec::new(order, side.copied(batch_rows)).execute(0, context)?))
    };
    let on = hash.on().to_vec();
    let keys = on.iter().cloned().unzip::<_, _, Vec<_>, Vec<_>>();
    let (left, right) = (sorted(left, keys.0)?, sorted(right, keys.1)?);
    let options = vec![SortOptions::default(); on.len()];
    let (filter, kind) = (hash.filter().cloned(), *hash.join_type());
    let join = Arc::new(SortMergeJoinExec::try_new(left, right, on, filter, kind, options, hash.null_equality())?);
    match &hash.projection {
        None => join.execute(0, context),
        Some(columns) => {
            let schema = join.schema();
            let exprs = columns.iter().map(|n| {
                let name = schema.field(*n).name();
                let column: Arc<dyn PhysicalExpr> =
                    Arc::new(datafusion::physical_expr::expressions::Column::new(name, *n));
                (column, name.clone())
            });
            ProjectionExec::try_new(exprs.collect::<Vec<_>>(), join)?.execute(0, context)
        }
    }
}

/// What would help a join that ran out of memory where nothing may be written.
fn without_disk(error: DataFusionError) -> DataFusionError {
    let mut error = from_datafusion(error, ErrorCode::QueryExecution);
    if error.code == ErrorCode::ServerResourceLimitExceeded {
        error.message.push_str("; with a disk to write to (--spill-mib) the join would need less");
    }
    external(error)
}

/// A stream in the place of a plan, for one run.
struct Given {
    properties: Arc<PlanProperties>,
    stream: Mutex<Option<SendableRecordBatchStream>>,
}

impl Given {
    fn over(stream: SendableRecordBatchStream) -> Arc<dyn ExecutionPlan> {
        let properties = Arc::new(properties(stream.schema()));
        Arc::new(Given { properties, stream: Mutex::new(Some(watch::stream(stream))) })
    }
}

impl fmt::Debug for Given {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Given")
    }
}

impl DisplayAs for Given {
    fn fmt_as(&self, _t: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Given")
    }
}

impl ExecutionPlan for Given {
    fn name(&self) -> &str {
        "Given"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, _children: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(&self, _partition: usize, _context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let stream = self.stream.lock().unwrap_or_else(PoisonError::into_inner).take();
        stream.ok_or_else(|| external(SqlError::execution("an input of a join was read twice")))
    }
}
