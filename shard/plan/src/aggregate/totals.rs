//! Totals of many groups, with the number of values in each: what SUM and AVG share.
//!
//! Integers add up in 128 bits. Doubles carry the rounding error of every addition beside the sum (two-sum), so that the
//! order of rows, the number of shards and their timing do not change what is printed (E-10). Decimals are exact.

pub use super::decimals::DecimalTotals;
use super::rows::{column, each_row, kept, neutralized, try_each_row};
use crate::error::{Error, Result};
use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int32Type, Int64Type};
use arrow_array::{Array, ArrayRef, BooleanArray, Decimal128Array, Float64Array};
use arrow_buffer::NullBuffer;
use arrow_schema::DataType as ArrowType;
use segfmt::value::normalize_f64;
use std::sync::Arc;

/// The state type of an integer total: 128 bits, scale 0.
pub(crate) const INTEGER_TOTAL: ArrowType = ArrowType::Decimal128(38, 0);

fn overflow() -> Error {
    Error::evaluation("the sum overflows 128 bits")
}

/// Groups without values are NULL.
pub(crate) fn seen(counts: &[i64]) -> Option<NullBuffer> {
    counts.contains(&0).then(|| counts.iter().map(|n| *n != 0).collect::<Vec<bool>>().into())
}

/// The entries of some groups.
pub(crate) fn chosen<T: Copy>(all: &[T], groups: &[u32]) -> Vec<T> {
    groups.iter().map(|g| all[*g as usize]).collect()
}

/// Integer totals.
#[derive(Debug, Default)]
pub struct LongTotals {
    pub(crate) sums: Vec<i128>,
    pub(crate) counts: Vec<i64>,
}

impl LongTotals {
    pub(crate) fn resize(&mut self, groups: usize) {
        self.sums.resize(groups, 0);
        self.counts.resize(groups, 0);
    }

    #[inline]
    pub(crate) fn add_slice<T: Copy + Into<i64>>(&mut self, groups: &[u32], values: &[T]) {
        for (group, value) in groups.iter().zip(values) {
            self.sums[*group as usize] += i128::from((*value).into());
            self.counts[*group as usize] += 1;
        }
    }

    /// A total that a kernel made: `rows` values of one group.
    #[inline]
    pub(crate) fn add_total(&mut self, group: u32, total: i128, rows: u64) {
        self.sums[group as usize] += total;
        self.counts[group as usize] += rows as i64;
    }

    pub(crate) fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        match args.first().map(|a| a.data_type()) {
            Some(ArrowType::Int32) => self.add_rows(args[0].as_primitive::<Int32Type>().values(), args, groups, filter),
            Some(ArrowType::Int64) => self.add_rows(args[0].as_primitive::<Int64Type>().values(), args, groups, filter),
            other => return Err(Error::Plan(format!("an integer sum over {other:?}"))),
        }
        Ok(())
    }

    fn add_rows<T: Copy + Default + Into<i64>>(&mut self, values: &[T], args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) {
        let (sums, counts) = (self.sums.as_mut_slice(), self.counts.as_mut_slice());
        if sums.len() == 1 {
            let (values, count) = neutralized(values, kept(filter, args), T::default());
            // The halves are summed apart, which vectorises and cannot overflow within a chunk.
            for chunk in values.chunks(1 << 30) {
                let halves = chunk.iter().map(|value| (*value).into()).map(|value: i64| (value >> 32, value & 0xffff_ffff));
                let (high, low) = halves.fold((0i64, 0i64), |(a, b), (high, low)| (a.wrapping_add(high), b.wrapping_add(low)));
                sums[0] += (i128::from(high) << 32) + i128::from(low);
            }
            counts[0] += count as i64;
            return;
        }
        each_row(groups, filter, args, |row, group| {
            sums[group] += i128::from(values[row].into());
            counts[group] += 1;
        });
    }

    /// Adds totals of `counts(row)` values each.
    pub(crate) fn merge(&mut self, sums: &[ArrayRef], groups: &[u32], counts: impl Fn(usize) -> i64) -> Result<()> {
        let values = column::<Decimal128Array>(sums, 0)?;
        try_each_row(groups, None, &sums[..1], |row, group| {
            self.sums[group] = self.sums[group].checked_add(values.value(row)).ok_or_else(overflow)?;
            self.counts[group] = self.counts[group].checked_add(counts(row)).ok_or_else(overflow)?;
            Ok(())
        })
    }

    pub(crate) fn of(&self, groups: &[u32]) -> LongTotals {
        LongTotals { sums: chosen(&self.sums, groups), counts: chosen(&self.counts, groups) }
    }

    pub(crate) fn state(&self) -> Result<ArrayRef> {
        let array = Decimal128Array::new(self.sums.clone().into(), seen(&self.counts));
        Ok(Arc::new(array.with_precision_and_scale(38, 0).map_err(|e| Error::Plan(e.to_string()))?))
    }

    pub(crate) fn size(&self) -> usize {
        self.sums.capacity() * 16 + self.counts.capacity() * 8
    }
}

