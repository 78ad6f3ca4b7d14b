//! Rows in memory, read in the order of a sort.
//!
//! Fixed-width columns are moved into that order at once. Strings stay in their chunks and are copied only when they are
//! read, because they are most of the bytes and whoever reads them needs a copy anyway.

use std::ops::Range;
use std::sync::Arc;

use segfmt::{Bitmap, DataType};

use super::rows::{Joined, joined};
use crate::column::{Chunk, Column, Data, Loc};
use crate::intern::Dict;
use crate::parallel;
use crate::places::Places;

/// Strings that are located before any is copied, so that their cache misses overlap.
const LOOKUP_ROWS: usize = 1024;

pub(crate) struct SortedRows {
    rows: usize,
    columns: Vec<SortedColumn>,
    /// The input position of each sorted row. Empty if all columns were moved.
    sources: Vec<Loc>,
}

enum SortedColumn {
    Moved(Column),
    Strings(Strings),
}

/// A string column in input order. Its first parts may hold dictionary ids.
struct Strings {
    parts: Vec<Column>,
    dict: Option<Arc<Dict>>,
    has_nulls: bool,
    mean_bytes: usize,
}

/// Whether the sort leaves a column with this part where it is.
pub(super) fn stays(part: &Column) -> bool {
    part.lists.is_none() && matches!(part.data, Data::Bytes { .. })
}

impl SortedRows {
    /// Without `places` the rows are in order already. The parts of a moved column are freed as soon as it is done.
    pub(super) fn new(chunks: Vec<Chunk>, places: Option<&Places>, types: &[DataType], threads: usize) -> Self {
        let lengths: Vec<usize> = chunks.iter().map(|chunk| chunk.rows).collect();
        let rows = lengths.iter().sum();
        let mut columns: Vec<(DataType, Vec<Column>)> = types.iter().map(|ty| (*ty, Vec::new())).collect();
        for chunk in chunks {
            columns.iter_mut().zip(chunk.columns).for_each(|((_, parts), part)| parts.push(part));
        }
        let columns = parallel::map(threads, columns, |(ty, parts)| {
            if parts.iter().any(stays) {
                return SortedColumn::Strings(Strings::new(parts, rows));
            }
            let whole = joined(&parts, ty);
            drop(parts);
            SortedColumn::Moved(if let Some(places) = places { whole.in_order(places, ty) } else { whole })
        });
        let mut sources = Vec::new();
        if columns.iter().any(|column| matches!(column, SortedColumn::Strings(_))) {
            sources.reserve_exact(rows);
            for (chunk, length) in lengths.into_iter().enumerate() {
                sources.extend((0..length).map(|row| Loc::new(chunk, row)));
            }
            if let Some(places) = places {
                sources = places.order(sources);
            }
        }
        Self { rows, columns, sources }
    }

    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    pub(super) fn column(&self, column: usize, ty: DataType, rows: Range<usize>) -> Column {
        match &self.columns[column] {
            SortedColumn::Moved(whole) => {
                let mut out = Joined::new(ty, rows.len() as u64, 0);
                out.append(whole, rows);
                out.column()
            }
            SortedColumn::Strings(strings) => strings.gather(&self.sources[rows]),
        }
    }
}

impl Strings {
    fn new(parts: Vec<Column>, rows: usize) -> Self {
        let bytes: u64 = parts.iter().map(|part| part.data.string_bytes()).sum();
        Self {
            dict: parts.iter().find_map(|part| part.data.dict()).cloned(),
            has_nulls: parts.iter().any(|part| part.nulls.is_some()),
            mean_bytes: (bytes as usize).div_ceil(rows.max(1)),
            parts,
        }
    }

    fn gather(&self, sources: &[Loc]) -> Column {
        let dict = self.dict.as_ref().map(|dict| dict.read());
        let value = |source: &Loc| match (&self.parts[source.chunk()].data, &dict) {
            (Data::Bytes { offsets, data }, _) => {
                &data[offsets[source.row()] as usize..offsets[source.row() + 1] as usize]
            }
            (Data::Narrow { numbers, .. }, Some(dict)) => dict.get(numbers.get(source.row()) as u32),
            _ => unreachable!("a stored chunk holds strings or narrowed ids of them"),
        };
        let (mut offsets, mut data) = (Vec::with_capacity(sources.len() + 1), Vec::new());
        offsets.push(0);
        data.reserve(sources.len() * self.mean_bytes);
        let mut values: Vec<&[u8]> = Vec::new();
        for some in sources.chunks(LOOKUP_ROWS) {
            values.clear();
            values.extend(some.iter().map(value));
            let bytes: usize = values.iter().map(|value| value.len()).sum();
            if bytes > data.capacity() - data.len() {
                // Doubling would exceed the memory that the column is allowed.
                data.reserve_exact(bytes + data.len() / 8);
            }
            for value in &values {
                data.extend_from_slice(value);
                offsets.push(data.len() as u64);
            }
        }
        let is_null = |row: usize| self.parts[sources[row].chunk()].is_null(sources[row].row());
        let nulls = self.has_nulls.then(|| Bitmap::from_fn(sources.len(), is_null));
        Column { data: Data::Bytes { offsets, data }, nulls, lists: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build::order::SortOrder;
    use crate::intern::Interner;
    use proptest::prelude::*;

    const TYPES: [DataType; 2] = [DataType::Int, DataType::String];

    fn chunk(rows: &[(i32, Option<String>)], interner: Option<&mut Interner>) -> Chunk {
        let keys = Column { data: Data::I32(rows.iter().map(|row| row.0).collect()), nulls: None, lists: None };
        let mut data = Data::with_capacity(DataType::String, 0, 0);
        rows.iter().for_each(|row| data.push_bytes(row.1.as_deref().unwrap_or("null").as_bytes()));
        let data = if let Some(interner) = interner { interner.column(data) } else { data };
        let nulls = Some(Bitmap::from_fn(rows.len(), |row| rows[row].1.is_none())).filter(|n| n.count_ones() > 0);
        Chunk { rows: rows.len(), columns: vec![keys, Column { data, nulls, lists: None }] }.narrowed()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn any_range_equals_a_stable_sort(
            mut rows in proptest::collection::vec((0..9, proptest::option::weighted(0.99, "[ab]{0,20}")), 1..3000),
            interned_chunks in 0..4usize,
            skipped in 0..50usize,
        ) {
            let mut interner = Interner::new(1);
            let make = |(n, rows)| chunk(rows, (n < interned_chunks).then_some(&mut interner));
            let chunks: Vec<Chunk> = rows.chunks(400).enumerate().map(make).collect();
            let places = SortOrder::new(vec![0], &TYPES).sorted(&chunks, 2);
            let sorted = SortedRows::new(chunks, places.as_ref(), &TYPES, 2);
            rows.sort_by_key(|row| row.0);
            let skipped = skipped.min(rows.len() - 1);
            let Column { data, nulls, .. } = sorted.column(1, DataType::String, skipped..rows.len());
            let Data::Bytes { offsets, data } = data.expanded() else { panic!("not strings") };
            prop_assert_eq!(offsets.len(), rows.len() - skipped + 1);
            for (row, (_, expected)) in rows[skipped..].iter().enumerate() {
                let found = &data[offsets[row] as usize..offsets[row + 1] as usize];
                prop_assert_eq!(found, expected.as_deref().unwrap_or("null").as_bytes());
                prop_assert_eq!(nulls.as_ref().is_some_and(|nulls| nulls.get(row)), expected.is_none());
            }
        }
    }
}
