//! The calls that the host of a log serves. A request or response is a line of JSON followed by raw bytes.

use bytes::Bytes;
use cluster_base::rpc::{Method, RpcError, from_json, to_json};
use cluster_types::{NodeRole, Plane, Roles, TableIncarnation};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub const APPEND_BYTES_MAX: usize = 8 << 20;

pub(super) static LOG: Method =
    Method { name: "stream.log", plane: Plane::Bulk, callers: Roles::CONTROLLER.with(NodeRole::Server) };

#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub table: TableIncarnation,
    pub epoch: u64,
    pub call: Call,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Call {
    /// Takes lines and returns [`Appended`].
    Append { key: u128 },
    /// Returns the end offset, and frames from the one that holds `offset`.
    Read { offset: u64, wait_ms: u64 },
    /// Returns the first offset at or after a time.
    Offset { time_ms: i64 },
    /// Ends all changes in this epoch, and returns the names of the files.
    Freeze,
    /// Returns a file of a frozen log.
    File { name: String },
    /// Returns the log's [`Base`], if it continues that of an earlier epoch.
    Base,
    /// Returns the oldest offset, and the idempotency keys before it.
    Snapshot,
    /// Returns [`Followed`], and frames from `offset` on, including unacknowledged ones.
    Follow(Follow),
}

/// What a log has in common with the copies of an earlier epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Base {
    pub epoch: u64,
    /// Exclusive.
    pub end: u64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Follow {
    pub offset: u64,
    /// The caller has everything before `offset` on disk, in a copy with which it could take over.
    pub acknowledges: bool,
    /// Without it, the response has no frames if they are large, so that a short timeout can detect a failed host.
    pub accepts_large: bool,
    /// The caller is about to take over, so the host refuses appends for a moment.
    pub takes_over: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Followed {
    /// Before a takeover, it includes the appends that are not on disk yet.
    pub end: u64,
    /// The host refuses appends for lack of space.
    pub is_disk_low: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Appended {
    pub first_offset: u64,
    pub rows: u32,
    /// An earlier request with this idempotency key stored the rows.
    pub duplicate: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum LogError {
    /// Nothing was written.
    #[error("the table's log is being created or moved to another server; try again")]
    Moving,
    /// Nothing was written.
    #[error("{0}; try again later")]
    Full(String),
    #[error("this Idempotency-Key was used for other rows; use a new key for each request")]
    KeyReused,
    #[error("the log holds offsets {oldest} to {end}")]
    OutOfRange { oldest: u64, end: u64 },
    /// An append may have taken effect.
    #[error("the table's log is unavailable: {0}")]
    Failed(String),
}

/// What a host answers its followers if its log is damaged or missing: it holds nothing.
pub(super) const LOST: LogError = LogError::OutOfRange { oldest: 0, end: 0 };

impl From<std::io::Error> for LogError {
    fn from(error: std::io::Error) -> LogError {
        LogError::Failed(error.to_string())
    }
}

impl From<RpcError> for LogError {
    fn from(error: RpcError) -> LogError {
        LogError::Failed(error.to_string())
    }
}

pub(super) fn pack(head: &impl Serialize, body: &[u8]) -> Bytes {
    [&to_json(head)[..], b"\n", body].concat().into()
}

pub(super) fn unpack<T: DeserializeOwned>(frame: &Bytes) -> Result<(T, Bytes), RpcError> {
    let end = memchr::memchr(b'\n', frame).ok_or_else(|| RpcError::Refused("the frame has no header".to_owned()))?;
    Ok((from_json(&frame[..end])?, frame.slice(end + 1..)))
}