/// `a + b` and what rounding lost of it, exactly (Knuth).
#[inline]
pub(crate) fn two_sum(a: f64, b: f64) -> (f64, f64) {
    let sum = a + b;
    let b_part = sum - a;
    let error = (a - (sum - b_part)) + (b - b_part);
    (sum, error)
}

/// A running sum and its rounding error.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Compensated {
    pub sum: f64,
    pub error: f64,
}

impl Compensated {
    #[inline]
    pub fn add(&mut self, value: f64) {
        let (sum, error) = two_sum(self.sum, value);
        self.sum = sum;
        self.error += error;
    }

    #[inline]
    pub fn merge(&mut self, other: Compensated) {
        self.add(other.sum);
        self.error += other.error;
    }

    /// How far `value` is above the sum.
    #[inline]
    pub fn distance(self, value: f64) -> f64 {
        (value - self.sum) - self.error
    }

    /// The sum, rounded once. Infinities have no meaningful error: their sum stands, +inf with -inf being NaN.
    pub fn value(self) -> f64 {
        let value = self.sum + self.error;
        normalize_f64(if self.sum.is_finite() && self.error.is_finite() { value } else { self.sum })
    }
}

/// Double totals.
#[derive(Debug, Default)]
pub struct DoubleTotals {
    pub(crate) sums: Vec<Compensated>,
    pub(crate) counts: Vec<i64>,
}

impl DoubleTotals {
    pub(crate) fn resize(&mut self, groups: usize) {
        self.sums.resize(groups, Compensated::default());
        self.counts.resize(groups, 0);
    }

    #[inline]
    pub(crate) fn add_slice(&mut self, groups: &[u32], values: &[f64]) {
        for (group, value) in groups.iter().zip(values) {
            self.sums[*group as usize].add(*value);
            self.counts[*group as usize] += 1;
        }
    }

    #[inline]
    pub(crate) fn add_total(&mut self, group: u32, total: Compensated, rows: u64) {
        self.sums[group as usize].merge(total);
        self.counts[group as usize] += rows as i64;
    }

    pub(crate) fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        let values = column::<Float64Array>(args, 0)?.values();
        let (values, sums, counts) = (&values[..], self.sums.as_mut_slice(), self.counts.as_mut_slice());
        if sums.len() == 1 {
            let (values, count) = neutralized(values, kept(filter, args), 0.0);
            // Independent chains of additions vectorise.
            let (mut lanes, mut errors) = ([0.0; 8], [0.0; 8]);
            let (chunks, rest) = values.as_chunks::<8>();
            for chunk in chunks {
                for ((lane, error), value) in lanes.iter_mut().zip(&mut errors).zip(chunk) {
                    let (sum, lost) = two_sum(*lane, *value);
                    (*lane, *error) = (sum, *error + lost);
                }
            }
            lanes.into_iter().zip(errors).for_each(|(sum, error)| sums[0].merge(Compensated { sum, error }));
            rest.iter().for_each(|value| sums[0].add(*value));
            counts[0] += count as i64;
            return Ok(());
        }
        each_row(groups, filter, args, |row, group| {
            sums[group].add(values[row]);
            counts[group] += 1;
        });
        Ok(())
    }

    pub(crate) fn merge(&mut self, sums: &[ArrayRef], groups: &[u32], counts: impl Fn(usize) -> i64) -> Result<()> {
        let (values, errors) = (column::<Float64Array>(sums, 0)?, column::<Float64Array>(sums, 1)?);
        try_each_row(groups, None, &sums[..2], |row, group| {
            self.sums[group].merge(Compensated { sum: values.value(row), error: errors.value(row) });
            self.counts[group] = self.counts[group].checked_add(counts(row)).ok_or_else(overflow)?;
            Ok(())
        })
    }

    pub(crate) fn of(&self, groups: &[u32]) -> DoubleTotals {
        DoubleTotals { sums: chosen(&self.sums, groups), counts: chosen(&self.counts, groups) }
    }

    /// `sum`, `error`.
    pub(crate) fn state(&self) -> Vec<ArrayRef> {
        let column = |part: fn(&Compensated) -> f64| -> ArrayRef {
            Arc::new(arrow_array::PrimitiveArray::<Float64Type>::new(
                self.sums.iter().map(part).collect(),
                seen(&self.counts),
            ))
        };
        vec![column(|c| c.sum), column(|c| c.error)]
    }

    pub(crate) fn size(&self) -> usize {
        self.sums.capacity() * 16 + self.counts.capacity() * 8
    }
}
