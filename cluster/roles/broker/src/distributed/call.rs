//! One round of a leaf plan on the servers of a route.

use super::buffer::ResponseBuffer;
use super::remote_plan::RemotePlan;
use super::scatter::{Gathered, Scatter, transport_failure, truncated};
use super::table::RoutedTable;
use crate::leaf_runner::QueryLeaves;
use bytes::Bytes;
use cluster_auth::Requester;
use cluster_base::rpc::FRAME_BYTES_MAX;
use cluster_catalog::realtime::ordinal_partition;
use cluster_leaf::protocol::{
    AggregateMode, BATCH_ENTRY_BYTES_MAX, BEHIND, BatchedRequest, BatchedResponse, EXECUTE, EncodedPlan, ExecuteHeader,
    ExecuteRequest, Failure, MinOffsets, ResponseDecoder, Summary, UNCHECKED,
};
use cluster_routing::Route;
use cluster_routing::observed::SegmentSet;
use cluster_sql::SqlError;
use cluster_types::{ErrorCode, Generation, NodeId};
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use shard_plan::leaf::TopGroups;
use shard_plan::memory::MemoryBudget;
use shard_plan::{LeafPlan, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Lets the server's own timeout error arrive first, which says how far the scan got.
const TIMEOUT_SLACK: Duration = Duration::from_millis(100);
/// Groups spill once the query holds one part in this many of its memory, which leaves the rest for the merge.
const SPILL_FRACTION: u64 = 3;

/// What all rounds of one leaf share.
pub(super) struct LeafCall<'a> {
    pub query: &'a QueryLeaves,
    pub user: Option<&'a Requester>,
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

/// A table's call and plan. A leaf over a hybrid table has two.
pub(super) type Half<'a> = (LeafCall<'a>, &'a LeafPlan);

/// [`LeafCall::partial`] for all halves at once.
pub(super) async fn partial_of_all(
    halves: &[Half<'_>],
    top: Option<&TopGroups>,
) -> Result<Vec<Gathered<Response>>, SqlError> {
    let calls: Vec<_> = halves.iter().map(|(call, plan)| call.partial(plan, top)).collect();
    futures_util::future::try_join_all(calls).await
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
        let remote = &*RemotePlan::of(plan);
        let encoded = remote.encoded(plan, top);
        let may_spill = matches!(&plan.output, Output::Groups { keys, .. } if !keys.is_empty());
        let (was_behind, may_fail_over) = (AtomicBool::new(false), AtomicBool::new(true));
        let note_behind = |failure: &Failure| {
            if matches!(failure, Failure::Missing { reason, .. } if reason == BEHIND || reason == UNCHECKED) {
                was_behind.store(true, Ordering::Relaxed);
            }
        };
        let call = |node, segments: Arc<SegmentSet>| {
            let split = mode == AggregateMode::Final && !self.route.servers.values().any(|set| *set == segments);
            let (plan, mode) = match split {
                true => (remote.encoded(plan, None), AggregateMode::Partial),
                false => (encoded.clone(), mode),
            };
            let may_fail_over = may_fail_over.load(Ordering::Relaxed);
            self.execute(node, segments, (plan, remote), mode, may_spill, may_fail_over)
                .inspect_err(&note_behind)
                .boxed()
        };
        let usual_latency = self.table.cluster.usual_latency(encoded.hash);
        let (table, rotation, deadline) = (self.table, self.rotation, self.query.deadline);
        let scatter = Scatter { table, rotation, deadline, usual_latency, call: &call };
        let mut gathered = scatter.run(self.route).await?;
        remote.record(gathered.responses.iter().map(|response| (&response.summary.stats, response.buffer.bytes())));
        if !was_behind.load(Ordering::Relaxed) {
            return Ok(gathered);
        }

        // If the replica that was ahead has failed, the others get time to catch up.
        let mut partitions = SegmentSet::default();
        for (ordinal, _) in gathered.missing.extract_if(.., |(ordinal, _)| ordinal_partition(*ordinal).is_some()) {
            partitions.insert(ordinal, Generation(0));
        }
        if !partitions.is_empty() {
            may_fail_over.store(false, Ordering::Relaxed);
            let route = table.reroute(&partitions, rotation, &|_, _| false);
            let retried = scatter.run(&route).await?;
            gathered.responses.extend(retried.responses);
            gathered.missing.extend(retried.missing);
        }
        Ok(gathered)
    }

    async fn execute(
        &self,
        node: NodeId,
        segments: Arc<SegmentSet>,
        (plan, remote): (EncodedPlan, &RemotePlan),
        mode: AggregateMode,
        may_spill: bool,
        may_fail_over: bool,
    ) -> Result<Response, Failure> {
        let (cluster, table) = (&self.table.cluster, &self.table.table);
        let reads = self.table.routed_reads(&segments);
        let header = |segments: SegmentSet| ExecuteHeader {
            table: table.incarnation,
            cache_version: self.cache_segments.then_some(table.version),
            segments,
            partitions: reads.partitions.clone(),
            skip_upsert: self.skip_upsert,
            last_delete: self.query.view.state().last_delete(table.incarnation),
            plan_hash: plan.hash,
            mode,
            remaining_micros: self.query.deadline.saturating_duration_since(Instant::now()).as_micros() as u64,
            profile: self.query.profile,
        };
        let (timer, has_plan) = (cluster.start_call(node), cluster.has_plan(node, plan.hash));
        if has_plan && remote.is_small() && self.cache_segments && !self.query.profile {
            let min_offsets = MinOffsets::new(self.table.history.offsets.of(&reads.partitions), may_fail_over);
            let request = BatchedRequest::new(
                header(SegmentSet::default()),
                reads.segments_hash,
                self.params.clone(),
                min_offsets,
            );
            if let Some(response) = self.send_batched(node, &request, remote).await? {
                timer.succeeded(plan.hash);
                return Ok(response);
            }
        }
        let request =
            |plan: Bytes| ExecuteRequest { header: header(reads.segments.clone()), plan, params: self.params.clone() };
        let mut result = Err(Failure::UnknownPlan);
        if has_plan {
            result = Box::pin(self.send(node, request(Bytes::new()), may_spill, may_fail_over)).await;
        }
        if matches!(result, Err(Failure::UnknownPlan)) {
            result = Box::pin(self.send(node, request(plan.bytes.clone()), may_spill, may_fail_over)).await;
        }
        result.inspect(|_| timer.succeeded(plan.hash))
    }

    /// `None` if the request needs a call of its own.
    async fn send_batched(
        &self,
        node: NodeId,
        request: &BatchedRequest,
        remote: &RemotePlan,
    ) -> Result<Option<Response>, Failure> {
        let Some(bytes) = Some(request.encode()).filter(|bytes| bytes.len() <= BATCH_ENTRY_BYTES_MAX) else {
            return Ok(None);
        };
        let patience = Duration::from_micros(request.header.remaining_micros);
        let (batches, summary, offsets) = match self.table.cluster.batcher.send(node, bytes, patience).await {
            BatchedResponse::Done(done) => *done,
            BatchedResponse::TooLarge => {
                remote.was_too_large();
                return Ok(None);
            }
            _ => return Ok(None),
        };
        let mut buffer = ResponseBuffer::new(self.budget.clone());
        buffer.push(batches, 0)?;
        self.table.history.offsets.record(&offsets);
        Ok(Some(Response { node, mode: request.header.mode, buffer, summary }))
    }

    async fn send(
        &self,
        node: NodeId,
        request: ExecuteRequest,
        may_spill: bool,
        may_fail_over: bool,
    ) -> Result<Response, Failure> {
        let seen = &self.table.history.offsets;
        let min_offsets = MinOffsets::new(seen.of(&request.header.partitions), may_fail_over);
        let body = request.encode_for(self.user, &min_offsets, node != self.table.cluster.link.local());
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
                seen.record(decoder.offsets());
                return Ok(Response { node, mode: request.header.mode, buffer, summary });
            }
            if may_spill && self.query.budget.is_tight(SPILL_FRACTION) {
                buffer.spill().await?;
            }
        }
        Err(truncated())
    }
}
