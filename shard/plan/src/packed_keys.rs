//! Group keys of several columns, packed into a fixed number of 64-bit words per row.
//!
//! Numbers take their own width and each column one more bit for NULL. A byte string takes a word, which holds up to
//! seven bytes or else the string's id in a table of that column.

use crate::error::{Error, Result};
use crate::group::{ByteColumn, ByteTable, bit_keys, byte_array, from_bit_keys, hash_u64, is_bits, is_bytes};
use crate::hash_index::{HashIndex, PROBE_BATCH};
use crate::limits;
use arrow_array::{Array, ArrayRef};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use arrow_schema::DataType;
use std::ops::Range;

/// The longest inline string. The word's last byte is its length, or this mark for an id.
const INLINE_BYTES: usize = 7;
const INTERNED: u64 = 0xff << 56;
/// Keeps the table's hash independent of the one that chose the partition.
const SEED: u64 = 0x6a09_e667_f3bc_c908;

/// A run of bits within a packed row.
#[derive(Debug, Clone, Copy)]
struct Bits {
    word: usize,
    shift: u32,
    mask: u64,
}

impl Bits {
    /// Takes the first word that has room. `used` counts the bits taken of each.
    fn allocate(used: &mut Vec<u32>, bits: u32) -> Bits {
        let word = used.iter().position(|used| used + bits <= 64).unwrap_or(used.len());
        used.resize(used.len().max(word + 1), 0);
        used[word] += bits;
        Bits { word, shift: used[word] - bits, mask: u64::MAX >> (64 - bits) }
    }

    #[inline]
    fn get(self, row: &[u64]) -> u64 {
        row[self.word] >> self.shift & self.mask
    }

    #[inline]
    fn set(self, row: &mut [u64], value: u64) {
        row[self.word] |= (value & self.mask) << self.shift;
    }
}

#[derive(Debug)]
struct Field {
    ty: DataType,
    value: Bits,
    null: Bits,
    long_strings: Option<ByteTable>,
}

/// Distinct key rows with dense ids.
#[derive(Debug)]
pub(crate) struct PackedKeys {
    fields: Vec<Field>,
    width: usize,
    words: Vec<u64>,
    index: HashIndex,
}

impl PackedKeys {
    /// `None` if a type cannot be packed.
    pub fn new(types: &[DataType]) -> Option<PackedKeys> {
        let mut used = Vec::new();
        let mut value = |ty: &DataType| match ty {
            DataType::Boolean => Some(Bits::allocate(&mut used, 1)),
            DataType::Int32 | DataType::Float32 => Some(Bits::allocate(&mut used, 32)),
            _ => (is_bits(ty) || is_bytes(ty)).then(|| Bits::allocate(&mut used, 64)),
        };
        let values: Vec<Bits> = types.iter().map(&mut value).collect::<Option<_>>()?;
        let field = |(ty, value): (&DataType, Bits)| {
            let null = Bits::allocate(&mut used, 1);
            Field { ty: ty.clone(), value, null, long_strings: is_bytes(ty).then(ByteTable::new) }
        };
        let fields = types.iter().zip(values).map(field).collect();
        Some(PackedKeys { fields, width: used.len(), words: Vec::new(), index: HashIndex::default() })
    }

    pub fn len(&self) -> usize {
        self.index.len()
    }

    pub fn size(&self) -> usize {
        let strings: usize = self.fields.iter().flat_map(|field| &field.long_strings).map(ByteTable::size).sum();
        self.index.size() + self.words.capacity() * size_of::<u64>() + strings
    }

    pub fn reserve(&mut self, keys: usize) -> Result<()> {
        let words = keys.saturating_sub(self.len()) * self.width;
        limits::reserve(words * size_of::<u64>())?;
        self.words.reserve(words);
        self.index.reserve(keys)
    }

    /// Appends the id of each row to `ids`.
    pub fn assign(&mut self, keys: &[ArrayRef], rows: usize, ids: &mut Vec<u32>) -> Result<()> {
        limits::reserve(rows * self.width * size_of::<u64>())?;
        let (mut packed, mut values) = (vec![0; rows * self.width], Vec::new());
        for (field, array) in self.fields.iter_mut().zip(keys) {
            field.pack(array.as_ref(), &mut values, &mut packed, self.width)?;
        }
        // Constant widths unroll the hashing, comparing and copying.
        match self.width {
            1 => self.probe(&packed, 1, ids),
            2 => self.probe(&packed, 2, ids),
            3 => self.probe(&packed, 3, ids),
            4 => self.probe(&packed, 4, ids),
            width => self.probe(&packed, width, ids),
        }
    }

