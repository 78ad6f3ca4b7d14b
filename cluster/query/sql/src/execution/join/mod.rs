//! Equi-joins whose algorithm is chosen when their inputs are seen.
//!
//! | Module | Contents |
//! |---|---|
//! | `algorithm` | The choice of the build side, and between hashing and sorting |
//! | `input` | Inputs that are buffered until then |
//! | `size` | Estimates of the inputs |
//! | `runtime_filter` | Keys of one side as filters in the scans of the other |
//! | `small` | The join of a few rows |
//! | `sort_merge` | The join of inputs that do not fit in memory |

mod algorithm;
pub(super) mod input;
mod runtime_filter;
mod size;
mod small;
mod sort_merge;

use crate::execution::shared_state::SharedState;
use crate::functions::watch;
use cluster_types::sync::lock;
use algorithm::Task;
use datafusion::common::Result as DfResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties,
    ReplaceChildrenOptions,
};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use input::{Batches, StreamExec, unordered};
use std::fmt;
use std::sync::{Arc, Mutex};

/// Puts a [`ChosenJoin`] in the place of every hash join that need not be one. Before DataFusion looks at orders: the rows of a
/// chosen join have none.
#[derive(Debug)]
pub struct ChooseJoins;

impl PhysicalOptimizerRule for ChooseJoins {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, config: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        replace_joins(plan, Some(config.execution.target_partitions))
    }

    fn name(&self) -> &str {
        "choose_joins"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Replaces the hash joins of a finished plan, and keeps the partitioning that it relies on.
pub(crate) fn chosen(plan: Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>> {
    replace_joins(plan, None)
}

fn replace_joins(plan: Arc<dyn ExecutionPlan>, partitions: Option<usize>) -> DfResult<Arc<dyn ExecutionPlan>> {
    let is_relied_on = |hash: &HashJoinExec| hash.fetch().is_some() || hash.properties().output_ordering().is_some();
    plan.transform_up(|node| match node.downcast_ref::<HashJoinExec>() {
        // Of NOT IN only the hash join knows what a NULL means.
        Some(hash) if !hash.null_aware && hash.join_type().supports_swap() && (partitions.is_some() || !is_relied_on(hash)) => {
            Ok(Transformed::yes(ChosenJoin::over(hash.builder().build()?, partitions)))
        }
        _ => Ok(Transformed::no(node)),
    })
    .map(|t| t.data)
}

/// The output partitions of a join, once its algorithm is chosen.
type Started = Shared<BoxFuture<'static, Result<Arc<dyn ExecutionPlan>, Arc<DataFusionError>>>>;

/// A join by equal keys.
#[derive(Debug)]
pub struct ChosenJoin {
    /// What is joined, and how if a side fits.
    hash: Arc<HashJoinExec>,
    /// Output partitions, among which rows are spread in any way. `None` keeps the partitioning of `hash`.
    partitions: Option<usize>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
    way: Arc<Mutex<String>>,
    started: SharedState<Started>,
}

impl ChosenJoin {
    fn over(hash: HashJoinExec, partitions: Option<usize>) -> Arc<dyn ExecutionPlan> {
        let properties = partitions.map_or_else(|| hash.properties().clone(), |count| unordered(hash.schema(), count));
        ChosenJoin::with(hash, partitions, properties)
    }

    fn with(hash: impl Into<Arc<HashJoinExec>>, partitions: Option<usize>, properties: Arc<PlanProperties>) -> Arc<dyn ExecutionPlan> {
        let (metrics, way) = (ExecutionPlanMetricsSet::new(), Arc::new(Mutex::new("not run".to_owned())));
        Arc::new(ChosenJoin { hash: hash.into(), partitions, properties, metrics, way, started: SharedState::default() })
    }

    pub fn joined(&self) -> &HashJoinExec {
        &self.hash
    }

    /// The join of other inputs, with its rows spread over `partitions` in any way.
    pub fn in_partitions(&self, inputs: Vec<Arc<dyn ExecutionPlan>>, partitions: usize) -> DfResult<Arc<dyn ExecutionPlan>> {
        let hash = self.hash.builder().with_partition_mode(PartitionMode::CollectLeft).with_new_children(inputs)?;
        Ok(ChosenJoin::over(hash.build()?, Some(partitions)))
    }

    fn start(
        &self,
        partition: Option<usize>,
        output: Partitioning,
        context: &Arc<TaskContext>,
    ) -> impl Future<Output = DfResult<Vec<Batches>>> + use<> {
        let task = Task { hash: self.hash.clone(), partition, output, context: context.clone() };
        let way = self.way.clone();
        async move {
            let (streams, chosen) = task.start().await?;
            *lock(&way) = chosen;
            Ok(streams)
        }
    }
}

impl DisplayAs for ChosenJoin {
    fn fmt_as(&self, _t: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let on: Vec<String> = self.hash.on().iter().map(|(l, r)| format!("{l} = {r}")).collect();
        let way = lock(&self.way);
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
            ChildrenPropertiesMode::Keep => ChosenJoin::with(hash, self.partitions, self.properties.clone()),
            ChildrenPropertiesMode::Recompute => ChosenJoin::over(hash, self.partitions),
        })
    }

    fn reset_state(self: Arc<Self>) -> DfResult<Arc<dyn ExecutionPlan>> {
        // With other properties, all operators above would work out theirs again before each run.
        // `hash` has no state, because only copies of it run.
        Ok(ChosenJoin::with(self.hash.clone(), self.partitions, self.properties.clone()))
    }

    fn try_swapping_with_projection(&self, projection: &ProjectionExec) -> DfResult<Option<Arc<dyn ExecutionPlan>>> {
        self.hash.try_swapping_with_projection(projection)?.map(|plan| replace_joins(plan, self.partitions)).transpose()
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let output = self.properties.output_partitioning();
        let is_partitioned = self.partitions.is_none() && self.hash.mode == PartitionMode::Partitioned;
        let joined = if is_partitioned || output.partition_count() == 1 {
            // No other partition waits for this choice.
            let output = if is_partitioned { Partitioning::UnknownPartitioning(1) } else { output.clone() };
            let (started, schema) = (self.start(is_partitioned.then_some(partition), output, &context), self.schema());
            let only = move |streams: Vec<Batches>| RecordBatchStreamAdapter::new(schema, stream::iter(streams).flatten());
            started.map_ok(|streams| watch::stream(Box::pin(only(streams)))).boxed()
        } else {
            let start = || {
                let (started, schema) = (self.start(None, output.clone(), &context), self.schema());
                started.map_ok(|streams| StreamExec::over(schema, streams)).map_err(Arc::new).boxed().shared()
            };
            let started = self.started.get(partition, output.partition_count(), start);
            started.map(move |plan| plan.map_err(DataFusionError::Shared)?.execute(partition, context)).boxed()
        };
        let rows = stream::once(joined).try_flatten().inspect_ok(move |batch| metrics.record_output(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
