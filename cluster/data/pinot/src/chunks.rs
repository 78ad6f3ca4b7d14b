//! Forward indexes of columns without a dictionary: a header, a table of chunks, and the compressed chunks.

use crate::codec::Codec;
use crate::error::{Error, Result, ensure};
use crate::memory::Reservation;
use crate::metadata::Column;
use crate::packed::Packed;
use crate::region::{Region, int_at, slice, take, take_int};
use crate::values::Values;

/// In a table entry of [`Layout::BySize`]: the chunk is one row's bytes and nothing else.
const OVERSIZED_ROW: u32 = 1 << 31;

#[derive(Clone, Copy)]
enum Layout {
    /// Each chunk but the last has `rows` rows, after as many offsets unless they have a fixed `width`.
    ByRows { rows: usize, width: Option<usize>, long_offsets: bool },
    /// Rows of variable width from version 4 on. A chunk starts with its row count and offsets. These and the table
    /// are little-endian.
    BySize,
}

/// Where a chunk starts.
#[derive(Clone, Copy, Default)]
struct Entry {
    row: usize,
    offset: usize,
    oversized: bool,
}

pub(crate) struct Chunks {
    layout: Layout,
    codec: Codec,
    multi_value: bool,
    /// Up to version 4, a list of numbers starts with its length.
    counted_lists: bool,
    rows: usize,
    table: Packed,
    /// What the table's offsets refer to.
    data: Region,
    current: Entry,
    next: Entry,
    chunk: Vec<u8>,
    memory: Reservation,
    row: usize,
}

impl Chunks {
    pub fn open(index: Region, column: &Column, rows: usize, memory: Reservation) -> Result<Chunks> {
        if index.starts_with(b"CLP.")? {
            return Err(Error::Unsupported("CLP compression".into()));
        }
        let mut rest = index.clone();
        let [version] = rest.take_ints()?;
        if !(2..=5).contains(&version) {
            return Err(Error::Unsupported(format!("raw forward index version {version}")));
        }
        let width = column.data_type.width().filter(|_| !column.multi_value);
        let (layout, codec, table, data, first_offset);
        if version >= 4 && width.is_none() {
            let [_target_size, compression, table_end] = rest.take_ints()?;
            ensure(table_end > 16 && table_end % 8 == 0, "the table of chunks has an invalid size")?;
            table = Packed::take(&mut rest, (table_end - 16) / 4, 32)?;
            (layout, codec, first_offset, data) = (Layout::BySize, Codec::new(compression, true)?, 0, rest);
        } else {
            let [chunks, chunk_rows, _longest, total_rows, compression, table_start] = rest.take_ints()?;
            let matches = total_rows == rows && chunk_rows > 0 && chunks == rows.div_ceil(chunk_rows);
            ensure(matches && table_start == 28, "the forward index's header does not match the metadata")?;
            let long_offsets = version > 2;
            table = Packed::take(&mut rest, if long_offsets { 2 * chunks } else { chunks }, 32)?;
            layout = Layout::ByRows { rows: chunk_rows, width, long_offsets };
            (codec, first_offset, data) = (Codec::new(compression, false)?, index.len() - rest.len(), index);
        }
        let (multi_value, counted_lists) = (column.multi_value, version < 5);
        let (current, next, chunk, row) = Default::default();
        let mut chunks =
            Chunks { layout, codec, multi_value, counted_lists, rows, table, data, current, next, chunk, memory, row };
        chunks.next = chunks.read_entry()?;
        ensure(chunks.next.row == 0 && chunks.next.offset == first_offset, "the first chunk is misplaced")?;
        Ok(chunks)
    }

    pub fn append_row(&mut self, values: &mut Values) -> Result<()> {
        if self.row == self.next.row {
            self.read_chunk()?;
        }
        self.row += 1;
        let mut bytes = self.row_bytes(self.row - 1 - self.current.row)?;
        if !self.multi_value {
            return values.push(bytes);
        }
        if let Some(width) = values.width() {
            let count = if self.counted_lists { take_int(&mut bytes)? } else { bytes.len() / width };
            values.push(take(&mut bytes, count * width)?)?;
        } else {
            let count = take_int(&mut bytes)?;
            for len in take(&mut bytes, count * 4)?.as_chunks().0 {
                values.push(take(&mut bytes, u32::from_be_bytes(*len) as usize)?)?;
            }
        }
        ensure(bytes.is_empty(), "a multi-value row is longer than its values")
    }

    /// After the last entry, returns the end of the index.
    fn read_entry(&mut self) -> Result<Entry> {
        if self.table.remaining() == 0 {
            return Ok(Entry { row: self.rows, offset: self.data.len(), oversized: false });
        }
        let entry = match self.layout {
            Layout::ByRows { rows, long_offsets, .. } => {
                let chunk = self.rows.div_ceil(rows) - (self.table.remaining() >> usize::from(long_offsets));
                let high = if long_offsets { self.table.next()? as usize } else { 0 };
                Entry { row: chunk * rows, offset: high << 32 | self.table.next()? as usize, oversized: false }
            }
            Layout::BySize => {
                let (row, offset) = (self.table.next()?.swap_bytes(), self.table.next()?.swap_bytes() as usize);
                Entry { row: (row & !OVERSIZED_ROW) as usize, offset, oversized: row & OVERSIZED_ROW != 0 }
            }
        };
        ensure(entry.row < self.rows, "the forward index has too many rows").map(|()| entry)
    }

    fn read_chunk(&mut self) -> Result<()> {
        (self.current, self.next) = (self.next, self.read_entry()?);
        let compressed = self.data.slice(self.current.offset..self.next.offset)?;
        self.chunk = Vec::new();
        self.memory.resize(0)?;
        let _input = self.memory.reserve(compressed.len())?;
        self.chunk = self.codec.decompress(&compressed.read()?, &mut self.memory)?;
        let count = self.next.row.saturating_sub(self.current.row);
        let matches = match self.layout {
            Layout::ByRows { width: Some(width), .. } => self.chunk.len() == count * width,
            Layout::ByRows { rows, .. } => self.row_offset(0)? == 4 * rows,
            Layout::BySize if self.current.oversized => count == 1,
            Layout::BySize => self.row_offset(0)? == 4 + 4 * count,
        };
        ensure(count > 0 && matches, "a chunk has the wrong number of rows")
    }

    fn row_offset(&self, row: usize) -> Result<usize> {
        Ok(match self.layout {
            Layout::ByRows { width: Some(width), .. } => row * width,
            Layout::ByRows { .. } => int_at(&self.chunk, 4 * row)? as usize,
            Layout::BySize if self.current.oversized => 0,
            Layout::BySize => int_at(&self.chunk, 4 + 4 * row)?.swap_bytes() as usize,
        })
    }

    fn row_bytes(&self, row: usize) -> Result<&[u8]> {
        let is_last = self.current.row + row + 1 == self.next.row;
        slice(&self.chunk, self.row_offset(row)?..if is_last { self.chunk.len() } else { self.row_offset(row + 1)? })
    }
}
