//! Reads big-endian fields of serialized states and sketches.

use crate::error::{Error, Result};

/// The bytes that are left.
pub(super) struct Reader<'a>(pub &'a [u8]);

fn truncated() -> Error {
    Error::evaluation("a serialized sketch or set is truncated")
}

impl<'a> Reader<'a> {
    pub fn take<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*field)
    }

    pub fn u32(&mut self) -> Result<u32> {
        self.take().map(u32::from_be_bytes)
    }

    pub fn u64(&mut self) -> Result<u64> {
        self.take().map(u64::from_be_bytes)
    }

    pub fn f64(&mut self) -> Result<f64> {
        self.take().map(f64::from_be_bytes)
    }

    /// What [`write_sized`] wrote.
    pub fn sized(&mut self) -> Result<&'a [u8]> {
        let length = self.u32()? as usize;
        self.0.split_off(..length).ok_or_else(truncated)
    }
}

pub(super) fn write_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}
