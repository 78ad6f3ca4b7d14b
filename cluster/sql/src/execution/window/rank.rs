//! Ranks sorted rows a batch at a time. DataFusion keeps state for each window partition, which is slow when they are small.

use crate::execution::window::{Ranking, rankings};
use datafusion::arrow::array::{ArrayRef, BooleanBufferBuilder, RecordBatch, UInt64Array};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::kernels::cmp::distinct;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result as DfResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::BoundedWindowAggExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, InputOrderMode, PlanProperties};
use futures::{StreamExt, TryStreamExt, future};
use std::fmt;
use std::sync::Arc;

/// Runs after DataFusion has sorted and partitioned the inputs of windows.
#[derive(Debug)]
pub struct StreamRanks;

impl PhysicalOptimizerRule for StreamRanks {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _config: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        let plan =
            plan.transform_up(|node| match node.downcast_ref::<BoundedWindowAggExec>().and_then(RankExec::of) {
                Some(rank) => Ok(Transformed::yes(Arc::new(rank) as Arc<dyn ExecutionPlan>)),
                None => Ok(Transformed::no(node)),
            })?;
        Ok(plan.data)
    }

    fn name(&self) -> &str {
        "stream_ranks"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

#[derive(Debug, Clone)]
struct RankExec {
    input: Arc<dyn ExecutionPlan>,
    partition_by: Vec<Arc<dyn PhysicalExpr>>,
    order_by: Vec<Arc<dyn PhysicalExpr>>,
    rankings: Vec<Ranking>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl RankExec {
    fn of(window: &BoundedWindowAggExec) -> Option<RankExec> {
        let (rankings, first) = (rankings(window)?, &window.window_expr()[0]);
        let partition_by = first.partition_by().to_vec();
        let order_by: Vec<_> = first.order_by().iter().map(|key| key.expr.clone()).collect();
        let is_flat = |key: &Arc<dyn PhysicalExpr>| {
            key.data_type(&window.input().schema()).is_ok_and(|ty| !ty.is_nested() && !ty.is_null())
        };
        let applies =
            window.input_order_mode == InputOrderMode::Sorted && partition_by.iter().chain(&order_by).all(is_flat);
        let (input, properties) = (window.input().clone(), window.properties().clone());
        applies.then(|| RankExec { input, partition_by, order_by, rankings, properties, metrics: Default::default() })
    }
}

impl DisplayAs for RankExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |keys: &[Arc<dyn PhysicalExpr>]| keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let (partition_by, order_by) = (list(&self.partition_by), list(&self.order_by));
        write!(f, "RankExec: {:?}, partition_by=[{partition_by}], order_by=[{order_by}]", self.rankings)
    }
}

impl ExecutionPlan for RankExec {
    fn name(&self) -> &str {
        "RankExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        let mut keys = self.partition_by.iter().chain(&self.order_by);
        keys.try_fold(TreeNodeRecursion::Continue, |state, key| state.visit_sibling(|| visit(key)))
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(RankExec { input: children.swap_remove(0), metrics: Default::default(), ..self.as_ref().clone() }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let mut ranker = Ranker {
            partitions: Boundaries { keys: self.partition_by.clone(), last: None },
            peers: Boundaries { keys: self.order_by.clone(), last: None },
            rankings: self.rankings.iter().map(|ranking| (*ranking, 0, 0)).collect(),
            schema: self.schema(),
        };
        let batches = self.input.execute(partition, context)?.try_filter(|batch| future::ready(batch.num_rows() > 0));
        let ranked = batches.map(move |batch| {
            let (batch, _timer) = (batch?, metrics.elapsed_compute().timer());
            metrics.record_output(batch.num_rows());
            ranker.rank(&batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), ranked)))
    }
}

struct Ranker {
    partitions: Boundaries,
    peers: Boundaries,
    /// Each function with the row number and its value at the last row.
    rankings: Vec<(Ranking, u64, u64)>,
    schema: SchemaRef,
}

impl Ranker {
    fn rank(&mut self, batch: &RecordBatch) -> DfResult<RecordBatch> {
        let (partitions, peers) = (self.partitions.find(batch)?, self.peers.find(batch)?);
        let mut columns = batch.columns().to_vec();
        for (ranking, number, value) in &mut self.rankings {
            let values = partitions.iter().zip(peers.iter()).map(|(starts_partition, starts_peers)| {
                *number = if starts_partition { 1 } else { *number + 1 };
                *value = match ranking {
                    Ranking::DenseRank if !starts_partition => *value + u64::from(starts_peers),
                    Ranking::Rank if !starts_partition && !starts_peers => *value,
                    _ => *number,
                };
                *value
            });
            columns.push(Arc::new(UInt64Array::from_iter_values(values)));
        }
        Ok(RecordBatch::try_new(self.schema.clone(), columns)?)
    }
}

struct Boundaries {
    keys: Vec<Arc<dyn PhysicalExpr>>,
    /// The keys of the last row of the batch before.
    last: Option<Vec<ArrayRef>>,
}

impl Boundaries {
    /// The rows whose keys differ from those of the row before.
    fn find(&mut self, batch: &RecordBatch) -> DfResult<BooleanBuffer> {
        let rows = batch.num_rows();
        let keys = self.keys.iter().map(|key| key.evaluate(batch)?.into_array(rows)).collect::<DfResult<Vec<_>>>()?;
        let (mut first_differs, mut others) = (self.last.is_none(), BooleanBuffer::new_unset(rows - 1));
        for (at, key) in keys.iter().enumerate() {
            if let Some(last) = &self.last {
                first_differs |= distinct(&last[at], &key.slice(0, 1))?.value(0);
            }
            others = &others | distinct(&key.slice(0, rows - 1), &key.slice(1, rows - 1))?.values();
        }
        self.last = Some(keys.iter().map(|key| key.slice(rows - 1, 1)).collect());
        let mut all = BooleanBufferBuilder::new(rows);
        all.append(first_differs);
        all.append_buffer(&others);
        Ok(all.finish())
    }
}
