//! The order of a sort: which columns, and how two rows compare.

use std::cmp::Ordering;

use segfmt::DataType;
use segfmt::value::{ordered_f64, ordered_i64, ordered_prefix};

use crate::column::{Chunk, Column, Data, Loc};
use crate::parallel;
use crate::places::Places;

/// Columns to sort by, the first the most significant. Nulls sort as their default value.
#[derive(Debug, Clone)]
pub(crate) struct SortOrder {
    columns: Vec<usize>,
    types: Vec<DataType>,
    /// Whether equal keys mean equal values, so that rows need no further comparison.
    exact: bool,
}

/// Bits that a value takes in a key; a byte string has its beginning there.
fn bits(t: DataType) -> (u32, bool) {
    match t {
        DataType::Boolean => (8, true),
        DataType::Int => (32, true),
        DataType::Long | DataType::Timestamp | DataType::Float | DataType::Double => (64, true),
        DataType::BigDecimal | DataType::String | DataType::Json | DataType::Bytes => (64, false),
    }
}

fn key(column: &Column, t: DataType, row: usize) -> u64 {
    match &column.data {
        // The bits are the value's distance from the smallest: an unsigned number of the same order.
        Data::I32(v) => u64::from((v[row] as u32) ^ (1 << 31)),
        Data::Bool(v) => u64::from(v[row]),
        Data::I64(v) => ordered_i64(v[row]),
        Data::F32(v) => ordered_f64(f64::from(v[row])),
        Data::F64(v) => ordered_f64(v[row]),
        Data::Bytes { offsets, data } => {
            debug_assert!(!bits(t).1);
            ordered_prefix(&data[offsets[row] as usize..offsets[row + 1] as usize])
        }
        Data::Narrow { numbers, .. } if t == DataType::Int => u64::from((numbers.get(row) as u32) ^ (1 << 31)),
        Data::Narrow { numbers, .. } => ordered_i64(numbers.get(row)),
        Data::Ids { .. } => unreachable!("sort columns are not numbered"),
    }
}

impl SortOrder {
    pub(crate) fn columns(&self) -> &[usize] {
        &self.columns
    }

    pub(crate) fn new(columns: Vec<usize>, types: &[DataType]) -> Self {
        let types: Vec<DataType> = columns.iter().map(|c| types[*c]).collect();
        let mut free = 64u32;
        let exact = types.iter().all(|t| {
            let (width, whole) = bits(*t);
            let fits = whole && width <= free;
            free = free.saturating_sub(width);
            fits
        });
        Self { columns, types, exact }
    }

    /// Bytes that [`SortOrder::sorted`] needs for a row beside the rows.
    pub(crate) fn row_bytes(&self) -> u64 {
        if self.exact && self.types.iter().map(|t| bits(*t).0).sum::<u32>() <= 32 { 16 } else { 32 }
    }

    /// Keys of a chunk's rows: smaller rows have no greater keys.
    pub(crate) fn keys(&self, chunk: &Chunk) -> Vec<u64> {
        let mut keys = vec![0u64; chunk.rows];
        let mut free = 64;
        for (&c, &t) in self.columns.iter().zip(&self.types) {
            let (width, _) = bits(t);
            let column = &chunk.columns[c];
            // What does not fit any more is cut at its low end; `compare` decides then.
            let (shift_up, shift_down) = if width <= free { (free - width, 0) } else { (0, width - free) };
            for (row, k) in keys.iter_mut().enumerate() {
                *k |= key(column, t, row) >> shift_down << shift_up;
            }
            if width >= free {
                break;
            }
            free -= width;
        }
        keys
    }

    /// Compares two rows that have the same key.
    #[inline]
    pub(crate) fn compare(&self, a: &Chunk, row_a: usize, b: &Chunk, row_b: usize) -> Ordering {
        if self.exact { Ordering::Equal } else { self.compare_values(a, row_a, b, row_b) }
    }

    fn compare_values(&self, a: &Chunk, row_a: usize, b: &Chunk, row_b: usize) -> Ordering {
        for (&c, &t) in self.columns.iter().zip(&self.types) {
            let (a, b) = (&a.columns[c], &b.columns[c]);
            let order = match (&a.data, &b.data) {
                (Data::Bytes { offsets: oa, data: da }, Data::Bytes { offsets: ob, data: db }) => {
                    da[oa[row_a] as usize..oa[row_a + 1] as usize].cmp(&db[ob[row_b] as usize..ob[row_b + 1] as usize])
                }
                _ => key(a, t, row_a).cmp(&key(b, t, row_b)),
            };
            if order != Ordering::Equal {
                return order;
            }
        }
        Ordering::Equal
    }

    /// Where the rows of these chunks, counted over all of them, belong; equal rows stay as they came. `None` where they are
    /// in order already.
    pub(crate) fn sorted(&self, chunks: &[Chunk], threads: usize) -> Option<Places> {
        let mut keys = parallel::map(threads, chunks.iter().collect(), |chunk| self.keys(chunk)).concat();
        if self.exact && keys.is_sorted() {
            return None;
        }
        let (least, greatest) = keys.iter().fold((u64::MAX, 0), |(a, b), k| (a.min(*k), b.max(*k)));
        if self.exact && greatest - least <= u64::from(u32::MAX) {
            // Key and row fit one number: the fastest sort there is.
            for (row, key) in keys.iter_mut().enumerate() {
                *key = (*key - least) << 32 | row as u64;
            }
            parallel::sort(threads, &mut keys, Ord::cmp);
            return Some(Places::new(&keys.into_iter().map(|key| key as u32).collect::<Vec<_>>()));
        }
        let places = chunks.iter().enumerate().flat_map(|(i, chunk)| (0..chunk.rows).map(move |row| Loc::new(i, row)));
        let mut entries: Vec<(u64, Loc)> = keys.into_iter().zip(places).collect();
        if self.exact {
            parallel::sort(threads, &mut entries, Ord::cmp);
        } else {
            parallel::sort(threads, &mut entries, |(ka, a), (kb, b)| {
                ka.cmp(kb)
                    .then_with(|| self.compare_values(&chunks[a.chunk()], a.row(), &chunks[b.chunk()], b.row()))
                    .then_with(|| a.cmp(b))
            });
        }
        let mut starts = vec![0; chunks.len() + 1];
        chunks.iter().enumerate().for_each(|(i, chunk)| starts[i + 1] = starts[i] + chunk.rows);
        let rows: Vec<u32> = entries.into_iter().map(|(_, l)| (starts[l.chunk()] + l.row()) as u32).collect();
        Some(Places::new(&rows))
    }
}
