//! Sums and extremes of BIG_DECIMAL. A group holds a scaled integer of 128 bits, and a side table holds what does not fit.

use super::avg::AvgDecimal;
use super::rows::{column, each_row, try_each_row};
use super::sum::SumDecimal;
use crate::decimal_ops::{columns, scaled};
use crate::error::{Error, Result};
use crate::function::Accumulator;
use arrow_array::{ArrayRef, BooleanArray, Float64Array, LargeBinaryArray};
use bigdecimal::BigDecimal;
use segfmt::decimal::{self, Scaled};
use std::any::Any;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Up to this many groups are summed in 64 bits first.
const FEW_GROUPS: usize = 64;
/// Copies of those sums, so that consecutive rows of one group do not wait for each other.
const LANES: usize = 4;
/// Estimated size of an entry of a side table.
const OVERFLOW_BYTES: usize = 112;

/// Adds non-null decimals, given as integers times `10^-scale` with no absolute value above `largest`.
/// Returns false if the accumulator is not a decimal SUM, AVG, MIN or MAX.
pub fn add_scaled(accumulator: &mut dyn Accumulator, groups: &[u32], values: &[i64], scale: i32, largest: u64) -> bool {
    let any = accumulator.as_any_mut();
    if let Some(sum) = any.downcast_mut::<SumDecimal>() {
        sum.totals.add_scaled(groups, values, scale, largest);
    } else if let Some(average) = any.downcast_mut::<AvgDecimal>() {
        average.totals.add_scaled(groups, values, scale, largest);
    } else {
        return add_numbers(accumulator, groups, values.iter().map(|value| Scaled::new(*value, scale)));
    }
    true
}

/// As [`add_scaled`], for numbers of up to 128 bits.
pub fn add_numbers(accumulator: &mut dyn Accumulator, groups: &[u32], numbers: impl Iterator<Item = Scaled>) -> bool {
    let (any, rows) = (accumulator.as_any_mut(), groups.iter().map(|group| *group as usize).zip(numbers));
    if let Some(sum) = any.downcast_mut::<SumDecimal>() {
        sum.totals.add_each(rows);
    } else if let Some(average) = any.downcast_mut::<AvgDecimal>() {
        average.totals.add_each(rows);
    } else if let Some(extreme) = any.downcast_mut::<DecimalExtreme>() {
        rows.for_each(|(group, number)| extreme.add(group, number));
    } else {
        return false;
    }
    true
}

/// A [`Scaled`] whose padding holds the group's number of values.
#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    unscaled: i128,
    scale: i32,
    count: i64,
}

impl Slot {
    fn number(&self) -> Scaled {
        Scaled::new(self.unscaled, self.scale)
    }
}

fn to_big(number: Scaled) -> BigDecimal {
    BigDecimal::new(number.unscaled.into(), number.scale.into())
}

/// Exact sums of decimals, with the number of values in each.
#[derive(Debug, Default)]
pub struct DecimalTotals {
    slots: Vec<Slot>,
    /// A group's sum is its slot plus its entry here.
    overflow: BTreeMap<usize, BigDecimal>,
}

impl DecimalTotals {
    pub(crate) fn resize(&mut self, groups: usize) {
        self.slots.resize(groups, Slot::default());
    }

    #[inline(always)]
    fn add(&mut self, group: usize, number: Scaled) {
        let slot = &mut self.slots[group];
        let sum = match slot.unscaled.checked_add(number.unscaled).filter(|_| slot.scale == number.scale) {
            Some(sum) => Some(Scaled::new(sum, slot.scale)),
            None => scaled::add(slot.number(), number),
        };
        if sum.is_none() && slot.unscaled != 0 {
            add_overflow(&mut self.overflow, group, to_big(slot.number()));
        }
        Scaled { unscaled: slot.unscaled, scale: slot.scale } = sum.unwrap_or(number);
    }

    #[inline(always)]
    fn add_bytes(&mut self, group: usize, bytes: &[u8], count: i64) -> Result<()> {
        match Scaled::read(bytes) {
            Some(number) => self.add(group, number),
            None => {
                let number = decimal::decode(bytes).map_err(|e| Error::evaluation(e.to_string()))?;
                add_overflow(&mut self.overflow, group, number);
            }
        }
        let total = &mut self.slots[group].count;
        *total = total.checked_add(count).ok_or_else(|| Error::evaluation("the number of values overflows LONG"))?;
        Ok(())
    }

