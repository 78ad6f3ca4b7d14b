//! Aggregates over groups that are numbers, fed from packed columns: counts from masks, sums from packed integers, extremes and
//! distinct values as ids. What the registry's accumulators hold is made at the end, and only for groups that are answered.

use crate::error::Result;
use crate::exec::aggregate::aggregate_segment::AggregateSegment;
use crate::exec::aggregate::feed::{Feed, entries_feed, feed, id_column, ignores_repeats};
use crate::exec::aggregate::id_tally::IdTally;
use crate::exec::aggregate::pairs::Pairs;
use crate::exec::aggregate::small_sums::Reach;
use crate::exec::aggregate::sums::{Counts, LongSums, feed_integers, is_integer_extreme};
use crate::exec::aggregate::unseen::{self, Unseen};
use crate::exec::aggregate::valid::Valid;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::arrow;
use crate::exec::filter::conditions::{Condition, Others};
use crate::exec::query::global_dictionary::Order;
use crate::exec::query::numbers::Numbers;
use crate::exec::query::output::BoundGroups;
use crate::kernels::arithmetic::Op;
use arrow_array::cast::AsArray;
use arrow_array::types::Float64Type;
use arrow_array::{ArrayRef, Float64Array, Int32Array, Int64Array};
use arrow_schema::DataType;
use segfmt::{BlockSum, Physical};
use shard_plan::aggregate::avg::{AvgDouble, AvgLong};
use shard_plan::aggregate::count::Count;
use shard_plan::aggregate::percentile::Percentiles;
use shard_plan::aggregate::sum::{SumDouble, SumLong};
use shard_plan::aggregate::totals::Compensated;
use shard_plan::pair_set::Help;
use shard_plan::{Accumulator, AggregateCall, Error as PlanError, States, Type};
use std::any::Any;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// Of no value: neither the smallest nor the greatest.
pub(crate) const NO_ID: u32 = u32::MAX;

/// One aggregate over groups of rows.
pub(crate) struct IdAggregate {
    pub(crate) totals: Totals,
    pub(crate) feed: Feed,
    /// It is about the rows that fulfil its condition, and this is what the others are.
    pub(crate) others: Option<Others>,
    pub(crate) fulfilled: Vec<u32>,
    /// The selected rows that do.
    pub(crate) kept: Valid,
    /// The id of 0 in a dictionary of doubles: its rows change no sum.
    pub(crate) zero: Option<u32>,
    /// Of a sum of integers.
    pub(crate) reach: Option<Reach>,
    /// Rows of each group whose argument is null; empty while there are none.
    pub(crate) missing: Vec<u64>,
    pub(crate) groups: usize,
    pub(crate) values: Vec<i64>,
    pub(crate) numbers: Vec<f64>,
    pub(crate) ids: Vec<u32>,
    pub(crate) near: Vec<u32>,
    pub(crate) valid: Valid,
    /// Null rows of a vector, by their places.
    pub(crate) nulls: Vec<u32>,
    /// The totals are those of the column under a [`crate::exec::query::linear::Linear`] argument.
    of_column: bool,
    /// A column without global ids, and how many of its values were decoded for that reason.
    pub(crate) decoded: Option<(usize, usize)>,
}

impl fmt::Debug for IdAggregate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.feed.fmt(f)
    }
}

/// How an aggregate finds its values in a segment.
pub(crate) struct Entrance {
    feed: Feed,
    others: Option<Others>,
    zero: Option<u32>,
    reach: Option<Reach>,
}

/// What is kept for each group.
pub(crate) enum Totals {
    /// Nothing: the groups' rows, without those that are missing, are the count.
    Rows,
    Longs(LongSums),
    Doubles(Vec<Compensated>),
    /// The smallest or greatest id.
    Extremes {
        /// See [`nearer`].
        best: Vec<u32>,
        max: bool,
        numbers: Numbers,
    },
    Distinct {
        pairs: Pairs,
        numbers: Numbers,
    },
    /// How often each id occurs.
    Tally {
        tally: IdTally,
        numbers: Numbers,
    },
    /// The aggregate's own states.
    States(Box<dyn Accumulator>, States),
}

