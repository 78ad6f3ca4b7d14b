//! Decimal arithmetic in 128 bits. Each function returns what its namesake in [`super`] does, or `None` if that takes
//! more bits or is an error. The caller then uses the namesake.

use super::QUOTIENT_DIGITS;
use bigdecimal::RoundingMode;
use segfmt::decimal::{Scaled, power_of_ten};
use std::cmp::Ordering;
use std::fmt::Arguments;
use std::io::{Cursor, Write};

/// A DOUBLE holds every integer up to this.
const EXACT_DOUBLE: u128 = 1 << 53;
/// The powers of ten that a DOUBLE holds exactly.
const DOUBLE_POWERS: [f64; 23] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20,
    1e21, 1e22,
];

#[inline(always)]
fn aligned(a: Scaled, b: Scaled) -> Option<(i128, i128, i32)> {
    let scale = a.scale.max(b.scale);
    let up = |number: Scaled| product(number.unscaled, power_of_ten(scale - number.scale)?);
    Some((up(a)?, up(b)?, scale))
}

#[inline(always)]
fn product(a: i128, b: i128) -> Option<i128> {
    match (i64::try_from(a), i64::try_from(b)) {
        (Ok(a), Ok(b)) => Some(i128::from(a) * i128::from(b)),
        _ => a.checked_mul(b),
    }
}

#[inline(always)]
pub(crate) fn add(a: Scaled, b: Scaled) -> Option<Scaled> {
    let (a, b, scale) = aligned(a, b)?;
    Some(Scaled::new(a.checked_add(b)?, scale))
}

#[inline(always)]
pub(crate) fn subtract(a: Scaled, b: Scaled) -> Option<Scaled> {
    let (a, b, scale) = aligned(a, b)?;
    Some(Scaled::new(a.checked_sub(b)?, scale))
}

#[inline(always)]
pub(crate) fn multiply(a: Scaled, b: Scaled) -> Option<Scaled> {
    Some(Scaled::new(product(a.unscaled, b.unscaled)?, a.scale + b.scale))
}

pub(crate) fn negate(a: Scaled) -> Option<Scaled> {
    Some(Scaled::new(a.unscaled.checked_neg()?, a.scale))
}

#[inline]
pub(crate) fn compare(a: Scaled, b: Scaled) -> Ordering {
    match aligned(a, b) {
        Some((a, b, _)) => a.cmp(&b),
        // The number with the smaller scale overflowed, so its sign decides unless it is zero.
        None if b.unscaled == 0 || (a.unscaled != 0 && a.scale < b.scale) => a.unscaled.cmp(&0),
        None => 0.cmp(&b.unscaled),
    }
}

/// Long division, with as many digits in each step as fit.
pub(crate) fn divide(a: Scaled, b: Scaled) -> Option<Scaled> {
    let digits = |number: u128| number.checked_ilog10().map_or(0, |log| log as i32 + 1);
    let (dividend, divisor) = (a.unscaled.unsigned_abs(), b.unscaled.unsigned_abs());
    let (wanted, step_max) = (QUOTIENT_DIGITS.get() as i32, 38 - digits(divisor));
    let (mut quotient, mut scale) = (dividend.checked_div(divisor)?, a.scale - b.scale);
    let mut rest = dividend - quotient * divisor;
    if step_max < 1 || digits(quotient) > wanted {
        return None;
    }
    while rest != 0 && digits(quotient) < wanted {
        let step = step_max.min(wanted - digits(quotient));
        let factor = power_of_ten(step)? as u128;
        let more = rest * factor / divisor;
        (quotient, rest, scale) = (quotient * factor + more, rest * factor - more * divisor, scale + step);
    }
    let magnitude = (quotient + u128::from(2 * rest + quotient % 2 > divisor)) as i128;
    Some(Scaled::new(if (a.unscaled < 0) == (b.unscaled < 0) { magnitude } else { -magnitude }, scale))
}

pub(crate) fn divide_whole(a: Scaled, b: Scaled) -> Option<Scaled> {
    let (a, b, _) = aligned(a, b)?;
    Some(Scaled::new(a.checked_div(b)?, 0))
}

pub(crate) fn remainder(a: Scaled, b: Scaled) -> Option<Scaled> {
    let (a, b, scale) = aligned(a, b)?;
    Some(Scaled::new(a.checked_rem(b)?, scale))
}

