//! How many queries may run at once. One that finds a slot free takes no lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use tokio::sync::Notify;

#[derive(Debug)]
pub struct Slots {
    count: usize,
    taken: AtomicUsize,
    /// Queries that wait: whoever comes later waits behind them.
    waiting: AtomicUsize,
    freed: Notify,
}

/// A slot that is taken until this is dropped.
#[derive(Debug)]
pub struct Slot(Arc<Slots>);

impl Slots {
    pub fn new(count: usize) -> Arc<Slots> {
        Arc::new(Slots { count, taken: AtomicUsize::new(0), waiting: AtomicUsize::new(0), freed: Notify::new() })
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Waits for a slot until `deadline`. `None`: all were taken all the time.
    pub async fn take(self: &Arc<Self>, deadline: Instant) -> Option<Slot> {
        if self.waiting.load(Ordering::SeqCst) == 0
            && let Some(slot) = self.try_take()
        {
            return Some(slot);
        }
        let mut behind = self.waiting.fetch_add(1, Ordering::SeqCst) > 0;
        let waiting = Waiting(self);
        let wait = async {
            loop {
                let mut freed = std::pin::pin!(self.freed.notified());
                // Registered before looking again, so that a slot that is freed meanwhile is not missed.
                freed.as_mut().enable();
                if !behind && let Some(slot) = self.try_take() {
                    return slot;
                }
                freed.await;
                behind = false;
            }
        };
        let taken = tokio::time::timeout_at(deadline.into(), wait).await.ok();
        drop(waiting);
        // Whoever came meanwhile has not looked whether more than this one is free.
        self.tell();
        taken
    }

    fn tell(&self) {
        if self.waiting.load(Ordering::SeqCst) > 0 && self.taken.load(Ordering::SeqCst) < self.count {
            self.freed.notify_one();
        }
    }

    fn try_take(self: &Arc<Self>) -> Option<Slot> {
        let more = |taken| (taken < self.count).then_some(taken + 1);
        self.taken.try_update(Ordering::SeqCst, Ordering::SeqCst, more).ok().map(|_| Slot(self.clone()))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.taken.fetch_sub(1, Ordering::SeqCst);
        self.0.tell();
    }
}

struct Waiting<'a>(&'a Slots);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn soon() -> Instant {
        Instant::now() + Duration::from_millis(20)
    }

    #[tokio::test]
    async fn slots_run_out_and_come_back() {
        let slots = Slots::new(1);
        let held = slots.take(soon()).await.unwrap();
        assert!(slots.take(soon()).await.is_none());
        drop(held);
        assert!(slots.take(soon()).await.is_some());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn everyone_who_waits_gets_one() {
        let slots = Slots::new(2);
        let deadline = Instant::now() + Duration::from_secs(30);
        let running = Arc::new(AtomicUsize::new(0));
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..64 {
            let (slots, running) = (slots.clone(), running.clone());
            tasks.spawn(async move {
                for _ in 0..50 {
                    let slot = slots.take(deadline).await.expect("a slot comes free every few microseconds");
                    assert!(running.fetch_add(1, Ordering::SeqCst) < 2);
                    tokio::task::yield_now().await;
                    running.fetch_sub(1, Ordering::SeqCst);
                    drop(slot);
                }
            });
        }
        while let Some(ended) = tasks.join_next().await {
            ended.unwrap();
        }
        assert_eq!((slots.taken.load(Ordering::SeqCst), slots.waiting.load(Ordering::SeqCst)), (0, 0));
    }
}
