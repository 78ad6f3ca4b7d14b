//! FSST: byte strings as codes into a table of frequent substrings, so that one value decodes without its neighbours.

use crate::error::{Error, Result};

/// The length of each code's symbol, then eight bytes for each symbol.
pub(super) const TABLE_BYTES: usize = CODES + CODES * SYMBOL_BYTES;
/// Most bytes of a chunk's values. Their codes, at most two for a byte, then end within 16 bits.
pub(super) const CHUNK_BYTES: usize = 16 * 1024;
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
        let broken = || Error::corrupt("the codes of a value are out of bounds");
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
