//! How rows come to the totals of an aggregate: by a mask, run by run, or one by one with the group of each.

use crate::error::Result;
use crate::exec::aggregate::decimals;
use crate::exec::aggregate::feed::Feed;
use crate::exec::aggregate::id_aggregates::{IdAggregate, NO_ID, Totals, distance, nearer};
use crate::exec::aggregate::masked;
use crate::exec::aggregate::own::Own;
use crate::exec::aggregate::small_sums::Reach;
use crate::exec::aggregate::sums::{
    LongSums, add_doubles, add_integers, feed_double_total, feed_doubles, feed_integers, is_integer_extreme,
};
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::computed::Bounded;
use crate::exec::column::decode::{self, Scratch};
use crate::exec::column::id_test::IdTest;
use crate::exec::column::input::Input;
use crate::exec::column::loads::{Integers, column_ids, column_steps, load_doubles};
use crate::exec::column::nulls::null_places;
use crate::exec::column::runs::GroupRuns;
use crate::exec::column::selection::{Mask, Selection, Vector};
use crate::exec::filter::conditions::{Condition, Others};
use crate::exec::filter::masks::id_mask;
use crate::exec::query::numbers::Numbers;
use crate::exec::query::output::BoundGroups;
use crate::kernels::arithmetic::{Op, masked_total};
use crate::kernels::sum::least;
use crate::kernels::{GROUP, count_ones};
use segfmt::{IdPage, Page, Physical};
use shard_plan::Error as PlanError;
use std::sync::Arc;

/// Arithmetic is done for every row where at least one in this many is wanted.
const DENSE: usize = 10;
/// Rows computed at once: operands of this many stay in the L1 cache.
const COMPUTED: usize = 1024;

impl IdAggregate {
    /// Adds the rows of a mask to the only group; false when the rows themselves are needed.
    pub fn add_mask(
        &mut self,
        condition: Option<&Condition>,
        segment: usize,
        input: &Input<'_>,
        vector: Vector,
        mask: &Mask,
        scratch: &mut Scratch,
    ) -> Result<bool> {
        let Some(condition) = condition.filter(|_| self.others.is_some() || matches!(self.feed, Feed::Either(..)))
        else {
            return Ok(self.add_rows_of(segment, input, vector, mask));
        };
        let mut fulfilled = *mask;
        condition.node.apply(input, vector, &mut fulfilled, scratch)?;
        let (all, some) = (count_ones(mask), count_ones(&fulfilled));
        if let (Feed::Either(yes, no), Totals::Longs(sums)) = (&self.feed, &mut self.totals) {
            let fits = sums.reserve(all, yes.unsigned_abs().max(no.unsigned_abs()));
            if fits {
                sums.sums[0] += yes * some as i64 + no * (all - some) as i64;
            }
            return Ok(fits);
        }
        // What statistics say is about all rows.
        if some > 0 && !self.add_rows_of(segment, &Input { all: false, ..*input }, vector, &fulfilled) {
            return Ok(false);
        }
        if self.others == Some(Others::LeftOut) {
            self.missing.resize(self.groups, 0);
            self.missing[0] += (all - some) as u64;
        }
        Ok(true)
    }

