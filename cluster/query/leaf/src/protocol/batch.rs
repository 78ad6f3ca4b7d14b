//! Several small leaf requests in one call, in binary.
//!
//! A request names its plan and its segments by hash. The server answers only what it can finish at once from what it
//! has cached; for anything else, errors included, the broker makes an ordinary call.

use super::{AggregateMode, ConsumingStats, ExecuteHeader, Failure, MinOffsets, PartitionOffsets, PartitionRead};
use super::{Summary, columns, malformed, next_section, offsets};
use arrow_array::RecordBatch;
use bytes::{Buf, BufMut, Bytes, TryGetError};
use cluster_routing::observed::SegmentSet;
use cluster_types::{TableIncarnation, TableVersion};
use shard::LeafStats;
use xxhash_rust::xxh3::Xxh3;

/// The most requests of one call, and the most bytes of one request or of one result.
pub const BATCH_REQUESTS_MAX: usize = 32;
pub const BATCH_ENTRY_BYTES_MAX: usize = 32 << 10;

/// The name of a set of segments in a batch.
pub fn segments_hash(segments: &SegmentSet) -> u128 {
    let mut hasher = Xxh3::new();
    for (ordinal, generation) in segments.iter() {
        hasher.update(&(u64::from(generation.0) << 32 | u64::from(ordinal.0)).to_le_bytes());
    }
    hasher.digest128()
}

/// One request of a batch. The `segments` of its header are not sent, and it has a `cache_version` and no `profile`.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct BatchedRequest {
    pub header: ExecuteHeader,
    pub segments_hash: u128,
    pub params: Bytes,
    pub min_offsets: MinOffsets,
}

fn put_section(out: &mut Vec<u8>, section: &[u8]) {
    out.put_u32_le(section.len() as u32);
    out.put_slice(section);
}

fn put_option(out: &mut Vec<u8>, value: Option<u64>) {
    out.put_u8(value.is_some().into());
    out.put_u64_le(value.unwrap_or(0));
}

fn get_option(bytes: &mut Bytes) -> Result<Option<u64>, TryGetError> {
    let is_some = bytes.try_get_u8()? != 0;
    Ok(is_some.then_some(bytes.try_get_u64_le()?))
}

impl BatchedRequest {
    pub fn new(header: ExecuteHeader, segments_hash: u128, params: Bytes, min_offsets: MinOffsets) -> BatchedRequest {
        BatchedRequest { header, segments_hash, params, min_offsets }
    }

    /// A call's body is these bytes of each request, one after the other.
    pub fn encode(&self) -> Vec<u8> {
        let (header, mut out) = (&self.header, Vec::with_capacity(128 + self.params.len()));
        out.put_u128_le(header.plan_hash);
        out.put_u128_le(self.segments_hash);
        out.put_u64_le(header.table.0);
        out.put_u64_le(header.remaining_micros);
        put_option(&mut out, header.cache_version.map(|version| version.0));
        put_option(&mut out, header.last_delete);
        out.extend(
            [header.mode == AggregateMode::Final, header.skip_upsert, self.min_offsets.may_fail_over].map(u8::from),
        );
        out.put_u32_le(header.partitions.len() as u32);
        for read in &header.partitions {
            out.put_u32_le(read.partition);
            out.put_u64_le(read.from_sequence);
        }
        put_section(&mut out, &self.params);
        put_section(&mut out, &offsets::encode(&self.min_offsets.offsets));
        out
    }

    /// The requests of a call.
    pub fn decode_all(mut body: Bytes) -> Result<Vec<BatchedRequest>, Failure> {
        let mut requests = Vec::new();
        while !body.is_empty() {
            if requests.len() == BATCH_REQUESTS_MAX {
                return Err(malformed(format_args!("a batch has more than {BATCH_REQUESTS_MAX} requests")));
            }
            let (header, segments_hash, may_fail_over) = decode_header(&mut body).map_err(malformed)?;
            let params = next_section(&mut body)?;
            let min_offsets = MinOffsets::new(offsets::decode(&next_section(&mut body)?)?, may_fail_over);
            requests.push(BatchedRequest { header, segments_hash, params, min_offsets });
        }
        Ok(requests)
    }
}

