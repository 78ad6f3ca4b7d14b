//! Streamed pages: a bounded pool, from which those of the query that began longest ago leave first.
//!
//! Of one query's pages the last ones leave first. A scan that is larger than the pool then leaves its beginning there for the next
//! one like it (Chou and DeWitt, 1985), and goes on in a few blocks of memory that the caches still hold: reads into others were seen
//! to be half as fast.
//!
//! Pages that follow each other in a file are read together where they are asked for together: such an *extent* is one read, one
//! block of memory and one place in the pool, which it leaves as a whole. Its room is taken when it is asked for.
//!
//! A page that is being read is waited for by everyone who needs it; one that failed is forgotten after its waiters were
//! told, so that the next query tries again. Pages in use stay alive through their `Arc` after they leave the pool.

use crate::error::Error;
use crate::io::direct::{DataFile, SECTOR};
use crate::io::memory::{Block, mapped_len};
use crate::io::room::{Room, RoomTaken};
use crate::io::{PageBytes, ReadLimits, ReadRequest};
use crate::rt::task::{Slice, Waker};
use segfmt::checksum::verify_crc;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// Longer pages are verified by a helper thread: a shard would take too long for one step.
const VERIFIED_AT_ONCE: usize = 512 << 10;
/// The most that a shard verifies when a read completes.
const VERIFIED_ON_SHARD: usize = 64 << 10;

/// The pages in an aligned range of this size belong to one partition. Reads are split at its ends.
const PARTITION_RANGE_BYTES: u64 = 4 << 20;
/// A partition evicts on its own, so it must be far larger than any page.
const PARTITION_BYTES_MIN: u64 = 1 << 30;

/// Each page that a scan takes needs its partition's lock, so a large machine has one for every two shards.
pub(crate) fn partition_count(shards: usize, pool_bytes: u64) -> usize {
    (shards / 2).min((pool_bytes / PARTITION_BYTES_MIN) as usize).max(1)
}

/// What a page is of its column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Block(u32),
    Region(&'static str),
    DictionaryPage(u32),
}

/// What is wanted from a file, and how errors name it.
#[derive(Debug, Clone)]
pub struct PageRequest {
    pub file: Arc<DataFile>,
    /// The file's name in errors.
    pub name: Arc<str>,
    pub column: Arc<str>,
    pub part: Part,
    pub offset: u64,
    pub len: usize,
    /// `None`: whoever asks verifies it.
    pub crc: Option<u32>,
}

impl fmt::Display for PageRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "column {}, ", self.column)?;
        match self.part {
            Part::Block(block) => write!(f, "block {block}"),
            Part::Region(name) => f.write_str(name),
            Part::DictionaryPage(page) => write!(f, "page {page} of its dictionary"),
        }
    }
}

impl PageRequest {
    fn key(&self) -> Key {
        (self.file.id(), self.offset, self.len)
    }

    fn is_verified_on_arrival(&self) -> bool {
        // Binding takes several regions in one step.
        self.len > VERIFIED_AT_ONCE || matches!(self.part, Part::Region(_))
    }

    fn verify(&self, page: &PageBytes) -> Result<(), Error> {
        let outcome = self.crc.map_or(Ok(()), |crc| verify_crc(page, crc));
        outcome.map_err(|e| self.failed(std::io::Error::new(std::io::ErrorKind::InvalidData, e.to_string())))
    }

    fn failed(&self, source: std::io::Error) -> Error {
        let what = self.to_string().into();
        Error::Io { file: self.name.clone(), what, offset: self.offset, source: Arc::new(source) }
    }
}

/// File, offset and length: the head of a dictionary begins where the dictionary does.
type Key = (u64, u64, usize);

enum Slot {
    Ready {
        page: PageBytes,
        /// Its checksum was found right.
        verified: bool,
    },
    Loading(Vec<Waker>),
    /// Told to whoever asks next, then forgotten.
    Failed(Error),
}

struct Extent {
    keys: Vec<Key>,
    bytes: u64,
    /// The least leaves first; `None` while it is being read.
    stamp: Option<u64>,
    /// Pages that were asked for ahead and have not been taken since.
    awaited: u32,
    /// When the query began that asked for them, by the pool's clock.
    since: u64,
}

#[derive(Default)]
struct State {
    /// With the number of their extent.
    slots: HashMap<Key, (u64, Slot)>,
    extents: HashMap<u64, Extent>,
    /// Extents that may leave, by their stamp; of the same stamp the newest first.
    by_age: BTreeSet<(u64, Reverse<u64>)>,
    bytes: u64,
    /// Of these, what is still being read.
    loading: u64,
    next_extent: u64,
}