    fn add_rows_of(&mut self, segment: usize, input: &Input<'_>, vector: Vector, mask: &Mask) -> bool {
        if let (Feed::Computed { .. }, Totals::Longs(_)) = (&self.feed, &self.totals) {
            return self.add_computed_mask(input, vector, mask).unwrap_or(false);
        }
        if let (Feed::Column(column), Totals::Longs(_) | Totals::Doubles(_)) = (&self.feed, &self.totals)
            && input.all
            && self.add_sums(&input.columns[*column], input.block..input.block + 1, vector.start == 0)
        {
            return true;
        }
        let column = match (&self.feed, &mut self.totals) {
            (Feed::Rows, Totals::Rows) => return true,
            (Feed::Column(column), Totals::Rows | Totals::Longs(_)) => *column,
            // An extreme over a whole block is in its statistics.
            (Feed::Column(column), Totals::States(accumulator, _)) if input.all => {
                if !is_integer_extreme(accumulator.as_mut()) {
                    return false;
                }
                let bound = &input.columns[*column];
                let Some(stored) = bound.stored().filter(|_| bound.single_dict().is_none()) else { return false };
                let zone = stored.column().zone(input.block, bound.row_set());
                if vector.start == 0 && !zone.is_empty() {
                    let value = |key: u64| (key ^ (1 << 63)) as i64;
                    feed_integers(accumulator.as_mut(), &[0, 0], &[value(zone.min), value(zone.max)]);
                }
                return true;
            }
            (Feed::Column(column), Totals::Doubles(sums)) => {
                let bound = &input.columns[*column];
                let (Some(zero), None) = (self.zero, &bound.nulls) else { return false };
                let Some(page) = input.blocks[*column].page().and_then(|p| p.ids()) else { return false };
                let mut others = *mask;
                let not_zero = IdTest::Range { lo: zero, hi: zero, negated: true };
                id_mask(page, &not_zero, vector, &mut others, input.simd);
                let selection = &mut self.valid.rows;
                selection.set(input.simd, vector, &others);
                let room = (&mut self.ids, &mut self.values);
                if load_doubles(input, *column, selection, room, &mut self.numbers).is_err() {
                    return false;
                }
                add_doubles(sums, &[], true, &self.numbers);
                return true;
            }
            (Feed::Column(column), Totals::Extremes { best, max, numbers }) if input.all => {
                let bound = &input.columns[*column];
                let Some(stored) = bound.stored() else { return false };
                let zone = stored.column().zone(input.block, bound.row_set());
                if vector.start == 0 && !zone.is_empty() {
                    let mut id = [if *max { zone.max } else { zone.min } as u32];
                    numbers.apply(segment, &mut id);
                    nearer(&mut best[0], id[0], *max, numbers.order().as_ref());
                }
                return true;
            }
            _ => return false,
        };
        let bound = &input.columns[column];
        let mut valid = *mask;
        leave_nulls_out(bound, input, vector, &mut valid);
        if let Totals::Longs(sums) = &mut self.totals {
            let Some(page) = input.blocks[column].page().map(Page::values) else { return false };
            let Some((total, largest)) = masked::total(input, column, page, vector, &valid) else { return false };
            // The total itself fits; what was there may have to make room.
            if !sums.reserve(vector.len, largest) {
                return false;
            }
            sums.sums[0] += total;
        }
        if bound.nulls.is_some() {
            let null = count_ones(mask) - count_ones(&valid);
            self.missing.resize(self.groups, 0);
            self.missing[0] += null as u64;
        }
        true
    }

    /// Computes every row of a vector of which many are wanted: no row is picked out of its columns. False when they are few,
    /// or when a result may not fit.
    fn add_computed_mask(&mut self, input: &Input<'_>, vector: Vector, mask: &Mask) -> Result<bool> {
        let (Feed::Computed { computed, .. }, Totals::Longs(sums)) = (&mut self.feed, &mut self.totals) else {
            return Ok(false);
        };
        let passed = count_ones(mask);
        let pair = computed.pair();
        let linear = pair.is_some_and(|(_, op, ..)| op != Op::Multiply);
        if !vector.start.is_multiple_of(GROUP) || (passed * DENSE < vector.len && !linear) {
            return Ok(false);
        }
        let mut valid = *mask;
        for column in computed.columns() {
            leave_nulls_out(&input.columns[column], input, vector, &mut valid);
        }
        let (ids, spare, rows) = (&mut self.ids, &mut self.values, &mut self.valid.rows);
        let (mut total, mut largest) = (0i64, 0);
        if let Some((left, op, right, int)) = pair {
            let room = [&mut *ids, &mut self.valid.groups];
            let found = masked::pair(input, (left, op, right), vector, &valid, room, rows);
            let most = if int { i32::MAX as u64 } else { i64::MAX as u64 / vector.len as u64 };
            match found.filter(|(_, largest)| *largest <= most) {
                Some(found) => (total, largest) = found,
                None if linear => return Ok(false),
                None => {}
            }
        }
        let left = if largest > 0 { 0 } else { vector.len };
        for from in (0..left).step_by(COMPUTED) {
            let len = COMPUTED.min(vector.len - from);
            let words = &valid[from / 64..(from + len).div_ceil(64)];
            if words.iter().all(|word| *word == 0) {
                continue;
            }
            rows.all(input.simd, Vector { start: vector.start + from, len });
            let load = |column: usize, out: &mut Bounded| {
                let integers = Integers::load(input, column, rows, ids, spare)?;
                (out.low, out.high) = integers.bounds();
                integers.write(&mut out.values);
                Ok::<(), crate::Error>(())
            };
            let Some(values) = computed.values(len, false, load)? else { return Ok(false) };
            largest = values.largest().max(largest);
            if largest.saturating_mul(vector.len as u64) > i64::MAX as u64 {
                return Ok(false);
            }
            total += masked_total(input.simd, &values.values, words);
        }
        // The total itself fits; what was there may have to make room.
        sums.reserve(vector.len, largest);
        sums.sums[0] += total;
        let null = passed - count_ones(&valid);
        if null > 0 {
            self.missing.resize(self.groups, 0);
            self.missing[0] += null as u64;
        }
        Ok(true)
    }

