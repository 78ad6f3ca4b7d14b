//! One worker's hash aggregation, for keys of any type and number.
//!
//! Rows go into one table while it fits the cache. A full table is emptied into [`Partitions`]; if it did not reduce its rows
//! enough, further rows go there directly. Partitions are the unit of spilling and of the final merge (E-13, E-16).

use crate::error::Result;
use crate::exec::group_by::partition_buffers::Batch;
use crate::exec::group_by::partitions::{Partition, Partitioning, Partitions, PendingStates, STEP_GROUPS, table_for};
use crate::exec::query::output::BoundGroups;
use arrow_array::ArrayRef;
use shard_plan::merge::Groups;

/// Groups of the first table.
const TABLE_GROUPS: usize = 30_000;
/// A full table is replaced by another if it took this many rows for each group.
const REDUCTION: usize = 3;

#[derive(Debug)]
pub(crate) struct GroupMerge {
    table: Option<Groups>,
    /// Rows that went into `table`.
    table_rows: usize,
    pending: PendingStates,
    partitions: Option<Box<Partitions>>,
    partitioning: Partitioning,
    /// Rows go straight to the partitions.
    bypass: bool,
    /// Only so many groups are kept, all in `table`.
    limit: Option<u64>,
    keyed: bool,
    /// Something was added.
    touched: bool,
    /// The partitions that were taken out so far, to be spilled or merged.
    taken: Vec<Partition>,
}

/// A step of groups that leave the memory.
pub(crate) enum Leave {
    /// They are still being put in order.
    Again,
    /// States of the partition with this number.
    Batch(usize, Vec<ArrayRef>),
    /// None are left.
    Empty,
}

/// What a worker has aggregated.
#[derive(Debug)]
pub(crate) enum Aggregated {
    Table(Box<Groups>),
    Partitions(Vec<Partition>),
}

impl GroupMerge {
    pub fn new(bound: &BoundGroups, partitioning: Partitioning, limit: Option<u64>) -> GroupMerge {
        GroupMerge {
            table: None,
            table_rows: 0,
            pending: PendingStates::default(),
            partitions: None,
            partitioning,
            bypass: false,
            limit,
            keyed: !bound.keys.is_empty(),
            touched: false,
            taken: Vec::new(),
        }
    }

    /// The table, for keys like those that `columns` begin with.
    fn table(&mut self, bound: &BoundGroups, columns: &[ArrayRef]) -> Result<&mut Groups> {
        Ok(match &mut self.table {
            Some(table) => table,
            none => {
                let table = none.insert(table_for(bound, columns)?);
                if let Some(limit) = self.limit {
                    table.limit(limit, &bound.aggregates);
                }
                table
            }
        })
    }

    /// Adds rows: keys, then [`crate::exec::query::inputs::Inputs`].
    pub fn add_rows(&mut self, bound: &BoundGroups, columns: &[ArrayRef], rows: usize) -> Result<()> {
        self.touched = true;
        if let Some(partitions) = self.partitions.as_mut().filter(|_| self.bypass) {
            return partitions.add_rows(bound, columns, rows);
        }
        bound.inputs.update(self.table(bound, columns)?, columns, rows)?;
        self.table_rows += rows;
        if self.is_table_full() {
            self.bypass = self.table_rows < TABLE_GROUPS * REDUCTION;
            self.partition(bound);
        }
        Ok(())
    }

    /// Takes key and state columns of `rows` groups.
    pub fn push(&mut self, columns: Vec<ArrayRef>, rows: usize) {
        self.touched = true;
        if rows > 0 {
            self.pending.batches.push((columns, rows));
        }
    }

    /// Takes another worker's table.
    pub fn push_table(&mut self, table: Groups) {
        self.touched = true;
        match (&self.table, &self.partitions) {
            (None, None) => self.table = Some(table),
            _ => self.pending.tables.push(table),
        }
    }

    /// Nothing was ever added.
    pub fn is_untouched(&self) -> bool {
        !self.touched
    }

    /// A step is due before more is added.
    pub fn is_loaded(&self) -> bool {
        !self.pending.is_empty() || self.partitions.as_ref().is_some_and(|partitions| partitions.is_due())
    }

    /// A lower bound on the groups so far.
    pub fn len(&self) -> usize {
        let partitioned = self.partitions.as_ref().map_or(0, |partitions| partitions.groups());
        self.table.as_ref().map_or(0, Groups::len).max(partitioned)
    }

