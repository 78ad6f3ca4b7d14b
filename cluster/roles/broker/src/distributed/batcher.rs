//! Sends the small requests of concurrent queries to a server together, so that they share packets and wake-ups.
//!
//! A request leaves at once if no batch is on its way to its server. Otherwise it waits for that batch's response, for a
//! full batch or for [`DELAY_MAX`], whichever comes first.

use bytes::Bytes;
use cluster_base::rpc::Link;
use cluster_leaf::counters::Counter;
use cluster_leaf::protocol::{BATCH_REQUESTS_MAX, BatchedResponse, EXECUTE_BATCH};
use cluster_types::NodeId;
use dashmap::DashMap;
use futures_util::StreamExt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

const DELAY_MAX: Duration = Duration::from_millis(1);
/// After this long the queries of a batch make calls of their own. They hedge and fail over meanwhile.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A server of an earlier version is asked again after this long.
const UNSUPPORTED_DELAY: Duration = Duration::from_secs(30);

pub(crate) struct Batcher {
    link: Arc<dyn Link>,
    runtime: tokio::runtime::Handle,
    queues: DashMap<NodeId, Queue>,
    batches: Counter,
}

#[derive(Default)]
struct Queue {
    waiting: Batch,
    in_flight: usize,
    has_timer: bool,
    unsupported_until: Option<Instant>,
}

#[derive(Default)]
struct Batch {
    body: Vec<u8>,
    replies: Vec<oneshot::Sender<BatchedResponse>>,
}

impl Queue {
    fn take(&mut self) -> Option<Batch> {
        let batch = Some(std::mem::take(&mut self.waiting)).filter(|batch| !batch.replies.is_empty())?;
        self.in_flight += 1;
        Some(batch)
    }
}

impl Batcher {
    pub fn new(link: Arc<dyn Link>, runtime: tokio::runtime::Handle, batches: Counter) -> Arc<Batcher> {
        Arc::new(Batcher { link, runtime, queues: DashMap::new(), batches })
    }

    /// Whatever goes wrong declines the request.
    pub async fn send(self: &Arc<Self>, node: NodeId, request: Vec<u8>, patience: Duration) -> BatchedResponse {
        let (reply, response) = oneshot::channel();
        {
            let mut queue = self.queues.entry(node).or_default();
            if queue.unsupported_until.is_some_and(|until| Instant::now() < until) {
                return BatchedResponse::Declined;
            }
            queue.waiting.body.extend(request);
            queue.waiting.replies.push(reply);
            if queue.in_flight == 0 || queue.waiting.replies.len() == BATCH_REQUESTS_MAX {
                self.runtime.spawn(self.clone().exchange(node, queue.take()));
            } else if !std::mem::replace(&mut queue.has_timer, true) {
                self.runtime.spawn(self.clone().send_later(node));
            }
        }
        let response =
            if patience < 2 * TIMEOUT { tokio::time::timeout(patience, response).await } else { Ok(response.await) };
        response.ok().and_then(Result::ok).unwrap_or(BatchedResponse::Declined)
    }

    pub fn retain(&self, is_known: impl Fn(&NodeId) -> bool) {
        self.queues.retain(|node, queue| is_known(node) || queue.in_flight > 0 || queue.has_timer);
    }

    fn with_queue<T>(&self, node: NodeId, change: impl FnOnce(&mut Queue) -> T) -> T {
        change(&mut self.queues.entry(node).or_default())
    }

    async fn send_later(self: Arc<Self>, node: NodeId) {
        tokio::time::sleep(DELAY_MAX).await;
        let batch = self.with_queue(node, |queue| {
            queue.has_timer = false;
            queue.take()
        });
        self.exchange(node, batch).await;
    }

    /// Sends a batch, and then those that gather meanwhile.
    async fn exchange(self: Arc<Self>, node: NodeId, mut next: Option<Batch>) {
        while let Some(Batch { body, replies }) = next {
            self.batches.inc();
            let mut frames = self.link.call(node, &EXECUTE_BATCH, body.into(), Some(TIMEOUT));
            let first = frames.next().await;
            let is_unsupported = matches!(&first, Some(Err(error)) if error.is_unknown_method());
            let mut frame = if let Some(Ok(frame)) = first { frame } else { Bytes::new() };
            for reply in replies {
                let Ok(response) = BatchedResponse::decode(&mut frame) else { break };
                // The query may have ended.
                let _ = reply.send(response);
            }
            // Dropping a stream before its end would cost another packet.
            let _end = futures_util::FutureExt::now_or_never(frames.next());
            next = self.with_queue(node, |queue| {
                queue.in_flight -= 1;
                queue.unsupported_until = is_unsupported.then(|| Instant::now() + UNSUPPORTED_DELAY);
                queue.take()
            });
        }
    }
}
