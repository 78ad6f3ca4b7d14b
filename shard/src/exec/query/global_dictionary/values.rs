//! Dictionary values of any type as byte strings that sort like the values.

use crate::error::Result;
use crate::exec::column::dictionary::Dict;
use arrow_array::ArrayRef;
use arrow_buffer::NullBuffer;
use segfmt::value::{from_ordered_f64, from_ordered_i64, ordered_prefix};
use segfmt::{DataType, Physical, ScalarRef};
use shard_plan::arrays::{bytes_array, floats_array, ints_array};

/// Entries decoded, merged or looked up in one step.
pub(super) const STEP: u32 = 128;

#[derive(Debug, Default)]
pub(super) struct Values {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Values {
    /// Up to [`STEP`] entries of a segment's dictionary, starting at id `first`.
    pub fn decode(dict: &Dict, first: u32) -> Result<Values> {
        let mut values = Values::default();
        let ids = first..dict.len().min(first.saturating_add(STEP));
        let decoded = dict.cell.borrow_dependent().for_each(ids, |_, value| match value {
            ScalarRef::Bytes(bytes) => values.push(bytes),
            number => values.push(&number.ordered_key().to_be_bytes()),
        });
        decoded.map_err(|e| dict.column.broken(0, e))?;
        Ok(values)
    }

    pub fn len(&self) -> u32 {
        self.ends.len() as u32
    }

    pub fn size(&self) -> usize {
        self.bytes.len() + size_of_val(self.ends.as_slice())
    }

    pub fn push(&mut self, value: &[u8]) {
        self.bytes.extend_from_slice(value);
        self.ends.push(self.bytes.len());
    }

    pub fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
        self.ends.shrink_to_fit();
    }

    #[inline]
    pub fn get(&self, at: u32) -> &[u8] {
        let at = at as usize;
        &self.bytes[if at == 0 { 0 } else { self.ends[at - 1] }..self.ends[at]]
    }

    /// Exponential search for the first value from `low` on that is not below `value`, expected about `stride` away.
    pub fn lower_bound(&self, value: &[u8], mut low: u32, mut stride: u32) -> u32 {
        while stride < self.len() - low && self.get(low + stride) < value {
            low += stride + 1;
            stride = stride.saturating_mul(2).max(1);
        }
        let mut high = self.len().min(low.saturating_add(stride));
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle) < value { low = middle + 1 } else { high = middle }
        }
        low
    }
}

pub(super) fn to_array(data: DataType, values: &[&[u8]], nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    let keys = values.iter().map(|value| ordered_prefix(value));
    Ok(match data.physical() {
        Physical::Int => ints_array(data, &keys.map(from_ordered_i64).collect::<Vec<_>>(), nulls),
        Physical::Float => floats_array(data, &keys.map(from_ordered_f64).collect::<Vec<_>>(), nulls),
        Physical::Var => bytes_array(data, values.concat(), values.iter().map(|value| value.len()).collect(), nulls)?,
    })
}