    /// Loads how far each selected row's value is above the least of a reach into `self.ids`, less than that by the number that is
    /// returned. Null rows get what comes to 0, and are counted as missing.
    pub fn load_small(
        &mut self,
        condition: Option<&Condition>,
        reach: Reach,
        input: &Input<'_>,
        selection: &Selection,
        groups: &[u32],
        scratch: &mut Scratch,
    ) -> Result<u32> {
        let mut load = |column: usize, least: i64, ids: &mut Vec<u32>| {
            let mut near = std::mem::take(&mut self.near);
            let more = Integers::load(input, column, selection, ids, &mut self.values)?.above(least, &mut near);
            if more.is_none() {
                std::mem::swap(ids, &mut near);
            }
            self.near = near;
            Ok::<u32, crate::Error>(more.unwrap_or(0))
        };
        let mut ids = std::mem::take(&mut self.ids);
        let (columns, more) = match &self.feed {
            Feed::Column(column) => ([Some(*column), None], load(*column, reach.least, &mut ids)?),
            Feed::Either(yes, no) => {
                if let Some(condition) = condition {
                    condition.of_rows(input, selection, scratch, &mut ids)?;
                }
                let (yes, no) = ((yes - reach.least) as u32, (no - reach.least) as u32);
                if (yes, no) != (1, 0) {
                    ids.iter_mut().for_each(|flag| *flag = if *flag != 0 { yes } else { no });
                }
                ([None; 2], 0)
            }
            Feed::Computed { computed, .. } => {
                let Some((left, op, right, _)) = computed.pair() else {
                    return Err(PlanError::Plan("a reach of more than two columns".into()).into());
                };
                // What both are less than they should be comes to one number.
                let mut others = std::mem::take(&mut self.valid.groups);
                let (first, second) = (load(left, 0, &mut ids)?, load(right, 0, &mut others)?);
                let values = ids.iter_mut().zip(&others);
                let both = match op {
                    Op::Add => {
                        values.for_each(|(l, r)| *l = l.wrapping_add(*r));
                        first.wrapping_add(second)
                    }
                    _ => {
                        values.for_each(|(l, r)| *l = l.wrapping_sub(*r));
                        first.wrapping_sub(second)
                    }
                };
                self.valid.groups = others;
                ([Some(left), Some(right)], both.wrapping_sub(reach.least as u32))
            }
            Feed::Rows | Feed::Entries(_) | Feed::Unseen(_) | Feed::Arrays => {
                return Err(PlanError::Plan("a reach without values".into()).into());
            }
        };
        let columns: Vec<usize> = columns.into_iter().flatten().collect();
        null_places(input, &columns, selection, &mut self.nulls);
        if !self.nulls.is_empty() {
            self.missing.resize(self.groups.max(self.missing.len()), 0);
            for place in &self.nulls {
                let (place, group) = (*place as usize, groups[*place as usize]);
                ids[place] = 0u32.wrapping_sub(more);
                self.missing[group as usize] += 1;
                // Each row of a word counts as one of the least value.
                if let Totals::Longs(sums) = &mut self.totals {
                    sums.subtract(group, reach.least);
                }
            }
        }
        self.ids = ids;
        Ok(more)
    }

