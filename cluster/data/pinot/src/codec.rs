//! The compression of a raw forward index's chunks.

use crate::error::{Error, Result, damaged, ensure};
use crate::memory::Reservation;
use crate::region::{int_at, take, take_int, take_prefixed};
use lz4_flex::block::DecompressError;
use std::io::Read;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Codec {
    PassThrough,
    Snappy,
    Zstandard,
    Lz4,
    Lz4WithLength,
    /// Pinot's GZIP: a zlib stream, then the length in the chunk's byte order.
    Zlib {
        little_endian: bool,
    },
    Delta,
    DeltaDelta,
}

impl Codec {
    pub fn new(number: usize, little_endian: bool) -> Result<Codec> {
        Ok(match number {
            0 => Codec::PassThrough,
            1 => Codec::Snappy,
            2 => Codec::Zstandard,
            3 => Codec::Lz4,
            4 => Codec::Lz4WithLength,
            5 => Codec::Zlib { little_endian },
            6 if !little_endian => Codec::Delta,
            7 if !little_endian => Codec::DeltaDelta,
            _ => return Err(Error::Unsupported(format!("chunk compression type {number}"))),
        })
    }

    /// Resizes `memory` to the output before allocating it.
    pub fn decompress(self, mut input: &[u8], memory: &mut Reservation) -> Result<Vec<u8>> {
        match self {
            Codec::PassThrough => memory.resize(input.len()).map(|()| input.to_vec()),
            Codec::Snappy => {
                memory.resize(snap::raw::decompress_len(input).map_err(damaged)?)?;
                snap::raw::Decoder::new().decompress_vec(input).map_err(damaged)
            }
            Codec::Zstandard => {
                let len = zstd::zstd_safe::get_frame_content_size(input).ok().flatten();
                let len = len.and_then(|len| u32::try_from(len).ok());
                let len = len.ok_or_else(|| damaged("a Zstandard chunk has no valid length"))? as usize;
                memory.resize(len)?;
                zstd::bulk::decompress(input, len).map_err(damaged)
            }
            Codec::Lz4 => lz4_of_unknown_length(input, memory),
            Codec::Lz4WithLength => {
                let len = int_at(take(&mut input, 4)?, 0)?.swap_bytes() as usize;
                memory.resize(len)?;
                with_length(lz4_flex::decompress(input, len).map_err(damaged)?, len)
            }
            Codec::Zlib { little_endian } => {
                let len = int_at(input, input.len().saturating_sub(4))?;
                let len = if little_endian { len.swap_bytes() } else { len } as usize;
                memory.resize(len)?;
                let mut output = Vec::with_capacity(len);
                let decoder = flate2::bufread::ZlibDecoder::new(input);
                decoder.take(len as u64 + 1).read_to_end(&mut output).map_err(damaged)?;
                with_length(output, len)
            }
            Codec::Delta => sum_deltas(input, false, memory),
            Codec::DeltaDelta => sum_deltas(input, true, memory),
        }
    }
}

fn with_length(output: Vec<u8>, len: usize) -> Result<Vec<u8>> {
    ensure(output.len() == len, "a chunk decompresses to the wrong length").map(|()| output)
}

/// The index's header gives only a bound, the longest value times the rows, which can be a thousand times too large.
fn lz4_of_unknown_length(input: &[u8], memory: &mut Reservation) -> Result<Vec<u8>> {
    let mut capacity = (input.len() * 2).max(16 << 10);
    loop {
        memory.resize(capacity)?;
        match lz4_flex::decompress(input, capacity) {
            Err(DecompressError::OutputTooSmall { .. }) => capacity *= 2,
            outcome => return outcome.map_err(damaged),
        }
    }
}

/// A width flag, a count, the first word and the LZ4-compressed deltas. The width need not be the column's: an even
/// number of INT values is stored as 64-bit words.
fn sum_deltas(mut input: &[u8], twice: bool, memory: &mut Reservation) -> Result<Vec<u8>> {
    let width = if take(&mut input, 1)? == [1] { 8 } else { 4 };
    let len = take_int(&mut input)? * width;
    ensure(len > 0, "a chunk is empty")?;
    memory.resize(len)?;
    let mut output = vec![0; len];
    let (first, rest) = output.split_at_mut(width);
    first.copy_from_slice(take(&mut input, width)?);
    if !rest.is_empty() {
        let written = lz4_flex::decompress_into(take_prefixed(&mut input)?, rest).map_err(damaged)?;
        ensure(written == rest.len(), "a chunk decompresses to the wrong length")?;
    }
    let word = |bytes: &[u8]| bytes.iter().fold(0_u64, |word, byte| word << 8 | u64::from(*byte));
    let (mut value, mut delta) = (word(first), 0_u64);
    for bytes in rest.chunks_exact_mut(width) {
        delta = if twice { delta.wrapping_add(word(bytes)) } else { word(bytes) };
        value = value.wrapping_add(delta);
        bytes.copy_from_slice(&value.to_be_bytes()[8 - width..]);
    }
    Ok(output)
}
