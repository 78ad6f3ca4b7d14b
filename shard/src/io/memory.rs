//! Memory for pages: anonymous, aligned, on huge pages where the kernel has them.
//!
//! Where the pages of a read lie side by side in memory, a disk takes one order for all of them. With small pages it takes one for
//! each 4 KiB: direct reads of a virtual disk were seen to be four times as slow.

use crate::io::NumaNode;
use crate::memory::SEGMENT_BYTES;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ptr::NonNull;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};

/// A huge page where pages have 4 KiB, and whole pages everywhere. With 64 KiB pages a huge one has 512 MiB: too much for an arena.
const HUGE: usize = 2 << 20;
/// What parts of huge pages are multiples of: a bit each in [`Shared::used`].
const UNIT: usize = HUGE / u128::BITS as usize;
/// Bytes of huge pages without a part in use that wait to be filled again.
const SPARE_BYTES: usize = 8 << 20;

/// Which physical memory backs a block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Placement {
    pub node: Option<NumaNode>,
    pub small_pages: bool,
}

impl Placement {
    /// For pages that the calling shard will scan.
    pub fn local() -> Placement {
        Placement { node: NumaNode::current(), small_pages: false }
    }
}

/// Owned memory from `mmap`.
#[derive(Debug)]
struct Mapping {
    base: NonNull<u8>,
    len: usize,
}

// SAFETY: the memory is owned by this value alone.
unsafe impl Send for Mapping {}

impl Mapping {
    fn new(len: usize) -> io::Result<Mapping> {
        // SAFETY: a fresh private anonymous mapping touches no memory that exists.
        let base = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                len,
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_PRIVATE | libc::MAP_ANONYMOUS,
                -1,
                0,
            )
        };
        if base == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let base = NonNull::new(base.cast::<u8>()).ok_or_else(|| io::Error::other("mmap returned null"))?;
        // One huge page of each mapping is only there for alignment.
        SEGMENT_BYTES.fetch_add((len - HUGE) as u64, Ordering::Relaxed);
        Ok(Mapping { base, len })
    }

    /// Maps `len` bytes that start on a huge page, and returns that start too.
    fn aligned(len: usize, placement: Placement) -> io::Result<(Mapping, NonNull<u8>)> {
        static WARNING: Once = Once::new();
        let mapping = Mapping::new(len + HUGE)?;
        let base = mapping.base.addr().get();
        // SAFETY: the mapping has a huge page to spare.
        let start = unsafe { mapping.base.add(base.next_multiple_of(HUGE) - base) };
        let advice = if placement.small_pages { libc::MADV_NOHUGEPAGE } else { libc::MADV_HUGEPAGE };
        // SAFETY: the range lies inside the mapping just made. Advice may be refused: pages are then small.
        unsafe { libc::madvise(start.as_ptr().cast(), len, advice) };
        if let Some(node) = placement.node
            && let Err(error) = node.bind(start.as_ptr(), len)
        {
            WARNING.call_once(
                || tracing::warn!(%error, "cannot bind memory to NUMA node {}; scans may cross nodes", node.id),
            );
        }
        Ok((mapping, start))
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: this mapping was made by `new` and nothing borrows it any more. Unmapping owned memory does not fail.
        unsafe { libc::munmap(self.base.as_ptr().cast(), self.len) };
        SEGMENT_BYTES.fetch_sub((self.len - HUGE) as u64, Ordering::Relaxed);
    }
}

/// A huge page whose parts are blocks. A scan that streams needs new ones all the time, and the kernel takes longer to make and to
/// clear memory than a fast disk to fill it.
struct Shared {
    memory: Mapping,
    /// Where the huge page begins.
    start: usize,
    /// A bit for each unit.
    used: u128,
}

/// The shared huge pages of one placement. A large buffer pool has tens of thousands, too many to search for each read.
#[derive(Default)]
struct Arena {
    /// By address.
    pages: BTreeMap<usize, Shared>,
    /// The longest run of free units in each page, and its address.
    by_room: BTreeSet<(u32, usize)>,
}

/// A lock for each NUMA node.
static SHARED: [Mutex<BTreeMap<Placement, Arena>>; 16] = [const { Mutex::new(BTreeMap::new()) }; 16];

