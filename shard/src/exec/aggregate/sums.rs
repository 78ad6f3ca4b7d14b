//! Sums and extremes of many groups, fed with plain vectors.

use crate::exec::column::loads::{APART, FEW, Integers};
use crate::kernels::{Simd, compensated};
use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use shard_plan::Accumulator;
use shard_plan::aggregate::avg::AvgDouble;
use shard_plan::aggregate::minmax::MinMax;
use shard_plan::aggregate::sum::SumDouble;
use shard_plan::aggregate::totals::Compensated;
use std::ops::Range;

/// Rows of groups in 32 bits, moved to 64 before they can overflow: half of the memory that rows touch at random.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    narrow: Vec<u32>,
    /// Empty until something has been moved.
    wide: Vec<u64>,
    /// Added since the last move.
    added: u64,
}

impl Counts {
    pub fn new(groups: usize) -> Counts {
        Counts { narrow: vec![0; groups], ..Counts::default() }
    }

    pub fn len(&self) -> usize {
        self.narrow.len()
    }

    pub fn resize(&mut self, groups: usize) {
        self.narrow.resize(groups, 0);
        if !self.wide.is_empty() {
            self.wide.resize(groups, 0);
        }
    }

    fn reserve(&mut self, rows: u64) {
        self.added += rows;
        if self.added > u64::from(u32::MAX) {
            self.wide.resize(self.narrow.len(), 0);
            self.wide.iter_mut().zip(&mut self.narrow).for_each(|(w, n)| *w += u64::from(std::mem::take(n)));
            self.added = rows;
        }
    }

    pub fn add(&mut self, group: u32, rows: u64) {
        self.reserve(rows);
        match u32::try_from(rows) {
            Ok(rows) => self.narrow[group as usize] += rows,
            // More than fits was moved just now.
            Err(_) => {
                self.wide[group as usize] += rows;
                self.added = 0;
            }
        }
    }

    /// Adds rows to groups from 0 on, `all` of them together.
    pub fn add_to_all(&mut self, rows: impl Iterator<Item = u32>, all: usize) {
        self.reserve(all as u64);
        self.narrow.iter_mut().zip(rows).for_each(|(count, more)| *count += more);
    }

    /// Adds a row to each of `groups`.
    pub fn add_each(&mut self, groups: &[u32]) {
        self.reserve(groups.len() as u64);
        if self.len() <= FEW && groups.len() > FEW * APART {
            // As [`Integers::add_to`].
            let mut apart = [[0u32; FEW]; APART];
            let (fours, rest) = groups.as_chunks::<APART>();
            for four in fours {
                apart.iter_mut().zip(four).for_each(|(counts, group)| counts[*group as usize % FEW] += 1);
            }
            rest.iter().for_each(|group| apart[0][*group as usize % FEW] += 1);
            for counts in apart {
                self.narrow.iter_mut().zip(counts).for_each(|(count, more)| *count += more);
            }
            return;
        }
        // A slice of its own stays in registers, where a field is read again after each store.
        let counts = self.narrow.as_mut_slice();
        groups.iter().for_each(|group| counts[*group as usize] += 1);
    }

    /// Adds so many rows to each of `groups`.
    pub fn add_at(&mut self, groups: &[u32], rows: &[u32]) {
        self.reserve(rows.iter().map(|rows| u64::from(*rows)).sum());
        let counts = self.narrow.as_mut_slice();
        groups.iter().zip(rows).for_each(|(group, rows)| counts[*group as usize] += rows);
    }

    #[inline]
    pub fn of(&self, group: u32) -> u64 {
        u64::from(self.narrow[group as usize]) + self.wide.get(group as usize).copied().unwrap_or(0)
    }

    pub fn not_zero(&self) -> usize {
        (0..self.len() as u32).filter(|group| self.of(*group) != 0).count()
    }

    /// Those of some groups that have at least so many rows.
    pub fn at_least(&self, groups: Range<usize>, rows: u64) -> Vec<u32> {
        let first = groups.start as u32;
        if !self.wide.is_empty() {
            return groups.map(|group| group as u32).filter(|group| self.of(*group) >= rows).collect();
        }
        let Ok(least) = u32::try_from(rows) else { return Vec::new() };
        let mut found = Vec::new();
        // Most stretches of a large table have none when only the first of an order are looked for.
        for (stretch, from) in self.narrow[groups].chunks(32).zip((first..).step_by(32)) {
            if stretch.iter().fold(0, |most, n| most.max(*n)) >= least {
                found.extend(stretch.iter().zip(from..).filter(|(n, _)| **n >= least).map(|(_, group)| group));
            }
        }
        found
    }
}

/// Sums in 64 bits, moved to 128 before they can overflow.
#[derive(Debug, Default)]
pub(crate) struct LongSums {
    pub sums: Vec<i64>,
    pub wide: Vec<i128>,
    /// What the absolute values added since the last move come to at most.
    pub added: u64,
}

