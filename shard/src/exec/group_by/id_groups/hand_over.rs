//! Groups on their way out: to the answer, to another worker, or to the merge by value.

use super::IdGroups;
use crate::error::Result;
use crate::exec::aggregate::aggregate_segment::AggregateSegment;
use crate::exec::aggregate::id_aggregates::IdAggregate;
use crate::exec::aggregate::sums::Counts;
use crate::exec::expr::unread;
use crate::exec::group_by::groups::GroupMerge;
use crate::exec::group_by::keys::{KeyPlan, KeyPlans};
use crate::exec::group_by::row_keys::id_column;
use crate::exec::query::numbers::Numbers;
use crate::exec::query::output::BoundGroups;
use arrow_array::ArrayRef;
use shard_plan::Expr;
use shard_plan::pair_set::Help;
use std::ops::Range;
use std::sync::Arc;

/// Groups handed over in one step.
const FLUSHED: usize = 512;
/// Groups taken over from another worker in one step: first a few, since those with most rows come early, then more and more.
const ABSORBED: Range<usize> = 32..2048;

/// Groups on their way to the merge by value.
#[derive(Debug)]
pub(super) struct Flush {
    groups: Vec<u32>,
    next: usize,
}

impl IdGroups {
    /// The groups that are there.
    pub fn present(&self) -> Vec<u32> {
        self.present_in(0..self.rows.len(), 0)
    }

    /// Groups that there may be, from 0 on.
    pub fn possible(&self) -> usize {
        self.rows.len()
    }

    /// Those of some groups that are there, with at least so many rows.
    pub fn present_in(&self, groups: Range<usize>, rows: u64) -> Vec<u32> {
        // The only group is there without rows, too.
        let least = if self.keys.is_empty() { rows } else { rows.max(1) };
        self.rows.at_least(groups, least)
    }

    /// Where a step over these groups should end, which is earlier if they hold many distinct values.
    pub fn step_end(&self, groups: Range<usize>) -> usize {
        self.aggregates.iter().filter_map(|aggregate| aggregate.step_end(groups.start)).fold(groups.end, usize::min)
    }

    /// How many of these ascending groups one step should take: at least one if there is any, and at most `most`.
    pub fn step_len(&self, groups: &[u32], most: usize) -> usize {
        let Some(first) = groups.first() else { return 0 };
        let end = self.step_end(*first as usize..usize::MAX);
        groups[..most.min(groups.len())].partition_point(|group| (*group as usize) < end)
    }

    /// Takes some groups of another worker over, whose numbers are the same; true when it has given all.
    pub fn absorb_step(&mut self, other: &mut IdGroups, next: &mut usize) -> Result<bool> {
        let from = *next;
        *next = other.step_end(from..(from + from.clamp(ABSORBED.start, ABSORBED.end)).min(other.rows.len()));
        let mut to = Vec::new();
        if !self.codes.take_over(&other.codes, from..*next, &mut to) {
            self.find_groups(other, from as u32..*next as u32, &mut to);
        }
        if !to.is_empty() {
            if let Some(made) = self.codes.made() {
                self.rows.resize(made);
            }
            to.iter().zip(from as u32..).for_each(|(to, group)| self.rows.add(*to, other.rows.of(group)));
            for (aggregate, more) in self.aggregates.iter_mut().zip(&mut other.aggregates) {
                aggregate.resize(self.rows.len());
                aggregate.absorb(more, from, &to)?;
            }
        }
        Ok(*next == other.rows.len())
    }

    /// Where some groups of another worker are here; nowhere when none of them is there.
    fn find_groups(&mut self, other: &IdGroups, groups: Range<u32>, to: &mut Vec<u32>) {
        // A possible group that no row fell into adds nothing, wherever it goes: here it goes where the one before went.
        let direct = self.codes.is_direct();
        let is_there = |group: &u32| direct || other.rows.of(*group) > 0;
        let Some(first) = groups.clone().find(is_there) else { return };
        let mut last = other.codes.of(first);
        let codes = groups.map(|group| {
            if is_there(&group) {
                last = other.codes.of(group);
            }
            last
        });
        let mut wide = Vec::new();
        match self.codes.are_narrow() {
            true => to.extend(codes.map(|code| code as u32)),
            false => wide.extend(codes),
        }
        self.codes.place(to, &wide);
    }

    /// The number of key `key` in a group, and one more than the greatest.
    pub fn key_number(&self, key: usize, group: u32) -> u64 {
        let divisor: u64 = self.radixes[key + 1..].iter().product();
        self.codes.of(group) / divisor % self.radixes[key]
    }

    pub fn key(&self, key: usize) -> &KeyPlan {
        &self.keys[key]
    }

    pub fn aggregates(&mut self) -> (&mut [IdAggregate], &Counts, AggregateSegment<'_>) {
        (&mut self.aggregates, &self.rows, self.segment.for_aggregates())
    }

