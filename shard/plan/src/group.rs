//! Group keys to dense group ids.
//!
//! [`GroupTable`] gives each distinct key row a `u32`, in order of first appearance, so that accumulators are plain
//! vectors indexed by it. NULL is a group of its own, NaN is one group, and -0.0 is 0.0 (E-10).

use crate::error::{Error, Result};
use crate::hash_index::{HashIndex, PROBE_BATCH, next_id};
use crate::packed_keys::PackedKeys;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef, BooleanArray, PrimitiveArray};
use arrow_buffer::{NullBuffer, OffsetBuffer, ScalarBuffer};
use arrow_row::{RowConverter, SortField};
use arrow_schema::{DataType as ArrowType, TimeUnit};
use segfmt::value::{normalize_f32, normalize_f64};
use std::ops::Range;
use std::sync::Arc;

/// Mixes a 64-bit key: both the low bits (bucket) and the high bits (tag) depend on every bit of it.
#[inline]
pub fn hash_u64(key: u64) -> u64 {
    let product = u128::from(key ^ 0x2d35_8dcc_aa6c_78a5) * 0x8bb8_4b93_962e_acc9_u128;
    (product as u64) ^ ((product >> 64) as u64)
}

/// Distinct byte strings with dense ids.
#[derive(Debug, Default)]
pub struct ByteTable {
    index: HashIndex,
    offsets: Vec<usize>,
    data: Vec<u8>,
}

impl ByteTable {
    pub fn new() -> ByteTable {
        ByteTable { index: HashIndex::default(), offsets: vec![0], data: Vec::new() }
    }

    pub fn len(&self) -> usize {
        self.offsets.len() - 1
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub fn get(&self, id: u32) -> &[u8] {
        &self.data[self.offsets[id as usize]..self.offsets[id as usize + 1]]
    }

    /// The id of `value`, which is new when it equals the length before.
    pub fn intern(&mut self, value: &[u8]) -> Result<u32> {
        self.intern_hashed(value, xxhash_rust::xxh3::xxh3_64(value))
    }

    #[inline]
    fn intern_hashed(&mut self, value: &[u8], hash: u64) -> Result<u32> {
        let ByteTable { index, offsets, data } = self;
        let id = index.find_or_insert(hash, |id| &data[offsets[id as usize]..offsets[id as usize + 1]] == value)?;
        if id as usize + 1 == offsets.len() {
            data.extend_from_slice(value);
            offsets.push(data.len());
        }
        Ok(id)
    }

    /// Interns some rows of a column and calls `found` with each row and its id. Quicker than one by one in a large table.
    pub(crate) fn intern_rows(
        &mut self,
        column: ByteColumn<'_>,
        rows: impl Iterator<Item = usize>,
        found: impl FnMut(usize, u32),
    ) -> Result<()> {
        self.intern_all(rows, |row| column.get(row), found)
    }

    /// As [`ByteTable::intern_rows`], for any source of values.
    pub(crate) fn intern_all<'v>(
        &mut self,
        mut rows: impl Iterator<Item = usize>,
        value: impl Fn(usize) -> &'v [u8],
        mut found: impl FnMut(usize, u32),
    ) -> Result<()> {
        let (mut batch, mut hashes, mut likely) = ([0; PROBE_BATCH], [0; PROBE_BATCH], [0; PROBE_BATCH]);
        loop {
            let mut len = 0;
            for row in rows.by_ref().take(PROBE_BATCH) {
                (batch[len], hashes[len]) = (row, xxhash_rust::xxh3::xxh3_64(value(row)));
                len += 1;
            }
            let likely = self.index.prefetch(&hashes[..len], &mut likely);
            std::hint::black_box(likely.iter().fold(0, |all, id| all | self.offsets[*id as usize]));
            let ends = |id: &u32| self.get(*id).first().zip(self.get(*id).last()).map_or(0, |(a, b)| a | b);
            std::hint::black_box(likely.iter().map(ends).fold(0, |all, byte| all | byte));
            for (row, hash) in batch[..len].iter().zip(hashes) {
                found(*row, self.intern_hashed(value(*row), hash)?);
            }
            if len < PROBE_BATCH {
                return Ok(());
            }
        }
    }

