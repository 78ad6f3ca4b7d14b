//! Encodes Arrow arrays as an in-memory segfmt column, so that the packed kernels can scan them.

use super::ColumnHandle;
use super::segment::SegmentSource;
use super::stored::Store;
use crate::error::{Error, Result};
use crate::io::memory::{Block, mapped_len};
use crate::memory;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType, new_null_array};
use segfmt::{Bitmap, ColumnInput, ColumnSpec, DataType, Segment, SegmentInfo, SegmentWriter, Value, Values};
use shard_plan::Type;
use std::sync::Arc;

pub(crate) fn type_of(spec: &ColumnSpec) -> Type {
    Type { data: spec.data_type, multi: spec.multi_value }
}

/// Encodes the concatenation of `arrays`, which have the column's type. Also returns the size in bytes.
pub(crate) fn encode(
    segment: &str,
    spec: &ColumnSpec,
    arrays: &[ArrayRef],
    block_rows: u32,
) -> Result<(ColumnHandle, u64)> {
    // The column outlives the query that may have caused this call.
    let _uncharged = memory::charge(None);
    let (opened, block) = write(spec, arrays, block_rows)
        .map_err(|e| shard_plan::Error::Plan(format!("cannot encode rows of segment {segment}: {e}")))
        .map_err(Error::from)?;
    let bytes = mapped_len(block.as_slice().len()) as u64;
    Ok((SegmentSource::new(opened, Store::Memory(Arc::new(block)), segment.into(), 0).column_at(0), bytes))
}

fn write(spec: &ColumnSpec, arrays: &[ArrayRef], block_rows: u32) -> segfmt::Result<(Segment, Block)> {
    let rows = arrays.iter().map(|array| array.len()).sum();
    let mut buffers = Buffers { offsets: vec![0], ..Buffers::default() };
    let (mut nulls, mut lists, mut first) = (Bitmap::new(rows), vec![0], 0);
    for array in arrays {
        if let Some(valid) = array.nulls() {
            (!valid.inner()).set_indices().for_each(|row| nulls.set(first + row));
        }
        first += array.len();
        let Some(list) = array.as_list_opt::<i32>() else {
            buffers.extend(array, &spec.default_null);
            continue;
        };
        // A null list is stored as one default element.
        let null = new_null_array(&list.value_type(), 1);
        for elements in list.iter() {
            buffers.extend(elements.as_ref().unwrap_or(&null), &spec.default_null);
            lists.push(buffers.len as u32);
        }
    }
    let input = ColumnInput {
        values: buffers.values(spec.data_type),
        nulls: Some(&nulls),
        lists: spec.multi_value.then_some(&lists[..]),
    };
    let info = SegmentInfo { rows: rows as u64, ..SegmentInfo::default() };
    let mut writer = SegmentWriter::with_block_rows(Vec::new(), info, block_rows)?;
    writer.allow_fsst(true);
    writer.write_column(spec, input)?;
    let (summary, bytes) = writer.finish_into()?;
    Ok((Segment::open(&bytes, summary.bytes)?, Block::copy_of(&bytes)?))
}

/// Writer input. Only the fields for the column's type are filled.
#[derive(Default)]
struct Buffers {
    len: usize,
    ints: Vec<i32>,
    longs: Vec<i64>,
    floats: Vec<f32>,
    doubles: Vec<f64>,
    bytes: Vec<u8>,
    offsets: Vec<u64>,
}

impl Buffers {
    /// Appends an array, with `default` in place of nulls.
    fn extend(&mut self, array: &ArrayRef, default: &Value) {
        self.len += array.len();
        match default {
            Value::Int(v) => extend_numbers::<Int32Type>(&mut self.ints, array, *v),
            Value::Long(v) => extend_numbers::<Int64Type>(&mut self.longs, array, *v),
            Value::Timestamp(v) => extend_numbers::<TimestampMillisecondType>(&mut self.longs, array, *v),
            Value::Float(v) => extend_numbers::<Float32Type>(&mut self.floats, array, *v),
            Value::Double(v) => extend_numbers::<Float64Type>(&mut self.doubles, array, *v),
            Value::Boolean(v) => self.bytes.extend(array.as_boolean().iter().map(|b| u8::from(b.unwrap_or(*v)))),
            Value::String(v) | Value::Json(v) => {
                self.extend_bytes(array.as_string::<i32>().iter().map(|s| s.unwrap_or(v).as_bytes()));
            }
            Value::Bytes(v) => self.extend_bytes(array.as_binary::<i32>().iter().map(|b| b.unwrap_or(v))),
            Value::BigDecimal(v) => self.extend_bytes(array.as_binary::<i64>().iter().map(|b| b.unwrap_or(v))),
        }
    }

    fn extend_bytes<'a>(&mut self, values: impl Iterator<Item = &'a [u8]>) {
        self.offsets.extend(values.map(|value| {
            self.bytes.extend_from_slice(value);
            self.bytes.len() as u64
        }));
    }

    fn values(&self, data: DataType) -> Values<'_> {
        match data {
            DataType::Int => Values::I32(&self.ints),
            DataType::Long | DataType::Timestamp => Values::I64(&self.longs),
            DataType::Float => Values::F32(&self.floats),
            DataType::Double => Values::F64(&self.doubles),
            DataType::Boolean => Values::Bool(&self.bytes),
            _ => Values::Bytes { offsets: &self.offsets, data: &self.bytes },
        }
    }
}

fn extend_numbers<T: ArrowPrimitiveType>(out: &mut Vec<T::Native>, array: &ArrayRef, default: T::Native) {
    let array = array.as_primitive::<T>();
    match array.null_count() {
        0 => out.extend_from_slice(array.values()),
        _ => out.extend(array.iter().map(|value| value.unwrap_or(default))),
    }
}
