//! Decimals of up to 38 digits as scaled integers, converted from and to canonical bytes without allocating.

use super::{NEGATIVE_END, SIGN_NEGATIVE, SIGN_POSITIVE, SIGN_ZERO, ZERO};

/// Larger exponents are left to arbitrary precision, so arithmetic on scaled integers never reaches the format's limit.
const EXPONENT_MAX: u32 = 256;
/// Digits that always fit 128 bits.
const DIGITS_MAX: usize = 38;
/// The sign byte and the exponent.
const HEAD: usize = 5;
const BYTE_ONES: u64 = 0x0101_0101_0101_0101;

const POWERS: [i128; DIGITS_MAX + 1] = {
    let mut powers = [1; DIGITS_MAX + 1];
    let mut n = 1;
    while n <= DIGITS_MAX {
        powers[n] = powers[n - 1] * 10;
        n += 1;
    }
    powers
};

/// `10^n`, for `n` from 0 to 38.
#[inline]
pub fn power_of_ten(n: i32) -> Option<i128> {
    POWERS.get(n as usize).copied()
}

/// The number `unscaled / 10^scale`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Scaled {
    /// The digits.
    pub unscaled: i128,
    /// How many of them follow the point. A negative scale appends zeros.
    pub scale: i32,
}

impl Scaled {
    /// The scale must be far from [`super::MAX_EXPONENT`], which [`Scaled::write`] does not check.
    #[inline]
    pub fn new(unscaled: impl Into<i128>, scale: i32) -> Self {
        Self { unscaled: unscaled.into(), scale }
    }

    /// `None` if the bytes are not canonical, or the number has over 38 digits or a very large exponent.
    #[inline(always)]
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let &[sign, a, b, c, d, _, ..] = bytes else { return (bytes == ZERO).then_some(Self::default()) };
        let negative = sign == SIGN_NEGATIVE;
        let flip = u64::from(negative).wrapping_neg();
        let exponent = (u32::from_be_bytes([a, b, c, d]) ^ flip as u32 ^ (1 << 31)) as i32;
        let end = bytes.len() - usize::from(negative);
        let is_framed = (sign == SIGN_POSITIVE) | (negative & (bytes[bytes.len() - 1] == NEGATIVE_END));
        if !is_framed || exponent.unsigned_abs() > EXPONENT_MAX {
            return None;
        }
        let pairs = end - HEAD;
        let magnitude = match pairs {
            1..=8 => read_word(&bytes[..end], flip)?.into(),
            _ => read_pairs(&bytes[HEAD..end], flip as u8)?,
        };
        Some(Self { unscaled: if negative { -magnitude } else { magnitude }, scale: 2 * pairs as i32 - exponent })
    }

    /// Appends the canonical bytes.
    #[inline(always)]
    pub fn write(self, out: &mut Vec<u8>) {
        let (negative, magnitude) = (self.unscaled < 0, self.unscaled.unsigned_abs());
        if magnitude == 0 {
            return out.push(SIGN_ZERO);
        }
        if magnitude >= POWERS[16] as u128 {
            return self.write_long(out);
        }
        let magnitude = magnitude as u64;
        // 1233 / 4096 is about log10(2).
        let estimate = ((64 - magnitude.leading_zeros()) as usize * 1233) >> 12;
        let digits = estimate + usize::from(magnitude >= POWERS[estimate] as u64);
        let pairs = digit_pairs(magnitude * POWERS[16 - digits] as u64);
        let unused = pairs.trailing_zeros() & !7;
        let exponent = (digits as i32 - self.scale) as u32 ^ (1 << 31);
        let body = u128::from(exponent) << 88 | u128::from(pairs + (BYTE_ONES << unused)) << 24;
        // Inverting also turns the zero byte after the digits into the end mark.
        let inverted = u128::from(SIGN_POSITIVE ^ SIGN_NEGATIVE) << 120 | u128::MAX >> 8;
        let word = (u128::from(SIGN_POSITIVE) << 120 | body) ^ if negative { inverted } else { 0 };
        let end = out.len() + HEAD + 8 - unused as usize / 8 + usize::from(negative);
        out.extend_from_slice(&word.to_be_bytes());
        out.truncate(end);
    }

    fn write_long(self, out: &mut Vec<u8>) {
        let (magnitude, word) = (self.unscaled.unsigned_abs(), POWERS[16] as u128);
        let digits = magnitude.ilog10() as usize + 1;
        // With an odd number of digits, a zero is appended to align the pairs.
        let factor = if digits % 2 == 1 { 10 } else { 1 };
        let low = magnitude % word * factor;
        let high = magnitude / word * factor + low / word;
        let words = [high / word, high % word, low % word].map(|word| digit_pairs(word as u64).to_be_bytes());
        let pairs = &words.as_flattened()[24 - digits.div_ceil(2)..];
        let pairs = &pairs[..pairs.iter().rposition(|pair| *pair != 0).map_or(0, |last| last + 1)];
        let (sign, flip) = if self.unscaled < 0 { (SIGN_NEGATIVE, 0xff) } else { (SIGN_POSITIVE, 0) };
        out.push(sign);
        out.extend(((digits as i32 - self.scale) as u32 ^ (1 << 31)).to_be_bytes().map(|byte| byte ^ flip));
        out.extend(pairs.iter().map(|pair| (pair + 1) ^ flip));
        if self.unscaled < 0 {
            out.push(NEGATIVE_END);
        }
    }

    /// The canonical bytes.
    pub fn to_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(16);
        self.write(&mut bytes);
        bytes
    }

    /// Parses `-12.50` or `1e3`. `None` for more digits than fit and for unusual spellings, which may still be numbers.
    pub fn parse(text: &str) -> Option<Self> {
        let (text, exponent) = match text.split_once('e') {
            Some((text, exponent)) => (text, exponent.parse::<i8>().ok()?),
            None => (text, 0),
        };
        let (negative, text) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        if whole.is_empty() || whole.len() + fraction.len() > DIGITS_MAX {
            return None;
        }
        let append = |number: i128, digit: u8| digit.is_ascii_digit().then(|| number * 10 + i128::from(digit - b'0'));
        let magnitude = whole.bytes().chain(fraction.bytes()).try_fold(0, append)?;
        Some(Self::new(if negative { -magnitude } else { magnitude }, fraction.len() as i32 - i32::from(exponent)))
    }

    /// The number times `10^scale`, if that is an integer of 128 bits.
    #[inline]
    pub fn at_scale(self, scale: i32) -> Option<i128> {
        if scale < self.scale {
            let divisor = power_of_ten(self.scale - scale)?;
            return (self.unscaled % divisor == 0).then(|| self.unscaled / divisor);
        }
        let factor = power_of_ten(scale - self.scale)?;
        match (i64::try_from(self.unscaled), i64::try_from(factor)) {
            (Ok(unscaled), Ok(factor)) => Some(i128::from(unscaled) * i128::from(factor)),
            _ => self.unscaled.checked_mul(factor),
        }
    }
}

