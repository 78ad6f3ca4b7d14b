//! One round of a leaf plan on the servers of a route.

use super::buffer::ResponseBuffer;
use super::scatter::{Gathered, Scatter, transport_failure, truncated};
use super::table::RoutedTable;
use crate::leaf_runner::QueryLeaves;
use bytes::Bytes;
use cluster_base::rpc::FRAME_BYTES_MAX;
use cluster_leaf::protocol::{
    AggregateMode, EXECUTE, EncodedPlan, ExecuteHeader, ExecuteRequest, Failure, ResponseDecoder, Summary,
};
use cluster_routing::Route;
use cluster_routing::observed::SegmentSet;
use cluster_sql::SqlError;
use cluster_types::{ErrorCode, NodeId};
use futures_util::{FutureExt, StreamExt};
use shard_plan::leaf::TopGroups;
use shard_plan::memory::MemoryBudget;
use shard_plan::{LeafPlan, Output};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Lets the server's own timeout error arrive first, which says how far the scan got.
const TIMEOUT_SLACK: Duration = Duration::from_millis(100);
/// Groups spill once the query holds one part in this many of its memory, which leaves the rest for the merge.
const SPILL_FRACTION: u64 = 3;

/// What all rounds of one leaf share.
pub(super) struct LeafCall<'a> {
    pub query: &'a QueryLeaves,
    pub budget: &'a Arc<dyn MemoryBudget>,
    pub table: &'a RoutedTable,
    pub route: &'a Route,
    pub rotation: usize,
    pub params: Bytes,
    /// Whether later queries are likely to use the same segment sets.
    pub cache_segments: bool,
    pub skip_upsert: bool,
}

pub(super) struct Response {
    pub node: NodeId,
    pub mode: AggregateMode,
    pub buffer: ResponseBuffer,
    pub summary: Summary,
}

impl LeafCall<'_> {
    /// Fetches mergeable results; with `top`, only each server's first groups.
    pub async fn partial(&self, plan: &LeafPlan, top: Option<&TopGroups>) -> Result<Gathered<Response>, SqlError> {
        self.round(plan, top, AggregateMode::Partial).await
    }

    /// In `Final` mode, a server's segments that failover splits over several servers run untrimmed in `Partial` mode.
    pub async fn round(
        &self,
        plan: &LeafPlan,
        top: Option<&TopGroups>,
        mode: AggregateMode,
    ) -> Result<Gathered<Response>, SqlError> {
        let encoded = EncodedPlan::new(plan, top);
        let may_spill = matches!(&plan.output, Output::Groups { keys, .. } if !keys.is_empty());
        let call = |node, segments: Arc<SegmentSet>| {
            let split = mode == AggregateMode::Final && !self.route.servers.values().any(|set| *set == segments);
            let (plan, mode) = match split {
                true => (EncodedPlan::new(plan, None), AggregateMode::Partial),
                false => (encoded.clone(), mode),
            };
            self.execute(node, segments, plan, mode, may_spill).boxed()
        };
        let usual_latency = self.table.cluster.usual_latency(encoded.hash);
        let (table, rotation, deadline) = (self.table, self.rotation, self.query.deadline);
        Scatter { table, rotation, deadline, usual_latency, call: &call }.run(self.route).await
    }

    async fn execute(
        &self,
        node: NodeId,
        segments: Arc<SegmentSet>,
        plan: EncodedPlan,
        mode: AggregateMode,
        may_spill: bool,
    ) -> Result<Response, Failure> {
        let (cluster, table) = (&self.table.cluster, &self.table.table);
        let request = |plan_bytes: Bytes| {
            let (segments, partitions) = self.table.reads(&segments);
            let header = ExecuteHeader {
                table: table.incarnation,
                cache_version: self.cache_segments.then_some(table.version),
                segments,
                partitions,
                skip_upsert: self.skip_upsert,
                last_delete: self.query.view.state().last_delete(table.incarnation),
                plan_hash: plan.hash,
                mode,
                remaining_micros: self.query.deadline.saturating_duration_since(Instant::now()).as_micros() as u64,
                profile: self.query.profile,
            };
            ExecuteRequest { header, plan: plan_bytes, params: self.params.clone() }
        };
        let timer = cluster.start_call(node);
        let mut result = Err(Failure::UnknownPlan);
        if cluster.has_plan(node, plan.hash) {
            result = self.send(node, request(Bytes::new()), may_spill).await;
        }
        if matches!(result, Err(Failure::UnknownPlan)) {
            result = self.send(node, request(plan.bytes.clone()), may_spill).await;
        }
        result.inspect(|_| timer.succeeded(plan.hash))
    }

    async fn send(&self, node: NodeId, request: ExecuteRequest, may_spill: bool) -> Result<Response, Failure> {
        let body = request.encode();
        if body.len() > FRAME_BYTES_MAX {
            let message = format!("the plan and its values exceed {FRAME_BYTES_MAX} bytes; join long lists as a table");
            return Err(Failure::query(ErrorCode::ServerResourceLimitExceeded, message));
        }
        let timeout = Duration::from_micros(request.header.remaining_micros) + TIMEOUT_SLACK;
        let mut frames = self.table.cluster.link.call(node, &EXECUTE, body, Some(timeout));
        let (mut decoder, mut buffer) = (ResponseDecoder::default(), ResponseBuffer::new(self.budget.clone()));
        while let Some(frame) = frames.next().await {
            let (batches, summary) = decoder.push(frame.map_err(transport_failure)?)?;
            buffer.push(batches, decoder.pending_bytes())?;
            if let Some(summary) = summary {
                return Ok(Response { node, mode: request.header.mode, buffer, summary });
            }
            if may_spill && self.query.budget.is_tight(SPILL_FRACTION) {
                buffer.spill().await?;
            }
        }
        Err(truncated())
    }
}
