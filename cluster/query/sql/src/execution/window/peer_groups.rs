//! Keeps rows with an equal window key in one batch.
//!
//! A RANGE frame that ends `n PRECEDING` includes all peers of a NULL or NaN key, but DataFusion does not wait for
//! those in the next batch.

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::{concat_batches, partition};
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::{TreeNodeIterator, TreeNodeRecursion};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{WindowFrameBound, WindowFrameUnits};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::BoundedWindowAggExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, InputOrderMode, PlanProperties};
use futures::stream::{self, Fuse};
use futures::{StreamExt, TryStreamExt};
use shard_plan::memory::column_bytes;
use std::fmt;
use std::sync::Arc;

type Node = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
pub(super) struct PeerGroupsExec {
    input: Node,
    keys: Vec<Arc<dyn PhysicalExpr>>,
}

impl PeerGroupsExec {
    /// `None` if the window has no such frame.
    pub fn below(window: &BoundedWindowAggExec, input: &Node) -> Option<Node> {
        let function = window.window_expr().iter().find(|function| {
            let frame = function.get_window_frame();
            frame.units == WindowFrameUnits::Range && matches!(frame.end_bound, WindowFrameBound::Preceding(_))
        })?;
        let mut keys = vec![function.order_by().first()?.expr.clone()];
        // In the other modes, the rows of several window partitions are interleaved.
        if window.input_order_mode == InputOrderMode::Sorted {
            keys.extend_from_slice(function.partition_by());
        }
        Some(Arc::new(PeerGroupsExec { input: input.clone(), keys }))
    }
}

struct Reader {
    input: Fuse<SendableRecordBatchStream>,
    keys: Vec<Arc<dyn PhysicalExpr>>,
    /// The last peer group that was read.
    rest: Option<RecordBatch>,
    memory: MemoryReservation,
}

impl Reader {
    async fn next_batch(mut self) -> DfResult<Option<(RecordBatch, Reader)>> {
        let mut batches = Vec::from_iter(self.rest.take());
        self.memory.free();
        while let Some(batch) = self.input.try_next().await? {
            // With room for the copy.
            self.memory.try_grow(2 * column_bytes(batch.columns()))?;
            let keys = self.keys.iter().map(|key| key.evaluate(&batch)?.into_array(batch.num_rows()));
            if let [_, .., last] = &partition(&keys.collect::<DfResult<Vec<_>>>()?)?.ranges()[..] {
                batches.push(batch.slice(0, last.start));
                self.rest = Some(batch.slice(last.start, last.len()));
                break;
            }
            batches.push(batch);
        }
        let Some(first) = batches.first() else { return Ok(None) };
        Ok(Some((concat_batches(first.schema_ref(), &batches)?, self)))
    }
}

impl DisplayAs for PeerGroupsExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for PeerGroupsExec {
    fn name(&self) -> &str {
        "PeerGroupsExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Node> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        self.keys.iter().apply_until_stop(f)
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Node>) -> DfResult<Node> {
        Ok(Arc::new(PeerGroupsExec { input: children.swap_remove(0), keys: self.keys.clone() }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let memory = MemoryConsumer::new(self.name()).register(context.memory_pool());
        let input = self.input.execute(partition, context)?.fuse();
        let batches =
            stream::try_unfold(Reader { input, keys: self.keys.clone(), rest: None, memory }, Reader::next_batch);
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
