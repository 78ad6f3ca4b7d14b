//! A worker's rows and aggregate states, divided by the hash of their keys.
//!
//! Input waits in its partition until aggregating it would shrink it several times over, which a sample of the hashes
//! tells. So keys that hardly repeat are looked up only once, in the final merge, and in a table that fits the cache.

use crate::error::Result;
use crate::exec::group_by::partition_buffers::{Batch, PartitionBuffers};
use crate::exec::query::output::BoundGroups;
use arrow_array::{Array, ArrayRef};
use shard_plan::group::hash_rows;
use shard_plan::memory::column_bytes;
use shard_plan::merge::Groups;
use std::collections::HashSet;

/// Groups taken out of a table in one step.
pub(crate) const STEP_GROUPS: usize = 1024;
/// One in this many distinct hashes is sampled.
const SAMPLE_RATE: usize = 256;
/// A partition is aggregated early once this many rows wait for each of its groups.
const ROWS_PER_GROUP: usize = 4;

/// How all workers of a query partition their groups.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Partitioning {
    /// A power of two.
    pub partitions: usize,
    batch_rows: usize,
}

impl Partitioning {
    /// For a table of `rows` rows and `memory` bytes per worker. A batch and its slack fill a size class of the allocator.
    pub fn new(rows: u64, memory: u64) -> Partitioning {
        let partitions = (rows >> 15).min(memory >> 19).clamp(64, 1024);
        let partitions = 1 << partitions.ilog2();
        Partitioning { partitions, batch_rows: if memory >= 32 << 20 { 928 } else { 232 } }
    }
}

/// Aggregate states that are still to be merged.
#[derive(Debug, Default)]
pub(crate) struct PendingStates {
    pub batches: Vec<Batch>,
    pub tables: Vec<Groups>,
}

impl PendingStates {
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.tables.is_empty()
    }

    pub fn pop(&mut self) -> Result<Option<Batch>> {
        if let Some(batch) = self.batches.pop() {
            return Ok(Some(batch));
        }
        while let Some(table) = self.tables.last_mut() {
            if let Some(batch) = table.next_states(STEP_GROUPS)? {
                return Ok(Some(batch));
            }
            self.tables.pop();
        }
        Ok(None)
    }
}

/// An empty table for keys like those that `columns` begin with.
pub(crate) fn table_for(bound: &BoundGroups, columns: &[ArrayRef]) -> Result<Groups> {
    let types: Vec<_> = columns[..bound.keys.len()].iter().map(|key| key.data_type().clone()).collect();
    Ok(Groups::new(&types, &bound.aggregates)?)
}

#[derive(Debug, Default)]
pub(crate) struct Partition {
    pub table: Option<Groups>,
    /// Keys, then [`crate::exec::query::inputs::Inputs`].
    rows: Vec<Batch>,
    states: PendingStates,
    waiting_rows: usize,
    waiting_bytes: usize,
    expected_groups: usize,
}

impl Partition {
    fn count(&mut self, (columns, rows): &Batch) {
        self.waiting_rows += rows;
        self.waiting_bytes += column_bytes(columns);
    }

    pub fn add_states(&mut self, batch: Batch) {
        self.count(&batch);
        self.states.batches.push(batch);
    }

    /// Takes over the same partition of another worker.
    pub fn append(&mut self, mut other: Partition) {
        if self.table.as_ref().map(Groups::len) < other.table.as_ref().map(Groups::len) {
            std::mem::swap(&mut self.table, &mut other.table);
        }
        self.states.tables.extend(other.table.into_iter().chain(other.states.tables));
        self.states.batches.append(&mut other.states.batches);
        self.rows.append(&mut other.rows);
        self.waiting_rows += other.waiting_rows;
        self.waiting_bytes += other.waiting_bytes;
        self.expected_groups += other.expected_groups;
    }

    /// Aggregates one batch into the table. Returns true if none was waiting.
    pub fn aggregate_step(&mut self, bound: &BoundGroups) -> Result<bool> {
        let of_rows = !self.rows.is_empty();
        let Some((columns, rows)) = (if of_rows { self.rows.pop() } else { self.states.pop()? }) else {
            (self.waiting_rows, self.waiting_bytes) = (0, 0);
            return Ok(true);
        };
        let table = match &mut self.table {
            Some(table) => table,
            none => {
                let table = none.insert(table_for(bound, &columns)?);
                table.reserve(self.expected_groups.min(self.waiting_rows))?;
                table
            }
        };
        match of_rows {
            true => bound.inputs.update(table, &columns, rows)?,
            false => table.merge(&columns, rows)?,
        }
        Ok(false)
    }
}

