//! The request to run a leaf plan.

use super::{Failure, MinOffsets, join_sections, malformed, next_json, next_section, offsets};
use arrow_array::RecordBatch;
use bytes::Bytes;
use cluster_auth::Requester;
use cluster_base::rpc::to_json;
use cluster_routing::observed::SegmentSet;
use cluster_types::{TableIncarnation, TableVersion};
use serde::{Deserialize, Serialize};
use shard_plan::eval::value::from_scalars;
use shard_plan::leaf::TopGroups;
use shard_plan::{LeafPlan, Output, Scalar, SortKey, Type, scalar_at, wire};
use xxhash_rust::xxh3::xxh3_128;

/// Lists from this length on travel as Arrow arrays, whose fixed overhead shorter ones do not repay.
const ARROW_LIST_MIN: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AggregateMode {
    /// Return aggregate states. The rows of an ordered LIMIT end with their segment's ordinal.
    Partial,
    /// No other server has rows of these groups: finalize the aggregates, unless they spilled to disk.
    Final,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ExecuteHeader {
    pub table: TableIncarnation,
    /// The version that `segments` were chosen from, if the server should cache this set for later queries.
    pub cache_version: Option<TableVersion>,
    pub segments: SegmentSet,
    /// Read in addition to `segments`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<PartitionRead>,
    /// Also read the rows that an upsert has replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_upsert: bool,
    /// The server's catalog must include the `DELETE` at this log index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_delete: Option<u64>,
    pub plan_hash: u128,
    pub mode: AggregateMode,
    pub remaining_micros: u64,
    pub profile: bool,
}

/// The committed, sealed and consuming segments of a stream partition from one sequence on, in one snapshot of the
/// server's. A server that lacks some of them reports the partition's ordinal as [`Failure::Missing`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRead {
    pub partition: u32,
    /// Always 0 for an upsert table.
    pub from_sequence: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ExecuteRequest {
    pub header: ExecuteHeader,
    /// Empty if the server is expected to have it cached.
    pub plan: Bytes,
    pub params: Bytes,
}

impl ExecuteRequest {
    pub fn encode(&self) -> Bytes {
        join_sections(&[&to_json(&self.header), &self.plan, &self.params])
    }

    pub fn decode(frame: Bytes) -> Result<ExecuteRequest, Failure> {
        Ok(ExecuteRequest::decode_all(frame)?.0)
    }

    pub fn encode_with(&self, min: &MinOffsets) -> Bytes {
        if self.header.partitions.is_empty() {
            return self.encode();
        }
        self.encode_all(min, false)
    }

    /// Earlier versions ignore `accepts_compression`.
    pub fn encode_all(&self, min: &MinOffsets, accepts_compression: bool) -> Bytes {
        self.encode_for(None, min, accepts_compression)
    }

    /// Earlier versions ignore `user`.
    pub fn encode_for(&self, user: Option<&Requester>, min: &MinOffsets, accepts_compression: bool) -> Bytes {
        let (flags, offsets) = ([min.may_fail_over, accepts_compression].map(u8::from), offsets::encode(&min.offsets));
        let (header, user) = (to_json(&self.header), user.map(to_json));
        let sections: [&[u8]; 6] =
            [&header, &self.plan, &self.params, &flags, &offsets, user.as_deref().unwrap_or_default()];
        join_sections(&sections[..5 + usize::from(user.is_some())])
    }

    /// Also returns whether the caller accepts a compressed response.
    pub fn decode_all(frame: Bytes) -> Result<(ExecuteRequest, MinOffsets, bool), Failure> {
        let (request, min, accepts_compression, _) = ExecuteRequest::decode_with_user(frame)?;
        Ok((request, min, accepts_compression))
    }

    /// The user is absent without login, and for a node's own queries.
    pub fn decode_with_user(
        mut frame: Bytes,
    ) -> Result<(ExecuteRequest, MinOffsets, bool, Option<Requester>), Failure> {
        let header = next_json(&mut frame)?;
        let request = ExecuteRequest { header, plan: next_section(&mut frame)?, params: next_section(&mut frame)? };
        if frame.is_empty() {
            return Ok((request, MinOffsets::default(), false, None));
        }
        let flags = next_section(&mut frame)?;
        let [may_fail_over, accepts_compression] = [0, 1].map(|at| flags.get(at) == Some(&1));
        let min = MinOffsets::new(offsets::decode(&next_section(&mut frame)?)?, may_fail_over);
        let user = (!frame.is_empty()).then(|| next_json(&mut frame)).transpose()?;
        Ok((request, min, accepts_compression, user))
    }
}

/// Sort keys (index, descending, nulls first) and the limit.
type WireTop = Option<(Vec<(u32, bool, bool)>, u64)>;

#[derive(Debug, Clone)]
pub struct EncodedPlan {
    pub hash: u128,
    pub bytes: Bytes,
}

impl EncodedPlan {
    /// With `top`, the server returns only its first groups and their ties. The plan's own `top` is not sent.
    pub fn new(plan: &LeafPlan, top: Option<&TopGroups>) -> EncodedPlan {
        let key = |key: &SortKey| (key.index, key.descending, key.nulls_first);
        let top: WireTop = top.map(|top| (top.order.iter().map(key).collect(), top.limit));
        let bytes = join_sections(&[&to_json(&top), &wire::encode_leaf(plan)]);
        EncodedPlan { hash: xxh3_128(&bytes), bytes }
    }

    pub fn decode(mut self) -> Result<LeafPlan, Failure> {
        if xxh3_128(&self.bytes) != self.hash {
            return Err(malformed("the plan does not match its hash"));
        }
        let top: WireTop = next_json(&mut self.bytes)?;
        let mut plan = wire::decode_leaf(&next_section(&mut self.bytes)?)?;
        if let Some((order, limit)) = top {
            let columns = match &plan.output {
                Output::Groups { keys, aggregates, .. } => keys.len() + aggregates.len(),
                Output::Rows { .. } => 0,
            };
            if order.is_empty() || order.iter().any(|(index, ..)| *index as usize >= columns) {
                return Err(malformed("the top-N order does not fit the plan"));
            }
            let key = |(index, descending, nulls_first)| SortKey { index, descending, nulls_first };
            plan.options.top = Some(TopGroups { order: order.into_iter().map(key).collect(), limit });
        }
        Ok(plan)
    }
}

/// The parameters with their long lists emptied, then the index and the Arrow array of each such list.
pub fn encode_params(params: &[Scalar]) -> shard_plan::Result<Bytes> {
    let (mut short, mut sections) = (params.to_vec(), Vec::new());
    for (index, param) in short.iter_mut().enumerate() {
        if let Scalar::List(data, values) = param
            && values.len() >= ARROW_LIST_MIN
        {
            let array = from_scalars(Type::single(*data), &std::mem::take(values))?;
            let batch = RecordBatch::try_from_iter([("list", array)]).expect("one column is a batch");
            sections.extend([index.to_string().into_bytes(), wire::encode_batches(&batch.schema(), &[batch])?]);
        }
    }
    sections.insert(0, wire::encode_params(&short));
    Ok(join_sections(&sections.iter().map(Vec::as_slice).collect::<Vec<_>>()))
}

pub fn decode_params(mut bytes: Bytes) -> Result<Vec<Scalar>, Failure> {
    let mut params = wire::decode_params(&next_section(&mut bytes)?)?;
    while !bytes.is_empty() {
        let index: usize = next_json(&mut bytes)?;
        let encoded = next_section(&mut bytes)?;
        let batches = wire::decode_batches(&encoded, encoded.len())?;
        let array = batches.first().and_then(|batch| batch.columns().first());
        let (Some(Scalar::List(data, values)), Some(array)) = (params.get_mut(index), array) else {
            return Err(malformed("an array has no list parameter"));
        };
        let value = |row| scalar_at(&**array, Type::single(*data), row);
        *values = (0..array.len()).map(value).collect::<Result<_, _>>()?;
    }
    Ok(params)
}
