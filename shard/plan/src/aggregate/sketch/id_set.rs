//! IDSET, in Pinot's serial form: a tag, then nothing (0), a Roaring bitmap of INT (1), a map of Roaring bitmaps of
//! LONG (2) or Guava's Bloom filter (3). Integers stay exact until the bitmap passes a size threshold.
//!
//! State: the set.

use super::{Item, base64};
use crate::aggregate::boxed::{Call, Plan, State};
use crate::aggregate::reader::Reader;
use crate::error::{Error, Result};
use crate::limits;
use crate::row::{Row, bytes};
use crate::scalar::Scalar;
use crate::settings::Settings;
use crate::types::Type;
use roaring::{RoaringBitmap, RoaringTreemap};
use std::f64::consts::LN_2;

const MAX_BLOOM_BYTES: usize = 32 << 20;
/// A bitmap's worst case, when each value needs a container.
const VALUE_BYTES: usize = 64;

pub(crate) enum IdSet {
    Empty,
    Ints(RoaringBitmap),
    Longs(RoaringTreemap),
    Bloom(Bloom),
}

pub(crate) struct Bloom {
    /// See [`encoding`].
    encoding: u8,
    hashes: u8,
    words: Vec<u64>,
}

fn encoding(item: &Item) -> u8 {
    match item {
        Item::Int(_) | Item::Float(_) => 0,
        Item::Long(_) | Item::Double(_) => 1,
        Item::String(_) => 2,
        Item::Bytes(_) => 3,
    }
}

fn malformed() -> Error {
    Error::evaluation("the value is not a result of idset")
}

fn mismatch() -> Error {
    Error::evaluation("the ID set was built from values of another type; CAST the value")
}

impl Bloom {
    /// The word and mask of each bit of an item.
    fn bits(&self, item: &Item) -> Result<impl Iterator<Item = (usize, u64)> + use<>> {
        let (hash, size) = (murmur3::murmur3_x64_128_of_slice(&item.java_bytes()?, 0), self.words.len() as u64 * 64);
        Ok((0..u64::from(self.hashes)).map(move |i| {
            let bit = ((hash as u64).wrapping_add(i.wrapping_mul((hash >> 64) as u64)) & (u64::MAX >> 1)) % size;
            (bit as usize / 64, 1 << (bit % 64))
        }))
    }

    fn insert(&mut self, item: &Item) -> Result<()> {
        self.encoding = encoding(item);
        self.bits(item)?.for_each(|(word, mask)| self.words[word] |= mask);
        Ok(())
    }
}

impl IdSet {
    pub fn read(bytes: &[u8]) -> Result<IdSet> {
        let mut reader = Reader(bytes);
        let [tag] = reader.take()?;
        limits::reserve(bytes.len() * if tag == 3 { 1 } else { 8 })?;
        let bitmap = |reader: &mut Reader| RoaringBitmap::deserialize_from(&mut reader.0).map_err(|_| malformed());
        match tag {
            0 => Ok(IdSet::Empty),
            1 => bitmap(&mut reader).map(IdSet::Ints),
            2 => {
                let [_is_signed] = reader.take()?;
                let parts = (0..reader.u32()?).map(|_| Ok((reader.u32()?, bitmap(&mut reader)?)));
                Ok(IdSet::Longs(RoaringTreemap::from_bitmaps(parts.collect::<Result<Vec<_>>>()?)))
            }
            3 => {
                let ([encoding, 1, hashes], count @ 1..) = (reader.take()?, reader.u32()?) else {
                    return Err(malformed());
                };
                Ok(IdSet::Bloom(Bloom {
                    encoding,
                    hashes,
                    words: (0..count).map(|_| reader.u64()).collect::<Result<_>>()?,
                }))
            }
            _ => Err(malformed()),
        }
    }

    pub fn contains(&self, item: &Item) -> Result<bool> {
        match (self, item) {
            (IdSet::Empty, _) => Ok(false),
            (IdSet::Ints(set), Item::Int(id)) => Ok(set.contains(*id as u32)),
            (IdSet::Longs(set), Item::Long(id)) => Ok(set.contains(*id as u64)),
            (IdSet::Longs(_) | IdSet::Bloom(Bloom { encoding: 1, .. }), Item::Int(id)) => {
                self.contains(&Item::Long((*id).into()))
            }
            (IdSet::Ints(_) | IdSet::Bloom(Bloom { encoding: 0, .. }), Item::Long(id)) => {
                i32::try_from(*id).map_or(Ok(false), |id| self.contains(&Item::Int(id)))
            }
            (IdSet::Bloom(bloom), _) if bloom.encoding == encoding(item) => {
                Ok(bloom.bits(item)?.all(|(word, mask)| bloom.words[word] & mask != 0))
            }
            _ => Err(mismatch()),
        }
    }

    fn serialized_size(&self) -> usize {
        match self {
            IdSet::Empty => 1,
            IdSet::Ints(set) => 1 + set.serialized_size(),
            IdSet::Longs(set) => set.serialized_size() - 2,
            IdSet::Bloom(bloom) => 8 + bloom.words.len() * 8,
        }
    }