    pub fn size(&self) -> usize {
        self.index.size() + self.offsets.capacity() * 8 + self.data.capacity()
    }

    /// The values of `ids` as one array of a Utf8, Binary or LargeBinary type; `nulls` covers the ids.
    pub fn gather(
        &self,
        ids: impl ExactSizeIterator<Item = u32> + Clone,
        ty: &ArrowType,
        nulls: Option<NullBuffer>,
    ) -> Result<ArrayRef> {
        let is_null = |i: usize| nulls.as_ref().is_some_and(|n| n.is_null(i));
        let total = ids.clone().enumerate().filter(|(i, _)| !is_null(*i)).map(|(_, id)| self.get(id).len()).sum();
        crate::limits::reserve(total)?;
        let mut data = Vec::with_capacity(total);
        let mut lengths = Vec::with_capacity(ids.len());
        for (i, id) in ids.enumerate() {
            let value: &[u8] = if is_null(i) { &[] } else { self.get(id) };
            data.extend_from_slice(value);
            lengths.push(value.len());
        }
        byte_array(data, lengths, ty, nulls)
    }
}

/// An array of a byte type from its values laid end to end.
pub fn byte_array(data: Vec<u8>, lengths: Vec<usize>, ty: &ArrowType, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    use arrow_array::{BinaryArray, LargeBinaryArray, StringArray};
    if *ty != ArrowType::LargeBinary && i32::try_from(data.len()).is_err() {
        return Err(Error::evaluation(format!("{} bytes of values in one column, which holds 2 GiB", data.len())));
    }
    let bad = |e: arrow_schema::ArrowError| Error::Plan(format!("values do not make a {ty} column: {e}"));
    Ok(match ty {
        ArrowType::Utf8 => {
            Arc::new(StringArray::try_new(OffsetBuffer::from_lengths(lengths), data.into(), nulls).map_err(bad)?)
        }
        ArrowType::Binary => {
            Arc::new(BinaryArray::try_new(OffsetBuffer::from_lengths(lengths), data.into(), nulls).map_err(bad)?)
        }
        ArrowType::LargeBinary => {
            Arc::new(LargeBinaryArray::try_new(OffsetBuffer::from_lengths(lengths), data.into(), nulls).map_err(bad)?)
        }
        other => return Err(Error::Plan(format!("{other} is not a type of bytes"))),
    })
}

/// The values of a Utf8, Binary or LargeBinary array as byte strings.
#[derive(Clone, Copy)]
pub(crate) enum ByteColumn<'a> {
    Small(&'a [i32], &'a [u8]),
    Large(&'a [i64], &'a [u8]),
}

