//! A column of a segment: its pages, dictionary and null bitmap, loaded when a scan needs them.

use super::block::PageCell;
use crate::error::{Error, Result};
use crate::io::PageBytes;
use crate::io::direct::DataFile;
use crate::io::map::FileMap;
use crate::io::memory::Block;
use crate::io::pool::{Arrival, PagePool, PageRequest, Part};
use crate::kernels::arithmetic::Straight;
use crate::memory;
use crate::rt::task::Slice;
use arrow_array::ArrayRef;
use segfmt::decimal::ScaledInts;
use segfmt::dictionary::{self, PageIndex};
use segfmt::index::{NullBitmap, SortedIndex};
use segfmt::{Column, Dictionary, Page, Physical, Region, RegionKind};
use self_cell::self_cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// The entries of a decimal dictionary as integers with one scale.
#[derive(Debug)]
pub(crate) enum ScaledEntries {
    Narrow(ScaledInts),
    Wide { values: Vec<i128>, scale: i32 },
}

/// A larger dictionary is read page by page where few of its values are needed: a disk gives a smaller one in the time that it
/// takes to look for the page. So is one that takes more than a part of the pool.
const WHOLE_BYTES: u64 = 256 << 10;
const WHOLE_PART: u64 = 64;
/// Bytes that are read of such a dictionary at first: the head of most.
const HEAD_READ: u64 = 32 << 10;

/// Where the bytes of a segment are.
#[derive(Debug, Clone)]
pub(crate) enum Store {
    Memory(Arc<Block>),
    Map(Arc<FileMap>),
    Disk(Arc<DataFile>, Arc<PagePool>),
}

self_cell!(
    /// An open dictionary with its bytes.
    pub struct DictionaryCell {
        owner: PageBytes,
        #[covariant]
        dependent: Dictionary,
    }
    impl {Debug}
);

enum Place<'a> {
    Memory(PageBytes),
    Disk(&'a Arc<DataFile>, &'a Arc<PagePool>),
}

self_cell!(
    /// An open sorted index with its bytes.
    pub struct SortedCell {
        owner: PageBytes,
        #[covariant]
        dependent: SortedIndex,
    }
    impl {Debug}
);

/// Something that may still be on its way from the disk.
pub(crate) enum Fetched<T> {
    Here(T),
    /// The running work is woken when it is there.
    Later,
}

/// A column of an open segment.
#[derive(Debug)]
pub struct StoredColumn {
    /// No other column of this process has it, not even one that is opened later.
    id: u64,
    column: Column,
    store: Store,
    file: Arc<str>,
    /// Where the column's segment starts in the file: not at 0 for the records of a star-tree.
    origin: u64,
    /// The column's name, for read errors.
    name: Arc<str>,
    dictionary: OnceLock<Arc<DictionaryCell>>,
    sorted: OnceLock<Arc<SortedCell>>,
    nulls: OnceLock<Arc<[u64]>>,
    /// Of all rows, and of those that are not null.
    straight: [OnceLock<Option<Straight>>; 2],
    /// All entries as one array, for dictionaries small enough to keep.
    entries: OnceLock<ArrayRef>,
    scaled_entries: OnceLock<Option<ScaledEntries>>,
    /// Pages whose values were checked against their type and dictionary, one bit a block.
    checked: Box<[AtomicU64]>,
    /// Parsed pages of a segment in memory, made when a scan first reads the column.
    pages: OnceLock<Box<[OnceLock<Arc<PageCell>>]>>,
    /// Owned by the global dictionary that made it.
    dictionary_copy: Mutex<Weak<StoredColumn>>,
}

impl StoredColumn {
    /// `checked`: every page has been checked already, when the file was opened.
    pub(crate) fn new(column: Column, store: Store, file: Arc<str>, origin: u64, checked: bool) -> StoredColumn {
        let name = column.name().into();
        let checked =
            (0..column.blocks().div_ceil(64)).map(|_| AtomicU64::new(if checked { u64::MAX } else { 0 })).collect();
        static OPENED: AtomicU64 = AtomicU64::new(0);
        StoredColumn {
            id: OPENED.fetch_add(1, Ordering::Relaxed),
            column,
            store,
            file,
            origin,
            name,
            dictionary: OnceLock::new(),
            sorted: OnceLock::new(),
            nulls: OnceLock::new(),
            straight: Default::default(),
            entries: OnceLock::new(),
            scaled_entries: OnceLock::new(),
            checked,
            pages: OnceLock::new(),
            dictionary_copy: Mutex::default(),
        }
    }

