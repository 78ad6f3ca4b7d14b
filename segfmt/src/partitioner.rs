//! Pinot's partition functions with their `functionConfig`.

use std::collections::BTreeMap;

use crate::data_type::DataType;
use crate::partition::{murmur2, murmur3_seeded, text};
use crate::value::Value;

/// A configured partition function.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partitioner {
    id: String,
    hash: Hash,
    /// Hashes the bytes that the value spells in hexadecimal.
    raw_bytes: bool,
    normalizer: Normalizer,
    partitions: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Hash {
    Murmur2,
    Murmur3 {
        seed: i32,
        x64: bool,
    },
    Fnv {
        xor_first: bool,
        wide: bool,
    },
    Integer,
    JavaString,
    JavaBytes,
    /// Lowercase values of partitions 1 and up; all others are in partition 0.
    Listed(Vec<String>),
}

/// How a signed hash becomes a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Normalizer {
    PositiveModulo,
    Abs,
    Mask,
    PreModuloAbs,
    NoOp,
}

const NORMALIZERS: &[(&str, Normalizer)] = &[
    ("POSITIVE_MODULO", Normalizer::PositiveModulo),
    ("ABS", Normalizer::Abs),
    ("MASK", Normalizer::Mask),
    ("PRE_MODULO_ABS", Normalizer::PreModuloAbs),
    ("NO_OP", Normalizer::NoOp),
];
const FNV_VARIANTS: &[(&str, (bool, bool))] =
    &[("fnv1_32", (false, false)), ("fnv1a_32", (true, false)), ("fnv1_64", (false, true)), ("fnv1a_64", (true, true))];

/// Remembers the settings that were read.
struct Settings<'a> {
    all: &'a BTreeMap<String, String>,
    read: String,
}

impl<'a> Settings<'a> {
    fn get(&mut self, key: &str) -> Option<&'a str> {
        let value = self.all.get(key).filter(|value| !value.is_empty())?;
        self.read.push_str(&format!("{key}={}:{value}", value.len()));
        Some(value)
    }

    fn choice<T: Copy>(&mut self, key: &str, choices: &[(&str, T)], default: T) -> Result<T, String> {
        let Some(given) = self.get(key) else { return Ok(default) };
        let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(given.trim()));
        let names = || choices.iter().map(|choice| choice.0).collect::<Vec<_>>().join(", ");
        found.map(|choice| choice.1).ok_or_else(|| format!("{key} must be one of {}", names()))
    }
}

impl Partitioner {
    /// Pinot's names of the functions.
    pub const NAMES: [&str; 7] = ["Murmur", "Murmur3", "FNV", "Modulo", "HashCode", "ByteArray", "BoundedColumnValue"];

