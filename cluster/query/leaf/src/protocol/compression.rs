//! LZ4 for large responses.
//!
//! Counts, sums and sorted sets of integers are mostly equal high bytes. A block of them is transposed first, so that
//! those bytes follow each other.

use super::{Failure, malformed, next_section};
use bytes::{Buf, BufMut, Bytes};

/// In place of the magic of encoded batches. Each block follows as a flag byte and a section.
const MAGIC: &[u8] = b"GAMZ";
const PAYLOAD_BYTES_MIN: usize = 16 << 10;
const BLOCK_BYTES: usize = 64 << 10;
const WORD: usize = 8;

pub(super) fn compress(payload: Vec<u8>) -> Vec<u8> {
    if payload.len() < PAYLOAD_BYTES_MIN {
        return payload;
    }
    let (mut out, mut transposed) = (MAGIC.to_vec(), Vec::new());
    for block in payload.chunks(BLOCK_BYTES) {
        let is_numeric =
            block.len() % WORD == 0 && block.iter().filter(|byte| **byte == 0).count() * WORD >= block.len();
        if is_numeric {
            transposed.clear();
            (0..WORD).for_each(|byte| transposed.extend(block.as_chunks::<WORD>().0.iter().map(|word| word[byte])));
        }
        let compressed = lz4_flex::block::compress(if is_numeric { &transposed } else { block });
        out.put_u8(is_numeric.into());
        out.put_u32_le(compressed.len() as u32);
        out.put_slice(&compressed);
    }
    if out.len() < payload.len() { out } else { payload }
}

/// The payload's own checksum is verified later.
pub(super) fn decompress(payload: Vec<u8>) -> Result<Vec<u8>, Failure> {
    if !payload.starts_with(MAGIC) {
        return Ok(payload);
    }
    let (mut rest, mut out, mut buffer) =
        (Bytes::from(payload).split_off(MAGIC.len()), Vec::new(), vec![0; BLOCK_BYTES]);
    while let Ok(flag) = rest.try_get_u8() {
        let length = lz4_flex::block::decompress_into(&next_section(&mut rest)?, &mut buffer).map_err(malformed)?;
        let (block, start) = (&buffer[..length], out.len());
        out.extend_from_slice(block);
        for (byte, column) in block.chunks_exact((length / WORD).max(1)).take(WORD).enumerate().filter(|_| flag == 1) {
            out[start..].as_chunks_mut::<WORD>().0.iter_mut().zip(column).for_each(|(word, value)| word[byte] = *value);
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_and_text_come_back_from_far_fewer_bytes() {
        let integers: Vec<u8> = (0..50_000_u64).flat_map(|n| (n * 37 + n * n % 31).to_le_bytes()).collect();
        let text: Vec<u8> = (0..20_001).flat_map(|n| format!("customer-{n}@example.com").into_bytes()).collect();
        for payload in [integers.clone(), text.clone(), [integers, text].concat()] {
            let compressed = compress(payload.clone());
            assert!(compressed.len() * 3 < payload.len(), "{} of {}", compressed.len(), payload.len());
            assert_eq!(decompress(compressed.clone()).unwrap(), payload);
            assert!(decompress(compressed[..compressed.len() - 1].to_vec()).is_err());
        }
    }
}
