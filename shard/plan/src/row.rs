//! Row-at-a-time access to arguments and results, for functions whose cost is in the work on each value. They share one
//! compiled loop instead of each having its own.

use crate::error::{Error, Result};
use crate::eval::value::{from_scalars, list_of, scalar_at};
use crate::gather::scalar_bytes;
use crate::limits;
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef};
use arrow_buffer::{NullBuffer, OffsetBuffer};
use segfmt::DataType;
use segfmt::value::normalize_f64;
use std::sync::Arc;

/// The longest array that one row may produce.
pub(crate) const MAX_ELEMENTS: usize = 1_000_000;

/// A NULL result. [`column`] gives it the column's type.
pub(crate) const NULL: Scalar = Scalar::Null(Type::STRING);

/// One row of columns that have the given types. A column of one value is a constant.
pub(crate) struct Row<'a> {
    pub columns: &'a [ArrayRef],
    pub types: &'a [Type],
    pub index: usize,
}

impl<'a> Row<'a> {
    fn at(&self, i: usize) -> usize {
        self.index.min(self.columns[i].len() - 1)
    }

    pub fn width(&self) -> usize {
        self.columns.len()
    }

    /// Whether the argument was given and is not NULL.
    pub fn has(&self, i: usize) -> bool {
        i < self.width() && self.columns[i].is_valid(self.at(i))
    }

    pub fn is_true(&self, i: usize) -> bool {
        self.has(i) && self.columns[i].as_boolean().value(self.at(i))
    }

    pub fn text(&self, i: usize) -> &'a str {
        self.columns[i].as_string::<i32>().value(self.at(i))
    }

    pub fn text_or(&self, i: usize, default: &'a str) -> &'a str {
        if self.has(i) { self.text(i) } else { default }
    }

    /// BYTES, a string's UTF-8 or a BIG_DECIMAL's encoding.
    pub fn bytes(&self, i: usize) -> &'a [u8] {
        match self.types[i].data {
            DataType::Bytes => self.columns[i].as_binary::<i32>().value(self.at(i)),
            DataType::BigDecimal => self.columns[i].as_binary::<i64>().value(self.at(i)),
            _ => self.text(i).as_bytes(),
        }
    }

    /// An INT, LONG or TIMESTAMP.
    pub fn long(&self, i: usize) -> i64 {
        match self.types[i].data {
            DataType::Int => self.columns[i].as_primitive::<Int32Type>().value(self.at(i)).into(),
            DataType::Timestamp => self.columns[i].as_primitive::<TimestampMillisecondType>().value(self.at(i)),
            _ => self.columns[i].as_primitive::<Int64Type>().value(self.at(i)),
        }
    }

    pub fn long_or(&self, i: usize, default: i64) -> i64 {
        if self.has(i) { self.long(i) } else { default }
    }

    pub fn double(&self, i: usize) -> f64 {
        self.columns[i].as_primitive::<Float64Type>().value(self.at(i))
    }

    pub fn array(&self, i: usize) -> ArrayRef {
        self.columns[i].as_list::<i32>().value(self.at(i))
    }

    pub fn scalar(&self, i: usize) -> Result<Scalar> {
        scalar_at(self.columns[i].as_ref(), self.types[i], self.at(i))
    }

    pub fn elements(&self, i: usize) -> Result<Arc<[Scalar]>> {
        Ok(match self.scalar(i)? {
            Scalar::List(_, elements) => elements,
            _ => Arc::default(),
        })
    }
}

pub(crate) fn string(text: &str) -> Scalar {
    Scalar::String(text.into())
}

pub(crate) fn bytes(bytes: &[u8]) -> Scalar {
    Scalar::Bytes(bytes.into())
}

pub(crate) fn double(value: f64) -> Scalar {
    Scalar::Double(normalize_f64(value))
}

/// Collects an array within the query's memory and [`MAX_ELEMENTS`].
pub(crate) fn array(data: DataType, elements: &mut dyn Iterator<Item = Scalar>) -> Result<Scalar> {
    let mut all = Vec::new();
    for element in elements {
        if all.len() == MAX_ELEMENTS {
            return Err(Error::evaluation(format!("the array is longer than the limit of {MAX_ELEMENTS} elements")));
        }
        limits::reserve(size_of::<Scalar>() + scalar_bytes(&element))?;
        all.push(element);
    }
    limits::reserve(size_of_val(all.as_slice()))?;
    Ok(Scalar::List(data, all.into()))
}

pub(crate) fn strings(elements: &mut dyn Iterator<Item = &str>) -> Result<Scalar> {
    array(DataType::String, &mut elements.map(string))
}

/// Builds a column from the value of each row.
pub(crate) fn column(ty: Type, rows: usize, value: &mut dyn FnMut(usize) -> Result<Scalar>) -> Result<ArrayRef> {
    limits::reserve(rows * size_of::<Scalar>())?;
    let (mut values, mut lengths, mut total) = (Vec::with_capacity(rows), Vec::new(), 0);
    for row in 0..rows {
        let value = value(row)?;
        let size = scalar_bytes(&value);
        total += size;
        limits::reserve(size)?;
        match value {
            Scalar::List(_, elements) => {
                lengths.push(Some(elements.len()));
                values.extend_from_slice(&elements);
            }
            _ if ty.multi => lengths.push(None),
            single => values.push(single),
        }
    }
    limits::reserve_column(total)?;
    let values = from_scalars(ty.element(), &values)?;
    if !ty.multi {
        return Ok(values);
    }
    let nulls: NullBuffer = lengths.iter().map(Option::is_some).collect();
    let offsets = OffsetBuffer::from_lengths(lengths.iter().map(|length| length.unwrap_or(0)));
    list_of(ty.element(), offsets, values, Some(nulls).filter(|nulls| nulls.null_count() > 0))
}
