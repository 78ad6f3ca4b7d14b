//! The commands that change a table's stream state.

use cluster_types::{NodeId, SegmentOrdinal, TableIncarnation};
use serde::{Deserialize, Serialize};

use super::{Position, SegmentOffsets};
use crate::NewSegment;
use crate::command::CreateTable;

/// The body of [`crate::Body::Realtime`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum RealtimeChange {
    Seal(Seal),
    Commit(Box<Commit>),
    /// A server has copied a committed segment to the shared deep store.
    Uploaded {
        table: TableIncarnation,
        ordinal: SegmentOrdinal,
        node: NodeId,
    },
    /// Rejected if one of them exists.
    AddPartitions {
        table: TableIncarnation,
        partitions: Vec<NewPartition>,
    },
    /// Also requests a seal of every partition.
    Pause {
        table: TableIncarnation,
        comment: String,
    },
    Resume {
        table: TableIncarnation,
    },
    ForceCommit {
        table: TableIncarnation,
        partitions: Vec<u32>,
    },
    /// Seals each partition and continues at another position. `discard` drops the uncommitted segments instead.
    Reset {
        table: TableIncarnation,
        positions: Vec<(u32, Position)>,
        discard: bool,
    },
    SetTimeBoundary {
        table: TableIncarnation,
        time_ms: Option<i64>,
    },
    /// `expected_epoch` is 0 for a log that has no host yet.
    MoveStreamLog {
        table: TableIncarnation,
        expected_epoch: u64,
        host: NodeId,
    },
    /// Creates a table that consumes nothing until it is resumed.
    CreatePaused(CreateTable),
    /// Gives pushed segments their place in partitions that are not added yet, as a restore does.
    Adopt {
        table: TableIncarnation,
        segments: Vec<RestoredSegment>,
    },
    /// Replaces a log's in-sync followers. `node` is its host, or a follower that removes only itself.
    SetLogFollowers {
        table: TableIncarnation,
        node: NodeId,
        expected_version: u64,
        followers: Vec<NodeId>,
    },
    /// Makes an in-sync follower the host. With `keep_host`, the old host becomes an in-sync follower.
    TakeOverLog {
        table: TableIncarnation,
        node: NodeId,
        expected_epoch: u64,
        keep_host: bool,
    },
}

impl RealtimeChange {
    /// The server that may propose this change. Controllers may propose any.
    pub fn server(&self) -> Option<NodeId> {
        match self {
            RealtimeChange::Seal(Seal { node, .. }) | RealtimeChange::Uploaded { node, .. } => Some(*node),
            RealtimeChange::Commit(commit) => Some(commit.node),
            RealtimeChange::MoveStreamLog { host, .. } => Some(*host),
            RealtimeChange::SetLogFollowers { node, .. } | RealtimeChange::TakeOverLog { node, .. } => Some(*node),
            _ => None,
        }
    }
}

/// Fixes the end of the consuming segment and opens the next. The first one wins; later ones get
/// [`crate::Rejection::Conflict`]. Sequences are never reused, so the sequence also fences off stale servers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seal {
    pub table: TableIncarnation,
    pub partition: u32,
    pub sequence: u64,
    pub node: NodeId,
    pub start: u64,
    /// Exclusive. A segment that ends at its start vanishes without a commit.
    pub end: u64,
    pub leader_epoch: Option<i32>,
    pub rows: u64,
    /// The stream has deleted the messages from `end` up to this offset, where the next segment starts.
    pub skip_to: Option<u64>,
}

/// Says that a file of the partition's oldest sealed segment is durable on `node`.
///
/// The segment is committed if the file is uploaded, if another server has offered the same file, or if no other consumer
/// is up. Otherwise the file becomes an offer, and repeating it gets [`crate::Rejection::Conflict`] until one of those holds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Commit {
    pub table: TableIncarnation,
    pub partition: u32,
    pub sequence: u64,
    pub node: NodeId,
    /// With the open segment's name and ordinal, generation 0 and the key of [`super::file_key`]. `None` if it was sealed
    /// without rows.
    pub file: Option<NewSegment>,
    /// The file is in the shared deep store too.
    pub uploaded: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewPartition {
    pub id: u32,
    /// 0, except in a restore.
    pub sequence: u64,
    pub start: Position,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoredSegment {
    pub name: String,
    pub offsets: SegmentOffsets,
}
