//! What queries see of a partition: an immutable view that the consumer replaces as rows arrive.

use super::consuming::Sealed;
use cluster_catalog::realtime::ReadOffset;
use cluster_catalog::{State, Table};
use cluster_leaf::SegmentSource;
use cluster_leaf::protocol::{ConsumingStats, PartitionOffsets, PartitionRead};
use cluster_types::sync::lock;
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation, TableVersion};
use shard::{ConsumingSnapshot, SegmentHandle, TableSnapshot, Validity};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

pub(super) struct View {
    pub offset: ReadOffset,
    pub sealed: Vec<Arc<Sealed>>,
    pub open_sequence: u64,
    pub open: ConsumingSnapshot,
    /// For an upsert table, the visible rows of every segment, by sequence.
    pub validity: Option<BTreeMap<u64, Validity>>,
    /// For a table with primary keys, the committed files that its row numbers refer to, by sequence.
    pub indexed: Arc<BTreeMap<u64, Arc<SegmentHandle>>>,
    /// Their rows that no committed row has replaced.
    pub current: BTreeMap<u64, Arc<roaring::RoaringBitmap>>,
    /// A version of the table that has merged none of `indexed` into another segment.
    pub settled_version: Option<TableVersion>,
    pub last_message_ms: Option<i64>,
    /// The latest `DELETE` in the partition that `validity` includes.
    pub last_delete: Option<u64>,
}

/// The sources that one query reads from partitions.
#[derive(Default)]
pub(crate) struct Pinned {
    pub parts: Vec<Arc<TableSnapshot>>,
    pub stats: ConsumingStats,
    pub offsets: PartitionOffsets,
    /// The query has waited long enough for the consumer to switch to a segment's new generation.
    pub accepts_replaced: bool,
}

/// The snapshots of a partition's last read. Later queries reuse them, and what the scans have cached in them.
#[derive(Default)]
pub(super) struct PinCache(Mutex<Option<CachedPin>>);

struct CachedPin {
    view: Weak<View>,
    /// The first sequence, `skipUpsert`, the table's version and the epoch of its files.
    key: (u64, bool, TableVersion, u64),
    committed: Arc<TableSnapshot>,
    in_memory: Arc<TableSnapshot>,
    is_used: bool,
}

impl PinCache {
    /// Lets go of the segments if no query has come since the last call.
    pub fn sweep(&self) {
        // Closing segments is slow, so they are dropped after the lock.
        let _unused = lock(&self.0).take_if(|cached| !std::mem::take(&mut cached.is_used));
    }
}

impl View {
    pub fn first_in_memory(&self) -> u64 {
        self.sealed.first().map_or(self.open_sequence, |sealed| sealed.sequence)
    }

    pub fn has_deleted_keys(&self, state: &State, table: TableIncarnation, partition: u32) -> bool {
        self.validity.is_some() && self.last_delete != state.last_delete_in(table, partition)
    }

    /// Whether the catalog's bitmaps cover the deleted rows of this view. They refer to files, and go with them.
    pub fn can_hide_deleted(&self, state: &State, table: &Table, read: PartitionRead) -> bool {
        let id = table.incarnation;
        let Some((cutoff, _)) = state.delete_cutoff(id, read.partition) else { return true };
        let is_covered = |file: &Arc<SegmentHandle>| {
            let (ordinal, old) = (SegmentOrdinal(file.key().ordinal), Generation(file.key().generation));
            table.segment_by_ordinal(ordinal).filter(|new| new.generation != old).is_none_or(|new| {
                new.generation.0 == old.0 + 1
                    && state.deleted_parts(id, ordinal, new.generation) == 0
                    && state.segment_state(id, ordinal, old).is_some()
            })
        };
        self.first_in_memory().max(read.from_sequence) >= cutoff.sequence
            && (!self.has_deleted_keys(state, id, read.partition) || self.indexed.values().all(is_covered))
    }

