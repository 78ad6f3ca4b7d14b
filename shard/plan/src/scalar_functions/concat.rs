//! Row-wise concatenation of string columns, written straight into one buffer.

use super::shapes::{MAX_TEXT, reserve_text};
use crate::error::Result;
use crate::eval::value::Strings;
use crate::group::byte_array;
use crate::limits;
use arrow_array::{Array, ArrayRef};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use arrow_schema::DataType;

/// Strings up to this long are copied as one block of fixed size, which needs no call.
const BLOCK: usize = 16;

/// A row is NULL if any part is.
pub(super) fn concatenate(parts: &[Strings], rows: usize) -> Result<ArrayRef> {
    let nulls = parts.iter().any(|part| part.array().null_count() > 0).then(|| {
        NullBuffer::new(BooleanBuffer::collect_bool(rows, |row| parts.iter().all(|part| part.get(row).is_some())))
    });
    let columns: Vec<(&[i32], &[u8], usize)> = parts
        .iter()
        .map(|part| (part.array().value_offsets(), part.array().value_data(), usize::from(!part.is_constant())))
        .collect();
    let mut lengths = vec![0; rows];
    for (offsets, _, stride) in &columns {
        for (row, length) in lengths.iter_mut().enumerate() {
            *length += (offsets[row * stride + 1] - offsets[row * stride]) as usize;
        }
    }
    if let Some(nulls) = &nulls {
        (!nulls.inner()).set_indices().for_each(|row| lengths[row] = 0);
    }
    if let Some(length) = lengths.iter().find(|length| **length > MAX_TEXT) {
        reserve_text(*length)?;
    }
    let total = lengths.iter().sum();
    limits::reserve_column(total)?;
    let mut data = Vec::with_capacity(total + BLOCK);
    for row in (0..rows).filter(|row| lengths[*row] > 0) {
        for (offsets, bytes, stride) in &columns {
            let (start, end) = (offsets[row * stride] as usize, offsets[row * stride + 1] as usize);
            match bytes[start..].first_chunk::<BLOCK>() {
                Some(block) if end - start <= BLOCK => {
                    data.extend_from_slice(block);
                    data.truncate(data.len() - BLOCK + (end - start));
                }
                _ => data.extend_from_slice(&bytes[start..end]),
            }
        }
    }
    byte_array(data, lengths, &DataType::Utf8, nulls)
}
