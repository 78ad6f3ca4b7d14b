//! Large allocations that grow where they are.
//!
//! A table of groups doubles while rows come in. Where that takes new memory, all of it is copied in one step of some milliseconds,
//! and small queries wait for that long (E-16). So each large allocation gets far more addresses than it has bytes: these cost
//! nothing until they are written to, and a larger size is there already.

use super::retained;
use std::alloc::Layout;
use std::ptr::NonNull;

/// From this size on. Below it a copy is a short step, and memory that has been used before is there without the kernel.
const LARGE: usize = 4 << 20;
/// Addresses of each, if it is not larger itself. There are 2^47.
const ADDRESSES: usize = 4 << 30;
/// The architecture's largest page size: `madvise` refuses an address inside a page.
const PAGE: usize = if cfg!(target_arch = "x86_64") { 4 << 10 } else { 64 << 10 };

/// Zeroing a larger retained mapping would be a long step, and most of its pages may never be needed.
const ZEROED_REUSE_MAX: usize = 32 << 20;

/// A private anonymous mapping. Its first page holds this value while the rest is an allocation.
#[derive(Debug)]
pub(super) struct Mapping {
    base: NonNull<u8>,
    len: usize,
    /// The bytes after the first page that may have been written. The others are zero and take no memory.
    written: usize,
}

// SAFETY: it is the only owner of its pages.
unsafe impl Send for Mapping {}

impl Mapping {
    /// `None` when the kernel has no more.
    pub(super) fn new(size: usize) -> Option<Mapping> {
        // Where the kernel counts addresses as memory there are none to spare.
        let wanted = [size.saturating_mul(4).max(ADDRESSES), size];
        wanted.into_iter().find_map(|bytes| {
            let len = bytes.checked_next_multiple_of(PAGE)?.checked_add(PAGE)?;
            let (access, kind) =
                (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE);
            // SAFETY: a fresh private anonymous mapping touches no memory that exists. No huge pages on purpose: where a virtual
            // machine has to get one from its host, the first byte takes 2 ms.
            let base = unsafe { libc::mmap(std::ptr::null_mut(), len, access, kind, -1, 0) };
            if cfg!(target_arch = "aarch64") && base != libc::MAP_FAILED {
                // With 64 KiB pages, a transparent huge page would take 512 MiB for the first byte.
                // SAFETY: the range is the mapping just made. Only a kernel without huge pages refuses the advice.
                unsafe { libc::madvise(base, len, libc::MADV_NOHUGEPAGE) };
            }
            if base == libc::MAP_FAILED { None } else { Some(Mapping { base: NonNull::new(base.cast())?, len, written: size }) }
        })
    }

    pub(super) fn capacity(&self) -> usize {
        self.len - PAGE
    }

    pub(super) fn written(&self) -> usize {
        self.written
    }

    fn into_allocation(mut self, size: usize) -> *mut u8 {
        self.written = self.written.max(size);
        let base = self.base;
        // SAFETY: the first page is set aside for this, and `dealloc` reads it back once.
        unsafe {
            base.cast::<Mapping>().write(self);
            base.as_ptr().add(PAGE)
        }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: its owner has no further use for the pages.
        unsafe { libc::munmap(self.base.as_ptr().cast(), self.len) };
    }
}

/// Whether an allocation comes from here.
#[inline]
pub fn is_large(layout: Layout) -> bool {
    layout.size() >= LARGE && layout.align() <= PAGE
}

/// `size` bytes; null when the kernel has no more. One that `will_grow` soon may start with many more pages than it needs.
#[cold]
pub fn alloc(size: usize, will_grow: bool) -> *mut u8 {
    let reused = retained::take(size, if will_grow { usize::MAX } else { size.saturating_mul(2) });
    reused.or_else(|| Mapping::new(size)).map_or(std::ptr::null_mut(), |mapping| mapping.into_allocation(size))
}

/// As [`alloc`], with zero bytes.
#[cold]
pub fn alloc_zeroed(size: usize) -> *mut u8 {
    let Some(reused) = retained::take(size, size.saturating_mul(2).min(ZEROED_REUSE_MAX)) else {
        return Mapping::new(size).map_or(std::ptr::null_mut(), |mapping| mapping.into_allocation(size));
    };
    let written = reused.written.min(size);
    let at = reused.into_allocation(size);
    // SAFETY: the allocation has `size` bytes.
    unsafe { at.write_bytes(0, written) };
    at
}

/// # Safety
/// As [`std::alloc::GlobalAlloc::dealloc`], of what [`alloc`] gave.
#[cold]
pub unsafe fn dealloc(at: *mut u8) {
    // SAFETY: the caller's promise: nobody uses the mapping any more.
    retained::put(unsafe { at.sub(PAGE).cast::<Mapping>().read() });
}