#[derive(Debug)]
pub(crate) struct Partitions {
    partitions: Vec<Partition>,
    rows: PartitionBuffers,
    states: PartitionBuffers,
    sample: HashSet<u64>,
    /// Partitions to aggregate before more input is added.
    due: Vec<usize>,
    /// Every batch is aggregated at once, because the query stops at a number of groups.
    eager: bool,
    hashes: Vec<u64>,
    targets: Vec<u16>,
}

impl Partitions {
    pub fn new(Partitioning { partitions, batch_rows }: Partitioning, eager: bool) -> Partitions {
        Partitions {
            partitions: (0..partitions).map(|_| Partition::default()).collect(),
            rows: PartitionBuffers::new(partitions, batch_rows),
            states: PartitionBuffers::new(partitions, batch_rows),
            sample: HashSet::new(),
            due: Vec::new(),
            eager,
            hashes: Vec::new(),
            targets: Vec::new(),
        }
    }

    pub fn count(&self) -> usize {
        self.partitions.len()
    }

    /// Groups that have been aggregated.
    pub fn groups(&self) -> usize {
        self.partitions.iter().flat_map(|partition| &partition.table).map(Groups::len).sum()
    }

    pub fn bytes(&self) -> usize {
        let held = |partition: &Partition| partition.waiting_bytes + partition.table.as_ref().map_or(0, Groups::size);
        self.rows.bytes() + self.states.bytes() + self.partitions.iter().map(held).sum::<usize>()
    }

    pub fn add_rows(&mut self, bound: &BoundGroups, columns: &[ArrayRef], rows: usize) -> Result<()> {
        self.find_targets(&columns[..bound.keys.len()], rows)?;
        for (number, batch) in self.rows.push(columns, &self.targets)? {
            self.partitions[number].count(&batch);
            self.partitions[number].rows.push(batch);
            self.schedule(number);
        }
        Ok(())
    }

    pub fn add_states(&mut self, bound: &BoundGroups, columns: &[ArrayRef], rows: usize) -> Result<()> {
        self.find_targets(&columns[..bound.keys.len()], rows)?;
        for (number, batch) in self.states.push(columns, &self.targets)? {
            self.partitions[number].add_states(batch);
            self.schedule(number);
        }
        Ok(())
    }

    fn find_targets(&mut self, keys: &[ArrayRef], rows: usize) -> Result<()> {
        hash_rows(keys, rows, &mut self.hashes)?;
        let mask = self.partitions.len() as u16 - 1;
        self.targets.clear();
        self.targets.extend(self.hashes.iter().map(|hash| (hash >> 32) as u16 & mask));
        self.sample.extend(self.hashes.iter().filter(|hash| (**hash as usize).is_multiple_of(SAMPLE_RATE)));
        Ok(())
    }

    fn expected_groups(&self) -> usize {
        self.sample.len() * SAMPLE_RATE / self.partitions.len()
    }

    fn schedule(&mut self, number: usize) {
        let groups = self.expected_groups();
        let partition = &mut self.partitions[number];
        partition.expected_groups = groups;
        if self.eager || partition.waiting_rows >= groups * ROWS_PER_GROUP {
            self.due.push(number);
        }
    }

    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Aggregates one batch of a partition that is due.
    pub fn aggregate_step(&mut self, bound: &BoundGroups) -> Result<()> {
        if let Some(number) = self.due.last()
            && self.partitions[*number].aggregate_step(bound)?
        {
            self.due.pop();
        }
        Ok(())
    }

    /// Removes a partition with all of its input. They are taken in order, and nothing is added until the last is gone.
    pub fn take(&mut self, number: usize) -> Result<Partition> {
        let mut partition = std::mem::take(&mut self.partitions[number]);
        partition.expected_groups = self.expected_groups();
        if let Some(batch) = self.rows.flush(number)? {
            partition.count(&batch);
            partition.rows.push(batch);
        }
        if let Some(batch) = self.states.flush(number)? {
            partition.add_states(batch);
        }
        if number + 1 == self.partitions.len() {
            self.sample.clear();
            self.due.clear();
        }
        Ok(partition)
    }
}
