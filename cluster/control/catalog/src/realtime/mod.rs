//! The stream partitions of real-time tables, and the offsets that each segment covers.
//!
//! ```text
//!   consuming ── Seal ──▶ sealed ── Commit ──▶ committed (an ordinary visible segment)
//! ```
//!
//! Servers propose [`Seal`] and [`Commit`] themselves and the log picks the winner, so no controller holds protocol state.

mod change;
mod commit;
mod control;
mod log;
mod partial;
mod read_offset;
pub(crate) mod snapshot;

use std::sync::Arc;

use cluster_types::stream_config::{PARTITIONS_PER_STREAM, STREAMS_MAX};
use cluster_types::{ClusterId, Generation, NodeId, SegmentOrdinal, TableIncarnation};
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

pub use change::{Commit, NewPartition, RealtimeChange, RestoredSegment, Seal};
pub use log::LogFollowers;
pub use read_offset::ReadOffset;

use crate::topology::SlotId;
use crate::{State, Table};

/// The most partitions of one stream.
pub const PARTITIONS_MAX: u32 = PARTITIONS_PER_STREAM;
/// A table's partition ids are below this.
const PARTITION_IDS_END: u32 = STREAMS_MAX * PARTITIONS_PER_STREAM;
/// The most sealed, uncommitted segments of a partition.
pub const SEALED_MAX: usize = 8;
/// A table keeps this many of its latest events.
pub const EVENTS_MAX: usize = 1_000;

/// The slot whose servers consume a partition and receive its committed segments.
pub fn partition_slot(partition: u32) -> SlotId {
    SlotId { partition, index: 0 }
}

/// The ordinal, with generation 0, that stands for a partition's consumer in routes, reports and placement.
pub fn partition_ordinal(partition: u32) -> SegmentOrdinal {
    SegmentOrdinal(u32::MAX - partition)
}

/// The inverse of [`partition_ordinal`]; `None` for the ordinal of a segment.
pub fn ordinal_partition(ordinal: SegmentOrdinal) -> Option<u32> {
    Some(u32::MAX - ordinal.0).filter(|partition| *partition < PARTITION_IDS_END)
}

/// The deep-store key of a sealed segment's file. Equal builds share a key.
pub fn file_key(cluster: ClusterId, table: TableIncarnation, ordinal: SegmentOrdinal, digest: &str) -> String {
    format!("{cluster}/{table}/{ordinal}/{}-{digest}", Generation(0))
}

/// The next message to read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Position {
    pub offset: u64,
    /// Differs after the topic was recreated. `None` if the stream has no ids.
    pub topic_id: Option<String>,
    /// The leader epoch of the message before `offset`, or of a later one. It reveals log truncation.
    pub leader_epoch: Option<i32>,
}

/// A segment that is not committed yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OpenSegment {
    /// Pinot's `table__partition__sequence__time`.
    pub name: String,
    /// Its generation is 0.
    pub ordinal: SegmentOrdinal,
    pub sequence: u64,
    /// After a reset or a skip, this is not the end of the previous segment.
    pub start: Position,
    pub created_ms: i64,
    /// `None` while it is consuming.
    pub sealed: Option<Sealed>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sealed {
    /// Exclusive.
    pub end: u64,
    pub rows: u64,
    pub node: NodeId,
    pub sealed_ms: i64,
    pub schema_version: u64,
    pub config_version: u64,
    /// Files that are on one server's disk and wait for a second copy. At most one per server.
    pub offers: Vec<(NodeId, crate::NewSegment)>,
}

/// Where a committed segment came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SegmentOffsets {
    pub partition: u32,
    /// Empty and deleted segments leave gaps.
    pub sequence: u64,
    pub start: u64,
    /// Exclusive.
    pub end: u64,
}

