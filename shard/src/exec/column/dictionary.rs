//! An open dictionary of a column, and its entries as Arrow arrays.

use crate::error::Result;
use crate::exec::column::decode::bytes_array;
use crate::exec::column::decoded_entries::DecodedEntries;
use crate::exec::column::dictionary_pages::DictionaryPages;
use crate::memory::Budget;
use crate::source::StoredColumn;
use crate::source::stored::{DictionaryCell, ScaledEntries};
use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, Float32Array, Float64Array, Int32Array, UInt32Array};
use arrow_buffer::NullBuffer;
use segfmt::decimal::{Scaled, ScaledInts};
use segfmt::value::ordered_f64;
use segfmt::{DataType, ScalarRef};
use shard_plan::arrays::ints_array;
use shard_plan::decimal_ops::columns::from_scaled;
use std::cmp::Ordering;
use std::sync::Arc;

/// Dictionaries up to this size are kept decoded.
const ENTRIES_KEPT: u32 = 4096;

/// Decimal dictionaries up to this size are kept as scaled integers.
const SCALED_KEPT: u32 = 1 << 18;
/// A query that may only look a few values up does not convert a larger one.
const SCALED_FOR_LOOKUPS: u32 = 1 << 16;

/// To look up one value costs as much as to go through so many entries.
const MANY: u32 = 16;

/// The order in which a dictionary keeps its entries.
fn order(a: ScalarRef<'_>, b: ScalarRef<'_>) -> Ordering {
    match (a, b) {
        (ScalarRef::Int(a), ScalarRef::Int(b)) => a.cmp(&b),
        (ScalarRef::Float(a), ScalarRef::Float(b)) => ordered_f64(a).cmp(&ordered_f64(b)),
        (ScalarRef::Bytes(a), ScalarRef::Bytes(b)) => a.cmp(b),
        // A value of another kind is not in it.
        _ => Ordering::Less,
    }
}

#[derive(Debug)]
pub(crate) struct Dict {
    pub column: Arc<StoredColumn>,
    /// Without its entries where these are read page by page.
    pub cell: Arc<DictionaryCell>,
    pub pages: Option<DictionaryPages>,
    /// All entries, when there are few.
    pub entries: Option<ArrayRef>,
    decoded: Option<DecodedEntries>,
}

impl Dict {
    pub fn new(column: Arc<StoredColumn>, cell: Arc<DictionaryCell>) -> Result<Dict> {
        let pages = DictionaryPages::of(&column, &cell);
        let mut dict = Dict { column, cell, pages, entries: None, decoded: None };
        if dict.len() <= ENTRIES_KEPT && dict.pages.is_none() {
            dict.entries = Some(dict.column.entries(|| dict.range(0..dict.len()))?);
        }
        Ok(dict)
    }

    /// Lets a query with this budget keep front-coded entries decoded.
    pub fn with_cache(mut self, budget: &Arc<Budget>) -> Dict {
        if self.entries.is_none() && self.pages.is_none() && self.cell.borrow_dependent().page_index().is_some() {
            self.decoded = Some(DecodedEntries::new(budget.clone()));
        }
        self
    }

    pub fn len(&self) -> u32 {
        self.cell.borrow_dependent().len()
    }

    /// The id of a value, when the column holds it.
    pub fn find(&self, value: ScalarRef<'_>) -> Result<Option<u32>> {
        match (&self.pages, value) {
            (Some(pages), ScalarRef::Bytes(value)) => pages.find(value),
            _ => self.cell.borrow_dependent().find(value).map_err(|e| self.column.broken(0, e)),
        }
    }