    /// Adds nothing and returns `None` if the result would have a hole. `table` must not be older than the view.
    pub fn pin(
        self: &Arc<Self>,
        (read, skip_upsert): (PartitionRead, bool),
        state: &State,
        table: &Table,
        (files, cache): (&dyn SegmentSource, &PinCache),
        pinned: &mut Pinned,
    ) -> Option<()> {
        if read.from_sequence > self.open_sequence {
            return None;
        }
        let key = (read.from_sequence, skip_upsert, table.version, files.table_epoch(table.incarnation));
        let known = lock(&cache.0).as_mut().map(|cached| {
            cached.is_used = true;
            let is_current = cached.key == key && cached.view.as_ptr() == Arc::as_ptr(self);
            (cached.committed.clone(), is_current.then(|| cached.in_memory.clone()))
        });
        let parts = if let Some((committed, Some(in_memory))) = known {
            [committed, in_memory]
        } else {
            let handles = self.committed(read, skip_upsert, state, table, files, pinned.accepts_replaced)?;
            let committed = known.map_or_else(Arc::default, |(before, _)| before).followed_by(handles);
            let parts = [committed, TableSnapshot::new(self.in_memory(read, skip_upsert))];
            if !pinned.accepts_replaced {
                let ([committed, in_memory], view) = (parts.clone(), Arc::downgrade(self));
                let _before = lock(&cache.0).replace(CachedPin { view, key, committed, in_memory, is_used: true });
            }
            parts
        };
        pinned.parts.extend(parts);
        pinned.stats.queried += 1 + self.sealed.iter().filter(|of| of.sequence >= read.from_sequence).count() as u64;
        pinned.stats.min_freshness_ms = pinned.stats.min_freshness_ms.into_iter().chain(self.last_message_ms).min();
        Some(())
    }

    /// The files of the segments that are no longer in memory, in their order.
    fn committed(
        &self,
        read: PartitionRead,
        skip_upsert: bool,
        state: &State,
        table: &Table,
        files: &dyn SegmentSource,
        accepts_replaced: bool,
    ) -> Option<Vec<Arc<SegmentHandle>>> {
        let validity = self.validity.as_ref().filter(|_| !skip_upsert);
        let first_in_memory = self.first_in_memory();
        let committed = table.stream().committed(read.partition).rev().map(|(ordinal, at)| (ordinal, at.sequence));
        let wanted = committed.take_while(|(_, sequence)| *sequence >= read.from_sequence);
        let is_settled = self.validity.is_none() || self.settled_version == Some(table.version);
        let merged = if is_settled { Vec::new() } else { merge_inputs(&self.indexed, table, read.partition) };
        // The catalog's bitmaps do not cover files that it has dropped.
        if !merged.is_empty() && (!accepts_replaced || self.has_deleted_keys(state, table.incarnation, read.partition))
        {
            return None;
        }
        let visible_rows = |handle: Arc<SegmentHandle>, sequence: u64| match validity {
            Some(validity) => Some(handle.with_validity(validity.get(&sequence)?)),
            None => Some(handle),
        };
        let mut handles = Vec::new();
        for (ordinal, sequence) in wanted.filter(|(_, sequence)| *sequence < first_in_memory) {
            let generation = table.segment_by_ordinal(ordinal)?.generation;
            let handle = match self.indexed.get(&sequence).filter(|_| validity.is_some() || !merged.is_empty()) {
                Some(old) if old.key().generation != generation.0 => accepts_replaced.then(|| old.clone())?,
                _ => files.handle(table.incarnation, ordinal, generation)?,
            };
            handles.push(visible_rows(handle, sequence)?);
        }
        for sequence in merged.into_iter().rev() {
            handles.push(visible_rows(self.indexed[&sequence].clone(), sequence)?);
        }
        handles.reverse();
        Some(handles)
    }

    fn in_memory(&self, read: PartitionRead, skip_upsert: bool) -> Vec<Arc<SegmentHandle>> {
        let validity = self.validity.as_ref().filter(|_| !skip_upsert);
        let sealed = self.sealed.iter().map(|sealed| (sealed.sequence, &sealed.snapshot, Some(&sealed.validity)));
        let segments = sealed.chain([(self.open_sequence, &self.open, None)]);
        let wanted = segments.filter(|(sequence, ..)| *sequence >= read.from_sequence);
        wanted.flat_map(|(sequence, rows, own)| rows.handles(validity.map(|of| &of[&sequence]).or(own))).collect()
    }
}

/// The indexed segments that the catalog has dropped and may have merged into the next one, which has a new file.
pub(super) fn merge_inputs(indexed: &BTreeMap<u64, Arc<SegmentHandle>>, table: &Table, partition: u32) -> Vec<u64> {
    let (mut inputs, mut first) = (Vec::new(), 0);
    for (ordinal, offsets) in table.stream().committed(partition) {
        let known = indexed.get(&offsets.sequence).map_or(0, |file| file.key().generation);
        if table.segment_by_ordinal(ordinal).is_some_and(|segment| segment.generation.0 != known) {
            inputs.extend(indexed.range(first..offsets.sequence).map(|(sequence, _)| *sequence));
        }
        first = offsets.sequence + 1;
    }
    inputs
}
