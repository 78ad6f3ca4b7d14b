//! Which keys the segments on each set of replicas hold, so that a lookup skips the servers that lack its key.
//!
//! A filter is the sorted 32-bit hashes of a column's values. It may hold more keys than its segments do, never fewer.
//! It is built once the calls that it would have saved have cost about as much as the scan.

use super::table::Reads;
use cluster_routing::observed::SegmentSet;
use cluster_types::sync::lock;
use cluster_types::{Generation, NodeId, SegmentOrdinal};
use shard::memory::MemoryPool;
use shard_plan::{ColumnRef, Scalar};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64;

/// All filters of a process take at most this, and at most one part in [`MEMORY_FRACTION`] of its memory.
const BYTES_MAX: usize = 64 << 20;
const MEMORY_FRACTION: u64 = 64;
/// A build is considered after each run of this many calls that found no row.
const EMPTY_CALLS: u64 = 256;
/// The rows that a build scans in the time of one call.
const ROWS_PER_CALL: u64 = 4096;
/// The pause after a build that failed or did not fit.
const RETRY_DELAY: Duration = Duration::from_mins(10);
const CACHED_SETS_MAX: usize = 256;

static BYTES: AtomicUsize = AtomicUsize::new(0);

/// `None` for NULL and for the types that are not looked up.
pub(super) fn hash(key: &Scalar) -> Option<u32> {
    Some(match key {
        Scalar::Int(value) => xxh3_64(&i64::from(*value).to_le_bytes()),
        Scalar::Long(value) | Scalar::Timestamp(value) => xxh3_64(&value.to_le_bytes()),
        Scalar::String(value) => xxh3_64(value.as_bytes()),
        Scalar::Bytes(value) => xxh3_64(value),
        _ => return None,
    } as u32)
}

/// The keys of the segments that were assigned to one list of servers.
pub(super) struct Filter {
    pub replicas: Vec<NodeId>,
    pub segments: SegmentSet,
    hashes: Box<[u32]>,
}

impl Filter {
    /// Adds to `base`. `None` if the process has no room for the result beside it.
    pub fn new(base: Option<&Filter>, replicas: &[NodeId], added: &SegmentSet, mut hashes: Vec<u32>) -> Option<Filter> {
        let mut segments = base.map(|base| base.segments.clone()).unwrap_or_default();
        added.iter().for_each(|(ordinal, generation)| segments.insert(ordinal, generation));
        hashes.extend(base.iter().flat_map(|base| &base.hashes));
        hashes.sort();
        hashes.dedup();
        let (bytes, limit) = (size_of_val(&*hashes), (MemoryPool::global().limit() / MEMORY_FRACTION) as usize);
        let reserve = |used| Some(used + bytes).filter(|total| *total <= limit.min(BYTES_MAX));
        BYTES.try_update(Relaxed, Relaxed, reserve).ok()?;
        Some(Filter { replicas: replicas.to_vec(), segments, hashes: hashes.into() })
    }
}

impl Drop for Filter {
    fn drop(&mut self) {
        BYTES.fetch_sub(size_of_val(&*self.hashes), Relaxed);
    }
}

/// A table's latest `DELETE` and its config version. Filters end with either.
pub(super) type Stamp = (Option<u64>, u64);

/// The filters of one column.
pub(super) struct ColumnFilters {
    pub column: ColumnRef,
    stamp: Stamp,
    empty_calls: AtomicU64,
    state: Mutex<Built>,
}

type Cover = Arc<[Arc<Filter>]>;

#[derive(Default)]
struct Built {
    filters: Vec<Arc<Filter>>,
    /// By the hash of a set of segments: the filters that cover it, if they do.
    covers: HashMap<u128, Option<Cover>>,
    is_building: bool,
    failed_at: Option<Instant>,
}

impl ColumnFilters {
    pub fn filters(&self) -> Vec<Arc<Filter>> {
        lock(&self.state).filters.clone()
    }

    /// Whether no row of these segments has one of the keys. Nothing is known of consuming segments.
    pub fn excludes(&self, reads: impl FnOnce() -> Arc<Reads>, keys: &[u32]) -> bool {
        if lock(&self.state).filters.is_empty() {
            return false;
        }
        let reads = reads();
        if !reads.partitions.is_empty() {
            return false;
        }
        let lacks = |filter: &Arc<Filter>| keys.iter().all(|key| filter.hashes.binary_search(key).is_err());
        self.cover(&reads).is_some_and(|cover| cover.iter().all(lacks))
    }

    fn cover(&self, reads: &Reads) -> Option<Cover> {
        let Built { filters, covers, .. } = &mut *lock(&self.state);
        if covers.len() >= CACHED_SETS_MAX {
            covers.clear();
        }
        let cover = covers.entry(reads.segments_hash).or_insert_with(|| {
            let mut used = vec![false; filters.len()];
            for (ordinal, generation) in reads.segments.iter() {
                used[filters.iter().position(|filter| filter.segments.contains(ordinal, generation))?] = true;
            }
            Some(filters.iter().zip(used).filter(|(_, used)| *used).map(|(filter, _)| filter.clone()).collect())
        });
        cover.clone()
    }

