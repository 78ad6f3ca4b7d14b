//! The rows of an answer, sent as the client asks for them.

use super::encode::{self, Cell};
use super::error::PgError;
use super::spill::{PAGE_BYTES, SpillFile};
use crate::types::{declared_ty, type_of};
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef, RecordBatch};
use bytes::{BufMut, BytesMut};
use cluster_broker::answer::AnswerRows;
use cluster_pgcatalog::{Ty, Value, row_bytes};
use cluster_sql::{Description, ResultColumn, ResultType};
use pgwire::messages::data::{FieldDescription, RowDescription};
use segfmt::DataType;
use shard_plan::cast::cast_array;
use shard_plan::datetime::Zone;
use std::sync::Arc;

/// Bytes after which rows are sent.
const CHUNK_BYTES: usize = 64 * 1024;

#[derive(Debug, Clone, PartialEq)]
pub struct Column {
    pub name: String,
    pub ty: Ty,
    /// The digits after the point that a `numeric` has at least.
    scale: u16,
    /// The zone that a `timestamptz` is shown in.
    zone: Zone,
}

pub fn result_columns(columns: &[ResultColumn], description: &Description, zone: Zone) -> Arc<[Column]> {
    let column = |(at, column): (usize, &ResultColumn)| {
        let declared = description.type_of(at);
        let scale = if let Some(ResultType::Decimal(scale)) = declared { scale } else { 0 };
        Column { name: column.name.clone(), ty: declared_ty(column.ty, declared), scale, zone }
    };
    columns.iter().enumerate().map(column).collect()
}

/// Which columns the client wants in binary form: all alike, or each by itself.
#[derive(Debug, Clone, Default)]
pub struct Formats(Vec<i16>);

impl Formats {
    pub fn new(codes: Vec<i16>) -> Formats {
        Formats(codes)
    }

    pub fn is_binary(&self, column: usize) -> bool {
        let code = if self.0.len() == 1 { self.0.first() } else { self.0.get(column) };
        code == Some(&1)
    }
}

pub fn description(columns: &[Column], formats: &Formats) -> RowDescription {
    let fields = columns.iter().enumerate().map(|(n, column)| {
        let len = column.ty.info().map_or(-1, |info| info.len as i16);
        let format = i16::from(formats.is_binary(n));
        FieldDescription::new(column.name.replace('\0', ""), 0, 0, column.ty.0, len, -1, format)
    });
    RowDescription::new(fields.collect())
}

#[derive(Debug)]
pub struct Rows {
    pub columns: Arc<[Column]>,
    data: Data,
    /// Rows that are left.
    left: usize,
}

#[derive(Debug)]
enum Data {
    /// What is left of each batch.
    Arrow(std::collections::VecDeque<RecordBatch>),
    Catalog(std::vec::IntoIter<Vec<Value>>),
    /// A file and the next row in it.
    Spilled(Arc<SpillFile>, usize),
}

impl Rows {
    pub fn of_answer(answer: AnswerRows, columns: Arc<[Column]>) -> Rows {
        let left = answer.batches.iter().map(RecordBatch::num_rows).sum();
        Rows { columns, data: Data::Arrow(answer.batches.into()), left }
    }

    pub fn of_catalog(columns: Vec<(String, Ty)>, rows: Vec<Vec<Value>>) -> Rows {
        let columns = columns.into_iter().map(|(name, ty)| Column { name, ty, scale: 0, zone: Zone::Utc }).collect();
        Rows { columns, left: rows.len(), data: Data::Catalog(rows.into_iter()) }
    }

    pub fn len(&self) -> usize {
        self.left
    }

    /// Memory that the rows hold on to.
    pub fn bytes(&self) -> usize {
        match &self.data {
            Data::Arrow(batches) => batches.iter().map(RecordBatch::get_array_memory_size).sum(),
            Data::Catalog(rows) => rows.as_slice().iter().map(|row| size_of_val(row) + row_bytes(row)).sum(),
            Data::Spilled(..) => PAGE_BYTES,
        }
    }

