//! Top-N per partition: for `rank <= n`, drops most other rows before they are sorted.
//!
//! A leaf right below does the same in its scan, before it decodes the rows. The window and the filter above still decide.

use crate::error::external;
use crate::execution::leaf_table::LeafExec;
use crate::execution::leaves::LeafContext;
use crate::execution::window::{Ranking, rankings};
use datafusion::arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::{SortOptions, filter_record_batch};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result as DfResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, Column, Literal};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr, PhysicalSortExpr, split_conjunction};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::BoundedWindowAggExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use datafusion::scalar::ScalarValue;
use futures::{StreamExt, TryStreamExt, stream};
use shard_plan::SortKey;
use shard_plan::group::GroupTable;
use shard_plan::memory::{Reservation, column_bytes};
use shard_plan::top_per_key::{self, N_MAX, Thresholds, TopPerKey};
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

/// One part in so many of the query's memory, for all partitions together. The operator stops filtering beyond it.
const MEMORY_PARTS: usize = 4;

/// Runs before filters are wrapped and sorts are added.
#[derive(Debug)]
pub struct PushTopN;

impl PhysicalOptimizerRule for PushTopN {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _config: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        let plan = plan.transform_up(|node| {
            if let Some(filter) = node.downcast_ref::<FilterExec>() {
                for (column, n) in split_conjunction(filter.predicate()).into_iter().filter_map(upper_bound) {
                    if let Some(input) = with_top_n(filter.input(), column, n)? {
                        return Ok(Transformed::yes(with_input(&node, input)?));
                    }
                }
            }
            Ok(Transformed::no(node))
        })?;
        Ok(plan.data)
    }

    fn name(&self) -> &str {
        "push_top_n"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn with_input(plan: &Arc<dyn ExecutionPlan>, input: Arc<dyn ExecutionPlan>) -> DfResult<Arc<dyn ExecutionPlan>> {
    datafusion::physical_plan::execution_plan::replace_children_if_necessary(plan.clone(), vec![input])
}

/// Ranks are unsigned, and cast to LONG above their window.
fn column_of(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    match expr.downcast_ref::<CastExpr>() {
        Some(cast) if *cast.cast_type() == DataType::Int64 => column_of(cast.expr()),
        _ => expr.downcast_ref::<Column>().map(Column::index),
    }
}

/// A column and the greatest value that the condition allows it.
fn upper_bound(condition: &Arc<dyn PhysicalExpr>) -> Option<(usize, usize)> {
    let compare = condition.downcast_ref::<BinaryExpr>()?;
    let (column, op, bound) = match column_of(compare.left()) {
        Some(column) => (column, *compare.op(), compare.right()),
        None => (column_of(compare.right())?, compare.op().swap()?, compare.left()),
    };
    let bound = match bound.downcast_ref::<Literal>()?.value() {
        ScalarValue::Int64(Some(bound)) => usize::try_from(*bound).ok()?,
        ScalarValue::UInt64(Some(bound)) => usize::try_from(*bound).ok()?,
        _ => return None,
    };
    let n = match op {
        Operator::Eq | Operator::LtEq => bound,
        Operator::Lt => bound.checked_sub(1)?,
        _ => return None,
    };
    (1..=N_MAX).contains(&n).then_some((column, n))
}

fn with_top_n(plan: &Arc<dyn ExecutionPlan>, column: usize, n: usize) -> DfResult<Option<Arc<dyn ExecutionPlan>>> {
    let input = if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let Some(column) = column_of(&projection.expr()[column].expr) else { return Ok(None) };
        with_top_n(projection.input(), column, n)?
    } else {
        let top_n = plan.downcast_ref::<BoundedWindowAggExec>().and_then(|window| TopNExec::below(window, column, n));
        top_n.map(|top_n| Arc::new(top_n) as Arc<dyn ExecutionPlan>)
    };
    input.map(|input| with_input(plan, input)).transpose()
}