impl<'a> ByteColumn<'a> {
    /// `None` when the array is of another type.
    pub(crate) fn new(array: &'a dyn Array) -> Option<ByteColumn<'a>> {
        match array.data_type() {
            ArrowType::Utf8 => {
                array.as_string_opt::<i32>().map(|a| ByteColumn::Small(a.value_offsets(), a.value_data()))
            }
            ArrowType::Binary => {
                array.as_binary_opt::<i32>().map(|a| ByteColumn::Small(a.value_offsets(), a.value_data()))
            }
            ArrowType::LargeBinary => {
                array.as_binary_opt::<i64>().map(|a| ByteColumn::Large(a.value_offsets(), a.value_data()))
            }
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn get(&self, row: usize) -> &'a [u8] {
        match self {
            ByteColumn::Small(offsets, data) => &data[offsets[row] as usize..offsets[row + 1] as usize],
            ByteColumn::Large(offsets, data) => &data[offsets[row] as usize..offsets[row + 1] as usize],
        }
    }
}

pub(crate) fn is_bytes(ty: &ArrowType) -> bool {
    matches!(ty, ArrowType::Utf8 | ArrowType::Binary | ArrowType::LargeBinary)
}

/// Whether values of the type fit 64 bits.
pub(crate) fn is_bits(ty: &ArrowType) -> bool {
    matches!(
        ty,
        ArrowType::Int32
            | ArrowType::Int64
            | ArrowType::Float32
            | ArrowType::Float64
            | ArrowType::Boolean
            | ArrowType::Timestamp(TimeUnit::Millisecond, None)
    )
}

/// The values of a fixed-width array as 64-bit keys: equal values, equal keys. NULL slots hold anything.
pub(crate) fn bit_keys(array: &dyn Array, out: &mut Vec<u64>) -> Result<()> {
    out.clear();
    match array.data_type() {
        ArrowType::Int32 => out.extend(array.as_primitive::<Int32Type>().values().iter().map(|v| *v as i64 as u64)),
        ArrowType::Int64 => out.extend(array.as_primitive::<Int64Type>().values().iter().map(|v| *v as u64)),
        ArrowType::Timestamp(TimeUnit::Millisecond, None) => {
            out.extend(array.as_primitive::<TimestampMillisecondType>().values().iter().map(|v| *v as u64));
        }
        ArrowType::Float32 => out.extend(
            array.as_primitive::<Float32Type>().values().iter().map(|v| u64::from(normalize_f32(*v).to_bits())),
        ),
        ArrowType::Float64 => {
            out.extend(array.as_primitive::<Float64Type>().values().iter().map(|v| normalize_f64(*v).to_bits()));
        }
        ArrowType::Boolean => out.extend(array.as_boolean().values().iter().map(u64::from)),
        other => return Err(Error::Plan(format!("a {other} column where fixed-width values are due"))),
    }
    Ok(())
}

/// The array that [`bit_keys`] took apart.
pub(crate) fn from_bit_keys(keys: &[u64], ty: &ArrowType, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    fn array<T: arrow_array::ArrowPrimitiveType>(
        keys: &[u64],
        nulls: Option<NullBuffer>,
        value: impl Fn(u64) -> T::Native,
    ) -> ArrayRef {
        let values: ScalarBuffer<T::Native> = keys.iter().map(|k| value(*k)).collect();
        Arc::new(PrimitiveArray::<T>::new(values, nulls))
    }
    Ok(match ty {
        ArrowType::Int32 => array::<Int32Type>(keys, nulls, |k| k as i32),
        ArrowType::Int64 => array::<Int64Type>(keys, nulls, |k| k as i64),
        ArrowType::Timestamp(TimeUnit::Millisecond, None) => {
            array::<TimestampMillisecondType>(keys, nulls, |k| k as i64)
        }
        ArrowType::Float32 => array::<Float32Type>(keys, nulls, |k| f32::from_bits(k as u32)),
        ArrowType::Float64 => array::<Float64Type>(keys, nulls, f64::from_bits),
        ArrowType::Boolean => Arc::new(BooleanArray::new(keys.iter().map(|k| *k != 0).collect(), nulls)),
        other => return Err(Error::Plan(format!("a {other} column where fixed-width values are due"))),
    })
}

/// Floats in their one form (E-10); other arrays as they are.
pub(crate) fn normalize(array: &ArrayRef) -> ArrayRef {
    match array.data_type() {
        ArrowType::Float32 => Arc::new(array.as_primitive::<Float32Type>().unary::<_, Float32Type>(normalize_f32)),
        ArrowType::Float64 => Arc::new(array.as_primitive::<Float64Type>().unary::<_, Float64Type>(normalize_f64)),
        ArrowType::List(field) if matches!(field.data_type(), ArrowType::Float32 | ArrowType::Float64) => {
            let list = array.as_list::<i32>();
            let values = normalize(list.values());
            Arc::new(arrow_array::ListArray::new(field.clone(), list.offsets().clone(), values, list.nulls().cloned()))
        }
        _ => array.clone(),
    }
}

/// Distinct key rows with dense ids.
#[derive(Debug)]
pub struct GroupTable {
    types: Vec<ArrowType>,
    keys: Keys,
}

#[derive(Debug)]
enum Keys {
    /// No keys: one group.
    None,
    /// Numbers, and several keys of any single-value types.
    Packed(PackedKeys),
    /// One string, bytes or decimal key. `ids` maps the group to its value, `groups` back.
    Bytes { values: ByteTable, ids: Vec<u32>, groups: Vec<u32>, null: Option<u32> },
    /// Anything else, as comparable rows.
    Rows { converter: RowConverter, rows: ByteTable },
}

impl GroupTable {
    /// A table for keys of these Arrow types.
    pub fn new(types: &[ArrowType]) -> Result<GroupTable> {
        let keys = match types {
            [] => Keys::None,
            [ty] if is_bytes(ty) => {
                Keys::Bytes { values: ByteTable::new(), ids: Vec::new(), groups: Vec::new(), null: None }
            }
            _ => match PackedKeys::new(types) {
                Some(packed) => Keys::Packed(packed),
                None => {
                    let fields = types.iter().map(|t| SortField::new(t.clone())).collect();
                    let converter = RowConverter::new(fields)
                        .map_err(|e| Error::Plan(format!("group keys cannot be compared: {e}")))?;
                    Keys::Rows { converter, rows: ByteTable::new() }
                }
            },
        };
        Ok(GroupTable { types: types.to_vec(), keys })
    }

    pub fn has_keys(&self) -> bool {
        !self.types.is_empty()
    }

    /// Number of groups. A table without keys has one from the start.
    pub fn len(&self) -> usize {
        match &self.keys {
            Keys::None => 1,
            Keys::Packed(keys) => keys.len(),
            Keys::Bytes { ids, .. } => ids.len(),
            Keys::Rows { rows, .. } => rows.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Avoids repeated growth up to about `groups` groups.
    pub(crate) fn reserve(&mut self, groups: usize) -> Result<()> {
        match &mut self.keys {
            Keys::None => Ok(()),
            Keys::Packed(keys) => keys.reserve(groups),
            Keys::Bytes { values: table, .. } | Keys::Rows { rows: table, .. } => table.index.reserve(groups),
        }
    }

    /// Writes the group id of each of `rows` rows to `groups` (cleared first), making groups for new keys.
    pub fn assign(&mut self, keys: &[ArrayRef], rows: usize, groups: &mut Vec<u32>) -> Result<()> {
        if keys.len() != self.types.len()
            || keys.iter().zip(&self.types).any(|(k, t)| k.data_type() != t || k.len() != rows)
        {
            return Err(Error::Plan(format!("group keys are not {rows} rows of {:?}", self.types)));
        }
        groups.clear();
        groups.reserve(rows);
        match &mut self.keys {
            Keys::None => groups.resize(rows, 0),
            Keys::Packed(known) => known.assign(keys, rows, groups)?,
            Keys::Bytes { values, ids, groups: by_value, null } => {
                let array = &keys[0];
                let value = ByteColumn::new(array)
                    .ok_or_else(|| Error::Plan(format!("a {} key is not of bytes", array.data_type())))?;
                let nulls = array.nulls().filter(|nulls| nulls.null_count() > 0);
                let is_valid = |row: &usize| nulls.is_none_or(|nulls| nulls.is_valid(*row));
                // No value has this id.
                groups.resize(rows, u32::MAX);
                values.intern_rows(value, (0..rows).filter(is_valid), |row, id| groups[row] = id)?;
                for group in groups {
                    let value_id = *group;
                    *group = match (value_id, *null) {
                        (u32::MAX, Some(null)) => null,
                        (u32::MAX, None) => {
                            ids.push(0);
                            *null.insert(next_id(ids.len() - 1)?)
                        }
                        _ => {
                            if value_id as usize == by_value.len() {
                                by_value.push(next_id(ids.len())?);
                                ids.push(value_id);
                            }
                            by_value[value_id as usize]
                        }
                    };
                }
            }
            Keys::Rows { converter, rows: known } => {
                let normalized: Vec<ArrayRef> = keys.iter().map(normalize).collect();
                let encoded = converter
                    .convert_columns(&normalized)
                    .map_err(|e| Error::Plan(format!("group keys cannot be compared: {e}")))?;
                for row in encoded.iter() {
                    groups.push(known.intern(row.as_ref())?);
                }
            }
        }
        Ok(())
    }

    /// The keys, one row a group, in group order.
    pub fn keys(&self) -> Result<Vec<ArrayRef>> {
        self.keys_of(0..self.len())
    }

    /// The keys of some groups.
    pub fn keys_of(&self, groups: Range<usize>) -> Result<Vec<ArrayRef>> {
        match &self.keys {
            Keys::None => Ok(Vec::new()),
            Keys::Packed(keys) => keys.unpack(groups),
            Keys::Bytes { values, ids, null, .. } => {
                let nulls = one_null(*null, &groups);
                Ok(vec![values.gather(ids[groups].iter().copied(), &self.types[0], nulls)?])
            }
            Keys::Rows { converter, rows } => {
                let parser = converter.parser();
                converter
                    .convert_rows(groups.map(|id| parser.parse(rows.get(id as u32))))
                    .map_err(|e| Error::Plan(format!("group keys cannot be read back: {e}")))
            }
        }
    }

    /// Bytes held.
    pub fn size(&self) -> usize {
        match &self.keys {
            Keys::None => 0,
            Keys::Packed(keys) => keys.size(),
            Keys::Bytes { values, ids, groups, .. } => values.size() + (ids.capacity() + groups.capacity()) * 4,
            Keys::Rows { converter, rows } => converter.size() + rows.size(),
        }
    }
}

fn one_null(null: Option<u32>, groups: &Range<usize>) -> Option<NullBuffer> {
    let null = null.filter(|null| groups.contains(&(*null as usize)))?;
    Some(groups.clone().map(|i| i != null as usize).collect::<Vec<bool>>().into())
}

/// Stands for NULL among hashed keys; a likely value would fall together with it.
const NULL_KEY: u64 = 0x9c8f_7a1d_53b2_e64b;

/// A hash of each key row that depends on the values alone: equal rows of two batches hash alike. Used to partition.
pub fn hash_rows(keys: &[ArrayRef], rows: usize, out: &mut Vec<u64>) -> Result<()> {
    out.clear();
    out.resize(rows, 0);
    let mut bits = Vec::new();
    for (n, array) in keys.iter().enumerate() {
        let (ty, nulls) = (array.data_type(), array.nulls().filter(|nulls| nulls.null_count() > 0));
        let is_null = |row: usize| nulls.is_some_and(|nulls| nulls.is_null(row));
        if is_bits(ty) {
            bit_keys(array, &mut bits)?;
            for (row, (hash, key)) in out.iter_mut().zip(&bits).enumerate() {
                let key = if is_null(row) { NULL_KEY } else { *key };
                *hash = hash_u64(hash.rotate_left(23) ^ key);
            }
        } else if let Some(value) = ByteColumn::new(array) {
            for (row, hash) in out.iter_mut().enumerate() {
                let key = if is_null(row) { NULL_KEY } else { xxhash_rust::xxh3::xxh3_64(value.get(row)) };
                *hash = hash_u64(hash.rotate_left(23) ^ key);
            }
        } else {
            let converter = RowConverter::new(vec![SortField::new(ty.clone())])
                .map_err(|e| Error::Plan(format!("group key {n} cannot be compared: {e}")))?;
            let encoded = converter
                .convert_columns(&[normalize(array)])
                .map_err(|e| Error::Plan(format!("group key {n} cannot be compared: {e}")))?;
            for (hash, row) in out.iter_mut().zip(encoded.iter()) {
                *hash = hash_u64(hash.rotate_left(23) ^ xxhash_rust::xxh3::xxh3_64(row.as_ref()));
            }
        }
    }
    Ok(())
}
