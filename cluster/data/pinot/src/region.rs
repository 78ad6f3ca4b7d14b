//! Bounds-checked access to parts of files and of buffers.

use crate::error::{Result, damaged, ensure};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

const OUT_OF_BOUNDS: &str = "an offset or a length is out of bounds";

#[derive(Clone)]
pub(crate) struct Region {
    file: Arc<File>,
    range: Range<usize>,
}

impl Region {
    pub fn new(file: Arc<File>, range: Range<usize>) -> Region {
        Region { file, range }
    }

    pub fn len(&self) -> usize {
        self.range.len()
    }

    pub fn slice(&self, range: Range<usize>) -> Result<Region> {
        ensure(range.start <= range.end && range.end <= self.len(), OUT_OF_BOUNDS)?;
        Ok(Region::new(self.file.clone(), self.range.start + range.start..self.range.start + range.end))
    }

    /// Removes and returns the first `len` bytes.
    pub fn take(&mut self, len: usize) -> Result<Region> {
        let front = self.slice(0..len)?;
        self.range.start += len;
        Ok(front)
    }

    pub fn take_ints<const N: usize>(&mut self) -> Result<[usize; N]> {
        let bytes = self.take(4 * N)?.read()?;
        Ok(std::array::from_fn(|n| u32::from_be_bytes(bytes.as_chunks().0[n]) as usize))
    }

    pub fn starts_with(&self, prefix: &[u8]) -> Result<bool> {
        Ok(self.slice(0..prefix.len().min(self.len()))?.read()? == prefix)
    }

    /// The caller bounds the length.
    pub fn read(&self) -> Result<Vec<u8>> {
        let mut bytes = vec![0; self.len()];
        self.file.read_exact_at(&mut bytes, self.range.start as u64)?;
        Ok(bytes)
    }
}

pub(crate) fn slice(bytes: &[u8], range: Range<usize>) -> Result<&[u8]> {
    bytes.get(range).ok_or_else(|| damaged(OUT_OF_BOUNDS))
}

pub(crate) fn take<'a>(bytes: &mut &'a [u8], len: usize) -> Result<&'a [u8]> {
    bytes.split_off(..len).ok_or_else(|| damaged(OUT_OF_BOUNDS))
}

pub(crate) fn int_at(bytes: &[u8], offset: usize) -> Result<u32> {
    Ok(u32::from_be_bytes(slice(bytes, offset..offset + 4)?.as_chunks().0[0]))
}

pub(crate) fn take_int(bytes: &mut &[u8]) -> Result<usize> {
    Ok(int_at(take(bytes, 4)?, 0)? as usize)
}

/// Takes a length and that many bytes.
pub(crate) fn take_prefixed<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8]> {
    let len = take_int(bytes)?;
    take(bytes, len)
}
