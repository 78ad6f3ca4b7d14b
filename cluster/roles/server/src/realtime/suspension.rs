//! Keeps a replica from answering with old rows after its consumer was blocked or its process was suspended.

use super::partition::Partition;
use super::peers::{Bound, RECOVERY_INTERVAL, bound_all_queries, offset_of};
use cluster_types::sync::lock;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A consumer takes a turn every second, unless it is blocked or its process is suspended.
pub(super) const UNCHECKED_MAX: Duration = Duration::from_secs(5);

/// When the replica last checked whether it is behind. After a gap, what its consumer knows is too old to tell.
pub(super) struct LastCheck {
    at: Mutex<Instant>,
    is_comparing: AtomicBool,
    is_unanswered: AtomicBool,
}

impl LastCheck {
    pub fn new() -> LastCheck {
        LastCheck { at: Mutex::new(Instant::now()), is_comparing: false.into(), is_unanswered: false.into() }
    }

    pub fn is_overdue(&self) -> bool {
        lock(&self.at).elapsed() >= UNCHECKED_MAX
    }

    /// It is overdue, and the other replicas cannot tell how far queries have read.
    pub fn is_unanswered(&self) -> bool {
        self.is_unanswered.load(Ordering::Relaxed) && self.is_overdue()
    }

    /// A turn of the consumer counts as a check, unless it follows a gap.
    pub fn note_turn(&self) {
        let (mut at, now) = (lock(&self.at), Instant::now());
        if now - *at < UNCHECKED_MAX {
            *at = now;
            self.is_unanswered.store(false, Ordering::Relaxed);
        }
    }

    pub fn renew(&self, checked: Instant) {
        let mut at = lock(&self.at);
        *at = checked.max(*at);
    }
}

impl Partition {
    /// Asks how far the other replicas have come. It is a task of its own, because the consumer may still be blocked
    /// and a query may end first.
    pub fn compare_if_overdue(self: &Arc<Self>) {
        if !self.last_check.is_overdue() || self.last_check.is_comparing.swap(true, Ordering::Acquire) {
            return;
        }
        let this = self.clone();
        self.services.runtime.spawn(async move {
            let started = Instant::now();
            let is_answered = this.compare(started).await;
            if is_answered {
                this.last_check.renew(started);
            }
            this.last_check.is_unanswered.store(!is_answered, Ordering::Relaxed);
            this.wake();
            tokio::time::sleep(RECOVERY_INTERVAL).await;
            this.last_check.is_comparing.store(false, Ordering::Release);
        });
    }

    /// Returns whether the replies account for every query.
    async fn compare(&self, asked: Instant) -> bool {
        let ask = |node| async move {
            // The first call may find a connection that has expired meanwhile.
            match offset_of(self, node).await {
                None => (node, offset_of(self, node).await),
                reply => (node, reply),
            }
        };
        let mut calls: FuturesUnordered<_> = self.other_replicas(&self.services.state()).into_iter().map(ask).collect();
        let mut replies = Vec::new();
        while let Some(reply) = calls.next().await {
            replies.push(reply);
            // One replica that has kept up is enough, so a silent one delays nothing.
            if reply.1.is_some_and(|reply| reply.bound == Bound::AllReplicas) {
                break;
            }
        }
        self.require_offsets(asked, &replies);
        bound_all_queries(&replies, Bound::OwnQueries)
    }
}