    /// Adds the selected rows to their groups; `alone`: all of them to group 0.
    #[allow(clippy::too_many_arguments)]
    pub fn add(
        &mut self,
        bound: &BoundGroups,
        index: usize,
        condition: Option<&Condition>,
        segment: usize,
        input: &Input<'_>,
        selection: &Selection,
        groups: &[u32],
        alone: bool,
        scratch: &mut Scratch,
    ) -> Result<()> {
        if let (Some(argument), Totals::States(accumulator, _)) = (&bound.decimals[index], &mut self.totals)
            && decimals::add(argument, condition, accumulator.as_mut(), (input, selection), groups, scratch)?
        {
            return Ok(());
        }
        let Some(condition) = condition.filter(|_| self.others.is_some() || matches!(self.feed, Feed::Either(..)))
        else {
            return self.add_selected(bound, index, segment, input, selection, groups, alone, scratch);
        };
        condition.of_rows(input, selection, scratch, &mut self.fulfilled)?;
        if let (Feed::Either(yes, no), Totals::Longs(sums)) = (&self.feed, &mut self.totals) {
            let values = &mut self.values;
            values.clear();
            values.extend(self.fulfilled.iter().map(|fulfilled| if *fulfilled != 0 { *yes } else { *no }));
            add_integers(sums, groups, alone, &Integers::Values(values), yes.unsigned_abs().max(no.unsigned_abs()));
            return Ok(());
        }
        if let (Feed::Rows, Totals::Rows) = (&self.feed, &self.totals) {
            // All rows are counted anyway: only those that are left out need be found.
            self.missing.resize(self.groups.max(self.missing.len()), 0);
            let flags = groups.iter().zip(&self.fulfilled);
            flags.for_each(|(group, flag)| self.missing[*group as usize] += u64::from(1 - *flag));
            return Ok(());
        }
        let mut kept = std::mem::take(&mut self.kept);
        let missing = (self.others == Some(Others::LeftOut)).then_some(&mut self.missing);
        kept.keep(&self.fulfilled, selection, groups, missing, self.groups);
        let added = self.add_selected(bound, index, segment, input, &kept.rows, &kept.groups, alone, scratch);
        self.kept = kept;
        added
    }

