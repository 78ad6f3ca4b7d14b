//! Compares how far the replicas of a partition have read.

use serde::{Deserialize, Serialize};

use super::{EVENTS_MAX, Event, EventKind, Stream};

/// The next offset that a replica reads, and the segment that it was filling.
///
/// Offsets alone cannot be compared, because they start again after a reset. Sequences cannot either, because a replica
/// reads on until it learns of a seal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ReadOffset {
    pub sequence: u64,
    pub segment_start: u64,
    pub segment_created_ms: i64,
    pub offset: u64,
}

impl ReadOffset {
    pub fn new(sequence: u64, segment_start: u64, segment_created_ms: i64, offset: u64) -> ReadOffset {
        ReadOffset { sequence, segment_start, segment_created_ms, offset }
    }

    /// Another offset of the same segment.
    pub fn at(self, offset: u64) -> ReadOffset {
        ReadOffset { offset, ..self }
    }

    pub fn is_same_segment(&self, other: &ReadOffset) -> bool {
        self.at(0) == other.at(0)
    }

    /// Whether it has reached `other`, whatever resets there were in between.
    pub fn covers(&self, other: &ReadOffset) -> bool {
        self.sequence >= other.sequence && self.offset >= other.offset
    }
}

impl Stream {
    /// Whether an offset names the same message in the segments of `earlier` and of `later`.
    pub fn continues(&self, partition: u32, earlier: &ReadOffset, later: &ReadOffset) -> bool {
        if earlier.sequence >= later.sequence {
            return earlier.is_same_segment(later);
        }
        let since_ms = earlier.segment_created_ms;
        if self.events.len() == EVENTS_MAX && self.events[0].time_ms >= since_ms {
            // The event of a reset may have been dropped.
            return false;
        }
        let is_reset = |event: &Event| {
            let opened_earlier = event.time_ms == since_ms && event.to_offset == earlier.segment_start;
            event.partition == partition
                && matches!(event.kind, EventKind::OffsetReset | EventKind::SegmentsDiscarded)
                && event.time_ms <= later.segment_created_ms
                && !opened_earlier
        };
        !self.events.iter().rev().take_while(|event| event.time_ms >= since_ms).any(is_reset)
    }

    /// Whether a replica at `own` has every row of one at `target`, except those that a reset has dropped.
    pub fn has_reached(&self, partition: u32, own: &ReadOffset, target: &ReadOffset) -> bool {
        own.covers(target) || (own.sequence > target.sequence && !self.continues(partition, target, own))
    }
}
