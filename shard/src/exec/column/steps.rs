//! Integers as numbers without a dictionary: which step of a fixed width a value falls into.
//!
//! A column of points in time is grouped by hour or month so: the expression is evaluated once for each step between the
//! table's least and greatest value.

use crate::error::Result;
use crate::exec::column::loads::Integers;
use crate::kernels::Simd;
use crate::kernels::arithmetic::{quotients, wide_quotients};
use arrow_array::ArrayRef;
use arrow_buffer::NullBuffer;
use segfmt::DataType;
use shard_plan::arrays::ints_array;

/// Most steps: what a row falls into has 31 bits.
const COUNT_MAX: i128 = 1 << 31;
/// Distances up to this are exact in a double.
const SPAN_MAX: i128 = 1 << 52;

/// Widest steps that are told apart without a look at the remainder.
const WIDE: i64 = 1 << 30;
/// An expression is evaluated for at most this many empty steps between the values and the default.
const GAP_MAX: u32 = 4096;

#[derive(Debug, Clone)]
pub(crate) struct Steps {
    data: DataType,
    /// Start of the first step.
    origin: i64,
    width: i64,
    count: u32,
    /// The least value in a step.
    min: i64,
    apart: Option<Apart>,
}

/// One value far from the others, as the one that null rows hold often is. It comes before or after all steps.
#[derive(Debug, Clone, Copy)]
struct Apart {
    value: i64,
    number: u32,
}

/// The integers of a table's column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    /// The least and the greatest one.
    pub ends: (i64, i64),
    /// The value that null rows hold, where it lies outside.
    pub default: Option<i64>,
}

impl Steps {
    /// Steps of `width` that hold all values; `None` when there are too many.
    pub fn new(data: DataType, span: Span, width: i64) -> Option<Steps> {
        let Span { ends: (min, max), default } = span;
        let Some(default) = default else { return Steps::between(data, (min, max), width) };
        let near = Steps::between(data, (min, max), width).filter(|near| i128::from(near.count) < COUNT_MAX);
        let is_close = |all: &Steps| width == 1 || near.as_ref().is_none_or(|near| all.count - near.count <= GAP_MAX);
        Steps::between(data, (min.min(default), max.max(default)), width).filter(is_close).or_else(|| {
            let near = near?;
            let number = if default < min { 0 } else { near.count };
            Some(Steps { count: near.count + 1, apart: Some(Apart { value: default, number }), ..near })
        })
    }

    fn between(data: DataType, (min, max): (i64, i64), width: i64) -> Option<Steps> {
        let origin = min.div_euclid(width).checked_mul(width)?;
        let span = i128::from(max) - i128::from(origin);
        let count = span / i128::from(width) + 1;
        let fits = min <= max && count <= COUNT_MAX && span < SPAN_MAX;
        fits.then_some(Steps { data, origin, width, count: count as u32, min, apart: None })
    }

    /// Number of the first step.
    fn first(&self) -> u32 {
        u32::from(self.apart.is_some_and(|apart| apart.number == 0))
    }

    pub fn len(&self) -> u32 {
        self.count
    }

    /// Whether a step holds several values.
    pub fn are_wide(&self) -> bool {
        self.width > 1
    }

    /// The step of each value. What a value gets that the table does not have means nothing.
    pub fn of(&self, values: &Integers<'_>, out: &mut Vec<u32>) {
        if let Some(apart) = self.apart {
            let first = self.first();
            return self.each(
                values,
                out,
                |value, step| {
                    if value == apart.value { apart.number } else { step.wrapping_add(first) }
                },
            );
        }
        if let (Integers::Offsets { base, offsets, .. }, Ok(width)) = (values, u32::try_from(self.width)) {
            let before = base.wrapping_sub(self.origin);
            if width == 1 {
                out.clear();
                out.extend(offsets.iter().map(|offset| offset.wrapping_add(before as u32)));
                return;
            }
            let (first, more) = (before.div_euclid(self.width) as u32, before.rem_euclid(self.width) as u32);
            out.resize(offsets.len(), 0);
            return quotients(Simd::get(), offsets, more, width, first, out);
        }
        if let (Integers::Values(values), 1..=WIDE) = (values, self.width) {
            return wide_quotients(Simd::get(), values, self.origin, self.width as u32, out);
        }
        self.each(values, out, |_, step| step);
    }

    /// Calls `f` with each value and its distance from the first step in steps.
    #[inline(always)]
    fn each(&self, values: &Integers<'_>, out: &mut Vec<u32>, f: impl Fn(i64, u32) -> u32) {
        if self.width == 1 {
            return values.map(out, |value| f(value, value.wrapping_sub(self.origin) as u32));
        }
        let inverse = 1.0 / self.width as f64;
        values.map(out, |value| {
            let distance = value.wrapping_sub(self.origin);
            // The quotient is off by one at most, which the remainder tells.
            let guess = (distance as f64 * inverse) as i64;
            let rest = distance.wrapping_sub(guess.wrapping_mul(self.width));
            f(value, (guess + i64::from(rest >= self.width) - i64::from(rest < 0)) as u32)
        });
    }

