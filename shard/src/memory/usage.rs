//! Estimates the process's resident memory, including what is about to be allocated.

use super::{MemoryPool, process_bytes};
use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(2);
/// File-backed pages count up to the size of the program. The rest are mapped segments, which the kernel can drop.
const CODE_BYTES_MAX: u64 = 128 << 20;
/// Code counts beyond an eighth of the limit only while this much is left. A smaller node could not work otherwise.
const DATA_BYTES_MIN: u64 = 384 << 20;

/// Resident segments and the buffer pool, which bypass the allocator.
pub(crate) static SEGMENT_BYTES: AtomicU64 = AtomicU64::new(0);
/// Reserved by running queries and not allocated yet.
static PROMISED: AtomicU64 = AtomicU64::new(0);
/// Code, stacks, C libraries and free pages that the allocator keeps.
static OVERHEAD: AtomicU64 = AtomicU64::new(0);
static SAMPLER: Mutex<Sampler> = Mutex::new(Sampler { statm: None, sampled: None, floor: 0 });

thread_local! {
    /// This thread's part of [`PROMISED`].
    static OWN_PROMISE: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn estimate() -> u64 {
    let limit = MemoryPool::global().limit();
    if let Ok(mut sampler) = SAMPLER.try_lock() {
        sampler.refresh(limit);
    }
    // `--residency resident` may exceed the limit on purpose, and must leave queries their part.
    let segments = SEGMENT_BYTES.load(Ordering::Relaxed).min(limit / 5 * 3);
    process_bytes() + segments + OVERHEAD.load(Ordering::Relaxed) + PROMISED.load(Ordering::Relaxed)
}

/// Promises the thread at least `bytes`, so that two threads cannot both count on the same free memory.
///
/// A smaller reservation leaves an earlier one in force, because it is usually for a part of the same work.
pub(super) fn promise(bytes: u64) {
    set_promise(bytes.max(OWN_PROMISE.get()));
}

pub(super) fn withdraw_promise() {
    set_promise(0);
}

fn set_promise(bytes: u64) {
    let before = OWN_PROMISE.replace(bytes);
    if before != bytes {
        PROMISED.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
    }
}

pub(super) fn allocated(bytes: u64) {
    set_promise(OWN_PROMISE.get().saturating_sub(bytes));
}

struct Sampler {
    statm: Option<File>,
    sampled: Option<Instant>,
    /// The lowest overhead since the last purge, which another purge would not free.
    floor: u64,
}

impl Sampler {
    fn refresh(&mut self, limit: u64) {
        if self.sampled.is_some_and(|at| at.elapsed() < SAMPLE_INTERVAL) {
            return;
        }
        let mut overhead = self.overhead(limit).unwrap_or(0);
        if counted() + overhead > limit / 2 && overhead > self.floor + limit / 32 {
            purge();
            overhead = self.overhead(limit).unwrap_or(0);
            self.floor = overhead;
        }
        self.floor = self.floor.min(overhead);
        self.sampled = Some(Instant::now());
        OVERHEAD.store(overhead, Ordering::Relaxed);
    }

    /// `None` without `/proc`, or in a program that embeds a node and has its own allocator.
    fn overhead(&mut self, limit: u64) -> Option<u64> {
        if self.statm.is_none() && process_bytes() > 0 {
            self.statm = File::open("/proc/self/statm").ok();
        }
        let (mut text, before) = ([0; 128], counted());
        let len = self.statm.as_ref()?.read_at(&mut text, 0).ok()?;
        let mut pages = str::from_utf8(&text[..len]).ok()?.split(' ').skip(1).map(|field| field.parse::<u64>().ok());
        // SAFETY: `sysconf` has no preconditions.
        let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as u64;
        let (resident, files) = (pages.next()?? * page, pages.next()?? * page);
        let code = files.min(CODE_BYTES_MAX).min(limit.saturating_sub(DATA_BYTES_MIN).max(limit / 8));
        Some(resident.saturating_sub(files + before.max(counted())) + code)
    }
}

fn counted() -> u64 {
    process_bytes() + SEGMENT_BYTES.load(Ordering::Relaxed)
}

/// Returns free pages to the kernel. jemalloc's arena 4096 means all arenas.
fn purge() {
    use std::ptr::null_mut;
    super::retained::release(Duration::ZERO);
    // SAFETY: the name is a C string, and this control neither reads nor writes a value.
    unsafe { tikv_jemalloc_sys::mallctl(c"arena.4096.purge".as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
}
