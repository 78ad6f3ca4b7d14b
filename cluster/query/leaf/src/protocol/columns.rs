//! A small record batch as its bare buffers. For a few rows, Arrow IPC's metadata costs more than the query.

use super::{Failure, malformed, next_section};
use arrow_array::cast::AsArray;
use arrow_array::{
    Array, ArrayRef, GenericByteArray, RecordBatch, RecordBatchOptions, make_array, types::ByteArrayType,
};
use arrow_buffer::{ArrowNativeType, Buffer};
use arrow_data::ArrayData;
use arrow_schema::{DataType, Field, Schema, TimeUnit};
use bytes::{Buf, BufMut, Bytes};
use shard_plan::wire;
use std::sync::Arc;

/// In place of the number of columns: a section with Arrow IPC follows.
const IPC: u32 = u32::MAX;

/// A column's code is its position here. Only add to the end.
const TYPES: [DataType; 13] = [
    DataType::Boolean,
    DataType::Int32,
    DataType::Int64,
    DataType::UInt32,
    DataType::UInt64,
    DataType::Float32,
    DataType::Float64,
    DataType::Timestamp(TimeUnit::Millisecond, None),
    DataType::Decimal128(38, 0),
    DataType::Utf8,
    DataType::Binary,
    DataType::LargeBinary,
    DataType::UInt8,
];

fn put(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(bytes);
}

/// The names of the columns are not kept.
pub(super) fn encode(batch: &RecordBatch, out: &mut Vec<u8>) -> Result<(), Failure> {
    let types = &TYPES;
    let code = |column: &ArrayRef| types.iter().position(|known| known == column.data_type());
    let Some(codes) = batch.columns().iter().map(code).collect::<Option<Vec<_>>>() else {
        out.put_u32_le(IPC);
        put(out, &wire::encode_batches(&batch.schema(), std::slice::from_ref(batch))?);
        return Ok(());
    };
    out.put_u32_le(codes.len() as u32);
    out.put_u32_le(batch.num_rows() as u32);
    for (column, code) in batch.columns().iter().zip(codes) {
        out.put_u8(code as u8);
        put(out, &column.nulls().map(|nulls| nulls.inner().sliced()).unwrap_or_default());
        match column.data_type() {
            DataType::Boolean => put(out, &column.as_boolean().values().sliced()),
            DataType::Utf8 => put_bytes(out, column.as_string::<i32>()),
            DataType::Binary => put_bytes(out, column.as_binary::<i32>()),
            DataType::LargeBinary => put_bytes(out, column.as_binary::<i64>()),
            other => {
                let (data, width) = (column.to_data(), other.primitive_width().expect("the other types are numbers"));
                put(out, &data.buffers()[0][data.offset() * width..][..data.len() * width]);
            }
        }
    }
    Ok(())
}

fn put_bytes<T: ByteArrayType>(out: &mut Vec<u8>, column: &GenericByteArray<T>) {
    let offsets = column.value_offsets();
    let (first, last) = (offsets[0], offsets[column.len()]);
    put(out, &Buffer::from_iter(offsets.iter().map(|offset| *offset - first)));
    put(out, &column.value_data()[first.as_usize()..last.as_usize()]);
}

pub(super) fn decode(frame: &mut Bytes) -> Result<RecordBatch, Failure> {
    let count = frame.try_get_u32_le().map_err(malformed)?;
    if count == IPC {
        let bytes = next_section(frame)?;
        let batch = wire::decode_batches(&bytes, bytes.len()).map_err(malformed)?.pop();
        return batch.ok_or_else(|| malformed("a batch is missing"));
    }
    let rows = frame.try_get_u32_le().map_err(malformed)? as usize;
    let (mut fields, mut columns, types) = (Vec::new(), Vec::new(), &TYPES);
    for _ in 0..count {
        let code = frame.try_get_u8().map_err(malformed)?;
        let ty =
            types.get(usize::from(code)).ok_or_else(|| malformed(format_args!("column type {code} is unknown")))?;
        // Copied, because values must be aligned.
        let mut buffer = || next_section(frame).map(|section| Buffer::from(&section[..]));
        let nulls = Some(buffer()?).filter(|nulls| !nulls.is_empty());
        let is_variable = matches!(ty, DataType::Utf8 | DataType::Binary | DataType::LargeBinary);
        let buffers = (0..1 + usize::from(is_variable)).map(|_| buffer()).collect::<Result<_, _>>()?;
        columns
            .push(make_array(ArrayData::try_new(ty.clone(), rows, nulls, 0, buffers, Vec::new()).map_err(malformed)?));
        fields.push(Field::new("", ty.clone(), true));
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options).map_err(malformed)
}
