//! The server: which segments are open in the shards, and which of them a query sees.
//!
//! A query takes one [`ServedTables`] when it is bound and keeps it to its end: tables, schemas and segment sets of one moment
//! (E-8, R-9). A change makes a new view and swaps it in; segments that left it close when the last query that holds an
//! older view ends.

#![forbid(unsafe_code)]

mod copies;
pub mod leaf_service;
pub mod realtime;
pub mod replica;
mod rewrite;
pub mod shard_metrics;
mod side_files;

use arc_swap::ArcSwap;
use cluster_catalog::state::Subject;
use cluster_catalog::{Segment, State, Table, Tombstone};
use cluster_deepstore::{DeepStore, Expected};
use cluster_leaf::{ServedTable, ServedTables, Unavailable};
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation};
use shard::{Residency, SegmentHandle, SegmentKey, Shards};
use side_files::remove_segment;
use std::collections::HashMap;
use std::fs;
use std::io;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

pub use cluster_deepstore::PreparedSegment;

type Slot = (TableIncarnation, SegmentOrdinal, Generation);

/// The local segments. Any thread; opening blocks on the disk.
pub struct Server {
    shards: Shards,
    deep_store: DeepStore,
    segments: PathBuf,
    residency: Residency,
    view: ArcSwap<ServedTables>,
    /// Open segments that no view has yet. Also held while a view is made, so that views follow each other.
    prepared: Mutex<HashMap<Slot, Arc<SegmentHandle>>>,
}

impl Server {
    pub fn new(
        shards: Shards,
        deep_store: DeepStore,
        segments: PathBuf,
        residency: Residency,
        state: &Arc<State>,
    ) -> Server {
        let view = ArcSwap::from_pointee(ServedTables { state: state.clone(), tables: HashMap::new() });
        Server { shards, deep_store, segments, residency, view, prepared: Mutex::default() }
    }

    pub fn shards(&self) -> &Shards {
        &self.shards
    }

    /// What a query that is bound now sees.
    pub fn view(&self) -> Arc<ServedTables> {
        self.view.load_full()
    }

    /// Opens segments before the command that makes them visible. One that cannot be opened is named by its place among them.
    pub fn prepare(&self, segments: &[PreparedSegment<'_>]) -> Result<(), (usize, shard::Error)> {
        let opened = Self::open_all(segments, |segment| self.open_pushed(segment));
        for (i, (segment, opened)) in segments.iter().zip(opened).enumerate() {
            let handle = opened.map_err(|error| (i, error))?;
            self.lock().insert((segment.table, segment.ordinal, segment.generation), handle);
        }
        Ok(())
    }

    /// A prepared segment will not become visible after all.
    pub fn forget(&self, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation) {
        self.lock().remove(&(table, ordinal, generation));
        let file = self.local_file(table, ordinal, generation);
        if let Err(error) = remove_segment(&file) {
            tracing::warn!(%error, file = %file.display(), "remove the local file of a failed push");
        }
    }

    /// Brings the view up to a state of the catalog. A segment that cannot be opened is named in its table's view, and
    /// every answer that misses it says so (I-2).
    pub fn follow(&self, state: &Arc<State>) {
        let mut prepared = self.lock();
        let before = self.view();
        let (new, old) = (state.applied_index(), before.state.applied_index());
        let healthy = |table: &Arc<ServedTable>| table.unavailable().is_empty() && table.suspects().is_empty();
        if new < old || (new == old && before.is_complete() && before.tables.values().all(healthy)) {
            return;
        }
        let tables = state.tables().map(|table| {
            let served = match before.tables.get(&table.incarnation) {
                Some(old) if old.table().version == table.version && healthy(old) => old.with_table(table.clone()),
                old => self.serve(table, old.map(|old| &**old), &mut prepared),
            };
            (table.incarnation, Arc::new(served))
        });
        let tables = tables.collect();
        self.view.store(Arc::new(ServedTables { state: state.clone(), tables }));
        prepared.retain(|(table, ordinal, generation), _| {
            let visible = state.table(*table).and_then(|t| t.segment_by_ordinal(*ordinal));
            visible.is_none_or(|segment| segment.generation < *generation)
        });
    }

    fn serve(
        &self,
        table: &Arc<Table>,
        before: Option<&ServedTable>,
        prepared: &mut HashMap<Slot, Arc<SegmentHandle>>,
    ) -> ServedTable {
        let (mut open, mut unavailable) = (Vec::with_capacity(table.segment_count()), Vec::new());
        let suspects = before.map(|before| before.suspects().take()).unwrap_or_default();
        let failed_before = |segment: &Segment| {
            before
                .and_then(|before| before.table().segment_by_ordinal(segment.ordinal))
                .is_some_and(|old| old.generation == segment.generation)
        };
        let mut known = |segment: &Segment| {
            let slot = (table.incarnation, segment.ordinal, segment.generation);
            before
                .and_then(|before| before.handle(segment.ordinal, segment.generation))
                .filter(|handle| !suspects.contains(&handle.key()))
                .or_else(|| prepared.remove(&slot))
        };
        let known: Vec<_> = table.segments().map(|segment| (segment, known(segment))).collect();
        let new = known.iter().filter(|(_, handle)| handle.is_none()).map(|(segment, _)| *segment);
        let mut opened = Self::open_all(&new.collect::<Vec<_>>(), |segment| {
            let expected = Expected { digest: &segment.digest, bytes: Some(segment.bytes) };
            self.open_committed(to_open(table, segment), expected, failed_before(segment))
        })
        .into_iter();
        for (segment, handle) in known {
            match handle.map(Ok).or_else(|| opened.next()).expect("every segment without a handle was opened") {
                Ok(handle) => open.push((segment.clone(), handle)),
                Err(error) => {
                    let reason = cluster_types::error_chain(&error);
                    tracing::error!(table = %table.name, segment = %segment.name, %reason, "a segment cannot be served");
                    unavailable.push(Unavailable { segment: segment.name.to_string(), reason });
                }
            }
        }
        ServedTable::new(before, table.clone(), open, unavailable)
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

    /// Opens a segment that its push has just verified.
    fn open_pushed(&self, segment: PreparedSegment<'_>) -> Result<Arc<SegmentHandle>, shard::Error> {
        let file = self.local_file(segment.table, segment.ordinal, segment.generation);
        let object = self.deep_store.path(segment.key).unwrap_or_else(|_| file.clone());
        self.open(segment, copies::link_or_object(&object, &file))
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

    fn lock(&self) -> MutexGuard<'_, HashMap<Slot, Arc<SegmentHandle>>> {
        // Each change is one insert or remove, so that the map is whole after a panic elsewhere.
        self.prepared.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

fn to_open<'a>(table: &Table, segment: &'a Segment) -> PreparedSegment<'a> {
    PreparedSegment {
        table: table.incarnation,
        ordinal: segment.ordinal,
        generation: segment.generation,
        key: &segment.key,
    }
}

fn remove_if_there(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
