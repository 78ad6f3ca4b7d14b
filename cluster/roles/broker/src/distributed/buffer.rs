//! Holds one server's response until it is complete, so that a failed call leaves nothing in the result.

use arrow_array::RecordBatch;
use cluster_leaf::protocol::Failure;
use cluster_types::ErrorCode;
use shard_plan::memory::{MemoryBudget, Reservation, column_bytes};
use shard_plan::spill::{SpilledBatch, write_batch};
use std::sync::Arc;

pub(super) struct ResponseBuffer {
    pub batches: Vec<RecordBatch>,
    pub spilled: Vec<SpilledBatch>,
    bytes: usize,
    memory: Reservation,
}

impl ResponseBuffer {
    pub fn new(budget: Arc<dyn MemoryBudget>) -> ResponseBuffer {
        ResponseBuffer { batches: Vec::new(), spilled: Vec::new(), bytes: 0, memory: Reservation::new(budget) }
    }

    /// Of the batches in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// `undecoded` bytes are charged to the query until the next call.
    pub fn push(&mut self, batches: Vec<RecordBatch>, undecoded: usize) -> Result<(), Failure> {
        self.bytes += column_bytes(batches.iter().flat_map(RecordBatch::columns));
        self.batches.extend(batches);
        Ok(self.memory.resize(self.bytes + undecoded)?)
    }

    /// Moves the batches to the query's spill file.
    pub async fn spill(&mut self) -> Result<(), Failure> {
        let (batches, budget) = (std::mem::take(&mut self.batches), self.memory.budget().clone());
        let write = move || -> shard_plan::Result<Vec<SpilledBatch>> {
            let file = budget.spill().expect("only a budget with a spill file is tight");
            batches.iter().map(|batch| write_batch(file, batch.columns().to_vec())).collect()
        };
        let written = tokio::task::spawn_blocking(write).await;
        self.spilled.extend(written.map_err(|error| Failure::query(ErrorCode::Internal, error))??);
        self.bytes = 0;
        Ok(self.memory.resize(0)?)
    }

    pub fn rows(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).chain(self.spilled.iter().map(|batch| batch.rows)).sum()
    }
}
