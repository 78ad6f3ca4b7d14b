//! An input of a join that is buffered until the join algorithm is chosen, and then replayed.

use crate::error::{SqlError, external};
use crate::functions::watch;
use cluster_types::sync::lock;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result as DfResult;
use datafusion::common::runtime::SpawnedTask;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use futures::future::try_join_all;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use shard_plan::memory::{MemoryBudget, Reservation, column_bytes};
use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

pub type Batches = BoxStream<'static, DfResult<RecordBatch>>;

pub struct Input {
    pub schema: SchemaRef,
    partitions: Vec<Partition>,
}

struct Partition {
    batches: Vec<RecordBatch>,
    bytes: usize,
    memory: Reservation,
    is_refused: bool,
    /// `None` at the end.
    rest: Option<SendableRecordBatchStream>,
}

/// What all partitions together may still buffer. Each overshoots by at most one batch.
struct Quota {
    rows: AtomicUsize,
    bytes: AtomicUsize,
}

impl Input {
    pub fn start(
        plan: &Arc<dyn ExecutionPlan>,
        partitions: Range<usize>,
        context: &Arc<TaskContext>,
        budget: &Arc<dyn MemoryBudget>,
    ) -> DfResult<Input> {
        let start = |partition| {
            let (rest, memory) = (Some(plan.execute(partition, context.clone())?), Reservation::new(budget.clone()));
            Ok(Partition { batches: Vec::new(), bytes: 0, memory, is_refused: false, rest })
        };
        Ok(Input { schema: plan.schema(), partitions: partitions.map(start).collect::<DfResult<_>>()? })
    }

    pub fn has_ended(&self) -> bool {
        self.partitions.iter().all(|partition| partition.rest.is_none())
    }

    /// Whether the query had no memory for the last batch.
    pub fn is_refused(&self) -> bool {
        self.partitions.iter().any(|partition| partition.is_refused)
    }

    pub fn batches(&self) -> impl Iterator<Item = &RecordBatch> {
        self.partitions.iter().flat_map(|partition| &partition.batches)
    }

    pub fn rows(&self) -> usize {
        self.batches().map(RecordBatch::num_rows).sum()
    }

    pub fn bytes(&self) -> usize {
        self.partitions.iter().map(|partition| partition.bytes).sum()
    }

    /// Reads all partitions in parallel until they end, or so many more rows or bytes are buffered.
    pub async fn read(&mut self, rows: usize, bytes: usize) -> DfResult<()> {
        let quota = Arc::new(Quota { rows: rows.into(), bytes: bytes.into() });
        let in_parallel = self.partitions.len() > 1;
        let reads = std::mem::take(&mut self.partitions).into_iter().map(|partition| {
            let read = partition.read(quota.clone());
            async move {
                if !in_parallel {
                    return read.await;
                }
                let joined = SpawnedTask::spawn(read).join_unwind().await;
                joined.map_err(|error| DataFusionError::ExecutionJoin(Box::new(error)))?
            }
        });
        self.partitions = try_join_all(reads).await?;
        Ok(())
    }

    /// Deals the buffered batches out evenly, because one partition may have read them all.
    pub fn rebalance(&mut self) {
        let batches: Vec<_> =
            self.partitions.iter_mut().flat_map(|partition| std::mem::take(&mut partition.batches)).collect();
        let count = self.partitions.len();
        for (at, batch) in batches.into_iter().enumerate() {
            self.partitions[at % count].batches.push(batch);
        }
        let bytes = |partition: &Partition| partition.batches.iter().map(|batch| column_bytes(batch.columns())).sum();
        // Those that shrink go first, so that the others get what they have freed.
        for grows in [false, true] {
            for partition in self.partitions.iter_mut() {
                let bytes: usize = bytes(partition);
                if (bytes > partition.bytes) == grows {
                    partition.bytes = bytes;
                    partition.is_refused |= partition.memory.resize(bytes).is_err();
                }
            }
        }
    }

    /// The whole input again, in `count` partitions. Rows stay in theirs if the count does not change.
    pub fn replay(self, count: usize) -> Vec<Batches> {
        let mut groups: Vec<Vec<Batches>> = (0..count).map(|_| Vec::new()).collect();
        for (at, partition) in self.partitions.into_iter().enumerate() {
            groups[at % count].push(partition.replay());
        }
        groups.into_iter().map(|streams| stream::select_all(streams).boxed()).collect()
    }

    pub fn into_plan(self, partitions: usize) -> Arc<dyn ExecutionPlan> {
        StreamExec::over(self.schema.clone(), self.replay(partitions))
    }
}

impl Partition {
    async fn read(mut self, quota: Arc<Quota>) -> DfResult<Partition> {
        let spend = |left: &AtomicUsize, amount: usize| {
            left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| Some(left.saturating_sub(amount))).ok();
        };
        while let Some(rest) = &mut self.rest
            && quota.rows.load(Ordering::Relaxed) > 0
            && quota.bytes.load(Ordering::Relaxed) > 0
        {
            let Some(batch) = rest.next().await.transpose()? else {
                self.rest = None;
                break;
            };
            let bytes = column_bytes(batch.columns());
            self.bytes += bytes;
            self.is_refused |= self.memory.resize(self.bytes).is_err();
            spend(&quota.rows, batch.num_rows());
            spend(&quota.bytes, if self.is_refused { usize::MAX } else { bytes });
            self.batches.push(batch);
        }
        Ok(self)
    }

    fn replay(self) -> Batches {
        let Partition { batches, mut bytes, mut memory, rest, .. } = self;
        let buffered = batches.into_iter().map(move |batch| {
            // The consumer counts the batch from here on. Only a batch that was refused before can be refused now.
            bytes -= column_bytes(batch.columns());
            memory.resize(bytes).ok();
            Ok(batch)
        });
        stream::iter(buffered).chain(stream::iter(rest).flatten()).boxed()
    }
}

/// Without any order or partitioning that the operators above could rely on.
pub fn unordered(schema: SchemaRef, partitions: usize) -> Arc<PlanProperties> {
    let (columns, partitioning) = (EquivalenceProperties::new(schema), Partitioning::UnknownPartitioning(partitions));
    Arc::new(PlanProperties::new(columns, partitioning, EmissionType::Incremental, Boundedness::Bounded))
}

/// Running streams as a plan that can be executed once.
pub struct StreamExec {
    properties: Arc<PlanProperties>,
    streams: Mutex<Vec<Option<Batches>>>,
}

impl StreamExec {
    pub fn over(schema: SchemaRef, streams: Vec<Batches>) -> Arc<dyn ExecutionPlan> {
        let properties = unordered(schema, streams.len());
        Arc::new(StreamExec { properties, streams: Mutex::new(streams.into_iter().map(Some).collect()) })
    }
}

impl fmt::Debug for StreamExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for StreamExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for StreamExec {
    fn name(&self) -> &str {
        "StreamExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, _children: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(&self, partition: usize, _context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let stream = lock(&self.streams).get_mut(partition).and_then(Option::take);
        let stream = stream.ok_or_else(|| external(SqlError::execution("an input of a join was read twice")))?;
        Ok(watch::stream(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream))))
    }
}