#[derive(Debug, Clone)]
pub(super) struct TopNExec {
    input: Arc<dyn ExecutionPlan>,
    pub partition_by: Vec<Arc<dyn PhysicalExpr>>,
    order: PhysicalSortExpr,
    n: usize,
    /// `dense_rank` counts equal keys once.
    is_dense: bool,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl TopNExec {
    /// No order is claimed, so that DataFusion sorts after this operator and not before it.
    fn properties_over(input: &Arc<dyn ExecutionPlan>) -> Arc<PlanProperties> {
        Arc::new(input.properties().as_ref().clone().with_eq_properties(EquivalenceProperties::new(input.schema())))
    }

    fn below(window: &BoundedWindowAggExec, column: usize, n: usize) -> Option<TopNExec> {
        let (input, schema) = (window.input().clone(), window.input().schema());
        let is_dense = *rankings(window)?.get(column.checked_sub(schema.fields().len())?)? == Ranking::DenseRank;
        let first = &window.window_expr()[0];
        let (partition_by, order) = (first.partition_by().to_vec(), first.order_by().first()?.clone());
        let has_prefix = |key: &Arc<dyn PhysicalExpr>| {
            let is_stable = !datafusion::physical_expr_common::physical_expr::is_volatile(key);
            let empty = key.data_type(&schema).map(|ty| datafusion::arrow::array::new_empty_array(&ty));
            is_stable && empty.is_ok_and(|empty| prefixes(&empty, order.options).is_some())
        };
        let applies = partition_by.iter().chain([&order.expr]).all(has_prefix) && !input.is::<TopNExec>();
        let properties = TopNExec::properties_over(&input);
        let top_n = TopNExec { input, partition_by, order, n, is_dense, properties, metrics: Default::default() };
        applies.then(|| TopNExec { input: top_n.pushed_down().unwrap_or_else(|| top_n.input.clone()), ..top_n })
    }

    /// The input, if it is a leaf that can apply this operator itself.
    fn pushed_down(&self) -> Option<Arc<dyn ExecutionPlan>> {
        let leaf = self.input.downcast_ref::<LeafExec>()?;
        let position = |key: &Arc<dyn PhysicalExpr>| leaf.output_position(key.downcast_ref::<Column>()?.index());
        let SortOptions { descending, nulls_first } = self.order.options;
        let order = SortKey { index: position(&self.order.expr)?, descending, nulls_first };
        let keys = self.partition_by.iter().map(position).collect::<Option<_>>()?;
        Some(Arc::new(leaf.with_top_per_key(TopPerKey::new(keys, order, self.n, self.is_dense)?)))
    }
}

impl DisplayAs for TopNExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<_> = self.partition_by.iter().map(ToString::to_string).collect();
        write!(f, "PartitionTopNExec: n={}, partition_by=[{}], order_by=[{}]", self.n, keys.join(", "), self.order)
    }
}

