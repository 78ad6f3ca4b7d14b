//! Writes version 4 of Pinot's DataTable. All numbers are big-endian.
//!
//! ```text
//!   version, rows, columns | offset and length of the next five sections
//!   exceptions | string dictionary | schema | fixed-width rows, then the null bitmaps' places | variable data | statistics
//! ```

use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef, new_null_array};
use bytes::BufMut;
use cluster_broker::ScanBatch;
use cluster_sql::{ResultColumn, SqlError};
use cluster_types::ErrorCode;
use roaring::RoaringBitmap;
use segfmt::DataType;
use shard_plan::gather::array_bytes;
use shard_plan::{Scalar, Type};
use std::collections::HashMap;

const VERSION: usize = 4;
const HEADER_BYTES: usize = 13 * 4;
const NUM_DOCS_SCANNED: u32 = 2;
const BLOCK_ROWS_MAX: usize = 8192;
/// Of the values in Arrow's form. A larger row gets a block of its own.
const BLOCK_BYTES: usize = 128 << 10;
/// Even as BYTES it fits the 128 MiB that Pinot's clients accept.
const ROW_BYTES_MAX: usize = 16 << 20;

/// The last block of a scan.
pub(super) fn statistics(rows: u64) -> Vec<u8> {
    let mut statistics = Vec::new();
    statistics.put_u32(1);
    statistics.put_u32(NUM_DOCS_SCANNED);
    statistics.put_u64(rows);
    assemble(0, 0, [&[]; 4], &statistics)
}

/// A block of the rows from `start` on, and how many it has.
pub(super) fn next_block(batch: &ScanBatch, start: usize) -> Result<(Vec<u8>, usize), SqlError> {
    let mut count = BLOCK_ROWS_MAX.min(batch.rows.num_rows() - start);
    loop {
        let rows = batch.rows.slice(start, count);
        let bytes: usize = rows.columns().iter().map(|array| array_bytes(array.as_ref())).sum();
        if bytes > BLOCK_BYTES && count > 1 {
            count /= 2;
        } else if bytes > ROW_BYTES_MAX {
            let message = format!("a row has {bytes} bytes and the limit is {ROW_BYTES_MAX}; select fewer columns");
            return Err(SqlError::new(ErrorCode::ServerResourceLimitExceeded, message));
        } else {
            return Ok((encode(batch, rows.columns(), count)?, count));
        }
    }
}

fn encode(
    ScanBatch { columns, defaults, .. }: &ScanBatch,
    arrays: &[ArrayRef],
    rows: usize,
) -> Result<Vec<u8>, SqlError> {
    let schema = schema(columns)?;
    let defaults = columns.iter().zip(defaults).map(|(column, value)| default_array(column.ty.data, value.as_ref()));
    let defaults = defaults.collect::<Result<Vec<_>, _>>()?;
    let mut offsets = vec![0_usize];
    for column in columns {
        offsets.push(offsets[offsets.len() - 1] + width(column.ty));
    }
    let row_bytes = offsets[columns.len()];

    let (mut fixed, mut heap) = (vec![0; rows * row_bytes], Heap::new());
    let mut order: Vec<usize> = (0..columns.len()).collect();
    order.sort_by_key(|at| columns[*at].ty != Type::BYTES);
    for at in order {
        let ty = columns[at].ty;
        for (row, cells) in fixed.chunks_exact_mut(row_bytes).enumerate() {
            let cell = match ty.multi {
                true => heap.list(ty.data, &arrays[at], row, &defaults[at])?,
                false => heap.value(ty.data, &arrays[at], row, &defaults[at])?,
            };
            cells[offsets[at]..offsets[at + 1]].copy_from_slice(&cell.to_be_bytes()[8 - width(ty)..]);
        }
    }
    for array in arrays {
        fixed.put_u64(heap.null_bitmap(array));
    }
    heap.dictionary[..4].copy_from_slice(&(heap.entries as u32).to_be_bytes());
    Ok(assemble(rows, columns.len(), [&heap.dictionary, &schema, &fixed, &heap.variable], &[0; 4]))
}

fn assemble(rows: usize, columns: usize, sections: [&[u8]; 4], statistics: &[u8]) -> Vec<u8> {
    let no_exceptions: &[u8] = &[0; 4];
    let sections = || [no_exceptions].into_iter().chain(sections);
    let (mut header, mut offset) = (vec![VERSION, rows, columns], HEADER_BYTES);
    for section in sections() {
        header.extend([offset, section.len()]);
        offset += section.len();
    }
    let mut block = Vec::with_capacity(offset + 4 + statistics.len());
    header.into_iter().for_each(|number| block.put_u32(number as u32));
    sections().for_each(|section| block.put_slice(section));
    put_with_length(&mut block, statistics);
    block
}

fn schema(columns: &[ResultColumn]) -> Result<Vec<u8>, SqlError> {
    let mut schema = Vec::new();
    schema.put_u32(columns.len() as u32);
    columns.iter().for_each(|column| put_with_length(&mut schema, column.name.as_bytes()));
    for ResultColumn { name, ty } in columns {
        let element = Type::single(ty.data);
        let type_name = match ty.data {
            _ if !ty.multi => element.to_string(),
            DataType::Bytes | DataType::BigDecimal => {
                let message = format!("Pinot's blocks cannot hold `{name}`, an array of {element}; leave it out");
                return Err(SqlError::planning(message));
            }
            DataType::Json => "STRING_ARRAY".to_owned(),
            _ => format!("{element}_ARRAY"),
        };
        put_with_length(&mut schema, type_name.as_bytes());
    }
    Ok(schema)
}

