//! The numbers and lengths that Avro's binary form is made of.

/// What is left of a block.
pub(super) struct Bytes<'a>(pub(super) &'a [u8]);

const CUT: &str = "the data ends inside a value";

impl<'a> Bytes<'a> {
    pub(super) fn take(&mut self, n: usize) -> Result<&'a [u8], String> {
        let (taken, rest) = self.0.split_at_checked(n).ok_or(CUT)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(CUT)?;
        self.0 = rest;
        Ok(*taken)
    }

    #[inline]
    pub(super) fn long(&mut self) -> Result<i64, String> {
        let mut value = 0u64;
        for (i, &byte) in self.0.iter().enumerate().take(10) {
            value |= u64::from(byte & 0x7F) << (7 * i);
            if byte & 0x80 == 0 {
                self.0 = &self.0[i + 1..];
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
        }
        Err(if self.0.len() < 10 { CUT } else { "a number is longer than 64 bits" }.to_owned())
    }

    pub(super) fn int(&mut self) -> Result<i32, String> {
        let value = self.long()?;
        i32::try_from(value).map_err(|_| format!("{value} is written where an int of 32 bits must be"))
    }

    pub(super) fn length_and_bytes(&mut self) -> Result<&'a [u8], String> {
        let length = self.long()?;
        let length = usize::try_from(length).map_err(|_| format!("{length} is no length"))?;
        self.take(length)
    }

    /// How many items of an array or a map follow; 0 at its end. A negative count has the items' size in bytes behind it.
    pub(super) fn items(&mut self) -> Result<usize, String> {
        /// Items that take no bytes (nulls) may be more than there are bytes.
        const EMPTY_ITEMS_MAX: u64 = 1 << 20;
        let count = self.long()?;
        if count < 0 {
            self.long()?;
        }
        let count = count.unsigned_abs();
        if count > (self.0.len() as u64).max(EMPTY_ITEMS_MAX) {
            return Err(format!("an array claims {count} items, and {} bytes are left", self.0.len()));
        }
        Ok(count as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers() {
        for (bytes, want) in [
            (&[0u8][..], 0),
            (&[1], -1),
            (&[2], 1),
            (&[0x80, 1], 64),
            (&[0xFE, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 1], i64::MAX),
            (&[0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 1], i64::MIN),
        ] {
            assert_eq!(Bytes(bytes).long(), Ok(want));
        }
        assert!(Bytes(&[0x80]).long().is_err() && Bytes(&[0xFF; 11]).long().is_err());
        assert!(Bytes(&[0xFE, 0xFF, 0xFF, 0xFF, 0x1F]).int().is_err());
    }
}