impl SegmentOffsets {
    /// Whether the segment was loaded into an upsert table rather than consumed.
    pub fn is_history(&self) -> bool {
        self.start == self.end
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Partition {
    pub id: u32,
    /// Oldest first.
    pub sealed: Vec<OpenSegment>,
    pub consuming: OpenSegment,
    /// Servers must seal the consuming segment now, even if it is empty, paused or stalled.
    pub seal_requested: bool,
    /// Where the next segment starts, once the consuming one is sealed.
    pub pending_reset: Option<Position>,
}

impl Partition {
    /// The sealed segments, then the consuming one.
    pub fn open_segments(&self) -> impl DoubleEndedIterator<Item = &OpenSegment> {
        self.sealed.iter().chain([&self.consuming])
    }

    /// Everything before this segment is committed.
    pub fn first_open(&self) -> &OpenSegment {
        self.sealed.first().unwrap_or(&self.consuming)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pause {
    pub comment: String,
    pub since_ms: i64,
}

/// A break in a partition's offsets, or another change that an operator must be able to find later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Event {
    pub time_ms: i64,
    pub partition: u32,
    pub kind: EventKind,
    pub from_offset: u64,
    pub to_offset: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum EventKind {
    /// The stream deleted these messages before they were consumed.
    OffsetsLost,
    OffsetReset,
    /// A forced reset dropped the uncommitted segments.
    SegmentsDiscarded,
    /// The partition appeared after the table had started.
    PartitionAdded,
}

/// The server that takes the appends to a table's embedded log. See also [`LogFollowers`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StreamLog {
    pub host: NodeId,
    /// Counts the moves, from 1.
    pub epoch: u64,
}

/// The stream state of one table. Empty for an offline table.
#[derive(Debug, Clone, Default)]
pub struct Stream {
    partitions: OrdMap<u32, Arc<Partition>>,
    offsets: OrdMap<SegmentOrdinal, SegmentOffsets>,
    /// An index of `offsets` by partition and sequence.
    sequences: OrdMap<(u32, u64), SegmentOrdinal>,
    local_only: imbl::OrdSet<SegmentOrdinal>,
    log: Option<StreamLog>,
    pause: Option<Pause>,
    time_boundary_ms: Option<i64>,
    events: Vector<Event>,
}

impl Stream {
    pub fn partitions(&self) -> impl ExactSizeIterator<Item = &Arc<Partition>> {
        self.partitions.values()
    }

    pub fn partition(&self, id: u32) -> Option<&Arc<Partition>> {
        self.partitions.get(&id)
    }

    /// `None` for a segment that was pushed rather than consumed.
    pub fn offsets(&self, ordinal: SegmentOrdinal) -> Option<SegmentOffsets> {
        self.offsets.get(&ordinal).copied()
    }

    /// The visible committed segments of a partition, by sequence.
    pub fn committed(&self, partition: u32) -> impl DoubleEndedIterator<Item = (SegmentOrdinal, SegmentOffsets)> {
        let range = self.sequences.range((partition, 0)..=(partition, u64::MAX));
        range.map(|(_, ordinal)| (*ordinal, self.offsets[ordinal]))
    }

    /// Committed segments that are on servers' disks but not in a shared deep store.
    pub fn local_only(&self) -> impl Iterator<Item = SegmentOrdinal> {
        self.local_only.iter().copied()
    }

    pub fn log(&self) -> Option<StreamLog> {
        self.log
    }

    /// While a table is paused, servers read only as far as the end of the sealed segments.
    pub fn pause(&self) -> Option<&Pause> {
        self.pause.as_ref()
    }

    /// The time boundary of a hybrid table, if an operator has set it.
    pub fn time_boundary_ms(&self) -> Option<i64> {
        self.time_boundary_ms
    }

    /// Oldest first.
    pub fn events(&self) -> impl DoubleEndedIterator<Item = &Event> {
        self.events.iter()
    }

    pub(crate) fn insert(&mut self, ordinal: SegmentOrdinal, offsets: SegmentOffsets) {
        self.offsets.insert(ordinal, offsets);
        self.sequences.insert((offsets.partition, offsets.sequence), ordinal);
    }

    pub(crate) fn remove(&mut self, ordinal: SegmentOrdinal) {
        if let Some(offsets) = self.offsets.remove(&ordinal) {
            self.sequences.remove(&(offsets.partition, offsets.sequence));
            self.local_only.remove(&ordinal);
        }
    }

    fn record(&mut self, time_ms: i64, partition: u32, kind: EventKind, from_offset: u64, to_offset: u64) {
        self.events.push_back(Event { time_ms, partition, kind, from_offset, to_offset });
        if self.events.len() > EVENTS_MAX {
            self.events.pop_front();
        }
    }
}

impl Table {
    pub fn stream(&self) -> &Stream {
        &self.stream
    }
}

impl State {
    /// The servers that consume a partition. Empty until it is placed.
    pub fn consumers(&self, table: TableIncarnation, partition: u32) -> &[NodeId] {
        self.topology.replicas(table, partition_ordinal(partition))
    }
}
