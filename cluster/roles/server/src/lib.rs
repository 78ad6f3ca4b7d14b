//! The server: which segments are open in the shards, and which of them a query sees.
//!
//! [`Server`] opens and deletes the local files, [`replica`] and [`realtime`] decide what is loaded, and [`leaf_service`]
//! scans it for brokers.

#![forbid(unsafe_code)]

mod copies;
pub mod leaf_service;
mod legacy;
pub mod realtime;
pub mod replica;
mod rewrite;
pub mod shard_metrics;
mod side_files;

use cluster_catalog::state::Subject;
use cluster_catalog::{State, Tombstone};
use cluster_deepstore::{DeepStore, Expected};
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation};
use shard::{Residency, SegmentHandle, SegmentKey, Shards};
use side_files::remove_segment;
use std::fs;
use std::io;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;
use std::thread;

pub use cluster_deepstore::PreparedSegment;

type Slot = (TableIncarnation, SegmentOrdinal, Generation);

/// The local segments. Any thread; opening blocks on the disk.
pub struct Server {
    shards: Shards,
    deep_store: DeepStore,
    segments: PathBuf,
    residency: Residency,
    legacy: legacy::OpenSegments,
}

impl Server {
    pub fn new(
        shards: Shards,
        deep_store: DeepStore,
        segments: PathBuf,
        residency: Residency,
        state: &Arc<State>,
    ) -> Server {
        Server { shards, deep_store, segments, residency, legacy: legacy::OpenSegments::new(state) }
    }

    pub fn shards(&self) -> &Shards {
        &self.shards
    }

    /// Opens segments on all cores: a node may start with thousands, and a push brings some. Answers are in the order of the segments.
    fn open_all<S: Copy + Sync, T: Send>(segments: &[S], open: impl Fn(S) -> T + Sync) -> Vec<T> {
        let next = AtomicUsize::new(0);
        let work = || {
            let mut opened = Vec::new();
            loop {
                let i = next.fetch_add(1, Ordering::Relaxed);
                let Some(segment) = segments.get(i) else { return opened };
                opened.push((i, open(*segment)));
            }
        };
        let helpers = thread::available_parallelism().map_or(1, NonZero::get).min(segments.len()).saturating_sub(1);
        let mut opened = thread::scope(|scope| {
            let helpers: Vec<_> = (0..helpers).map(|_| scope.spawn(work)).collect();
            let mut opened = work();
            for helper in helpers {
                opened.extend(helper.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
            }
            opened
        });
        opened.sort_unstable_by_key(|(i, _)| *i);
        opened.into_iter().map(|(_, handle)| handle).collect()
    }

    /// Opens a segment of the catalog, if a file matches its length and digest. One that has failed before is read in
    /// full, because opening a streamed segment checks only its footer.
    fn open_committed(
        &self,
        segment: PreparedSegment<'_>,
        expected: Expected<'_>,
        failed_before: bool,
    ) -> io::Result<Arc<SegmentHandle>> {
        let file = self.local_file(segment.table, segment.ordinal, segment.generation);
        let object = self.deep_store.path(segment.key).map_err(io::Error::other)?;
        let in_object = |error: io::Error| io::Error::other(format!("{}: {error}", object.display()));
        let path = copies::choose(&object, &file, expected).map_err(in_object)?;
        if failed_before {
            expected.verify(path).map_err(in_object)?;
        }
        let handle = self.open(segment, path).map_err(io::Error::other)?;
        expected.matches(handle.segment().expect("a segment file has a footer")).map_err(in_object)?;
        Ok(handle)
    }

    fn open(&self, segment: PreparedSegment<'_>, path: &Path) -> Result<Arc<SegmentHandle>, shard::Error> {
        let key = SegmentKey {
            table_incarnation: segment.table.0,
            ordinal: segment.ordinal.0,
            generation: segment.generation.0,
        };
        SegmentHandle::open(path, key, self.residency, &self.shards)
    }

    fn local_file(&self, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation) -> PathBuf {
        self.segments.join(table.0.to_string()).join(format!("{}-{}.seg", ordinal.0, generation.0))
    }

    /// Removes the file of a segment whose push failed.
    fn remove_local_file(&self, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation) {
        let file = self.local_file(table, ordinal, generation);
        if let Err(error) = remove_segment(&file) {
            tracing::warn!(%error, file = %file.display(), "remove the local file of a failed push");
        }
    }

    /// Deletes the local files that a tombstone allows to delete.
    pub fn drop_files(&self, tombstone: &Tombstone) -> io::Result<()> {
        match &tombstone.subject {
            Subject::Segment { slot: Some((ordinal, generation)), .. } => {
                remove_segment(&self.local_file(tombstone.table, *ordinal, *generation))
            }
            Subject::Segment { slot: None, .. } => Ok(()),
            Subject::Table(table) => {
                for segment in table.segments() {
                    remove_segment(&self.local_file(table.incarnation, segment.ordinal, segment.generation))?;
                }
                let partitions = realtime::table_dir(&self.segments, table.incarnation);
                if partitions.exists() {
                    fs::remove_dir_all(partitions)?;
                }
                match fs::remove_dir(self.segments.join(table.incarnation.0.to_string())) {
                    Err(error)
                        if error.kind() != io::ErrorKind::NotFound
                            && error.kind() != io::ErrorKind::DirectoryNotEmpty =>
                    {
                        Err(error)
                    }
                    _ => Ok(()),
                }
            }
        }
    }
}

fn remove_if_there(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
