//! Dictionaries: values of one width, or values after a table of offsets.

use crate::error::{Result, ensure};
use crate::memory::Reservation;
use crate::metadata::{DataType, DictionaryEncoding};
use crate::region::{Region, int_at, slice};
use crate::values::Values;

/// With its version. The first value of a fixed-width dictionary may begin with the four characters alone.
const VARIABLE_LENGTH_MARKER: &[u8] = b".vl;\0\0\0\x01";
/// Padding can make a dictionary many times larger than its values, so it is not read at once.
const READ_BYTES: usize = 256 << 10;

pub(crate) fn read(
    mut index: Region,
    data_type: DataType,
    DictionaryEncoding { cardinality, longest_value: width, .. }: DictionaryEncoding,
    memory: &Reservation,
) -> Result<Values> {
    const MISMATCH: &str = "the dictionary's size does not match the metadata";
    let mut values = Values::new(data_type, memory.reserve(0)?);
    if data_type.width().is_none() && index.len() >= 20 && index.starts_with(VARIABLE_LENGTH_MARKER)? {
        let _input = memory.reserve(index.len())?;
        let bytes = index.read()?;
        let offset = |id: usize| int_at(&bytes, 16 + 4 * id).map(|offset| offset as usize);
        ensure(offset(0)? == 20 + 4 * cardinality && offset(cardinality)? == bytes.len(), MISMATCH)?;
        for id in 0..cardinality {
            values.push(slice(&bytes, offset(id)?..offset(id + 1)?)?)?;
        }
        return Ok(values);
    }
    ensure(index.len() == cardinality * width && (width > 0 || cardinality == 1), MISMATCH)?;
    if width == 0 {
        values.push(&[])?;
    }
    let is_padded = matches!(data_type, DataType::String | DataType::Json);
    while index.len() > 0 {
        let block = index.take(index.len().min(READ_BYTES.next_multiple_of(width)))?;
        let _input = memory.reserve(block.len())?;
        for value in block.read()?.chunks_exact(width) {
            let padding = if is_padded { value.iter().position(|byte| *byte == 0) } else { None };
            values.push(&value[..padding.unwrap_or(width)])?;
        }
    }
    Ok(values)
}
