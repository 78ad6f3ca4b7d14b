//! The last merge of many groups: parts of a hash of the key, merged by every worker of the query at once.
//!
//! Each worker has spread its groups over the same [`PARTS`]. The last one to get there puts the pieces of each part
//! together and wakes the others; then everybody takes one part after another, and whoever finishes the last part answers.
//! What is on disk comes back part by part, and goes there again when the answer does not fit the memory either.

use crate::error::Result;
use crate::exec::driver::job::Job;
use crate::exec::group_by::groups::{EMITTED, Emitted, PARTS, STEP, parts_of};
use crate::exec::query::errand::{Leaving, Returning, States};
use crate::exec::query::output::BoundGroups;
use crate::lock;
use crate::memory::Budget;
use crate::rt::task::Slice;
use arrow_array::{ArrayRef, RecordBatch, UInt32Array};
use shard_plan::merge::Groups;
use shard_plan::sort::take;
use shard_plan::spill::SpilledBatch;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What one worker has gathered.
#[derive(Debug, Default)]
pub(crate) struct Gathered {
    pub here: Vec<Emitted>,
    /// On disk, by part.
    pub gone: Vec<(usize, SpilledBatch)>,
}

/// States of one part.
#[derive(Debug, Default)]
struct Part {
    here: Vec<States>,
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
    parts: Vec<Mutex<Part>>,
    next: AtomicUsize,
    merged: AtomicUsize,
    answer: Mutex<Merged>,
    /// Workers that may still join in: as many parts as fit the memory are merged at once.
    room: AtomicUsize,
}

/// A part that a worker is merging.
#[derive(Debug)]
pub(crate) struct Merging {
    groups: Groups,
    part: Part,
    /// Rows of the last piece in memory that are merged.
    done: usize,
    returning: Option<Returning>,
    leaving: Leaving,
    batches: Vec<RecordBatch>,
    /// All groups have been given.
    given: bool,
}

impl PartMerge {
    /// Some workers may have had too few groups to spread them.
    pub fn new(results: Vec<Gathered>, keys: usize, budget: &Budget) -> Result<PartMerge> {
        let mut parts: Vec<Part> = Vec::new();
        parts.resize_with(PARTS, Part::default);
        for result in results {
            for (part, columns, rows) in result.here.into_iter().filter(|(_, _, rows)| *rows > 0) {
                match part {
                    Some(part) => parts[part].here.push((columns, rows)),
                    None => {
                        for (part, chosen) in parts_of(&columns[..keys], rows)?.into_iter().enumerate() {
                            if !chosen.is_empty() {
                                let rows = chosen.len();
                                parts[part].here.push((take(&columns, &UInt32Array::from(chosen))?, rows));
                            }
                        }
                    }
                }
            }
            result.gone.into_iter().for_each(|(part, batch)| parts[part].gone.push(batch));
        }
        // Tables take some times the room of the states that they are made of.
        let largest = parts.iter().map(|part| part.gone.iter().map(|b| b.bytes as u64).sum::<u64>()).max();
        let room = largest.filter(|bytes| *bytes > 0).map_or(usize::MAX, |bytes| (budget.limit() / 8 / bytes) as usize);
        Ok(PartMerge {
            parts: parts.into_iter().map(Mutex::new).collect(),
            next: AtomicUsize::new(0),
            merged: AtomicUsize::new(0),
            answer: Mutex::default(),
            room: AtomicUsize::new(room.max(1)),
        })
    }

    /// Whether one more worker may take parts.
    pub fn join(&self) -> bool {
        self.room.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |room| room.checked_sub(1)).is_ok()
    }

    /// Takes a part to merge; `None` when all are taken.
    pub fn take(&self, bound: &BoundGroups) -> Result<Option<Merging>> {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        let Some(part) = self.parts.get(next) else { return Ok(None) };
        Ok(Some(Merging {
            groups: Groups::new(&bound.key_types, &bound.aggregates)?,
            part: std::mem::take(&mut *lock(part)),
            done: 0,
            returning: None,
            leaving: Leaving::default(),
            batches: Vec::new(),
            given: false,
        }))
    }

    /// Puts a merged part down. The whole answer for the one who brings the last.
    fn put(&self, batches: &mut Vec<RecordBatch>, spilled: &[(usize, SpilledBatch)]) -> Option<Merged> {
        let mut answer = lock(&self.answer);
        answer.batches.append(batches);
        answer.spilled.extend(spilled.iter().map(|(_, batch)| *batch));
        let last = self.merged.fetch_add(1, Ordering::AcqRel) + 1 == self.parts.len();
        last.then(|| std::mem::take(&mut *answer))
    }
}

/// Where a worker's part stands after a step.
pub(crate) enum Step {
    More,
    /// The disk has it.
    Waiting,
    Merged,
    /// It was the last part: the whole answer.
    Last(Merged),
}

impl Merging {
    /// Merges a bounded number of rows.
    pub fn step(&mut self, merge: &PartMerge, job: &Job, slice: &Slice<'_>) -> Result<Step> {
        if let Some(returning) = &self.returning {
            let Some(batches) = returning.here()? else { return Ok(Step::Waiting) };
            self.part.here.extend(batches);
            self.returning = None;
        }
        if let Some((columns, rows)) = self.part.here.last() {
            let now = STEP.min(rows - self.done);
            let slice: Vec<ArrayRef> = columns.iter().map(|c| c.slice(self.done, now)).collect();
            self.groups.merge(&slice, now)?;
            self.done += now;
            if self.done == *rows {
                self.part.here.pop();
                self.done = 0;
            }
            return Ok(Step::More);
        }
        if !self.part.gone.is_empty() {
            self.returning = Some(Returning::start(&mut self.part.gone, &job.budget, slice));
            return Ok(Step::Waiting);
        }
        if !self.leaving.step(&job.budget, slice, self.given)? {
            return Ok(Step::Waiting);
        }
        if !self.given {
            match self.groups.next_states(EMITTED)? {
                Some((columns, _)) if job.budget.is_tight(4) => self.leaving.push(0, columns),
                Some((columns, rows)) => self.batches.push(job.prepared.batch(columns, rows)?),
                None => self.given = true,
            }
            return Ok(Step::More);
        }
        Ok(merge.put(&mut self.batches, &self.leaving.gone).map_or(Step::Merged, Step::Last))
    }

    /// What went to disk once it was merged.
    pub fn spilled(&self) -> impl Iterator<Item = &SpilledBatch> {
        self.leaving.gone.iter().map(|(_, batch)| batch)
    }
}