    /// The batches in memory.
    pub fn batches(&self) -> Vec<RecordBatch> {
        if let Data::Arrow(batches) = &self.data { batches.iter().cloned().collect() } else { Vec::new() }
    }

    /// Replaces the batches by a file of the same rows.
    pub fn read_from(&mut self, file: SpillFile) {
        self.data = Data::Spilled(Arc::new(file), 0);
    }

    /// The answer in the types that the client was told before the values of the parameters were known.
    pub fn conform(mut self, told: &Arc<[Column]>) -> Result<Rows, PgError> {
        let same = self.columns.iter().map(|column| column.ty).eq(told.iter().map(|column| column.ty));
        if let (false, Data::Arrow(batches)) = (same, &mut self.data) {
            for batch in batches {
                let cast = |((array, from), to): ((&ArrayRef, &Column), &Column)| {
                    cast_array(array, type_of(from.ty), type_of(to.ty), false)
                };
                let arrays = batch.columns().iter().zip(self.columns.iter()).zip(told.iter()).map(cast);
                let arrays = arrays.collect::<Result<Vec<_>, _>>().map_err(cluster_sql::SqlError::from)?;
                let fields = arrays.iter().zip(told.iter());
                let fields = fields.map(|(array, column)| (column.name.clone(), array.clone(), true));
                *batch = RecordBatch::try_from_iter_with_nullable(fields)
                    .map_err(|error| PgError::new("XX000", error.to_string()))?;
            }
            self.columns = told.clone();
        }
        Ok(self)
    }

    /// The next rows, at most `count`.
    pub fn take(&mut self, count: usize) -> Rows {
        let count = count.min(self.left);
        self.left -= count;
        let data = match &mut self.data {
            Data::Spilled(file, next) => {
                *next += count;
                Data::Spilled(file.clone(), *next - count)
            }
            Data::Catalog(rows) => Data::Catalog(rows.take(count).collect::<Vec<_>>().into_iter()),
            Data::Arrow(batches) => {
                let (mut taken, mut missing) = (std::collections::VecDeque::new(), count);
                while missing > 0 {
                    let Some(batch) = batches.pop_front() else { break };
                    let rows = missing.min(batch.num_rows());
                    taken.push_back(batch.slice(0, rows));
                    if rows < batch.num_rows() {
                        batches.push_front(batch.slice(rows, batch.num_rows() - rows));
                    }
                    missing -= rows;
                }
                Data::Arrow(taken)
            }
        };
        Rows { columns: self.columns.clone(), data, left: count }
    }

    /// Appends rows until there are enough bytes to send.
    pub fn write(&mut self, formats: &Formats, out: &mut BytesMut) -> Result<(), PgError> {
        let count = i16::try_from(self.columns.len())
            .map_err(|_| PgError::new("54011", "PostgreSQL's protocol has at most 32,767 columns"))?;
        let columns = self.columns.clone();
        let mut written = 0;
        match &mut self.data {
            Data::Spilled(file, next) => {
                let batch = file
                    .read(*next, self.left)
                    .map_err(|error| PgError::new("58030", format!("cannot read a spilled cursor: {error}")))?;
                let left = batch.num_rows();
                let mut page = Rows { columns, data: Data::Arrow([batch].into()), left };
                page.write(formats, out)?;
                written = left - page.left;
                *next += written;
            }
            Data::Catalog(rows) => {
                while out.len() < CHUNK_BYTES
                    && let Some(row) = rows.next()
                {
                    data_row(count, out, |out| {
                        let mut values = row.iter().zip(columns.iter()).enumerate();
                        values.try_for_each(|(n, (value, column))| {
                            catalog_field(value, column.ty, formats.is_binary(n), out)
                        })
                    })?;
                    written += 1;
                }
            }
            Data::Arrow(batches) => {
                while out.len() < CHUNK_BYTES
                    && let Some(batch) = batches.pop_front()
                {
                    let arrays = batch.columns().iter().zip(columns.iter()).enumerate();
                    let arrays: Vec<Source<'_>> = arrays
                        .map(|(n, (array, column))| Source { array, column, binary: formats.is_binary(n) })
                        .collect();
                    let mut row = 0;
                    while row < batch.num_rows() && out.len() < CHUNK_BYTES {
                        data_row(count, out, |out| arrays.iter().try_for_each(|array| array.write(row, out)))?;
                        row += 1;
                    }
                    written += row;
                    if row < batch.num_rows() {
                        batches.push_front(batch.slice(row, batch.num_rows() - row));
                    }
                }
            }
        }
        self.left -= written;
        Ok(())
    }
}

