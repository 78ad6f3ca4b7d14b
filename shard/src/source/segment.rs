//! An open segment file as a source of rows.

use super::stored::{Store, StoredColumn};
use super::{ColumnHandle, ColumnKind, HiddenColumns, RowSource, SideIndexes, StarTreeSource, Validity};
use crate::error::{Error, Result};
use crate::io::direct::DataFile;
use crate::io::map::{FileMap, MapAdvice};
use crate::io::memory::Placement;
use crate::io::numa::Assignment;
use crate::io::pool::PagePool;
use crate::io::ring::read_blocking;
use crate::io::room::RoomTaken;
use crate::io::{Advice, NumaNode, ReadRequest, Residency};
use crate::memory;
use crate::rt::{Executor, Shards};
use segfmt::checksum::verify_crc;
use segfmt::{Page, Segment};
use shard_plan::{Scalar, Type};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Which segment this is, in numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SegmentKey {
    pub table_incarnation: u64,
    pub ordinal: u32,
    pub generation: u32,
}

/// A segment that queries can scan. Shared by snapshots; the last one that lets go frees its bytes (E-8).
#[derive(Debug)]
pub struct SegmentHandle {
    key: SegmentKey,
    path: PathBuf,
    source: Arc<dyn RowSource>,
    held: Held,
    /// Where a chunk starts in its consuming segment.
    first_row: Option<u32>,
}