/// The digits of a number with one to eight pairs, which end `bytes`. No branch depends on how many there are.
#[inline(always)]
fn read_word(bytes: &[u8], flip: u64) -> Option<u64> {
    let four = |at: usize| bytes[at..].first_chunk().map(|four| u64::from(u32::from_be_bytes(*four)));
    let bits = 8 * (bytes.len() - HEAD);
    let mask = u64::MAX >> (64 - bits);
    let word = (four(bytes.len().saturating_sub(8))? << 32 | four(bytes.len() - 4)?) ^ flip;
    let pairs = (word & mask).wrapping_sub(BYTE_ONES & mask);
    // Adding 28 sets the top bit of a byte above 99.
    let out_of_range = (pairs | pairs.wrapping_add(28 * BYTE_ONES)) & (0x80 * BYTE_ONES);
    if out_of_range != 0 || pairs >> (bits - 8) < 10 || pairs as u8 == 0 {
        return None;
    }
    let fours = (pairs >> 8 & 0x00ff_00ff_00ff_00ff) * 100 + (pairs & 0x00ff_00ff_00ff_00ff);
    let eights = (fours >> 16 & 0x0000_ffff_0000_ffff) * 10_000 + (fours & 0x0000_ffff_0000_ffff);
    Some((eights >> 32) * 100_000_000 + (eights & 0xffff_ffff))
}

fn read_pairs(bytes: &[u8], flip: u8) -> Option<i128> {
    let pair = |byte: &u8| Some((byte ^ flip).wrapping_sub(1)).filter(|pair| *pair < 100);
    if bytes.len() > DIGITS_MAX / 2 || pair(bytes.first()?)? < 10 || pair(bytes.last()?)? == 0 {
        return None;
    }
    bytes.iter().try_fold(0, |number, byte| Some(number * 100 + i128::from(pair(byte)?)))
}

/// The base-100 digits of a number below 10^16, one in each byte.
#[inline(always)]
fn digit_pairs(number: u64) -> u64 {
    let half = |eight: u64| {
        // Two 32-bit lanes are divided by 100 at once: 10486 / 2^20 is close enough below 10,000.
        let fours = ((eight / 10_000) << 32) | (eight % 10_000);
        let high = ((fours * 10_486) >> 20) & 0x7f_0000_007f;
        let pairs = (high << 8) | (fours - high * 100);
        (pairs >> 16 | pairs) & 0xffff_ffff
    };
    half(number / 100_000_000) << 32 | half(number % 100_000_000)
}

