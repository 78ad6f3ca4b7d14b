//! Builds BIG_DECIMAL columns in one buffer, computing each row in 128 bits if it fits.

use crate::error::{Error, Result};
use crate::eval::value::Decimals;
use crate::function::Datum;
use arrow_array::{ArrayRef, LargeBinaryArray};
use arrow_buffer::{NullBuffer, NullBufferBuilder, OffsetBuffer};
use segfmt::decimal::Scaled;
use std::sync::Arc;

/// Enough for 12 digits, and for the 16 bytes that [`Scaled::write`] appends before it truncates.
fn buffers(rows: usize) -> (Vec<u8>, Vec<i64>) {
    (Vec::with_capacity(rows * 12 + 16), vec![0; rows + 1])
}

fn array(bytes: Vec<u8>, offsets: Vec<i64>, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    let array = LargeBinaryArray::try_new(OffsetBuffer::new(offsets.into()), bytes.into(), nulls);
    Ok(Arc::new(array.map_err(|e| Error::Plan(e.to_string()))?))
}

/// A column of scaled integers.
pub fn from_scaled(
    values: impl ExactSizeIterator<Item = i64>,
    scale: u8,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef> {
    let (mut bytes, mut offsets) = buffers(values.len());
    for (value, end) in values.zip(&mut offsets[1..]) {
        Scaled::new(value, scale.into()).write(&mut bytes);
        *end = bytes.len() as i64;
    }
    array(bytes, offsets, nulls)
}

/// A column from `fast`. For rows where that gives up, `exact` returns canonical bytes, or `None` for NULL.
#[inline]
pub(crate) fn build(
    rows: usize,
    fast: impl Fn(usize) -> Option<Scaled>,
    exact: impl Fn(usize) -> Result<Option<Vec<u8>>>,
) -> Result<ArrayRef> {
    let (mut bytes, mut offsets) = buffers(rows);
    let mut nulls = NullBufferBuilder::new(rows);
    for (row, end) in offsets[1..].iter_mut().enumerate() {
        if let Some(number) = fast(row) {
            number.write(&mut bytes);
        } else if let Some(number) = exact(row)? {
            bytes.extend_from_slice(&number);
        } else {
            nulls.append_n_non_nulls(row - nulls.len());
            nulls.append_null();
        }
        *end = bytes.len() as i64;
    }
    nulls.append_n_non_nulls(rows - nulls.len());
    array(bytes, offsets, nulls.finish())
}

pub(crate) fn unary(
    arg: &Datum,
    rows: usize,
    fast: impl Fn(Scaled) -> Option<Scaled>,
    exact: impl Fn(&[u8]) -> Result<Vec<u8>>,
) -> Result<ArrayRef> {
    let values = Decimals::of(arg)?;
    build(rows, |row| fast(Scaled::read(values.get(row)?)?), |row| values.get(row).map(&exact).transpose())
}

pub(crate) fn binary(
    args: &[Datum],
    rows: usize,
    fast: impl Fn(Scaled, Scaled) -> Option<Scaled>,
    exact: impl Fn(&[u8], &[u8]) -> Result<Vec<u8>>,
) -> Result<ArrayRef> {
    let (a, b) = (Decimals::of(&args[0])?, Decimals::of(&args[1])?);
    let constant = |side: &Decimals| if side.is_constant() { Scaled::read(side.get(0)?) } else { None };
    let (first, second) = (constant(&a), constant(&b));
    let fast = |row| {
        let x = if let Some(x) = first { x } else { Scaled::read(a.get(row)?)? };
        let y = if let Some(y) = second { y } else { Scaled::read(b.get(row)?)? };
        fast(x, y)
    };
    build(rows, fast, |row| a.get(row).zip(b.get(row)).map(|(x, y)| exact(x, y)).transpose())
}
