//! An answer as Parquet. BIG_DECIMAL is text there, since its values have no common scale.

use super::{Columns, Sink};
use anyhow::{Context, Result, bail};
use arrow_array::builder::{
    BinaryBuilder, BooleanBuilder, Date32Builder, Float32Builder, Float64Builder, Int32Builder, Int64Builder,
    StringBuilder, TimestampMillisecondBuilder,
};
use arrow_array::{ArrayRef, ListArray, RecordBatch};
use arrow_buffer::{NullBuffer, OffsetBuffer};
use arrow_schema::{Field, Schema};
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;
use serde_json::value::RawValue;
use std::fs::File;
use std::sync::Arc;

/// Rows that wait in memory.
const BATCH_ROWS: usize = 64 << 10;

pub struct Parquet {
    /// Until the columns are known.
    file: Option<File>,
    writer: Option<ArrowWriter<File>>,
    columns: Vec<Column>,
    rows: usize,
}

impl Parquet {
    pub fn new(file: File) -> Parquet {
        Parquet { file: Some(file), writer: None, columns: Vec::new(), rows: 0 }
    }

    /// Writes the rows that wait. The first time it makes the schema: fields know their types from their arrays.
    fn flush(&mut self) -> Result<()> {
        let arrays: Vec<(&str, ArrayRef)> =
            self.columns.iter_mut().map(|column| (column.name.as_str(), column.values.take(column.array))).collect();
        self.rows = 0;
        let fields: Vec<Field> =
            arrays.iter().map(|(name, array)| Field::new(*name, array.data_type().clone(), true)).collect();
        let schema = Arc::new(Schema::new(fields));
        if let Some(file) = self.file.take() {
            let properties = WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default()));
            let writer = ArrowWriter::try_new(file, schema.clone(), Some(properties.build()));
            self.writer = Some(writer.context("begin a Parquet file")?);
        }
        let batch = RecordBatch::try_new(schema, arrays.into_iter().map(|(_, array)| array).collect())?;
        match &mut self.writer {
            Some(writer) => writer.write(&batch).context("write Parquet"),
            None => Ok(()),
        }
    }
}

impl Sink for Parquet {
    fn columns(&mut self, columns: &Columns) -> Result<()> {
        for (name, data_type) in columns.column_names.iter().zip(&columns.column_data_types) {
            let (element, array) = match data_type.strip_suffix("_ARRAY") {
                Some(element) => (element, true),
                None => (data_type.as_str(), false),
            };
            self.columns.push(Column { name: name.clone(), array, values: Values::of(element) });
        }
        Ok(())
    }

    fn row(&mut self, row: &RawValue) -> Result<()> {
        let cells: Vec<&RawValue> = serde_json::from_str(row.get()).context("read a row of the answer")?;
        for (column, cell) in self.columns.iter_mut().zip(cells) {
            let taken = column.values.push(cell.get(), column.array);
            taken.with_context(|| format!("column {} has the value {}", column.name, cell.get()))?;
        }
        self.rows += 1;
        if self.rows == BATCH_ROWS { self.flush() } else { Ok(()) }
    }

    fn field(&mut self, _: &str, _: &RawValue) -> Result<()> {
        Ok(())
    }

    fn end(&mut self) -> Result<()> {
        if self.rows > 0 || self.writer.is_none() {
            self.flush()?;
        }
        match self.writer.take() {
            Some(writer) => writer.close().map(drop).context("end the Parquet file"),
            None => Ok(()),
        }
    }
}

struct Column {
    name: String,
    array: bool,
    values: Values,
}

/// The values of a column, or the elements of its arrays.
struct Values {
    builder: Builder,
    lengths: Vec<usize>,
    present: Vec<bool>,
}

enum Builder {
    Int(Int32Builder),
    Long(Int64Builder),
    Float(Float32Builder),
    Double(Float64Builder),
    Boolean(BooleanBuilder),
    Date(Date32Builder),
    Time(TimestampMillisecondBuilder),
    Text(StringBuilder),
    Bytes(BinaryBuilder),
}