impl ExecutionPlan for TopNExec {
    fn name(&self) -> &str {
        "PartitionTopNExec"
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
        let mut keys = self.partition_by.iter().chain([&self.order.expr]);
        keys.try_fold(TreeNodeRecursion::Continue, |state, key| state.visit_sibling(|| visit(key)))
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let input = children.swap_remove(0);
        let properties = TopNExec::properties_over(&input);
        Ok(Arc::new(TopNExec { input, properties, metrics: Default::default(), ..self.as_ref().clone() }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let budget = LeafContext::of(&context)?.budget().clone();
        let schema = self.schema();
        let types = self.partition_by.iter().map(|key| key.data_type(&schema)).collect::<DfResult<Vec<_>>>()?;
        let selection = Selection {
            groups: GroupTable::new(&types).map_err(external)?,
            thresholds: Thresholds::new(self.n, self.is_dense),
            candidates: VecDeque::new(),
            candidate_bytes: 0,
            bytes_max: budget.limit() / MEMORY_PARTS / self.properties().output_partitioning().partition_count(),
            memory: Reservation::new(budget),
            plan: self.clone(),
        };
        let input = self.input.execute(partition, context)?.fuse();
        let batches = stream::try_unfold((input, Some(selection)), |(mut input, mut state)| async move {
            while let Some(selection) = &mut state {
                let is_full = selection.is_full();
                // Passing candidates on early makes room. If there are none, the remaining rows are not filtered.
                if !is_full && let Some(batch) = input.try_next().await? {
                    selection.add(&batch)?;
                } else if let Some(batch) = selection.pop()? {
                    return Ok::<_, DataFusionError>(Some((batch, (input, state))));
                } else {
                    state = None;
                }
            }
            Ok(input.try_next().await?.map(|batch| (batch, (input, None))))
        });
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let batches = batches.inspect_ok(move |batch| metrics.record_output(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
    }
}

/// Rows that were among the first n of their partition when they arrived, each with that partition and its prefix.
struct Candidates {
    batch: RecordBatch,
    keys: Vec<(usize, u64)>,
}

impl Candidates {
    fn bytes(&self) -> usize {
        column_bytes(self.batch.columns()) + size_of_val(&self.keys[..])
    }
}

struct Selection {
    plan: TopNExec,
    groups: GroupTable,
    thresholds: Thresholds,
    /// Held back, because later rows rule most of them out.
    candidates: VecDeque<Candidates>,
    candidate_bytes: usize,
    bytes_max: usize,
    memory: Reservation,
}

impl Selection {
    /// Also reserves for the next batch, in which every row may start a window partition.
    fn is_full(&mut self) -> bool {
        let thresholds = self.thresholds.bytes_for(self.groups.len() + crate::functions::batch_memory::batch_rows());
        let bytes = thresholds + self.groups.size() + self.candidate_bytes;
        bytes > self.bytes_max || self.memory.resize(bytes).is_err()
    }

    fn add(&mut self, batch: &RecordBatch) -> DfResult<()> {
        let rows = batch.num_rows();
        let evaluate = |key: &Arc<dyn PhysicalExpr>| key.evaluate(batch)?.into_array(rows);
        let partition_keys = self.plan.partition_by.iter().map(evaluate).collect::<DfResult<Vec<_>>>()?;
        let mut groups = Vec::new();
        self.groups.assign(&partition_keys, rows, &mut groups).map_err(external)?;
        self.thresholds.resize(self.groups.len());
        let prefixes =
            prefixes(&evaluate(&self.plan.order.expr)?, self.plan.order.options).unwrap_or_else(|| vec![0; rows]);
        let mut keys = Vec::new();
        let keep = BooleanBuffer::collect_bool(rows, |row| {
            let (group, prefix) = (groups[row] as usize, prefixes[row]);
            let is_candidate = self.thresholds.offer(group, prefix);
            keys.extend(is_candidate.then_some((group, prefix)));
            is_candidate
        });
        if !keys.is_empty() {
            let candidates = Candidates { batch: filter_record_batch(batch, &BooleanArray::new(keep, None))?, keys };
            self.candidate_bytes += candidates.bytes();
            self.candidates.push_back(candidates);
        }
        Ok(())
    }

    /// The oldest candidates, without those that have been ruled out since.
    fn pop(&mut self) -> DfResult<Option<RecordBatch>> {
        while let Some(candidates) = self.candidates.pop_front() {
            self.candidate_bytes -= candidates.bytes();
            let keep = BooleanBuffer::collect_bool(candidates.keys.len(), |row| {
                let (group, prefix) = candidates.keys[row];
                self.thresholds.admits(group, prefix)
            });
            if keep.count_set_bits() > 0 {
                return Ok(Some(filter_record_batch(&candidates.batch, &BooleanArray::new(keep, None))?));
            }
        }
        Ok(None)
    }
}

fn prefixes(values: &ArrayRef, options: SortOptions) -> Option<Vec<u64>> {
    top_per_key::prefixes(values, options.descending, options.nulls_first)
}