/// What is known of a page.
enum Found {
    Verified(PageBytes),
    /// Whoever finds it compares its checksum.
    Read(PageBytes),
    Later,
    Failed(Error),
}

impl State {
    /// The page if it is known; a use of its extent.
    fn find(&mut self, key: Key, now: u64, slice: &Slice<'_>) -> Option<Found> {
        let (extent, slot) = self.slots.get_mut(&key)?;
        Some(match slot {
            Slot::Ready { page, verified } => {
                let found = if *verified { Found::Verified(page.clone()) } else { Found::Read(page.clone()) };
                let extent = *extent;
                self.used(extent, now);
                found
            }
            Slot::Loading(waiting) => {
                waiting.push(slice.waker());
                Found::Later
            }
            Slot::Failed(error) => {
                let error = error.clone();
                self.slots.remove(&key);
                Found::Failed(error)
            }
        })
    }

    /// A page of an extent is taken. While others are awaited the extent keeps its stamp.
    fn used(&mut self, id: u64, now: u64) {
        let Some(extent) = self.extents.get_mut(&id) else { return };
        let stamp = if extent.awaited > 0 { extent.since } else { now };
        extent.awaited = extent.awaited.saturating_sub(1);
        if extent.awaited == 0 {
            self.stamp(id, stamp);
        }
    }

    /// One more query, which began at `since`, will take a page. True when the page is known.
    fn await_again(&mut self, key: &Key, since: u64, stamp: u64) -> bool {
        let Some((id, _)) = self.slots.get(key) else { return false };
        let id = *id;
        if let Some(extent) = self.extents.get_mut(&id) {
            extent.awaited += 1;
            extent.since = since;
            // What is being read gets a stamp when it arrives.
            if extent.stamp.is_some() {
                self.stamp(id, stamp);
            }
        }
        true
    }

    fn stamp(&mut self, id: u64, stamp: u64) {
        if let Some(extent) = self.extents.get_mut(&id)
            && extent.stamp != Some(stamp)
        {
            if let Some(before) = extent.stamp.replace(stamp) {
                self.by_age.remove(&(before, Reverse(id)));
            }
            self.by_age.insert((stamp, Reverse(id)));
        }
    }

    /// Drops extents until the others fit. What is being read stays: somebody waits for it. So a pool that is too small for one extent
    /// holds one.
    fn shrink(&mut self, limit: u64) {
        while self.bytes > limit
            && let Some((_, Reverse(oldest))) = self.by_age.pop_first()
        {
            self.remove(oldest);
        }
    }

    /// Takes the room of an extent; its pages are on their way from here on. `awaited`: when the query began that asks ahead.
    fn begin(&mut self, run: Vec<PageRequest>, awaited: Option<u64>, limit: u64) -> Reading {
        let (id, range) = (self.next_extent, sectors(&run));
        self.next_extent += 1;
        let bytes = mapped_len((range.end - range.start) as usize) as u64;
        let keys: Vec<Key> = run.iter().map(PageRequest::key).collect();
        self.slots.extend(keys.iter().map(|key| (*key, (id, Slot::Loading(Vec::new())))));
        let pages = awaited.map_or(0, |_| keys.len() as u32);
        self.extents.insert(id, Extent { keys, bytes, stamp: None, awaited: pages, since: awaited.unwrap_or(0) });
        self.bytes += bytes;
        self.loading += bytes;
        self.shrink(limit);
        Reading { id, run, range }
    }

    /// Drops an extent that is not in `by_age` any more.
    fn remove(&mut self, id: u64) {
        let Some(extent) = self.extents.remove(&id) else { return };
        self.bytes -= extent.bytes;
        for key in extent.keys {
            // A page that failed may have been asked for again since.
            if self.slots.get(&key).is_some_and(|(of, _)| *of == id) {
                self.slots.remove(&key);
            }
        }
    }
}

/// An extent on its way.
struct Reading {
    id: u64,
    run: Vec<PageRequest>,
    range: Range<u64>,
}

/// Whole sectors around pages that follow each other, but never past the end of the file: the last sector may be a part.
fn sectors(run: &[PageRequest]) -> Range<u64> {
    let (Some(first), Some(last)) = (run.first(), run.last()) else { return 0..0 };
    let end = (last.offset + last.len as u64).next_multiple_of(SECTOR);
    first.offset / SECTOR * SECTOR..end.min(last.file.len())
}