    /// The numbers of key `key` in some groups.
    fn key_numbers(&self, key: usize, groups: &[u32]) -> Vec<u32> {
        let (divisor, radix) = (self.radixes[key + 1..].iter().product::<u64>(), self.radixes[key]);
        let quotient = |code: u64| if divisor == 1 { code } else { code / divisor };
        let number = |quotient: u64| if key == 0 { quotient } else { quotient % radix };
        groups.iter().map(|group| number(quotient(self.codes.of(*group))) as u32).collect()
    }

    /// The keys of some groups. Those that `plans` encodes stay ids.
    fn keys_of(&self, bound: &BoundGroups, plans: Option<&KeyPlans>, groups: &[u32]) -> Result<Vec<ArrayRef>> {
        let numbered = self.keys.iter().enumerate();
        let values = numbered.map(|(i, key)| match plans.and_then(|plans| plans.encoded(i)) {
            Some(_) => Ok(id_column(self.key_numbers(i, groups))),
            None => key.values(&self.segment.columns, &self.key_numbers(i, groups)),
        });
        let Some(combined) = &bound.combined else { return values.collect() };
        let mut columns: Vec<ArrayRef> = self.segment.columns.iter().map(|column| unread(&column.ty.arrow())).collect();
        for (column, values) in combined.iter().zip(values) {
            if let Expr::Column { index, .. } = column {
                columns[*index as usize] = values?;
            }
        }
        Ok(bound.keys.iter().map(|key| key.eval(&columns, groups.len())).collect::<Result<_, _>>()?)
    }

    /// Keys, then states, of some groups.
    pub fn states_of(&mut self, bound: &BoundGroups, plans: Option<&KeyPlans>, groups: &[u32]) -> Result<Vec<ArrayRef>> {
        let mut columns = self.keys_of(bound, plans, groups)?;
        for i in 0..self.aggregates.len() {
            let holder = self.holder(i);
            columns.extend(self.aggregates[holder].states(&self.segment.for_aggregates(), bound, i, groups, &self.rows)?);
        }
        Ok(columns)
    }

    /// Keys, then finished values, of some groups.
    pub fn finished_of(&mut self, bound: &BoundGroups, groups: &[u32]) -> Result<Vec<ArrayRef>> {
        let mut columns = self.keys_of(bound, None, groups)?;
        for i in 0..self.aggregates.len() {
            let holder = self.holder(i);
            columns.push(self.aggregates[holder].finished(&self.segment.for_aggregates(), bound, i, groups, &self.rows)?);
        }
        Ok(columns)
    }

    /// Whether the groups are on their way to the merge by value; no more rows are added then.
    pub fn is_flushing(&self) -> bool {
        self.flush.is_some()
    }

    /// Starts to hand the groups over to the merge by value.
    pub fn begin_flush(&mut self) {
        self.settle();
        if self.flush.is_none() {
            self.flush = Some(Flush { groups: self.present(), next: 0 });
        }
    }

    /// Part of what the aggregates have to do before they are asked for values; true when that is all.
    pub fn ready_step(&mut self) -> bool {
        self.aggregates.iter_mut().all(IdAggregate::settle_step)
    }

    /// What others can do of the next steps, while it is much.
    pub fn help(&self) -> Option<Arc<dyn Help>> {
        self.aggregates.iter().find_map(IdAggregate::help)
    }

    /// Whether that may be much.
    pub fn may_need_help(&self) -> bool {
        self.aggregates.iter().any(IdAggregate::may_need_help)
    }

    /// Looks the keys of some groups up and hands keys and states to the merge by value; true when all are handed over.
    pub fn flush_step(&mut self, bound: &BoundGroups, plans: &KeyPlans, merge: &mut GroupMerge) -> Result<bool> {
        if !self.ready_step() {
            return Ok(false);
        }
        let count = self.flush.as_ref().map_or(0, |flush| self.step_len(&flush.groups[flush.next..], FLUSHED));
        let Some(flush) = &mut self.flush else { return Ok(true) };
        let end = flush.next + count;
        let groups = flush.groups[flush.next..end].to_vec();
        flush.next = end;
        let last = end == flush.groups.len();
        if !groups.is_empty() {
            let columns = self.states_of(bound, Some(plans), &groups)?;
            merge.push(columns, groups.len());
        }
        Ok(last && self.clear_step())
    }

    /// Clears some of a table that the shard keeps; true when there is no more to clear.
    pub fn clear_step(&mut self) -> bool {
        self.codes.clear_step()
    }

    /// Columns that have numbers for one segment only, and how many values are looked up for that.
    pub fn by_value(&self) -> Vec<(usize, usize)> {
        let keys = self.keys.iter().filter_map(|key| match key {
            KeyPlan::Ids { column, numbers: Numbers::Segment(_), .. }
            | KeyPlan::Elements { column, numbers: Numbers::Segment(_) }
            | KeyPlan::Mapped { column, numbers: Numbers::Segment(_), .. } => Some((*column, self.len())),
            _ => None,
        });
        keys.chain(self.aggregates.iter().filter_map(IdAggregate::by_value)).collect()
    }
}