    fn add_each(&mut self, rows: impl Iterator<Item = (usize, Scaled)>) {
        for (group, number) in rows {
            self.add(group, number);
            self.slots[group].count += 1;
        }
    }

    fn add_scaled(&mut self, groups: &[u32], values: &[i64], scale: i32, largest: u64) {
        let fits = largest.saturating_mul(values.len() as u64) <= i64::MAX as u64;
        let possible = self.slots.len();
        if !fits || possible > FEW_GROUPS || values.len() < FEW_GROUPS * LANES {
            return self.add_each(
                groups.iter().zip(values).map(|(group, value)| (*group as usize, Scaled::new(*value, scale))),
            );
        }
        let mut add = |group: usize, sum: i64, count: i64| {
            self.add(group, Scaled::new(sum, scale));
            self.slots[group].count += count;
        };
        if possible == 1 {
            return add(0, values.iter().sum(), values.len() as i64);
        }
        let mut partial = [[[0i64; 2]; FEW_GROUPS]; LANES];
        let ((whole_groups, last_groups), (whole, last)) = (groups.as_chunks::<LANES>(), values.as_chunks::<LANES>());
        for (groups, values) in whole_groups.iter().zip(whole) {
            for (lane, sums) in partial.iter_mut().enumerate() {
                let entry = &mut sums[groups[lane] as usize % FEW_GROUPS];
                *entry = [entry[0] + values[lane], entry[1] + 1];
            }
        }
        last_groups.iter().zip(last).for_each(|(group, value)| add(*group as usize, *value, 1));
        for group in 0..possible {
            let [sum, count] = [0, 1].map(|part| partial.iter().map(|lane| lane[group][part]).sum());
            add(group, sum, count);
        }
    }

    pub(crate) fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        let values = column::<LargeBinaryArray>(args, 0)?;
        try_each_row(groups, filter, args, |row, group| self.add_bytes(group, values.value(row), 1))
    }

    /// Adds sums of `counts(row)` values each.
    pub(crate) fn merge(&mut self, sums: &[ArrayRef], groups: &[u32], counts: impl Fn(usize) -> i64) -> Result<()> {
        let values = column::<LargeBinaryArray>(sums, 0)?;
        try_each_row(groups, None, &sums[..1], |row, group| self.add_bytes(group, values.value(row), counts(row)))
    }

    /// See [`Accumulator::take_over`].
    pub(crate) fn take_over(&mut self, other: &DecimalTotals, from: usize, to: &[u32]) {
        for (slot, group) in other.slots.iter().skip(from).zip(to) {
            self.add(*group as usize, slot.number());
            self.slots[*group as usize].count += slot.count;
        }
        for (group, number) in other.overflow.range(from..from + to.len()) {
            add_overflow(&mut self.overflow, to[group - from] as usize, number.clone());
        }
    }

    /// The totals of some groups.
    pub(crate) fn of(&self, groups: &[u32]) -> DecimalTotals {
        DecimalTotals { slots: super::totals::chosen(&self.slots, groups), overflow: chosen(&self.overflow, groups) }
    }

    pub(crate) fn counts(&self) -> Vec<i64> {
        self.slots.iter().map(|slot| slot.count).collect()
    }

    /// The sum of a group that has values, if it fits.
    fn fitting(&self, group: usize) -> Option<Scaled> {
        let slot = &self.slots[group];
        (slot.count != 0 && !self.overflow.contains_key(&group)).then(|| slot.number())
    }

    fn exact(&self, group: usize) -> Option<BigDecimal> {
        let slot = &self.slots[group];
        (slot.count != 0).then(|| self.overflow.get(&group).into_iter().fold(to_big(slot.number()), |a, b| a + b))
    }

    /// The sums, each passed through `round` if there is one. A group without values is NULL, or 0 if `zero` is set.
    pub(crate) fn sums(&self, zero: bool, round: Option<&dyn Fn(&BigDecimal) -> BigDecimal>) -> Result<ArrayRef> {
        let exact = |group| {
            let Some(sum) = self.exact(group) else { return Ok(zero.then(|| decimal::ZERO.to_vec())) };
            let bytes = decimal::encode(&round.map(|round| round(&sum)).unwrap_or(sum));
            bytes.map(Some).map_err(|e| Error::evaluation(format!("a sum does not fit BIG_DECIMAL: {e}")))
        };
        columns::build(self.slots.len(), |group| self.fitting(group).filter(|_| round.is_none()), exact)
    }

    pub(crate) fn means(&self) -> ArrayRef {
        let mean = |(group, slot): (usize, &Slot)| {
            let fast = self.fitting(group).and_then(|sum| scaled::mean(sum, slot.count));
            // `to_f64` rounds twice, with a result that depends on the scale at which the sum happens to be held.
            fast.or_else(|| (self.exact(group)? / BigDecimal::from(slot.count)).to_scientific_notation().parse().ok())
        };
        Arc::new(self.slots.iter().enumerate().map(mean).collect::<Float64Array>())
    }

    pub(crate) fn size(&self) -> usize {
        self.slots.capacity() * size_of::<Slot>() + self.overflow.len() * OVERFLOW_BYTES
    }
}

