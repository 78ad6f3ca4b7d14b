//! The buffered results of shared subplans.

use crate::error::{SqlError, external};
use cluster_types::sync::lock;
use datafusion::arrow::array::RecordBatch;
use datafusion::common::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, SpillFile, TaskContext};
use datafusion::physical_plan::SpillManager;
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, SpillMetrics};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use shard_plan::memory::{MemoryBudget, Reservation, column_bytes};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};

/// The results of one query, by the number of their subplan.
#[derive(Default)]
pub struct SharedResults(Mutex<HashMap<usize, Arc<SharedRows>>>);

impl SharedResults {
    pub(super) fn insert(&self, id: usize, rows: SharedRows) {
        lock(&self.0).insert(id, Arc::new(rows));
    }

    pub(super) fn get(&self, id: usize) -> DfResult<Arc<SharedRows>> {
        let rows = lock(&self.0).get(&id).cloned();
        rows.ok_or_else(|| external(SqlError::execution("a shared subplan was read before it was computed")))
    }

    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }
}

pub(super) struct SharedRows {
    pub count: usize,
    batches: Vec<RecordBatch>,
    _memory: Reservation,
    spilled: Option<(SpillManager, Arc<dyn SpillFile>)>,
}

impl SharedRows {
    /// Rows beyond `bytes_max` go to disk if the query has one.
    pub async fn collect(
        mut input: SendableRecordBatchStream,
        context: &TaskContext,
        budget: Arc<dyn MemoryBudget>,
        bytes_max: usize,
        metrics: &ExecutionPlanMetricsSet,
    ) -> DfResult<SharedRows> {
        let can_spill = context.runtime_env().disk_manager.tmp_files_enabled();
        let disk = SpillManager::new(context.runtime_env(), SpillMetrics::new(metrics, 0), input.schema());
        let (mut batches, mut memory, mut bytes, mut count) = (Vec::new(), Reservation::new(budget), 0, 0);
        let mut file = None;
        while let Some(batch) = input.try_next().await? {
            count += batch.num_rows();
            if file.is_none() {
                bytes += column_bytes(batch.columns());
                if !can_spill {
                    memory.resize(bytes).map_err(external)?;
                } else if bytes > bytes_max || memory.resize(bytes).is_err() {
                    file = Some(disk.create_in_progress_file("a shared subplan")?);
                }
            }
            match &mut file {
                Some(file) => drop(file.append_batch(&batch)?),
                None => batches.push(batch),
            }
        }
        let file = file.map(|mut file| file.finish()).transpose()?.flatten();
        Ok(SharedRows { count, batches, _memory: memory, spilled: file.map(|file| (disk, file)) })
    }

    pub fn read(
        self: Arc<Self>,
        partition: usize,
        partitions: usize,
    ) -> DfResult<BoxStream<'static, DfResult<RecordBatch>>> {
        let spilled = self.spilled.as_ref().filter(|_| partition == 0);
        let spilled =
            spilled.map(|(disk, file)| disk.read_spill_as_stream_unbuffered(file.clone(), None)).transpose()?;
        let in_memory = (partition..self.batches.len()).step_by(partitions).map(move |at| Ok(self.batches[at].clone()));
        Ok(stream::iter(in_memory).chain(stream::iter(spilled).flatten()).boxed())
    }
}
