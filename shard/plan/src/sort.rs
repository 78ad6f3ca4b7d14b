//! Orders rows: NULLs first or last, NaN greatest, strings and decimals by their bytes (E-10), ties by position.

use crate::error::{Error, Result};
use crate::gather;
use crate::group::normalize;
use crate::leaf::SortKey;
use crate::memory::column_bytes;
use crate::threshold::rows_not_after;
use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef, StringArray, UInt32Array};
use arrow_buffer::NullBuffer;
use arrow_row::{OwnedRow, RowConverter, Rows, SortField};
use arrow_schema::{DataType as ArrowType, TimeUnit};
use std::cmp::Ordering;

/// How one key sorts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SortOptions {
    pub descending: bool,
    pub nulls_first: bool,
}

impl From<SortKey> for SortOptions {
    fn from(key: SortKey) -> SortOptions {
        SortOptions { descending: key.descending, nulls_first: key.nulls_first }
    }
}

/// Turns key columns into rows whose byte order is the wanted order.
#[derive(Debug)]
pub struct RowOrder {
    converter: RowConverter,
}

impl RowOrder {
    pub fn new(keys: &[(ArrowType, SortOptions)]) -> Result<RowOrder> {
        let fields = keys
            .iter()
            .map(|(ty, options)| {
                let options =
                    arrow_schema::SortOptions { descending: options.descending, nulls_first: options.nulls_first };
                SortField::new_with_options(ty.clone(), options)
            })
            .collect();
        Ok(RowOrder { converter: RowConverter::new(fields).map_err(unordered)? })
    }

    pub fn rows(&self, keys: &[ArrayRef]) -> Result<Rows> {
        let normalized: Vec<ArrayRef> = keys.iter().map(normalize).collect();
        self.converter.convert_columns(&normalized).map_err(unordered)
    }
}

fn unordered(e: arrow_schema::ArrowError) -> Error {
    Error::Plan(format!("rows cannot be ordered by these columns: {e}"))
}

/// Up to this many rows are compared value by value: encoding them first costs more.
const FEW_ROWS: usize = 256;

/// Key columns whose values are compared as they are.
struct Plainly<'a>(Vec<(Values<'a>, Option<&'a NullBuffer>, SortOptions)>);

