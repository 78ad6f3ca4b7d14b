//! Decodes columns side by side into batches.

use crate::chunks::Chunks;
use crate::dictionary;
use crate::error::{Result, damaged, ensure};
use crate::ids::Ids;
use crate::indexes::Indexes;
use crate::memory::Reservation;
use crate::metadata::Column;
use crate::packed::BLOCK_VALUES;
use crate::values::Values;
use arrow_array::{ArrayRef, BooleanArray, ListArray, RecordBatch, RecordBatchOptions};
use arrow_buffer::OffsetBuffer;
use arrow_schema::{Field, Fields, Schema, SchemaRef};
use roaring::RoaringBitmap;
use std::sync::Arc;

const BATCH_ROWS: usize = 8192;
/// Shared evenly among the columns. Each may exceed its share by one row.
const BATCH_BYTES: usize = 64 << 20;

/// The rows of a segment in their stored order. It ends after the first error.
pub struct Reader {
    schema: SchemaRef,
    columns: Vec<ColumnReader>,
    column_bytes: usize,
    row: usize,
    rows: usize,
}

impl Reader {
    pub(crate) fn new(indexes: Option<&Indexes<'_>>, columns: &[Column], rows: usize, limit: usize) -> Result<Reader> {
        let memory = Reservation::with_limit(limit);
        let open = |column: &Column| {
            Some(ColumnReader::open(indexes?, column, rows, &memory).map_err(|error| error.in_column(&column.name)))
        };
        Ok(Reader {
            schema: Arc::new(Schema::new(columns.iter().map(Column::field).collect::<Fields>())),
            columns: columns.iter().filter_map(open).collect::<Result<_>>()?,
            column_bytes: BATCH_BYTES.min(limit / 4) / columns.len().max(1),
            row: 0,
            rows,
        })
    }

    fn batch(&mut self) -> Result<RecordBatch> {
        // Columns stop at the same rows, unless long values end one early.
        let boundary = (self.row + 1).next_multiple_of(BATCH_ROWS).min(self.rows);
        let mut decoded = Vec::with_capacity(self.columns.len());
        for reader in &mut self.columns {
            let array = match reader.leftover.take() {
                Some(leftover) => Ok(leftover),
                None => reader.decode(self.row, boundary, self.column_bytes),
            };
            decoded.push(array.map_err(|error| error.in_column(&reader.column.name))?);
        }
        let len = decoded.iter().map(|(array, _)| array.len()).min().unwrap_or(boundary - self.row);
        let mut arrays = Vec::with_capacity(decoded.len());
        for (reader, (array, memory)) in self.columns.iter_mut().zip(decoded) {
            arrays.push(array.slice(0, len));
            reader.leftover = (array.len() > len).then(|| (array.slice(len, array.len() - len), memory));
        }
        let options = RecordBatchOptions::new().with_row_count(Some(len));
        RecordBatch::try_new_with_options(self.schema.clone(), arrays, &options).map_err(damaged)
    }
}

impl Iterator for Reader {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Result<RecordBatch>> {
        let batch = (self.row < self.rows).then(|| self.batch())?;
        self.row = batch.as_ref().map_or(self.rows, |batch| self.row + batch.num_rows());
        Some(batch)
    }
}

enum Forward {
    Raw(Chunks),
    Encoded { ids: Ids, dictionary: Values },
}

impl Forward {
    #[inline]
    fn append_row(&mut self, values: &mut Values) -> Result<()> {
        match self {
            Forward::Raw(chunks) => chunks.append_row(values),
            Forward::Encoded { ids, dictionary } => ids.next_row(|id| values.push_from(dictionary, id as usize)),
        }
    }
}

/// The value that every row stores, whether or not it is null.
pub(crate) fn constant_value(
    indexes: &Indexes<'_>,
    column: &Column,
    rows: usize,
    limit: usize,
) -> Result<Option<Vec<u8>>> {
    let rows_to_read = match column.dictionary {
        Some(encoding) if encoding.cardinality > 1 => return Ok(None),
        Some(_) => 1,
        None => rows,
    };
    let mut reader = ColumnReader::open(indexes, column, rows, &Reservation::with_limit(limit))?;
    let mut next = || -> Result<Option<Vec<u8>>> {
        let mut values = Values::new(column.data_type, reader.memory.reserve(0)?);
        reader.forward.append_row(&mut values)?;
        Ok(values.into_single())
    };
    let first = next()?;
    for _ in 1..rows_to_read {
        if first.is_none() || next()? != first {
            return Ok(None);
        }
    }
    Ok(first)
}

struct ColumnReader {
    column: Column,
    rows: usize,
    forward: Forward,
    nulls: RoaringBitmap,
    /// Decoded rows that the last batch had no room for.
    leftover: Option<(ArrayRef, Reservation)>,
    memory: Reservation,
}

impl ColumnReader {
    fn open(indexes: &Indexes<'_>, column: &Column, rows: usize, memory: &Reservation) -> Result<ColumnReader> {
        // A forward index holds up to two blocks of integers.
        let mut memory = memory.reserve(2 * 4 * BLOCK_VALUES)?;
        let index = indexes.forward(column)?;
        let forward = match column.dictionary {
            None => Forward::Raw(Chunks::open(index, column, rows, memory.reserve(0)?)?),
            Some(encoding) => Forward::Encoded {
                ids: Ids::open(index, encoding, column.multi_value, rows, &mut memory)?,
                dictionary: dictionary::read(indexes.dictionary(column)?, column.data_type, encoding, &memory)?,
            },
        };
        let mut nulls = RoaringBitmap::new();
        if let Some(vector) = indexes.null_vector(column)? {
            memory.grow(2 * vector.len())?;
            nulls = RoaringBitmap::deserialize_from(&vector.read()?[..]).map_err(damaged)?;
            ensure(nulls.max().is_none_or(|row| (row as usize) < rows), "the null vector has too many rows")?;
        }
        Ok(ColumnReader { column: column.clone(), rows, forward, nulls, leftover: None, memory })
    }

    /// Decodes at least one row.
    fn decode(&mut self, start: usize, end: usize, bytes_max: usize) -> Result<(ArrayRef, Reservation)> {
        let mut values = Values::new(self.column.data_type, self.memory.reserve(0)?);
        let (mut row, mut list_offsets) = (start, vec![0]);
        while row == start || row < end && values.bytes() < bytes_max {
            self.forward.append_row(&mut values)?;
            if self.column.multi_value {
                list_offsets.push(values.len() as i32);
            }
            row += 1;
        }
        if let Forward::Encoded { ids, .. } = &mut self.forward
            && row == self.rows
        {
            ids.finish()?;
        }
        let (mut array, memory) = values.into_array()?;
        if self.column.multi_value {
            let item = Field::new_list_field(array.data_type().clone(), true);
            array = Arc::new(ListArray::new(item.into(), OffsetBuffer::new(list_offsets.into()), array, None));
        }
        if !self.nulls.is_empty() {
            let is_null = BooleanArray::new((start..row).map(|row| self.nulls.contains(row as u32)).collect(), None);
            array = arrow_select::nullif::nullif(&array, &is_null).map_err(damaged)?;
        }
        Ok((array, memory))
    }
}