impl LongSums {
    /// Makes room for `rows` values of at most `largest`; false when their sum may not fit 64 bits.
    #[inline]
    pub fn reserve(&mut self, rows: usize, largest: u64) -> bool {
        let more = largest.saturating_mul(rows as u64);
        if more > i64::MAX as u64 {
            // These rows go to `wide`. Moving all groups there too would cost a pass for each vector of a nullable LONG.
            self.wide.resize(self.sums.len(), 0);
            return false;
        }
        self.added = self.added.saturating_add(more);
        if self.added > i64::MAX as u64 {
            self.widen();
            self.added = more;
        }
        true
    }

    #[cold]
    pub fn widen(&mut self) {
        self.wide.resize(self.sums.len(), 0);
        for (wide, sum) in self.wide.iter_mut().zip(&mut self.sums) {
            *wide += i128::from(std::mem::take(sum));
        }
    }

    /// Adds a total of any size.
    pub fn add_total(&mut self, group: u32, total: i128) {
        self.wide.resize(self.sums.len(), 0);
        self.wide[group as usize] += total;
    }

    /// Takes a value off that has been added.
    pub fn subtract(&mut self, group: u32, value: i64) {
        let sum = &mut self.sums[group as usize];
        match sum.checked_sub(value).filter(|_| self.wide.is_empty()) {
            Some(less) => *sum = less,
            // It may have been moved: what is left would be near the other end, where nobody expects it.
            None => {
                self.wide.resize(self.sums.len(), 0);
                self.wide[group as usize] -= i128::from(value);
            }
        }
    }

    /// Adds another worker's sums of groups `from ..`, which are the groups `to` here. They come in several parts.
    pub fn absorb(&mut self, more: &mut LongSums, from: usize, to: &[u32]) {
        // No group gets more than that, whatever part it comes in.
        let added = std::mem::take(&mut more.added);
        if self.added.saturating_add(added) > i64::MAX as u64 {
            self.widen();
            self.added = 0;
        }
        self.added += added;
        if more.wide.is_empty() {
            to.iter().zip(&more.sums[from..]).for_each(|(to, sum)| self.sums[*to as usize] += sum);
            return;
        }
        self.wide.resize(self.sums.len(), 0);
        for (to, group) in to.iter().zip(from as u32..) {
            self.wide[*to as usize] += more.of(group);
        }
    }

    pub fn of(&self, group: u32) -> i128 {
        i128::from(self.sums[group as usize]) + self.wide.get(group as usize).copied().unwrap_or(0)
    }
}

/// Whether it is a least or greatest integer.
pub(crate) fn is_integer_extreme(accumulator: &mut dyn Accumulator) -> bool {
    let any = accumulator.as_any_mut();
    any.is::<MinMax<Int32Type>>() || any.is::<MinMax<Int64Type>>() || any.is::<MinMax<TimestampMillisecondType>>()
}

pub(crate) fn add_integers(sums: &mut LongSums, groups: &[u32], alone: bool, values: &Integers<'_>, largest: u64) {
    if !sums.reserve(groups.len(), largest) {
        let mut each = Vec::new();
        values.write(&mut each);
        groups.iter().zip(each).for_each(|(g, v)| sums.wide[*g as usize] += i128::from(v));
        return;
    }
    if alone {
        if let Some(sum) = sums.sums.first_mut() {
            *sum += values.total();
        }
        return;
    }
    values.add_to(&mut sums.sums, groups);
}

pub(crate) fn add_doubles(sums: &mut [Compensated], groups: &[u32], alone: bool, values: &[f64]) {
    if !alone {
        groups.iter().zip(values).for_each(|(g, v)| sums[*g as usize].add(*v));
        return;
    }
    if let Some(sum) = sums.first_mut() {
        sum.merge(compensated::sum(Simd::get(), values, None));
    }
}

/// Adds a column to the only group. False unless it is a SUM or AVG of doubles.
pub(crate) fn feed_double_total(simd: Simd, accumulator: &mut dyn Accumulator, column: &dyn Array) -> bool {
    let Some(doubles) = column.as_primitive_opt::<Float64Type>() else { return false };
    let total = || compensated::sum(simd, doubles.values(), doubles.nulls().map(|nulls| nulls.inner()));
    let (any, rows) = (accumulator.as_any_mut(), (doubles.len() - doubles.null_count()) as u64);
    if let Some(sum) = any.downcast_mut::<SumDouble>() {
        sum.add_one_group(0, total(), rows);
        return true;
    }
    any.downcast_mut::<AvgDouble>().map(|average| average.add_one_group(0, total(), rows)).is_some()
}

