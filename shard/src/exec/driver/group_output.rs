//! Turns hash tables of complete groups into result batches. For an ordered LIMIT most groups are dropped on the way.

use crate::error::Result;
use crate::exec::driver::job::Job;
use crate::exec::group_by::partition_buffers::Batch;
use crate::exec::group_by::partitions::STEP_GROUPS;
use crate::exec::query::output::BoundGroups;
use arrow_array::{Array, ArrayRef, RecordBatch, UInt32Array};
use shard_plan::SortKey;
use shard_plan::gather::take;
use shard_plan::merge::Groups;
use shard_plan::sort::TopK;
use shard_plan::threshold::rows_not_after;

/// Larger limits are left to the reducer, because sorting so many groups is a long step.
const TOP_GROUPS_MAX: u64 = 4096;

#[derive(Debug)]
pub(crate) struct GroupOutput {
    /// The batches hold final values instead of aggregate states.
    pub finished: bool,
    /// The sort keys of the first groups so far.
    top: Option<TopK>,
}

impl GroupOutput {
    pub fn new(job: &Job, bound: &BoundGroups, finished: bool) -> Result<GroupOutput> {
        let top = job.request.plan.options.top.as_ref();
        let top = top.filter(|top| finished && (1..=TOP_GROUPS_MAX).contains(&top.limit)).map(|top| {
            let ty = |key: &SortKey| match (key.index as usize).checked_sub(bound.keys.len()) {
                Some(aggregate) => bound.aggregates[aggregate].call().ty.arrow(),
                None => bound.key_types[key.index as usize].clone(),
            };
            let order: Vec<SortKey> = top.order.iter().zip(0..).map(|(key, index)| SortKey { index, ..*key }).collect();
            TopK::new(&top.order.iter().map(ty).collect::<Vec<_>>(), &order, top.limit as usize)
        });
        Ok(GroupOutput { finished, top: top.transpose()? })
    }

    /// Whether an ordered LIMIT leaves few groups, however many there are. Ties are kept, so all keys must be in the order.
    pub fn is_small(job: &Job, bound: &BoundGroups) -> bool {
        job.request.plan.options.top.as_ref().is_some_and(|top| {
            let is_sorted = |key: usize| top.order.iter().any(|sort| sort.index as usize == key);
            (1..=TOP_GROUPS_MAX).contains(&top.limit) && (0..bound.keys.len()).all(is_sorted)
        })
    }

    /// The next groups of a table, possibly none. `None` after the last.
    pub fn next(&mut self, job: &Job, bound: &BoundGroups, table: &mut Groups) -> Result<Option<Batch>> {
        let plans = job.key_plans();
        if !self.finished {
            let Some((mut columns, rows)) = table.next_states(2 * STEP_GROUPS)? else { return Ok(None) };
            for (key, column) in columns.iter_mut().enumerate().take(bound.keys.len()) {
                *column = plans.decode(key, column)?;
            }
            return Ok(Some((columns, rows)));
        }
        let Some(range) = table.next_range(2 * STEP_GROUPS)? else { return Ok(None) };
        let keys = table.keys_of(range.clone())?;
        let mut column = |index: usize, rows: &[u32]| -> Result<ArrayRef> {
            match index.checked_sub(keys.len()) {
                None if rows.len() == range.len() => plans.decode(index, &keys[index]),
                None => plans.decode(index, &take(keys[index].as_ref(), &UInt32Array::from(rows.to_vec()))?),
                Some(aggregate) => {
                    let groups: Vec<u32> = rows.iter().map(|row| range.start as u32 + row).collect();
                    Ok(table.values_of(aggregate, &bound.aggregates[aggregate], &groups)?)
                }
            }
        };
        let order = job.request.plan.options.top.as_ref().map_or(&[][..], |top| &top.order);
        let threshold = self.top.as_ref().map_or(&[][..], TopK::last);
        let rows = rows_not_after(range.len(), order, threshold, &mut column)?;
        if rows.is_empty() {
            return Ok(Some((Vec::new(), 0)));
        }
        let columns = (0..keys.len() + bound.aggregates.len()).map(|index| column(index, &rows));
        let columns: Vec<ArrayRef> = columns.collect::<Result<_>>()?;
        if let Some(top) = self.top.as_mut().filter(|_| table.len() > range.len() || job.merge.get().is_some()) {
            top.push(&order.iter().map(|key| columns[key.index as usize].clone()).collect::<Vec<_>>())?;
        }
        debug_assert!(columns.iter().all(|column| column.len() == rows.len()));
        Ok(Some((columns, rows.len())))
    }

    pub fn batch(&self, job: &Job, (columns, rows): Batch) -> Result<Option<RecordBatch>> {
        match self.finished {
            _ if rows == 0 => Ok(None),
            true => job.prepared.finished_batch(columns, rows).map(Some),
            false => job.prepared.batch(columns, rows).map(Some),
        }
    }
}
