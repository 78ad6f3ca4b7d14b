//! Evaluates window functions that read no later row, a sorted batch at a time.
//!
//! DataFusion keeps state for each window partition and makes one call for each row, which is several times slower.

use crate::execution::window::functions::{Function, Positions, State};
use crate::traverse::TraversePlan;
use datafusion::arrow::array::{ArrayRef, BooleanBufferBuilder, RecordBatch};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::kernels::cmp::distinct;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result as DfResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, LogicalPlan};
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
pub struct StreamWindows {
    /// Some window aggregate has a FILTER, which DataFusion's physical expressions do not expose.
    has_filter: bool,
}

impl StreamWindows {
    pub fn for_plan(plan: &LogicalPlan) -> StreamWindows {
        let is_filtered = |expr: &Expr| Ok(matches!(expr, Expr::WindowFunction(call) if call.params.filter.is_some()));
        let search = plan.visit_nodes(|node| {
            let LogicalPlan::Window(window) = node else { return Ok(TreeNodeRecursion::Continue) };
            let found = window.window_expr.iter().any(|expr| !matches!(expr.exists(is_filtered), Ok(false)));
            Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        });
        StreamWindows { has_filter: !matches!(search, Ok(TreeNodeRecursion::Continue)) }
    }
}

impl PhysicalOptimizerRule for StreamWindows {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _config: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        let plan = plan.transform_up(|node| {
            let window = node.downcast_ref::<BoundedWindowAggExec>();
            Ok(match window.and_then(|window| StreamingWindowExec::of(window, self.has_filter)) {
                Some(streaming) => Transformed::yes(Arc::new(streaming) as Arc<dyn ExecutionPlan>),
                None => Transformed::no(node),
            })
        })?;
        Ok(plan.data)
    }

    fn name(&self) -> &str {
        "stream_windows"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

#[derive(Debug, Clone)]
struct StreamingWindowExec {
    input: Arc<dyn ExecutionPlan>,
    partition_by: Vec<Arc<dyn PhysicalExpr>>,
    order_by: Vec<Arc<dyn PhysicalExpr>>,
    functions: Vec<Function>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl StreamingWindowExec {
    fn of(window: &BoundedWindowAggExec, has_filter: bool) -> Option<StreamingWindowExec> {
        let first = window.window_expr().first()?;
        let functions = window.window_expr().iter().map(|expr| {
            let is_alike = expr.partition_by() == first.partition_by() && expr.order_by() == first.order_by();
            Function::of(expr, has_filter).filter(|_| is_alike)
        });
        let functions = functions.collect::<Option<Vec<_>>>()?;
        let partition_by = first.partition_by().to_vec();
        let order_by: Vec<_> = first.order_by().iter().map(|key| key.expr.clone()).collect();
        let is_flat = |key: &Arc<dyn PhysicalExpr>| {
            key.data_type(&window.input().schema()).is_ok_and(|ty| !ty.is_nested() && !ty.is_null())
        };
        let applies =
            window.input_order_mode == InputOrderMode::Sorted && partition_by.iter().chain(&order_by).all(is_flat);
        let (input, properties) = (window.input().clone(), window.properties().clone());
        applies.then(|| StreamingWindowExec {
            input,
            partition_by,
            order_by,
            functions,
            properties,
            metrics: Default::default(),
        })
    }
}

impl DisplayAs for StreamingWindowExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |keys: &[Arc<dyn PhysicalExpr>]| keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let (partition_by, order_by) = (list(&self.partition_by), list(&self.order_by));
        let functions: Vec<_> = self.functions.iter().map(ToString::to_string).collect();
        write!(f, "StreamingWindowExec: {}, partition_by=[{partition_by}], order_by=[{order_by}]", functions.join(", "))
    }
}

impl ExecutionPlan for StreamingWindowExec {
    fn name(&self) -> &str {
        "StreamingWindowExec"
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
        let args = self.functions.iter().flat_map(Function::args);
        let mut keys = self.partition_by.iter().chain(&self.order_by).chain(args);
        keys.try_fold(TreeNodeRecursion::Continue, |state, key| state.visit_sibling(|| visit(key)))
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(StreamingWindowExec {
            input: children.swap_remove(0),
            metrics: Default::default(),
            ..self.as_ref().clone()
        }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let has_peers = self.functions.iter().any(Function::needs_peers);
        let mut evaluator = Evaluator {
            partitions: Boundaries { keys: self.partition_by.clone(), last: None },
            peers: Boundaries { keys: if has_peers { self.order_by.clone() } else { Vec::new() }, last: None },
            functions: self.functions.iter().map(|function| (function.clone(), State::default())).collect(),
            next_position: 0,
            schema: self.schema(),
        };
        let batches = self.input.execute(partition, context)?.try_filter(|batch| future::ready(batch.num_rows() > 0));
        let evaluated = batches.map(move |batch| {
            let (batch, _timer) = (batch?, metrics.elapsed_compute().timer());
            metrics.record_output(batch.num_rows());
            evaluator.evaluate(&batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), evaluated)))
    }
}

struct Evaluator {
    partitions: Boundaries,
    peers: Boundaries,
    functions: Vec<(Function, State)>,
    next_position: u64,
    schema: SchemaRef,
}

impl Evaluator {
    fn evaluate(&mut self, batch: &RecordBatch) -> DfResult<RecordBatch> {
        let starts = self.partitions.find(batch)?;
        let in_partition = starts.iter().map(|starts_partition| {
            let position = if starts_partition { 0 } else { self.next_position };
            self.next_position = position + 1;
            position
        });
        let positions = Positions { in_partition: in_partition.collect(), starts_peers: self.peers.find(batch)? };
        let mut columns = batch.columns().to_vec();
        for (function, state) in &mut self.functions {
            columns.push(function.evaluate(state, batch, &positions)?);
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
