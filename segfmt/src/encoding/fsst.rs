//! FSST: byte strings as codes into a table of frequent substrings, so that one value decodes without its neighbours.

use crate::error::{Error, Result};
use std::ops::RangeInclusive;

/// The length of each code's symbol, then eight bytes for each symbol.
pub(super) const TABLE_BYTES: usize = CODES + CODES * SYMBOL_BYTES;
/// Most bytes of a chunk's values. Their codes, at most two for a byte, then end within 16 bits.
pub(super) const CHUNK_BYTES: usize = 16 * 1024;
/// Values that are decoded in one run. Their output needs room for the longest symbols.
pub(super) const RUN_VALUES: usize = 64;
const CODES: usize = 256;
const SYMBOL_BYTES: usize = 8;
/// The next byte stands for itself.
const ESCAPE: u8 = 255;

#[derive(Debug, Clone, Copy)]
pub(super) struct SymbolTable<'a> {
    lengths: &'a [u8; CODES],
    symbols: &'a [[u8; SYMBOL_BYTES]; CODES],
}

impl<'a> SymbolTable<'a> {
    /// The table at the start of `section`, and the bytes after it.
    pub fn parse(section: &'a [u8]) -> Result<(Self, &'a [u8])> {
        let table = section
            .split_first_chunk()
            .and_then(|(lengths, rest)| Some(Self { lengths, symbols: rest.as_chunks().0.first_chunk()? }))
            .ok_or_else(|| Error::corrupt("the symbol table is cut short"))?;
        if table.lengths.iter().any(|length| usize::from(*length) > SYMBOL_BYTES) {
            return Err(Error::corrupt("a symbol is longer than 8 bytes"));
        }
        Ok((table, &section[TABLE_BYTES..]))
    }

    /// Decodes value `i` of a chunk of `count` values into `out` from `at` on, and returns where it ends.
    /// `out` grows as needed, and holds anything after that end.
    #[inline]
    pub fn decode(&self, chunk: &[u8], count: usize, i: usize, out: &mut Vec<u8>, mut at: usize) -> Result<usize> {
        let (ends, codes) = chunk.split_at_checked(2 * count).ok_or_else(broken)?;
        let end = |i: usize| usize::from(u16::from_le_bytes(ends.as_chunks().0[i]));
        let mut codes = codes.get(i.checked_sub(1).map_or(0, end)..end(i)).ok_or_else(broken)?;
        let room = at + codes.len() * SYMBOL_BYTES;
        if out.len() < room {
            out.resize(room, 0);
        }
        let out = &mut out[..];
        while let [code, rest @ ..] = codes {
            codes = rest;
            if *code == ESCAPE {
                (out[at], codes) = rest.split_first().map(|(byte, rest)| (*byte, rest)).ok_or_else(broken)?;
                at += 1;
            } else {
                out[at..at + SYMBOL_BYTES].copy_from_slice(&self.symbols[usize::from(*code)]);
                at += usize::from(self.lengths[usize::from(*code)]);
            }
        }
        Ok(at)
    }

    /// For each code, whether a value that starts with it may start with `prefix`.
    pub fn codes_starting(&self, prefix: &[u8]) -> [bool; 256] {
        std::array::from_fn(|code| {
            let symbol = &self.symbols[code][..usize::from(self.lengths[code])];
            code == usize::from(ESCAPE) || symbol.iter().zip(prefix).all(|(own, wanted)| own == wanted)
        })
    }

    /// As [`SymbolTable::decode`] for consecutive values, whose lengths it appends. One loop over all their codes avoids a
    /// mispredicted branch for each value. `marks` is scratch space.
    pub fn decode_run(
        &self,
        (chunk, count): (&[u8], usize),
        values: RangeInclusive<usize>,
        (out, at): (&mut Vec<u8>, usize),
        lengths: &mut Vec<usize>,
        marks: &mut Vec<u32>,
    ) -> Result<usize> {
        let (ends, codes) = chunk.split_at_checked(2 * count).ok_or_else(broken)?;
        let end = |i: usize| usize::from(u16::from_le_bytes(ends.as_chunks().0[i]));
        let first = values.start().checked_sub(1).map_or(0, end);
        let codes = codes.get(first..end(*values.end())).ok_or_else(broken)?;
        out.resize(out.len().max(at + (codes.len() + 1) * SYMBOL_BYTES), 0);
        marks.clear();
        marks.resize(codes.len() + 1, 0);
        self.decode_codes(codes, &mut out[at..], &mut marks[1..])?;
        let mut decoded = 0;
        for i in values {
            let mark = *marks.get(end(i).wrapping_sub(first)).ok_or_else(broken)?;
            lengths.push(mark.checked_sub(decoded).ok_or_else(broken)? as usize);
            decoded = mark;
        }
        Ok(at + decoded as usize)
    }