    /// Offers all queries a dictionary-encoded copy of this raw column, unless they would lose an index by it.
    pub(crate) fn set_dictionary_copy(&self, copy: &Arc<StoredColumn>) {
        if self.column.region(RegionKind::Range).is_none() {
            *crate::lock(&self.dictionary_copy) = Arc::downgrade(copy);
        }
    }

    pub(crate) fn dictionary_copy(&self) -> Option<Arc<StoredColumn>> {
        self.column.cardinality().is_none().then(|| crate::lock(&self.dictionary_copy).upgrade())?
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// The segment's description of the column.
    pub fn column(&self) -> &Column {
        &self.column
    }

    pub(crate) fn broken(&self, offset: u64, error: segfmt::Error) -> Error {
        Error::Segment { file: self.file.clone(), offset, source: Arc::new(error.in_column(self.column.name())) }
    }

    /// Where bytes are. Those in memory were verified when the segment was opened; ranges were checked against the file's
    /// length by segfmt.
    fn place(&self, offset: u64, len: usize) -> Place<'_> {
        let start = (self.origin + offset) as usize;
        let range = start..start + len;
        match &self.store {
            Store::Memory(block) => Place::Memory(PageBytes::in_block(block, range)),
            Store::Map(map) => Place::Memory(PageBytes::in_map(map, range)),
            Store::Disk(file, pool) => Place::Disk(file, pool),
        }
    }

    fn request(&self, file: &Arc<DataFile>, offset: u64, len: usize, crc: Option<u32>, part: Part) -> PageRequest {
        let (file, name, column) = (file.clone(), self.file.clone(), self.name.clone());
        PageRequest { file, name, column, part, offset: self.origin + offset, len, crc }
    }

    fn bytes(
        &self,
        offset: u64,
        len: usize,
        crc: Option<u32>,
        part: Part,
        slice: &Slice<'_>,
    ) -> Result<Fetched<PageBytes>> {
        match self.place(offset, len) {
            Place::Memory(bytes) => Ok(Fetched::Here(bytes)),
            Place::Disk(file, pool) => {
                let _uncharged = memory::charge(None);
                match pool.get(&self.request(file, offset, len, crc, part), slice) {
                    Arrival::Here(bytes) => Ok(Fetched::Here(bytes)),
                    Arrival::Later => Ok(Fetched::Later),
                    Arrival::Failed(e) => Err(e),
                }
            }
        }
    }

    fn region_bytes(&self, region: &Region, slice: &Slice<'_>) -> Result<Fetched<PageBytes>> {
        self.bytes(region.offset, region.len as usize, Some(region.crc), Part::Region(region.kind.name()), slice)
    }

    /// The pool that its pages are read into; `None` when its bytes are in memory.
    pub(crate) fn pool(&self) -> Option<&Arc<PagePool>> {
        match &self.store {
            Store::Disk(_, pool) => Some(pool),
            _ => None,
        }
    }

    /// Has pages of a streamed column read that a scan will need; see [`PagePool::ahead`].
    pub(crate) fn read_ahead(&self, blocks: impl Iterator<Item = u32>, since: u64, slice: &Slice<'_>) -> bool {
        let Store::Disk(file, pool) = &self.store else { return true };
        let _uncharged = memory::charge(None);
        let page = |block| {
            let at = self.column.page(block);
            self.request(file, at.offset, at.len as usize, Some(at.crc), Part::Block(block))
        };
        pool.ahead(blocks.map(page).collect(), since, slice)
    }

    /// The page of a block.
    pub(crate) fn page(&self, block: u32, slice: &Slice<'_>) -> Result<Fetched<Arc<PageCell>>> {
        if let Some(page) = self.pages.get().and_then(|pages| pages[block as usize].get()) {
            return Ok(Fetched::Here(page.clone()));
        }
        let at = self.column.page(block);
        match self.bytes(at.offset, at.len as usize, Some(at.crc), Part::Block(block), slice)? {
            Fetched::Later => Ok(Fetched::Later),
            Fetched::Here(bytes) => {
                let cell = PageCell::try_new(bytes, |bytes| Page::parse(&self.column, block, bytes))
                    .map_err(|e| self.broken(at.offset, e))?;
                // A page with a right checksum may still come from a hostile writer: its ids index arrays below.
                let (word, bit) = (&self.checked[block as usize / 64], 1 << (block % 64));
                if word.load(Ordering::Relaxed) & bit == 0 {
                    cell.borrow_dependent()
                        .check(&self.column)
                        .map_err(|e| self.broken(at.offset, e.in_block(block)))?;
                    word.fetch_or(bit, Ordering::Relaxed);
                }
                if matches!(self.store, Store::Disk(..)) {
                    return Ok(Fetched::Here(Arc::new(cell)));
                }
                let _uncharged = memory::charge(None);
                let pages = self.pages.get_or_init(|| (0..self.column.blocks()).map(|_| OnceLock::new()).collect());
                Ok(Fetched::Here(pages[block as usize].get_or_init(|| Arc::new(cell)).clone()))
            }
        }
    }

