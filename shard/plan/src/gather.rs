//! Value sizes, and Arrow's selection kernels with their output reserved first: a repeated index multiplies a value.

use crate::error::{Error, Result};
use crate::limits;
use crate::scalar::Scalar;
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, UInt32Array};
use arrow_schema::DataType;
use std::ops::Range;

pub fn is_variable_width(ty: &DataType) -> bool {
    matches!(ty, DataType::Utf8 | DataType::Binary | DataType::LargeBinary | DataType::List(_))
}

fn byte_offsets(array: &dyn Array) -> Option<&[i32]> {
    match array.data_type() {
        DataType::Utf8 => Some(array.as_string::<i32>().value_offsets()),
        DataType::Binary => Some(array.as_binary::<i32>().value_offsets()),
        _ => None,
    }
}

/// The bytes of a copy of some rows.
pub fn range_bytes(array: &dyn Array, rows: Range<usize>) -> usize {
    if let Some(offsets) = byte_offsets(array) {
        return (offsets[rows.end] - offsets[rows.start]) as usize + rows.len() * 4;
    }
    match array.data_type() {
        DataType::LargeBinary => {
            let offsets = array.as_binary::<i64>().value_offsets();
            (offsets[rows.end] - offsets[rows.start]) as usize + rows.len() * 8
        }
        DataType::List(_) => {
            let lists = array.as_list::<i32>();
            let offsets = lists.value_offsets();
            range_bytes(lists.values().as_ref(), offsets[rows.start] as usize..offsets[rows.end] as usize)
                + rows.len() * 4
        }
        ty => rows.len() * ty.primitive_width().unwrap_or(1),
    }
}

pub fn array_bytes(array: &dyn Array) -> usize {
    range_bytes(array, 0..array.len())
}

/// The bytes of the largest value.
pub fn widest(array: &dyn Array) -> usize {
    if let Some(offsets) = byte_offsets(array) {
        return offsets.iter().zip(&offsets[1..]).fold(0, |most, (start, end)| most.max(end - start)) as usize;
    }
    if let Some(decimals) = array.as_binary_opt::<i64>() {
        return decimals.offsets().lengths().max().map_or(0, |most| most + 8);
    }
    let rows = if is_variable_width(array.data_type()) { array.len() } else { array.len().min(1) };
    (0..rows).map(|row| range_bytes(array, row..row + 1)).max().unwrap_or(0)
}

/// The variable-width part of a value.
pub(crate) fn scalar_bytes(scalar: &Scalar) -> usize {
    match scalar {
        Scalar::String(text) | Scalar::Json(text) => text.len(),
        Scalar::Bytes(bytes) | Scalar::BigDecimal(bytes) => bytes.len(),
        Scalar::List(_, values) => values.iter().map(|value| size_of::<Scalar>() + scalar_bytes(value)).sum(),
        _ => 0,
    }
}

pub fn take(array: &dyn Array, indices: &UInt32Array) -> Result<ArrayRef> {
    // The slot of a NULL index may hold anything.
    let len = array.len();
    let rows = indices.values().iter().map(|row| *row as usize).filter(|row| *row < len);
    match byte_offsets(array) {
        Some(offsets) => limits::reserve_column(rows.map(|row| (offsets[row + 1] - offsets[row]) as usize).sum())?,
        None if *array.data_type() == DataType::LargeBinary => {
            let offsets = array.as_binary::<i64>().value_offsets();
            limits::reserve_column(rows.map(|row| (offsets[row + 1] - offsets[row]) as usize + 8).sum())?;
        }
        None if is_variable_width(array.data_type()) => {
            limits::reserve_column(rows.map(|row| range_bytes(array, row..row + 1)).sum())?;
        }
        None => limits::reserve(range_bytes(array, 0..indices.len()))?,
    }
    arrow_select::take::take(array, indices, None).map_err(|e| Error::Plan(format!("rows cannot be taken: {e}")))
}

/// Each position is the index of a source and a row in it.
pub fn interleave(sources: &[&dyn Array], positions: &[(usize, usize)]) -> Result<ArrayRef> {
    if sources.first().is_some_and(|source| is_variable_width(source.data_type())) {
        let offsets: Vec<_> = sources.iter().map(|source| byte_offsets(*source)).collect();
        let bytes = positions.iter().map(|&(source, row)| match offsets[source] {
            Some(offsets) => (offsets[row + 1] - offsets[row]) as usize,
            None => range_bytes(sources[source], row..row + 1),
        });
        limits::reserve_column(bytes.sum())?;
    }
    arrow_select::interleave::interleave(sources, positions)
        .map_err(|e| Error::Plan(format!("rows cannot be merged: {e}")))
}

pub(crate) fn concat(parts: &[&dyn Array]) -> Result<ArrayRef> {
    if let [first, _, ..] = parts {
        let bytes = parts.iter().map(|part| array_bytes(*part)).sum();
        if is_variable_width(first.data_type()) { limits::reserve_column(bytes)? } else { limits::reserve(bytes)? }
    }
    arrow_select::concat::concat(parts).map_err(|e| Error::Memory(format!("rows cannot be joined up: {e}")))
}
