//! The last merge of many groups: parts of a hash of the key, merged by every worker of the query at once.
//!
//! Each worker has partitioned its groups in the same way. The last one to get there wakes the others; then everybody takes one
//! part after another, and whoever finishes the last part answers.
//! What is on disk comes back part by part, and goes there again when the answer does not fit the memory either.

use crate::error::Result;
use crate::exec::driver::group_output::GroupOutput;
use crate::exec::driver::job::Job;
use crate::exec::group_by::groups::Aggregated;
use crate::exec::group_by::partitions::Partition;
use crate::exec::query::errand::{Leaving, Returning};
use crate::exec::query::output::BoundGroups;
use crate::lock;
use crate::rt::task::Slice;
use arrow_array::RecordBatch;
use shard_plan::spill::SpilledBatch;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What one worker has gathered.
#[derive(Debug)]
pub(crate) struct Gathered {
    pub here: Aggregated,
    /// On disk, by part.
    pub gone: Vec<(usize, SpilledBatch)>,
}

/// One partition of all workers.
#[derive(Debug, Default)]
struct Part {
    here: Partition,
    gone: Vec<SpilledBatch>,
}

/// Merged groups, in memory and on disk.
#[derive(Debug, Default)]
pub(crate) struct Merged {
    pub batches: Vec<RecordBatch>,
    pub spilled: Vec<SpilledBatch>,
}

/// What the workers share.
#[derive(Debug)]
pub(crate) struct PartMerge {
    /// Those that nobody has taken.
    parts: Mutex<Vec<Part>>,
    unmerged: AtomicUsize,
    answer: Mutex<Merged>,
    /// Workers that may still join in: as many parts as fit the memory are merged at once.
    room: AtomicUsize,
    /// The answer holds final values, which cannot spill.
    pub finished: bool,
}

/// A worker's share of the merge.
#[derive(Debug)]
pub(crate) struct Merging {
    part: Option<Part>,
    output: GroupOutput,
    returning: Option<Returning>,
    leaving: Leaving,
    batches: Vec<RecordBatch>,
}

impl PartMerge {
    /// All of `results` are partitioned.
    pub fn new(results: Vec<Gathered>, job: &Job, bound: &BoundGroups) -> PartMerge {
        let mut parts: Vec<Part> = Vec::new();
        for Gathered { here, gone } in results {
            if let Aggregated::Partitions(partitions) = here {
                parts.resize_with(partitions.len(), Part::default);
                parts.iter_mut().zip(partitions).for_each(|(part, partition)| part.here.append(partition));
            }
            gone.into_iter().for_each(|(part, batch)| parts[part].gone.push(batch));
        }
        // Tables take some times the room of the states that they are made of.
        let largest = parts.iter().map(|part| part.gone.iter().map(|b| b.bytes as u64).sum::<u64>()).max();
        let largest = largest.filter(|bytes| *bytes > 0);
        let room = largest.map_or(usize::MAX, |bytes| (job.budget.limit() / 8 / bytes) as usize);
        // Decoded strings may be far larger than their ids.
        let grows = (0..bound.keys.len()).any(|key| {
            job.key_plans().encoded(key).is_some() && shard_plan::gather::is_variable_width(&bound.key_types[key])
        });
        let fits = largest.is_none() && !job.budget.is_tight(if grows { 32 } else { 4 });
        PartMerge {
            unmerged: AtomicUsize::new(parts.len()),
            parts: Mutex::new(parts),
            answer: Mutex::default(),
            room: AtomicUsize::new(room.max(1)),
            finished: job.finishes_groups() && (fits || GroupOutput::is_small(job, bound)),
        }
    }

    /// Whether one more worker may take parts.
    pub fn join(&self) -> bool {
        self.room.try_update(Ordering::Relaxed, Ordering::Relaxed, |room| room.checked_sub(1)).is_ok()
    }

    /// Puts a merged part down. The whole answer for the one who brings the last.
    pub fn put(&self, mut part: Merged) -> Option<Merged> {
        let mut answer = lock(&self.answer);
        answer.batches.append(&mut part.batches);
        answer.spilled.append(&mut part.spilled);
        (self.unmerged.fetch_sub(1, Ordering::AcqRel) == 1).then(|| std::mem::take(&mut *answer))
    }
}

/// Where a worker stands after a step.
pub(crate) enum Step {
    More,
    /// The disk has it.
    Waiting,
    /// One part is complete.
    Merged(Merged),
    /// Others have taken the remaining parts.
    Idle,
}

impl Merging {
    pub fn new(merge: &PartMerge, job: &Job, bound: &BoundGroups) -> Result<Merging> {
        let output = GroupOutput::new(job, bound, merge.finished)?;
        Ok(Merging { part: None, output, returning: None, leaving: Leaving::default(), batches: Vec::new() })
    }

    /// Merges a bounded number of rows.
    pub fn step(&mut self, merge: &PartMerge, job: &Job, bound: &BoundGroups, slice: &Slice<'_>) -> Result<Step> {
        if self.part.is_none() {
            self.part = lock(&merge.parts).pop();
        }
        let Some(part) = &mut self.part else { return Ok(Step::Idle) };
        if let Some(returning) = &self.returning {
            let Some(batches) = returning.here()? else { return Ok(Step::Waiting) };
            batches.into_iter().for_each(|batch| part.here.add_states(batch));
            self.returning = None;
        }
        if !part.here.aggregate_step(bound)? {
            return Ok(Step::More);
        }
        if !part.gone.is_empty() {
            self.returning = Some(Returning::start(&mut part.gone, &job.budget, slice));
            return Ok(Step::Waiting);
        }
        if !self.leaving.step(&job.budget, slice, part.here.table.is_none())? {
            return Ok(Step::Waiting);
        }
        if let Some(table) = &mut part.here.table {
            match self.output.next(job, bound, table)? {
                Some((columns, _)) if !merge.finished && job.budget.is_tight(4) => self.leaving.push(0, columns),
                Some(batch) => self.batches.extend(self.output.batch(job, batch)?),
                None => part.here.table = None,
            }
            return Ok(Step::More);
        }
        self.part = None;
        let spilled = self.leaving.gone.drain(..).map(|(_, batch)| batch).collect();
        Ok(Step::Merged(Merged { batches: std::mem::take(&mut self.batches), spilled }))
    }
}
