//! Limits what stalled partitions keep in memory.
//!
//! A prefetched message keeps its whole fetch response alive, including the messages of other partitions. So the size of a
//! partition's queue is no bound, and the other readers stop the fetchers of one that is not polled.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use cluster_types::sync::lock;

use super::ffi::Fetcher;
use crate::Messages;

/// A reader is stalled if it is not polled for this long, or while the others read more than their allowance.
pub(super) const STALL_TIME: Duration = Duration::from_secs(30);
const ALLOWANCE_BYTES: u64 = 32 << 20;
const ALLOWANCE_BYTES_PER_READER: u64 = 4 << 20;
/// An estimate of a message's bytes beside its key and value.
const MESSAGE_OVERHEAD_BYTES: usize = 32;

/// The fetchers of one reader.
pub(super) struct Prefetch {
    pub current: Option<Fetcher>,
    /// Takes over once it delivers, so that a move to another client delays no message.
    pub next: Option<Fetcher>,
    polled: Instant,
    bytes_read_when_polled: u64,
    /// Its last poll found nothing, so its reader is waiting for messages rather than stalled.
    is_drained: bool,
}

impl Prefetch {
    pub fn stop(&mut self) {
        self.current = None;
        self.next = None;
    }
}

/// Those of all readers of a topic.
#[derive(Default)]
pub(super) struct Prefetches {
    all: Mutex<Vec<Weak<Mutex<Prefetch>>>>,
    bytes_read: AtomicU64,
}

impl Prefetches {
    pub fn add(&self) -> Arc<Mutex<Prefetch>> {
        let prefetch = Prefetch {
            current: None,
            next: None,
            polled: Instant::now(),
            bytes_read_when_polled: 0,
            is_drained: false,
        };
        let prefetch = Arc::new(Mutex::new(prefetch));
        let mut all = lock(&self.all);
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&prefetch));
        prefetch
    }

    pub fn record_poll(&self, prefetch: &mut Prefetch, messages: &Messages) {
        let bytes = (messages.bytes() + messages.len() * MESSAGE_OVERHEAD_BYTES) as u64;
        prefetch.bytes_read_when_polled = self.bytes_read.fetch_add(bytes, Ordering::Relaxed) + bytes;
        (prefetch.polled, prefetch.is_drained) = (Instant::now(), messages.is_empty());
    }

    pub fn stop_stalled(&self, now: Instant) {
        let all: Vec<_> = lock(&self.all).iter().filter_map(Weak::upgrade).collect();
        let allowance = ALLOWANCE_BYTES + ALLOWANCE_BYTES_PER_READER * all.len() as u64;
        let bytes_read = self.bytes_read.load(Ordering::Relaxed);
        // One that is locked is being polled.
        for mut prefetch in all.iter().filter_map(|prefetch| prefetch.try_lock().ok()) {
            if now.saturating_duration_since(prefetch.polled) >= STALL_TIME
                || (!prefetch.is_drained && bytes_read.saturating_sub(prefetch.bytes_read_when_polled) > allowance)
            {
                prefetch.stop();
            }
        }
    }
}
