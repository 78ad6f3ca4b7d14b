//! The answer of groups that are numbers: of an ordered LIMIT only the groups that may be in it, then their keys and values.

use crate::error::Result;
use crate::exec::column::ranks::{ordered, rank};
use crate::exec::driver::job::Job;
use crate::exec::group_by::id_groups::IdGroups;
use crate::exec::group_by::keys::KeyPlan;
use crate::exec::query::numbers::Numbers;
use crate::exec::query::output::{BoundGroups, BoundOutput};
use arrow_array::RecordBatch;
use segfmt::value::{from_ordered_i64, ordered_i64};
use shard_plan::SortKey;
use shard_plan::leaf::TopGroups;

/// Groups ranked, or answered, in one step.
const STEP: usize = 1024;
/// Groups looked at in one step where their numbers of rows rule nearly all of them out.
const COUNTED: usize = 1 << 15;
/// Parts of an order that are compared; groups that are equal so far are all answered.
const PARTS: usize = 4;

/// Where a group comes in the order: the least first.
type Rank = [u128; PARTS];

pub(crate) struct Answering {
    pub groups: Box<IdGroups>,
    /// The groups to answer, once they are known.
    chosen: Option<Vec<u32>>,
    next: usize,
    best: Option<Best>,
    batches: Vec<RecordBatch>,
}

/// The first groups of an order so far.
struct Best {
    limit: usize,
    held: Vec<(Rank, u32)>,
    /// No group after this one can be among the first.
    bound: Rank,
    /// Groups held at which the others are dropped.
    full: usize,
}

impl Best {
    fn new(limit: usize) -> Best {
        Best { limit, held: Vec::new(), bound: [u128::MAX; PARTS], full: limit * 2 + STEP }
    }

    fn offer(&mut self, rank: Rank, group: u32) {
        if rank <= self.bound {
            self.held.push((rank, group));
            if self.held.len() >= self.full {
                self.cut();
            }
        }
    }

    fn cut(&mut self) {
        if self.held.len() > self.limit {
            let (_, last, _) = self.held.select_nth_unstable(self.limit - 1);
            self.bound = last.0;
            let bound = self.bound;
            self.held.retain(|(rank, _)| *rank <= bound);
        }
        self.full = self.held.len() * 2 + STEP;
    }
}

impl Answering {
    pub fn new(groups: Box<IdGroups>, job: &Job) -> Answering {
        // Other nodes may hold rows of the same groups unless this one has all rows.
        let top = job.request.plan.options.top.as_ref().filter(|_| job.request.whole);
        let limit = top.map_or(usize::MAX, |top| usize::try_from(top.limit).unwrap_or(usize::MAX));
        let best = (limit > 0 && limit < groups.len()).then(|| Best::new(limit));
        Answering { groups, chosen: None, next: 0, best, batches: Vec::new() }
    }

    /// Ranks or answers some groups; the answer when all are done.
    pub fn step(&mut self, job: &Job) -> Result<Option<Vec<RecordBatch>>> {
        let BoundOutput::Groups(bound) = job.output() else { return Ok(Some(Vec::new())) };
        if !self.groups.ready_step() {
            job.ask_for_help(&self.groups);
            return Ok(None);
        }
        if let (Some(mut best), Some(top)) = (self.best.take(), &job.request.plan.options.top) {
            let rows = self.fewest_rows(bound, top, best.bound[0]);
            let possible = self.groups.possible();
            let end = (self.next + if rows > 0 { COUNTED } else { STEP }).min(possible);
            let looked_at = self.next..self.groups.step_end(self.next..end);
            self.next = looked_at.end;
            let groups = self.groups.present_in(looked_at, rows);
            self.ranked(bound, top, &groups, &best.bound)?
                .into_iter()
                .for_each(|(rank, group)| best.offer(rank, group));
            if self.next < possible {
                self.best = Some(best);
            } else {
                best.cut();
                let mut chosen: Vec<u32> = best.held.iter().map(|(_, group)| *group).collect();
                chosen.sort_unstable();
                (self.chosen, self.next) = (Some(chosen), 0);
            }
            return Ok(None);
        }
        let chosen = self.chosen.get_or_insert_with(|| {
            let mut present = self.groups.present();
            present.truncate(job.any_groups(bound).map_or(usize::MAX, |limit| limit as usize));
            present
        });
        let chunk = self.next..self.next + self.groups.step_len(&chosen[self.next..], STEP);
        self.next = chunk.end;
        if !chunk.is_empty() {
            let groups = &chosen[chunk];
            let rows = groups.len();
            self.batches.push(if job.request.whole && !job.partial {
                job.prepared.finished_batch(self.groups.finished_of(bound, groups)?, rows)?
            } else {
                job.prepared.batch(self.groups.states_of(bound, None, groups)?, rows)?
            });
        }
        Ok((self.next == chosen.len()).then(|| std::mem::take(&mut self.batches)))
    }