#[cold]
fn add_overflow(overflow: &mut BTreeMap<usize, BigDecimal>, group: usize, number: BigDecimal) {
    *overflow.entry(group).or_default() += number;
}

/// The entries of some groups, by their position in `groups`.
fn chosen<T: Clone>(overflow: &BTreeMap<usize, T>, groups: &[u32]) -> BTreeMap<usize, T> {
    let entry = |(at, group): (usize, &u32)| Some((at, overflow.get(&(*group as usize))?.clone()));
    groups.iter().enumerate().filter_map(entry).collect()
}

/// MIN or MAX of decimals.
#[derive(Debug)]
pub(crate) struct DecimalExtreme {
    slots: Vec<Slot>,
    /// The extreme among a group's values that do not fit a slot, as canonical bytes.
    overflow: BTreeMap<usize, Vec<u8>>,
    overflow_bytes: usize,
    wins: Ordering,
}

impl DecimalExtreme {
    pub(crate) fn new(max: bool) -> DecimalExtreme {
        let wins = if max { Ordering::Greater } else { Ordering::Less };
        DecimalExtreme { slots: Vec::new(), overflow: BTreeMap::new(), overflow_bytes: 0, wins }
    }

    #[inline(always)]
    fn add(&mut self, group: usize, number: Scaled) {
        let slot = &mut self.slots[group];
        let order = match slot.scale == number.scale {
            true => number.unscaled.cmp(&slot.unscaled),
            false => scaled::compare(number, slot.number()),
        };
        // An equal number is taken for its scale, which the next rows are likely to share.
        if slot.count == 0 || order != self.wins.reverse() {
            *slot = Slot { unscaled: number.unscaled, scale: number.scale, count: 1 };
        }
    }

    #[cold]
    fn add_overflow(&mut self, group: usize, bytes: &[u8]) {
        if self.overflow.get(&group).is_none_or(|best| bytes.cmp(best) == self.wins) {
            self.overflow_bytes += bytes.len();
            self.overflow_bytes -= self.overflow.insert(group, bytes.to_vec()).map_or(0, |old| old.len());
        }
    }

    fn values(&self, rows: usize, group_of: impl Fn(usize) -> usize) -> Result<ArrayRef> {
        let in_slot = |group: usize| Some(&self.slots[group]).filter(|slot| slot.count != 0).map(Slot::number);
        let exact = |row| {
            let both = self.overflow.get(&group_of(row)).cloned().into_iter();
            let both = both.chain(in_slot(group_of(row)).map(Scaled::to_bytes));
            Ok(both.reduce(|a, b| if a.cmp(&b) == self.wins { a } else { b }))
        };
        columns::build(
            rows,
            |row| in_slot(group_of(row)).filter(|_| !self.overflow.contains_key(&group_of(row))),
            exact,
        )
    }
}

impl Accumulator for DecimalExtreme {
    fn resize(&mut self, groups: usize) {
        self.slots.resize(groups, Slot::default());
    }

    fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        let values = column::<LargeBinaryArray>(args, 0)?;
        each_row(groups, filter, &args[..1], |row, group| match Scaled::read(values.value(row)) {
            Some(number) => self.add(group, number),
            None => self.add_overflow(group, values.value(row)),
        });
        Ok(())
    }

    fn merge(&mut self, state: &[ArrayRef], groups: &[u32]) -> Result<()> {
        self.update(state, groups, None)
    }

    fn state(&mut self) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.finish()?])
    }

    fn state_of(&mut self, groups: &[u32]) -> Result<Option<Vec<ArrayRef>>> {
        Ok(Some(vec![self.values(groups.len(), |row| groups[row] as usize)?]))
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        self.values(self.slots.len(), |group| group)
    }

    fn size(&self) -> usize {
        self.slots.capacity() * size_of::<Slot>() + self.overflow.len() * OVERFLOW_BYTES + self.overflow_bytes
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aggregate::{avg::Avg, minmax::EXTREMES, sum::Sum};
    use crate::decimal_ops::scaled::tests::{model, numbers};
    use crate::function::Aggregate;
    use crate::types::Type;
    use arrow_array::cast::AsArray;
    use arrow_array::types::Float64Type;
    use proptest::prelude::*;

    const GROUPS: u32 = 5;

    fn array(values: impl Iterator<Item = Option<BigDecimal>>) -> ArrayRef {
        Arc::new(values.map(|value| value.map(|value| decimal::encode(&value).unwrap())).collect::<LargeBinaryArray>())
    }

    proptest! {
        /// One worker gets Arrow rows and another scaled integers. A third takes the first over and merges the second.
        #[test]
        fn aggregates_equal_arbitrary_precision(
            rows in prop::collection::vec((0..GROUPS, prop::option::of(numbers())), 0..30),
            ints in prop::collection::vec((0..GROUPS - 1, any::<i64>()), 0..600),
            (shift, scale) in (0..64, 0..4),
        ) {
            let (int_groups, ints): (Vec<u32>, Vec<i64>) = ints.iter().map(|(g, value)| (*g, value >> shift)).unzip();
            let largest = ints.iter().map(|value| value.unsigned_abs()).max().unwrap_or(0);
            let row_groups: Vec<u32> = rows.iter().map(|row| row.0).collect();
            let backwards: Vec<u32> = (0..GROUPS).rev().collect();
            let run = |aggregate: &dyn Aggregate| {
                let [mut first, mut second, mut all] = [(); 3].map(|()| {
                    let mut made = aggregate.accumulator(&[Type::BIG_DECIMAL], &[], Type::BIG_DECIMAL).unwrap();
                    made.resize(GROUPS as usize);
                    made
                });
                first.update(&[array(rows.iter().map(|row| row.1.map(model)))], &row_groups, None).unwrap();
                assert!(add_scaled(second.as_mut(), &int_groups, &ints, scale, largest));
                all.merge(&first.state_of(&[1, 0]).unwrap().unwrap(), &[1, 0]).unwrap();
                if !all.take_over(first.as_mut(), 2, &[2, 3, 4]).unwrap() {
                    all.merge(&first.state_of(&[2, 3, 4]).unwrap().unwrap(), &[2, 3, 4]).unwrap();
                }
                all.merge(&second.state_of(&backwards).unwrap().unwrap(), &backwards).unwrap();
                all.finish().unwrap()
            };
            let mut groups = vec![Vec::new(); GROUPS as usize];
            rows.iter().for_each(|(group, value)| groups[*group as usize].extend(value.map(model)));
            for (group, value) in int_groups.iter().zip(&ints) {
                groups[*group as usize].push(model(Scaled::new(*value, scale)));
            }
            let sum = |values: &Vec<BigDecimal>| values.iter().cloned().reduce(|a, b| a + b);
            prop_assert_eq!(&run(&Sum::Plain), &array(groups.iter().map(sum)));
            prop_assert_eq!(&run(&Sum::Zero), &array(groups.iter().map(|values| Some(sum(values).unwrap_or_default()))));
            prop_assert_eq!(&run(&EXTREMES[0]), &array(groups.iter().map(|values| values.iter().min().cloned())));
            prop_assert_eq!(&run(&EXTREMES[1]), &array(groups.iter().map(|values| values.iter().max().cloned())));
            for (mean, values) in run(&Avg).as_primitive::<Float64Type>().iter().zip(&groups) {
                let exact = sum(values).map(|sum| sum / BigDecimal::from(values.len() as u64));
                prop_assert_eq!(mean, exact.map(|exact| exact.to_plain_string().parse().unwrap()));
            }
        }
    }
}
