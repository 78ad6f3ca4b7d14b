//! Memory that a query uses, counted where it is allocated (E-17).
//!
//! [`GamayAllocator`] is installed by the binary as its global allocator. Every allocation is charged to the
//! [`Budget`] that the thread carries at that moment ([`charge`] sets it at the borders of a slice of work), so that
//! third-party code is counted too. An allocation never fails because of a budget: the budget remembers that it is
//! over, and the query sees it at its next vector. What grows in one large step asks first ([`Budget::reserve`]).

mod checks;
mod group;
mod growing;
mod pool;
mod retained;
pub(crate) mod step;
mod usage;

pub use group::MemoryGroup;
pub use pool::{MemoryPool, OutOfMemory, Purpose, Reservation};
pub(crate) use usage::SEGMENT_BYTES;

use crate::error::{Error, Result};
use crate::io::spill::{QueryFile, SpillSpace};
use shard_plan::spill::SpillFile;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use tikv_jemallocator::Jemalloc;

/// A thread passes its count on to the shared counters in steps of this many bytes.
const BATCH: i64 = 64 * 1024;

static PROCESS: AtomicI64 = AtomicI64::new(0);
static INSTALLED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static CURRENT: Cell<*const Budget> = const { Cell::new(std::ptr::null()) };
    static PENDING: Cell<i64> = const { Cell::new(0) };
}

/// jemalloc, with every byte counted.
#[derive(Debug, Default, Clone, Copy)]
pub struct GamayAllocator;

// SAFETY: every call is passed on to jemalloc, or is one that does the same; counting touches only atomics and `const` thread-locals without
// destructors, so it neither allocates nor unwinds.
unsafe impl GlobalAlloc for GamayAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as i64);
        if growing::is_large(layout) {
            return growing::alloc(layout.size(), false);
        }
        // SAFETY: the caller's promise is passed on.
        unsafe { Jemalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        // SAFETY: the caller's promise is passed on; who gave it is told by the layout alone.
        unsafe {
            match growing::is_large(layout) {
                true => growing::dealloc(ptr),
                false => Jemalloc.dealloc(ptr, layout),
            }
        }
        count(-(layout.size() as i64));
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as i64);
        if growing::is_large(layout) {
            return growing::alloc_zeroed(layout.size());
        }
        // jemalloc would give the pages back to the kernel and take zeroed ones for them, which interrupts the other cores and costs a
        // fault a page: 70 µs where writing zeros takes 5.
        // SAFETY: the caller's promise is passed on; what is there holds as many bytes as were asked for.
        unsafe {
            let made = Jemalloc.alloc(layout);
            if !made.is_null() {
                made.write_bytes(0, layout.size());
            }
            made
        }
    }

    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller promises that the size fits the alignment.
        let wanted = unsafe { Layout::from_size_align_unchecked(new_size, layout.align()) };
        match (growing::is_large(layout), growing::is_large(wanted)) {
            (false, false) => {
                count(new_size as i64 - layout.size() as i64);
                // SAFETY: the caller's promise is passed on.
                unsafe { Jemalloc.realloc(ptr, layout, new_size) }
            }
            // SAFETY: the caller's promise: it is an allocation of this layout.
            (true, true) if unsafe { growing::resize(ptr, layout.size(), new_size) } => {
                count(new_size as i64 - layout.size() as i64);
                ptr
            }
            // SAFETY: both have as many bytes as are copied, and the old one is given back once, by its own layout.
            _ => unsafe {
                let made = if growing::is_large(wanted) {
                    count(new_size as i64);
                    // Only a query's memory is sure to be freed soon.
                    growing::alloc(new_size, CURRENT.try_with(|budget| !budget.get().is_null()).unwrap_or(false))
                } else {
                    self.alloc(wanted)
                };
                if !made.is_null() {
                    made.copy_from_nonoverlapping(ptr, layout.size().min(new_size));
                    self.dealloc(ptr, layout);
                }
                made
            },
        }
    }
}

#[inline]
fn count(bytes: i64) {
    // During thread teardown the cells may be gone: those bytes stay uncounted.
    let _ = PENDING.try_with(|pending| {
        let sum = pending.get() + bytes;
        if sum.abs() < BATCH {
            pending.set(sum);
        } else {
            pending.set(0);
            settle(sum);
        }
    });
}

