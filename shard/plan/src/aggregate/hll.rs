//! DISTINCTCOUNTHLL and DISTINCTCOUNTRAWHLL: an estimate in a few hundred bytes, bit for bit Pinot's.
//!
//! State: one column `hll`, Binary, NULL for a group without values: the serial form of the clearspring HyperLogLog that
//! Pinot stores in BYTES columns and answers raw queries with. All numbers are 32 bits big-endian:
//!
//! ```text
//!   log2m | bytes that follow | words: 6 registers of 5 bits each, register 6w + j in bits 5j .. 5j + 5 of word w
//! ```
//!
//! Values are hashed as clearspring does (MurmurHash2 with its signed bytes), so that sketches of Pinot's segments merge
//! with ours. A BYTES argument holds such sketches, which are merged.
//!
//! A stored HyperLogLog++ has another hash function, so a state made of stored sketches records their kinds. It has the
//! HyperLogLog++ form, with the kinds in place of `sp`, which earlier releases ignore and write as 0. A mix fails only in a
//! result, because a star-tree also merges rows that no query combines.

use super::rows::{column, field, integer_param, try_each_row};
use crate::error::{Error, Result};
use crate::function::{Accumulator, Aggregate, AggregateSignature, StateKind};
use crate::group::{ByteColumn, bit_keys};
use crate::limits;
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::{Array, ArrayRef, BinaryArray, BooleanArray, Int64Array, StringArray};
use arrow_schema::DataType as ArrowType;
use segfmt::DataType;
use std::any::Any;
use std::fmt::Write;
use std::sync::Arc;

/// Pinot's default.
const DEFAULT_LOG2M: u32 = 8;
const PLUS_LOG2M: u32 = 14;
/// A sketch of this many registers is 700 KB; more helps nobody and costs memory in every group.
const MAX_LOG2M: u32 = 20;
const REGISTERS_PER_WORD: usize = 6;
const REGISTER_BITS: usize = 5;

/// How a serialized HyperLogLog++ starts. Then come p, sp, 0 for the dense form, a varint length and the same words.
pub(super) const PLUS_VERSION: [u8; 4] = (-2i32).to_be_bytes();
pub(super) const SP_OFFSET: usize = 5;

pub(super) const KIND_HLL: u8 = 1;
pub(super) const KIND_PLUS: u8 = 2;

const MURMUR_M: u32 = 0x5bd1_e995;

fn murmur_finish(mut h: u32) -> u32 {
    h ^= h >> 13;
    h = h.wrapping_mul(MURMUR_M);
    h ^ (h >> 15)
}

/// clearspring's `MurmurHash.hashLong`.
pub(super) fn murmur_long(value: i64) -> u32 {
    let mut k = (value as u32).wrapping_mul(MURMUR_M);
    k ^= k >> 24;
    let mut h = k.wrapping_mul(MURMUR_M);
    k = ((value >> 32) as u32).wrapping_mul(MURMUR_M);
    k ^= k >> 24;
    h = h.wrapping_mul(MURMUR_M);
    h ^= k.wrapping_mul(MURMUR_M);
    murmur_finish(h)
}

/// clearspring's `MurmurHash.hash(byte[])`: MurmurHash2 with seed -1 whose tail bytes are signed.
pub(super) fn murmur_bytes(bytes: &[u8]) -> u32 {
    let mut h = u32::MAX ^ bytes.len() as u32;
    let mut words = bytes.chunks_exact(4);
    for word in &mut words {
        let mut k = u32::from_le_bytes([word[0], word[1], word[2], word[3]]).wrapping_mul(MURMUR_M);
        k ^= k >> 24;
        h = h.wrapping_mul(MURMUR_M) ^ k.wrapping_mul(MURMUR_M);
    }
    // Java reads the tail as data[length - 3] << 16, data[length - 2] << 8, data[length - 1].
    let tail = words.remainder();
    if !tail.is_empty() {
        let signed = |byte: u8| i32::from(byte as i8) as u32;
        for (back, byte) in tail.iter().rev().enumerate() {
            h ^= signed(*byte) << (8 * back);
        }
        h = h.wrapping_mul(MURMUR_M);
    }
    murmur_finish(h)
}