impl Arena {
    fn update<T>(&mut self, address: usize, change: impl FnOnce(&mut Shared) -> T) -> Option<T> {
        let page = self.pages.get_mut(&address)?;
        self.by_room.remove(&(page.room(), address));
        let outcome = change(page);
        self.by_room.insert((page.room(), address));
        Some(outcome)
    }

    fn spare_bytes(&self) -> usize {
        self.by_room.range((u128::BITS, 0)..).count() * HUGE
    }
}

/// The first of so many free units side by side.
fn find(used: u128, units: u32) -> Option<u32> {
    // In the end a bit is set where a run of free units begins that is long enough.
    let (mut free, mut have) = (!used, 1);
    while have < units {
        let more = have.min(units - have);
        free &= free >> more;
        have += more;
    }
    (free != 0).then(|| free.trailing_zeros())
}

/// The bits of `units` units from `first` on.
fn bits(first: u32, units: u32) -> u128 {
    u128::MAX >> (u128::BITS - units) << first
}

impl Shared {
    fn lock(placement: Placement) -> MutexGuard<'static, BTreeMap<Placement, Arena>> {
        // Nothing panics between two steps of a change.
        SHARED[placement.node.map_or(0, |node| node.id as usize) % SHARED.len()].lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&mut self, units: u32, placement: Placement) -> Option<Part> {
        let first = find(self.used, units)?;
        self.used |= bits(first, units);
        // SAFETY: all units lie inside the huge page, which the mapping holds as a whole.
        let at = unsafe { self.memory.base.add(self.start + first as usize * UNIT) };
        Some(Part { at, units, placement })
    }

    /// The longest run of free units.
    fn room(&self) -> u32 {
        std::iter::successors(Some(!self.used), |free| Some(free & (free >> 1))).take_while(|free| *free != 0).count()
            as u32
    }
}

/// A part of a huge page; nobody else has it until it is given back.
#[derive(Debug)]
struct Part {
    at: NonNull<u8>,
    units: u32,
    placement: Placement,
}

impl Part {
    fn new(len: usize, placement: Placement) -> io::Result<Part> {
        let units = (mapped_len(len) / UNIT) as u32;
        let mut shared = Shared::lock(placement);
        let arena = shared.entry(placement).or_default();
        let address = match arena.by_room.range((units, 0)..).next() {
            Some((_, address)) => *address,
            None => {
                let (memory, at) = Mapping::aligned(HUGE, placement)?;
                let address = at.addr().get();
                arena.pages.insert(address, Shared { start: address - memory.base.addr().get(), memory, used: 0 });
                address
            }
        };
        let part = arena.update(address, |page| page.take(units, placement)).flatten();
        part.ok_or_else(|| io::Error::other(format!("{len} bytes of a huge page")))
    }

    fn give_back(&self) {
        let mut shared = Shared::lock(self.placement);
        let Some(arena) = shared.get_mut(&self.placement) else { return };
        let (address, first) = (self.at.addr().get() / HUGE * HUGE, self.at.addr().get() % HUGE / UNIT);
        arena.update(address, |page| page.used &= !bits(first as u32, self.units));
        let free = arena.spare_bytes() > SPARE_BYTES && arena.by_room.remove(&(u128::BITS, address));
        let gone = free.then(|| arena.pages.remove(&address));
        // It is unmapped after the lock is let go.
        drop(shared);
        drop(gone);
    }
}

/// Memory that a block of `len` bytes takes.
pub(crate) fn mapped_len(len: usize) -> usize {
    len.max(1).next_multiple_of(UNIT)
}

/// Owned bytes from `mmap`, aligned to 4 KiB (2 MiB from 2 MiB on). Written once, then shared read-only.
///
/// Not from the process's allocator on purpose: pages belong to a pool or a segment with a limit of its own, not to the
/// query that happened to need them first (E-17).
#[derive(Debug)]
pub struct Block {
    memory: Memory,
    at: NonNull<u8>,
    len: usize,
}

#[derive(Debug)]
enum Memory {
    Own { _mapping: Mapping },
    Shared(Part),
}

// SAFETY: the memory is owned by this value alone, and shared access only reads.
unsafe impl Send for Block {}
// SAFETY: as above; `&Block` gives only `&[u8]`.
unsafe impl Sync for Block {}

