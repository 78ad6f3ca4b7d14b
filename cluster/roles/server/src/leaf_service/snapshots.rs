//! Table snapshots by segment set. A snapshot owns the global dictionaries, which are costly to rebuild.

use cluster_leaf::SegmentSource;
use cluster_leaf::protocol::{Failure, segments_hash};
use cluster_routing::observed::SegmentSet;
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation, TableVersion};
use dashmap::DashMap;
use shard::{SegmentHandle, TableSnapshot};
use std::sync::Arc;

const SETS_PER_TABLE_MAX: usize = 64;

pub(super) struct SnapshotCache {
    source: Arc<dyn SegmentSource>,
    /// The first is evicted first. An entry that is used moves to the end before it gets near that.
    tables: DashMap<TableIncarnation, Vec<Entry>>,
}

struct Entry {
    segments: SegmentSet,
    hash: u128,
    snapshot: Arc<TableSnapshot>,
    /// The newest table version that used this set.
    version: TableVersion,
    /// The source's epoch when the handles were last checked.
    epoch: u64,
}

impl SnapshotCache {
    pub fn new(source: Arc<dyn SegmentSource>) -> SnapshotCache {
        SnapshotCache { source, tables: DashMap::new() }
    }

    pub fn get(
        &self,
        table: TableIncarnation,
        version: Option<TableVersion>,
        segments: &SegmentSet,
    ) -> Result<Arc<TableSnapshot>, Failure> {
        let open = || handles(&*self.source, table, segments).map(TableSnapshot::new);
        let Some(version) = version else { return open() };
        if let Some(snapshot) = self.peek(table, version, |entry| entry.segments == *segments) {
            return Ok(snapshot);
        }
        let entries = &mut *self.tables.entry(table).or_default();
        let cached = entries.iter().rposition(|entry| entry.segments == *segments).map(|at| entries.remove(at));
        let entry = match cached.and_then(|mut entry| self.revalidate(table, &mut entry).then_some(entry)) {
            Some(entry) => Entry { version: version.max(entry.version), ..entry },
            None => {
                // Sets of older versions would hold on to the memory that the new dictionaries need.
                let overlaps = |old: &SegmentSet| old.iter().any(|(ordinal, at)| segments.contains(ordinal, at));
                entries.retain(|entry| entry.version >= version || !overlaps(&entry.segments));
                let (epoch, hash) = (self.source.epoch(), segments_hash(segments));
                Entry { epoch, snapshot: open()?, segments: segments.clone(), hash, version }
            }
        };
        if entries.len() == SETS_PER_TABLE_MAX {
            entries.remove(0);
        }
        let snapshot = entry.snapshot.clone();
        entries.push(entry);
        Ok(snapshot)
    }

    /// A set that an earlier request has named in full.
    pub fn find(&self, table: TableIncarnation, version: TableVersion, hash: u128) -> Option<Arc<TableSnapshot>> {
        if let Some(snapshot) = self.peek(table, version, |entry| entry.hash == hash) {
            return Some(snapshot);
        }
        let entries = &mut *self.tables.get_mut(&table)?;
        let mut entry = entries.remove(entries.iter().rposition(|entry| entry.hash == hash)?);
        let snapshot = self.revalidate(table, &mut entry).then(|| entry.snapshot.clone())?;
        entries.push(Entry { version: version.max(entry.version), ..entry });
        Some(snapshot)
    }

    /// Finds an entry that needs no update, under a shared lock.
    fn peek(
        &self,
        table: TableIncarnation,
        version: TableVersion,
        matches: impl Fn(&Entry) -> bool,
    ) -> Option<Arc<TableSnapshot>> {
        let entries = self.tables.get(&table)?;
        let entry = entries.iter().rev().take(SETS_PER_TABLE_MAX / 2).find(|entry| matches(entry))?;
        (entry.version >= version && entry.epoch == self.source.epoch()).then(|| entry.snapshot.clone())
    }

    pub fn sweep(&self) {
        // Closing segments is slow, so they are dropped after the lock.
        let mut stale = Vec::new();
        self.tables.retain(|table, entries| {
            stale.extend(entries.extract_if(.., |entry| !self.revalidate(*table, entry)));
            !entries.is_empty()
        });
    }

    /// Whether the entry's handles are still the loaded ones. A healed copy has the same key but a new handle.
    fn revalidate(&self, table: TableIncarnation, entry: &mut Entry) -> bool {
        let is_loaded = |handle: &Arc<SegmentHandle>| {
            let key = handle.key();
            let loaded = self.source.handle(table, SegmentOrdinal(key.ordinal), Generation(key.generation));
            loaded.is_some_and(|loaded| Arc::ptr_eq(&loaded, handle))
        };
        let epoch = self.source.epoch();
        let checked = std::mem::replace(&mut entry.epoch, epoch);
        checked == epoch || self.source.table_epoch(table) <= checked || entry.snapshot.segments.iter().all(is_loaded)
    }
}

/// Sorted by ordinal, the order in which ties break.
pub(super) fn handles(
    source: &dyn SegmentSource,
    table: TableIncarnation,
    segments: &SegmentSet,
) -> Result<Vec<Arc<SegmentHandle>>, Failure> {
    let (mut handles, mut missing) = (Vec::new(), SegmentSet::default());
    for (ordinal, generation) in segments.iter() {
        match source.handle(table, ordinal, generation) {
            Some(handle) => handles.push(handle),
            None => missing.insert(ordinal, generation),
        }
    }
    if !missing.is_empty() {
        return Err(Failure::Missing { segments: missing, reason: "the segment is not loaded".to_owned() });
    }
    handles.sort_unstable_by_key(|handle| handle.key());
    Ok(handles)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow_array::{ArrayRef, Int32Array};
    use shard::{BatchSource, SegmentKey};
    use std::sync::Mutex;

    struct OneSegment(Mutex<Option<Arc<SegmentHandle>>>);

    impl SegmentSource for OneSegment {
        fn handle(&self, _: TableIncarnation, _: SegmentOrdinal, _: Generation) -> Option<Arc<SegmentHandle>> {
            self.0.lock().unwrap().clone()
        }

        fn epoch(&self) -> u64 {
            self.0.lock().unwrap().is_none().into()
        }

        fn report_corrupt(&self, _: &shard::Error) {}
    }

    #[test]
    fn a_snapshot_survives_table_versions_until_a_segment_is_unloaded() {
        let column = ("a".to_owned(), shard_plan::Type::INT, Arc::new(Int32Array::from(vec![1])) as ArrayRef);
        let rows = BatchSource::new("s", 65_536, vec![column]).unwrap().shared();
        let handle = SegmentHandle::over(rows, SegmentKey { table_incarnation: 1, ordinal: 0, generation: 0 });
        let source = Arc::new(OneSegment(Mutex::new(Some(handle.clone()))));
        let (cache, mut segments) = (SnapshotCache::new(source.clone()), SegmentSet::default());
        segments.insert(SegmentOrdinal(0), Generation(0));
        let get = |version| cache.get(TableIncarnation(1), Some(TableVersion(version)), &segments);
        assert!(Arc::ptr_eq(&get(1).unwrap(), &get(2).unwrap()));

        source.0.lock().unwrap().take();
        cache.sweep();
        assert_eq!(Arc::strong_count(&handle), 1);
        assert!(matches!(get(2), Err(Failure::Missing { .. })));
    }
}