    /// Sets the mark of each code to the number of bytes up to its end.
    fn decode_codes(&self, codes: &[u8], out: &mut [u8], marks: &mut [u32]) -> Result<()> {
        const ONES: u64 = u64::MAX / 255;
        const WINDOW: usize = 8 * SYMBOL_BYTES;
        let has_no_escape = |word: u64| (!word).wrapping_sub(ONES) & word & (ONES << 7) == 0;
        let (mut next, mut at) = (0, 0);
        while next < codes.len() {
            if let Some(eight) = codes[next..].first_chunk().filter(|eight| has_no_escape(u64::from_le_bytes(**eight)))
            {
                // Fixed sizes and the remainder spare the bounds checks.
                let (window, mut used) = (&mut out[at..at + WINDOW + SYMBOL_BYTES], 0);
                for (code, mark) in eight.iter().zip(&mut marks[next..next + 8]) {
                    window[used % WINDOW..][..SYMBOL_BYTES].copy_from_slice(&self.symbols[usize::from(*code)]);
                    used += usize::from(self.lengths[usize::from(*code)]);
                    *mark = (at + used) as u32;
                }
                (next, at) = (next + 8, at + used);
                continue;
            }
            while let Some(code) = codes.get(next).filter(|code| **code != ESCAPE) {
                out[at..at + SYMBOL_BYTES].copy_from_slice(&self.symbols[usize::from(*code)]);
                at += usize::from(self.lengths[usize::from(*code)]);
                marks[next] = at as u32;
                next += 1;
            }
            if next < codes.len() {
                out[at] = *codes.get(next + 1).ok_or_else(broken)?;
                (next, at) = (next + 2, at + 1);
                marks[next - 1] = at as u32;
            }
        }
        Ok(())
    }
}

/// The first code of value `i` of a chunk of `count` values, unless the value is empty.
#[inline]
pub(super) fn first_code(chunk: &[u8], count: usize, i: usize) -> Result<Option<u8>> {
    let (ends, codes) = chunk.split_at_checked(2 * count).ok_or_else(broken)?;
    let end = |i: usize| ends.as_chunks().0.get(i).map(|end| usize::from(u16::from_le_bytes(*end))).ok_or_else(broken);
    Ok(codes.get(i.checked_sub(1).map_or(Ok(0), end)?..end(i)?).ok_or_else(broken)?.first().copied())
}

fn broken() -> Error {
    Error::corrupt("the codes of a value are out of bounds")
}

pub(super) struct Encoder(::fsst::Compressor);

impl Encoder {
    /// Values that the table is chosen from, evenly spread.
    const SAMPLE: usize = 4096;

    pub fn train<'v>(count: usize, value: impl Fn(usize) -> &'v [u8]) -> Self {
        let sample = (0..count).step_by(count.div_ceil(Self::SAMPLE)).map(value).filter(|value| !value.is_empty());
        Self(::fsst::Compressor::train(&sample.collect()))
    }

    pub fn table(&self) -> Vec<u8> {
        let mut table = self.0.symbol_lengths().to_vec();
        table.resize(CODES, 0);
        table.extend(self.0.symbol_table().iter().flat_map(|symbol| symbol.to_u64().to_le_bytes()));
        table.resize(TABLE_BYTES, 0);
        table
    }

    /// One chunk of values that have at most [`CHUNK_BYTES`] together.
    pub fn chunk<'v>(&self, values: impl ExactSizeIterator<Item = &'v [u8]>) -> Vec<u8> {
        let codes_from = 2 * values.len();
        let mut chunk = vec![0; codes_from];
        for (i, value) in values.enumerate() {
            chunk.extend_from_slice(&self.0.compress(value));
            let end = u16::try_from(chunk.len() - codes_from).expect("a byte takes at most two codes");
            chunk[2 * i..2 * i + 2].copy_from_slice(&end.to_le_bytes());
        }
        chunk
    }
}
