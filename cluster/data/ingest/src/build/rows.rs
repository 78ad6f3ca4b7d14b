//! The rows of one segment, wherever they lie, read one column at a time.

use std::ops::Range;
use std::sync::Arc;

use segfmt::{Bitmap, DataType};

use super::sorted::SortedRows;
use super::spill::Run;
use crate::column::{Chunk, Column, Data, append};
use crate::error::Result;
use crate::narrow::Narrow;

pub(crate) enum SegmentRows {
    /// Rows `range` of chunks in memory, counted over all of them.
    Memory { chunks: Arc<Vec<Chunk>>, range: Range<u64> },
    /// Rows `range` of a sort in memory.
    Sorted { rows: Arc<SortedRows>, range: Range<u64> },
    /// Rows `range` of a run.
    Disk { run: Arc<Run>, range: Range<u64> },
}

impl SegmentRows {
    pub(crate) fn rows(&self) -> u64 {
        match self {
            SegmentRows::Memory { range, .. } | SegmentRows::Sorted { range, .. } | SegmentRows::Disk { range, .. } => {
                range.end - range.start
            }
        }
    }

    /// Column `c` of all rows.
    pub(crate) fn column(&self, c: usize, data_type: DataType) -> Result<Column> {
        match self {
            SegmentRows::Memory { chunks, range } => {
                let parts = overlaps(chunks.iter().map(|c| c.rows), range);
                let strings = parts.iter().map(|(i, _)| chunks[*i].columns[c].data.string_bytes()).sum();
                let mut out = Joined::new(data_type, self.rows(), strings);
                for (i, rows) in parts {
                    out.append(&chunks[i].columns[c], rows);
                }
                Ok(out.column())
            }
            SegmentRows::Sorted { rows, range } => {
                Ok(rows.column(c, data_type, range.start as usize..range.end as usize))
            }
            SegmentRows::Disk { run, range } => {
                let parts = overlaps((0..run.chunk_count()).map(|i| run.chunk_rows(i)), range);
                let strings = parts.iter().map(|(i, _)| run.string_bytes(*i, c)).sum();
                let mut out = Joined::new(data_type, self.rows(), strings);
                for (i, rows) in parts {
                    out.append(&run.read_column(i, c)?, rows);
                }
                Ok(out.column())
            }
        }
    }
}

/// A column being put together from parts.
pub(super) struct Joined {
    data_type: DataType,
    rows: usize,
    strings: usize,
    column: Option<Column>,
}

impl Joined {
    /// For so many rows, with so many bytes of strings as they are: a large column that grew by doubling would need twice
    /// its memory.
    pub(super) fn new(data_type: DataType, rows: u64, strings: u64) -> Self {
        let size = |n: u64| usize::try_from(n).unwrap_or(0);
        Self { data_type, rows: size(rows), strings: size(strings), column: None }
    }

    pub(super) fn append(&mut self, part: &Column, rows: Range<usize>) {
        let column = self.column.get_or_insert_with(|| Column {
            data: Data::with_capacity(self.data_type, self.rows, self.strings),
            nulls: None,
            lists: part.lists.is_some().then(|| vec![0]),
        });
        append(column, part, rows.start, rows.end);
    }

    pub(super) fn column(self) -> Column {
        let t = self.data_type;
        self.column.unwrap_or_else(|| Column { data: Data::with_capacity(t, 0, 0), nulls: None, lists: None })
    }
}

/// The rows of all parts, one after the other; numbers stay narrow.
pub(super) fn joined(parts: &[Column], data_type: DataType) -> Column {
    let rows = parts.iter().map(Column::rows).sum::<usize>();
    let dict = parts.first().and_then(|part| part.data.dict());
    let numbers: Option<Vec<&Narrow>> = parts
        .iter()
        .map(|part| match &part.data {
            Data::Narrow { numbers, dict: of_part } if of_part.is_some() == dict.is_some() => Some(numbers),
            _ => None,
        })
        .collect();
    let Some(numbers) = numbers else {
        let strings = parts.iter().map(|part| part.data.string_bytes()).sum();
        let mut whole = Joined::new(data_type, rows as u64, strings);
        parts.iter().for_each(|part| whole.append(part, 0..part.rows()));
        return whole.column();
    };
    let mut nulls = parts.iter().any(|part| part.nulls.is_some()).then(Bitmap::default);
    if let Some(nulls) = &mut nulls {
        parts.iter().for_each(|part| (0..part.rows()).for_each(|row| nulls.push(part.is_null(row))));
    }
    Column { data: Data::Narrow { numbers: Narrow::join(&numbers), dict: dict.cloned() }, nulls, lists: None }
}

/// The chunks that hold rows of `range`, each with which of its rows.
fn overlaps(chunk_rows: impl Iterator<Item = usize>, range: &Range<u64>) -> Vec<(usize, Range<usize>)> {
    let mut out = Vec::new();
    let mut start = 0u64;
    for (i, rows) in chunk_rows.enumerate() {
        let end = start + rows as u64;
        let (from, to) = (range.start.max(start), range.end.min(end));
        if from < to {
            out.push((i, (from - start) as usize..(to - start) as usize));
        }
        start = end;
        if start >= range.end {
            break;
        }
    }
    out
}
