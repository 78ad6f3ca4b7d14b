//! Lets a controller delete segments of a table with primary keys without changing the uncommitted rows.

use super::Consumers;
use super::partition::Partition;
use super::segments::Segments;
use cluster_routing::key_index::{HOLD_LEASE, RELEASE, Release, ReleaseRequest};
use cluster_types::sync::lock;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// A consumer that takes longer to answer is loading.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Only the consumer answers, between two batches, so no batch can slip in between an answer and its hold.
#[derive(Default)]
pub(super) struct Releases {
    waiting: Mutex<Vec<(ReleaseRequest, oneshot::Sender<Release>)>>,
    /// The sequence of the segment that is about to be deleted, and the end of the lease.
    hold: Mutex<Option<(u64, Instant)>>,
}

/// `is_ready`: the consumer has all the rows that queries may have seen.
pub(super) fn answer(partition: &Partition, segments: &Segments, is_ready: bool) {
    let waiting = std::mem::take(&mut *lock(&partition.releases.waiting));
    for (request, caller) in waiting.into_iter().filter(|(_, caller)| !caller.is_closed()) {
        let release = match segments.last_dependent(request.sequence) {
            _ if !is_ready => Release::Unknown,
            Some(sequence) => {
                partition.seal_before.fetch_max(sequence + 1, Ordering::Relaxed);
                Release::AfterCommit(sequence)
            }
            None => Release::Done,
        };
        if request.hold && is_ready {
            *lock(&partition.releases.hold) = Some((request.sequence, Instant::now() + HOLD_LEASE));
        }
        // If the caller has just given up, the lease ends the hold.
        _ = caller.send(release);
    }
}

/// Whether the consumer must not add rows to the consuming segment.
pub(super) fn is_held(partition: &Partition, segments: &Segments) -> bool {
    let hold = *lock(&partition.releases.hold);
    hold.is_some_and(|(sequence, until)| segments.timeline.get(sequence).is_some() && Instant::now() < until)
}

impl Consumers {
    pub(super) fn serve_releases(self: &Arc<Self>) {
        let this = self.clone();
        self.services.link.serve_json(&RELEASE, move |_, request: ReleaseRequest| {
            let (caller, answer) = oneshot::channel();
            let running = lock(&this.running);
            if let Some(running) = running.as_ref().and_then(|all| all.get(&(request.table, request.partition))) {
                let mut waiting = lock(&running.partition.releases.waiting);
                waiting.retain(|(_, caller)| !caller.is_closed());
                waiting.push((request, caller));
                running.partition.wake();
            }
            async move {
                let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer).await;
                Ok(answer.ok().and_then(Result::ok).unwrap_or(Release::Unknown))
            }
        });
    }
}