/// The remainder that is never negative.
pub(crate) fn modulus(a: Scaled, b: Scaled) -> Option<Scaled> {
    let (a, b, scale) = aligned(a, b)?;
    Some(Scaled::new(a.checked_rem_euclid(b)?, scale))
}

pub(crate) fn round(a: Scaled, scale: i64, mode: RoundingMode) -> Option<Scaled> {
    let scale = i32::from(i16::try_from(scale).ok()?);
    if scale >= a.scale {
        return Some(a);
    }
    let divisor = power_of_ten(a.scale - scale)?;
    let whole = a.unscaled / divisor;
    let rest = a.unscaled - whole * divisor;
    let away = match mode {
        RoundingMode::Down => false,
        RoundingMode::Ceiling => rest > 0,
        RoundingMode::Floor => rest < 0,
        RoundingMode::HalfUp => rest.abs() >= divisor / 2,
        _ => return None,
    };
    Some(Scaled::new(whole + if away { rest.signum() } else { 0 }, scale))
}

pub(crate) fn to_precision(a: Scaled, precision: i64, scale: i64) -> Option<Scaled> {
    let rounded = round(a, scale, RoundingMode::HalfUp)?;
    let digits = rounded.unscaled.unsigned_abs().checked_ilog10();
    digits.is_none_or(|log| i64::from(log) + 1 - i64::from(rounded.scale) <= precision - scale).then_some(rounded)
}

pub(crate) fn to_i64(a: Scaled) -> Option<i64> {
    round(a, 0, RoundingMode::Down)?.at_scale(0)?.try_into().ok()
}

#[inline]
pub(crate) fn to_f64(a: Scaled) -> Option<f64> {
    // One operation on exact operands is rounded correctly.
    if a.unscaled.unsigned_abs() <= EXACT_DOUBLE
        && let Some(power) = DOUBLE_POWERS.get(a.scale.unsigned_abs() as usize)
    {
        let digits = a.unscaled as i64 as f64;
        return Some(if a.scale < 0 { digits * power } else { digits / power });
    }
    with_text(format_args!("{}e{}", a.unscaled, -a.scale), |text| text.parse().ok())
}

/// The DOUBLE nearest to `sum / count`.
pub(crate) fn mean(sum: Scaled, count: i64) -> Option<f64> {
    let scale = sum.scale.max(0);
    let (dividend, divisor) = (sum.at_scale(scale)?, product(count.into(), power_of_ten(scale)?)?);
    let (magnitude, divisor) = (dividend.unsigned_abs(), u128::from(u64::try_from(divisor).ok()?));
    if magnitude <= EXACT_DOUBLE && divisor <= EXACT_DOUBLE || magnitude == 0 {
        return Some(dividend as i64 as f64 / divisor as u64 as f64);
    }
    // The quotient gets over 60 bits, and the last one records whether there is a remainder.
    let shift = magnitude.leading_zeros();
    let quotient = (magnitude << shift).checked_div(divisor)?;
    let inexact = quotient * divisor != magnitude << shift;
    let mean = (quotient | u128::from(inexact)) as f64 / (1u128 << shift) as f64;
    Some(if dividend < 0 { -mean } else { mean })
}

pub(crate) fn from_f64(value: f64) -> Option<Scaled> {
    // At most one decimal of up to 15 digits converts to a given DOUBLE.
    let millionths = (value * 1e6 + 0.5f64.copysign(value)) as i64;
    if value.abs() < 1e9 && millionths as f64 / 1e6 == value {
        return Some(Scaled::new(millionths, 6));
    }
    with_text(format_args!("{value:e}"), Scaled::parse)
}

pub(crate) fn from_f32(value: f32) -> Option<Scaled> {
    with_text(format_args!("{value:e}"), Scaled::parse)
}

