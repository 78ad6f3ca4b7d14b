//! Collects stored values and converts them to an Arrow array.

use crate::error::{Error, Result, damaged, ensure};
use crate::memory::Reservation;
use crate::metadata::DataType;
use crate::region::{take_int, take_prefixed};
use arrow_array::{
    ArrayRef, BinaryArray, BooleanArray, Float32Array, Float64Array, Int32Array, Int64Array, StringArray,
    TimestampMillisecondArray,
};
use arrow_buffer::OffsetBuffer;
use bigdecimal::{BigDecimal, num_bigint::BigInt};
use std::sync::Arc;

/// Printing a decimal takes quadratic time.
const DECIMAL_BYTES_MAX: usize = 2048;

pub(crate) struct Values {
    data_type: DataType,
    data: Vec<u8>,
    /// Only for values of variable width.
    offsets: Vec<i32>,
    memory: Reservation,
}

impl Values {
    pub fn new(data_type: DataType, memory: Reservation) -> Values {
        Values { data_type, data: Vec::new(), offsets: vec![0], memory }
    }

    pub fn width(&self) -> Option<usize> {
        self.data_type.width()
    }

    pub fn len(&self) -> usize {
        self.width().map_or(self.offsets.len() - 1, |width| self.data.len() / width)
    }

    pub fn bytes(&self) -> usize {
        self.data.len() + 4 * self.offsets.len()
    }

    /// The value, if there is exactly one.
    pub fn into_single(self) -> Option<Vec<u8>> {
        (self.len() == 1).then_some(self.data)
    }

    /// Appends one value, or any number of values of fixed width.
    pub fn push(&mut self, stored: &[u8]) -> Result<()> {
        match self.data_type {
            DataType::BigDecimal => self.write(decimal(stored)?.to_plain_string().as_bytes())?,
            DataType::Map => self.write_map(stored)?,
            _ => self.write(stored)?,
        }
        if self.width().is_none() {
            self.offsets.push(self.data.len() as i32);
        }
        Ok(())
    }

    /// Appends a value of `dictionary`.
    pub fn push_from(&mut self, dictionary: &Values, id: usize) -> Result<()> {
        let missing = || damaged("a row refers to a value beyond the dictionary");
        match self.width() {
            Some(4) => self.write(dictionary.data.as_chunks::<4>().0.get(id).ok_or_else(missing)?),
            Some(_) => self.write(dictionary.data.as_chunks::<8>().0.get(id).ok_or_else(missing)?),
            None => {
                let ends = dictionary.offsets.get(id..id + 2).ok_or_else(missing)?;
                self.write(&dictionary.data[ends[0] as usize..ends[1] as usize])?;
                self.offsets.push(self.data.len() as i32);
                Ok(())
            }
        }
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        let total = self.bytes() + bytes.len();
        if total > i32::MAX as usize {
            return Err(Error::TooLarge("a dictionary or a row has more than 2 GiB".into()));
        }
        self.memory.resize(total)?;
        self.data.extend_from_slice(bytes);
        Ok(())
    }

    /// A map is stored as a count, then each key and its value's JSON, both after their lengths.
    fn write_map(&mut self, mut stored: &[u8]) -> Result<()> {
        self.write(b"{")?;
        for entry in 0..take_int(&mut stored)? {
            let key = str::from_utf8(take_prefixed(&mut stored)?).map_err(damaged)?;
            let value = take_prefixed(&mut stored)?;
            serde_json::from_slice::<serde::de::IgnoredAny>(value).map_err(damaged)?;
            // An escape makes six bytes of one.
            let _quoted = self.memory.reserve(6 * key.len())?;
            self.write(if entry > 0 { b"," } else { b"" })?;
            self.write(&serde_json::to_vec(key).map_err(damaged)?)?;
            self.write(b":")?;
            self.write(value)?;
        }
        ensure(stored.is_empty(), "a map is longer than its entries")?;
        self.write(b"}")
    }

    pub fn into_array(self) -> Result<(ArrayRef, Reservation)> {
        let Values { data_type, data, offsets, memory } = self;
        let (ints, longs) = (data.as_chunks::<4>().0.iter().copied(), data.as_chunks::<8>().0.iter().copied());
        let offsets = OffsetBuffer::new(offsets.into());
        let array: ArrayRef = match data_type {
            DataType::Int => Arc::new(Int32Array::from_iter_values(ints.map(i32::from_be_bytes))),
            DataType::Long => Arc::new(Int64Array::from_iter_values(longs.map(i64::from_be_bytes))),
            DataType::Float => Arc::new(Float32Array::from_iter_values(ints.map(f32::from_be_bytes))),
            DataType::Double => Arc::new(Float64Array::from_iter_values(longs.map(f64::from_be_bytes))),
            DataType::Boolean => Arc::new(BooleanArray::new(ints.map(|int| int == [0, 0, 0, 1]).collect(), None)),
            DataType::Timestamp => {
                Arc::new(TimestampMillisecondArray::from_iter_values(longs.map(i64::from_be_bytes)).with_timezone_utc())
            }
            DataType::Bytes => Arc::new(BinaryArray::new(offsets, data.into(), None)),
            DataType::BigDecimal | DataType::String | DataType::Json | DataType::Map => {
                let strings = StringArray::try_new(offsets, data.into(), None);
                Arc::new(strings.map_err(|_| damaged("a string is not UTF-8"))?)
            }
        };
        Ok((array, memory))
    }
}

/// A 16-bit scale, then the unscaled value in two's complement.
fn decimal(stored: &[u8]) -> Result<BigDecimal> {
    ensure(stored.len() > 2, "a decimal has no digits")?;
    if stored.len() > DECIMAL_BYTES_MAX {
        return Err(Error::TooLarge(format!("a decimal has more than {DECIMAL_BYTES_MAX} bytes")));
    }
    Ok(BigDecimal::new(BigInt::from_signed_bytes_be(&stored[2..]), i16::from_be_bytes([stored[0], stored[1]]).into()))
}
