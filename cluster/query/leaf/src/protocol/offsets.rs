//! The offsets at which a server reads stream partitions. They travel in a last section, which older nodes ignore.

use super::{Failure, malformed};
use bytes::{Buf, BufMut, Bytes};
use cluster_catalog::realtime::ReadOffset;

/// The reason of a [`Failure::Missing`] from a replica that has not reached a minimum offset in time.
pub const BEHIND: &str = "the replica lacks rows that an earlier query has seen; see `gamay stream status`";
/// The same from a replica that has not found out in time whether it is behind.
pub const UNCHECKED: &str = "the replica has stood still, and may lack newer rows; see `gamay stream status`";

const ENTRY_BYTES: usize = 36;

/// Sorted by partition, which may repeat.
pub type PartitionOffsets = Vec<(u32, ReadOffset)>;

/// The offsets that a server must have reached before it answers.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct MinOffsets {
    pub offsets: PartitionOffsets,
    /// Other replicas are still to be tried, so the server should wait only briefly.
    pub may_fail_over: bool,
}

impl MinOffsets {
    pub fn new(offsets: PartitionOffsets, may_fail_over: bool) -> MinOffsets {
        MinOffsets { offsets, may_fail_over }
    }

    pub fn of(&self, partition: u32) -> impl Iterator<Item = &ReadOffset> {
        let rest = &self.offsets[self.offsets.partition_point(|(id, _)| *id < partition)..];
        rest.iter().take_while(move |(id, _)| *id == partition).map(|(_, offset)| offset)
    }
}

pub(super) fn encode(offsets: &[(u32, ReadOffset)]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(offsets.len() * ENTRY_BYTES);
    for (partition, at) in offsets {
        bytes.put_u32_le(*partition);
        bytes.put_u64_le(at.sequence);
        bytes.put_u64_le(at.segment_start);
        bytes.put_i64_le(at.segment_created_ms);
        bytes.put_u64_le(at.offset);
    }
    bytes
}

pub(super) fn decode(bytes: &Bytes) -> Result<PartitionOffsets, Failure> {
    if !bytes.len().is_multiple_of(ENTRY_BYTES) {
        return Err(malformed("an offset is truncated"));
    }
    let entry = |mut of: &[u8]| {
        (of.get_u32_le(), ReadOffset::new(of.get_u64_le(), of.get_u64_le(), of.get_i64_le(), of.get_u64_le()))
    };
    Ok(bytes.as_chunks::<ENTRY_BYTES>().0.iter().map(|of| entry(of)).collect())
}
