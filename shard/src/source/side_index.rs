//! Open side files, and the set of them that queries on a segment use.

use super::SegmentHandle;
use crate::io::Advice;
use crate::io::map::FileMap;
use crate::lock;
use bytes::Bytes;
use segfmt::DataType;
use segfmt::side_index::{IndexKind, SideIndexSpec};
use shard_index::IndexReader;
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::{fmt, fs, io};

/// A mapped and verified side file.
pub struct SideIndex {
    spec: SideIndexSpec,
    reader: IndexReader,
    map: Arc<FileMap>,
    path: PathBuf,
    version: FileVersion,
    damaged: AtomicBool,
}

/// Inode, length and modification time.
type FileVersion = (u64, u64, i64, i64);

fn file_version(path: &Path) -> io::Result<FileVersion> {
    fs::metadata(path).map(|file| (file.ino(), file.len(), file.mtime(), file.mtime_nsec()))
}

struct SharedMap(Arc<FileMap>);

impl AsRef<[u8]> for SharedMap {
    fn as_ref(&self) -> &[u8] {
        self.0.as_slice()
    }
}

impl SideIndex {
    /// Whether the segment stores the column in a type that the index takes. After a schema change it may not.
    pub fn applies_to(segment: &SegmentHandle, spec: &SideIndexSpec) -> bool {
        segment.segment().and_then(|footer| footer.column(&spec.column)).is_some_and(|column| {
            matches!(
                (&spec.kind, column.data_type(), column.multi_value()),
                (IndexKind::Json(_), DataType::String | DataType::Json, false)
                    | (IndexKind::Text(_), DataType::String | DataType::Json, _)
                    | (IndexKind::Timestamp { .. }, DataType::Timestamp | DataType::Long, false)
                    | (IndexKind::H3 { .. }, DataType::Bytes, false)
                    | (IndexKind::Vector(_), DataType::Float, true)
            )
        })
    }

    pub(crate) fn fingerprint(segment: &SegmentHandle, spec: &SideIndexSpec) -> u64 {
        shard_index::fingerprint(spec, segment.segment().map(segfmt::Segment::digest).unwrap_or_default())
    }

    /// Where the index is in the segment's folder of indexes.
    pub fn path(folder: &Path, segment: &SegmentHandle, spec: &SideIndexSpec) -> PathBuf {
        folder.join(format!("{}-{:016x}.idx", spec.kind.name(), SideIndex::fingerprint(segment, spec)))
    }

    /// Reads the whole file, which blocks.
    pub fn open(folder: &Path, segment: &SegmentHandle, spec: &SideIndexSpec) -> io::Result<Arc<SideIndex>> {
        let path = SideIndex::path(folder, segment, spec);
        let (version, map) = (file_version(&path)?, Arc::new(FileMap::open(&path, Advice::Normal)?));
        let bytes = Bytes::from_owner(SharedMap(map.clone()));
        let reader =
            IndexReader::open(&bytes, &spec.kind, SideIndex::fingerprint(segment, spec)).map_err(io::Error::other)?;
        Ok(Arc::new(SideIndex { spec: spec.clone(), reader, map, path, version, damaged: AtomicBool::new(false) }))
    }

    pub fn spec(&self) -> &SideIndexSpec {
        &self.spec
    }

    pub fn column(&self) -> &str {
        &self.spec.column
    }

    pub fn kind(&self) -> &'static str {
        self.spec.kind.name()
    }

    pub fn bytes(&self) -> u64 {
        self.map.as_slice().len() as u64
    }

    /// Whether the file is still the one that was verified, and no lookup in it has failed.
    pub fn is_intact(&self) -> bool {
        !self.damaged.load(Ordering::Relaxed) && file_version(&self.path).is_ok_and(|now| now == self.version)
    }

    /// `None` if the index is damaged. The caller then scans, and the server rebuilds the index.
    pub(crate) fn read<T>(
        &self,
        lookup: impl FnOnce(&IndexReader) -> shard_plan::Result<T>,
    ) -> shard_plan::Result<Option<T>> {
        if !self.is_intact() {
            return Ok(None);
        }
        let reason = match (catch_unwind(AssertUnwindSafe(|| lookup(&self.reader))), self.map.intact()) {
            (Ok(Ok(found)), Ok(())) => return Ok(Some(found)),
            (Ok(Err(error)), _) if error.is_limit() => return Err(error),
            (_, Err(error)) => error.to_string(),
            (Ok(Err(error)), _) => error.to_string(),
            (Err(_), _) => "the lookup panicked".to_owned(),
        };
        tracing::error!(file = %self.path.display(), %reason, "an index is damaged; queries scan until it is rebuilt");
        self.damaged.store(true, Ordering::Relaxed);
        Ok(None)
    }
}

impl fmt::Debug for SideIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SideIndex").field(&self.path).finish()
    }
}

/// The side indexes of one segment.
#[derive(Debug, Default)]
pub struct SideIndexes(Mutex<Vec<Arc<SideIndex>>>);

impl SideIndexes {
    pub(crate) fn find(&self, column: &str, fits: impl Fn(&IndexKind) -> bool) -> Option<Arc<SideIndex>> {
        lock(&self.0).iter().find(|index| index.column() == column && fits(&index.spec.kind)).cloned()
    }
}

impl SegmentHandle {
    pub fn side_indexes(&self) -> Vec<Arc<SideIndex>> {
        self.source().side_indexes().map(|indexes| lock(&indexes.0).clone()).unwrap_or_default()
    }

    /// Running lookups keep the indexes that they have. Only segment files can have side indexes.
    pub fn set_side_indexes(&self, indexes: Vec<Arc<SideIndex>>) {
        // Unmapping is slow, so the old ones are dropped after the lock.
        let _old = self.source().side_indexes().map(|current| std::mem::replace(&mut *lock(&current.0), indexes));
    }
}
