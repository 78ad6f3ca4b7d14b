//! The checksummed unit of every file: magic (4 bytes), CRC32C (4), payload length (4), payload. Little-endian.

pub const HEADER_BYTES: usize = 12;

/// Commands are UTF-8, which never holds 0xff, so user data cannot imitate a frame.
const MAGIC: [u8; 4] = [0xff, b'G', b'R', 2];

/// The checksum also covers `location`, so that a frame is invalid anywhere else.
pub fn encode(location: &[u8], payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("payloads are bounded");
    [&MAGIC, &checksum(location, payload).to_le_bytes(), &length.to_le_bytes(), payload].concat()
}

/// The length that the header at the start of `bytes` claims.
pub fn payload_length(bytes: &[u8]) -> Option<usize> {
    let length = bytes.strip_prefix(&MAGIC)?.get(4..)?.first_chunk()?;
    Some(u32::from_le_bytes(*length) as usize)
}

/// The payload of the frame at the start of `bytes`, if it is intact.
pub fn decode<'a>(location: &[u8], bytes: &'a [u8]) -> Option<&'a [u8]> {
    let payload = bytes.get(HEADER_BYTES..HEADER_BYTES + payload_length(bytes)?)?;
    (bytes[4..8] == checksum(location, payload).to_le_bytes()).then_some(payload)
}

/// Offsets at which a frame might start.
pub fn candidates(bytes: &[u8]) -> impl Iterator<Item = usize> {
    memchr::memmem::find_iter(bytes, &MAGIC)
}

fn checksum(location: &[u8], payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(location), payload)
}