    #[allow(clippy::too_many_arguments)]
    fn add_selected(
        &mut self,
        bound: &BoundGroups,
        index: usize,
        segment: usize,
        input: &Input<'_>,
        selection: &Selection,
        groups: &[u32],
        alone: bool,
        scratch: &mut Scratch,
    ) -> Result<()> {
        let column = match &mut self.feed {
            Feed::Rows => return Ok(()),
            Feed::Arrays => return self.add_arrays(bound, index, input, selection, groups, alone, scratch),
            Feed::Computed { .. } => {
                return self.add_computed(bound, index, input, selection, groups, alone, scratch);
            }
            Feed::Entries(_) => return self.add_entries(bound, index, input, selection, groups, alone, scratch),
            Feed::Unseen(unseen) => {
                let Totals::States(accumulator, _) = &mut self.totals else {
                    return Err(PlanError::Plan("values for an aggregate that takes ids".into()).into());
                };
                let decoded = unseen.add(input, selection, groups, accumulator.as_mut())?;
                self.decoded.get_or_insert((unseen.column, 0)).1 += decoded;
                return Ok(());
            }
            Feed::Column(column) => *column,
            Feed::Either(..) => return Err(PlanError::Plan("a condition without its segment".into()).into()),
        };
        if selection.dense {
            null_places(input, &[column], selection, &mut self.nulls);
            match &self.totals {
                _ if self.nulls.is_empty() => {}
                Totals::Rows | Totals::Longs(_) => {
                    let add = |sums: &mut LongSums, integers: &Integers<'_>| {
                        add_integers(sums, groups, alone, integers, integers.largest());
                    };
                    return self.add_with_nulls(input, column, selection, |place| groups[place], add);
                }
                Totals::Extremes { .. } | Totals::Doubles(_) | Totals::Distinct { .. } => {
                    return self.add_over_nulls(segment, input, column, selection, groups, alone);
                }
                Totals::Tally { .. } | Totals::States(..) => {}
            }
        }
        let IdAggregate { totals, missing, ids, values, numbers: doubles, valid, .. } = self;
        let nulls = valid.leave_nulls_out(input, &[column], selection, groups, missing, self.groups);
        let (selection, groups) = if nulls { (&valid.rows, valid.groups.as_slice()) } else { (selection, groups) };
        match totals {
            Totals::Rows => {}
            Totals::Longs(sums) => {
                let integers = Integers::load(input, column, selection, ids, values)?;
                add_integers(sums, groups, alone, &integers, integers.largest());
            }
            Totals::Doubles(sums) => {
                load_doubles(input, column, selection, (ids, values), doubles)?;
                add_doubles(sums, groups, alone, doubles);
            }
            Totals::Extremes { best, max, numbers } => {
                load_numbers(numbers, segment, column, input, selection, ids);
                add_extremes(best, *max, numbers, groups, ids);
            }
            Totals::Distinct { pairs, numbers } => {
                load_numbers(numbers, segment, column, input, selection, ids);
                let own = own_of(column, numbers, segment, input);
                if alone { pairs.add_run(0, ids, own) } else { pairs.add_rows(groups, ids, own) }
            }
            Totals::Tally { tally, numbers } => {
                load_numbers(numbers, segment, column, input, selection, ids);
                if alone { tally.add_run(0, ids) } else { tally.add_rows(groups, ids) }
            }
            Totals::States(accumulator, _) => {
                if input.columns[column].ty.data.physical() == Physical::Float {
                    load_doubles(input, column, selection, (ids, values), doubles)?;
                    feed_doubles(accumulator.as_mut(), groups, doubles);
                    return Ok(());
                }
                let integers = Integers::load(input, column, selection, ids, values)?;
                if alone {
                    let ends = [integers.extreme(false), integers.extreme(true)];
                    ends.iter().flatten().for_each(|end| feed_integers(accumulator.as_mut(), &[0], &[*end]));
                } else {
                    let mut values = Vec::with_capacity(groups.len());
                    integers.write(&mut values);
                    feed_integers(accumulator.as_mut(), groups, &values);
                }
            }
        }
        Ok(())
    }

    /// Adds the rows that the aggregate before has just added, by the ids that it read: MIN and MAX of one column come in pairs.
    pub fn add_as(&mut self, before: &IdAggregate, groups: &[u32]) -> bool {
        let (Feed::Column(column), Feed::Column(other)) = (&self.feed, &before.feed) else { return false };
        // Of rows without a gap there are as many ids; those of null rows change nothing here either.
        if column != other || self.others.is_some() || before.others.is_some() || before.ids.len() != groups.len() {
            return false;
        }
        let (Totals::Extremes { best, max, numbers }, Totals::Extremes { numbers: others, .. }) =
            (&mut self.totals, &before.totals)
        else {
            return false;
        };
        // A column may get its numbers for the table between the two.
        if numbers.table().map(Arc::as_ptr) != others.table().map(Arc::as_ptr) {
            return false;
        }
        add_extremes(best, *max, numbers, groups, &before.ids);
        // There are none here for the next one.
        self.ids.clear();
        true
    }

    /// Adds rows without a gap, some of which are null, and takes the values that these hold off again: a sum of integers is
    /// the same, and no row is picked out of its column. `add` is for all of them.
    fn add_with_nulls(
        &mut self,
        input: &Input<'_>,
        column: usize,
        selection: &Selection,
        group_of: impl Fn(usize) -> u32,
        add: impl FnOnce(&mut LongSums, &Integers<'_>),
    ) -> Result<()> {
        self.missing.resize(self.groups.max(self.missing.len()), 0);
        self.nulls.iter().for_each(|place| self.missing[group_of(*place as usize) as usize] += 1);
        if let Totals::Longs(sums) = &mut self.totals {
            let integers = Integers::load(input, column, selection, &mut self.ids, &mut self.values)?;
            add(sums, &integers);
            for place in &self.nulls {
                sums.subtract(group_of(*place as usize), integers.at(*place as usize));
            }
        }
        Ok(())
    }

    /// Adds rows without a gap, some of which are null: these get a value that changes nothing, or are left out.
    fn add_over_nulls(
        &mut self,
        segment: usize,
        input: &Input<'_>,
        column: usize,
        selection: &Selection,
        groups: &[u32],
        alone: bool,
    ) -> Result<()> {
        self.missing.resize(self.groups.max(self.missing.len()), 0);
        self.nulls.iter().for_each(|place| self.missing[groups[*place as usize] as usize] += 1);
        let IdAggregate { totals, ids, values, numbers: doubles, nulls, .. } = self;
        match totals {
            Totals::Extremes { best, max, numbers } => {
                load_numbers(numbers, segment, column, input, selection, ids);
                nulls.iter().for_each(|place| ids[*place as usize] = NO_ID);
                add_extremes(best, *max, numbers, groups, ids);
            }
            Totals::Doubles(sums) => {
                load_doubles(input, column, selection, (ids, values), doubles)?;
                nulls.iter().for_each(|place| doubles[*place as usize] = 0.0);
                add_doubles(sums, groups, alone, doubles);
            }
            // No value changes nothing here: the rows between two null ones are added.
            Totals::Distinct { pairs, numbers } => {
                load_numbers(numbers, segment, column, input, selection, ids);
                let own = own_of(column, numbers, segment, input);
                let mut next = 0;
                for place in nulls.iter().map(|place| *place as usize).chain([ids.len()]) {
                    pairs.add_rows(&groups[next..place], &ids[next..place], own);
                    next = place + 1;
                }
            }
            _ => return Err(PlanError::Plan("no value of this aggregate changes nothing".into()).into()),
        }
        Ok(())
    }

    /// Adds all rows of a vector, run by run; false when each row's group is needed.
    pub fn add_runs(
        &mut self,
        segment: usize,
        input: &Input<'_>,
        selection: &Selection,
        runs: GroupRuns<'_>,
    ) -> Result<bool> {
        let column = match &self.feed {
            _ if self.others.is_some() => return Ok(false),
            Feed::Rows => return Ok(true),
            Feed::Column(column) => *column,
            Feed::Computed { .. } | Feed::Either(..) | Feed::Entries(_) | Feed::Unseen(_) | Feed::Arrays => {
                return Ok(false);
            }
        };
        null_places(input, &[column], selection, &mut self.nulls);
        let any_null = !self.nulls.is_empty();
        if any_null && matches!(self.totals, Totals::Rows | Totals::Longs(_)) {
            self.add_with_nulls(
                input,
                column,
                selection,
                |place| runs.group_of(place),
                |sums, integers| {
                    if sums.reserve(selection.rows.len(), integers.largest()) {
                        integers.add_runs(input.simd, runs, &mut sums.sums);
                    } else {
                        let mut groups = Vec::new();
                        runs.expand(&mut groups);
                        add_integers(sums, &groups, false, integers, integers.largest());
                    }
                },
            )?;
            return Ok(true);
        }
        if any_null {
            // The others have a value that changes nothing.
            if !matches!(self.totals, Totals::Extremes { .. } | Totals::Doubles(_)) {
                return Ok(false);
            }
            self.missing.resize(self.groups.max(self.missing.len()), 0);
            self.nulls.iter().for_each(|place| self.missing[runs.group_of(*place as usize) as usize] += 1);
        }
        let IdAggregate { totals, ids, values, numbers: doubles, nulls, .. } = self;
        if let Some(IdPage::Runs(page)) = input.blocks[column].page().and_then(|page| page.ids())
            && !any_null
            && !totals.have_steps()
        {
            let parts = runs.parts(page, selection.span());
            return add_run_parts(totals, (column, input), segment, parts, selection.rows.len(), ids);
        }
        match totals {
            Totals::Rows => {}
            Totals::Longs(sums) => {
                let integers = Integers::load(input, column, selection, ids, values)?;
                if !sums.reserve(selection.rows.len(), integers.largest()) {
                    return Ok(false);
                }
                integers.add_runs(input.simd, runs, &mut sums.sums);
            }
            Totals::Doubles(sums) => {
                load_doubles(input, column, selection, (ids, values), doubles)?;
                nulls.iter().for_each(|place| doubles[*place as usize] = 0.0);
                for (group, rows) in runs.each() {
                    add_doubles(&mut sums[group as usize..=group as usize], &[], true, &doubles[rows]);
                }
            }
            Totals::Extremes { best, max, numbers } => {
                column_ids(column, input, selection, ids);
                nulls.iter().for_each(|place| ids[*place as usize] = NO_ID);
                let order = numbers.order();
                for (group, rows) in runs.each() {
                    let ids = ids[rows].iter();
                    let here = match *max {
                        true => least(input.simd, ids.map(|id| distance(*id, true))),
                        false => least(input.simd, ids.map(|id| distance(*id, false))),
                    };
                    // Ids of a segment are in the order of their values, too: only that of the extreme becomes the table's.
                    if here != NO_ID {
                        let mut id = [distance(here, *max)];
                        numbers.apply(segment, &mut id);
                        nearer(&mut best[group as usize], id[0], *max, order.as_ref());
                    }
                }
            }
            Totals::Distinct { pairs, numbers } => {
                load_numbers(numbers, segment, column, input, selection, ids);
                let own = own_of(column, numbers, segment, input);
                runs.each().for_each(|(group, rows)| pairs.add_run(group, &ids[rows], own));
            }
            Totals::Tally { tally, numbers } => {
                load_numbers(numbers, segment, column, input, selection, ids);
                runs.each().for_each(|(group, rows)| tally.add_run(group, &ids[rows]));
            }
            Totals::States(..) => return Ok(false),
        }
        Ok(true)
    }

    /// Adds sums of integer arithmetic.
    #[allow(clippy::too_many_arguments)]
    fn add_computed(
        &mut self,
        bound: &BoundGroups,
        index: usize,
        input: &Input<'_>,
        selection: &Selection,
        groups: &[u32],
        alone: bool,
        scratch: &mut Scratch,
    ) -> Result<()> {
        let Feed::Computed { computed, doubles } = &mut self.feed else { return Ok(()) };
        let columns: Vec<usize> = computed.columns().collect();
        let nulls = self.valid.leave_nulls_out(input, &columns, selection, groups, &mut self.missing, self.groups);
        let (valid, valid_groups) =
            if nulls { (&self.valid.rows, self.valid.groups.as_slice()) } else { (selection, groups) };
        let (ids, spare) = (&mut self.ids, &mut self.values);
        let load = |column: usize, out: &mut Bounded| {
            let integers = Integers::load(input, column, valid, ids, spare)?;
            (out.low, out.high) = integers.bounds();
            integers.write(&mut out.values);
            Ok::<(), crate::Error>(())
        };
        let Some(values) = computed.values(valid.rows.len(), true, load)? else {
            // The general evaluation says what overflows.
            let args = &bound.args[index];
            let used = |i: usize| args.iter().any(|e| e.columns().contains(&(i as u32)));
            let arrays = decode::columns(input.columns, input.blocks, input.first_row, &selection.rows, used, scratch)?;
            for arg in args {
                arg.eval(&arrays, selection.rows.len())?;
            }
            return Err(PlanError::Plan("an integer expression overflows".into()).into());
        };
        match &mut self.totals {
            Totals::Longs(sums) => {
                add_integers(sums, valid_groups, alone, &Integers::Values(&values.values), values.largest());
            }
            Totals::Doubles(sums) if *doubles => {
                self.numbers.clear();
                self.numbers.extend(values.values.iter().map(|v| *v as f64));
                add_doubles(sums, valid_groups, alone, &self.numbers);
            }
            _ => return Err(PlanError::Plan("arithmetic under an aggregate that is no sum".into()).into()),
        }
        Ok(())
    }

    /// Adds numbers that are known by the entries of a dictionary.
    #[allow(clippy::too_many_arguments)]
    fn add_entries(
        &mut self,
        bound: &BoundGroups,
        index: usize,
        input: &Input<'_>,
        selection: &Selection,
        groups: &[u32],
        alone: bool,
        scratch: &mut Scratch,
    ) -> Result<()> {
        let Feed::Entries(entries) = &mut self.feed else { return Ok(()) };
        entries.load(&bound.args[index][0], input, selection, scratch, &mut self.ids)?;
        if let (true, Totals::States(accumulator, _)) = (entries.as_arrays, &mut self.totals) {
            return Ok(accumulator.update(&[entries.array()], groups, None)?);
        }
        let mut groups = groups;
        if !entries.flags.is_empty() {
            let (missing, all) = (&mut self.missing, self.groups);
            self.valid.keep(&entries.flags, selection, groups, Some(missing), all);
            let mut flags = entries.flags.iter();
            entries.loaded.retain(|_| flags.next().is_some_and(|flag| *flag != 0));
            groups = &self.valid.groups;
        }
        let loaded = entries.loaded.as_slice();
        if entries.is_of_doubles() {
            self.numbers.clear();
            self.numbers.extend(loaded.iter().map(|bits| f64::from_bits(*bits as u64)));
        }
        match &mut self.totals {
            Totals::Longs(sums) => {
                let integers = Integers::Values(loaded);
                add_integers(sums, groups, alone, &integers, integers.largest());
            }
            Totals::Doubles(sums) => add_doubles(sums, groups, alone, &self.numbers),
            Totals::States(accumulator, _) if entries.is_of_doubles() => {
                feed_doubles(accumulator.as_mut(), groups, &self.numbers);
            }
            Totals::States(accumulator, _) => feed_integers(accumulator.as_mut(), groups, loaded),
            _ => return Err(PlanError::Plan("numbers for an aggregate that takes ids".into()).into()),
        }
        Ok(())
    }

    /// Adds the selected rows by evaluating the arguments on Arrow arrays.
    #[allow(clippy::too_many_arguments)]
    fn add_arrays(
        &mut self,
        bound: &BoundGroups,
        index: usize,
        input: &Input<'_>,
        selection: &Selection,
        groups: &[u32],
        alone: bool,
        scratch: &mut Scratch,
    ) -> Result<()> {
        let Totals::States(accumulator, _) = &mut self.totals else {
            return Err(PlanError::Plan("arrays for an aggregate that takes none".into()).into());
        };
        let args = &bound.args[index];
        let filter = bound.filters[index].as_ref();
        let known: Vec<_> = args.iter().map(|arg| scratch.conditions.evaluate(arg, input, selection)).collect();
        let others = args.iter().zip(&known).filter(|(_, known)| known.is_none()).map(|(arg, _)| arg);
        let used = others.chain(filter).flat_map(|e| e.columns()).map(|column| *column as usize);
        let columns = decode::shared_columns(input, &selection.rows, used, scratch)?;
        let rows = selection.rows.len();
        let argument = |position| bound.argument(index, position, &columns, rows, &scratch.shared);
        let args = known.into_iter().enumerate().map(|(position, known)| known.map_or_else(|| argument(position), Ok));
        let args = args.collect::<Result<Vec<_>>>()?;
        let filter = filter.map(|f| f.eval_filter_shared(&columns, rows, &scratch.shared)).transpose()?;
        if let ([column], None, true) = (&args[..], &filter, alone)
            && feed_double_total(input.simd, accumulator.as_mut(), column)
        {
            return Ok(());
        }
        accumulator.update(&args, groups, filter.as_ref())?;
        Ok(())
    }
}