/// What [`HyperLogLog::offer`] raises a register to. The exponent of a float counts the zeros, which vectorizes.
#[inline]
fn rank(hash: u32, log2m: u32) -> u8 {
    let half = ((hash << log2m) | ((1 << (log2m - 1)) + 1)) >> 1;
    // Without the bit after the first one, the conversion cannot round up to the next power of two.
    (158 - (((half & !(half >> 1)) as i32 as f32).to_bits() >> 23)) as u8
}

/// One sketch: a register a byte.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HyperLogLog {
    log2m: u32,
    /// A bit for each kind of stored sketch that is known to be in this one.
    kinds: u8,
    pub(super) registers: Box<[u8]>,
}

impl HyperLogLog {
    pub(super) fn new(log2m: u32) -> HyperLogLog {
        HyperLogLog { log2m, kinds: 0, registers: vec![0; 1 << log2m].into() }
    }

    #[inline(always)]
    pub(super) fn offer(&mut self, hash: u32) {
        let register = &mut self.registers[(hash >> (32 - self.log2m)) as usize];
        let rest = (hash << self.log2m) | ((1 << (self.log2m - 1)) + 1);
        // Counting zeros is slow without LZCNT, and few values raise a register.
        if u64::from(rest) << *register >> 32 == 0 {
            *register = rest.leading_zeros() as u8 + 1;
        }
    }

    pub(super) fn merge(&mut self, other: &HyperLogLog) -> Result<()> {
        if self.log2m != other.log2m {
            return Err(Error::evaluation(format!(
                "HyperLogLog sketches of log2m {} and {} do not merge",
                self.log2m, other.log2m
            )));
        }
        if self.kinds != other.kinds {
            self.kinds = self.kinds_unless_empty() | other.kinds_unless_empty();
        }
        for (mine, theirs) in self.registers.iter_mut().zip(&other.registers) {
            *mine = (*mine).max(*theirs);
        }
        Ok(())
    }

    fn kinds_unless_empty(&self) -> u8 {
        if self.kinds != 0 && self.registers.iter().any(|register| *register != 0) { self.kinds } else { 0 }
    }

    /// Must be called before the sketch goes into a result.
    pub(super) fn check_kinds(&self) -> Result<()> {
        if self.kinds == KIND_HLL | KIND_PLUS {
            return Err(Error::evaluation(
                "HyperLogLog and HyperLogLog++ sketches do not merge, because they hash values differently; \
                 select rows of one kind, or build all sketches with one function",
            ));
        }
        Ok(())
    }

    /// clearspring's estimate: linear counting below 2.5 m.
    pub fn cardinality(&self) -> i64 {
        let m = self.registers.len() as f64;
        let alpha_mm = match self.log2m {
            4 => 0.673,
            5 => 0.697,
            6 => 0.709,
            _ => 0.7213 / (1.0 + 1.079 / m),
        } * m
            * m;
        let sum: f64 = self.registers.iter().map(|r| f64::from_bits((1023 - u64::from(*r)) << 52)).sum();
        let zeros = self.registers.iter().filter(|r| **r == 0).count() as f64;
        let estimate = alpha_mm * (1.0 / sum);
        // Linear counting without an empty register is infinite, and clearspring then returns Long.MAX_VALUE.
        let estimate = if estimate <= 2.5 * m && zeros > 0.0 { m * (m / zeros).ln() } else { estimate };
        // Java's Math.round: half up.
        (estimate + 0.5).floor() as i64
    }

    /// The serial form.
    pub fn to_bytes(&self) -> Vec<u8> {
        let words = word_count(self.registers.len());
        let mut out = Vec::with_capacity(8 + words * 4);
        out.extend_from_slice(&self.log2m.to_be_bytes());
        out.extend_from_slice(&(words as u32 * 4).to_be_bytes());
        for registers in self.registers.chunks(REGISTERS_PER_WORD) {
            let word = registers.iter().enumerate().fold(0u32, |w, (j, r)| w | u32::from(*r) << (REGISTER_BITS * j));
            out.extend_from_slice(&word.to_be_bytes());
        }
        out.resize(8 + words * 4, 0);
        out
    }