    /// The entry of [`Self::NAMES`] for a name in any case.
    pub fn canonical_name(name: &str) -> Option<&'static str> {
        let name = if name.eq_ignore_ascii_case("Murmur2") { "Murmur" } else { name };
        Self::NAMES.into_iter().find(|known| known.eq_ignore_ascii_case(name))
    }

    /// # Errors
    /// A message for the user, if the name or a setting is invalid.
    pub fn new(name: &str, partitions: u32, config: &BTreeMap<String, String>) -> Result<Partitioner, String> {
        let name = Self::canonical_name(name).ok_or("unknown partition function")?;
        if partitions == 0 {
            return Err("numPartitions must be positive".to_owned());
        }
        let mut settings = Settings { all: config, read: String::new() };
        let (hash, normalizer) = match name {
            "Murmur" => (Hash::Murmur2, Normalizer::Mask),
            "Murmur3" => {
                let seed =
                    settings.get("seed").map_or(Ok(0), str::parse).map_err(|_| "seed must be a 32-bit integer")?;
                let x64 = settings.choice("variant", &[("x86_32", false), ("x64_32", true)], false)?;
                (Hash::Murmur3 { seed, x64 }, Normalizer::Mask)
            }
            "FNV" => {
                let (xor_first, wide) = settings.choice("variant", FNV_VARIANTS, (true, false))?;
                (
                    Hash::Fnv { xor_first, wide },
                    settings.choice("negativePartitionHandling", NORMALIZERS, Normalizer::Mask)?,
                )
            }
            "Modulo" => (Hash::Integer, Normalizer::PositiveModulo),
            "HashCode" => (Hash::JavaString, Normalizer::PreModuloAbs),
            "ByteArray" => (Hash::JavaBytes, Normalizer::PreModuloAbs),
            _ => {
                let both = settings.get("columnValues").zip(settings.get("columnValuesDelimiter"));
                let (values, delimiters) = both.ok_or("columnValues and columnValuesDelimiter are required")?;
                let values = values.split(|c| delimiters.contains(c)).filter(|value| !value.is_empty());
                let values: Vec<String> = values.map(str::to_lowercase).collect();
                if values.len() + 1 != partitions as usize {
                    return Err(format!(
                        "numPartitions must be {}, one more than there are columnValues",
                        values.len() + 1
                    ));
                }
                (Hash::Listed(values), Normalizer::NoOp)
            }
        };
        let raw_bytes = matches!(hash, Hash::Murmur2 | Hash::Murmur3 { .. } | Hash::Fnv { .. })
            && settings.get("useRawBytes").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let normalizer = settings.choice("partitionIdNormalizer", NORMALIZERS, normalizer)?;
        let id = match settings.read.as_bytes() {
            [] => name.to_owned(),
            read => format!("{name}#{:016x}", xxhash_rust::xxh3::xxh3_64(read)),
        };
        Ok(Partitioner { id, hash, raw_bytes, normalizer, partitions })
    }

    /// What a segment records: Pinot's name, followed by `#` and a hash if the function has settings.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The number of partitions.
    pub fn partitions(&self) -> u32 {
        self.partitions
    }

    /// Whether a column of this type can be partitioned.
    pub fn accepts(&self, data_type: DataType) -> bool {
        match self.hash {
            Hash::Integer => {
                matches!(data_type, DataType::Int | DataType::Long | DataType::Timestamp | DataType::String)
            }
            _ => !matches!(data_type, DataType::Float | DataType::Double),
        }
    }

    /// `None` for a value that the function cannot read, such as `abc` under Modulo.
    pub fn partition(&self, value: &Value) -> Option<u32> {
        let text = text(value).ok()?;
        let hex = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
        let raw: Option<Vec<u8>> =
            if self.raw_bytes { Some((0..text.len()).step_by(2).map(hex).collect::<Option<_>>()?) } else { None };
        let bytes = raw.as_deref().unwrap_or(text.as_bytes());
        let java = |hash: u32, unit: u32| hash.wrapping_mul(31).wrapping_add(unit);
        let narrow = |hash: u32| (i64::from(hash.cast_signed()), i64::from(i32::MAX));
        let (hash, max) = match self.hash {
            Hash::Murmur2 => narrow(murmur2(bytes)),
            Hash::Murmur3 { seed, x64: false } => narrow(murmur3_seeded(bytes, seed.cast_unsigned())),
            Hash::Murmur3 { seed, x64: true } => narrow(murmur3_x64(bytes, seed)),
            Hash::Fnv { xor_first, wide: false } => narrow(fnv(bytes, xor_first, 0x811c_9dc5, 0x0100_0193) as u32),
            Hash::Fnv { xor_first, wide: true } => {
                (fnv(bytes, xor_first, 0xcbf2_9ce4_8422_2325, 0x0100_0000_01b3).cast_signed(), i64::MAX)
            }
            Hash::Integer => (text.parse().ok()?, i64::MAX),
            Hash::JavaString => narrow(text.encode_utf16().map(u32::from).fold(0, java)),
            Hash::JavaBytes => narrow(bytes.iter().map(|byte| byte.cast_signed() as u32).fold(1, java)),
            Hash::Listed(ref values) => {
                let text = text.to_lowercase();
                narrow(values.iter().position(|value| *value == text).map_or(0, |at| at as u32 + 1))
            }
        };
        let count = i64::from(self.partitions);
        let partition = match self.normalizer {
            Normalizer::PositiveModulo => hash.rem_euclid(count),
            Normalizer::Abs => (hash % count).abs(),
            Normalizer::Mask => (hash & max) % count,
            Normalizer::PreModuloAbs => (hash.wrapping_abs() & max) % count,
            Normalizer::NoOp => hash,
        };
        (0..count).contains(&partition).then_some(partition as u32)
    }
}

fn fnv(bytes: &[u8], xor_first: bool, basis: u64, prime: u64) -> u64 {
    let step = |hash: u64, byte: u64| {
        if xor_first { (hash ^ byte).wrapping_mul(prime) } else { hash.wrapping_mul(prime) ^ byte }
    };
    bytes.iter().copied().map(u64::from).fold(basis, step)
}

/// The draft of 128-bit Murmur3 that Infinispan and Debezium use. Bytes of a partial block are sign-extended.
fn murmur3_x64(bytes: &[u8], seed: i32) -> u32 {
    use std::num::Wrapping as W;
    let [mut low, mut high] = [0x9368_e53c_2f6a_f274, 0x586d_cd20_8f7c_d3fd].map(|start: u64| W(start ^ seed as u64));
    let (mut a, mut b) = (W(0x87c3_7b91_1142_53d5_u64), W(0x4cf5_ad43_2745_937f_u64));
    let rotate = |word: W<u64>, bits| W(word.0.rotate_left(bits));
    for block in bytes.chunks(16) {
        let mut words = [W(0u64); 2];
        for (at, byte) in block.iter().enumerate() {
            let wide = if block.len() < 16 { byte.cast_signed() as u64 } else { u64::from(*byte) };
            words[at / 8] ^= wide << (at % 8 * 8);
        }
        low = (low ^ (rotate(words[0] * a, 23) * b)) + high;
        high = (rotate(high, 41) ^ (rotate(words[1] * b, 23) * a)) + low;
        (low, high) = (low * W(3) + W(0x52dc_e729), high * W(3) + W(0x3849_5ab5));
        (a, b) = (a * W(5) + W(0x7b7d_159c), b * W(5) + W(0x6bce_6396));
    }
    high ^= bytes.len() as u64;
    let factors = [0xff51_afd7_ed55_8ccd_u64, 0xc4ce_b9fe_1a85_ec53, 1];
    let finish = |word: W<u64>| factors.into_iter().fold(word, |word, factor| (word ^ (word >> 33)) * W(factor));
    ((finish(low + high) + finish(low + high + high)).0 >> 32) as u32
}