impl Values {
    fn of(data_type: &str) -> Values {
        let builder = match data_type {
            "INT" => Builder::Int(Int32Builder::new()),
            "LONG" => Builder::Long(Int64Builder::new()),
            "FLOAT" => Builder::Float(Float32Builder::new()),
            "DOUBLE" => Builder::Double(Float64Builder::new()),
            "BOOLEAN" => Builder::Boolean(BooleanBuilder::new()),
            "DATE" => Builder::Date(Date32Builder::new()),
            "TIMESTAMP" => Builder::Time(TimestampMillisecondBuilder::new()),
            "BYTES" => Builder::Bytes(BinaryBuilder::new()),
            _ => Builder::Text(StringBuilder::new()),
        };
        Values { builder, lengths: Vec::new(), present: Vec::new() }
    }

    /// Takes a cell as the broker wrote it.
    fn push(&mut self, json: &str, array: bool) -> Result<()> {
        if !array {
            return self.builder.push(json);
        }
        let elements: Option<Vec<&RawValue>> = serde_json::from_str(json)?;
        self.present.push(elements.is_some());
        self.lengths.push(elements.as_ref().map_or(0, Vec::len));
        elements.into_iter().flatten().try_for_each(|element| self.builder.push(element.get()))
    }

    fn take(&mut self, array: bool) -> ArrayRef {
        let values = self.builder.finish();
        if !array {
            return values;
        }
        let offsets = OffsetBuffer::from_lengths(std::mem::take(&mut self.lengths));
        let nulls = NullBuffer::from(std::mem::take(&mut self.present));
        let field = Arc::new(Field::new("item", values.data_type().clone(), true));
        Arc::new(ListArray::new(field, offsets, values, Some(nulls)))
    }
}

impl Builder {
    fn push(&mut self, json: &str) -> Result<()> {
        // NaN and the infinities are texts.
        let text = || if json.starts_with('"') { serde_json::from_str::<String>(json) } else { Ok(json.to_owned()) };
        let value = if json == "null" { None } else { Some(text()?) };
        match self {
            Builder::Int(values) => values.append_option(value.map(|v| v.parse()).transpose()?),
            Builder::Long(values) => values.append_option(value.map(|v| v.parse()).transpose()?),
            Builder::Float(values) => values.append_option(value.map(|v| v.parse()).transpose()?),
            Builder::Double(values) => values.append_option(value.map(|v| v.parse()).transpose()?),
            Builder::Boolean(values) => values.append_option(value.map(|v| v.parse()).transpose()?),
            Builder::Text(values) => values.append_option(value),
            Builder::Date(values) => values.append_option(value.as_deref().map(epoch_day).transpose()?),
            Builder::Time(values) => {
                match value.map(|v| shard_plan::datetime::parse_timestamp(&v).context("no time")) {
                    None => values.append_null(),
                    Some(ms) => values.append_value(ms?),
                }
            }
            Builder::Bytes(values) => match value.map(|v| cluster_types::hex::decode(&v)) {
                None => values.append_null(),
                Some(Some(bytes)) => values.append_value(bytes),
                Some(None) => bail!("no hexadecimal digits"),
            },
        }
        Ok(())
    }

    fn finish(&mut self) -> ArrayRef {
        match self {
            Builder::Int(values) => Arc::new(values.finish()),
            Builder::Long(values) => Arc::new(values.finish()),
            Builder::Float(values) => Arc::new(values.finish()),
            Builder::Double(values) => Arc::new(values.finish()),
            Builder::Boolean(values) => Arc::new(values.finish()),
            Builder::Date(values) => Arc::new(values.finish()),
            Builder::Time(values) => Arc::new(values.finish()),
            Builder::Text(values) => Arc::new(values.finish()),
            Builder::Bytes(values) => Arc::new(values.finish()),
        }
    }
}

fn epoch_day(date: &str) -> Result<i32> {
    let midnight = shard_plan::datetime::parse_timestamp(&format!("{date} 00:00:00")).context("not a date")?;
    i32::try_from(shard_plan::datetime::calendar::day_of(midnight)).context("the date is out of Parquet's range")
}
