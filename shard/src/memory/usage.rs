//! Estimates the process's resident memory, including what is about to be allocated.

use super::{MemoryPool, process_bytes};
use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, OnceLock};
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(2);
const SAMPLE_AGE_MAX: Duration = Duration::from_millis(10);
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
/// When [`OVERHEAD`] was sampled, in [`now_micros`].
static SAMPLED: AtomicU64 = AtomicU64::new(u64::MAX);
/// The lowest overhead since the last purge, which another purge would not free. Its holder samples and purges.
static FLOOR: Mutex<u64> = Mutex::new(0);

thread_local! {
    /// This thread's part of [`PROMISED`].
    static OWN_PROMISE: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn estimate() -> u64 {
    let limit = MemoryPool::global().limit();
    let age = sample_age();
    if age >= SAMPLE_INTERVAL {
        match FLOOR.try_lock() {
            Ok(mut floor) => refresh(&mut floor, limit),
            // On a busy node its holder may wait long for a CPU, while freed pages pile up unseen.
            Err(_) if age >= SAMPLE_AGE_MAX => publish(overhead(limit).unwrap_or(0)),
            Err(_) => {}
        }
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

fn now_micros() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_micros() as u64
}

fn sample_age() -> Duration {
    let sampled = SAMPLED.load(Ordering::Relaxed);
    if sampled == u64::MAX { Duration::MAX } else { Duration::from_micros(now_micros().saturating_sub(sampled)) }
}

fn publish(overhead: u64) {
    OVERHEAD.store(overhead, Ordering::Relaxed);
    SAMPLED.store(now_micros(), Ordering::Relaxed);
}

/// Samples the overhead, after a purge if one is worth it.
fn refresh(floor: &mut u64, limit: u64) {
    let mut sample = overhead(limit).unwrap_or(0);
    if counted() + sample > limit / 2 && sample > *floor + limit / 32 {
        // The purge has this long before others sample for themselves.
        SAMPLED.store(now_micros(), Ordering::Relaxed);
        purge();
        sample = overhead(limit).unwrap_or(0);
        *floor = sample;
    }
    *floor = sample.min(*floor);
    publish(sample);
}

/// `None` without `/proc`, or in a program that embeds a node and has its own allocator.
fn overhead(limit: u64) -> Option<u64> {
    static STATM: OnceLock<File> = OnceLock::new();
    if STATM.get().is_none() && process_bytes() > 0 {
        let file = File::open("/proc/self/statm").ok()?;
        STATM.get_or_init(|| file);
    }
    let (mut text, before) = ([0; 128], counted());
    let len = STATM.get()?.read_at(&mut text, 0).ok()?;
    let mut pages = str::from_utf8(&text[..len]).ok()?.split(' ').skip(1).map(|field| field.parse::<u64>().ok());
    // SAFETY: `sysconf` has no preconditions.
    let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as u64;
    let (resident, files) = (pages.next()?? * page, pages.next()?? * page);
    let code = files.min(CODE_BYTES_MAX).min(limit.saturating_sub(DATA_BYTES_MIN).max(limit / 8));
    Some(resident.saturating_sub(files + before.max(counted())) + code)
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