impl Totals {
    /// What is held are distances of integers, not ids.
    pub fn have_steps(&self) -> bool {
        matches!(
            self,
            Totals::Distinct { numbers: Numbers::Steps(_), .. } | Totals::Tally { numbers: Numbers::Steps(_), .. }
        )
    }
}

impl IdAggregate {
    pub fn new(segment: &AggregateSegment<'_>, bound: &BoundGroups, index: usize) -> Result<IdAggregate> {
        let call = bound.aggregates[index].call();
        let mut accumulator = bound.aggregates[index].accumulator()?;
        let any = accumulator.as_any_mut();
        let (feed, others) = feed_of(segment, bound, index, any);
        let totals = match feed {
            Feed::Arrays => Totals::States(accumulator, States::default()),
            Feed::Column(column)
                if id_column(call) == Some(column)
                    && (has_steps(segment, index) || segment.columns[column].single_dict().is_some()) =>
            {
                let numbers = match segment.argument_numbers(index) {
                    Some(numbers) => numbers.clone(),
                    None => Numbers::Segment(segment.columns[column].dict()?.len()),
                };
                match call.function.as_str() {
                    _ if any.is::<Percentiles>() => Totals::Tally { tally: IdTally::new(numbers.len()), numbers },
                    "min" | "anyvalue" => Totals::Extremes { best: Vec::new(), max: false, numbers },
                    "max" => Totals::Extremes { best: Vec::new(), max: true, numbers },
                    _ => Totals::Distinct { pairs: Pairs::new(numbers.len()), numbers },
                }
            }
            _ if any.is::<Count>() => Totals::Rows,
            _ if any.is::<SumLong>() || any.is::<AvgLong>() => Totals::Longs(LongSums::default()),
            _ if any.is::<SumDouble>() || any.is::<AvgDouble>() => Totals::Doubles(Vec::new()),
            _ => Totals::States(accumulator, States::default()),
        };
        let zero = zero(segment, &feed, &totals)?;
        let reach = reach(segment, &feed, &totals, others)?;
        Ok(IdAggregate { zero, reach, others, ..IdAggregate::holding(totals, feed) })
    }

    /// The sum of a numeric column, from which the aggregates of its linear expressions are derived.
    pub fn of_column(segment: &AggregateSegment<'_>, column: usize) -> Result<IdAggregate> {
        let totals = match segment.columns[column].ty.data.physical() {
            Physical::Float => Totals::Doubles(Vec::new()),
            _ => Totals::Longs(LongSums::default()),
        };
        let mut made = IdAggregate { of_column: true, ..IdAggregate::holding(totals, Feed::Rows) };
        made.enter(made.column_entrance(segment, column)?);
        Ok(made)
    }

    /// As [`IdAggregate::entrance`], for [`IdAggregate::of_column`].
    pub fn column_entrance(&self, segment: &AggregateSegment<'_>, column: usize) -> Result<Entrance> {
        let feed = Feed::Column(column);
        let (zero, reach) = (zero(segment, &feed, &self.totals)?, reach(segment, &feed, &self.totals, None)?);
        Ok(Entrance { feed, others: None, zero, reach })
    }

    /// Stands in for an aggregate that is derived from another's totals.
    pub fn derived() -> IdAggregate {
        IdAggregate::holding(Totals::Rows, Feed::Rows)
    }

    /// An aggregate that others' states are merged into.
    pub fn of_states(bound: &BoundGroups, index: usize) -> Result<IdAggregate> {
        let totals = Totals::States(bound.aggregates[index].accumulator()?, States::default());
        Ok(IdAggregate::holding(totals, Feed::Arrays))
    }

    /// What [`IdAggregate::of_states`] merges into.
    pub fn accumulated(&mut self) -> Option<&mut dyn Accumulator> {
        match &mut self.totals {
            Totals::States(accumulator, _) => Some(accumulator.as_mut()),
            _ => None,
        }
    }

