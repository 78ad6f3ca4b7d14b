//! The rows of each committed segment that no other committed row has replaced. A restart reads only those.
//!
//! Layout, little-endian: the magic, the fingerprint of the key rules, then a [`key`] (u64) and a Roaring bitmap per segment,
//! and last the XXH3-64 of all that. The segments alone give the same index, so an unusable snapshot is ignored.

use bytes::Buf;
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

const MAGIC: &[u8] = b"GMYUPS01";

/// By [`key`].
pub(crate) type Snapshot = BTreeMap<u64, RoaringBitmap>;

/// Row numbers hold for one generation only. The catalog keeps sequences below 2^32.
pub(crate) fn key(sequence: u64, generation: u32) -> u64 {
    u64::from(generation) << 32 | sequence
}

pub(crate) fn last_sequence(snapshot: &Snapshot) -> Option<u64> {
    snapshot.keys().map(|key| key & u64::from(u32::MAX)).max()
}

pub(super) fn encode<'a>(fingerprint: u64, segments: impl Iterator<Item = (u64, &'a RoaringBitmap)>) -> Vec<u8> {
    let mut bytes = [MAGIC, &fingerprint.to_le_bytes()].concat();
    for (sequence, rows) in segments {
        bytes.extend(sequence.to_le_bytes());
        rows.serialize_into(&mut bytes).expect("writing to memory cannot fail");
    }
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes
}

pub(crate) fn decode(fingerprint: u64, bytes: &[u8]) -> Option<Snapshot> {
    let (body, _) = bytes.split_last_chunk().filter(|(body, sum)| xxh3_64(body) == u64::from_le_bytes(**sum))?;
    let mut rest = body.strip_prefix(MAGIC)?.strip_prefix(&fingerprint.to_le_bytes())?;
    let mut snapshot = Snapshot::new();
    while !rest.is_empty() {
        snapshot.insert(rest.try_get_u64_le().ok()?, RoaringBitmap::deserialize_from(&mut rest).ok()?);
    }
    Some(snapshot)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str =
        "474d595550533031070000000000000003000000000000003a300000010000000000010010000000010005005b83b09b1b21d27b";

    #[test]
    fn version_1_opens_unless_it_is_damaged_or_of_other_rules() {
        let rows = RoaringBitmap::from([1, 5]);
        let mut bytes = encode(7, [(3, &rows)].into_iter());
        assert_eq!(cluster_types::hex::encode(&bytes), VERSION_1);
        assert_eq!(decode(7, &bytes), Some(Snapshot::from([(3, rows)])));
        assert_eq!(decode(8, &bytes), None);
        for at in 0..bytes.len() {
            assert_eq!(decode(7, &bytes[..at]), None);
            bytes[at] ^= 1;
            assert_eq!(decode(7, &bytes), None);
            bytes[at] ^= 1;
        }
    }
}