    /// The step of one value.
    pub fn of_one(&self, value: i64) -> u32 {
        match self.apart {
            Some(apart) if apart.value == value => apart.number,
            _ => value.wrapping_sub(self.origin).div_euclid(self.width) as u32 + self.first(),
        }
    }

    /// The width in units that it is a multiple of, where steps follow from distances alone.
    pub fn in_units(&self, unit: u64) -> Option<u32> {
        let width = self.width as u64;
        u32::try_from(width / unit).ok().filter(|_| width.is_multiple_of(unit) && self.apart.is_none())
    }

    /// The step of a value, and how many units it is into it, for a `width` of [`Steps::in_units`].
    pub fn within(&self, value: i64, unit: u64, width: u32) -> (u32, u32) {
        let units = value.wrapping_sub(self.origin).div_euclid(unit as i64);
        (units.div_euclid(i64::from(width)) as u32, units.rem_euclid(i64::from(width)) as u32)
    }

    /// A value of each step.
    pub fn values(&self, steps: &[u32], nulls: Option<NullBuffer>) -> Result<ArrayRef> {
        let value = |step: &u32| match self.apart {
            Some(apart) if apart.number == *step => apart.value,
            _ => (self.origin + i64::from(*step - self.first()) * self.width).max(self.min),
        };
        Ok(ints_array(self.data, &steps.iter().map(value).collect::<Vec<i64>>(), nulls))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow_array::cast::AsArray;
    use arrow_array::types::Int64Type;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn equals_a_division(
            min in -(1i64 << 50)..1i64 << 50,
            width in prop_oneof![Just(1), 1i64..100_000_000],
            offsets in proptest::collection::vec(0i64..1 << 45, 1..50),
            default in prop_oneof![Just(None), Just(Some(i64::MIN)), Just(Some(i64::MAX)), any::<i32>().prop_map(|v| Some(i64::from(v)))],
        ) {
            let values: Vec<i64> = offsets.iter().map(|o| min + o % (width * 1000)).chain([min]).collect();
            let max = *values.iter().max().unwrap();
            let default = default.filter(|default| !(min..=max).contains(default));
            let steps = Steps::new(DataType::Long, Span { ends: (min, max), default }, width).unwrap();
            // What comes before the first step, or is one more than there are without it.
            let first = steps.of_one(min);
            let is_apart = i64::from(steps.len()) == max.div_euclid(width) - min.div_euclid(width) + 2;
            prop_assert!(first == 0 || default.is_some_and(|default| default < min));
            let expected = |value: i64| value.div_euclid(width) - min.div_euclid(width) + i64::from(first);
            let with_default: Vec<i64> = values.iter().copied().chain(default).collect();
            let mut found = Vec::new();
            steps.of(&Integers::Values(&with_default), &mut found);
            for (value, step) in with_default.iter().zip(&found) {
                if Some(*value) != default || !is_apart {
                    prop_assert_eq!(expected(*value), i64::from(*step));
                }
                prop_assert!(*step < steps.len() && *step == steps.of_one(*value));
            }
            // Steps are in the order of their values, and what stands for one is in it.
            let all: Vec<i64> = steps.values(&found, None).unwrap().as_primitive::<Int64Type>().values().to_vec();
            for (value, of_step) in with_default.iter().zip(&all) {
                prop_assert_eq!(value.div_euclid(width), of_step.div_euclid(width));
            }
            for (a, b) in with_default.iter().zip(&found).flat_map(|a| with_default.iter().zip(&found).map(move |b| (a, b))) {
                prop_assert!(a.0 > b.0 || a.1 <= b.1);
            }
            // As offsets above a block's own least value.
            let low = *values.iter().filter(|v| **v - min <= i64::from(u32::MAX)).max().unwrap();
            let near: Vec<i64> = values.iter().copied().filter(|v| *v >= low && *v - low <= i64::from(u32::MAX)).collect();
            let offsets: Vec<u32> = near.iter().map(|v| (*v - low) as u32).collect();
            steps.of(&Integers::Offsets { base: low, offsets: &offsets, width: 32 }, &mut found);
            prop_assert!(near.iter().zip(&found).all(|(v, step)| expected(*v) == i64::from(*step)));
        }
    }

    #[test]
    fn as_many_as_there_are_numbers_of_31_bits() {
        let (least, greatest) = (i64::from(i32::MIN), -1);
        let span = |ends, default| Steps::new(DataType::Int, Span { ends, default }, 1);
        let steps = span((least, greatest), None).unwrap();
        let mut found = Vec::new();
        steps.of(&Integers::Values(&[least, -5, greatest]), &mut found);
        assert_eq!((found, steps.len()), (vec![0, i32::MAX as u32 - 4, i32::MAX as u32], 1 << 31));
        assert!(span((least, 0), None).is_none());
        assert!(span((least + 1, -1), Some(5)).is_some());
        assert!(span((least, -1), Some(5)).is_none(), "one more than there is room for");
    }
}
