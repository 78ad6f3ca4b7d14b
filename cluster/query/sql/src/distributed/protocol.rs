//! The messages between the sessions of a query. A response is complete only with its last frame.

use super::cluster::Frames;
use crate::error::{Result, SqlError};
use crate::execution::operators::Operator;
use crate::functions::batch_memory;
use crate::stats::LeafStats;
use bytes::Bytes;
use cluster_types::{ErrorCode, NodeId};
use datafusion::arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray};
use datafusion::arrow::buffer::Buffer;
use datafusion::arrow::ipc::reader::StreamDecoder;
use datafusion::common::hash_utils::create_hashes;
use datafusion::physical_plan::repartition::REPARTITION_RANDOM_STATE;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::sync::Arc;
use uuid::Uuid;

/// The most data in one frame. A few frames for a dead node stay queued until its connection times out.
pub(super) const CHUNK_BYTES: usize = 128 << 10;

/// What all sessions of a query know of it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Setup {
    pub broker: NodeId,
    /// In the order of their tasks.
    pub servers: Vec<NodeId>,
    /// A node can be both the broker and a server, so the two kinds of session have different ids.
    pub broker_session: u128,
    pub server_session: u128,
    /// The values of the plan's parameters, encoded.
    pub params: Vec<u8>,
    pub batch_rows: usize,
    pub measured: bool,
    pub engine: String,
    /// The partitions of a server's tasks. `None` leaves them to the server.
    #[serde(default = "one_partition")]
    pub partitions: Option<usize>,
}

/// An older broker would not start again if several partitions fail.
fn one_partition() -> Option<usize> {
    Some(1)
}

/// Differs between nodes that might read a plan differently, or send equal keys to different servers.
pub(super) fn engine() -> Result<String> {
    let probe: [ArrayRef; 3] = [
        Arc::new(Int64Array::from(vec![1 << 40])),
        Arc::new(Float64Array::from(vec![0.1])),
        Arc::new(StringArray::from(vec!["a key of more than sixteen bytes"])),
    ];
    let mut hash = [0];
    create_hashes(&probe, REPARTITION_RANDOM_STATE.random_state(), &mut hash).map_err(malformed)?;
    Ok(format!("DataFusion {} with hash {:x}", datafusion::DATAFUSION_VERSION, hash[0]))
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Request {
    #[prost(bytes = "vec", tag = "1")]
    session: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub stage: u64,
    #[prost(uint64, tag = "3")]
    pub partition: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub plan: Bytes,
}

impl Request {
    pub fn to(session: Uuid) -> Request {
        Request { session: session.as_bytes().to_vec(), ..Request::default() }
    }

    pub fn for_stage(session: Uuid, stage: usize) -> Request {
        Request { stage: stage as u64, ..Request::to(session) }
    }

    pub fn session_id(&self) -> Result<Uuid> {
        Uuid::from_slice(&self.session).map_err(malformed)
    }
}

/// What a session has done.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub stats: LeafStats,
    /// By stage, if the query is measured.
    pub tasks: Vec<(usize, Operator)>,
    pub summary: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct Frame {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
    #[prost(bool, tag = "2")]
    last: bool,
    #[prost(message, optional, tag = "3")]
    failure: Option<Failure>,
}

#[derive(Clone, PartialEq, Message)]
struct Failure {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    /// Set if the query should start again with batches of at most this many rows.
    #[prost(uint64, optional, tag = "3")]
    batch_rows: Option<u64>,
}

pub(super) fn data_frame(data: Bytes) -> Bytes {
    Frame { data, ..Frame::default() }.encode_to_vec().into()
}

pub(super) fn last_frame() -> Bytes {
    Frame { last: true, ..Frame::default() }.encode_to_vec().into()
}

pub(super) fn failure_frame(error: SqlError, batch_rows: Option<usize>) -> Bytes {
    let batch_rows = batch_rows.map(|rows| rows as u64);
    let failure = Some(Failure { code: error.code.code(), message: error.message, batch_rows });
    Frame { failure, ..Frame::default() }.encode_to_vec().into()
}

/// The data of a response, or an error if it fails or ends before its last frame.
pub(super) fn payloads(frames: Frames) -> Frames {
    let next = |mut frames: Frames| async move {
        let frame = frames.next().await.ok_or_else(session_ended)??;
        let Frame { data, last, failure } = Frame::decode(frame).map_err(malformed)?;
        let Some(Failure { code, message, batch_rows }) = failure else { return Ok((!last).then_some((data, frames))) };
        batch_rows.inspect(|rows| batch_memory::limit_rows(*rows as usize));
        Err(SqlError::new(ErrorCode::from_code(code).unwrap_or(ErrorCode::Unknown), message))
    };
    stream::try_unfold(frames, next).boxed()
}

pub(super) async fn whole_payload(frames: Frames) -> Result<Vec<u8>> {
    Ok(payloads(frames).try_collect::<Vec<_>>().await?.concat())
}

/// The batches of a response whose data is an Arrow IPC stream.
pub(super) fn batches(frames: Frames) -> impl Stream<Item = Result<RecordBatch>> + Send {
    let mut decoder = StreamDecoder::new();
    let decode = move |data: Result<Bytes>| {
        let (mut buffer, mut batches) = (Buffer::from(&data?[..]), Vec::new());
        while !buffer.is_empty() {
            batches.extend(decoder.decode(&mut buffer).map_err(malformed)?);
        }
        Ok::<_, SqlError>(stream::iter(batches.into_iter().map(Ok)))
    };
    payloads(frames).map(decode).try_flatten()
}

pub(super) fn to_json(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(malformed)
}

pub(super) fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes).map_err(malformed)
}

pub(super) fn session_ended() -> SqlError {
    SqlError::new(ErrorCode::ServerNotResponding, "a node stopped its part of the join early; run the query again")
}

pub(super) fn malformed(error: impl Display) -> SqlError {
    SqlError::new(ErrorCode::Internal, format!("malformed message in a distributed join: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(frames: Vec<Bytes>) -> Result<Vec<u8>> {
        whole_payload(stream::iter(frames).map(Ok).boxed()).await
    }

    #[tokio::test]
    async fn a_response_counts_only_with_its_last_frame() {
        let data = || data_frame(Bytes::from_static(b"ab"));
        assert_eq!(read(vec![data(), data(), last_frame()]).await.unwrap(), b"abab");
        assert_eq!(read(vec![data(), data()]).await.unwrap_err(), session_ended());
        let error = SqlError::execution("division by zero");
        assert_eq!(read(vec![data(), failure_frame(error.clone(), None)]).await.unwrap_err(), error);
    }
}