/// Whether an allocation has room for `size` bytes where it is. What it does not need any more goes back to the kernel.
///
/// # Safety
/// `at` comes from [`alloc`], has `before` bytes and has not been given back.
#[cold]
pub unsafe fn resize(at: *mut u8, before: usize, size: usize) -> bool {
    // SAFETY: the caller's promise; the mapping was written there, and only the allocation's owner gets at it.
    let mapping = unsafe { &mut *at.sub(PAGE).cast::<Mapping>() };
    if size > mapping.capacity() {
        return false;
    }
    let (kept, used) = (size.next_multiple_of(PAGE), mapping.written.next_multiple_of(PAGE));
    // SAFETY: bytes of this mapping that nobody may read any more; later they are zeros.
    if size < before && kept < used && unsafe { libc::madvise(at.add(kept).cast(), used - kept, libc::MADV_DONTNEED) } == 0 {
        mapping.written = kept;
    }
    mapping.written = mapping.written.max(size);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::GamayAllocator;
    use std::alloc::GlobalAlloc;

    #[test]
    fn bytes_stay_through_all_sizes() {
        let layout = |size: usize| Layout::from_size_align(size, 8).unwrap();
        let byte = |at: usize| (at / 1000 + at) as u8;
        let mut size = 1000;
        // SAFETY: each allocation is used within its size, and given back once, by its last layout.
        unsafe {
            let mut at = GamayAllocator.alloc(layout(size));
            let mut filled = 0;
            for next in
                [LARGE - 1, LARGE, LARGE + 1, 5 * LARGE, 17 * LARGE + 3, 2 * LARGE, 3 * LARGE, LARGE / 2, 2 * LARGE]
            {
                (filled..size).for_each(|i| at.add(i).write(byte(i)));
                let moved = GamayAllocator.realloc(at, layout(size), next);
                assert_eq!(moved == at, size.min(next) >= LARGE, "{size} to {next}");
                (at, filled, size) = (moved, size.min(next), next);
                assert!((0..filled).all(|i| at.add(i).read() == byte(i)), "{size}");
            }
            GamayAllocator.dealloc(at, layout(size));
            // A quarter of what is allocated may be retained, so the later rounds reuse written pages.
            let ballast = GamayAllocator.alloc(layout(64 * LARGE));
            for size in [2 * LARGE, LARGE + 1, 3 * LARGE, 2 * LARGE] {
                let zeros = GamayAllocator.alloc_zeroed(layout(size));
                assert!(std::slice::from_raw_parts(zeros, size).iter().all(|byte| *byte == 0));
                zeros.write_bytes(1, size);
                GamayAllocator.dealloc(zeros, layout(size));
            }
            GamayAllocator.dealloc(ballast, layout(64 * LARGE));
        }
    }

    #[test]
    fn shrinking_returns_pages_to_the_kernel() {
        for size in [LARGE, LARGE + 1, LARGE + 5000] {
            let at = alloc(2 * LARGE, false);
            // SAFETY: the allocation is used within its size, and given back once.
            unsafe {
                at.write_bytes(1, 2 * LARGE);
                assert!(resize(at, 2 * LARGE, size) && resize(at, size, 2 * LARGE));
                assert_eq!((at.add(size - 1).read(), at.add(2 * LARGE - 1).read()), (1, 0), "{size}");
                dealloc(at);
            }
        }
    }

    #[test]
    fn one_written_byte_takes_little_memory() {
        const LEN: usize = 1 << 30;
        let mapping = Mapping::new(LEN).unwrap();
        let mut resident = vec![0u8; LEN / 4096];
        // SAFETY: the mapping has `LEN` bytes, and `resident` a byte for each of their pages.
        let page = unsafe {
            mapping.base.add(LEN / 2).write_volatile(1);
            assert_eq!(libc::mincore(mapping.base.as_ptr().cast(), LEN, resident.as_mut_ptr()), 0);
            libc::sysconf(libc::_SC_PAGESIZE) as usize
        };
        let bytes = resident.iter().filter(|state| **state & 1 == 1).count() * page;
        assert!((1..=LARGE).contains(&bytes), "{bytes} bytes are resident");
    }

    #[test]
    fn what_outgrows_its_addresses_moves() {
        let at = alloc(LARGE, false);
        // SAFETY: `alloc` has just given it.
        unsafe {
            assert!(resize(at, LARGE, ADDRESSES));
            assert!(!resize(at, ADDRESSES, ADDRESSES + 1));
            dealloc(at);
        }
        assert!(alloc(usize::MAX / 2, false).is_null() && alloc_zeroed(usize::MAX).is_null());
    }
}