    /// The fewest rows that a group must have to come before `last` in an order that begins with the greatest count of rows.
    fn fewest_rows(&mut self, bound: &BoundGroups, top: &TopGroups, last: u128) -> u64 {
        let Some(key) = top.order.first().filter(|key| key.descending && last != u128::MAX) else { return 0 };
        let Some(index) = (key.index as usize).checked_sub(bound.keys.len()) else { return 0 };
        let holder = self.groups.holder(index);
        let (aggregates, ..) = self.groups.aggregates();
        // See `rank`.
        if aggregates[holder].counts_rows() { from_ordered_i64(!(last as u64)) as u64 } else { 0 }
    }

    /// The groups with their ranks, without those that the first part of the order rules out.
    fn ranked(
        &mut self,
        bound: &BoundGroups,
        top: &TopGroups,
        groups: &[u32],
        last: &Rank,
    ) -> Result<Vec<(Rank, u32)>> {
        // Different values of a key with unsorted ids may share a rank, and later parts must not break that tie.
        let is_inexact = |key: &SortKey| {
            let index = key.index as usize;
            index < bound.keys.len()
                && matches!(self.groups.key(index), KeyPlan::Ids { numbers, .. } if numbers.order().is_some())
        };
        let parts = top.order.iter().position(is_inexact).map_or(PARTS, |at| PARTS.min(at + 1));
        let mut order = top.order.iter().take(parts);
        let Some(first) = order.next().map(|key| self.part(bound, key, groups)).transpose()?.flatten() else {
            return Ok(groups.iter().map(|group| ([0; PARTS], *group)).collect());
        };
        let near = first.into_iter().zip(groups).filter(|(rank, _)| *rank <= last[0]);
        let mut ranked: Vec<(Rank, u32)> = near.map(|(rank, group)| ([rank, 0, 0, 0], *group)).collect();
        for (part, key) in order.enumerate() {
            if ranked.is_empty() {
                break;
            }
            let groups: Vec<u32> = ranked.iter().map(|(_, group)| *group).collect();
            let Some(ranks) = self.part(bound, key, &groups)? else { break };
            ranked.iter_mut().zip(ranks).for_each(|((all, _), rank)| all[part + 1] = rank);
        }
        Ok(ranked)
    }

    /// Where the groups come in one part of the order; `None` when that cannot be told here.
    fn part(&mut self, bound: &BoundGroups, key: &SortKey, groups: &[u32]) -> Result<Option<Vec<u128>>> {
        let (index, descending, nulls_first) = (key.index as usize, key.descending, key.nulls_first);
        if index < bound.keys.len() {
            let (last, order) = match self.groups.key(index) {
                KeyPlan::Ids { numbers: numbers @ (Numbers::Table(_) | Numbers::Steps(_)), function: None, .. } => {
                    (u64::from(numbers.len()), numbers.order())
                }
                KeyPlan::Constant(_) => return Ok(Some(vec![0; groups.len()])),
                _ => return Ok(None),
            };
            let numbers = groups.iter().map(|group| self.groups.key_number(index, *group));
            let position = |n: u64| order.as_ref().map_or(n, |order| order.rank(n as u32).into());
            return Ok(Some(numbers.map(|n| rank((n < last).then(|| position(n)), descending, nulls_first)).collect()));
        }
        let index = index - bound.keys.len();
        let holder = self.groups.holder(index);
        let (aggregates, rows, segment) = self.groups.aggregates();
        let (aggregate, call) = (&mut aggregates[holder], bound.aggregates[index].call());
        if groups.first().is_some_and(|g| aggregate.count_of(call, *g, rows).is_some()) {
            let counts = groups.iter().map(|group| aggregate.count_of(call, *group, rows).map(ordered_i64));
            return Ok(Some(counts.map(|count| rank(count, descending, nulls_first)).collect()));
        }
        let values = ordered(&aggregate.finished(&segment, bound, index, groups, rows)?);
        Ok(values.map(|values| values.into_iter().map(|v| rank(v, descending, nulls_first)).collect()))
    }
}
