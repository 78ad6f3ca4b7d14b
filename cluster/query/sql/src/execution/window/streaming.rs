//! Evaluates window functions a sorted batch at a time. Rows wait for the next batch only if a function reads ahead.
//!
//! DataFusion keeps state for each window partition and makes one call for each row, which is several times slower.

use crate::error::external;
use crate::execution::window::functions::{Function, Positions, State};
use crate::execution::window::packed_sort::PackedSortExec;
use crate::execution::window::peer_groups::PeerGroupsExec;
use crate::traverse::TraversePlan;
use datafusion::arrow::array::{ArrayRef, BooleanBufferBuilder, RecordBatch};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::concat_batches;
use datafusion::arrow::compute::kernels::cmp::distinct;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result as DfResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::window::WindowExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, InputOrderMode, PlanProperties};
use futures::{StreamExt, TryStreamExt, future, stream};
use shard_plan::memory::column_bytes;
use std::fmt;
use std::sync::Arc;

/// What evaluating a row allocates besides its columns.
const POSITION_BYTES: usize = 128;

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
            if !node.is::<BoundedWindowAggExec>() && !node.is::<WindowAggExec>() {
                return Ok(Transformed::no(node));
            }
            let window = node.downcast_ref::<BoundedWindowAggExec>();
            let streaming = window.and_then(|window| StreamingWindowExec::of(window, self.has_filter));
            let input = PackedSortExec::of(node.children()[0]).unwrap_or_else(|| node.children()[0].clone());
            let input = window.and_then(|window| PeerGroupsExec::below(window, &input)).unwrap_or(input);
            let window = streaming.map_or(node, |streaming| Arc::new(streaming));
            replace_children_if_necessary(window, vec![input]).map(Transformed::yes)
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
pub(super) struct StreamingWindowExec {
    input: Arc<dyn ExecutionPlan>,
    pub partition_by: Vec<Arc<dyn PhysicalExpr>>,
    order_by: Vec<Arc<dyn PhysicalExpr>>,
    functions: Vec<Function>,
    /// DataFusion's form of the functions.
    pub exprs: Vec<Arc<dyn WindowExpr>>,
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
            exprs: window.window_expr().to_vec(),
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
            partitions: Boundaries::new(self.partition_by.clone()),
            peers: Boundaries::new(if has_peers { self.order_by.clone() } else { Vec::new() }),
            pending: Vec::new(),
            next_attempt: 0,
            functions: self.functions.iter().map(|function| (function.clone(), State::default())).collect(),
            next_position: 0,
            schema: self.schema(),
        };
        let batches = self.input.execute(partition, context)?.try_filter(|batch| future::ready(batch.num_rows() > 0));
        let evaluated = batches.map_ok(Some).chain(stream::iter([Ok(None)])).try_filter_map(move |batch| {
            let _timer = metrics.elapsed_compute().timer();
            let evaluated = evaluator.push(batch);
            evaluated.iter().flatten().for_each(|batch| metrics.record_output(batch.num_rows()));
            future::ready(evaluated)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), evaluated)))
    }
}

struct Evaluator {
    partitions: Boundaries,
    peers: Boundaries,
    functions: Vec<(Function, State)>,
    /// Rows that wait for later ones, and how many there must be before they are looked at again.
    pending: Vec<RecordBatch>,
    next_attempt: usize,
    next_position: u64,
    schema: SchemaRef,
}

impl Evaluator {
    /// Takes a batch, or `None` at the end. Returns the rows whose functions have seen all that they read.
    fn push(&mut self, batch: Option<RecordBatch>) -> DfResult<Option<RecordBatch>> {
        let is_end = batch.is_none();
        self.pending.extend(batch);
        let rows: usize = self.pending.iter().map(RecordBatch::num_rows).sum();
        if rows == 0 || (!is_end && rows < self.next_attempt) {
            return Ok(None);
        }
        if self.pending.len() > 1 {
            let bytes = column_bytes(self.pending.iter().flat_map(RecordBatch::columns));
            shard_plan::limits::reserve(2 * bytes + rows * POSITION_BYTES).map_err(external)?;
            self.pending = vec![concat_batches(&self.pending[0].schema(), &self.pending)?];
        }
        let all = self.pending[0].clone();
        let positions = self.positions(&all)?;
        let ready = if is_end { rows } else { self.ready(&positions) };
        // Peers that span many batches are looked at again only when they have doubled.
        self.next_attempt = 2 * (rows - ready);
        if ready == 0 {
            return Ok(None);
        }
        self.pending = Vec::from_iter((ready < rows).then(|| all.slice(ready, rows - ready)));
        self.partitions.advance(ready);
        self.peers.advance(ready);
        self.next_position = positions.in_partition[ready - 1] + 1;
        let mut columns = all.slice(0, ready).columns().to_vec();
        for (function, state) in &mut self.functions {
            columns.push(function.evaluate(state, &all, ready, &positions)?);
        }
        Ok(Some(RecordBatch::try_new(self.schema.clone(), columns)?))
    }

    fn positions(&mut self, batch: &RecordBatch) -> DfResult<Positions> {
        let (starts, mut next) = (self.partitions.find(batch)?, self.next_position);
        let in_partition = starts.iter().map(|starts_partition| {
            next = if starts_partition { 1 } else { next + 1 };
            next - 1
        });
        Ok(Positions { in_partition: in_partition.collect(), starts_peers: self.peers.find(batch)? })
    }

    /// How many of the rows need no later batch.
    fn ready(&self, positions: &Positions) -> usize {
        let (functions, rows) = (self.functions.iter().map(|(function, _)| function), positions.in_partition.len());
        let ready = rows.saturating_sub(functions.clone().map(Function::rows_ahead).max().unwrap_or(0));
        if !functions.clone().any(Function::reads_later_peers) {
            return ready;
        }
        let starts_peers = |row: &usize| positions.in_partition[*row] == 0 || positions.starts_peers.value(*row);
        (0..rows.min(ready + 1)).rfind(starts_peers).unwrap_or(0)
    }
}

struct Boundaries {
    keys: Vec<Arc<dyn PhysicalExpr>>,
    /// The keys of the last row that was evaluated.
    last: Option<Vec<ArrayRef>>,
    /// Those of the batch that was searched last.
    found: Vec<ArrayRef>,
}

impl Boundaries {
    fn new(keys: Vec<Arc<dyn PhysicalExpr>>) -> Boundaries {
        Boundaries { keys, last: None, found: Vec::new() }
    }

    /// The next batch follows the first `rows` rows of this one.
    fn advance(&mut self, rows: usize) {
        self.last = Some(self.found.drain(..).map(|key| key.slice(rows - 1, 1)).collect());
    }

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
        self.found = keys;
        let mut all = BooleanBufferBuilder::new(rows);
        all.append(first_differs);
        all.append_buffer(&others);
        Ok(all.finish())
    }
}