/// Formats on the stack.
fn with_text<T>(text: Arguments<'_>, read: impl FnOnce(&str) -> Option<T>) -> Option<T> {
    let mut buffer = Cursor::new([0; 64]);
    buffer.write_fmt(text).ok()?;
    read(std::str::from_utf8(&buffer.get_ref()[..buffer.position() as usize]).ok()?)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::decimal_ops as exact;
    use crate::error::Result;
    use bigdecimal::{BigDecimal, ToPrimitive};
    use proptest::prelude::*;

    pub(crate) fn model(number: Scaled) -> BigDecimal {
        BigDecimal::new(number.unscaled.into(), number.scale.into())
    }

    /// Every length, round numbers that cause ties, and the ends of 64 and 128 bits.
    pub(crate) fn numbers() -> impl Strategy<Value = Scaled> {
        let digits = prop_oneof![
            4 => (any::<i128>(), 0..128u32).prop_map(|(bits, shift)| bits >> shift),
            3 => (-30..30i128, 0..36u32, -1..2i128).prop_map(|(head, zeros, near)| head * 10i128.pow(zeros) + near),
            2 => -30..30i128,
            1 => prop::sample::select(vec![i128::MIN, i128::MAX, i64::MIN.into(), i64::MAX.into()]),
        ];
        (digits, prop_oneof![3 => 0..5, 1 => -45..45]).prop_map(|(digits, scale)| Scaled::new(digits, scale))
    }

    /// A result in 128 bits is the exact one, and there is none where that is an error.
    #[track_caller]
    fn agree(fast: Option<Scaled>, exact: Result<Vec<u8>>) {
        if let Some(fast) = fast {
            assert_eq!(model(fast), exact::decode(&exact.unwrap()).unwrap());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]

        #[test]
        fn operators_equal_arbitrary_precision(a in numbers(), b in numbers()) {
            let (x, y) = (a.to_bytes(), b.to_bytes());
            agree(add(a, b), exact::add(&x, &y));
            agree(subtract(a, b), exact::subtract(&x, &y));
            agree(multiply(a, b), exact::multiply(&x, &y));
            agree(divide(a, b), exact::divide(&x, &y));
            agree(divide_whole(a, b), exact::divide_whole(&x, &y));
            agree(remainder(a, b), exact::remainder(&x, &y));
            agree(modulus(a, b), exact::modulus(&x, &y));
            agree(negate(a), exact::negate(&x));
            prop_assert_eq!(compare(a, b), model(a).cmp(&model(b)));
        }

        #[test]
        fn conversions_equal_arbitrary_precision(a in numbers(), scale in -5..12i64, whole in 0..30i64) {
            let x = a.to_bytes();
            for mode in [RoundingMode::Down, RoundingMode::Ceiling, RoundingMode::Floor, RoundingMode::HalfUp] {
                agree(round(a, scale, mode), exact::round(&x, scale, mode));
            }
            let (precision, scale) = (scale.abs() + whole, scale.abs());
            agree(to_precision(a, precision, scale), exact::to_precision(&x, precision, scale));
            prop_assert!(to_i64(a).is_none() || to_i64(a) == model(a).with_scale(0).to_i64());
            prop_assert_eq!(to_f64(a), model(a).to_string().parse().ok());
        }

        #[test]
        fn means_equal_arbitrary_precision(sum in numbers(), bits in any::<u32>(), shift in 0..32) {
            let count = i64::from(bits >> shift) + 1;
            if let Some(mean) = mean(sum, count) {
                prop_assert_eq!(Some(mean), (model(sum) / BigDecimal::from(count)).to_plain_string().parse().ok());
            }
        }

        #[test]
        fn floats_become_their_shortest_decimal(wild in any::<f64>(), digits in any::<i64>(), shift in 0..64, scale in 0..9) {
            for value in [wild, (digits >> shift) as f64 / 10f64.powi(scale)] {
                let text = |text: String| exact::encode(&text.parse().unwrap_or_default());
                agree(from_f64(value), text(format!("{value:e}")));
                agree(from_f32(value as f32), text(format!("{:e}", value as f32)));
            }
        }

        #[test]
        fn eighteen_digits_need_no_fallback(a in -(10i64.pow(18))..10i64.pow(18), b in 1..10i64.pow(18), scales in (0..19, 0..19)) {
            let (a, b) = (Scaled::new(a, scales.0), Scaled::new(b, scales.1));
            for operator in [add, subtract, multiply, divide, divide_whole, remainder, modulus] {
                prop_assert!(operator(a, b).is_some());
            }
            prop_assert!(to_i64(a).is_some() && to_precision(a, 38, 2).is_some());
        }
    }

    #[test]
    fn special_floats_have_no_decimal() {
        for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            assert!(from_f64(value).is_none() && from_f32(value as f32).is_none());
        }
    }
}