/// Aligned, so that two locks never share a cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Partition(Mutex<State>);

/// The pool of one process.
#[derive(Debug)]
pub struct PagePool {
    partitions: Box<[Partition]>,
    room: Arc<Room>,
    pub(crate) reads: ReadLimits,
    /// Also the clock: the age of an extent is how much has come since it was last used.
    bytes_read: AtomicU64,
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} pages, {} bytes", self.slots.len(), self.bytes)
    }
}

/// Answer to a request for a page.
pub(crate) enum Arrival {
    Here(PageBytes),
    /// The asker is woken when it has arrived or failed.
    Later,
    Failed(Error),
}

impl PagePool {
    pub(crate) fn new(room: Arc<Room>, reads: ReadLimits, partitions: usize) -> Arc<PagePool> {
        let partitions = (0..partitions).map(|_| Partition::default()).collect();
        Arc::new(PagePool { partitions, room, reads, bytes_read: AtomicU64::new(0) })
    }

    fn partition_of(&self, page: &PageRequest) -> usize {
        let first = page.file.id().wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        ((first + page.offset / PARTITION_RANGE_BYTES) % self.partitions.len() as u64) as usize
    }

    fn lock(&self, page: &PageRequest) -> MutexGuard<'_, State> {
        // The state is changed in single steps that do not panic, so it is whole even after a panic elsewhere.
        crate::lock(&self.partitions[self.partition_of(page)].0)
    }

    fn lock_each(&self) -> impl Iterator<Item = MutexGuard<'_, State>> {
        self.partitions.iter().map(|partition| crate::lock(&partition.0))
    }

    fn partition_limit(&self) -> u64 {
        self.limit() / self.partitions.len() as u64
    }

    /// Bytes that it may hold now.
    pub fn limit(&self) -> u64 {
        self.room.for_pages()
    }

    /// Takes room for a segment that is held as a whole; see [`Room::take`].
    pub(crate) fn make_room(&self, bytes: u64, insists: bool) -> Option<RoomTaken> {
        let taken = self.room.take(bytes, insists)?;
        for mut state in self.lock_each() {
            state.shrink(self.partition_limit());
        }
        Some(taken)
    }

    /// Bytes of segments that are held as a whole.
    pub(crate) fn resident(&self) -> u64 {
        self.room.resident()
    }

    /// Bytes held.
    pub fn bytes(&self) -> u64 {
        self.lock_each().map(|state| state.bytes).sum()
    }

    /// Bytes read from disk since the start.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Ordering::Relaxed)
    }

    /// The page, or a promise to wake the running work.
    pub(crate) fn get(self: &Arc<Self>, request: &PageRequest, slice: &Slice<'_>) -> Arrival {
        let now = self.bytes_read();
        let mut state = self.lock(request);
        match state.find(request.key(), now, slice) {
            Some(Found::Verified(page)) => Arrival::Here(page),
            Some(Found::Read(page)) => {
                drop(state);
                self.verify(request, page)
            }
            Some(Found::Later) => Arrival::Later,
            Some(Found::Failed(error)) => Arrival::Failed(error),
            None => {
                let reading = state.begin(vec![request.clone()], None, self.partition_limit());
                // Now it is on its way.
                let _later = state.find(request.key(), now, slice);
                drop(state);
                self.read(reading, slice);
                Arrival::Later
            }
        }
    }

    /// Compares the checksum of a page for whoever needs it, who then finds the bytes in the cache.
    fn verify(&self, request: &PageRequest, page: PageBytes) -> Arrival {
        let outcome = request.verify(&page);
        let mut state = self.lock(request);
        // The page may have left meanwhile, or come anew.
        let slot = state.slots.get_mut(&request.key()).map(|(_, slot)| slot);
        let verified = slot.and_then(|slot| match slot {
            Slot::Ready { page: held, verified } if std::ptr::eq(&**held, &*page) => Some(verified),
            _ => None,
        });
        match outcome {
            Ok(()) => {
                if let Some(verified) = verified {
                    *verified = true;
                }
                Arrival::Here(page)
            }
            Err(error) => {
                if verified.is_some() {
                    state.slots.remove(&request.key());
                }
                Arrival::Failed(error)
            }
        }
    }

    /// Reads those of some pages that are not here, as few extents as their places allow, before a query needs them that began at
    /// `since`, which is a value of [`PagePool::bytes_read`]. False when too much is on its way already.
    pub(crate) fn ahead(self: &Arc<Self>, pages: Vec<PageRequest>, since: u64, slice: &Slice<'_>) -> bool {
        let mut runs: Vec<Reading> = Vec::new();
        let limit = self.partition_limit();
        let stamp = self.bytes_read() + self.limit() / 2;
        let mut groups = pages.chunk_by(|a, b| self.partition_of(a) == self.partition_of(b));
        if groups.any(|group| self.lock(&group[0]).loading > limit / 2) {
            return false;
        }
        let mut pages = pages.into_iter().peekable();
        while let Some(first) = pages.peek() {
            let partition = self.partition_of(first);
            let mut state = self.lock(first);
            let mut run: Vec<PageRequest> = Vec::new();
            while let Some(page) = pages.next_if(|page| self.partition_of(page) == partition) {
                let is_next = run.last().is_none_or(|last| follows(last, &page));
                let is_known = state.await_again(&page.key(), since, stamp);
                if !run.is_empty() && (is_known || !is_next) {
                    runs.push(state.begin(std::mem::take(&mut run), Some(since), limit));
                }
                if !is_known {
                    run.push(page);
                }
            }
            if !run.is_empty() {
                runs.push(state.begin(run, Some(since), limit));
            }
        }
        runs.into_iter().for_each(|reading| self.read(reading, slice));
        true
    }

    fn read(self: &Arc<Self>, reading: Reading, slice: &Slice<'_>) {
        let Some(first) = reading.run.first() else { return };
        let Range { start, end } = reading.range;
        let request = ReadRequest { file: first.file.clone(), offset: start, len: (end - start) as usize };
        let pool = self.clone();
        let verified: usize =
            reading.run.iter().filter(|page| page.is_verified_on_arrival()).map(|page| page.len).sum();
        let done = Box::new(move |outcome| pool.arrived(&reading, outcome));
        if verified > VERIFIED_ON_SHARD {
            slice.reads().read_with_slow_callback(request, done);
        } else {
            slice.reads().read(request, done);
        }
    }

    fn arrived(&self, reading: &Reading, outcome: std::io::Result<Block>) {
        let Reading { id, run, range } = reading;
        let pages: Vec<Result<Slot, Error>> = match outcome {
            // An error is told once for each page, and cannot be copied.
            Err(e) => run.iter().map(|page| Err(page.failed(std::io::Error::new(e.kind(), e.to_string())))).collect(),
            Ok(block) => {
                self.bytes_read.fetch_add(block.as_slice().len() as u64, Ordering::Relaxed);
                let block = Arc::new(block);
                run.iter().map(|page| arrived(&block, range.start, page)).collect()
            }
        };
        let all_failed = pages.iter().all(Result::is_err);
        let mut waiting = Vec::new();
        let mut state = self.lock(&run[0]);
        for (request, page) in run.iter().zip(pages) {
            // Nobody drops a page that is on its way.
            let Some((_, slot)) = state.slots.get_mut(&request.key()) else { continue };
            let now = page.unwrap_or_else(Slot::Failed);
            if let Slot::Loading(wakers) = std::mem::replace(slot, now) {
                waiting.extend(wakers);
            }
        }
        let State { extents, loading, bytes, .. } = &mut *state;
        if let Some(extent) = extents.get_mut(id) {
            *loading -= extent.bytes;
            if all_failed {
                *bytes -= std::mem::take(&mut extent.bytes);
            }
        }
        // What nobody has used yet outlives what was used at the same time.
        let stamp = self.bytes_read() + self.limit() / 2;
        state.stamp(*id, stamp);
        drop(state);
        waiting.iter().for_each(Waker::wake);
    }

    /// Drops the pages of a file that is no longer served.
    pub(crate) fn forget(&self, file: u64) {
        let of_file = |(id, extent): (&u64, &Extent)| {
            let stamp = extent.stamp.filter(|_| extent.keys.iter().all(|key| key.0 == file))?;
            Some((stamp, *id))
        };
        for mut state in self.lock_each() {
            let gone: Vec<(u64, u64)> = state.extents.iter().filter_map(of_file).collect();
            for entry in gone {
                state.by_age.remove(&(entry.0, Reverse(entry.1)));
                state.remove(entry.1);
            }
        }
    }
}