    fn holding(totals: Totals, feed: Feed) -> IdAggregate {
        IdAggregate {
            totals,
            feed,
            others: None,
            fulfilled: Vec::new(),
            kept: Valid::default(),
            zero: None,
            reach: None,
            missing: Vec::new(),
            groups: 0,
            values: Vec::new(),
            numbers: Vec::new(),
            ids: Vec::new(),
            near: Vec::new(),
            valid: Valid::default(),
            nulls: Vec::new(),
            of_column: false,
            decoded: None,
        }
    }

    /// Where the aggregate's values are in another segment; `None` when they are not found there in a way that its totals take.
    pub fn entrance(
        &self,
        segment: &AggregateSegment<'_>,
        bound: &BoundGroups,
        index: usize,
    ) -> Result<Option<Entrance>> {
        let mut accumulator = bound.aggregates[index].accumulator()?;
        let (next, others) = feed_of(segment, bound, index, accumulator.as_any_mut());
        if let Feed::Unseen(_) = self.feed {
            let (feed, others) = match next {
                Feed::Column(column) => (Feed::Unseen(Box::new(Unseen::new(column))), others),
                Feed::Unseen(_) => (next, others),
                _ => (Feed::Arrays, None),
            };
            return Ok(Some(Entrance { feed, others, zero: None, reach: None }));
        }
        let fits = match (&self.totals, &next) {
            // What began with arrays goes on with them: they are always there.
            (Totals::States(..), _) if matches!(self.feed, Feed::Arrays) => {
                return Ok(Some(Entrance { feed: Feed::Arrays, others: self.others, zero: None, reach: None }));
            }
            (Totals::States(..), _) => true,
            (_, Feed::Arrays | Feed::Unseen(_)) => false,
            (
                Totals::Extremes { numbers, .. } | Totals::Distinct { numbers, .. } | Totals::Tally { numbers, .. },
                Feed::Column(column),
            ) => match numbers {
                Numbers::Segment(_) => false,
                Numbers::Table(_) => segment.columns[*column].single_dict().is_some(),
                Numbers::Steps(_) => true,
            },
            _ => true,
        };
        let zero = zero(segment, &next, &self.totals)?;
        let reach = reach(segment, &next, &self.totals, others)?;
        Ok(fits.then_some(Entrance { feed: next, others, zero, reach }))
    }

    /// Goes on there.
    pub fn enter(&mut self, there: Entrance) {
        (self.feed, self.others) = (there.feed, there.others);
        (self.zero, self.reach) = (there.zero, there.reach);
    }

    pub fn resize(&mut self, groups: usize) {
        if groups <= self.groups {
            return;
        }
        self.groups = groups;
        match &mut self.totals {
            Totals::Rows => {}
            Totals::Longs(sums) => sums.sums.resize(groups, 0),
            Totals::Doubles(sums) => sums.resize(groups, Compensated::default()),
            Totals::Extremes { best, .. } => best.resize(groups, NO_ID),
            Totals::Distinct { pairs, .. } => pairs.resize(groups),
            Totals::Tally { tally, .. } => tally.resize(groups),
            Totals::States(accumulator, _) => accumulator.resize(groups),
        }
    }

