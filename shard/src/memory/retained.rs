//! Freed large allocations that are kept for a few seconds, because fresh pages cost a fault each.
//!
//! Runs inside the allocator, so nothing here allocates. Nobody waits for the lock either: the kernel is the fallback.

use super::growing::Mapping;
use super::{MemoryPool, process_bytes};
use std::sync::{Mutex, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

const BYTES_MAX: u64 = 256 << 20;
/// One part in so many of a node's memory limit, or else of what the process has allocated.
const LIMIT_PARTS: u64 = 64;
const ALLOCATED_PARTS: u64 = 4;
const SLOTS: usize = 16;
const LIFETIME: Duration = Duration::from_secs(3);

static RETAINED: Mutex<Retained> = Mutex::new(Retained([const { None }; SLOTS]));
static EXPIRY: OnceLock<Option<Thread>> = OnceLock::new();

struct Retained([Option<(Mapping, Instant)>; SLOTS]);

impl Retained {
    fn bytes(&self) -> usize {
        self.0.iter().flatten().map(|(mapping, _)| mapping.written()).sum()
    }

    fn take(&mut self, size: usize, written_max: usize) -> Option<Mapping> {
        let written = |slot: &Option<(Mapping, Instant)>| {
            let (mapping, _) = slot.as_ref()?;
            (size <= mapping.capacity() && mapping.written() <= written_max).then(|| mapping.written())
        };
        let slot = self.0.iter_mut().max_by_key(|slot| written(slot)).filter(|slot| written(slot).is_some())?;
        slot.take().map(|(mapping, _)| mapping)
    }

    /// Returns the mapping if there is no room for it.
    fn put(&mut self, mapping: Mapping, bytes_max: usize) -> Option<Mapping> {
        let fits = self.bytes() + mapping.written() <= bytes_max;
        let Some(slot) = self.0.iter_mut().find(|slot| fits && slot.is_none()) else { return Some(mapping) };
        *slot = Some((mapping, Instant::now()));
        None
    }
}

/// The mapping for `size` bytes that has the most written ones, up to `written_max`.
pub(super) fn take(size: usize, written_max: usize) -> Option<Mapping> {
    RETAINED.try_lock().ok()?.take(size, written_max)
}

/// Keeps or unmaps it.
pub(super) fn put(mapping: Mapping) {
    let share = match MemoryPool::global().limit() {
        u64::MAX => process_bytes() / ALLOCATED_PARTS,
        limit => limit / LIMIT_PARTS,
    };
    let refused = match RETAINED.try_lock() {
        Ok(mut retained) => retained.put(mapping, share.min(BYTES_MAX) as usize),
        Err(_) => Some(mapping),
    };
    if let (None, Some(Some(expiry))) = (refused, EXPIRY.get()) {
        expiry.unpark();
    }
}

/// Unmaps those that were freed at least `age` ago. Returns whether any is left.
pub(super) fn release(age: Duration) -> bool {
    let mut retained = crate::lock(&RETAINED);
    let expired = retained.0.each_mut().map(|slot| slot.take_if(|(_, freed)| freed.elapsed() >= age));
    let has_more = retained.0.iter().any(Option::is_some);
    drop(retained);
    drop(expired);
    has_more
}

/// For a process that runs for long. Without the thread, mappings stay until they are reused or memory is short.
pub(super) fn start_expiry() {
    let expire = || {
        loop {
            if release(LIFETIME) { thread::sleep(LIFETIME / 3) } else { thread::park() }
        }
    };
    EXPIRY.get_or_init(|| {
        let spawned = thread::Builder::new().name("memory-expiry".to_owned()).spawn(expire);
        let spawned = spawned.inspect_err(|error| tracing::warn!("no thread to release freed memory: {error}"));
        spawned.ok().map(|handle| handle.thread().clone())
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_allowed_mapping_is_reused_and_the_total_is_bounded() {
        let mut retained = Retained([const { None }; SLOTS]);
        for mib in [4, 16, 8] {
            assert!(retained.put(Mapping::new(mib << 20).unwrap(), 30 << 20).is_none());
        }
        assert!(retained.put(Mapping::new(4 << 20).unwrap(), 30 << 20).is_some());
        let mut take =
            |size: usize, most: usize| retained.take(size << 20, most << 20).map(|mapping| mapping.written() >> 20);
        assert_eq!(
            [take(1 << 20, 1 << 20), take(5, 10), take(5, 10), take(5, 10), take(5, 99)],
            [None, Some(8), Some(4), None, Some(16)]
        );
    }
}