    fn serialize(&self) -> Result<Vec<u8>> {
        limits::reserve(self.serialized_size() * 2)?;
        let mut out = Vec::with_capacity(self.serialized_size());
        let write = |bitmap: &RoaringBitmap, out: &mut Vec<u8>| {
            bitmap.serialize_into(out).map_err(|e| Error::Plan(e.to_string()))
        };
        match self {
            IdSet::Empty => out.push(0),
            IdSet::Ints(set) => {
                out.push(1);
                write(set, &mut out)?;
            }
            IdSet::Longs(set) => {
                out.extend([2, 0]);
                out.extend((set.bitmaps().count() as u32).to_be_bytes());
                for (high, bitmap) in set.bitmaps() {
                    out.extend(high.to_be_bytes());
                    write(bitmap, &mut out)?;
                }
            }
            IdSet::Bloom(bloom) => {
                out.extend([3, bloom.encoding, 1, bloom.hashes]);
                out.extend((bloom.words.len() as u32).to_be_bytes());
                out.extend(bloom.words.iter().flat_map(|word| word.to_be_bytes()));
            }
        }
        Ok(out)
    }
}

pub(super) fn plan(call: &Call) -> Result<Plan> {
    let text = match call.params {
        [] => "",
        [Scalar::String(text)] => text,
        _ => return Err(call.usage("value[, 'settings']")),
    };
    let settings = Settings::parse(call.name, text, &["sizeThresholdInBytes", "expectedInsertions", "fpp"])?;
    let threshold = settings.integer("sizeThresholdInBytes", 8 << 20, -1..=i32::MAX.into())?.max(0) as usize;
    let insertions = settings.integer("expectedInsertions", 5_000_000, 1..=i32::MAX.into())? as f64;
    let ln_fpp = settings.probability("fpp", 0.03)?.ln();
    let words = ((-insertions * ln_fpp / (LN_2 * LN_2)) as usize).div_ceil(64).max(1);
    let hashes = (-ln_fpp / LN_2).round().max(1.0) as u8;
    if words * 8 > MAX_BLOOM_BYTES {
        let message = format!(
            "the Bloom filter of idset is limited to {MAX_BLOOM_BYTES} bytes; lower expectedInsertions or raise fpp"
        );
        return Err(Error::Signature(message));
    }
    Ok(Plan::new(
        call.args.to_vec(),
        Type::STRING,
        Box::new(move || Ok(Box::new(Ids { set: IdSet::Empty, threshold, words, hashes, size: 0, unmeasured: 0 }))),
    ))
}

struct Ids {
    set: IdSet,
    threshold: usize,
    words: usize,
    hashes: u8,
    size: usize,
    /// Values added since `size` was measured, which takes a pass over the containers.
    unmeasured: usize,
}

impl Ids {
    fn bloom(&self) -> Result<Bloom> {
        limits::reserve(self.words * 8)?;
        Ok(Bloom { encoding: 0, hashes: self.hashes, words: vec![0; self.words] })
    }
}

impl State for Ids {
    fn add(&mut self, row: &Row) -> Result<()> {
        let item = Item::of(row, 0)?;
        if let IdSet::Empty = self.set {
            self.set = match item {
                Item::Int(_) => IdSet::Ints(RoaringBitmap::new()),
                Item::Long(_) => IdSet::Longs(RoaringTreemap::new()),
                _ => IdSet::Bloom(self.bloom()?),
            };
        }
        self.unmeasured += match (&mut self.set, &item) {
            (IdSet::Ints(set), Item::Int(id)) => set.insert(*id as u32).into(),
            (IdSet::Longs(set), Item::Long(id)) => set.insert(*id as u64).into(),
            (IdSet::Bloom(bloom), _) => bloom.insert(&item).and(Ok(0))?,
            _ => return Err(mismatch()),
        };
        if self.unmeasured * VALUE_BYTES >= self.size {
            (self.size, self.unmeasured) = (self.set.serialized_size(), 0);
        }
        Ok(())
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        match (&mut self.set, IdSet::read(state.bytes(0))?) {
            (set @ IdSet::Empty, other) => *set = other,
            (IdSet::Ints(set), IdSet::Ints(other)) => *set |= other,
            (IdSet::Longs(set), IdSet::Longs(other)) => *set |= other,
            (IdSet::Bloom(bloom), IdSet::Bloom(other)) if bloom.words.len() == other.words.len() => {
                bloom.words.iter_mut().zip(other.words).for_each(|(word, more)| *word |= more);
            }
            _ => return Err(mismatch()),
        }
        self.size = self.set.serialized_size();
        Ok(())
    }

    fn save(&mut self, _column: usize) -> Result<Scalar> {
        Ok(bytes(&self.set.serialize()?))
    }

    fn finish(&mut self) -> Result<Scalar> {
        let is_large = self.set.serialized_size() > self.threshold;
        let mut ids: Box<dyn Iterator<Item = Item>> = match &self.set {
            IdSet::Ints(set) if is_large => Box::new(set.iter().map(|id| Item::Int(id as i32))),
            IdSet::Longs(set) if is_large => Box::new(set.iter().map(|id| Item::Long(id as i64))),
            set => return base64(&set.serialize()?),
        };
        let mut bloom = self.bloom()?;
        ids.try_for_each(|id| bloom.insert(&id))?;
        base64(&IdSet::Bloom(bloom).serialize()?)
    }

    fn size(&self) -> usize {
        self.size + self.unmeasured * VALUE_BYTES
    }
}