    /// Counts a call that found no row. If this returns true, the caller builds and then calls [`Self::end_build`].
    pub fn count_empty_call(&self, uncovered_rows: impl FnOnce() -> u64) -> bool {
        let calls = self.empty_calls.fetch_add(1, Relaxed) + 1;
        if !calls.is_multiple_of(EMPTY_CALLS) {
            return false;
        }
        let rows = uncovered_rows();
        if rows > calls.saturating_mul(ROWS_PER_CALL) {
            return false;
        }
        self.empty_calls.store(0, Relaxed);
        let mut state = lock(&self.state);
        let is_due = rows > 0 && !state.is_building && state.failed_at.is_none_or(|at| at.elapsed() > RETRY_DELAY);
        state.is_building |= is_due;
        is_due
    }

    /// Replaces the filter of the same replicas.
    pub fn insert(&self, filter: Filter) {
        let mut state = lock(&self.state);
        state.filters.retain(|known| known.replicas != filter.replicas);
        state.filters.push(Arc::new(filter));
        state.covers.clear();
    }

    pub fn retain(&self, keep: impl Fn(&Filter) -> bool) {
        let mut state = lock(&self.state);
        state.filters.retain(|filter| keep(filter));
        state.covers.clear();
    }

    pub fn end_build(&self, has_failed: bool) {
        let mut state = lock(&self.state);
        (state.is_building, state.failed_at) = (false, has_failed.then(Instant::now));
    }
}

/// The filters of a table.
#[derive(Default)]
pub(super) struct KeyFilters(Mutex<(Stamp, Vec<Arc<ColumnFilters>>)>);

impl KeyFilters {
    /// Drops the filters of another stamp or with a segment that is gone, which may hold the hash of a deleted value.
    pub fn keep(&self, stamp: Stamp, exists: impl Fn(SegmentOrdinal, Generation) -> bool) {
        let (current, columns) = &mut *lock(&self.0);
        *current = stamp;
        columns.retain(|column| {
            let is_current = column.stamp == stamp;
            column.retain(|filter| is_current && filter.segments.iter().all(|(ordinal, at)| exists(ordinal, at)));
            is_current
        });
    }

    /// `None` for a query whose view is out of date.
    pub fn of(&self, column: &ColumnRef, stamp: Stamp) -> Option<Arc<ColumnFilters>> {
        let (current, columns) = &mut *lock(&self.0);
        if *current != stamp {
            return None;
        }
        if let Some(known) = columns.iter().find(|known| known.column == *column) {
            return Some(known.clone());
        }
        // A change of the schema leaves filters that no plan uses.
        columns.retain(|known| known.column.name != column.name || known.column.nulls != column.nulls);
        let (empty_calls, state) = Default::default();
        columns.push(Arc::new(ColumnFilters { column: column.clone(), stamp, empty_calls, state }));
        columns.last().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_leaf::protocol::segments_hash;
    use shard_plan::Type;

    fn reads(segments: &[(u32, u32)]) -> Reads {
        let mut set = SegmentSet::default();
        for (ordinal, generation) in segments {
            set.insert(SegmentOrdinal(*ordinal), Generation(*generation));
        }
        Reads { segments_hash: segments_hash(&set), rows: 0, segments: set, partitions: Vec::new() }
    }

    #[test]
    fn only_segments_that_were_scanned_are_excluded_and_only_until_a_delete() {
        let (table, stamp) = (KeyFilters::default(), (None, 0));
        let column = ColumnRef { name: "id".to_owned(), ty: Type::LONG, nulls: true, default: Scalar::Long(0) };
        let filters = table.of(&column, stamp).unwrap();
        let first = Filter::new(None, &[], &reads(&[(0, 0)]).segments, vec![7, 3]).unwrap();
        let grown = Filter::new(Some(&first), &[], &reads(&[(1, 0)]).segments, vec![5]).unwrap();
        let other = Filter::new(None, &[NodeId(1)], &reads(&[(2, 0)]).segments, vec![9]).unwrap();
        [grown, other].into_iter().for_each(|filter| filters.insert(filter));
        for (segments, keys, is_excluded) in [
            (&[(0, 0), (1, 0)][..], &[9, 4][..], true),
            (&[(0, 0), (1, 0)], &[9, 3], false),
            (&[(0, 0), (2, 0)], &[9], false),
            (&[(2, 0), (3, 0)], &[1], false),
            (&[(2, 1)], &[1], false),
        ] {
            assert_eq!(filters.excludes(|| Arc::new(reads(segments)), keys), is_excluded, "{segments:?} {keys:?}");
        }
        table.keep(stamp, |ordinal, _| ordinal.0 != 1);
        assert_eq!(filters.filters().len(), 1);
        table.keep((Some(12), 0), |_, _| true);
        assert!(table.of(&column, stamp).is_none());
        assert!(table.of(&column, (Some(12), 0)).unwrap().filters().is_empty());
    }
}
