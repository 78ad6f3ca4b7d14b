//! The calls from a broker to a server.
//!
//! A frame of [`EXECUTE`] is a sequence of sections, each prefixed with its length (u32, little-endian). The first section
//! is a JSON header, which lets later versions add fields; plans, parameters and Arrow batches follow in binary.

mod batch;
mod columns;
mod compression;
mod offsets;
mod request;
mod response;
#[cfg(test)]
mod tests;

pub use batch::{BATCH_ENTRY_BYTES_MAX, BATCH_REQUESTS_MAX, BatchedRequest, BatchedResponse, segments_hash};
pub use offsets::{BEHIND, MinOffsets, PartitionOffsets, UNCHECKED};
pub use request::{
    AggregateMode, EncodedPlan, ExecuteHeader, ExecuteRequest, PartitionRead, decode_params, encode_params,
};
pub use response::{
    ConsumingStats, ResponseDecoder, Summary, encode_compressed_response, encode_failure, encode_response,
    encode_response_at,
};

use bytes::{Buf, BufMut, Bytes};
use cluster_base::rpc::Method;
use cluster_routing::observed::SegmentSet;
use cluster_types::{ErrorCode, NodeRole, Plane, Roles, TableIncarnation};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Controllers route queries too.
pub const QUERY_ROLES: Roles = Roles::BROKER.with(NodeRole::Controller);

/// Runs a leaf plan.
pub static EXECUTE: Method = Method { name: "leaf.execute", plane: Plane::Query, callers: QUERY_ROLES };
/// Runs several [`BatchedRequest`]s. Earlier versions refuse it as unknown.
pub static EXECUTE_BATCH: Method = Method { name: "leaf.executeBatch", plane: Plane::Query, callers: QUERY_ROLES };
/// A [`MetadataRequest`] with a column name; returns each segment's [`crate::metadata::ColumnStatistics`].
pub static STATISTICS: Method = Method { name: "leaf.statistics", plane: Plane::Query, callers: QUERY_ROLES };
/// A [`MetadataRequest`] that says whether to include columns; returns each segment's [`crate::metadata::SegmentDetails`].
pub static DESCRIBE: Method = Method { name: "leaf.describe", plane: Plane::Query, callers: QUERY_ROLES };

/// The response has one JSON frame per batch of segments: `Result<Vec<(SegmentOrdinal, T)>, Failure>`.
#[derive(Debug, Serialize, Deserialize)]
pub struct MetadataRequest<A> {
    pub table: TableIncarnation,
    pub segments: SegmentSet,
    pub argument: A,
}

/// Why a call has no result. A server never returns the result of only some of the requested segments.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Failure {
    /// The plan is not cached: send it along.
    UnknownPlan,
    /// The server cannot read these segments. It can serve the others.
    Missing {
        segments: SegmentSet,
        reason: String,
    },
    /// The server cannot serve anything.
    Unavailable(String),
    Overloaded(String),
    /// The query's own error, which another replica would repeat.
    Query {
        code: i32,
        message: String,
    },
}

impl Failure {
    pub fn query(code: ErrorCode, message: impl ToString) -> Failure {
        Failure::Query { code: code.code(), message: message.to_string() }
    }
}

impl From<shard_plan::Error> for Failure {
    fn from(error: shard_plan::Error) -> Failure {
        let error = cluster_statement::SqlError::from(error);
        Failure::query(error.code, error.message)
    }
}

fn malformed(what: impl std::fmt::Display) -> Failure {
    Failure::Unavailable(format!("malformed leaf frame: {what}"))
}

fn join_sections(sections: &[&[u8]]) -> Bytes {
    let mut frame = Vec::with_capacity(sections.iter().map(|section| section.len() + size_of::<u32>()).sum());
    for section in sections {
        frame.put_u32_le(section.len() as u32);
        frame.put_slice(section);
    }
    frame.into()
}

fn next_section(frame: &mut Bytes) -> Result<Bytes, Failure> {
    match frame.try_get_u32_le() {
        Ok(length) if length as usize <= frame.len() => Ok(frame.split_to(length as usize)),
        _ => Err(malformed("a section is truncated")),
    }
}

fn next_json<T: DeserializeOwned>(frame: &mut Bytes) -> Result<T, Failure> {
    serde_json::from_slice(&next_section(frame)?).map_err(malformed)
}