    pub(super) fn to_plus_bytes(&self, sp: u8) -> Vec<u8> {
        let (plain, mut out) = (self.to_bytes(), PLUS_VERSION.to_vec());
        out.extend([self.log2m as u8, sp, 0]);
        prost::encoding::encode_varint(plain.len() as u64 - 8, &mut out);
        out.extend_from_slice(&plain[8..]);
        out
    }

    /// Stored sketches keep their form. Others have the function's, which is HyperLogLog++ if there is an `sp`.
    pub(super) fn to_result(&self, sp: Option<u8>) -> Vec<u8> {
        match (self.kinds, sp) {
            (KIND_HLL, _) | (0, None) => self.to_bytes(),
            _ => self.to_plus_bytes(sp.unwrap_or(0)),
        }
    }

    pub(super) fn to_state(&self, is_plus: bool) -> Vec<u8> {
        if is_plus || self.kinds != 0 { self.to_plus_bytes(self.kinds) } else { self.to_bytes() }
    }

    pub(super) fn from_state(bytes: &[u8]) -> Result<HyperLogLog> {
        let sketch = HyperLogLog::from_bytes(bytes)?;
        Ok(HyperLogLog { kinds: if bytes.starts_with(&PLUS_VERSION) { bytes[SP_OFFSET] } else { 0 }, ..sketch })
    }

    pub(super) fn from_stored(bytes: &[u8]) -> Result<HyperLogLog> {
        let kinds = if bytes.starts_with(&PLUS_VERSION) { KIND_PLUS } else { KIND_HLL };
        Ok(HyperLogLog { kinds, ..HyperLogLog::from_bytes(bytes)? })
    }

    /// Reads the serial form, or that of a dense HyperLogLog++.
    pub fn from_bytes(bytes: &[u8]) -> Result<HyperLogLog> {
        let bad = |what: &str| Error::evaluation(format!("bytes are not a HyperLogLog: {what}"));
        let (head, mut words) = bytes.split_first_chunk::<8>().ok_or_else(|| bad("shorter than its head"))?;
        let mut log2m = u32::from_be_bytes([head[0], head[1], head[2], head[3]]);
        let mut size = u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize;
        if head.starts_with(&PLUS_VERSION) {
            if head[6] != 0 {
                return Err(bad("the sparse form of HyperLogLog++ is not supported; build it with sp = 0"));
            }
            (log2m, words) = (head[4].into(), &bytes[7..]);
            size = prost::decode_length_delimiter(&mut words).map_err(|_| bad("its length is damaged"))?;
        }
        if !(1..=MAX_LOG2M).contains(&log2m) {
            return Err(bad(&format!("log2m {log2m} is not from 1 to {MAX_LOG2M}")));
        }
        let mut sketch = HyperLogLog::new(log2m);
        if size != words.len() || size != word_count(sketch.registers.len()) * 4 {
            return Err(bad(&format!("{} bytes of registers for log2m {log2m}", words.len())));
        }
        for (registers, word) in sketch.registers.chunks_mut(REGISTERS_PER_WORD).zip(words.chunks_exact(4)) {
            let word = u32::from_be_bytes([word[0], word[1], word[2], word[3]]);
            for (j, register) in registers.iter_mut().enumerate() {
                *register = (word >> (REGISTER_BITS * j)) as u8 & 0x1f;
            }
        }
        Ok(sketch)
    }
}

/// Words of a register set, as clearspring sizes it.
fn word_count(registers: usize) -> usize {
    match registers / REGISTERS_PER_WORD {
        0 => 1,
        words if words % 32 == 0 => words,
        words => words + 1,
    }
}

/// `distinctCountHLL(x, log2m)`, `distinctCountRawHLL(x, log2m)`, `distinctCountHLLPlus(x, p, sp)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DistinctHll {
    Count,
    /// By a larger sketch. Pinot's HLL++ is another one, so that its estimates differ from these; `sp` is the precision of its
    /// sparse form, which there is none of here.
    Plus,
    /// The sketch itself, in hexadecimal.
    Raw,
}