impl Block {
    /// `len` zero bytes.
    pub fn zeroed(len: usize) -> io::Result<Block> {
        let mut block = Block::to_fill(len)?;
        if let Memory::Shared(_) = block.memory {
            block.as_mut_sectors().fill(0);
        }
        Ok(block)
    }

    /// `len` bytes that are to be overwritten: what they are until then is of no use.
    pub fn to_fill(len: usize) -> io::Result<Block> {
        Block::placed(len, Placement::default())
    }

    pub(crate) fn placed(len: usize, placement: Placement) -> io::Result<Block> {
        if len > HUGE {
            let (mapping, at) = Mapping::aligned(len.next_multiple_of(4096), placement)?;
            return Ok(Block { memory: Memory::Own { _mapping: mapping }, at, len });
        }
        let part = Part::new(len, placement)?;
        Ok(Block { at: part.at, memory: Memory::Shared(part), len })
    }

    /// For the kernel to fill the block while no slice of it exists.
    pub(crate) fn as_ptr(&self) -> *mut u8 {
        self.at.as_ptr()
    }

    pub fn copy_of(bytes: &[u8]) -> io::Result<Block> {
        let mut block = Block::to_fill(bytes.len())?;
        block.as_mut_slice().copy_from_slice(bytes);
        Ok(block)
    }

    pub fn as_slice(&self) -> &[u8] {
        // SAFETY: `len` bytes from `at` on belong to this block as long as it lives, and are initialised (the kernel's zeros).
        unsafe { std::slice::from_raw_parts(self.at.as_ptr(), self.len) }
    }

    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        // SAFETY: as `as_slice`; `&mut self` makes the access exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.at.as_ptr(), self.len) }
    }

    /// All bytes up to the end of the last 4 KiB, for direct reads that must be whole sectors.
    pub(crate) fn as_mut_sectors(&mut self) -> &mut [u8] {
        let len = self.len.max(1).next_multiple_of(4096);
        // SAFETY: the block was made for the length rounded up to 4 KiB.
        unsafe { std::slice::from_raw_parts_mut(self.at.as_ptr(), len) }
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        if let Memory::Shared(part) = &self.memory {
            part.give_back();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_aligned_and_writable() {
        for len in [0, 1, 4096, 70_000, HUGE, HUGE + 1, 3 * HUGE + 17] {
            let mut block = Block::zeroed(len).unwrap();
            assert_eq!(block.as_slice().len(), len);
            assert!(block.as_slice().iter().all(|b| *b == 0));
            assert_eq!(block.as_slice().as_ptr().addr() % if len >= HUGE { HUGE } else { 4096 }, 0);
            block.as_mut_sectors().fill(7);
            assert!(block.as_slice().iter().all(|b| *b == 7));
        }
    }

    #[test]
    fn free_units_are_found() {
        for units in [1, 2, 3, 5, 64, 100, 128] {
            for used in [0, 1, 0b1011_0000, u128::MAX >> 3, 1 << 127, 0x5555 << 40, u128::MAX] {
                let is_free = |first: u32| first + units <= 128 && used & bits(first, units) == 0;
                assert_eq!(find(used, units), (0..128).find(|first| is_free(*first)), "{units} in {used:x}");
            }
        }
    }

    #[test]
    fn blocks_share_huge_pages_and_nothing_else() {
        let mut blocks: Vec<(u8, Block)> = Vec::new();
        for round in 0..400usize {
            // Some go, so that later ones fit between others.
            if round % 3 == 2 {
                blocks.swap_remove(round * 7919 % blocks.len());
            }
            let mut block = Block::to_fill(round * 104_729 % (HUGE - 1)).unwrap();
            block.as_mut_sectors().fill(round as u8);
            blocks.push((round as u8, block));
            assert!(blocks.iter().all(|(byte, block)| {
                let bytes = block.as_slice();
                [bytes.first(), bytes.last()].into_iter().flatten().all(|b| b == byte)
            }));
        }
        drop(blocks);
        let free = || Shared::lock(Placement::default())[&Placement::default()].pages.values().filter(|page| page.used == 0).count();
        assert!(free() * HUGE <= SPARE_BYTES, "{} huge pages are kept", free());
    }
}
