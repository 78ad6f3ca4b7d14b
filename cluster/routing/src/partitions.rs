//! What servers say about the stream partitions that they consume.

use cluster_base::rpc::Method;
use cluster_types::{Plane, Roles, TableIncarnation};
use serde::{Deserialize, Serialize};

/// Takes an `Option<TableIncarnation>` and returns a `Vec<PartitionStatus>`. Offsets change too often for reports.
pub static PARTITION_STATUS: Method =
    Method { name: "server.partitions", plane: Plane::Control, callers: Roles::CONTROLLER };

/// How well a replica can answer queries, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Freshness {
    /// It has the rows of all sealed segments and is near the end of the stream, or the table is paused.
    Fresh,
    /// It has the rows of all sealed segments, but is behind the stream or stalled.
    Lagging,
    /// It lacks committed or sealed rows.
    Loading,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionStatus {
    pub table: TableIncarnation,
    pub partition: u32,
    pub freshness: Freshness,
    /// The next offset to read.
    pub offset: u64,
    /// The stream's end offset, if known.
    pub end_offset: Option<u64>,
    /// Rows that are not committed yet.
    pub rows: u64,
    pub memory_bytes: u64,
    /// When the last message was consumed.
    pub last_consumed_ms: Option<i64>,
    /// The stream's timestamp of that message.
    pub last_message_ms: Option<i64>,
    /// Why it cannot consume or commit, and what to do.
    pub stalled: Option<String>,
}

impl PartitionStatus {
    pub fn offset_lag(&self) -> Option<u64> {
        self.end_offset.map(|end| end.saturating_sub(self.offset))
    }

    /// The age of the newest consumed message, or 0 at the end of the stream.
    pub fn delay_ms(&self, now_ms: i64) -> Option<i64> {
        match self.offset_lag() {
            Some(0) => Some(0),
            _ => self.last_message_ms.map(|produced| now_ms.saturating_sub(produced).max(0)),
        }
    }
}
