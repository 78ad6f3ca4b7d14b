//! ORC's run-length encoded integers, both versions.
//!
//! The crate has these as well, but what it makes of timestamps with them is not always right; see `time`.

/// Integers of a stream, one after the other.
pub(super) struct Numbers {
    bytes: Vec<u8>,
    at: usize,
    signed: bool,
    second_version: bool,
    /// The run that is open, 512 numbers at most.
    run: std::vec::IntoIter<i64>,
}

const CUT: &str = "a stream of numbers ends early";

impl Numbers {
    pub(super) fn new(bytes: Vec<u8>, signed: bool, second_version: bool) -> Self {
        Self { bytes, at: 0, signed, second_version, run: Vec::new().into_iter() }
    }

    pub(super) fn next(&mut self) -> Result<i64, String> {
        loop {
            if let Some(number) = self.run.next() {
                return Ok(number);
            }
            self.run = if self.second_version { self.run_2()? } else { self.run_1()? }.into_iter();
        }
    }

    fn byte(&mut self) -> Result<u8, String> {
        let byte = self.bytes.get(self.at).copied().ok_or(CUT)?;
        self.at += 1;
        Ok(byte)
    }

    /// Base 128, the lowest digits first.
    fn varint(&mut self, signed: bool) -> Result<i64, String> {
        let (mut value, mut shift) = (0u64, 0);
        loop {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7F).checked_shl(shift).unwrap_or(0);
            shift += 7;
            if byte & 0x80 == 0 {
                return Ok(if signed { unzigzag(value) } else { value as i64 });
            }
        }
    }

    fn big_endian(&mut self, bytes: usize) -> Result<u64, String> {
        (0..bytes).try_fold(0, |value: u64, _| Ok(value << 8 | u64::from(self.byte()?)))
    }

    /// `count` numbers of `width` bits, the highest bit first, up to the end of a byte.
    fn packed(&mut self, count: usize, width: usize) -> Result<Vec<u64>, String> {
        let (mut held, mut bits, mut out) = (0u128, 0, Vec::with_capacity(count));
        for _ in 0..count {
            while bits < width {
                held = held << 8 | u128::from(self.byte()?);
                bits += 8;
            }
            bits -= width;
            out.push((held >> bits) as u64 & mask(width));
            held &= (1 << bits) - 1;
        }
        Ok(out)
    }

    fn plain(&self, value: u64) -> i64 {
        if self.signed { unzigzag(value) } else { value as i64 }
    }

    fn run_1(&mut self) -> Result<Vec<i64>, String> {
        let control = self.byte()?.cast_signed();
        if control < 0 {
            return (0..-i16::from(control)).map(|_| self.varint(self.signed)).collect();
        }
        let step = i64::from(self.byte()?.cast_signed());
        let first = self.varint(self.signed)?;
        Ok((0..i64::from(control) + 3).map(|i| first.wrapping_add(step * i)).collect())
    }

    fn run_2(&mut self) -> Result<Vec<i64>, String> {
        let first = self.byte()?;
        if first >> 6 == 0 {
            let value = self.big_endian(usize::from(first >> 3 & 7) + 1)?;
            return Ok(vec![self.plain(value); usize::from(first & 7) + 3]);
        }
        let code = first >> 1 & 31;
        let count = (usize::from(first & 1) << 8 | usize::from(self.byte()?)) + 1;
        match first >> 6 {
            1 => Ok(self.packed(count, width(code))?.into_iter().map(|value| self.plain(value)).collect()),
            2 => self.patched(count, width(code)),
            _ => {
                let base = self.varint(self.signed)?;
                let step = self.varint(true)?;
                let mut run = vec![base];
                if count > 1 {
                    run.push(base.wrapping_add(step));
                }
                let steps = match (count.saturating_sub(2), code) {
                    (more, 0) => vec![step.unsigned_abs(); more],
                    (more, code) => self.packed(more, width(code))?,
                };
                for more in steps {
                    let last = run[run.len() - 1];
                    run.push(if step < 0 { last.wrapping_sub(more as i64) } else { last.wrapping_add(more as i64) });
                }
                Ok(run)
            }
        }
    }

    /// Numbers above a base, of which a few have more bits than the others.
    fn patched(&mut self, count: usize, bits: usize) -> Result<Vec<i64>, String> {
        let (third, fourth) = (self.byte()?, self.byte()?);
        let base_bytes = usize::from(third >> 5) + 1;
        let patch_bits = width(third & 31);
        let gap_bits = usize::from(fourth >> 5) + 1;
        let base = self.big_endian(base_bytes)?;
        let sign = 1u64 << (base_bytes * 8 - 1);
        let base = if base & sign == 0 { base as i64 } else { -((base & !sign) as i64) };
        let mut values = self.packed(count, bits)?;
        let mut at = 0;
        for patch in self.packed(usize::from(fourth & 31), closest(patch_bits + gap_bits))? {
            at += (patch >> patch_bits) as usize;
            let value = values.get_mut(at).ok_or("a patch lies behind its numbers")?;
            *value |= (patch & mask(patch_bits)).checked_shl(bits as u32).unwrap_or(0);
        }
        Ok(values.into_iter().map(|value| base.wrapping_add(value as i64)).collect())
    }
}

fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

fn mask(bits: usize) -> u64 {
    if bits >= 64 { u64::MAX } else { (1 << bits) - 1 }
}

/// The bits that a code of five bits stands for.
fn width(code: u8) -> usize {
    match usize::from(code) {
        code @ 0..=23 => code + 1,
        code @ 24..=27 => 26 + (code - 24) * 2,
        code => 40 + (code - 28) * 8,
    }
}

/// The least width that has a code and holds `bits`.
fn closest(bits: usize) -> usize {
    (0..32).map(width).find(|width| *width >= bits).unwrap_or(64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8], signed: bool, second_version: bool, count: usize) -> Vec<i64> {
        let mut numbers = Numbers::new(bytes.to_vec(), signed, second_version);
        let out = (0..count).map(|_| numbers.next().expect("a number")).collect();
        assert!(numbers.next().is_err());
        out
    }

    /// The examples of ORC's specification.
    #[test]
    fn runs_of_the_specification() {
        assert_eq!(read(&[0x0a, 0x27, 0x10], false, true, 5), [10000; 5]);
        let direct = [0x5e, 0x03, 0x5c, 0xa1, 0xab, 0x1e, 0xde, 0xad, 0xbe, 0xef];
        assert_eq!(read(&direct, false, true, 4), [23713, 43806, 57005, 48879]);
        let patched = [
            0x8e, 0x13, 0x2b, 0x21, 0x07, 0xd0, 0x1e, 0x00, 0x14, 0x70, 0x28, 0x32, 0x3c, 0x46, 0x50, 0x5a, 0x64, 0x6e,
            0x78, 0x82, 0x8c, 0x96, 0xa0, 0xaa, 0xb4, 0xbe, 0xfc, 0xe8,
        ];
        let mut want: Vec<i64> = (0..20).map(|i| 2000 + i * 10).collect();
        (want[0], want[1], want[2], want[3]) = (2030, 2000, 2020, 1_000_000);
        (4..20).for_each(|i| want[i as usize] = 2000 + i * 10);
        assert_eq!(read(&patched, false, true, 20), want);
        let delta = [0xc6, 0x09, 0x02, 0x02, 0x22, 0x42, 0x42, 0x46];
        assert_eq!(read(&delta, false, true, 10), [2, 3, 5, 7, 11, 13, 17, 19, 23, 29]);
        assert_eq!(read(&[0x61, 0x00, 0x07], false, false, 100), [7; 100]);
        assert_eq!(read(&[0xfb, 0x02, 0x03, 0x04, 0x07, 0x0b], false, false, 5), [2, 3, 4, 7, 11]);
        assert_eq!(read(&[0x00, 0xff, 0x03], true, false, 3), [-2, -3, -4]);
    }
}
