//! Turns a scan's result into frames, as fast as the broker reads them: reads spilled groups back, trims and finalizes.

use super::admission::Permit;
use arrow_array::RecordBatch;
use bytes::Bytes;
use cluster_leaf::protocol::{
    AggregateMode, BATCH_ENTRY_BYTES_MAX, BatchedResponse, ConsumingStats, Failure, PartitionOffsets, Summary,
    encode_compressed_response, encode_response_at,
};
use cluster_leaf::ranking::{Cutoff, Finalizer, batch_of, retain};
use cluster_types::ErrorCode;
use futures_util::{Stream, TryStreamExt, stream};
use shard::memory::Budget;
use shard::{LeafAnswer, LeafRequest};
use shard_plan::leaf::TopGroups;
use shard_plan::memory::column_bytes;
use shard_plan::sort::concat;
use shard_plan::spill::{SpilledBatch, read_batch};
use shard_plan::{Output, Registry};
use std::collections::VecDeque;
use std::sync::Arc;

/// Larger results are encoded on a blocking thread, where they cannot delay small queries.
const INLINE_BYTES_MAX: usize = 128 << 10;
/// Input that is encoded in one step.
const STEP_BYTES: usize = 512 << 10;

enum Batch {
    Memory(RecordBatch),
    Disk(SpilledBatch),
}

pub(super) struct Response {
    batches: VecDeque<Batch>,
    /// Owns the spill file.
    budget: Arc<Budget>,
    /// Set if the batches hold states whose values are needed, to send or to rank.
    finalizer: Option<Finalizer>,
    /// Becomes `cutoff` in the first step.
    top: Option<TopGroups>,
    cutoff: Option<Cutoff>,
    inline: bool,
    compresses: bool,
    summary: Summary,
    offsets: PartitionOffsets,
    _permit: Permit,
}

impl Response {
    pub fn new(
        request: &LeafRequest,
        mode: AggregateMode,
        result: LeafAnswer,
        consuming: Option<ConsumingStats>,
        offsets: PartitionOffsets,
        registry: &Registry,
        mut permit: Permit,
    ) -> Result<Response, Failure> {
        permit.finish_scan();
        let LeafAnswer { batches, spilled, finished, mut stats } = result;
        let (processed, matched) = stats.take_consuming_segments();
        let consuming = consuming.map(|pinned| ConsumingStats { processed, matched, ..pinned });
        let plan = &request.plan;
        let keys = match &plan.output {
            Output::Groups { keys, .. } => Some(keys.len()),
            Output::Rows { .. } => None,
        };
        let rows: usize = batches.iter().map(RecordBatch::num_rows).chain(spilled.iter().map(|batch| batch.rows)).sum();
        let top = plan.options.top.clone().filter(|top| rows as u64 > top.limit);
        // A broker can spill states, but not final values.
        let finalized = keys.is_some() && mode == AggregateMode::Final && (spilled.is_empty() || top.is_some());
        let ranks_values = top.iter().flat_map(|top| &top.order).any(|key| Some(key.index as usize) >= keys);
        let needs_values = !finished && (finalized || ranks_values);
        let bytes = column_bytes(batches.iter().flat_map(RecordBatch::columns));
        Ok(Response {
            inline: spilled.is_empty() && bytes <= INLINE_BYTES_MAX,
            batches: batches.into_iter().map(Batch::Memory).chain(spilled.into_iter().map(Batch::Disk)).collect(),
            budget: request.budget.clone(),
            finalizer: needs_values.then(|| Finalizer::new(plan, registry)).transpose()?,
            top,
            cutoff: None,
            compresses: false,
            summary: Summary { finalized, stats, peak_memory_bytes: request.budget.most(), consuming },
            offsets,
            _permit: permit,
        })
    }

    pub fn compressed(self, compresses: bool) -> Response {
        Response { compresses, ..self }
    }

    pub fn into_frames(self) -> impl Stream<Item = Result<Bytes, Failure>> + Send {
        let next = |(mut response, done): (Response, bool)| async move {
            if done {
                return Ok::<_, Failure>(None);
            }
            let (frames, response) = if response.inline {
                (response.step(), response)
            } else {
                let step = tokio::task::spawn_blocking(move || (response.step(), response));
                step.await.map_err(|error| match error.is_cancelled() {
                    true => Failure::Unavailable("the server is stopping".to_owned()),
                    false => Failure::query(ErrorCode::Internal, error),
                })?
            };
            let done = response.batches.is_empty();
            Ok(Some((stream::iter(frames?.into_iter().map(Ok)), (response, done))))
        };
        stream::try_unfold((self, false), next).try_flatten()
    }

    /// The whole result, if it is small.
    pub fn into_batched(mut self) -> Result<BatchedResponse, Failure> {
        let output = if self.inline { self.next_batches()? } else { Vec::new() };
        if !self.batches.is_empty()
            || column_bytes(output.iter().flat_map(RecordBatch::columns)) > BATCH_ENTRY_BYTES_MAX
        {
            return Ok(BatchedResponse::TooLarge);
        }
        Ok(BatchedResponse::Done(Box::new((output, self.summary, self.offsets))))
    }

    fn step(&mut self) -> Result<Vec<Bytes>, Failure> {
        let output = self.next_batches()?;
        let encode = if self.compresses { encode_compressed_response } else { encode_response_at };
        encode(&output, self.batches.is_empty().then(|| self.summary.clone()), &self.offsets)
    }

    fn next_batches(&mut self) -> Result<Vec<RecordBatch>, Failure> {
        if let Some(top) = self.top.take() {
            self.cutoff = Cutoff::find(&top, self.batches.iter().map(|batch| self.values(&self.load(batch)?)))?;
        }
        let (mut output, mut bytes) = (Vec::new(), 0);
        while bytes < STEP_BYTES
            && let Some(batch) = self.batches.pop_front()
        {
            let batch = self.load(&batch)?;
            bytes += column_bytes(batch.columns());
            let values = self.values(&batch)?;
            let mask = self.cutoff.as_ref().map(|cutoff| cutoff.mask(&values)).transpose()?;
            let batch = if self.summary.finalized { values } else { batch };
            match mask {
                Some(mask) if mask.true_count() == 0 => {}
                Some(mask) => output.push(retain(&batch, &mask)?),
                None => output.push(batch),
            }
        }
        // Trimming leaves many batches of a few rows, whose padding would outweigh their data.
        if self.cutoff.is_some() && output.len() > 1 {
            let columns = concat(&output.iter().map(|batch| batch.columns().to_vec()).collect::<Vec<_>>())?;
            output = vec![batch_of(columns, output.iter().map(RecordBatch::num_rows).sum())?];
        }
        Ok(output)
    }

    fn load(&self, batch: &Batch) -> shard_plan::Result<RecordBatch> {
        match batch {
            Batch::Memory(batch) => Ok(batch.clone()),
            Batch::Disk(at) => read_batch(self.budget.spill().expect("a budget that spilled has a file"), *at),
        }
    }

    fn values(&self, batch: &RecordBatch) -> shard_plan::Result<RecordBatch> {
        self.finalizer.as_ref().map_or_else(|| Ok(batch.clone()), |finalizer| finalizer.finalize(batch))
    }
}
