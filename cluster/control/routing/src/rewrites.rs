//! The calls by which servers inspect and rewrite their segments. They need feature level 3.

use cluster_base::rpc::Method;
use cluster_types::{Generation, NodeRole, Plane, Roles, SegmentOrdinal, TableIncarnation};
use serde::{Deserialize, Serialize};

/// Takes a [`SegmentRequest`] and returns an [`Inspection`].
pub static INSPECT: Method = Method { name: "segment.inspect", plane: Plane::Bulk, callers: Roles::CONTROLLER };
/// Takes a [`SegmentRequest`] and returns what a rewrite would change, as a list of lines.
pub static DIFFERENCES: Method = Method { name: "segment.differences", plane: Plane::Bulk, callers: Roles::CONTROLLER };
/// Takes a [`SegmentRequest`] and returns whether the replica's side indexes match the table config yet.
pub static SIDE_INDEXES: Method =
    Method { name: "segment.sideIndexes", plane: Plane::Bulk, callers: Roles::CONTROLLER };
/// Takes a [`SegmentRequest`] and the new generation, and streams the new file.
pub static REWRITE: Method = Method { name: "segment.rewrite", plane: Plane::Bulk, callers: Roles::CONTROLLER };
/// Takes a [`SegmentRequest`], checks every byte of the server's copy and downloads it again if it is damaged.
pub static RESET: Method = Method { name: "segment.reset", plane: Plane::Bulk, callers: Roles::CONTROLLER };
/// Takes a [`SegmentRequest`] and returns, as a Roaring bitmap, the rows that no committed upsert has replaced.
pub static CURRENT_ROWS: Method =
    Method { name: "segment.currentRows", plane: Plane::Bulk, callers: Roles::CONTROLLER.with(NodeRole::Minion) };
/// Takes a [`SegmentRequest`] and returns how many rows of an upsert segment queries see.
pub static VALID_ROWS: Method = Method { name: "segment.validRows", plane: Plane::Bulk, callers: Roles::CONTROLLER };

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct SegmentRequest {
    pub table: TableIncarnation,
    pub ordinal: SegmentOrdinal,
    pub generation: Generation,
    /// The server first catches up with the catalog to this log index.
    pub index: u64,
}

/// What one replica of a segment holds.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Inspection {
    /// Each column with its indexes, under Pinot's names.
    pub columns: std::collections::BTreeMap<String, Vec<String>>,
}