    /// Whether the aggregate over all rows of a segment is known without reading them; `take` adds it to the only group.
    pub fn answer(&mut self, segment: &AggregateSegment<'_>, take: bool) -> Result<bool> {
        let column = match (&self.feed, &self.totals) {
            _ if self.others.is_some() => return Ok(false),
            (Feed::Rows, Totals::Rows) => return Ok(true),
            (Feed::Column(column), _) => &segment.columns[*column],
            _ => return Ok(false),
        };
        let Some(stored) = column.stored() else { return Ok(false) };
        if matches!(self.totals, Totals::Longs(_) | Totals::Doubles(_)) {
            return Ok(self.add_sums(column, 0..stored.column().blocks(), take));
        }
        // Only the default value can be in the dictionary for null rows alone.
        let counts = |id: &u32| !column.nullable || stored.column().held_by_non_null(*id);
        match &mut self.totals {
            Totals::Rows => {
                let nulls: u64 = (0..stored.column().blocks()).map(|b| u64::from(stored.column().null_count(b))).sum();
                if take && nulls > 0 {
                    self.missing.resize(self.groups, 0);
                    self.missing[0] += nulls;
                }
            }
            Totals::Extremes { best, max, numbers } => {
                let n = column.dict()?.len();
                let found = if *max { (0..n).rev().find(counts) } else { (0..n).find(counts) };
                if let Some(id) = found.filter(|_| take) {
                    let mut id = [id];
                    numbers.apply(segment.index, &mut id);
                    nearer(&mut best[0], id[0], *max, numbers.order().as_ref());
                }
            }
            Totals::Distinct { numbers: Numbers::Steps(_), .. } => return Ok(false),
            Totals::Distinct { pairs, numbers } if take => {
                let all = 0..column.dict()?.len();
                let mut ids: Vec<u32> = if column.nullable { all.filter(counts).collect() } else { all.collect() };
                numbers.apply(segment.index, &mut ids);
                pairs.add_to_one(0, &ids);
            }
            Totals::Distinct { .. } => {}
            Totals::States(accumulator, _) => {
                if !is_integer_extreme(accumulator.as_mut()) || column.ty.data.physical() != Physical::Int {
                    return Ok(false);
                }
                let set = column.row_set();
                for end in [stored.column().min(set), stored.column().max(set)] {
                    if let Some(segfmt::ScalarRef::Int(v)) =
                        end.map_err(|e| column.broken(e))?.as_ref().map(segfmt::Value::as_scalar)
                        && take
                    {
                        feed_integers(accumulator.as_mut(), &[0], &[v]);
                    }
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Adds whole blocks of a column to the only group by the sums that the segment has of them; false where one is missing.
    /// Nothing is added unless `take`.
    pub(crate) fn add_sums(&mut self, column: &BoundColumn, blocks: Range<u32>, take: bool) -> bool {
        let Some(stored) = column.stored().map(|stored| stored.column()) else { return false };
        let set = column.row_set();
        if !blocks.clone().all(|block| stored.sum(block, set).is_some()) {
            return false;
        }
        for block in blocks.filter(|_| take) {
            match (stored.sum(block, set), &mut self.totals) {
                (Some(BlockSum::Int(sum)), Totals::Longs(sums)) => sums.add_total(0, sum),
                (Some(BlockSum::Int(total)), Totals::Doubles(sums)) => {
                    let sum = total as f64;
                    sums[0].merge(Compensated { sum, error: (total - sum as i128) as f64 });
                }
                (Some(BlockSum::Float { sum, error }), Totals::Doubles(sums)) => {
                    sums[0].merge(Compensated { sum, error })
                }
                _ => {}
            }
            let nulls = stored.null_count(block);
            if column.nullable && nulls > 0 {
                self.missing.resize(self.groups, 0);
                self.missing[0] += u64::from(nulls);
            }
        }
        true
    }

    /// See [`Pairs::step_end`].
    pub fn step_end(&self, from: usize) -> Option<usize> {
        match &self.totals {
            Totals::Distinct { pairs, .. } => pairs.step_end(from),
            _ => None,
        }
    }

    /// Adds the totals of another worker's groups `from ..`, which are the groups `to` here.
    pub fn absorb(&mut self, other: &mut IdAggregate, from: usize, to: &[u32]) -> Result<()> {
        if !other.missing.is_empty() {
            self.missing.resize(self.groups, 0);
            let missing = other.missing.iter().skip(from);
            to.iter().zip(missing).for_each(|(to, n)| self.missing[*to as usize] += n);
        }
        match (&mut self.totals, &mut other.totals) {
            (Totals::Rows, Totals::Rows) => {}
            (Totals::Longs(sums), Totals::Longs(more)) => {
                sums.absorb(more, from, to);
            }
            (Totals::Doubles(sums), Totals::Doubles(more)) => {
                to.iter().zip(&more[from..]).for_each(|(to, sum)| sums[*to as usize].merge(*sum));
            }
            (Totals::Extremes { best, max, numbers }, Totals::Extremes { best: more, .. }) => {
                let order = numbers.order();
                for (to, id) in to.iter().zip(&more[from..]) {
                    nearer(&mut best[*to as usize], distance(*id, *max), *max, order.as_ref());
                }
            }
            (Totals::Distinct { pairs, .. }, Totals::Distinct { pairs: more, .. }) => pairs.absorb(more, from, to),
            (Totals::Tally { tally, .. }, Totals::Tally { tally: more, .. }) => tally.absorb(more, from, to),
            (Totals::States(accumulator, _), Totals::States(more, states)) => {
                if accumulator.take_over(more.as_mut(), from, to)? {
                    return Ok(());
                }
                let groups: Vec<u32> = (from as u32..(from + to.len()) as u32).collect();
                accumulator.merge(&states.of(more.as_mut(), &groups)?, to)?;
            }
            _ => return Err(PlanError::Plan("two workers keep different totals of one aggregate".into()).into()),
        }
        Ok(())
    }

    /// Whether another worker's totals can be absorbed.
    pub fn is_like(&self, other: &IdAggregate) -> bool {
        std::mem::discriminant(&self.totals) == std::mem::discriminant(&other.totals)
    }

    /// Whether ids are held that have a meaning in one segment only.
    pub fn is_of_segment(&self) -> bool {
        matches!(
            self.totals,
            Totals::Extremes { numbers: Numbers::Segment(_), .. }
                | Totals::Distinct { numbers: Numbers::Segment(_), .. }
                | Totals::Tally { numbers: Numbers::Segment(_), .. }
        )
    }

    /// The column whose ids have a meaning in one segment only, and how many of them are held.
    pub fn by_value(&self) -> Option<(usize, usize)> {
        let Feed::Column(column) = self.feed else { return self.decoded };
        match &self.totals {
            Totals::Extremes { best, numbers: Numbers::Segment(_), .. } => Some((column, best.len())),
            Totals::Distinct { pairs, numbers: Numbers::Segment(_) } => Some((column, pairs.len())),
            Totals::Tally { tally, numbers: Numbers::Segment(_) } => Some((column, tally.len())),
            _ => None,
        }
    }

    /// Whether it looks at the rows of a group, which are counted anyway.
    pub fn reads_rows(&self) -> bool {
        self.others.is_some() || !matches!((&self.feed, &self.totals), (Feed::Rows, Totals::Rows))
    }

    /// Its value is the number of rows of each group.
    pub fn counts_rows(&self) -> bool {
        matches!(self.totals, Totals::Rows) && self.missing.is_empty()
    }

    /// Part of what has to be done once all rows are there; true when that is all.
    pub fn settle_step(&mut self) -> bool {
        match &mut self.totals {
            Totals::Distinct { pairs, .. } => pairs.settle_step(),
            Totals::States(accumulator, _) => accumulator.settle_step(),
            _ => true,
        }
    }

    /// What others can do of that, while it is much.
    pub fn help(&self) -> Option<Arc<dyn Help>> {
        match &self.totals {
            Totals::Distinct { pairs, .. } => pairs.help(),
            Totals::States(accumulator, _) => accumulator.help(),
            _ => None,
        }
    }

    /// Whether that may be much.
    pub fn may_need_help(&self) -> bool {
        match &self.totals {
            Totals::Distinct { pairs, .. } => pairs.may_need_help(),
            Totals::States(accumulator, _) => accumulator.may_need_help(),
            _ => false,
        }
    }

    /// The numbers of values that only count, for an order by them; `None` for other aggregates.
    pub fn count_of(&mut self, call: &AggregateCall, group: u32, rows: &Counts) -> Option<i64> {
        match &mut self.totals {
            Totals::Rows => Some(self.rows_of(group, rows) as i64),
            // Sums and sketches of distinct values hold the same pairs.
            Totals::Distinct { pairs, .. } if call.function == "distinctcount" => Some(pairs.count(group) as i64),
            _ => None,
        }
    }

    /// Rows of a group whose argument is not null. `rows`: of each group.
    fn rows_of(&self, group: u32, rows: &Counts) -> u64 {
        rows.of(group) - self.missing.get(group as usize).copied().unwrap_or(0)
    }

    /// An accumulator that holds some groups, in the order asked.
    fn accumulator(
        &mut self,
        segment: &AggregateSegment<'_>,
        bound: &BoundGroups,
        index: usize,
        groups: &[u32],
        rows: &Counts,
    ) -> Result<Box<dyn Accumulator>> {
        let mut made = bound.aggregates[index].accumulator()?;
        made.resize(groups.len());
        let counts: Vec<u64> = groups.iter().map(|g| self.rows_of(*g, rows)).collect();
        let each = groups.iter().copied().zip(counts).zip(0..);
        let any = made.as_any_mut();
        match &mut self.totals {
            Totals::Rows => {
                if let Some(count) = any.downcast_mut::<Count>() {
                    each.for_each(|((_, n), to)| count.add_one_group(to, n));
                }
            }
            Totals::Longs(sums) => {
                let each = each.filter(|((_, n), _)| *n > 0);
                let form = bound.linear.get(index).and_then(Option::as_ref).filter(|_| self.of_column);
                let total = |g: u32, n: u64| form.map_or(sums.of(g), |form| form.total(sums.of(g), n));
                if let Some(sum) = any.downcast_mut::<SumLong>() {
                    each.for_each(|((g, n), to)| sum.add_one_group(to, total(g, n), n));
                } else if let Some(avg) = any.downcast_mut::<AvgLong>() {
                    each.for_each(|((g, n), to)| avg.add_one_group(to, total(g, n), n));
                }
            }
            Totals::Doubles(sums) => {
                let each = each.filter(|((_, n), _)| *n > 0);
                if let Some(sum) = any.downcast_mut::<SumDouble>() {
                    each.for_each(|((g, n), to)| sum.add_one_group(to, sums[g as usize], n));
                } else if let Some(avg) = any.downcast_mut::<AvgDouble>() {
                    each.for_each(|((g, n), to)| avg.add_one_group(to, sums[g as usize], n));
                }
            }
            Totals::Extremes { best, max, numbers } => {
                let found = groups.iter().zip(0u32..).filter(|(g, _)| best[**g as usize] != NO_ID);
                let id = |g: &u32| if *max { NO_ID - 1 - best[*g as usize] } else { best[*g as usize] };
                let (found, to): (Vec<u32>, Vec<u32>) = found.map(|(g, to)| (id(g), to)).unzip();
                made.update(&[numbers.values(argument(segment, bound, index)?, &found, None)?], &to, None)?;
            }
            Totals::Distinct { pairs, numbers } => {
                let (found, to) = pairs.of(groups);
                made.update(&[numbers.values(argument(segment, bound, index)?, &found, None)?], &to, None)?;
            }
            Totals::Tally { tally, numbers } => {
                let (mut ids, mut counts) = (Vec::new(), Vec::new());
                tally.each(groups, |to, id, n| {
                    ids.push(id);
                    counts.push((to, n));
                });
                let values = doubles(&numbers.values(argument(segment, bound, index)?, &ids, None)?)?;
                if let Some(percentiles) = any.downcast_mut::<Percentiles>() {
                    let values = values.values().iter().zip(counts);
                    values.for_each(|(value, (to, n))| percentiles.add(to, *value, n));
                }
            }
            Totals::States(accumulator, states) => {
                let all: Vec<u32> = (0..groups.len() as u32).collect();
                made.merge(&states.of(accumulator.as_mut(), groups)?, &all)?;
            }
        }
        Ok(made)
    }

    /// State columns of some groups.
    pub fn states(
        &mut self,
        segment: &AggregateSegment<'_>,
        bound: &BoundGroups,
        index: usize,
        groups: &[u32],
        rows: &Counts,
    ) -> Result<Vec<ArrayRef>> {
        if let Totals::States(accumulator, states) = &mut self.totals {
            return Ok(states.of(accumulator.as_mut(), groups)?);
        }
        Ok(self.accumulator(segment, bound, index, groups, rows)?.state()?)
    }

    /// Finished values of some groups.
    pub fn finished(
        &mut self,
        segment: &AggregateSegment<'_>,
        bound: &BoundGroups,
        index: usize,
        groups: &[u32],
        rows: &Counts,
    ) -> Result<ArrayRef> {
        if let (Totals::Distinct { pairs, .. }, "distinctcount") =
            (&mut self.totals, bound.aggregates[index].call().function.as_str())
        {
            let counts = pairs.counts(groups).into_iter();
            return Ok(match bound.aggregates[index].call().ty {
                Type::INT => Arc::new(counts.map(|n| n as i32).collect::<Int32Array>()),
                _ => Arc::new(counts.map(|n| n as i64).collect::<Int64Array>()),
            });
        }
        if let Totals::Tally { tally, numbers } = &mut self.totals
            && numbers.order().is_none()
        {
            let mut accumulator = bound.aggregates[index].accumulator()?;
            if let Some(percentiles) = accumulator.as_any_mut().downcast_mut::<Percentiles>() {
                // Two values a group are looked up, not all of them.
                let (mut ids, mut shares) = (Vec::new(), Vec::new());
                for group in groups {
                    let places = percentiles.places(tally.rows(*group));
                    shares.push(places.map(|(.., share)| share));
                    let (low, high) = places.map_or((0, 0), |(low, high, _)| tally.at(*group, low, high));
                    ids.extend([low, high]);
                }
                let values = doubles(&numbers.values(argument(segment, bound, index)?, &ids, None)?)?;
                let (pairs, _) = values.values().as_chunks::<2>();
                let each = pairs.iter().zip(shares);
                return Ok(percentiles.answer(
                    each.map(|([low, high], share)| share.map(|share| Percentiles::between(*low, *high, share))),
                ));
            }
        }
        if let Totals::States(accumulator, states) = &mut self.totals
            && let Some(values) =
                states.finished(accumulator.as_mut(), |all| bound.aggregates[index].finish(all), groups)?
        {
            return Ok(values);
        }
        let mut accumulator = self.accumulator(segment, bound, index, groups, rows)?;
        Ok(bound.aggregates[index].finish(accumulator.as_mut())?)
    }
}

/// Where an aggregate's values come from in a segment, and what the rows are that do not fulfil its condition, if it has one.
fn feed_of(
    segment: &AggregateSegment<'_>,
    bound: &BoundGroups,
    index: usize,
    any: &mut dyn Any,
) -> (Feed, Option<Others>) {
    let call = bound.aggregates[index].call();
    let by_entry = |any: &mut dyn Any, conditional| match feed(segment.columns, call, has_steps(segment, index), any) {
        Feed::Arrays => match (bound.args[index].as_slice(), call.args.as_slice()) {
            ([argument], [expr]) => {
                entries_feed(segment.columns, argument, expr, any, conditional).unwrap_or(Feed::Arrays)
            }
            _ => Feed::Arrays,
        },
        Feed::Column(column)
            if ignores_repeats(call)
                && matches!(segment.arguments.get(index), Some(None))
                && segment.columns[column].single_dict().is_some_and(|dict| dict.len() >= unseen::ENTRIES_MIN) =>
        {
            Feed::Unseen(Box::new(Unseen::new(column)))
        }
        fed => fed,
    };
    match segment.conditions.get(index).and_then(Option::as_ref) {
        Some(Condition { values: Some((yes, no)), .. }) if any.is::<SumLong>() || any.is::<AvgLong>() => {
            (Feed::Either(*yes, *no), None)
        }
        Some(Condition { values: None, call: simpler, others, .. }) => {
            let fed = match simpler {
                Some(simpler) => feed(segment.columns, simpler, has_steps(segment, index), any),
                None => by_entry(any, true),
            };
            match fed {
                Feed::Arrays => (Feed::Arrays, None),
                fed => (fed, Some(*others)),
            }
        }
        None if call.filter.is_some() => (Feed::Arrays, None),
        _ => (by_entry(any, false), None),
    }
}

/// Whether an aggregate's argument is a column of integers that are numbers without a dictionary.
fn has_steps(segment: &AggregateSegment<'_>, index: usize) -> bool {
    matches!(segment.argument_numbers(index), Some(Numbers::Steps(_)))
}

/// An id as a number whose least is that of the smallest or greatest id: no group needs a look at whether it has one.
#[inline]
pub(crate) fn distance(id: u32, max: bool) -> u32 {
    // `NO_ID` stays what it is.
    if max { (NO_ID - 1).wrapping_sub(id) } else { id }
}

/// Keeps the smallest or greatest id, by `order` if there is one.
#[inline(always)]
pub(crate) fn nearer(best: &mut u32, id: u32, max: bool, order: Option<&Order<'_>>) {
    if let Some(order) = order.filter(|_| id != NO_ID && *best != NO_ID) {
        let (low, high) = if max { (distance(*best, true), id) } else { (id, *best) };
        if order.less(low, high) {
            *best = distance(id, max);
        }
        return;
    }
    let id = distance(id, max);
    // Soon hardly a row is nearer: what is not written need not be waited for.
    if id < *best {
        *best = id;
    }
}

fn zero(segment: &AggregateSegment<'_>, feed: &Feed, totals: &Totals) -> Result<Option<u32>> {
    let (Feed::Column(column), Totals::Doubles(_)) = (feed, totals) else { return Ok(None) };
    let column = &segment.columns[*column];
    match column.single_dict() {
        Some(dict) if column.ty.data.physical() == Physical::Float => {
            dict.cell.borrow_dependent().find(segfmt::ScalarRef::Float(0.0)).map_err(|e| column.broken(e))
        }
        _ => Ok(None),
    }
}

/// Between which values those of a sum of integers lie, as far as statistics say.
fn reach(
    segment: &AggregateSegment<'_>,
    feed: &Feed,
    totals: &Totals,
    others: Option<Others>,
) -> Result<Option<Reach>> {
    if others.is_some() || !matches!(totals, Totals::Longs(_)) {
        return Ok(None);
    }
    let of = |column: usize| {
        let column = &segment.columns[column];
        let Some(stored) = column.stored() else { return Ok(None) };
        let end = |end: segfmt::Result<Option<segfmt::Value>>| {
            let end = end.map_err(|e| column.broken(e))?;
            Ok::<_, crate::Error>(end.as_ref().and_then(|end| match end.as_scalar() {
                segfmt::ScalarRef::Int(value) => Some(value),
                _ => None,
            }))
        };
        let set = column.row_set();
        let ends = end(stored.column().min(set))?.zip(end(stored.column().max(set))?);
        Ok::<_, crate::Error>(ends.and_then(|(least, greatest)| Reach::new(least, greatest)))
    };
    Ok(match feed {
        Feed::Column(column) => of(*column)?,
        Feed::Either(yes, no) => Reach::new(*yes.min(no), *yes.max(no)),
        Feed::Computed { computed, .. } => {
            let Some((left, op, right, int)) = computed.pair() else { return Ok(None) };
            let Some((left, right)) = of(left)?.zip(of(right)?) else { return Ok(None) };
            let reach = match op {
                Op::Add => Reach::new(left.least + right.least, left.greatest + right.greatest),
                Op::Subtract => Reach::new(left.least - right.greatest, left.greatest - right.least),
                Op::Multiply => None,
            };
            // A row whose result does not fit is an error, which others tell.
            let fits = |reach: &Reach| i32::try_from(reach.least).is_ok() && i32::try_from(reach.greatest).is_ok();
            reach.filter(|reach| !int || fits(reach))
        }
        Feed::Rows | Feed::Entries(_) | Feed::Unseen(_) | Feed::Arrays => None,
    })
}

fn doubles(values: &ArrayRef) -> Result<Float64Array> {
    let values = arrow_cast::cast(values, &DataType::Float64).map_err(arrow)?;
    Ok(values.as_primitive::<Float64Type>().clone())
}

/// The column that an aggregate's ids are of.
fn argument<'s>(segment: &AggregateSegment<'s>, bound: &BoundGroups, index: usize) -> Result<&'s BoundColumn> {
    match id_column(bound.aggregates[index].call()) {
        Some(column) => Ok(&segment.columns[column]),
        None => Err(PlanError::Plan("ids of an aggregate without a column".into()).into()),
    }
}