    /// Calls `found` with the ids of some values. Where these are many, and ascend, all entries are gone through once.
    pub fn find_all(&self, values: &[ScalarRef<'_>], mut found: impl FnMut(u32)) -> Result<()> {
        if self.pages.is_some()
            || values.len() < (self.len() / MANY).max(MANY) as usize
            || !values.is_sorted_by(|a, b| order(*a, *b) != Ordering::Greater)
        {
            for value in values {
                self.find(*value)?.into_iter().for_each(&mut found);
            }
            return Ok(());
        }
        let mut values = values.iter().peekable();
        self.for_each(|id, entry| {
            while values.next_if(|value| order(**value, entry) == Ordering::Less).is_some() {}
            if values.peek().is_some_and(|value| order(**value, entry) == Ordering::Equal) {
                found(id);
            }
        })
    }

    /// Visits all entries of a dictionary that is not read page by page.
    pub fn for_each(&self, visit: impl FnMut(u32, ScalarRef<'_>)) -> Result<()> {
        self.cell.borrow_dependent().for_each(0..self.len(), visit).map_err(|e| self.column.broken(0, e))
    }

    /// The first id whose entry is not below a value.
    pub fn lower_bound(&self, value: ScalarRef<'_>) -> Result<u32> {
        match (&self.pages, value) {
            (Some(pages), ScalarRef::Bytes(value)) => pages.lower_bound(value),
            _ => self.cell.borrow_dependent().lower_bound(value).map_err(|e| self.column.broken(0, e)),
        }
    }

    /// The first id whose entry is above a value.
    pub fn upper_bound(&self, value: ScalarRef<'_>) -> Result<u32> {
        match (&self.pages, value) {
            (Some(pages), ScalarRef::Bytes(value)) => pages.upper_bound(value),
            _ => self.cell.borrow_dependent().upper_bound(value).map_err(|e| self.column.broken(0, e)),
        }
    }

    /// All entries as scaled integers, if they are decimals that fit and there are not too many.
    pub(crate) fn scaled(&self) -> Result<Option<&ScaledEntries>> {
        let is_decimal = self.column.column().data_type() == DataType::BigDecimal;
        if !is_decimal || self.len() > SCALED_KEPT || self.pages.is_some() {
            return Ok(None);
        }
        self.column.scaled_entries(|| {
            let entries = self.range(0..self.len())?;
            let entries = || entries.as_binary::<i64>().iter().map(Option::unwrap_or_default);
            let wide = || {
                let numbers = entries().map(Scaled::read).collect::<Option<Vec<_>>>()?;
                let scale = numbers.iter().map(|number| number.scale).max()?;
                let values = numbers.iter().map(|number| number.at_scale(scale)).collect::<Option<_>>()?;
                Some(ScaledEntries::Wide { values, scale })
            };
            Ok(ScaledInts::read(entries()).map(ScaledEntries::Narrow).or_else(wide))
        })
    }

    /// Entries `ids` as an array.
    pub(crate) fn values(&self, ids: &[u32], nulls: Option<NullBuffer>) -> Result<ArrayRef> {
        if self.len() <= SCALED_FOR_LOOKUPS
            && let Some(ScaledEntries::Narrow(entries)) = self.scaled()?
        {
            return Ok(from_scaled(ids.iter().map(|id| entries.values[*id as usize]), entries.scale, nulls)?);
        }
        if let Some(entries) = &self.entries {
            let indices = UInt32Array::new(ids.to_vec().into(), nulls);
            return Ok(shard_plan::gather::take(entries, &indices)?);
        }
        let broken = |e| self.column.broken(0, e);
        let dictionary = self.cell.borrow_dependent();
        let data = dictionary.data_type();
        if let Some(pages) = &self.pages {
            // Each page is read once, from front to back.
            let mut distinct = ids.to_vec();
            distinct.sort_unstable();
            distinct.dedup();
            let (mut bytes, mut lengths) = (Vec::new(), Vec::with_capacity(distinct.len()));
            pages.for_ids(&distinct, |value| {
                bytes.extend_from_slice(value);
                lengths.push(value.len());
            })?;
            let entries = bytes_array(data, bytes, lengths, None)?;
            let place = |id: &u32| distinct.partition_point(|known| known < id) as u32;
            let places = UInt32Array::new(ids.iter().map(place).collect(), nulls);
            return Ok(shard_plan::gather::take(&entries, &places)?);
        }
        if let Some(values) = dictionary.as_i32() {
            return Ok(Arc::new(Int32Array::new(ids.iter().map(|id| values[*id as usize]).collect(), nulls)));
        }
        if let Some(values) = dictionary.as_i64() {
            let values: Vec<i64> = ids.iter().map(|id| values[*id as usize]).collect();
            return Ok(ints_array(data, &values, nulls));
        }
        if let Some(values) = dictionary.as_f32() {
            return Ok(Arc::new(Float32Array::new(ids.iter().map(|id| values[*id as usize]).collect(), nulls)));
        }
        if let Some(values) = dictionary.as_f64() {
            return Ok(Arc::new(Float64Array::new(ids.iter().map(|id| values[*id as usize]).collect(), nulls)));
        }
        if data == DataType::Boolean {
            let values =
                ids.iter().map(|id| dictionary.get_i64(*id)).collect::<segfmt::Result<Vec<i64>>>().map_err(broken)?;
            return Ok(ints_array(data, &values, nulls));
        }
        let cached = self.decoded.as_ref().map(|decoded| decoded.get(dictionary, ids));
        let cached = cached.transpose().map_err(broken)?.unwrap_or_default();
        let known = cached.iter().flatten().map(|value| value.len()).sum();
        shard_plan::limits::reserve(known)?;
        // Loading the first bytes in a loop of its own overlaps their cache misses.
        std::hint::black_box(cached.iter().flatten().filter_map(|value| value.first()).fold(0, |all, byte| all | byte));
        let mut bytes = Vec::with_capacity(known);
        let mut lengths = Vec::with_capacity(ids.len());
        let mut buffer = Vec::new();
        for (row, id) in ids.iter().enumerate() {
            let value = match cached.get(row) {
                Some(Some(value)) => *value,
                _ => {
                    let value = dictionary.get_bytes(*id, &mut buffer).map_err(broken)?;
                    shard_plan::limits::reserve(value.len())?;
                    value
                }
            };
            bytes.extend_from_slice(value);
            lengths.push(value.len());
        }
        bytes_array(data, bytes, lengths, nulls)
    }

    /// Entries `ids` of a range, which is cheaper than picking them for front-coded dictionaries.
    pub(crate) fn range(&self, ids: std::ops::Range<u32>) -> Result<ArrayRef> {
        let dictionary = self.cell.borrow_dependent();
        let data = dictionary.data_type();
        if data.fixed_width().is_some() {
            return self.values(&ids.collect::<Vec<u32>>(), None);
        }
        let mut bytes = Vec::new();
        let mut lengths = Vec::with_capacity(ids.len());
        let mut add = |value: &[u8]| {
            bytes.extend_from_slice(value);
            lengths.push(value.len());
        };
        if let Some(pages) = &self.pages {
            pages.for_each(ids, add)?;
        } else {
            let each = dictionary.for_each(ids, |_, value| {
                if let ScalarRef::Bytes(value) = value {
                    add(value);
                }
            });
            each.map_err(|e| self.column.broken(0, e))?;
        }
        bytes_array(data, bytes, lengths, None)
    }

    /// As [`Dict::values`], decoding everything between the smallest and the greatest id where these lie close together:
    /// front-coded entries cost a tenth of a look-up each when they are read in order.
    pub(crate) fn values_sorted(&self, ids: &[u32], nulls: Option<NullBuffer>) -> Result<ArrayRef> {
        let (Some(lo), Some(hi)) = (ids.iter().min().copied(), ids.iter().max().copied()) else {
            return self.values(ids, nulls);
        };
        let fixed = self.cell.borrow_dependent().data_type().fixed_width().is_some();
        if self.entries.is_some() || self.pages.is_some() || fixed || (hi - lo) as usize >= ids.len() * 4 {
            return self.values(ids, nulls);
        }
        let all = self.range(lo..hi + 1)?;
        let indices = UInt32Array::new(ids.iter().map(|id| id - lo).collect(), nulls);
        Ok(shard_plan::gather::take(&all, &indices)?)
    }
}
