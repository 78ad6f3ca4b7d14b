//! The end of a worker: its result, and the merge of all results, by the last worker or, when they are many groups, by all.

use crate::error::Result;
use crate::exec::driver::group_output::GroupOutput;
use crate::exec::driver::id_answer::Answering;
use crate::exec::driver::part_merge::{Gathered, Merged, PartMerge, Step};
use crate::exec::driver::worker::{Partial, Sink, State, Worker};
use crate::exec::group_by::groups::Aggregated;
use crate::exec::query::output::{BoundGroups, BoundOutput};
use crate::exec::query::request::LeafAnswer;
use crate::exec::top_n::late::Pass;
use crate::lock;
use crate::rt::task::{Progress, Slice};
use arrow_array::{Array, RecordBatch};
use shard_plan::merge::Groups;
use std::sync::atomic::Ordering;

impl Worker {
    /// Brings what is in the sink to an end; true when the partial result has been handed over.
    pub(super) fn flush(&mut self) -> Result<bool> {
        let job = self.job.clone();
        let partial = match &mut self.sink {
            Sink::Rows { batches } => Partial::Rows(std::mem::take(batches)),
            Sink::Top(_) => {
                let Sink::Top(top) = std::mem::replace(&mut self.sink, Sink::Rows { batches: Vec::new() }) else {
                    return Ok(true);
                };
                Partial::Top(top.finish()?)
            }
            Sink::Groups { merge, ids } => {
                if let BoundOutput::Groups(bound) = job.output() {
                    if let Some(groups) = ids {
                        if !groups.leave_step(None) {
                            return Ok(false);
                        }
                        groups.settle();
                        if groups.is_of_table() && !groups.is_flushing() && merge.is_untouched() {
                            // Whoever comes second takes the first one's groups over, so that all of them end up in one table.
                            let mut partials = lock(&job.partials);
                            let first = partials.iter().position(|p| matches!(p, Partial::Ids(_)));
                            match first.map(|at| partials.swap_remove(at)) {
                                Some(Partial::Ids(other)) if groups.is_like(&other) => {
                                    self.state = State::Absorb(other, 0);
                                    return Ok(false);
                                }
                                // These go by value, and the last worker brings both together.
                                Some(other) => partials.push(other),
                                None => {
                                    self.helps = groups.may_need_help();
                                    job.merged_by_value(groups);
                                    partials.extend(ids.take().map(Partial::Ids));
                                    return Ok(true);
                                }
                            }
                        }
                        if !groups.is_flushing() {
                            job.merged_by_value(groups);
                            groups.begin_flush();
                        }
                        if merge.is_loaded() {
                            merge.step(bound)?;
                        } else if groups.flush_step(bound, job.key_plans(), merge)? {
                            *ids = None;
                        } else {
                            job.ask_for_help(groups);
                        }
                        return Ok(false);
                    }
                    if merge.is_untouched() {
                        return Ok(true);
                    }
                    if !merge.settle_step(bound)? {
                        return Ok(false);
                    }
                }
                self.stats.num_groups_limit_reached |= job.request.plan.options.num_groups_limit.is_some() && merge.limit_reached();
                job.hashed_by_value(std::mem::take(&mut self.hashed_rows));
                self.state = State::Emit;
                return Ok(false);
            }
        };
        lock(&job.partials).push(partial);
        Ok(true)
    }

    /// Takes the groups out of the sink, partition by partition.
    pub(super) fn emit(&mut self) -> Result<bool> {
        let (Sink::Groups { merge, .. }, BoundOutput::Groups(bound)) = (&mut self.sink, self.job.output()) else {
            return Ok(true);
        };
        let Some(here) = merge.finish_step(bound)? else { return Ok(false) };
        self.spread = matches!(here, Aggregated::Partitions(_));
        let gathered = Gathered { here, gone: std::mem::take(&mut self.leaving.gone) };
        self.count_spilled(gathered.gone.iter().map(|(_, batch)| batch));
        lock(&self.job.partials).push(Partial::Groups(gathered));
        Ok(true)
    }

    pub(super) fn report(&mut self) {
        lock(&self.job.stats).add(&std::mem::take(&mut self.stats));
    }

