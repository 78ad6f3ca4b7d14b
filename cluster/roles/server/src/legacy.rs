//! The one-node server of the first release, which holds every segment and is driven by its controller. No node uses
//! it; it stays because it is public. New code uses [`crate::replica`].
//!
//! A query takes one [`ServedTables`] when it is bound and keeps it to its end: tables, schemas and segment sets of one moment
//! (E-8, R-9). A change makes a new view and swaps it in; segments that left it close when the last query that holds an
//! older view ends.

use crate::{Server, Slot, copies};
use arc_swap::ArcSwap;
use cluster_catalog::{Segment, State, Table};
use cluster_deepstore::{Expected, PreparedSegment};
use cluster_leaf::{ServedTable, ServedTables, Unavailable};
use cluster_types::sync::lock;
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation};
use shard::SegmentHandle;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

pub(crate) struct OpenSegments {
    view: ArcSwap<ServedTables>,
    /// Open segments that no view has yet. Also held while a view is made, so that views follow each other.
    prepared: Mutex<HashMap<Slot, Arc<SegmentHandle>>>,
}

impl OpenSegments {
    pub fn new(state: &Arc<State>) -> OpenSegments {
        let view = ArcSwap::from_pointee(ServedTables { state: state.clone(), tables: HashMap::new() });
        OpenSegments { view, prepared: Mutex::default() }
    }
}

impl Server {
    /// What a query that is bound now sees.
    pub fn view(&self) -> Arc<ServedTables> {
        self.legacy.view.load_full()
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
        self.remove_local_file(table, ordinal, generation);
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
        self.legacy.view.store(Arc::new(ServedTables { state: state.clone(), tables }));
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

    /// Opens a segment that its push has just verified.
    fn open_pushed(&self, segment: PreparedSegment<'_>) -> Result<Arc<SegmentHandle>, shard::Error> {
        let file = self.local_file(segment.table, segment.ordinal, segment.generation);
        let object = self.deep_store.path(segment.key).unwrap_or_else(|_| file.clone());
        self.open(segment, copies::link_or_object(&object, &file))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Slot, Arc<SegmentHandle>>> {
        // Each change is one insert or remove, so that the map is whole after a panic elsewhere.
        lock(&self.legacy.prepared)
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
