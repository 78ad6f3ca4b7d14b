//! Monotonic reads: remembers how far this broker's queries have read each stream partition.

use cluster_catalog::realtime::ReadOffset;
use cluster_leaf::protocol::{PartitionOffsets, PartitionRead};
use cluster_routing::hybrid::Hybrid;
use cluster_types::sync::lock;
use std::collections::HashMap;
use std::sync::Mutex;

/// Only a reset to an earlier offset leaves a second one for long.
const OFFSETS_MAX: usize = 4;

/// Keeps every offset that no other one covers, because the server's catalog may know of a reset that the broker's lacks.
#[derive(Default)]
pub(super) struct SeenOffsets(Mutex<HashMap<u32, Vec<ReadOffset>>>);

impl SeenOffsets {
    pub fn of(&self, reads: &[PartitionRead]) -> PartitionOffsets {
        let mut offsets = Vec::with_capacity(reads.len());
        if !reads.is_empty() {
            let seen = lock(&self.0);
            for read in reads {
                offsets.extend(seen.get(&read.partition).into_iter().flatten().map(|at| (read.partition, *at)));
            }
        }
        offsets.sort_unstable_by_key(|(partition, _)| *partition);
        offsets
    }

    /// Refuses replicas that have missed the end of a segment whose rows were moved to the OFFLINE half. They serve later
    /// rows under its name, by which the moved ones are hidden.
    pub fn require_moved_seals(&self, hybrid: &Hybrid<'_>) {
        let after_moved = hybrid.realtime.stream().partitions().filter_map(|partition| {
            // The name of an uploaded segment can claim any sequence.
            let sequence = hybrid.split.watermark.first_unlisted(partition.id)?.min(partition.first_open().sequence);
            Some((partition.id, ReadOffset::new(sequence, 0, 0, 0)))
        });
        self.record(&after_moved.collect::<Vec<_>>());
    }

    pub fn record(&self, offsets: &[(u32, ReadOffset)]) {
        if offsets.is_empty() {
            return;
        }
        let mut seen = lock(&self.0);
        for (partition, new) in offsets {
            let known = seen.entry(*partition).or_default();
            if known.iter().any(|old| old.covers(new)) {
                continue;
            }
            known.retain(|old| !new.covers(old));
            known.insert(known.partition_point(|old| old.sequence < new.sequence), *new);
            if known.len() > OFFSETS_MAX {
                known.remove(0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_read_past_a_seal_stay_required_until_the_next_segment_has_them() {
        let at = |sequence, offset| (7, ReadOffset::new(sequence, 0, 0, offset));
        let reads = [PartitionRead { partition: 7, from_sequence: 0 }];
        let seen = SeenOffsets::default();
        seen.record(&[at(6, 950), at(5, 1000), at(5, 990), at(6, 940)]);
        assert_eq!(seen.of(&reads), [at(5, 1000), at(6, 950)]);
        seen.record(&[at(6, 1000)]);
        assert_eq!(seen.of(&reads), [at(6, 1000)]);
    }
}