    pub(super) fn leave_failed(&mut self) -> Progress {
        self.pieces.clear();
        self.sink = Sink::Rows { batches: Vec::new() };
        self.state = State::Done;
        let merging = std::mem::replace(&mut self.left, true);
        self.report();
        if merging || self.job.leave() {
            lock(&self.job.partials).clear();
            self.job.answer(Ok(LeafAnswer::default()));
        }
        Progress::Done
    }

    /// Hands over to the last worker, which merges.
    pub(super) fn leave(&mut self, slice: &Slice<'_>) -> Progress {
        self.left = true;
        self.report();
        if !self.job.leave() {
            if self.helps {
                self.state = State::Help;
                return Progress::Again;
            }
            if self.spread {
                // Many groups: every worker takes parts of the last merge.
                self.state = State::Await;
                self.job.wait(slice.waker());
                return if self.job.merge.get().is_some() { Progress::Again } else { Progress::Waiting };
            }
            self.state = State::Done;
            return Progress::Done;
        }
        if self.job.has_failed() {
            return self.leave_failed();
        }
        match self.begin_merge() {
            Ok(progress) => progress,
            Err(e) => {
                self.job.fail(e);
                self.leave_failed()
            }
        }
    }

    fn begin_merge(&mut self) -> Result<Progress> {
        let job = self.job.clone();
        let partials = std::mem::take(&mut *lock(&job.partials));
        match job.output() {
            BoundOutput::Groups(bound) => {
                self.begin_group_merge(bound, partials)?;
                Ok(Progress::Again)
            }
            BoundOutput::Rows { .. } => {
                let mut batches = Vec::new();
                match job.output().top()? {
                    Some(mut top) => {
                        for partial in &partials {
                            if let Partial::Top(Some(columns)) = partial {
                                top.push(columns)?;
                            }
                        }
                        batches.extend(top.finish()?.map(|mut columns| {
                            let places = columns.pop();
                            let rows = places.as_ref().map_or(0, |places| places.len());
                            match job.pass {
                                Pass::First => (places.into_iter().collect(), rows),
                                _ if job.partial => {
                                    columns.extend(places.map(|places| job.scope.ordinals(&job.request.snapshot, &places)));
                                    (columns, rows)
                                }
                                _ => (columns, rows),
                            }
                        }));
                    }
                    None => {
                        for partial in partials {
                            if let Partial::Rows(rows) = partial {
                                batches.extend(rows);
                            }
                        }
                    }
                }
                let batches = batches
                    .into_iter()
                    .map(|(columns, rows)| job.prepared.batch(columns, rows))
                    .collect::<Result<Vec<_>>>()?;
                self.finish(Merged { batches, spilled: Vec::new() });
                Ok(Progress::Done)
            }
        }
    }

    /// Brings the workers' groups into one form, and then answers from that.
    fn begin_group_merge(&mut self, bound: &BoundGroups, partials: Vec<Partial>) -> Result<()> {
        let job = self.job.clone();
        let (mut tables, mut partitioned, mut ids) = (Vec::new(), Vec::new(), None);
        for partial in partials {
            match partial {
                Partial::Groups(Gathered { here: Aggregated::Table(table), .. }) => tables.push(table),
                Partial::Groups(gathered) => partitioned.push(gathered),
                Partial::Ids(groups) => ids = Some(groups),
                Partial::Rows(_) | Partial::Top(_) => {}
            }
        }
        let forms = tables.len() + usize::from(!partitioned.is_empty()) + usize::from(ids.is_some());
        if forms > 1 {
            // This worker merges all that is not partitioned, as if it had not come to its end.
            let mut merge = Box::new(job.group_merge(bound));
            if !partitioned.is_empty() {
                merge.partition(bound);
            }
            tables.into_iter().for_each(|table| merge.push_table(*table));
            ids.iter_mut().for_each(|groups| groups.begin_flush());
            self.sink = Sink::Groups { merge, ids };
            lock(&job.partials).extend(partitioned.into_iter().map(Partial::Groups));
            job.stay();
            (self.left, self.state) = (false, State::Flush);
        } else if let Some(groups) = ids {
            self.state = State::Answer(Answering::new(groups, &job));
        } else if !partitioned.is_empty() {
            // Whoever waits for this looks at it after it has registered for the wake-up.
            let _ = job.merge.set(PartMerge::new(partitioned, &job, bound));
            job.wake_all();
            self.state = State::Await;
        } else {
            // Without a key there is a group of no rows, too.
            let empty = || Groups::new(&bound.key_types, &bound.aggregates).map(Box::new);
            let output = Box::new(GroupOutput::new(&job, bound, job.finishes_groups())?);
            self.state = State::Output(tables.pop().map_or_else(empty, Ok)?, output, Vec::new());
        }
        Ok(())
    }

