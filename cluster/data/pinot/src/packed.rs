//! Sequential reads of bit-packed integers, most significant bit first.

use crate::error::{Result, damaged, ensure};
use crate::region::Region;

/// A multiple of 8, so that every block starts on a byte.
pub(crate) const BLOCK_VALUES: usize = 4096;

pub(crate) struct Packed {
    unread: Region,
    unread_values: usize,
    bits: usize,
    block: std::vec::IntoIter<u32>,
}

impl Packed {
    /// Takes `count` values from the front of `region`.
    pub fn take(region: &mut Region, count: usize, bits: usize) -> Result<Packed> {
        ensure((1..=32).contains(&bits), "a bit width is not between 1 and 32")?;
        let unread = region.take((count * bits).div_ceil(8))?;
        Ok(Packed { unread, unread_values: count, bits, block: Default::default() })
    }

    pub fn remaining(&self) -> usize {
        self.unread_values + self.block.len()
    }

    #[inline]
    pub fn next(&mut self) -> Result<u32> {
        if self.block.len() == 0 {
            self.read_block()?;
        }
        self.block.next().ok_or_else(|| damaged("the forward index has too few rows"))
    }

    pub fn into_vec(mut self) -> Result<Vec<u32>> {
        (0..self.remaining()).map(|_| self.next()).collect()
    }

    #[cold]
    fn read_block(&mut self) -> Result<()> {
        let (count, bits) = (self.unread_values.min(BLOCK_VALUES), self.bits);
        let mut bytes = self.unread.take((count * bits).div_ceil(8))?.read()?;
        // So that the last values can load a whole word too.
        bytes.extend([0; 8]);
        let value = |bit: usize| {
            let word = u64::from_be_bytes(bytes[bit / 8..].as_chunks().0[0]);
            (word << (bit % 8) >> (64 - bits)) as u32
        };
        self.block = (0..count).map(|n| value(n * bits)).collect::<Vec<_>>().into_iter();
        self.unread_values -= count;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn every_width_matches_a_bit_by_bit_read() {
        let count = BLOCK_VALUES + 11;
        let bytes: Vec<u8> = (0..count * 4).map(|n| (n * n % 257) as u8).collect();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&bytes).unwrap();
        let region = Region::new(file.into(), 0..bytes.len());
        let append_bit = |value: u32, bit: usize| value << 1 | u32::from(bytes[bit / 8] >> (7 - bit % 8) & 1);
        for bits in 1..=32 {
            let mut packed = Packed::take(&mut region.clone(), count, bits).unwrap();
            for n in 0..count {
                assert_eq!(packed.next().unwrap(), (n * bits..(n + 1) * bits).fold(0, append_bit), "{bits} bits");
            }
            assert!(packed.next().is_err());
        }
    }
}