    /// Bytes of the page of a block.
    pub(crate) fn page_len(&self, block: u32) -> u64 {
        u64::from(self.column.page(block).len)
    }

    /// The dictionary, opened once.
    pub(crate) fn dictionary(&self, slice: &Slice<'_>) -> Result<Fetched<Option<Arc<DictionaryCell>>>> {
        if let Some(cell) = self.dictionary.get() {
            return Ok(Fetched::Here(Some(cell.clone())));
        }
        let Some(region) = self.column.region(RegionKind::Dictionary) else { return Ok(Fetched::Here(None)) };
        match self.region_bytes(&region, slice)? {
            Fetched::Later => Ok(Fetched::Later),
            Fetched::Here(bytes) => {
                let cell = DictionaryCell::try_new(bytes, |bytes| Dictionary::open(&self.column, bytes))
                    .map_err(|e| self.broken(region.offset, e))?;
                let cell = Arc::new(cell);
                // A streamed dictionary is not pinned by the column: the pool decides how long it stays.
                if !matches!(self.store, Store::Disk(..)) {
                    let _ = self.dictionary.set(cell.clone());
                }
                Ok(Fetched::Here(Some(cell)))
            }
        }
    }

    /// The head of a dictionary that is worth reading page by page; `None` when it is not, or is in memory.
    pub(crate) fn dictionary_head(&self, slice: &Slice<'_>) -> Result<Fetched<Option<Arc<DictionaryCell>>>> {
        let (Some(region), Some(pool)) = (self.column.region(RegionKind::Dictionary), self.pool()) else {
            return Ok(Fetched::Here(None));
        };
        if self.column.data_type().physical() != Physical::Var
            || region.len <= WHOLE_BYTES.min(pool.limit() / WHOLE_PART)
        {
            return Ok(Fetched::Here(None));
        }
        let mut len = region.len.min(HEAD_READ);
        loop {
            let part = Part::Region(region.kind.name());
            let Fetched::Here(bytes) = self.bytes(region.offset, len as usize, None, part, slice)? else {
                return Ok(Fetched::Later);
            };
            let broken = |e| self.broken(region.offset, e);
            match dictionary::head_len(&bytes).map_err(broken)? {
                None => return Ok(Fetched::Here(None)),
                Some(head) if head <= len => {
                    let cell = DictionaryCell::try_new(bytes, |bytes| Dictionary::open_head(&self.column, bytes));
                    return Ok(Fetched::Here(Some(Arc::new(cell.map_err(broken)?))));
                }
                Some(head) if head > region.len => {
                    let detail = format!("a dictionary's head of {head} bytes in a region of {}", region.len);
                    return Err(broken(segfmt::Error::NotASegment { detail }));
                }
                Some(head) => len = head,
            }
        }
    }

    /// Pages of the dictionary whose head this is, as many as `pages` gives, in order. Those that follow each other are read at once.
    pub(crate) fn dictionary_pages(
        &self,
        head: &PageIndex<'_>,
        pages: impl Iterator<Item = u32> + Clone,
        slice: &Slice<'_>,
    ) -> Result<Vec<Option<PageBytes>>> {
        let (Some(region), Store::Disk(file, pool)) = (self.column.region(RegionKind::Dictionary), &self.store) else {
            return Ok(Vec::new());
        };
        let _uncharged = memory::charge(None);
        let request = |page: u32| {
            let at = head.page(page as usize);
            let offset = region.offset + head.head_len() + at.offset;
            self.request(file, offset, at.len as usize, Some(at.crc), Part::DictionaryPage(page))
        };
        pool.ahead(pages.clone().map(request).collect(), pool.bytes_read(), slice);
        let page = |page| match pool.get(&request(page), slice) {
            Arrival::Here(bytes) => Ok(Some(bytes)),
            Arrival::Later => Ok(None),
            Arrival::Failed(e) => Err(e),
        };
        pages.map(page).collect()
    }

    /// The dictionary of a column whose bytes are in memory; `None` when it has none, or is read from a disk.
    pub(crate) fn dictionary_in_memory(&self) -> Result<Option<Arc<DictionaryCell>>> {
        if let Some(cell) = self.dictionary.get() {
            return Ok(Some(cell.clone()));
        }
        let Some(region) = self.column.region(RegionKind::Dictionary) else { return Ok(None) };
        let Place::Memory(bytes) = self.place(region.offset, region.len as usize) else { return Ok(None) };
        let cell = DictionaryCell::try_new(bytes, |bytes| Dictionary::open(&self.column, bytes))
            .map_err(|e| self.broken(region.offset, e))?;
        Ok(Some(self.dictionary.get_or_init(|| Arc::new(cell)).clone()))
    }