/// Decimals as 64-bit integers with one scale.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScaledInts {
    /// Each number times `10^scale`.
    pub values: Vec<i64>,
    /// The least scale at which all of them are integers.
    pub scale: u8,
}

impl ScaledInts {
    /// Converts canonical bytes. `None` if a number does not fit 64 bits at the common scale.
    pub fn read<'a>(numbers: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let mut ints = Self { values: Vec::with_capacity(numbers.size_hint().0), scale: 0 };
        for bytes in numbers {
            let mut number = Scaled::read(bytes)?;
            // The last pair may end with a zero.
            match i64::try_from(number.unscaled) {
                Ok(small) if small % 10 == 0 => number = Scaled::new(small / 10, number.scale - 1),
                Err(_) if number.unscaled % 10 == 0 => number = Scaled::new(number.unscaled / 10, number.scale - 1),
                _ => {}
            }
            if number.scale > i32::from(ints.scale) {
                let factor = i64::try_from(power_of_ten(number.scale - i32::from(ints.scale))?).ok()?;
                for value in &mut ints.values {
                    *value = value.checked_mul(factor)?;
                }
                ints.scale = u8::try_from(number.scale).ok()?;
            }
            ints.values.push(i64::try_from(number.at_scale(ints.scale.into())?).ok()?);
        }
        Some(ints)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decimal::{decode, encode};
    use bigdecimal::BigDecimal;
    use proptest::prelude::*;

    fn model(number: Scaled) -> BigDecimal {
        BigDecimal::new(number.unscaled.into(), number.scale.into())
    }

    fn numbers() -> impl Strategy<Value = Scaled> {
        let digits = prop_oneof![
            4 => (any::<i128>(), 0..128u32).prop_map(|(bits, shift)| bits >> shift),
            2 => (0..=DIGITS_MAX, -2..3i128, any::<bool>())
                .prop_map(|(n, near, negative)| (POWERS[n] + near) * if negative { -1 } else { 1 }),
            2 => (-9999..9999i128, 0..34usize).prop_map(|(head, zeros)| head * POWERS[zeros]),
            1 => prop::sample::select(vec![i128::MIN, i128::MAX, i64::MIN.into(), i64::MAX.into()]),
        ];
        (digits, -45..45).prop_map(|(digits, scale)| Scaled::new(digits, scale))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]

        #[test]
        fn bytes_equal_those_of_arbitrary_precision(number in numbers()) {
            let exact = model(number);
            let bytes = encode(&exact).unwrap();
            prop_assert_eq!(&number.to_bytes(), &bytes);
            let fits = exact.normalized().digits() <= DIGITS_MAX as u64;
            prop_assert_eq!(Scaled::read(&bytes).map(model), fits.then_some(exact));
        }

        #[test]
        fn damaged_bytes_are_not_read(number in numbers(), at in 0..32usize, byte in any::<u8>(), cut in 0..3usize) {
            let mut bytes = number.to_bytes();
            let at = at % bytes.len();
            bytes[at] = byte;
            bytes.truncate(bytes.len().saturating_sub(cut / 2));
            if let Some(read) = Scaled::read(&bytes) {
                prop_assert_eq!(decode(&bytes).ok(), Some(model(read)));
            }
        }

        #[test]
        fn text_is_parsed_alike(text in "[-+]?[0-9_]{0,22}\\.?[0-9]{0,22}(e[-+]?[0-9]{0,3})?") {
            if let Some(parsed) = Scaled::parse(&text) {
                prop_assert_eq!(text.parse::<BigDecimal>().ok(), Some(model(parsed)));
            }
        }

        #[test]
        fn a_common_scale_is_found_if_there_is_one(all in prop::collection::vec((any::<i64>(), 0..64, -2..9), 0..5)) {
            let all: Vec<_> = all.iter().map(|(bits, shift, scale)| Scaled::new(bits >> shift, *scale)).collect();
            let bytes: Vec<_> = all.iter().map(|number| number.to_bytes()).collect();
            let scale = all.iter().map(|number| model(*number).normalized().fractional_digit_count()).fold(0, i64::max);
            let at_scale = |number: &Scaled| model(*number).with_scale(scale).into_bigint_and_scale().0.try_into().ok();
            let values: Option<Vec<i64>> = all.iter().map(at_scale).collect();
            let expected = values.map(|values| ScaledInts { values, scale: scale as u8 });
            prop_assert_eq!(ScaledInts::read(bytes.iter().map(Vec::as_slice)), expected);
        }
    }
}
