//! What controllers and minions need from the primary-key indexes of consumers. It all needs feature level 5.

use cluster_base::rpc::Method;
use cluster_catalog::{Segment, State, Table};
use cluster_types::{Generation, NodeRole, Plane, Roles, SegmentOrdinal, TableIncarnation};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Takes a [`crate::rewrites::SegmentRequest`] and streams the TTL watermark of each row as a little-endian `f64`.
/// The response is empty if the file has them already, or needs none.
pub static WATERMARKS: Method =
    Method { name: "segment.watermarks", plane: Plane::Bulk, callers: Roles::CONTROLLER.with(NodeRole::Minion) };
/// Takes a [`ReleaseRequest`] and returns a [`Release`].
pub static RELEASE: Method = Method { name: "server.release_keys", plane: Plane::Control, callers: Roles::CONTROLLER };

/// How long a consumer waits for a deletion after [`ReleaseRequest::hold`].
pub const HOLD_LEASE: Duration = Duration::from_secs(5);
/// The catalog records, one per table incarnation, that list the [`RetentionBlocker`]s of the latest retention run.
pub const RETENTION_BLOCKERS: &str = "retention.blockers";

/// Asks a consumer to commit the rows that it derived from segments which are about to be deleted.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReleaseRequest {
    pub table: TableIncarnation,
    pub partition: u32,
    /// The newest of those segments.
    pub sequence: u64,
    /// Also stops consumption until that segment is gone, so that no more rows are derived from it.
    pub hold: bool,
}

impl ReleaseRequest {
    pub fn new(table: TableIncarnation, partition: u32, sequence: u64, hold: bool) -> ReleaseRequest {
        ReleaseRequest { table, partition, sequence, hold }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Release {
    /// No uncommitted row depends on the segments.
    Done,
    /// The segment with this sequence has to be committed first.
    AfterCommit(u64),
    /// The consumer has not read its uncommitted rows again yet.
    Unknown,
}

/// A segment that does not expire, and keeps expired segments of its partition from being deleted.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct RetentionBlocker {
    ordinal: SegmentOrdinal,
    generation: Generation,
}

impl RetentionBlocker {
    pub fn new(segment: &Segment) -> RetentionBlocker {
        RetentionBlocker { ordinal: segment.ordinal, generation: segment.generation }
    }
}

/// The blockers of a table's latest retention run that have not been rewritten or deleted since.
pub fn retention_blockers<'a>(state: &State, table: &'a Table) -> Vec<&'a Arc<Segment>> {
    let record = state.record(RETENTION_BLOCKERS, &table.incarnation.to_string());
    let blockers: Option<Vec<RetentionBlocker>> =
        record.and_then(|record| cluster_base::rpc::from_json(record.value.as_bytes()).ok());
    let unchanged = |blocker: RetentionBlocker| {
        table.segment_by_ordinal(blocker.ordinal).filter(|segment| segment.generation == blocker.generation)
    };
    blockers.into_iter().flatten().filter_map(unchanged).collect()
}