    /// The sorted index, opened once, as the dictionary.
    pub(crate) fn sorted(&self, slice: &Slice<'_>) -> Result<Fetched<Option<Arc<SortedCell>>>> {
        if let Some(cell) = self.sorted.get() {
            return Ok(Fetched::Here(Some(cell.clone())));
        }
        let Some(region) = self.column.region(RegionKind::Sorted) else { return Ok(Fetched::Here(None)) };
        match self.region_bytes(&region, slice)? {
            Fetched::Later => Ok(Fetched::Later),
            Fetched::Here(bytes) => {
                let cell = SortedCell::try_new(bytes, |bytes| SortedIndex::open(&self.column, bytes))
                    .map_err(|e| self.broken(region.offset, e))?;
                let cell = Arc::new(cell);
                if !matches!(self.store, Store::Disk(..)) {
                    let _ = self.sorted.set(cell.clone());
                }
                Ok(Fetched::Here(Some(cell)))
            }
        }
    }

    /// One bit a row, set for null rows; `None` when no row is null.
    pub(crate) fn nulls(&self, slice: &Slice<'_>) -> Result<Fetched<Option<Arc<[u64]>>>> {
        if let Some(words) = self.nulls.get() {
            return Ok(Fetched::Here(Some(words.clone())));
        }
        let Some(region) = self.column.region(RegionKind::NullBitmap) else { return Ok(Fetched::Here(None)) };
        match self.region_bytes(&region, slice)? {
            Fetched::Later => Ok(Fetched::Later),
            Fetched::Here(bytes) => {
                let words = null_words(&self.column, &bytes).map_err(|e| self.broken(region.offset, e))?;
                let _uncharged = memory::charge(None);
                let words: Arc<[u64]> = words.into();
                let _ = self.nulls.set(words.clone());
                Ok(Fetched::Here(Some(words)))
            }
        }
    }

    /// Another region of the column, verified.
    pub(crate) fn region(&self, kind: RegionKind, slice: &Slice<'_>) -> Result<Fetched<Option<PageBytes>>> {
        match self.column.region(kind) {
            None => Ok(Fetched::Here(None)),
            Some(region) => Ok(match self.region_bytes(&region, slice)? {
                Fetched::Later => Fetched::Later,
                Fetched::Here(bytes) => Fetched::Here(Some(bytes)),
            }),
        }
    }

    /// Where the entries of a dictionary of integers follow each other without a gap, looked for once. `valid`: the value of null
    /// rows does not matter, which often lies far from the others.
    pub(crate) fn straight(&self, dictionary: &Dictionary<'_>, valid: bool) -> Option<Straight> {
        *self.straight[usize::from(valid)].get_or_init(|| {
            let from = u32::from(valid && !self.column.held_by_non_null(0));
            match (dictionary.as_i32(), dictionary.as_i64()) {
                (Some(entries), _) => Straight::of(entries.iter().map(|entry| i64::from(*entry)), from),
                (_, Some(entries)) => Straight::of(entries.iter().copied(), from),
                _ => None,
            }
        })
    }

    /// The entries of a decimal dictionary as scaled integers, made once by `make`.
    pub(crate) fn scaled_entries(
        &self,
        make: impl FnOnce() -> Result<Option<ScaledEntries>>,
    ) -> Result<Option<&ScaledEntries>> {
        if let Some(entries) = self.scaled_entries.get() {
            return Ok(entries.as_ref());
        }
        let _uncharged = memory::charge(None);
        let entries = make()?;
        Ok(self.scaled_entries.get_or_init(|| entries).as_ref())
    }

    /// All entries of a small dictionary as one array, made once by `make`.
    pub(crate) fn entries(&self, make: impl FnOnce() -> Result<ArrayRef>) -> Result<ArrayRef> {
        if let Some(array) = self.entries.get() {
            return Ok(array.clone());
        }
        let _uncharged = memory::charge(None);
        let array = make()?;
        Ok(self.entries.get_or_init(|| array).clone())
    }
}

/// The null bitmap of all blocks as one bit vector. Blocks are whole words.
fn null_words(column: &Column, bytes: &[u8]) -> segfmt::Result<Vec<u64>> {
    let bitmap = NullBitmap::open(column, bytes)?;
    let mut words = Vec::new();
    for block in 0..column.blocks() {
        let rows = column.block_rows(block);
        words.extend_from_slice(bitmap.block(block)?.to_bitmap(rows).words());
    }
    Ok(words)
}
