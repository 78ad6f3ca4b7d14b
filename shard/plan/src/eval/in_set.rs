//! The list of an IN predicate, prepared for membership tests.

use crate::error::{Error, Result};
use crate::scalar::Scalar;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef, BooleanArray};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use arrow_schema::DataType as ArrowType;
use segfmt::value::{normalize_f32, normalize_f64};
use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hasher};

/// Numbers whose span is below this are a bitmap.
const BITMAP_SPAN: i128 = 1 << 16;
/// The same for a list that would otherwise be hashed.
const LONG_LIST_BITMAP_SPAN: i128 = 1 << 21;
/// So are those with at most this many bits for each, which is no larger than the list itself.
const BITMAP_BITS_PER_NUMBER: i128 = 256;
/// Up to so many numbers, a binary search beats a hash set.
const SORTED_MAX: usize = 16;
/// The filter of a hash set lets at most one in 32 other values through.
const FILTER_BYTES_PER_NUMBER: usize = 4;
const FILTER_BYTES_MIN: usize = 1024;

/// One multiplication: enough for integer keys that are not chosen by an adversary of this process; a query's author
/// who makes them collide slows only that query.
#[derive(Debug, Default, Clone, Copy)]
struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for b in bytes {
            self.write_i64(i64::from(*b));
        }
    }
    fn write_i64(&mut self, v: i64) {
        let mixed = (self.0 ^ v as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = mixed ^ (mixed >> 32);
    }
}

type NumberSet = HashSet<i64, BuildHasherDefault<NumberHasher>>;

#[derive(Debug, Clone)]
enum Members {
    Bitmap { base: i64, bits: BooleanBuffer },
    Sorted(Vec<i64>),
    /// With a bitmap of the members' hashes, which rules most other values out without a branch.
    Hashed { set: NumberSet, filter: Vec<u8> },
    Bytes(HashSet<Box<[u8]>>),
}

/// The members of an IN list. Floats are members by their normalised bits, so NaN is in a list that holds NaN.
#[derive(Debug, Clone)]
pub struct InSet {
    members: Members,
    /// No match and a NULL member give NULL.
    has_null: bool,
    /// The least and the greatest number.
    ends: Option<(i64, i64)>,
}

impl InSet {
    /// # Errors
    /// When `list` is not a list value.
    pub fn new(list: &Scalar) -> Result<InSet> {
        let values = match list {
            Scalar::List(_, values) => values.as_ref(),
            Scalar::Null(_) => &[],
            other => return Err(Error::Plan(format!("an IN list is a {}, it must be a list", other.ty()))),
        };
        let mut has_null = list.is_null();
        let mut numbers: Vec<i64> = Vec::new();
        let mut bytes: HashSet<Box<[u8]>> = HashSet::new();
        for value in values {
            match value {
                Scalar::Null(_) => has_null = true,
                Scalar::Int(v) => numbers.push(i64::from(*v)),
                Scalar::Long(v) | Scalar::Timestamp(v) => numbers.push(*v),
                Scalar::Boolean(v) => numbers.push(i64::from(*v)),
                Scalar::Float(v) => numbers.push(float_key(*v)),
                Scalar::Double(v) => numbers.push(double_key(*v)),
                Scalar::String(v) | Scalar::Json(v) => {
                    bytes.insert(v.as_bytes().into());
                }
                Scalar::Bytes(v) | Scalar::BigDecimal(v) => {
                    bytes.insert(v.as_ref().into());
                }
                Scalar::List(..) => return Err(Error::Plan("an IN list holds a list".to_owned())),
            }
        }
        let ends = numbers.iter().min().copied().zip(numbers.iter().max().copied());
        let members = if bytes.is_empty() { numbers_of(&numbers, ends) } else { Members::Bytes(bytes) };
        Ok(InSet { members, has_null, ends })
    }

    pub(super) fn of_ascending(numbers: &[i64]) -> InSet {
        let ends = numbers.first().copied().zip(numbers.last().copied());
        InSet { members: numbers_of(numbers, ends), has_null: false, ends }
    }

    pub fn has_null(&self) -> bool {
        self.has_null
    }

    /// False if no integer in `min..=max` is a member.
    pub fn may_intersect(&self, min: i64, max: i64) -> bool {
        match &self.members {
            Members::Sorted(values) => values.iter().any(|value| (min..=max).contains(value)),
            _ => self.ends.is_some_and(|(least, greatest)| least <= max && min <= greatest),
        }
    }

    /// The number of the first bit and the members as bits, if they are kept so. The last bit is clear.
    pub fn bitmap(&self) -> Option<(i64, &[u8])> {
        if let Members::Bitmap { base, bits } = &self.members { Some((*base, bits.values())) } else { None }
    }

    /// Sets bit `i` of `found` to whether `values[i]` is a member.
    pub fn test_integers(&self, values: &[i64], found: &mut [u64]) {
        fn each(values: &[i64], found: &mut [u64], is_member: impl Fn(i64) -> bool) {
            let fold = |values: &[i64]| values.iter().rev().fold(0, |word, value| word * 2 + u64::from(is_member(*value)));
            let (whole, rest) = values.as_chunks::<64>();
            for (word, values) in found.iter_mut().zip(whole) {
                let eights = values.as_chunks::<8>().0;
                *word = u64::from_le_bytes(std::array::from_fn(|at| fold(&eights[at]) as u8));
            }
            if let Some(last) = found.get_mut(whole.len()).filter(|_| !rest.is_empty()) {
                *last = fold(rest);
            }
        }
        match &self.members {
            Members::Bitmap { base, bits } => {
                // The last bit is clear, and stands for all values outside.
                let (bytes, outside) = (bits.values(), bits.len() as u64 - 1);
                each(values, found, |value| {
                    let at = (value.wrapping_sub(*base) as u64).min(outside) as usize;
                    bytes[at / 8] >> (at % 8) & 1 == 1
                });
            }
            Members::Sorted(members) => each(values, found, |value| members.iter().fold(false, |any, m| any | (*m == value))),
            Members::Hashed { set, filter } => {
                each(values, found, |value| {
                    let at = filter_bit(value, filter.len());
                    filter[at / 8] >> (at % 8) & 1 == 1
                });
                for (word, values) in found.iter_mut().zip(values.chunks(64)) {
                    let mut rest = *word;
                    while rest != 0 {
                        let at = rest.trailing_zeros();
                        *word ^= u64::from(!set.contains(&values[at as usize])) << at;
                        rest &= rest - 1;
                    }
                }
            }
            Members::Bytes(_) => found.fill(0),
        }
    }