#[cold]
fn settle(bytes: i64) {
    INSTALLED.store(true, Ordering::Relaxed);
    PROCESS.fetch_add(bytes, Ordering::Relaxed);
    usage::allocated(bytes.max(0) as u64);
    let _ = CURRENT.try_with(|current| {
        let budget = current.get();
        if !budget.is_null() {
            // SAFETY: `Charge` set the pointer, holds the `Arc` behind it and clears the pointer before it lets go.
            unsafe { &*budget }.add(bytes);
        }
    });
}

fn flush() {
    let _ = PENDING.try_with(|pending| settle(pending.replace(0)));
}

/// Checks the budget that this thread is charged to, if any.
fn check_current(bytes: usize) -> shard_plan::Result<()> {
    // SAFETY: `Charge` set the pointer, holds the `Arc` behind it and clears the pointer before it lets go.
    unsafe { CURRENT.get().as_ref() }.map_or(Ok(()), |budget| budget.check_step(bytes as u64))
}

/// Bytes that the process holds through its allocator; 0 when [`GamayAllocator`] is not installed.
pub fn process_bytes() -> u64 {
    PROCESS.load(Ordering::Relaxed).max(0) as u64
}

/// Whether [`GamayAllocator`] has counted anything in this process.
pub fn counting() -> bool {
    INSTALLED.load(Ordering::Relaxed)
}

/// What one query may use: its leaves and what runs above them.
///
/// A leaf counts in a [`Budget::part`] and in the whole. When its answer is handed over, whoever takes it reserves the
/// answer's bytes, and the part leaves the whole: what its shards free later is nobody's any more.
#[derive(Debug)]
pub struct Budget {
    used: AtomicI64,
    most: AtomicI64,
    limit: u64,
    whole: Option<Arc<Budget>>,
    handed_over: AtomicBool,
    /// Where groups go that do not fit; of the whole only.
    spill: Option<QueryFile>,
    interrupt: OnceLock<checks::Interrupt>,
    /// Of the whole only.
    group: OnceLock<Arc<MemoryGroup>>,
}

impl Budget {
    pub fn new(limit: u64) -> Arc<Budget> {
        Budget::make(limit, None, None)
    }

    /// A budget whose groups go to disk when they do not fit the memory.
    pub fn with_disk(limit: u64, space: &Arc<SpillSpace>) -> Arc<Budget> {
        Budget::make(limit, None, Some(QueryFile::new(space.clone(), limit)))
    }

    /// The share of one leaf.
    pub fn part(whole: &Arc<Budget>) -> Arc<Budget> {
        Budget::make(whole.limit, Some(whole.clone()), None)
    }

    fn make(limit: u64, whole: Option<Arc<Budget>>, spill: Option<QueryFile>) -> Arc<Budget> {
        let (used, most) = (AtomicI64::new(0), AtomicI64::new(0));
        Arc::new(Budget {
            used,
            most,
            limit,
            whole,
            handed_over: AtomicBool::new(false),
            spill,
            interrupt: OnceLock::new(),
            group: OnceLock::new(),
        })
    }

    /// Makes a new query's memory count in `group` too.
    pub fn join(&self, group: &Arc<MemoryGroup>) {
        assert!(self.whole.is_none() && self.used() == 0, "only a new query joins a group");
        self.group.get_or_init(|| group.clone());
    }

    fn check_group(&self, bytes: u64) -> shard_plan::Result<()> {
        let query = self.whole.as_deref().unwrap_or(self);
        query.group.get().map_or(Ok(()), |group| group.check(self.used(), bytes))
    }

    /// The query's space on disk.
    pub fn spill(&self) -> Option<&dyn SpillFile> {
        let file = self.whole.as_deref().unwrap_or(self).spill.as_ref()?;
        Some(file)
    }

    /// Whether the query uses more than one part in `parts` of its memory and has a disk for the rest.
    pub fn is_tight(&self, parts: u64) -> bool {
        let used = self.used();
        // On a full node a query spills earlier.
        let has_room = |more| MemoryPool::global().admits_query(used, more) && self.check_group(more).is_ok();
        let is_crowded = || used > self.limit / parts / 4 && !has_room(used * (parts - 1));
        self.spill().is_some() && (used > self.limit / parts || is_crowded())
    }