/// The numbers of the selected rows.
fn load_numbers(
    numbers: &Numbers,
    segment: usize,
    column: usize,
    input: &Input<'_>,
    selection: &Selection,
    out: &mut Vec<u32>,
) {
    if let Numbers::Steps(steps) = numbers {
        return column_steps(column, steps, input, selection, out);
    }
    column_ids(column, input, selection, out);
    numbers.apply(segment, out);
}

/// Which numbers of an aggregate's column the block has for itself.
fn own_of(column: usize, numbers: &Numbers, segment: usize, input: &Input<'_>) -> Option<Own> {
    match numbers {
        Numbers::Table(ids) => Own::of(column, ids, segment, input),
        _ => None,
    }
}

fn add_extremes(best: &mut [u32], max: bool, numbers: &Numbers, groups: &[u32], ids: &[u32]) {
    let each = groups.iter().zip(ids);
    if let Some(order) = numbers.order() {
        each.for_each(|(group, id)| nearer(&mut best[*group as usize], *id, max, Some(&order)));
    } else if max {
        each.for_each(|(group, id)| nearer(&mut best[*group as usize], *id, true, None));
    } else {
        each.for_each(|(group, id)| nearer(&mut best[*group as usize], *id, false, None));
    }
}

/// Adds rows that share a group and an id of the argument together, as [`IdAggregate::add_runs`].
fn add_run_parts(
    totals: &mut Totals,
    (column, input): (usize, &Input<'_>),
    segment: usize,
    parts: impl Iterator<Item = (u32, u32, u32)>,
    rows: usize,
    ids: &mut Vec<u32>,
) -> Result<bool> {
    let number = |numbers: &Numbers, id: u32, ids: &mut Vec<u32>| {
        ids.clear();
        ids.push(id);
        numbers.apply(segment, ids);
        ids[0]
    };
    match totals {
        Totals::Rows => {}
        Totals::Longs(sums) => {
            let dictionary = input.columns[column].dict()?.cell.borrow_dependent();
            let integers = match (dictionary.as_i32(), dictionary.as_i64()) {
                (Some(entries), _) => Integers::Int { entries, ids: &[] },
                (_, Some(entries)) => Integers::Long { entries, ids: &[] },
                _ => return Ok(false),
            };
            if !sums.reserve(rows, integers.largest()) {
                return Ok(false);
            }
            for (group, id, rows) in parts {
                sums.sums[group as usize] += integers.entry(id) * i64::from(rows);
            }
        }
        Totals::Extremes { best, max, numbers } => {
            let order = numbers.order();
            parts.for_each(|(group, id, _)| {
                nearer(&mut best[group as usize], number(numbers, id, ids), *max, order.as_ref())
            });
        }
        Totals::Distinct { pairs, numbers } => {
            let own = own_of(column, numbers, segment, input);
            pairs.add_each(parts.map(|(group, id, _)| (group, number(numbers, id, ids))), own);
        }
        Totals::Tally { tally, numbers } => {
            parts.for_each(|(group, id, rows)| tally.add(group, number(numbers, id, ids), u64::from(rows)));
        }
        Totals::Doubles(_) | Totals::States(..) => return Ok(false),
    }
    Ok(true)
}

/// Clears the bits of rows where a column is null.
fn leave_nulls_out(column: &BoundColumn, input: &Input<'_>, vector: Vector, mask: &mut Mask) {
    if column.nulls.is_some() {
        let first = (input.first_row as usize + vector.start) / 64;
        let words = mask.iter_mut().enumerate().take(vector.len.div_ceil(64));
        words.for_each(|(i, w)| *w &= !column.null_word(first + i));
    }
}