    pub fn limit_reached(&self) -> bool {
        self.table.as_ref().is_some_and(Groups::limit_reached)
    }

    /// Aggregates or partitions one batch.
    pub fn step(&mut self, bound: &BoundGroups) -> Result<()> {
        match &mut self.partitions {
            Some(partitions) if partitions.is_due() => partitions.aggregate_step(bound),
            _ => self.pending_step(bound),
        }
    }

    fn pending_step(&mut self, bound: &BoundGroups) -> Result<()> {
        let Some((columns, rows)): Option<Batch> = self.pending.pop()? else { return Ok(()) };
        if let Some(partitions) = &mut self.partitions {
            return partitions.add_states(bound, &columns, rows);
        }
        self.table(bound, &columns)?.merge(&columns, rows)?;
        if self.is_table_full() {
            self.partition(bound);
        }
        Ok(())
    }

    /// One group without a key stays where it is, and a limit is on all groups together.
    fn may_partition(&self) -> bool {
        self.keyed && self.limit.is_none()
    }

    fn is_table_full(&self) -> bool {
        self.may_partition() && self.table.as_ref().is_some_and(|table| table.len() > TABLE_GROUPS)
    }

    /// Starts to empty the table into the partitions.
    pub fn partition(&mut self, bound: &BoundGroups) {
        let stops_early = bound.limit.is_some() && bound.aggregates.is_empty();
        self.partitions.get_or_insert_with(|| Box::new(Partitions::new(self.partitioning, stops_early)));
        self.pending.tables.extend(self.table.take());
        self.table_rows = 0;
    }

    pub fn is_partitioned(&self) -> bool {
        self.partitions.is_some()
    }

    /// Whether groups of `bytes` could leave the memory.
    pub fn is_heavy(&self, bytes: usize) -> bool {
        let partitioned = self.partitions.as_ref().map_or(0, |partitions| partitions.bytes());
        self.may_partition() && self.table_bytes() + partitioned >= bytes
    }

    /// The size of the hash tables that are not partitioned yet.
    pub fn table_bytes(&self) -> usize {
        self.table.iter().chain(&self.pending.tables).map(Groups::size).sum()
    }

    /// Takes some groups of one partition out; the partitions go on empty. Nothing is added until all are out.
    pub fn leave(&mut self, bound: &BoundGroups) -> Result<Leave> {
        self.partition(bound);
        if !self.pending.is_empty() {
            self.pending_step(bound)?;
            return Ok(Leave::Again);
        }
        let number = self.taken.len().saturating_sub(1);
        if let Some(partition) = self.taken.last_mut() {
            if !partition.aggregate_step(bound)? {
                return Ok(Leave::Again);
            }
            let states = partition.table.as_mut().map(|table| table.next_states(2 * STEP_GROUPS));
            if let Some((columns, _)) = states.transpose()?.flatten() {
                return Ok(Leave::Batch(number, columns));
            }
            partition.table = None;
        }
        if self.take_partition()? {
            return Ok(Leave::Again);
        }
        self.taken.clear();
        Ok(Leave::Empty)
    }

    /// Returns false if all are taken.
    fn take_partition(&mut self) -> Result<bool> {
        let number = self.taken.len();
        let Some(partitions) = self.partitions.as_mut().filter(|all| number < all.count()) else { return Ok(false) };
        self.taken.push(partitions.take(number)?);
        Ok(true)
    }

    /// A step of the end, when nothing more is added. Returns true once nothing is pending.
    pub fn settle_step(&mut self, bound: &BoundGroups) -> Result<bool> {
        if self.is_partitioned() {
            self.partition(bound);
        }
        let settled = self.pending.is_empty();
        self.pending_step(bound)?;
        Ok(settled)
    }

    /// Call when settled. Returns the result after some steps.
    pub fn finish_step(&mut self, bound: &BoundGroups) -> Result<Option<Aggregated>> {
        if !self.is_partitioned() {
            let table = self.table.take().map_or_else(|| Groups::new(&bound.key_types, &bound.aggregates), Ok)?;
            return Ok(Some(Aggregated::Table(Box::new(table))));
        }
        Ok((!self.take_partition()?).then(|| Aggregated::Partitions(std::mem::take(&mut self.taken))))
    }
}
