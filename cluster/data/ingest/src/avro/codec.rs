//! Decompression of the blocks of an Avro container file.

use std::io::{self, Read};

/// The largest decompressed block.
const BLOCK_BYTES_MAX: usize = 512 << 20;
/// LZ4 states its size before any work is done, and has always been allowed more.
const LZ4_BLOCK_BYTES_MAX: usize = 1 << 30;

#[derive(Clone, Copy, Debug)]
pub(super) enum Codec {
    Null,
    Deflate,
    Snappy,
    Zstandard,
    Bzip2,
    Xz,
    /// Not in Avro's specification. fastavro and others write it, with the decompressed length in front.
    Lz4,
}

impl Codec {
    pub(super) const NAMES: &str = "null, deflate, snappy, zstandard, bzip2, xz, lz4";

    /// Parses the `avro.codec` entry of a file's header.
    pub(super) fn named(name: &[u8]) -> Option<Self> {
        Some(match name {
            b"" | b"null" => Self::Null,
            b"deflate" => Self::Deflate,
            b"snappy" => Self::Snappy,
            b"zstandard" => Self::Zstandard,
            b"bzip2" => Self::Bzip2,
            b"xz" => Self::Xz,
            b"lz4" => Self::Lz4,
            _ => return None,
        })
    }

    pub(super) fn decompress(self, block: Vec<u8>) -> io::Result<Vec<u8>> {
        self.decompress_up_to(block, if matches!(self, Self::Lz4) { LZ4_BLOCK_BYTES_MAX } else { BLOCK_BYTES_MAX })
    }

    fn decompress_up_to(self, block: Vec<u8>, limit: usize) -> io::Result<Vec<u8>> {
        let input = block.as_slice();
        match self {
            Self::Null => Ok(block),
            Self::Deflate => read_all(flate2::bufread::DeflateDecoder::new(input), limit),
            Self::Snappy => snappy(input, limit),
            Self::Zstandard => read_all(zstd::Decoder::with_buffer(input)?, limit),
            Self::Bzip2 => read_all(bzip2::bufread::BzDecoder::new(input), limit),
            Self::Xz => read_all(liblzma::bufread::XzDecoder::new(input), limit),
            Self::Lz4 => lz4(input, limit),
        }
    }
}

fn check_size(bytes: usize, limit: usize) -> io::Result<()> {
    if bytes > limit {
        let advice = "write the file with smaller blocks";
        return Err(io::Error::other(format!("a block decompresses to more than {} MiB; {advice}", limit >> 20)));
    }
    Ok(())
}

fn read_all(decoder: impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let mut output = Vec::new();
    decoder.take(limit as u64 + 1).read_to_end(&mut output)?;
    check_size(output.len(), limit)?;
    Ok(output)
}

fn lz4(block: &[u8], limit: usize) -> io::Result<Vec<u8>> {
    let (size, compressed) = lz4_flex::block::uncompressed_size(block).map_err(io::Error::other)?;
    check_size(size, limit)?;
    let output = lz4_flex::block::decompress(compressed, size).map_err(io::Error::other)?;
    if output.len() != size {
        return Err(io::Error::other("a block is shorter than its stated size"));
    }
    Ok(output)
}

/// A raw Snappy block, followed by the big-endian CRC-32 of the decompressed bytes.
fn snappy(block: &[u8], limit: usize) -> io::Result<Vec<u8>> {
    let (compressed, checksum) = block.split_last_chunk().ok_or_else(|| io::Error::other("a block has no checksum"))?;
    check_size(snap::raw::decompress_len(compressed)?, limit)?;
    let output = snap::raw::Decoder::new().decompress_vec(compressed)?;
    if crc32fast::hash(&output) != u32::from_be_bytes(*checksum) {
        return Err(io::Error::other("a block does not match its checksum"));
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compressed(data: &[u8]) -> [(Codec, Vec<u8>); 6] {
        let drain = |encoder: &mut dyn Read| read_all(encoder, usize::MAX - 1).unwrap();
        let mut snappy = snap::raw::Encoder::new().compress_vec(data).unwrap();
        snappy.extend(crc32fast::hash(data).to_be_bytes());
        [
            (Codec::Deflate, drain(&mut flate2::read::DeflateEncoder::new(data, flate2::Compression::fast()))),
            (Codec::Snappy, snappy),
            (Codec::Zstandard, zstd::encode_all(data, 1).unwrap()),
            (Codec::Bzip2, drain(&mut bzip2::read::BzEncoder::new(data, bzip2::Compression::fast()))),
            (Codec::Xz, drain(&mut liblzma::read::XzEncoder::new(data, 0))),
            (Codec::Lz4, lz4_flex::block::compress_prepend_size(data)),
        ]
    }

    fn sample() -> Vec<u8> {
        (0..500_u32).flat_map(|n| (n * n % 97).to_le_bytes()).collect()
    }

    #[test]
    fn output_may_reach_the_limit_but_not_exceed_it() {
        let data = sample();
        for (codec, block) in compressed(&data) {
            assert_eq!(codec.decompress_up_to(block.clone(), data.len()).unwrap(), data, "{codec:?}");
            let error = codec.decompress_up_to(block, data.len() - 1).unwrap_err();
            assert!(error.to_string().contains("smaller blocks"), "{codec:?}: {error}");
        }
    }

    #[test]
    fn a_truncated_block_never_yields_part_of_its_data() {
        let data = sample();
        for (codec, block) in compressed(&data) {
            for length in 1..block.len() {
                if let Ok(output) = codec.decompress(block[..length].to_vec()) {
                    assert!(output == data, "{codec:?} cut at {length} gave {} bytes", output.len());
                }
            }
        }
    }

    #[test]
    fn snappy_verifies_its_checksum() {
        let [_, (codec, mut block), ..] = compressed(&sample());
        *block.last_mut().unwrap() ^= 1;
        assert!(codec.decompress(block).unwrap_err().to_string().contains("checksum"));
    }
}