/// Extremes of integers.
pub(crate) fn feed_integers(accumulator: &mut dyn Accumulator, groups: &[u32], values: &[i64]) {
    // Rows of one group would wait for each other's stores.
    if let ([first, _, _, ..], [start, ..]) = (groups, values)
        && groups.last() == Some(first)
        && groups.iter().fold(0, |differ, group| differ | (group ^ first)) == 0
    {
        let ends = values.iter().take(groups.len()).fold([*start; 2], |[min, max], value| [min.min(*value), max.max(*value)]);
        return feed_integers(accumulator, &[*first; 2], &ends);
    }
    let any = accumulator.as_any_mut();
    if let Some(best) = any.downcast_mut::<MinMax<Int64Type>>() {
        best.add_slice(groups, values);
    } else if let Some(best) = any.downcast_mut::<MinMax<TimestampMillisecondType>>() {
        best.add_slice(groups, values);
    } else if let Some(best) = any.downcast_mut::<MinMax<Int32Type>>() {
        groups.iter().zip(values).for_each(|(g, v)| best.add_one_group(*g, *v as i32));
    } else if let Some(best) = any.downcast_mut::<MinMax<Float64Type>>() {
        groups.iter().zip(values).for_each(|(g, v)| best.add_one_group(*g, *v as f64));
    } else if let Some(best) = any.downcast_mut::<MinMax<Float32Type>>() {
        groups.iter().zip(values).for_each(|(g, v)| best.add_one_group(*g, *v as f32));
    }
}

/// Extremes of numbers.
pub(crate) fn feed_doubles(accumulator: &mut dyn Accumulator, groups: &[u32], values: &[f64]) {
    let any = accumulator.as_any_mut();
    if let Some(best) = any.downcast_mut::<MinMax<Float64Type>>() {
        best.add_slice(groups, values);
    } else if let Some(best) = any.downcast_mut::<MinMax<Float32Type>>() {
        groups.iter().zip(values).for_each(|(g, v)| best.add_one_group(*g, *v as f32));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_past_32_bits_are_moved_in_time() {
        let mut counts = Counts::new(40);
        counts.add(3, u64::from(u32::MAX) - 1);
        counts.add_each(&[3, 3, 39]);
        counts.add(39, 1 << 40);
        counts.add(0, 5);
        assert_eq!([0, 1, 3, 39].map(|g| counts.of(g)), [5, 0, 1 << 32, (1 << 40) + 1]);
        assert_eq!(counts.not_zero(), 3);
        assert_eq!(counts.at_least(0..40, 6), [3, 39]);
        let mut few = Counts::new(100);
        few.add_each(&[99, 31, 32, 32]);
        assert_eq!(few.at_least(0..100, 1), [31, 32, 99]);
        assert_eq!(few.at_least(32..99, 2), [32]);
        assert_eq!(few.at_least(0..100, 0).len(), 100);
    }

    /// Of four workers, each within 64 bits, whose groups come in two parts.
    #[test]
    fn sums_of_many_workers_are_moved_in_time() {
        let value = i64::MAX / 3;
        let worker = || {
            let mut sums = LongSums::default();
            sums.sums.resize(2, 0);
            add_integers(&mut sums, &[0, 1], false, &Integers::Values(&[value, -value]), value as u64);
            sums
        };
        let mut all = worker();
        for _ in 0..4 {
            let mut more = worker();
            all.absorb(&mut more, 0, &[0]);
            all.absorb(&mut more, 1, &[1]);
        }
        assert_eq!([all.of(0), all.of(1)], [i128::from(value) * 5, -i128::from(value) * 5]);
    }

    /// Null rows hold a default value, which is taken off again after the sums may have been moved.
    #[test]
    fn what_is_taken_off_was_moved() {
        let mut sums = LongSums::default();
        sums.sums.resize(1, 0);
        let values = [5, -i64::MAX, 6];
        for _ in 0..3 {
            add_integers(&mut sums, &[0; 3], false, &Integers::Values(&values), i64::MAX as u64);
            sums.subtract(0, -i64::MAX);
            assert!(sums.reserve(1, 1 << 40));
            sums.sums[0] += 1 << 40;
        }
        assert_eq!(sums.of(0), 3 * (11 + (1 << 40)));
    }

    #[test]
    fn large_values_leave_other_groups_where_they_are() {
        let mut sums = LongSums::default();
        sums.sums.resize(2, 0);
        add_integers(&mut sums, &[0], false, &Integers::Values(&[7]), 7);
        add_integers(&mut sums, &[1, 1], false, &Integers::Values(&[i64::MIN, -1]), 1 << 63);
        assert_eq!((sums.sums[0], sums.of(0), sums.of(1)), (7, 7, i128::from(i64::MIN) - 1));
    }

    #[test]
    fn sums_past_64_bits_are_moved_in_time() {
        let mut sums = LongSums::default();
        sums.sums.resize(2, 0);
        for _ in 0..5 {
            let values = [i64::MAX, i64::MAX, i64::MIN + 1];
            add_integers(&mut sums, &[0, 0, 1], false, &Integers::Values(&values), i64::MAX as u64);
        }
        assert_eq!(sums.of(0), i128::from(i64::MAX) * 10);
        assert_eq!(sums.of(1), -i128::from(i64::MAX) * 5);
    }
}