/// What is given back when the handle goes.
#[derive(Debug)]
enum Held {
    Nothing,
    Resident {
        _room: RoomTaken,
        numa: Option<Assignment>,
    },
    Streamed(Arc<DataFile>, Arc<PagePool>),
    /// The valid rows of another handle.
    View(Arc<SegmentHandle>, Validity),
    /// Another handle with more columns.
    Constants(Arc<SegmentHandle>, Box<[(&'static str, Scalar)]>),
}

impl SegmentHandle {
    /// Opens a segment file. Blocks: call it on a bulk thread.
    ///
    /// Resident and mapped segments have every checksum verified here, once; streamed ones when a page arrives (E-18).
    pub fn open(
        path: impl AsRef<Path>,
        key: SegmentKey,
        residency: Residency,
        shards: &Shards,
    ) -> Result<Arc<SegmentHandle>> {
        let path = path.as_ref();
        let _uncharged = memory::charge(None);
        let name: Arc<str> = path.display().to_string().into();
        let io = |what: &str, e: std::io::Error| Error::Io {
            file: name.clone(),
            what: what.into(),
            offset: 0,
            source: Arc::new(e),
        };
        let mut file = DataFile::open(path).map_err(|e| io("cannot open", e))?;
        let segment = open_tail(&file, &name)?;
        file.make_direct();
        let file = Arc::new(file);
        let inner = &shards.inner;
        let (store, held) = match residency {
            Residency::Streamed => stream(&file, &inner.pool),
            Residency::Mapped(advice) => (map(path, advice, inner.tuning.advice, &segment, &name)?, Held::Nothing),
            Residency::Resident | Residency::Auto => {
                match inner.pool.make_room(file.len(), matches!(residency, Residency::Resident)) {
                    Some(room) => load(&file, &segment, &name, room, shards)?,
                    None => stream(&file, &inner.pool),
                }
            }
        };
        let star_trees = StarTreeSource::open_all(&segment, &file, &store, &name)?;
        let source = Arc::new(SegmentSource { star_trees, ordinal: key.ordinal, ..SegmentSource::new(segment, store, name, 0) });
        let handle = Arc::new(SegmentHandle { key, path: path.to_owned(), source, held, first_row: None });
        shards.segment_opened(&handle);
        Ok(handle)
    }

    /// A handle over any source: tables in memory, consuming segments.
    pub fn over(source: Arc<dyn RowSource>, key: SegmentKey) -> Arc<SegmentHandle> {
        Arc::new(SegmentHandle { key, path: PathBuf::new(), source, held: Held::Nothing, first_row: None })
    }

    pub(crate) fn chunk(source: Arc<dyn RowSource>, key: SegmentKey, first_row: u32) -> Arc<SegmentHandle> {
        Arc::new(SegmentHandle { key, path: PathBuf::new(), source, held: Held::Nothing, first_row: Some(first_row) })
    }

    /// A view in which queries see only the rows that are valid now. It shares the segment's data and caches.
    pub fn with_validity(self: &Arc<Self>, validity: &Validity) -> Arc<SegmentHandle> {
        match &self.held {
            Held::View(whole, _) => whole.with_validity(validity),
            Held::Constants(inner, columns) => inner.with_validity(validity).with_constants(columns),
            _ if validity.invalid_count() == 0 => self.clone(),
            _ => {
                let held = Held::View(self.clone(), validity.clone());
                Arc::new(SegmentHandle { path: PathBuf::new(), source: self.source.clone(), held, ..**self })
            }
        }
    }

    /// Like [`SegmentHandle::with_validity`], but rows that are already hidden stay so.
    pub fn without_rows(self: &Arc<Self>, deleted: &Validity) -> Arc<SegmentHandle> {
        self.with_validity(&self.validity().map_or_else(|| deleted.clone(), |valid| valid.intersection(deleted)))
    }

    /// A view with more columns, each with one value that is not null. It shares the segment's data and caches.
    pub fn with_constants(self: &Arc<Self>, columns: &[(&'static str, Scalar)]) -> Arc<SegmentHandle> {
        let held = Held::Constants(self.clone(), columns.into());
        Arc::new(SegmentHandle { path: PathBuf::new(), source: self.source.clone(), held, ..**self })
    }

    /// A column that the handle knows and its source may not.
    pub(crate) fn constant(&self, name: &str) -> Option<ColumnHandle> {
        let value = match &self.held {
            Held::Constants(inner, columns) => match columns.iter().find(|column| column.0 == name) {
                Some((_, value)) => value.clone(),
                None => return inner.constant(name),
            },
            _ if name == super::SEGMENT_ORDINAL => Scalar::Long(self.key.ordinal.into()),
            _ => return None,
        };
        Some(ColumnHandle { ty: value.ty(), kind: ColumnKind::Constant(value), has_nulls: false })
    }

    /// `None` if all rows are valid.
    pub(crate) fn validity(&self) -> Option<&Validity> {
        match &self.held {
            Held::View(_, validity) => Some(validity),
            Held::Constants(inner, _) => inner.validity(),
            _ => None,
        }
    }

    pub(crate) fn first_row(&self) -> u32 {
        self.first_row.unwrap_or(0)
    }

    /// The node whose memory holds a resident segment.
    pub(crate) fn numa_node(&self) -> Option<NumaNode> {
        match &self.held {
            Held::View(whole, _) | Held::Constants(whole, _) => whole.numa_node(),
            Held::Resident { numa, .. } => numa.as_ref().map(|numa| numa.node),
            _ => None,
        }
    }

    pub(crate) fn is_consuming(&self) -> bool {
        self.first_row.is_some()
    }

    pub fn key(&self) -> SegmentKey {
        self.key
    }

    pub fn name(&self) -> &str {
        self.source.name()
    }

    /// Path of the file; empty for sources in memory.
    pub fn path(&self) -> &Path {
        match &self.held {
            Held::View(whole, _) | Held::Constants(whole, _) => whole.path(),
            _ => &self.path,
        }
    }

    pub fn source(&self) -> &Arc<dyn RowSource> {
        &self.source
    }

    pub fn rows(&self) -> u64 {
        self.source.rows()
    }

    /// What the file says of itself, for sources that are files.
    pub fn segment(&self) -> Option<&Segment> {
        self.source.host_segment()
    }

    /// `resident`, `streamed`, or `mapped` (also for sources in memory: nothing is held for them).
    pub fn residency(&self) -> &'static str {
        match &self.held {
            Held::View(whole, _) | Held::Constants(whole, _) => whole.residency(),
            Held::Nothing => "mapped",
            Held::Resident { .. } => "resident",
            Held::Streamed(..) => "streamed",
        }
    }
}

impl Drop for SegmentHandle {
    fn drop(&mut self) {
        if let Held::Streamed(file, pool) = &self.held {
            pool.forget(file.id());
        }
    }
}

/// Bytes at the end of a file that are read at once: the whole tail of most segments.
const END: usize = 16 << 10;

fn open_tail(file: &DataFile, name: &Arc<str>) -> Result<Segment> {
    let bad = |e: segfmt::Error| Error::Segment { file: name.clone(), offset: file.len(), source: Arc::new(e) };
    let read = |len: usize| {
        file.read_end(len).map_err(|e| Error::Io {
            file: name.clone(),
            what: "cannot read the footer".into(),
            offset: file.len().saturating_sub(len as u64),
            source: Arc::new(e),
        })
    };
    let end = read(END)?;
    let tail = Segment::tail_len(&end).map_err(bad)?;
    if tail > file.len() {
        return Err(bad(segfmt::Error::NotASegment {
            detail: format!("a footer of {tail} bytes in a file of {}", file.len()),
        }));
    }
    let end = if tail > END as u64 { read(tail as usize)? } else { end };
    Segment::open(&end, file.len()).map_err(bad)
}

fn stream(file: &Arc<DataFile>, pool: &Arc<PagePool>) -> (Store, Held) {
    (Store::Disk(file.clone(), pool.clone()), Held::Streamed(file.clone(), pool.clone()))
}

fn load(
    file: &Arc<DataFile>,
    segment: &Segment,
    name: &Arc<str>,
    room: RoomTaken,
    shards: &Shards,
) -> Result<(Store, Held)> {
    let (tuning, numa) = (&shards.inner.tuning, shards.inner.numa.assign(file.len()));
    let placement = Placement { node: numa.as_ref().map(|numa| numa.node), small_pages: tuning.small_pages };
    let request = ReadRequest { file: file.clone(), offset: 0, len: file.len() as usize };
    let ring = (shards.executor() == Executor::Glommio).then_some(tuning.reads);
    let block = read_blocking(request, placement, ring).map_err(|e| Error::Io {
        file: name.clone(),
        what: "cannot read".into(),
        offset: 0,
        source: Arc::new(e),
    })?;
    verify(block.as_slice(), segment, name)?;
    Ok((Store::Memory(Arc::new(block)), Held::Resident { _room: room, numa }))
}

fn map(path: &Path, advice: Advice, regions: MapAdvice, segment: &Segment, name: &Arc<str>) -> Result<Store> {
    let failed = |e| Error::Io { file: name.clone(), what: "cannot map".into(), offset: 0, source: Arc::new(e) };
    let mut map = FileMap::open_with(path, regions).map_err(failed)?;
    if (map.as_slice().len() as u64) < segment.file_len() {
        return Err(Error::Io {
            file: name.clone(),
            what: "cannot map".into(),
            offset: map.as_slice().len() as u64,
            source: Arc::new(std::io::Error::new(
                std::io::ErrorKind::UnexpectedEof,
                "the file was cut while it was opened",
            )),
        });
    }
    // Verifying touches every page, which is what populates the mapping: on this bulk thread, not on a shard.
    verify(map.as_slice(), segment, name)?;
    // Only now, because random advice would make the verification read page by page.
    map.advise_regions(segment, advice, regions).map_err(failed)?;
    Ok(Store::Map(Arc::new(map)))
}

/// Every region and page of a whole file in memory.
fn verify(bytes: &[u8], segment: &Segment, name: &Arc<str>) -> Result<()> {
    for region in segment.star_trees() {
        StarTreeSource::verify(bytes, region).map_err(|e| Error::Segment {
            file: name.clone(),
            offset: region.offset,
            source: Arc::new(e),
        })?;
    }
    for column in segment.columns() {
        let bad = |offset: u64, e: segfmt::Error| Error::Segment {
            file: name.clone(),
            offset,
            source: Arc::new(e.in_column(column.name())),
        };
        let part = |offset: u64, len: u64| {
            bytes.get(offset as usize..(offset + len) as usize).ok_or_else(|| {
                bad(offset, segfmt::Error::NotASegment { detail: format!("the file ends before {}", offset + len) })
            })
        };
        for region in column.regions().iter().filter(|r| r.kind != segfmt::RegionKind::Pages) {
            verify_crc(part(region.offset, region.len)?, region.crc)
                .map_err(|e| bad(region.offset, e.in_region(region.kind.name())))?;
        }
        for block in 0..segment.blocks() {
            let at = column.page(block);
            let page = part(at.offset, u64::from(at.len))?;
            verify_crc(page, at.crc)
                .and_then(|()| Page::parse(column, block, page)?.check(column))
                .map_err(|e| bad(at.offset, e.in_region("pages").in_block(block)))?;
        }
    }
    Ok(())
}

/// A segment file's columns.
#[derive(Debug)]
pub struct SegmentSource {
    segment: Segment,
    /// Made when a query first needs them: most segments of a large table are pruned from most queries.
    columns: OnceLock<Box<[OnceLock<Arc<StoredColumn>>]>>,
    store: Store,
    file: Arc<str>,
    /// Where the segment starts in the file.
    origin: u64,
    star_trees: Vec<Arc<StarTreeSource>>,
    side_indexes: SideIndexes,
    hidden: HiddenColumns,
    /// From the catalog: the file's own may be that of another table.
    ordinal: u32,
}

impl SegmentSource {
    /// A segment that starts at `origin` of the file.
    pub(super) fn new(segment: Segment, store: Store, file: Arc<str>, origin: u64) -> SegmentSource {
        let (columns, star_trees, side_indexes, hidden) = Default::default();
        SegmentSource { segment, columns, store, file, origin, star_trees, side_indexes, hidden, ordinal: 0 }
    }

    /// Column `index`, in the order of the file.
    pub(super) fn column_at(&self, index: usize) -> ColumnHandle {
        let none = || {
            let _uncharged = memory::charge(None);
            self.segment.columns().iter().map(|_| OnceLock::new()).collect()
        };
        let open = || {
            let _uncharged = memory::charge(None);
            let column = self.segment.columns()[index].clone();
            let checked = !matches!(self.store, Store::Disk(..));
            Arc::new(StoredColumn::new(column, self.store.clone(), self.file.clone(), self.origin, checked))
        };
        let stored = self.columns.get_or_init(none)[index].get_or_init(open).clone();
        let column = stored.column();
        let ty = Type { data: column.data_type(), multi: column.multi_value() };
        ColumnHandle { ty, has_nulls: column.has_nulls(), kind: ColumnKind::Stored(stored) }
    }
}

impl RowSource for SegmentSource {
    fn name(&self) -> &str {
        &self.segment.info().name
    }

    fn rows(&self) -> u64 {
        self.segment.rows()
    }

    fn rows_per_block(&self) -> u32 {
        self.segment.rows_per_block()
    }

    fn column(&self, name: &str) -> Option<ColumnHandle> {
        if name == super::SEGMENT_ORDINAL {
            let kind = ColumnKind::Constant(Scalar::Long(self.ordinal.into()));
            return Some(ColumnHandle { ty: Type::LONG, kind, has_nulls: false });
        }
        self.segment.column(name).map(|column| self.column_at(column.index() as usize)).or_else(|| self.hidden.column(name))
    }

    fn hidden_columns(&self) -> Option<&HiddenColumns> {
        Some(&self.hidden)
    }

    fn host_segment(&self) -> Option<&Segment> {
        Some(&self.segment)
    }

    fn star_trees(&self) -> &[Arc<StarTreeSource>] {
        &self.star_trees
    }

    fn side_indexes(&self) -> Option<&SideIndexes> {
        Some(&self.side_indexes)
    }

    fn in_memory(&self) -> bool {
        matches!(self.store, Store::Memory(_))
    }

    fn is_streamed(&self) -> bool {
        matches!(self.store, Store::Disk(..))
    }

    fn intact(&self) -> Result<()> {
        match &self.store {
            Store::Map(map) => map.intact().map_err(|e| Error::Io {
                file: self.file.clone(),
                what: "cannot be read".into(),
                offset: 0,
                source: Arc::new(e),
            }),
            _ => Ok(()),
        }
    }
}