    fn is_empty(&self) -> bool {
        !self.has_null && matches!(&self.members, Members::Sorted(values) if values.is_empty())
    }

    #[inline]
    pub fn has_number(&self, v: i64) -> bool {
        match &self.members {
            Members::Bitmap { base, bits } => {
                let at = i128::from(v) - i128::from(*base);
                (0..bits.len() as i128).contains(&at) && bits.value(at as usize)
            }
            Members::Sorted(values) => values.binary_search(&v).is_ok(),
            Members::Hashed { set, .. } => set.contains(&v),
            Members::Bytes(_) => false,
        }
    }

    #[inline]
    fn has_bytes(&self, v: &[u8]) -> bool {
        matches!(&self.members, Members::Bytes(set) if set.contains(v))
    }

    /// `array [NOT] IN self`.
    pub fn contains(&self, array: &ArrayRef, negated: bool) -> Result<BooleanArray> {
        let n = array.len();
        let found = match array.data_type() {
            ArrowType::Int32 => {
                let v = array.as_primitive::<Int32Type>().values();
                BooleanBuffer::collect_bool(n, |i| self.has_number(i64::from(v[i])))
            }
            ArrowType::Int64 => {
                let v = array.as_primitive::<Int64Type>().values();
                BooleanBuffer::collect_bool(n, |i| self.has_number(v[i]))
            }
            ArrowType::Timestamp(_, _) => {
                let v = array.as_primitive::<TimestampMillisecondType>().values();
                BooleanBuffer::collect_bool(n, |i| self.has_number(v[i]))
            }
            ArrowType::Float64 => {
                let v = array.as_primitive::<Float64Type>().values();
                BooleanBuffer::collect_bool(n, |i| self.has_number(double_key(v[i])))
            }
            ArrowType::Float32 => {
                let v = array.as_primitive::<Float32Type>().values();
                BooleanBuffer::collect_bool(n, |i| self.has_number(float_key(v[i])))
            }
            ArrowType::Boolean => {
                let v = array.as_boolean();
                BooleanBuffer::collect_bool(n, |i| self.has_number(i64::from(v.value(i))))
            }
            ArrowType::Utf8 => {
                let v = array.as_string::<i32>();
                BooleanBuffer::collect_bool(n, |i| self.has_bytes(v.value(i).as_bytes()))
            }
            ArrowType::Binary => {
                let v = array.as_binary::<i32>();
                BooleanBuffer::collect_bool(n, |i| self.has_bytes(v.value(i)))
            }
            ArrowType::LargeBinary => {
                let v = array.as_binary::<i64>();
                BooleanBuffer::collect_bool(n, |i| self.has_bytes(v.value(i)))
            }
            other => return Err(Error::Plan(format!("IN over Arrow {other}"))),
        };
        // NULL where the row is NULL, and where nothing matches but the list holds NULL. Nothing is in an empty list, whatever it is.
        let nulls = if self.is_empty() {
            None
        } else if self.has_null {
            NullBuffer::union(array.nulls(), Some(&NullBuffer::new(found.clone())))
        } else {
            array.nulls().cloned()
        };
        Ok(BooleanArray::new(if negated { !&found } else { found }, nulls))
    }
}

fn numbers_of(numbers: &[i64], ends: Option<(i64, i64)>) -> Members {
    let (base, high) = ends.unwrap_or_default();
    let span = i128::from(high) - i128::from(base) + 1;
    let span_max = if numbers.len() > SORTED_MAX { LONG_LIST_BITMAP_SPAN } else { BITMAP_SPAN };
    if numbers.len() > 2 && span <= span_max.max(numbers.len() as i128 * BITMAP_BITS_PER_NUMBER) {
        let len = (span as usize + 1).next_multiple_of(32);
        let mut bits = arrow_buffer::BooleanBufferBuilder::new(len);
        bits.resize(len);
        for &v in numbers {
            bits.set_bit((i128::from(v) - i128::from(base)) as usize, true);
        }
        Members::Bitmap { base, bits: bits.finish() }
    } else if numbers.len() <= SORTED_MAX {
        let mut numbers = numbers.to_vec();
        numbers.sort_unstable();
        Members::Sorted(numbers)
    } else {
        let mut filter = vec![0; (numbers.len() * FILTER_BYTES_PER_NUMBER).next_power_of_two().max(FILTER_BYTES_MIN)];
        for number in numbers {
            let at = filter_bit(*number, filter.len());
            filter[at / 8] |= 1 << (at % 8);
        }
        Members::Hashed { set: numbers.iter().copied().collect(), filter }
    }
}

/// `bytes` is a power of two.
#[inline]
fn filter_bit(value: i64, bytes: usize) -> usize {
    ((value as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (61 - bytes.trailing_zeros())) as usize
}

fn double_key(v: f64) -> i64 {
    normalize_f64(v).to_bits() as i64
}

fn float_key(v: f32) -> i64 {
    i64::from(normalize_f32(v).to_bits())
}
