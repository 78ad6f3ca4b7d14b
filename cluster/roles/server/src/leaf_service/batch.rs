//! Answers a batch of small requests one after the other, on the thread that received it.

use super::LeafServer;
use bytes::Bytes;
use cluster_base::rpc::{Frames, RpcError};
use cluster_leaf::StreamSource;
use cluster_leaf::protocol::{BatchedRequest, BatchedResponse, Failure};
use futures_util::{FutureExt, StreamExt, stream};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Requests that have not started by then are declined, so that the others are not held up.
const TIME_MAX: Duration = Duration::from_millis(10);
/// The wait for a scan that went on to a shard. Most of those were only preempted, and are nearly done.
const SHARD_WAIT: Duration = Duration::from_millis(2);

impl LeafServer {
    pub(super) fn respond_to_batch(self: Arc<Self>, body: Bytes) -> Frames {
        let respond = async move {
            let (started, mut frame) = (Instant::now(), Vec::with_capacity(2048));
            for request in BatchedRequest::decode_all(body)? {
                let response = if started.elapsed() < TIME_MAX { self.answer_at_once(request).await } else { None };
                response.unwrap_or(BatchedResponse::Declined).encode(&mut frame)?;
            }
            self.sent_bytes.inc_by(frame.len() as u64);
            Ok(Bytes::from(frame))
        };
        stream::once(respond.map(|frame| frame.map_err(|error: Failure| RpcError::Failed(format!("{error:?}")))))
            .boxed()
    }

    async fn answer_at_once(&self, request: BatchedRequest) -> Option<BatchedResponse> {
        let (started, BatchedRequest { header, segments_hash, params, min_offsets, .. }) = (Instant::now(), request);
        let plan = self.plans.resolve(header.plan_hash, Bytes::new()).ok()?;
        let snapshot = self.snapshots.find(header.table, header.cache_version?, segments_hash)?;
        // A request that has to wait for rows, for a slot or for memory is not too large.
        // A batch holds one slot for a few milliseconds, so it counts for no user.
        let pin = tokio::task::unconstrained(self.admit(&header, None, snapshot, &min_offsets, started));
        let pinned = pin.now_or_never()?.ok()?;
        // Dropping the scan cancels it.
        let scan = tokio::task::unconstrained(self.scan(&header, plan, params, pinned, started));
        let Ok(response) = tokio::time::timeout(SHARD_WAIT, scan).await else { return Some(BatchedResponse::TooLarge) };
        let response = response.ok()?.into_batched().ok()?;
        self.requests.inc();
        self.observe_scan(started.elapsed());
        Some(response)
    }
}