fn data_row(
    columns: i16,
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Result<(), PgError>,
) -> Result<(), PgError> {
    let start = out.len();
    out.put_u8(b'D');
    let at = out.len();
    out.put_i32(0);
    out.put_i16(columns);
    let written = write(out).and_then(|()| {
        i32::try_from(out.len() - at)
            .map_err(|_| PgError::new("54000", "a row is longer than PostgreSQL's protocol can say"))
    });
    match written {
        Ok(length) => {
            out[at..at + 4].copy_from_slice(&length.to_be_bytes());
            Ok(())
        }
        // The error follows the last whole row.
        Err(error) => {
            out.truncate(start);
            Err(error)
        }
    }
}

fn catalog_field(value: &Value, ty: Ty, binary: bool, out: &mut BytesMut) -> Result<(), PgError> {
    match (value, ty.element()) {
        (Value::Array(values), Some(element)) => {
            encode::array(values.iter().map(|value| Cell::of(value).unwrap_or(Cell::Null)), element, binary, out)
        }
        (value, _) => match Cell::of(value) {
            Some(cell) => encode::field(cell, ty, binary, out),
            None => encode::field(Cell::Text(&value.text()), Ty::TEXT, binary, out),
        },
    }
}

/// A column of a batch.
struct Source<'a> {
    array: &'a ArrayRef,
    column: &'a Column,
    binary: bool,
}

impl Source<'_> {
    fn write(&self, row: usize, out: &mut BytesMut) -> Result<(), PgError> {
        let ty = self.column.ty;
        let Some(element) = ty.element() else {
            return encode::field(self.declared(cell(self.array, type_of(ty).data, row), ty), ty, self.binary, out);
        };
        if self.array.is_null(row) {
            out.put_i32(-1);
            return Ok(());
        }
        let list = self.array.as_list::<i32>();
        let (from, to) = (list.value_offsets()[row], list.value_offsets()[row + 1]);
        let data = type_of(element).data;
        // Offsets of a list are not negative.
        let cells = (from as usize..to as usize).map(|at| self.declared(cell(list.values(), data, at), element));
        encode::array(cells, element, self.binary, out)
    }

    fn declared<'a>(&'a self, cell: Cell<'a>, ty: Ty) -> Cell<'a> {
        match (cell, ty) {
            (Cell::Timestamp(ms), Ty::DATE) => Cell::Date(ms),
            (Cell::Timestamp(ms), Ty::TIMESTAMPTZ) => Cell::TimestampTz(ms, &self.column.zone),
            (Cell::Decimal(value), _) if self.column.scale > 0 => Cell::Scaled(value, self.column.scale),
            _ => cell,
        }
    }
}

fn cell(array: &ArrayRef, data: DataType, row: usize) -> Cell<'_> {
    if array.is_null(row) {
        return Cell::Null;
    }
    match data {
        DataType::Int => Cell::Int(array.as_primitive::<Int32Type>().value(row).into()),
        DataType::Long => Cell::Int(array.as_primitive::<Int64Type>().value(row)),
        DataType::Float => Cell::Float(array.as_primitive::<Float32Type>().value(row)),
        DataType::Double => Cell::Double(array.as_primitive::<Float64Type>().value(row)),
        DataType::Boolean => Cell::Bool(array.as_boolean().value(row)),
        DataType::Timestamp => Cell::Timestamp(array.as_primitive::<TimestampMillisecondType>().value(row)),
        DataType::String | DataType::Json => Cell::Text(array.as_string::<i32>().value(row)),
        DataType::Bytes => Cell::Bytes(array.as_binary::<i32>().value(row)),
        DataType::BigDecimal => Cell::Decimal(array.as_binary::<i64>().value(row)),
    }
}
