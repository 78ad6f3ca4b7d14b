//! The response: Arrow batches in frames of bounded size. It is complete only with its summary.

use super::{Failure, PartitionOffsets, compression, join_sections, malformed, next_json, next_section, offsets};
use arrow_array::RecordBatch;
use bytes::Bytes;
use cluster_base::rpc::to_json;
use cluster_catalog::realtime::ReadOffset;
use serde::{Deserialize, Serialize};
use shard::{LeafStats, OperatorProfile};
use shard_plan::wire;

/// Batches are split by bytes, not by rows: a single distinct-count state can exceed the frame limit.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// Groups hold final values rather than aggregate states.
    pub finalized: bool,
    #[serde(with = "WireStats")]
    pub stats: LeafStats,
    pub peak_memory_bytes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consuming: Option<ConsumingStats>,
}

/// The in-memory segments among those that a request read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumingStats {
    pub queried: u64,
    pub processed: u64,
    pub matched: u64,
    /// The lowest, over the partitions, of the stream's timestamp of the newest consumed message.
    pub min_freshness_ms: Option<i64>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "LeafStats")]
struct WireStats {
    num_docs_scanned: u64,
    num_entries_scanned_in_filter: u64,
    num_entries_scanned_post_filter: u64,
    total_docs: u64,
    num_segments_queried: u64,
    num_segments_processed: u64,
    num_segments_matched: u64,
    num_segments_pruned_by_value: u64,
    num_segments_pruned_by_limit: u64,
    num_blocks_scanned: u64,
    num_blocks_pruned: u64,
    num_groups_limit_reached: bool,
    cpu_nanos: u64,
    bytes_read: u64,
    #[serde(serialize_with = "write_profile", deserialize_with = "read_profile")]
    profile: Vec<OperatorProfile>,
}

fn write_profile<S: serde::Serializer>(profile: &[OperatorProfile], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(profile.iter().map(|o| (&o.name, &o.detail, o.rows_in, o.rows_out, o.bytes, o.nanos)))
}

fn read_profile<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<OperatorProfile>, D::Error> {
    let operator = |(name, detail, rows_in, rows_out, bytes, nanos)| OperatorProfile {
        name,
        detail,
        rows_in,
        rows_out,
        bytes,
        nanos,
    };
    Ok(Vec::deserialize(deserializer)?.into_iter().map(operator).collect())
}

#[derive(Serialize, Deserialize)]
enum Header {
    /// The payload continues in the next frame.
    Chunk,
    /// The payload ends here, and so does the response if there is a summary.
    End(Option<Summary>),
    Failed(Failure),
}

/// The frames of some batches that share a schema. The last call of a response passes the summary.
pub fn encode_response(batches: &[RecordBatch], summary: Option<Summary>) -> Result<Vec<Bytes>, Failure> {
    encode_response_at(batches, summary, &[])
}

/// Like [`encode_response`], and the summary comes with the offsets at which stream partitions were read.
pub fn encode_response_at(
    batches: &[RecordBatch],
    summary: Option<Summary>,
    offsets: &[(u32, ReadOffset)],
) -> Result<Vec<Bytes>, Failure> {
    Ok(frames(&payload(batches)?, summary, offsets))
}

/// Like [`encode_response_at`], for a request that accepts compression.
pub fn encode_compressed_response(
    batches: &[RecordBatch],
    summary: Option<Summary>,
    offsets: &[(u32, ReadOffset)],
) -> Result<Vec<Bytes>, Failure> {
    Ok(frames(&compression::compress(payload(batches)?), summary, offsets))
}

fn payload(batches: &[RecordBatch]) -> shard_plan::Result<Vec<u8>> {
    batches.first().map_or(Ok(Vec::new()), |first| wire::encode_batches(&first.schema(), batches))
}

fn frames(payload: &[u8], summary: Option<Summary>, offsets: &[(u32, ReadOffset)]) -> Vec<Bytes> {
    let mut chunks = payload.chunks(CHUNK_BYTES);
    let rest = chunks.next_back().unwrap_or_default();
    let last = if summary.is_some() && !offsets.is_empty() {
        join_sections(&[&to_json(&Header::End(summary)), rest, &offsets::encode(offsets)])
    } else {
        join_sections(&[&to_json(&Header::End(summary)), rest])
    };
    chunks.map(|chunk| join_sections(&[&to_json(&Header::Chunk), chunk])).chain([last]).collect()
}

pub fn encode_failure(failure: Failure) -> Bytes {
    join_sections(&[&to_json(&Header::Failed(failure)), &[]])
}

#[derive(Debug, Default)]
pub struct ResponseDecoder {
    pending: Vec<u8>,
    offsets: PartitionOffsets,
}

impl ResponseDecoder {
    /// The batches that this frame completes, and the summary if it is the last frame.
    pub fn push(&mut self, mut frame: Bytes) -> Result<(Vec<RecordBatch>, Option<Summary>), Failure> {
        let header = next_json(&mut frame)?;
        self.pending.extend_from_slice(&next_section(&mut frame)?);
        if !frame.is_empty() {
            self.offsets = offsets::decode(&next_section(&mut frame)?)?;
        }
        match header {
            Header::Failed(failure) => Err(failure),
            Header::Chunk => Ok((Vec::new(), None)),
            Header::End(summary) if self.pending.is_empty() => Ok((Vec::new(), summary)),
            Header::End(summary) => {
                let payload = compression::decompress(std::mem::take(&mut self.pending))?;
                Ok((wire::decode_batches(&payload, payload.len()).map_err(malformed)?, summary))
            }
        }
    }

    /// Where the server read stream partitions. Known with the summary, unless the server is older than this field.
    pub fn offsets(&self) -> &[(u32, ReadOffset)] {
        &self.offsets
    }

    /// The caller charges these to the query's memory.
    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }
}