    fn add(&self, bytes: i64) {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed) + bytes;
        match &self.whole {
            None => {
                self.most.fetch_max(used, Ordering::Relaxed);
                if let Some(group) = self.group.get() {
                    group.add(bytes);
                }
            }
            // A step that races with the hand-over is lost to the whole: at most `BATCH` bytes a thread.
            Some(whole) if !self.handed_over.load(Ordering::Relaxed) => whole.add(bytes),
            Some(_) => {}
        }
    }

    /// The part's bytes are no longer counted in the whole.
    pub fn hand_over(&self) {
        if let Some(whole) = &self.whole
            && !self.handed_over.swap(true, Ordering::Relaxed)
        {
            whole.add(-self.used.load(Ordering::Relaxed));
        }
    }

    /// Counts bytes that no allocation of a charged thread counts; [`Budget::give_back`] ends it.
    pub fn hold(&self, bytes: u64, operator: &'static str) -> Result<()> {
        self.reserve(bytes, operator)?;
        self.add(i64::try_from(bytes).unwrap_or(i64::MAX));
        Ok(())
    }

    pub fn give_back(&self, bytes: u64) {
        self.add(-i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Bytes that the whole query uses.
    pub fn used(&self) -> u64 {
        let query = self.whole.as_deref().unwrap_or(self);
        query.used.load(Ordering::Relaxed).max(0) as u64
    }

    /// The most that the query has used at once.
    pub fn most(&self) -> u64 {
        let query = self.whole.as_deref().unwrap_or(self);
        query.most.load(Ordering::Relaxed).max(0) as u64
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// Fails when the query holds more than its limit.
    pub fn check(&self, operator: &'static str) -> Result<()> {
        self.reserve(0, operator)
    }

    /// Fails unless `bytes` more fit. The bytes themselves are counted when they are allocated.
    pub fn reserve(&self, bytes: u64, operator: &'static str) -> Result<()> {
        let used = self.used();
        if used.saturating_add(bytes) > self.limit {
            return Err(Error::Memory { limit: self.limit, used, operator });
        }
        self.check_group(bytes)?;
        Ok(checks::check_node(used.saturating_add(bytes), bytes)?)
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        self.hand_over();
        if let Some(group) = self.group.get() {
            group.add(-*self.used.get_mut());
        }
    }
}

/// While this lives, what the thread allocates is charged to one budget, or to none.
#[derive(Debug)]
pub struct Charge {
    previous: *const Budget,
    _held: Option<Arc<Budget>>,
}

/// Charges this thread's allocations to `budget` until the guard is dropped; `None` charges nobody (caches, pools).
pub fn charge(budget: Option<Arc<Budget>>) -> Charge {
    flush();
    let pointer = budget.as_ref().map_or(std::ptr::null(), Arc::as_ptr);
    let previous = CURRENT.with(|current| current.replace(pointer));
    Charge { previous, _held: budget }
}

impl Drop for Charge {
    fn drop(&mut self) {
        flush();
        usage::withdraw_promise();
        CURRENT.with(|current| current.set(self.previous));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queries_of_a_group_share_its_limit_until_they_end() {
        const MIB: u64 = 1 << 20;
        let group = MemoryGroup::unlimited();
        group.set_limit(10 * MIB);
        let [one, other] = [(); 2].map(|()| Budget::new(10 * MIB));
        one.join(&group);
        other.join(&group);
        one.hold(6 * MIB, "sort").unwrap();
        Budget::part(&other).reserve(4 * MIB, "join").unwrap();
        assert!(Budget::part(&other).reserve(4 * MIB + 1, "join").is_err());
        drop(one);
        other.hold(10 * MIB, "join").unwrap();
    }

    #[test]
    fn leaves_and_what_stands_above_them_share_one_limit() {
        let query = Budget::new(1000);
        let (one, other) = (Budget::part(&query), Budget::part(&query));
        one.add(400);
        query.hold(500, "sort").unwrap();
        assert_eq!(one.used(), 900);
        assert!(other.reserve(200, "group by").is_err(), "another leaf sees what the first and the sort hold");
        assert!(query.hold(200, "join").is_err());
        one.hand_over();
        one.add(-400);
        assert_eq!(query.used(), 500, "freed after the hand-over: not given back twice");
        other.reserve(500, "group by").unwrap();
        query.give_back(500);
        other.add(100);
        drop(other);
        assert_eq!((query.used(), query.most()), (0, 900));
    }
}