    /// One step of answering from a single table; true when the answer is on its way.
    pub(super) fn output(&mut self) -> Result<bool> {
        let job = self.job.clone();
        let (State::Output(table, output, batches), BoundOutput::Groups(bound)) = (&mut self.state, job.output()) else {
            return Ok(true);
        };
        if let Some(batch) = output.next(&job, bound, table)? {
            batches.extend(output.batch(&job, batch)?);
            return Ok(false);
        }
        self.finished = output.finished;
        let batches = std::mem::take(batches);
        self.answer_groups(bound, Merged { batches, spilled: Vec::new() });
        Ok(true)
    }

    /// One step of the last merge of many groups. `Some` ends the slice.
    pub(super) fn merge_parts(&mut self, slice: &Slice<'_>) -> Result<Option<Progress>> {
        let job = self.job.clone();
        let (State::Parts(merging), BoundOutput::Groups(bound), Some(merge)) =
            (&mut self.state, job.output(), job.merge.get())
        else {
            return Ok(Some(Progress::Done));
        };
        match merging.step(merge, &job, bound, slice)? {
            Step::More => {}
            Step::Waiting => return Ok(Some(Progress::Waiting)),
            Step::Idle => {
                self.state = State::Done;
                return Ok(Some(Progress::Done));
            }
            Step::Merged(part) => {
                // The answer tells what has been reported before.
                self.count_spilled(part.spilled.iter());
                self.report();
                if let Some(answer) = merge.put(part) {
                    self.finished = merge.finished;
                    self.answer_groups(bound, answer);
                    return Ok(Some(Progress::Done));
                }
            }
        }
        Ok(None)
    }

    /// Answers from groups that are numbers.
    pub(super) fn answer_ids(&mut self, batches: Vec<RecordBatch>) {
        let job = self.job.clone();
        if let BoundOutput::Groups(bound) = job.output() {
            self.finished = job.request.whole && !job.partial;
            self.answer_groups(bound, Merged { batches, spilled: Vec::new() });
        }
    }

    fn answer_groups(&mut self, bound: &BoundGroups, mut answer: Merged) {
        if let Some(limit) = self.job.any_groups(bound) {
            let mut room = usize::try_from(limit).unwrap_or(usize::MAX);
            for batch in &mut answer.batches {
                *batch = batch.slice(0, batch.num_rows().min(room));
                room -= batch.num_rows();
            }
            answer.batches.retain(|b| b.num_rows() > 0);
        }
        self.finish(answer);
    }

    fn finish(&mut self, answer: Merged) {
        let mut stats = std::mem::take(&mut *lock(&self.job.stats));
        stats.add(&self.stats);
        if self.job.scope.is_fetch() {
            stats.num_blocks_pruned = self.job.scope.totals.blocks.saturating_sub(stats.num_blocks_scanned);
        } else {
            stats.num_segments_matched =
                self.job.segments.all().iter().filter(|s| s.matched.load(Ordering::Relaxed)).count() as u64;
            self.job.count_chunks_once(&mut stats);
        }
        let pruned = stats.num_segments_processed + stats.num_segments_pruned_by_value;
        stats.num_segments_pruned_by_limit = stats.num_segments_queried.saturating_sub(pruned);
        self.state = State::Done;
        let (batches, spilled) = (answer.batches, answer.spilled);
        self.job.answer(Ok(LeafAnswer { batches, spilled, finished: self.finished, stats }));
    }
}