impl Aggregate for DistinctHll {
    fn name(&self) -> &'static str {
        match self {
            DistinctHll::Count => "distinctcounthll",
            DistinctHll::Plus => "distinctcounthllplus",
            DistinctHll::Raw => "distinctcountrawhll",
        }
    }

    fn aliases(&self) -> &'static [&'static str] {
        match self {
            DistinctHll::Count => &["distinctcounthllmv"],
            DistinctHll::Plus => &["distinctcounthllplusmv"],
            DistinctHll::Raw => &["distinctcountrawhllmv"],
        }
    }

    fn state_kind(&self, params: &[Scalar]) -> Result<StateKind> {
        let parameters = vec![i64::from(self.log2m(params)?)];
        Ok(StateKind { family: "distinctcounthll", parameters })
    }

    fn resolve(&self, args: &[Type], params: &[Scalar]) -> Result<AggregateSignature> {
        self.log2m(params)?;
        let result = if *self == DistinctHll::Raw { Type::STRING } else { Type::LONG };
        Ok(AggregateSignature {
            args: args.to_vec(),
            result,
            result_sse: result,
            state: vec![field("hll", ArrowType::Binary)],
        })
    }

    fn accumulator(&self, args: &[Type], params: &[Scalar], _result: Type) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(HyperLogLogs {
            sketches: Vec::new(),
            log2m: self.log2m(params)?,
            arg: args[0].data,
            raw: *self == DistinctHll::Raw,
            held: 0,
        }))
    }
}

impl DistinctHll {
    fn log2m(self, params: &[Scalar]) -> Result<u32> {
        match (self, params) {
            (DistinctHll::Plus, []) => Ok(PLUS_LOG2M),
            (_, []) => Ok(DEFAULT_LOG2M),
            (_, [log2m]) | (DistinctHll::Plus, [log2m, _]) => {
                Ok(integer_param(self.name(), log2m, 1..=i64::from(MAX_LOG2M))? as u32)
            }
            (DistinctHll::Plus, _) => Err(Error::Signature(format!("{} takes p and sp as parameters", self.name()))),
            _ => Err(Error::Signature(format!("{} takes log2m as its only parameter", self.name()))),
        }
    }
}

/// Sketches of many groups, made at the first value.
#[derive(Debug)]
pub struct HyperLogLogs {
    sketches: Vec<Option<HyperLogLog>>,
    log2m: u32,
    arg: DataType,
    raw: bool,
    held: usize,
}

impl HyperLogLogs {
    #[inline(always)]
    fn offer(&mut self, group: usize, hash: u32) -> Result<()> {
        let Some(sketch) = &mut self.sketches[group] else { return self.offer_first(group, hash) };
        sketch.offer(hash);
        Ok(())
    }

    #[cold]
    fn offer_first(&mut self, group: usize, hash: u32) -> Result<()> {
        limits::reserve(1 << self.log2m)?;
        self.held += 1 << self.log2m;
        self.sketches[group].insert(HyperLogLog::new(self.log2m)).offer(hash);
        Ok(())
    }

    fn merge_bytes(&mut self, group: usize, bytes: &[u8], read: impl Fn(&[u8]) -> Result<HyperLogLog>) -> Result<()> {
        limits::reserve(bytes.len() * 2)?;
        let sketch = read(bytes)?;
        match &mut self.sketches[group] {
            Some(mine) => mine.merge(&sketch),
            none => {
                self.held += sketch.registers.len();
                *none = Some(sketch);
                Ok(())
            }
        }
    }
}

impl Accumulator for HyperLogLogs {
    fn resize(&mut self, groups: usize) {
        self.sketches.resize(groups, None);
    }

    fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        let args = args.get(..1).ok_or_else(|| Error::Plan("a sketch without an argument".into()))?;
        if let Some(bytes) = ByteColumn::new(&args[0]) {
            let arg = self.arg;
            if arg == DataType::String {
                return try_each_row(groups, filter, args, |row, group| self.offer(group, murmur_bytes(bytes.get(row))));
            }
            return try_each_row(groups, filter, args, |row, group| {
                let value = bytes.get(row);
                match arg {
                    // The default value of a BYTES column.
                    DataType::Bytes if value.is_empty() => {}
                    DataType::Bytes => return self.merge_bytes(group, value, HyperLogLog::from_stored),
                    DataType::BigDecimal => {
                        let text =
                            segfmt::decimal::to_plain_string(value).map_err(|e| Error::evaluation(e.to_string()))?;
                        self.offer(group, murmur_bytes(text.as_bytes()))?;
                    }
                    _ => self.offer(group, murmur_bytes(value))?,
                }
                Ok(())
            });
        }
        let mut keys = Vec::new();
        bit_keys(&args[0], &mut keys)?;
        // Java hashes a float's 32 bits as an int, which widens with its sign.
        let narrow = matches!(args[0].data_type(), ArrowType::Float32);
        let hash = |key: &u64| murmur_long(if narrow { i64::from(*key as i32) } else { *key as i64 });
        let hashes: Vec<u32> = keys.iter().map(hash).collect();
        // A large sketch has many rows that raise a register, so a branch for that would often be mispredicted.
        let log2m = self.log2m;
        let ranks: Vec<u8> = hashes.iter().map(|hash| rank(*hash, log2m)).collect();
        try_each_row(groups, filter, args, |row, group| {
            let Some(sketch) = self.sketches[group].as_mut().filter(|sketch| sketch.log2m == log2m) else {
                return self.offer(group, hashes[row]);
            };
            let register = &mut sketch.registers[(hashes[row] >> (32 - log2m)) as usize];
            *register = ranks[row].max(*register);
            Ok(())
        })
    }

    fn merge(&mut self, state: &[ArrayRef], groups: &[u32]) -> Result<()> {
        let sketches = column::<BinaryArray>(state, 0)?;
        try_each_row(groups, None, &state[..1], |row, group| {
            self.merge_bytes(group, sketches.value(row), HyperLogLog::from_state)
        })
    }

    fn state(&mut self) -> Result<Vec<ArrayRef>> {
        Ok(vec![bytes_of(self.sketches.iter().map(Option::as_ref))?])
    }

    fn state_of(&mut self, groups: &[u32]) -> Result<Option<Vec<ArrayRef>>> {
        Ok(Some(vec![bytes_of(groups.iter().map(|g| self.sketches[*g as usize].as_ref()))?]))
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        self.sketches.iter().flatten().try_for_each(HyperLogLog::check_kinds)?;
        if !self.raw {
            let counts = self
                .sketches
                .iter()
                .map(|s| s.as_ref().map_or(Ok(0), |s| limits::tick(s.registers.len()).map(|()| s.cardinality())));
            return Ok(Arc::new(Int64Array::from(counts.collect::<Result<Vec<_>>>()?)));
        }
        limits::reserve_column(((self.sketches.len() << self.log2m).max(self.held)) / 2 * 3)?;
        let empty = HyperLogLog::new(self.log2m);
        let hex = self.sketches.iter().map(|s| {
            s.as_ref().unwrap_or(&empty).to_result(None).iter().fold(String::new(), |mut hex, byte| {
                let _infallible = write!(hex, "{byte:02x}");
                hex
            })
        });
        Ok(Arc::new(StringArray::from_iter_values(hex)))
    }

    fn size(&self) -> usize {
        self.sketches.capacity() * size_of::<Option<HyperLogLog>>() + self.held
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

/// Sketches as a column of their bytes.
fn bytes_of<'s>(sketches: impl Iterator<Item = Option<&'s HyperLogLog>> + Clone) -> Result<ArrayRef> {
    const HEADER_MAX: usize = 10;
    let total: usize = sketches.clone().flatten().map(|s| HEADER_MAX + word_count(s.registers.len()) * 4).sum();
    if i32::try_from(total).is_err() {
        return Err(Error::Memory(format!("{total} bytes of HyperLogLog sketches in one column")));
    }
    limits::reserve(total)?;
    Ok(Arc::new(sketches.map(|s| s.map(|s| s.to_state(false))).collect::<BinaryArray>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rank_is_what_an_offer_stores() {
        for log2m in [1, 8, 14] {
            for hash in (0..32).flat_map(|shift| [u32::MAX >> shift, 1 << shift, (1 << shift) - 1]) {
                let mut sketch = HyperLogLog::new(log2m);
                sketch.offer(hash);
                assert_eq!(sketch.registers[(hash >> (32 - log2m)) as usize], rank(hash, log2m), "{hash:x}");
            }
        }
    }
}