/// Whether a page begins in the sector in which the one before it ends, or in the next.
fn follows(before: &PageRequest, page: &PageRequest) -> bool {
    let end = before.offset + before.len as u64;
    before.file.id() == page.file.id() && end <= page.offset && page.offset <= end.next_multiple_of(SECTOR)
}

/// A page of a block that begins at `start` of the file.
fn arrived(block: &Arc<Block>, start: u64, request: &PageRequest) -> Result<Slot, Error> {
    let from = (request.offset - start) as usize;
    if from + request.len > block.as_slice().len() {
        let end = std::io::Error::new(std::io::ErrorKind::UnexpectedEof, "the file ends inside the page");
        return Err(request.failed(end));
    }
    let page = PageBytes::in_block(block, from..from + request.len);
    let verified = request.is_verified_on_arrival();
    if verified {
        request.verify(&page)?;
    }
    Ok(Slot::Ready { page, verified })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::reads::Blocking;
    use crate::io::{ReadDone, ReadQueue};
    use crate::rt::tests_support::inbox;
    use std::cell::RefCell;
    use std::time::Instant;

    const PAGE: usize = 16 << 10;

    /// Reads when it is told to.
    #[derive(Default)]
    struct Later(RefCell<Vec<(ReadRequest, ReadDone)>>);

    impl ReadQueue for Later {
        fn read(&self, request: ReadRequest, done: ReadDone) {
            self.0.borrow_mut().push((request, done));
        }

        fn run(&self, work: Blocking) {
            work();
        }
    }

    impl Later {
        /// Offsets and lengths of what was asked for.
        fn carry_out(&self) -> Vec<(u64, usize)> {
            let asked = std::mem::take(&mut *self.0.borrow_mut());
            let carry_out = |(request, done): (ReadRequest, ReadDone)| {
                done(request.file.read(request.offset, request.len));
                (request.offset, request.len)
            };
            asked.into_iter().map(carry_out).collect()
        }
    }

    fn with_pool(limit: usize, pages: usize, test: impl FnOnce(&Arc<PagePool>, &[PageRequest], &Later, &Slice<'_>)) {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let bytes: Vec<u8> = (0..pages * PAGE).map(|i| (i / PAGE) as u8).collect();
        std::io::Write::write_all(&mut file, &bytes).unwrap();
        let file = Arc::new(DataFile::open(file.path()).unwrap());
        let request = |n: usize| PageRequest {
            file: file.clone(),
            name: "file".into(),
            column: "c".into(),
            part: Part::Block(n as u32),
            offset: (n * PAGE) as u64,
            len: PAGE,
            crc: Some(segfmt::checksum::crc32c(&[n as u8; PAGE])),
        };
        let requests: Vec<PageRequest> = (0..pages).map(request).collect();
        let (inbox, _receiver) = inbox();
        let reads = Later::default();
        let slice = Slice { shard: 0, until: Instant::now(), task: 0, inbox: &inbox, reads: &reads };
        test(&PagePool::new(Room::new(None, limit as u64), ReadLimits::default(), 1), &requests, &reads, &slice);
    }

    fn is_here(pool: &Arc<PagePool>, page: &PageRequest, slice: &Slice<'_>) -> bool {
        match pool.get(page, slice) {
            Arrival::Here(bytes) => bytes.iter().all(|b| u64::from(*b) * PAGE as u64 == page.offset),
            _ => false,
        }
    }

    #[test]
    fn pages_that_follow_each_other_are_one_read_and_leave_together() {
        with_pool(8 * PAGE, 32, |pool, pages, reads, slice| {
            assert!(pool.ahead([&pages[0..4], &pages[6..8]].concat(), 0, slice));
            assert!(matches!(pool.get(&pages[2], slice), Arrival::Later), "on its way, and not asked for again");
            assert_eq!(reads.carry_out(), [(0, 4 * PAGE), (6 * PAGE as u64, 2 * PAGE)]);
            assert_eq!(pool.bytes(), 6 * PAGE as u64);
            assert!(pages[0..4].iter().chain(&pages[6..8]).all(|page| is_here(pool, page, slice)));
            // What is here is not read again.
            assert!(pool.ahead(pages[2..6].to_vec(), 0, slice));
            assert_eq!(reads.carry_out(), [(4 * PAGE as u64, 2 * PAGE)]);
            assert!(pool.ahead(pages[20..22].to_vec(), 0, slice));
            assert!(pool.bytes() <= 8 * PAGE as u64, "room is made before the bytes come");
            reads.carry_out();
            assert!(is_here(pool, &pages[0], slice));
            assert!(!is_here(pool, &pages[6], slice), "of what has been used the newest has gone");
        });
    }

    #[test]
    fn what_waits_to_be_used_outlives_what_was_used_before_it_came() {
        with_pool(8 * PAGE, 64, |pool, pages, reads, slice| {
            pool.ahead(pages[0..2].to_vec(), 0, slice);
            pool.ahead(pages[2..4].to_vec(), 0, slice);
            reads.carry_out();
            // A scan goes over others meanwhile.
            for page in &pages[10..15] {
                assert!(!is_here(pool, page, slice));
                reads.carry_out();
                assert!(is_here(pool, page, slice));
            }
            assert!(is_here(pool, &pages[0], slice) && is_here(pool, &pages[2], slice));
            // But nobody keeps them for ever.
            for page in &pages[20..40] {
                pool.get(page, slice);
                reads.carry_out();
            }
            assert!(!is_here(pool, &pages[1], slice) && !is_here(pool, &pages[3], slice));
        });
    }

    #[test]
    fn a_scan_of_more_than_the_pool_finds_its_beginning_again() {
        with_pool(16 * PAGE, 64, |pool, pages, reads, slice| {
            // A small query uses these all the time.
            let small = &pages[60..62];
            let mut use_small = || small.iter().filter(|page| !is_here(pool, page, slice)).count();
            let scan = |use_small: &mut dyn FnMut() -> usize| {
                let since = pool.bytes_read();
                let (mut read, mut missed) = (0, 0);
                for run in pages[..48].chunks(2) {
                    assert!(pool.ahead(run.to_vec(), since, slice));
                    read += reads.carry_out().iter().map(|(_, len)| len / PAGE).sum::<usize>();
                    assert!(run.iter().all(|page| is_here(pool, page, slice)));
                    missed += use_small();
                }
                (read, missed)
            };
            assert_eq!(use_small(), 2);
            reads.carry_out();
            assert_eq!(scan(&mut use_small), (48, 0));
            for _ in 0..4 {
                let (read, missed) = scan(&mut use_small);
                assert!(read <= 48 - 10 && missed == 0, "{read} of 48 pages were read, {missed} of others");
            }
        });
    }

    #[test]
    fn a_damaged_page_fails_alone_and_is_read_again() {
        with_pool(8 * PAGE, 8, |pool, pages, reads, slice| {
            let mut damaged = pages.to_vec();
            damaged[1].crc = Some(0);
            pool.ahead(damaged[0..3].to_vec(), 0, slice);
            reads.carry_out();
            assert!(is_here(pool, &pages[0], slice) && is_here(pool, &pages[2], slice));
            let Arrival::Failed(error) = pool.get(&damaged[1], slice) else { panic!("a wrong checksum was believed") };
            assert!(error.to_string().contains("column c, block 1"), "{error}");
            assert!(matches!(pool.get(&pages[1], slice), Arrival::Later));
            reads.carry_out();
            assert!(is_here(pool, &pages[1], slice));
        });
    }

    #[test]
    fn partitions_split_reads_and_share_the_limit() {
        const RANGE: usize = PARTITION_RANGE_BYTES as usize / PAGE;
        with_pool(0, 4 * RANGE, |_, pages, reads, slice| {
            let pool = PagePool::new(Room::new(None, 60 * PAGE as u64), ReadLimits::default(), 3);
            let mut count = 0;
            for run in pages.chunks(5) {
                assert!(pool.ahead(run.to_vec(), pool.bytes_read(), slice));
                count += reads.carry_out().len();
                // Each page's checksum is verified.
                assert!(run.iter().all(|page| matches!(pool.get(page, slice), Arrival::Here(_))));
                assert!(pool.bytes() <= pool.limit());
            }
            assert_eq!(count, pages.len().div_ceil(5) + 3);
            assert!(pool.lock_each().all(|state| state.bytes > 0 && state.loading == 0));
            pool.forget(pages[0].file.id());
            assert_eq!(pool.bytes(), 0);
        });
    }

    #[test]
    fn too_much_on_its_way_is_not_added_to() {
        with_pool(8 * PAGE, 32, |pool, pages, reads, slice| {
            assert!(pool.ahead(pages[0..5].to_vec(), 0, slice));
            assert!(!pool.ahead(pages[8..9].to_vec(), 0, slice));
            // Whoever needs a page now gets it all the same.
            assert!(matches!(pool.get(&pages[8], slice), Arrival::Later));
            reads.carry_out();
            assert!(is_here(pool, &pages[8], slice));
            pool.forget(pages[0].file.id());
            assert_eq!(pool.bytes(), 0);
        });
    }
}