fn decode_header(body: &mut Bytes) -> Result<(ExecuteHeader, u128, bool), TryGetError> {
    let (plan_hash, segments_hash) = (body.try_get_u128_le()?, body.try_get_u128_le()?);
    let (table, remaining_micros) = (TableIncarnation(body.try_get_u64_le()?), body.try_get_u64_le()?);
    let (cache_version, last_delete) = (get_option(body)?.map(TableVersion), get_option(body)?);
    let mode = if body.try_get_u8()? != 0 { AggregateMode::Final } else { AggregateMode::Partial };
    let (skip_upsert, may_fail_over) = (body.try_get_u8()? != 0, body.try_get_u8()? != 0);
    let mut partitions = Vec::new();
    for _ in 0..body.try_get_u32_le()? {
        partitions.push(PartitionRead { partition: body.try_get_u32_le()?, from_sequence: body.try_get_u64_le()? });
    }
    let (segments, profile) = (SegmentSet::default(), false);
    let header = ExecuteHeader {
        table,
        cache_version,
        segments,
        partitions,
        skip_upsert,
        last_delete,
        plan_hash,
        mode,
        remaining_micros,
        profile,
    };
    Ok((header, segments_hash, may_fail_over))
}

/// What became of one request. The response is one frame with all of them, in the order of the requests.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum BatchedResponse {
    Done(Box<(Vec<RecordBatch>, Summary, PartitionOffsets)>),
    /// The request needs a call of its own this time.
    Declined,
    /// It takes too long or returns too much, as others with its plan probably do.
    TooLarge,
}

fn counters(stats: &mut LeafStats) -> [&mut u64; 13] {
    [
        &mut stats.num_docs_scanned,
        &mut stats.num_entries_scanned_in_filter,
        &mut stats.num_entries_scanned_post_filter,
        &mut stats.total_docs,
        &mut stats.num_segments_queried,
        &mut stats.num_segments_processed,
        &mut stats.num_segments_matched,
        &mut stats.num_segments_pruned_by_value,
        &mut stats.num_segments_pruned_by_limit,
        &mut stats.num_blocks_scanned,
        &mut stats.num_blocks_pruned,
        &mut stats.cpu_nanos,
        &mut stats.bytes_read,
    ]
}

impl BatchedResponse {
    pub fn encode(self, out: &mut Vec<u8>) -> Result<(), Failure> {
        let BatchedResponse::Done(done) = self else {
            out.put_u8(if self == BatchedResponse::Declined { 1 } else { 2 });
            return Ok(());
        };
        let (batches, mut summary, offsets) = *done;
        out.put_u8(0);
        out.extend(
            [summary.finalized, summary.stats.num_groups_limit_reached, summary.consuming.is_some()].map(u8::from),
        );
        counters(&mut summary.stats).into_iter().for_each(|counter| out.put_u64_le(*counter));
        out.put_u64_le(summary.peak_memory_bytes);
        if let Some(ConsumingStats { queried, processed, matched, min_freshness_ms }) = summary.consuming {
            [queried, processed, matched].into_iter().for_each(|count| out.put_u64_le(count));
            put_option(out, min_freshness_ms.map(i64::cast_unsigned));
        }
        put_section(out, &offsets::encode(&offsets));
        out.put_u32_le(batches.len() as u32);
        batches.iter().try_for_each(|batch| columns::encode(batch, out))
    }

    pub fn decode(frame: &mut Bytes) -> Result<BatchedResponse, Failure> {
        match frame.try_get_u8().map_err(malformed)? {
            0 => {}
            1 => return Ok(BatchedResponse::Declined),
            _ => return Ok(BatchedResponse::TooLarge),
        }
        let summary = decode_summary(frame).map_err(malformed)?;
        let (offsets, mut batches) = (offsets::decode(&next_section(frame)?)?, Vec::new());
        for _ in 0..frame.try_get_u32_le().map_err(malformed)? {
            batches.push(columns::decode(frame)?);
        }
        Ok(BatchedResponse::Done(Box::new((batches, summary, offsets))))
    }
}

fn decode_summary(frame: &mut Bytes) -> Result<Summary, TryGetError> {
    let mut summary = Summary { finalized: frame.try_get_u8()? != 0, ..Summary::default() };
    summary.stats.num_groups_limit_reached = frame.try_get_u8()? != 0;
    let has_consuming = frame.try_get_u8()? != 0;
    for counter in counters(&mut summary.stats) {
        *counter = frame.try_get_u64_le()?;
    }
    summary.peak_memory_bytes = frame.try_get_u64_le()?;
    if has_consuming {
        let (queried, processed, matched) = (frame.try_get_u64_le()?, frame.try_get_u64_le()?, frame.try_get_u64_le()?);
        let min_freshness_ms = get_option(frame)?.map(u64::cast_signed);
        summary.consuming = Some(ConsumingStats { queried, processed, matched, min_freshness_ms });
    }
    Ok(summary)
}