    #[inline(always)]
    fn probe(&mut self, packed: &[u64], width: usize, ids: &mut Vec<u32>) -> Result<()> {
        let PackedKeys { words, index, .. } = self;
        let (mut hashes, mut likely) = ([0; PROBE_BATCH], [0; PROBE_BATCH]);
        for batch in packed.chunks(PROBE_BATCH * width) {
            for (hash, row) in hashes.iter_mut().zip(batch.chunks_exact(width)) {
                *hash = row.iter().fold(SEED, |hash, word| hash_u64(hash ^ word));
            }
            let likely = index.prefetch(&hashes[..batch.len() / width], &mut likely);
            std::hint::black_box(likely.iter().fold(0, |all, id| all | words[*id as usize * width]));
            for (hash, row) in hashes.iter().zip(batch.chunks_exact(width)) {
                let is_key = |id: u32| {
                    let known = &words[id as usize * width..][..width];
                    known.iter().zip(row).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
                };
                let id = index.find_or_insert(*hash, is_key)?;
                if id as usize * width == words.len() {
                    words.extend_from_slice(row);
                }
                ids.push(id);
            }
        }
        Ok(())
    }

    /// The key columns of a range of ids.
    pub fn unpack(&self, ids: Range<usize>) -> Result<Vec<ArrayRef>> {
        let words = &self.words[ids.start * self.width..ids.end * self.width];
        self.fields.iter().map(|field| field.unpack(words, self.width)).collect()
    }
}

impl Field {
    fn pack(&mut self, array: &dyn Array, values: &mut Vec<u64>, packed: &mut [u64], width: usize) -> Result<()> {
        match &mut self.long_strings {
            Some(table) => string_words(array, table, values)?,
            None => bit_keys(array, values)?,
        }
        if let Some(nulls) = array.nulls().filter(|nulls| nulls.null_count() > 0) {
            for row in (!nulls.inner()).set_indices() {
                values[row] = 0;
                self.null.set(&mut packed[row * width..], 1);
            }
        }
        let bits = self.value;
        packed.chunks_exact_mut(width).zip(values).for_each(|(row, value)| bits.set(row, *value));
        Ok(())
    }

    fn unpack(&self, words: &[u64], width: usize) -> Result<ArrayRef> {
        let values: Vec<u64> = words.chunks_exact(width).map(|row| self.value.get(row)).collect();
        let nulls = words.chunks_exact(width).any(|row| self.null.get(row) != 0).then(|| {
            NullBuffer::new(BooleanBuffer::collect_bool(values.len(), |row| self.null.get(&words[row * width..]) == 0))
        });
        let Some(table) = &self.long_strings else { return from_bit_keys(&values, &self.ty, nulls) };
        let length = |word: &u64| if *word >= INTERNED { table.get(*word as u32).len() } else { (word >> 56) as usize };
        let lengths: Vec<usize> = values.iter().map(length).collect();
        let total: usize = lengths.iter().sum();
        limits::reserve(total)?;
        let mut data = Vec::with_capacity(total + size_of::<u64>());
        for (word, length) in values.iter().zip(&lengths) {
            if *word >= INTERNED {
                data.extend_from_slice(table.get(*word as u32));
            } else {
                let end = data.len() + length;
                data.extend_from_slice(&word.to_le_bytes());
                data.truncate(end);
            }
        }
        byte_array(data, lengths, &self.ty, nulls)
    }
}

/// One word per string. The words of null rows mean nothing.
fn string_words(array: &dyn Array, table: &mut ByteTable, words: &mut Vec<u64>) -> Result<()> {
    let column = ByteColumn::new(array)
        .ok_or_else(|| Error::Plan(format!("a {} key is not a byte string", array.data_type())))?;
    let (nulls, mut long_rows) = (array.nulls(), Vec::new());
    words.clear();
    words.extend((0..array.len()).map(|row| {
        let value = column.get(row);
        if value.len() <= INLINE_BYTES {
            return inline_word(value);
        }
        if nulls.is_none_or(|nulls| nulls.is_valid(row)) {
            long_rows.push(row);
        }
        0
    }));
    table.intern_rows(column, long_rows.into_iter(), |row, id| words[row] = INTERNED | u64::from(id))
}

/// Reads overlapping pieces, which is quicker than a copy of variable length.
#[inline]
fn inline_word(value: &[u8]) -> u64 {
    let len = value.len();
    let bytes = match (value.first_chunk(), value.last_chunk()) {
        (Some(first), Some(last)) => {
            u64::from(u32::from_le_bytes(*first)) | u64::from(u32::from_le_bytes(*last)) << (8 * (len - 4))
        }
        _ if len == 0 => 0,
        _ => [0, len / 2, len - 1].iter().fold(0, |bytes, at| bytes | u64::from(value[*at]) << (8 * at)),
    };
    bytes | (len as u64) << 56
}