enum Values<'a> {
    Ints(&'a [i32]),
    Longs(&'a [i64]),
    Texts(&'a StringArray),
}

impl<'a> Plainly<'a> {
    /// `None` for types that have to be encoded.
    fn new(keys: impl Iterator<Item = (&'a ArrayRef, SortOptions)>) -> Option<Plainly<'a>> {
        let column = |(key, options): (&'a ArrayRef, SortOptions)| {
            let values = match key.data_type() {
                ArrowType::Int32 => Values::Ints(key.as_primitive::<Int32Type>().values()),
                ArrowType::Int64 => Values::Longs(key.as_primitive::<Int64Type>().values()),
                ArrowType::Timestamp(TimeUnit::Millisecond, None) => {
                    Values::Longs(key.as_primitive::<TimestampMillisecondType>().values())
                }
                ArrowType::Utf8 => Values::Texts(key.as_string::<i32>()),
                _ => return None,
            };
            Some((values, key.nulls().filter(|nulls| nulls.null_count() > 0), options))
        };
        keys.map(column).collect::<Option<_>>().map(Plainly)
    }

    fn compare(&self, a: usize, b: usize) -> Ordering {
        for (values, nulls, options) in &self.0 {
            let (no_a, no_b) = nulls.map_or((false, false), |nulls| (nulls.is_null(a), nulls.is_null(b)));
            let order = match (no_a, no_b) {
                (true, true) => Ordering::Equal,
                (false, false) => {
                    let order = match values {
                        Values::Ints(v) => v[a].cmp(&v[b]),
                        Values::Longs(v) => v[a].cmp(&v[b]),
                        Values::Texts(v) => v.value(a).cmp(v.value(b)),
                    };
                    if options.descending { order.reverse() } else { order }
                }
                _ if no_a == options.nulls_first => Ordering::Less,
                _ => Ordering::Greater,
            };
            if order != Ordering::Equal {
                return order;
            }
        }
        Ordering::Equal
    }
}

/// Whether few rows are in an order already; false also where comparing them would cost as much as sorting.
pub(crate) fn is_ordered(columns: &[ArrayRef], rows: usize, keys: &[SortKey]) -> bool {
    let keys = || keys.iter().map(|key| Some((columns.get(key.index as usize)?, SortOptions::from(*key))));
    rows <= FEW_ROWS
        && keys().all(|key| key.is_some())
        && Plainly::new(keys().flatten())
            .is_some_and(|plainly| (1..rows).all(|row| plainly.compare(row - 1, row) != Ordering::Greater))
}

/// The positions of the rows in order; with `limit`, of the first `limit` only, without sorting the rest.
pub fn sort_indices(keys: &[(ArrayRef, SortOptions)], limit: Option<usize>) -> Result<UInt32Array> {
    let rows = keys.first().map_or(0, |(key, _)| key.len());
    if rows <= FEW_ROWS
        && let Some(plainly) = Plainly::new(keys.iter().map(|(key, options)| (key, *options)))
    {
        let mut order: Vec<u32> = (0..rows as u32).collect();
        // Rows that are equal stay in their order.
        order.sort_by(|a, b| plainly.compare(*a as usize, *b as usize));
        order.truncate(limit.unwrap_or(rows));
        return Ok(UInt32Array::from(order));
    }
    let types: Vec<_> = keys.iter().map(|(key, options)| (key.data_type().clone(), *options)).collect();
    let columns: Vec<ArrayRef> = keys.iter().map(|(key, _)| key.clone()).collect();
    let rows = u32::try_from(rows).map_err(|_| Error::Memory(format!("{rows} rows to sort at once")))?;
    let encoded = RowOrder::new(&types)?.rows(&columns)?;
    let mut order: Vec<u32> = (0..rows).collect();
    let compare = |a: &u32, b: &u32| encoded.row(*a as usize).cmp(&encoded.row(*b as usize)).then(a.cmp(b));
    if let Some(limit) = limit.filter(|limit| *limit < order.len()) {
        if limit == 0 {
            return Ok(UInt32Array::from(Vec::<u32>::new()));
        }
        order.select_nth_unstable_by(limit - 1, compare);
        order.truncate(limit);
    }
    order.sort_unstable_by(compare);
    Ok(UInt32Array::from(order))
}

/// `columns` at `indices`.
pub fn take(columns: &[ArrayRef], indices: &UInt32Array) -> Result<Vec<ArrayRef>> {
    columns.iter().map(|c| gather::take(c.as_ref(), indices)).collect()
}

/// Columns of several batches, one after another.
pub fn concat(batches: &[Vec<ArrayRef>]) -> Result<Vec<ArrayRef>> {
    let Some(first) = batches.first() else { return Ok(Vec::new()) };
    (0..first.len())
        .map(|i| {
            let parts: Vec<&dyn Array> = batches.iter().map(|b| b[i].as_ref()).collect();
            gather::concat(&parts)
        })
        .collect()
}

/// Rows that are kept above `limit` before [`TopK`] cuts back to it: the sooner, the more of the next rows come too late.
const SLACK: usize = 64;

/// The first `limit` rows of a stream in an order, holding little more than that many.
///
/// Once `limit` rows are held, a row that sorts after the worst of them is dropped when it arrives.
#[derive(Debug)]
pub struct TopK {
    keys: Vec<(usize, SortOptions)>,
    limit: usize,
    /// Types of the keys.
    fields: Vec<(ArrowType, SortOptions)>,
    /// Made when there are more rows than the limit.
    order: Option<RowOrder>,
    held: Vec<Vec<ArrayRef>>,
    rows: usize,
    bound: Option<OwnedRow>,
    /// The keys of the row that the bound is of.
    last: Vec<ArrayRef>,
}

impl TopK {
    /// For rows of columns `types`, ordered by the columns that `keys` name.
    pub fn new(types: &[ArrowType], keys: &[SortKey], limit: usize) -> Result<TopK> {
        let keys: Vec<(usize, SortOptions)> = keys.iter().map(|k| (k.index as usize, SortOptions::from(*k))).collect();
        let fields = keys
            .iter()
            .map(|(index, options)| match types.get(*index) {
                Some(ty) => Ok((ty.clone(), *options)),
                None => Err(Error::Plan(format!("a sort key names column {index} of {}", types.len()))),
            })
            .collect::<Result<Vec<_>>>()?;
        Ok(TopK { keys, limit, fields, order: None, held: Vec::new(), rows: 0, bound: None, last: Vec::new() })
    }

    /// Positions of the rows with these key values that may still be among the first; `None` while all may. What else a
    /// row has need not be read for the others.
    pub fn better(&self, keys: &[ArrayRef]) -> Result<Option<Vec<u32>>> {
        let (Some(bound), Some(order)) = (&self.bound, &self.order) else { return Ok(None) };
        let bound = bound.row();
        let rows = keys.first().map_or(0, |key| key.len());
        if rows <= FEW_ROWS {
            let encoded = order.rows(keys)?;
            return Ok(Some((0..rows).filter(|i| encoded.row(*i) < bound).map(|i| i as u32).collect()));
        }
        // Most rows lose on their first key, so only the others are encoded.
        let key = |((_, options), index): (&(usize, SortOptions), u32)| SortKey { index, descending: options.descending, nulls_first: options.nulls_first };
        let sort_keys: Vec<SortKey> = self.keys.iter().zip(0..).map(key).collect();
        let near = rows_not_after(rows, &sort_keys, &self.last, |key, chosen| match chosen.len() == rows {
            true => Ok(keys[key].clone()),
            false => gather::take(keys[key].as_ref(), &UInt32Array::from(chosen.to_vec())),
        })?;
        let encoded = order.rows(&take(keys, &UInt32Array::from(near.clone()))?)?;
        Ok(Some(near.into_iter().zip(encoded.iter()).filter(|(_, row)| *row < bound).map(|(at, _)| at).collect()))
    }

    /// Whether enough rows are held for [`TopK::better`] to leave some out.
    pub fn is_bounded(&self) -> bool {
        self.bound.is_some()
    }

    /// The keys of the last row held, one value each: rows that come after it are not among the first any more. Empty while all may
    /// be.
    pub fn last(&self) -> &[ArrayRef] {
        &self.last
    }

    /// Offers rows.
    pub fn push(&mut self, columns: &[ArrayRef]) -> Result<()> {
        let rows = columns.first().map_or(0, |c| c.len());
        if rows == 0 || self.limit == 0 {
            return Ok(());
        }
        let keys: Vec<ArrayRef> = self.keys.iter().map(|(i, _)| columns[*i].clone()).collect();
        let columns = match self.better(&keys)? {
            None => columns.to_vec(),
            Some(better) if better.is_empty() => return Ok(()),
            Some(better) => take(columns, &UInt32Array::from(better))?,
        };
        self.rows += columns[0].len();
        self.held.push(columns);
        // The sooner there is a bound, the more rows are left out; many rows are not sorted for it.
        let first = self.bound.is_none() && (self.limit..=SLACK).contains(&self.rows);
        if first || self.rows >= self.limit.saturating_mul(2).max(self.limit.saturating_add(SLACK)) {
            self.cut()?;
        }
        Ok(())
    }

    /// Leaves out what comes too late among the rows held, if it is worth it: the next rows then meet the nearest bound that there is.
    pub fn settle(&mut self) -> Result<()> {
        let unbounded = self.bound.is_none() && self.rows >= self.limit;
        if self.limit > 0 && (unbounded || self.rows > self.limit.saturating_add(self.limit / 4)) {
            self.cut()?;
        }
        Ok(())
    }

    /// Sorts what is held and keeps the first `limit`.
    fn cut(&mut self) -> Result<()> {
        if let [columns] = self.held.as_slice()
            && self.rows < self.limit
            && self.is_ordered(columns)
        {
            return Ok(());
        }
        let columns = concat(&std::mem::take(&mut self.held))?;
        let keys: Vec<_> = self.keys.iter().map(|(i, options)| (columns[*i].clone(), *options)).collect();
        let columns = take(&columns, &sort_indices(&keys, Some(self.limit))?)?;
        self.rows = columns.first().map_or(0, |c| c.len());
        if self.rows == self.limit {
            let last: Vec<ArrayRef> = self.keys.iter().map(|(i, _)| columns[*i].slice(self.limit - 1, 1)).collect();
            let order = match &mut self.order {
                Some(order) => order,
                none => none.insert(RowOrder::new(&self.fields)?),
            };
            self.bound = Some(order.rows(&last)?.row(0).owned());
            self.last = last;
        }
        self.held.push(columns);
        Ok(())
    }

    /// Few rows that are in order already, as groups by the key that orders them are.
    fn is_ordered(&self, columns: &[ArrayRef]) -> bool {
        let plainly = || Plainly::new(self.keys.iter().map(|(i, options)| (&columns[*i], *options)));
        self.rows <= FEW_ROWS
            && plainly().is_some_and(|rows| (1..self.rows).all(|row| rows.compare(row - 1, row) != Ordering::Greater))
    }

    /// Bytes held.
    pub fn size(&self) -> usize {
        column_bytes(self.held.iter().flatten())
    }

    /// The rows in order; `None` when there were none.
    pub fn finish(mut self) -> Result<Option<Vec<ArrayRef>>> {
        if self.rows == 0 {
            return Ok(None);
        }
        self.cut()?;
        Ok(self.held.pop())
    }
}
