//! The node's memory pool.
//!
//! The pool measures what the process holds instead of adding up estimates, so memory that nobody reserved still counts.
//! Queries draw on it through their [`Budget`](super::Budget). Longer-lived work holds a [`Reservation`].

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

/// A query of this size is never refused.
const TINY_QUERY_BYTES: u64 = 1 << 20;

static GLOBAL: MemoryPool = MemoryPool::new(u64::MAX, super::usage::estimate);

/// What a [`Reservation`] is for. Each purpose has a maximum share of the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// Consuming segments and primary key indexes: up to half.
    Consuming,
    /// Segment builds of loads and stream commits: up to a quarter.
    Load,
    /// Results that clients have not read yet: up to a quarter.
    Results,
    /// Request bodies: up to an eighth.
    Requests,
    /// Builds of side indexes, and of segments by tasks and reloads: up to a quarter. They run at the lowest CPU
    /// priority, so loads and commits must never wait for their memory.
    IndexBuilds,
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Purpose::Consuming => "consuming segments",
            Purpose::Load => "loads",
            Purpose::Results => "unsent results",
            Purpose::Requests => "request bodies",
            Purpose::IndexBuilds => "background builds",
        })
    }
}

/// A refused reservation.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "no memory for {requested} more bytes of {purpose}: they hold {reserved} of their {share} bytes, and the node uses {used} \
     of {limit}; retry later or raise --memory-mib"
)]
pub struct OutOfMemory {
    purpose: Purpose,
    requested: u64,
    reserved: u64,
    share: u64,
    used: u64,
    limit: u64,
}

#[derive(Debug)]
pub struct MemoryPool {
    limit: AtomicU64,
    measure: fn() -> u64,
    reserved: [AtomicU64; 5],
}

impl MemoryPool {
    /// A pool whose usage `measure` reports. A node uses [`MemoryPool::global`].
    pub const fn new(limit: u64, measure: fn() -> u64) -> MemoryPool {
        MemoryPool { limit: AtomicU64::new(limit), measure, reserved: [const { AtomicU64::new(0) }; 5] }
    }

    /// The pool of this process, which is unlimited until a node starts.
    pub fn global() -> &'static MemoryPool {
        &GLOBAL
    }

    pub fn set_limit(&self, bytes: u64) {
        shard_plan::limits::install(super::check_current);
        super::retained::start_expiry();
        self.limit.store(bytes, Ordering::Relaxed);
    }

    pub fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    pub fn used(&self) -> u64 {
        (self.measure)()
    }

    /// The most that all reservations for `purpose` may hold together.
    pub fn share(&self, purpose: Purpose) -> u64 {
        match purpose {
            Purpose::Consuming => self.limit() / 2,
            Purpose::Load | Purpose::Results | Purpose::IndexBuilds => self.limit() / 4,
            Purpose::Requests => self.limit() / 8,
        }
    }

    pub fn reserved(&self, purpose: Purpose) -> u64 {
        self.reserved[purpose as usize].load(Ordering::Relaxed)
    }

    /// An empty reservation.
    pub fn reservation(&'static self, purpose: Purpose) -> Reservation {
        Reservation { pool: self, purpose, bytes: 0 }
    }

    /// Reserves `bytes` that are about to be allocated. Never waits.
    pub fn try_reserve(&'static self, purpose: Purpose, bytes: u64) -> Result<Reservation, OutOfMemory> {
        let mut reservation = self.reservation(purpose);
        reservation.try_resize(bytes)?;
        Ok(reservation)
    }

    /// Whether a query may grow by `additional` to `total` bytes. A larger query must leave more free, so the largest is
    /// refused first, and the memory above the high-water mark is for small ones.
    pub fn admits_query(&self, total: u64, additional: u64) -> bool {
        if total <= TINY_QUERY_BYTES {
            return true;
        }
        let limit = self.limit();
        let ceiling = if total <= limit / 128 { limit } else { self.high_water().saturating_sub(total / 8) };
        self.used().saturating_add(additional) <= ceiling
    }

    /// Whether a query may grow beside `others` bytes of its own group, which must leave a third of that free.
    pub(super) fn admits_beside(&self, total: u64, additional: u64, others: u64) -> bool {
        let ceiling = self.high_water().saturating_sub(others.saturating_add(total) / 3);
        let is_small = total <= TINY_QUERY_BYTES || others.saturating_add(total) <= self.limit() / 128;
        is_small || self.used().saturating_add(additional) <= ceiling
    }

    /// Whether only small queries are admitted.
    pub fn is_full(&self) -> bool {
        self.used() > self.high_water()
    }

    fn high_water(&self) -> u64 {
        self.limit() / 8 * 7
    }
}

/// Bytes of a purpose's share, returned on drop.
#[derive(Debug)]
pub struct Reservation {
    pool: &'static MemoryPool,
    purpose: Purpose,
    bytes: u64,
}

impl Reservation {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Grows or shrinks to `bytes`; call it before allocating. A refusal changes nothing, and shrinking always succeeds.
    pub fn try_resize(&mut self, bytes: u64) -> Result<(), OutOfMemory> {
        if bytes <= self.bytes {
            self.force_resize(bytes);
            return Ok(());
        }
        let (pool, purpose, requested) = (self.pool, self.purpose, bytes - self.bytes);
        let (share, used) = (pool.share(purpose), pool.used());
        let fits = used.saturating_add(requested) <= pool.high_water();
        let grow = |reserved: u64| reserved.checked_add(requested).filter(|total| fits && *total <= share);
        pool.reserved[purpose as usize]
            .try_update(Ordering::Relaxed, Ordering::Relaxed, grow)
            .map_err(|reserved| OutOfMemory { purpose, requested, reserved, share, used, limit: pool.limit() })?;
        self.bytes = bytes;
        Ok(())
    }

    /// Records memory that is already allocated, even beyond the share.
    pub fn force_resize(&mut self, bytes: u64) {
        self.pool.reserved[self.purpose as usize].fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.force_resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_purpose_is_limited_by_its_share_and_by_free_memory() {
        static POOL: MemoryPool = MemoryPool::new(800, || 400);
        let mut load = POOL.try_reserve(Purpose::Load, 150).unwrap();
        assert!(POOL.try_reserve(Purpose::Load, 51).is_err());
        assert!(load.try_resize(201).is_err());
        load.try_resize(20).unwrap();
        assert_eq!(POOL.reserved(Purpose::Load), 20);
        drop(load);
        assert_eq!(POOL.reserved(Purpose::Load), 0);
        assert!(POOL.try_reserve(Purpose::Consuming, 301).is_err());
        POOL.try_reserve(Purpose::Consuming, 300).unwrap();
    }

    #[test]
    fn the_largest_query_is_refused_first() {
        let nearly_full = MemoryPool::new(512 * MIB, || 440 * MIB);
        assert!(!nearly_full.admits_query(100 * MIB, 0) && nearly_full.admits_query(20 * MIB, 0));
        let full = MemoryPool::new(512 * MIB, || 480 * MIB);
        assert!(!full.admits_query(20 * MIB, 0) && full.admits_query(3 * MIB, MIB));
        assert!(MemoryPool::new(512 * MIB, || 600 * MIB).admits_query(MIB, MIB));
    }
}
