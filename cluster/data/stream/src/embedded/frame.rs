//! One append as it is stored: magic, CRC-32C of the rest, payload length, the fields of [`Header`], and the lines.
//! Numbers are big-endian.

use bytes::{Buf, BufMut};

/// The last byte is the format version.
pub(super) const MAGIC: &[u8; 4] = b"\xffGL1";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub offset: u64,
    pub rows: u32,
    pub time_ms: i64,
    /// Offsets below this were on disk when the frame was written. It tells damage from an interrupted write.
    pub durable: u64,
    /// The hash of the idempotency key, or 0.
    pub key: u128,
    pub content_hash: u64,
}

impl Header {
    pub fn end(&self) -> u64 {
        self.offset + u64::from(self.rows)
    }

    pub fn encode(&self, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + payload.len());
        out.put_slice(MAGIC);
        out.put_u32(0);
        out.put_u32(payload.len() as u32);
        out.put_u64(self.offset);
        out.put_u32(self.rows);
        out.put_i64(self.time_ms);
        out.put_u64(self.durable);
        out.put_u128(self.key);
        out.put_u64(self.content_hash);
        out.put_slice(payload);
        let checksum = crc32c::crc32c(&out[8..]);
        out[4..8].copy_from_slice(&checksum.to_be_bytes());
        out
    }
}

/// Takes one frame off `input`. `None` leaves it unchanged, at its end or at an invalid frame.
pub(super) fn next<'a>(input: &mut &'a [u8]) -> Option<(Header, &'a [u8])> {
    let mut head = input.get(..64)?.strip_prefix(MAGIC)?;
    let (checksum, length) = (head.get_u32(), head.get_u32() as usize);
    let (frame, rest) =
        input.split_at_checked(64 + length).filter(|(frame, _)| crc32c::crc32c(&frame[8..]) == checksum)?;
    *input = rest;
    let header = Header {
        offset: head.get_u64(),
        rows: head.get_u32(),
        time_ms: head.get_i64(),
        durable: head.get_u64(),
        key: head.get_u128(),
        content_hash: head.get_u64(),
    };
    Some((header, &frame[64..]))
}

/// Takes the next line that is not blank off `payload`.
pub(super) fn next_line<'a>(payload: &mut &'a [u8]) -> Option<&'a [u8]> {
    let text = payload.trim_ascii_start();
    let (line, rest) = text.split_at(memchr::memchr(b'\n', text).unwrap_or(text.len()));
    *payload = rest;
    (!line.is_empty()).then(|| line.trim_ascii_end())
}