fn width(ty: Type) -> usize {
    use DataType::{Boolean, Float, Int, Json, String};
    if !ty.multi && matches!(ty.data, Int | Boolean | Float | String | Json) { 4 } else { 8 }
}

/// What stands in the place of a null. Trino shows it, because it does not read the null bitmaps.
fn default_array(data: DataType, default: Option<&Scalar>) -> Result<ArrayRef, SqlError> {
    let ty = Type::single(data);
    Ok(match default.filter(|value| value.ty() == ty) {
        Some(value) => shard_plan::repeat(value, 1)?,
        // It holds a zero or an empty value.
        None => new_null_array(&ty.arrow(), 1),
    })
}

fn put_with_length(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn reference(offset: usize, length: usize) -> u64 {
    (offset as u64) << 32 | length as u64
}

/// The sections that cells refer to. Each method returns a cell.
struct Heap<'a> {
    dictionary: Vec<u8>,
    entries: usize,
    ids: HashMap<&'a str, usize>,
    variable: Vec<u8>,
}

impl<'a> Heap<'a> {
    /// Starts with an empty string and an unused byte. Pinot 0.12 cannot read an empty array from an empty section.
    fn new() -> Heap<'a> {
        Heap { dictionary: vec![0; 8], entries: 1, ids: HashMap::new(), variable: vec![0] }
    }

    fn value(
        &mut self,
        data: DataType,
        array: &'a ArrayRef,
        row: usize,
        default: &'a ArrayRef,
    ) -> Result<u64, SqlError> {
        let (array, row) = if array.is_null(row) { (default, 0) } else { (array, row) };
        Ok(match data {
            DataType::Int => array.as_primitive::<Int32Type>().value(row) as u64,
            DataType::Long => array.as_primitive::<Int64Type>().value(row) as u64,
            DataType::Timestamp => array.as_primitive::<TimestampMillisecondType>().value(row) as u64,
            DataType::Float => array.as_primitive::<Float32Type>().value(row).to_bits().into(),
            DataType::Double => array.as_primitive::<Float64Type>().value(row).to_bits(),
            DataType::Boolean => array.as_boolean().value(row).into(),
            DataType::String | DataType::Json => self.string(array.as_string::<i32>().value(row)),
            DataType::Bytes => self.bytes(array.as_binary::<i32>().value(row)),
            DataType::BigDecimal if array.is_null(row) => self.append(&[0; 3]),
            DataType::BigDecimal => self.decimal(array.as_binary::<i64>().value(row))?,
        })
    }

    fn list(
        &mut self,
        data: DataType,
        array: &'a ArrayRef,
        row: usize,
        default: &'a ArrayRef,
    ) -> Result<u64, SqlError> {
        let lists = array.as_list::<i32>();
        let range = lists.value_offsets()[row] as usize..lists.value_offsets()[row + 1] as usize;
        let (elements, range) = if array.is_null(row) { (default, 0..1) } else { (lists.values(), range) };
        let cell = reference(self.variable.len(), range.len());
        for at in range {
            let element = self.value(data, elements, at, default)?;
            self.variable.put_slice(&element.to_be_bytes()[8 - width(Type::single(data))..]);
        }
        Ok(cell)
    }

    fn string(&mut self, text: &'a str) -> u64 {
        let id = *self.ids.entry(text).or_insert(self.entries);
        if id == self.entries {
            put_with_length(&mut self.dictionary, text.as_bytes());
            self.entries += 1;
        }
        id as u64
    }

    /// Trino reads BYTES as a string, so it takes the offset for a dictionary id. That entry gets the value in hexadecimal,
    /// and empty ones keep ids and offsets equal. So these columns must be written first.
    fn bytes(&mut self, value: &[u8]) -> u64 {
        if value.is_empty() {
            return reference(0, 0);
        }
        debug_assert_eq!(self.entries, self.variable.len());
        self.dictionary.put_u32(2 * value.len() as u32);
        let digits = value.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        self.dictionary.extend(digits.map(|digit| b"0123456789abcdef"[usize::from(digit)]));
        self.dictionary.put_bytes(0, 4 * (value.len() - 1));
        self.entries += value.len();
        self.append(value)
    }

    /// Two bytes of scale, then the unscaled value in two's complement. Pinot's versions disagree on negative scales.
    fn decimal(&mut self, stored: &[u8]) -> Result<u64, SqlError> {
        let value = shard_plan::decimal_ops::decode(stored)?;
        let scale = i16::try_from(value.fractional_digit_count())
            .map_err(|_| SqlError::execution("Pinot's blocks cannot hold a BIG_DECIMAL with a scale beyond 32767"))?
            .max(0);
        let (unscaled, _) = value.with_scale(scale.into()).into_bigint_and_exponent();
        Ok(self.append(&[&scale.to_be_bytes()[..], &unscaled.to_signed_bytes_be()[..]].concat()))
    }

    fn null_bitmap(&mut self, array: &ArrayRef) -> u64 {
        let mut bytes = Vec::new();
        if array.null_count() > 0 {
            let rows: RoaringBitmap = (0..array.len() as u32).filter(|row| array.is_null(*row as usize)).collect();
            rows.serialize_into(&mut bytes).expect("writing to memory cannot fail");
        }
        self.append(&bytes)
    }

    fn append(&mut self, bytes: &[u8]) -> u64 {
        self.variable.put_slice(bytes);
        reference(self.variable.len() - bytes.len(), bytes.len())
    }
}
