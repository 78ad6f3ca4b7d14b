//! This replica's segments of one partition, kept in step with the boundaries that the catalog decides.

use super::agreement::{DIFFERENT_ROWS, check_keys, check_out_of_order};
use super::arrivals::{is_merged, moves, out_of_order_rows, sorted_positions, watermarks};
use super::consuming::{Consuming, Sealed};
use super::definition::Definition;
use super::error::{Error, Result};
use super::metrics::Event;
use super::partition::Partition;
use super::timeline::{Listed, Timeline};
use super::upsert::snapshot::{self, Snapshot};
use super::upsert::{KeyRules, PrimaryKeys, StoredRows, Watermarks};
use super::view::{View, merge_inputs};
use arrow_array::RecordBatch;
use cluster_catalog::realtime::{Position, ReadOffset};
use cluster_catalog::{State, Table};
use cluster_leaf::SegmentSource;
use cluster_types::Generation;
use segfmt::ColumnSpec;
use shard::memory::{MemoryPool, Purpose, Reservation};
use shard::{ConsumingSegment, SegmentHandle, SegmentKey};
use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const SNAPSHOT_FILE: &str = "upsert.snapshot";
const DELETED: Error = Error::Outdated("the partition was deleted");

pub(super) struct Segments {
    partition: Arc<Partition>,
    pub definition: Arc<Definition>,
    pub timeline: Timeline,
    /// Oldest first. Every earlier segment is read from its file.
    pub sealed: Vec<Arc<Sealed>>,
    pub open: Consuming,
    /// The next message to consume.
    pub position: Position,
    keys: Option<PrimaryKeys>,
    /// The committed files that `keys` refers to, by sequence. They may be older generations than the catalog's.
    indexed: Arc<BTreeMap<u64, Arc<SegmentHandle>>>,
    /// The epoch of the server's loaded segments at which `indexed` last matched the timeline.
    indexed_epoch: Option<u64>,
    /// Indexed segments that the catalog has dropped. The next one's new file will show whether it has their rows.
    merge_inputs: Vec<u64>,
    key_memory: Reservation,
    /// What is left to restore.
    snapshot: Snapshot,
    /// Up to this sequence, another replica may have decoded rows with another schema or config.
    verify_until: u64,
}

impl Segments {
    /// A table with primary keys starts at its oldest segment, to index them all in order. Others start at the last commit.
    pub fn new(partition: Arc<Partition>, definition: Arc<Definition>, table: &Arc<Table>) -> Result<Segments> {
        let from_sequence = if definition.keys.is_some() { 0 } else { u64::MAX };
        let timeline = Timeline::of(table, partition.id, from_sequence).ok_or(DELETED)?;
        let first = &timeline.since(0)[0];
        let snapshot = definition.keys.as_ref().and_then(|rules| read_snapshot(&partition, rules, &timeline));
        Ok(Segments {
            sealed: Vec::new(),
            open: open_segment(&partition, &definition, first),
            position: start_of(first),
            keys: definition.keys.clone().map(|rules| PrimaryKeys::new(rules, first.sequence)),
            indexed: Arc::default(),
            indexed_epoch: None,
            merge_inputs: Vec::new(),
            key_memory: MemoryPool::global().reservation(Purpose::Consuming),
            snapshot: snapshot.unwrap_or_default(),
            verify_until: timeline.partition.consuming.sequence + 1,
            partition,
            definition,
            timeline,
        })
    }

    pub fn set_definition(&mut self, definition: Arc<Definition>) -> Result<()> {
        if definition.keys.as_ref().map(KeyRules::fingerprint)
            != self.definition.keys.as_ref().map(KeyRules::fingerprint)
        {
            let has_keys = definition.keys.is_some() && self.keys.is_some();
            return Err(if has_keys {
                Error::KeysChanged
            } else {
                Error::Outdated("the upsert or dedup settings changed")
            });
        }
        if let Some((keys, rules)) = self.keys.as_mut().zip(definition.keys.clone()) {
            keys.set_rules(rules);
        }
        self.open.segment.set_columns(definition.columns.clone())?;
        // The rows past a seal move to the next segment.
        self.verify_until = self.timeline.partition.consuming.sequence + 1;
        self.definition = definition;
        Ok(())
    }

    pub fn set_table(&mut self, table: &Arc<Table>) -> Result<()> {
        let in_memory = self.first_in_memory();
        let from_sequence = if self.keys.is_some() { 0 } else { in_memory };
        let timeline = Timeline::of(table, self.partition.id, from_sequence).ok_or(DELETED)?;
        if let Some(keys) = &mut self.keys {
            let mut indexed = timeline.since(0).iter().take_while(|listed| listed.sequence < in_memory);
            if indexed.any(|listed| !self.indexed.contains_key(&listed.sequence)) {
                return Err(Error::Outdated("a committed segment was restored"));
            }
            if self.definition.keys.as_ref().is_some_and(|rules| rules.upsert.is_some()) {
                self.merge_inputs = merge_inputs(&self.indexed, table, self.partition.id);
            }
            if self.merge_inputs.last().is_some_and(|last| timeline.since(*last)[0].sequence >= in_memory) {
                return Err(Error::Outdated("segments may have been merged into one that was not indexed yet"));
            }
            let keep =
                |sequence| timeline.get(sequence).is_some() || self.merge_inputs.binary_search(&sequence).is_ok();
            keys.retain_segments(in_memory, keep)?;
            Arc::make_mut(&mut self.indexed).retain(|sequence, _| keep(*sequence));
            self.indexed_epoch = None;
        }
        self.timeline = timeline;
        Ok(())
    }

    /// Takes one step towards the catalog. Returns false if there is none to take now.
    pub fn follow(&mut self, state: &State) -> Result<bool> {
        let changed = self.switch_files()?
            || (self.merge_inputs.is_empty() && (self.release_sealed(state)? || self.close_open(state)?));
        if changed {
            self.partition.sealed.send_replace(self.sealed.clone());
            self.account_keys();
        }
        Ok(changed)
    }

    /// The segment that must be loaded before it is known which keys remain.
    pub fn awaited_merge(&self) -> Option<Arc<str>> {
        Some(self.timeline.since(*self.merge_inputs.first()?)[0].name.clone())
    }

    /// Whether the open segment is the one that the catalog lists as consuming.
    pub fn is_at_head(&self) -> bool {
        self.open.sequence == self.timeline.partition.consuming.sequence
    }

    pub fn read_offset(&self) -> ReadOffset {
        ReadOffset::new(self.open.sequence, self.open.start, self.open.created_ms, self.position.offset)
    }

    pub fn has_reached(&self, target: &ReadOffset) -> bool {
        self.timeline.table.stream().has_reached(self.partition.id, &self.read_offset(), target)
    }

    pub fn append(&mut self, batch: &RecordBatch, offsets: &[u64]) -> Result<()> {
        let metrics = &self.partition.metrics;
        let Some(keys) = &mut self.keys else {
            metrics.count(Event::Row, offsets.len() as u64);
            return self.open.append(batch, offsets.iter().copied());
        };
        let read = |sequence: u64, columns: &[ColumnSpec], rows: &[u32]| -> Result<RecordBatch> {
            if sequence == self.open.sequence {
                return Ok(self.open.segment.snapshot().take_columns(columns, rows)?);
            }
            if let Some(sealed) = self.sealed.iter().find(|sealed| sealed.sequence == sequence) {
                return Ok(sealed.snapshot.take_columns(columns, rows)?);
            }
            Ok(shard::read_rows(self.indexed.get(&sequence).ok_or(Error::NotLoaded(sequence))?, columns, rows)?)
        };
        let applied = keys.apply(batch, offsets.last().copied().unwrap_or(0), &read)?;
        let is_upsert = self.definition.keys.as_ref().is_some_and(|rules| rules.upsert.is_some());
        metrics.count(if is_upsert { Event::OutOfOrder } else { Event::Duplicate }, applied.refused);
        metrics.count(Event::TruncatedList, applied.truncated_lists);
        metrics.count(Event::Row, applied.kept.len() as u64);
        self.account_keys();
        self.open.append(&applied.batch, applied.kept.iter().map(|row| offsets[*row as usize]))
    }

    pub fn view(&self, last_message_ms: Option<i64>, last_delete: Option<u64>) -> View {
        View {
            offset: self.read_offset(),
            sealed: self.sealed.clone(),
            open_sequence: self.open.sequence,
            open: self.open.segment.snapshot(),
            validity: self.keys.as_ref().and_then(PrimaryKeys::validity),
            indexed: self.indexed.clone(),
            current: self.keys.as_ref().map(PrimaryKeys::current_rows).unwrap_or_default(),
            settled_version: self.merge_inputs.is_empty().then_some(self.timeline.table.version),
            last_message_ms,
            last_delete,
        }
    }

    /// The segment that has to be committed before those up to `sequence` can be deleted.
    pub fn last_dependent(&self, sequence: u64) -> Option<u64> {
        let in_memory = self.first_in_memory();
        self.keys.as_ref()?.last_dependent(sequence, in_memory).max((sequence >= in_memory).then_some(sequence))
    }

    pub fn rows_in_memory(&self) -> u64 {
        self.sealed.iter().map(|sealed| sealed.rows).chain([self.open.rows()]).map(u64::from).sum()
    }

    pub fn memory_bytes(&self) -> u64 {
        let sealed = self.sealed.iter().map(|sealed| &sealed.memory);
        sealed.chain([&self.open.memory, &self.key_memory]).map(Reservation::bytes).sum()
    }

    fn first_in_memory(&self) -> u64 {
        self.sealed.first().map_or(self.open.sequence, |sealed| sealed.sequence)
    }

    /// Moves the key index over to the files that were replaced or downloaded again, once they are loaded.
    fn switch_files(&mut self) -> Result<bool> {
        let in_memory = self.first_in_memory();
        let Some(keys) = &mut self.keys else { return Ok(false) };
        let epoch = self.partition.services.replicas.table_epoch(self.partition.table);
        if self.indexed_epoch.replace(epoch) == Some(epoch) {
            return Ok(false);
        }
        let mut is_replaced = false;
        let indexed = Arc::make_mut(&mut self.indexed);
        let mut first = 0;
        for listed in self.timeline.since(0).iter().take_while(|listed| listed.sequence < in_memory) {
            let (sequence, inputs) = (listed.sequence, first..=listed.sequence);
            first = sequence + 1;
            let Some(file) = loaded(&self.partition, listed) else { continue };
            if file.key() != indexed[&sequence].key() {
                let old: Vec<_> = indexed.range(inputs.clone()).map(|(sequence, file)| (*sequence, &**file)).collect();
                let (mut kept, mut dropped) = (Vec::new(), Vec::new());
                for (moves, (input, _)) in moves(&old, (sequence, &file))?.into_iter().zip(old) {
                    // Retention may have taken a segment that has no row in the new file.
                    if input == sequence || moves.iter().any(Option::is_some) {
                        kept.push(moves);
                    } else {
                        dropped.push(input);
                    }
                }
                keys.retain_segments(in_memory, |sequence| !dropped.contains(&sequence))?;
                keys.replace(sequence, &kept);
                indexed.extract_if(inputs.clone(), |_, _| true).for_each(drop);
                self.merge_inputs.retain(|input| !inputs.contains(input));
                is_replaced = true;
            }
            indexed.insert(sequence, file);
        }
        // While a snapshot is being restored, the rows that it marks as replaced depend on its later segments.
        if is_replaced && snapshot::last_sequence(&self.snapshot) < Some(self.open.sequence) {
            write_snapshot(&self.partition, keys, &self.indexed);
        }
        // A new view also lets go of deleted files.
        Ok(true)
    }

    /// Replaces the oldest sealed segment by its file.
    fn release_sealed(&mut self, state: &State) -> Result<bool> {
        let Some(sealed) = self.sealed.first() else { return Ok(false) };
        match (self.timeline.get(sealed.sequence), &mut self.keys) {
            (None, Some(_)) if sealed.rows > 0 => return Err(Error::Outdated("a sealed segment was discarded")),
            (None, _) => {}
            (Some(listed), None) => {
                let servers = state.topology().replicas(self.partition.table, listed.ordinal);
                let has_moved = listed.file.is_some() && !servers.contains(&self.partition.services.link.local());
                if !has_moved && loaded(&self.partition, listed).is_none() {
                    return Ok(false);
                }
            }
            (Some(listed), Some(keys)) => {
                let Some(file) = loaded(&self.partition, listed) else { return Ok(false) };
                let has_other_rules = watermarks(self.definition.keys.as_ref(), &file) == Watermarks::Derived;
                if file.rows() != u64::from(sealed.rows) || has_other_rules || is_merged(&file) {
                    return Err(DIFFERENT_ROWS);
                }
                let sorted = sorted_positions(&file)?;
                if let Some(rules) = self.definition.keys.as_ref()
                    && (sealed.sequence <= self.verify_until || self.definition.reads_clock)
                    && !self.partition.other_replicas(state).is_empty()
                {
                    check_keys(rules, &sealed.snapshot, sealed.rows, &file, sorted.as_deref())?;
                    check_out_of_order(&sealed.hidden.out_of_order, &file, sorted.as_deref())?;
                }
                keys.commit(sealed.sequence, sorted.as_deref());
                Arc::make_mut(&mut self.indexed).insert(sealed.sequence, file);
                write_snapshot(&self.partition, keys, &self.indexed);
            }
        }
        self.sealed.remove(0);
        Ok(true)
    }

    /// Moves on to the next segment once the catalog has ended the open one.
    fn close_open(&mut self, state: &State) -> Result<bool> {
        let Some(next) = self.timeline.since(self.open.sequence + 1).first() else { return Ok(false) };
        let listed = self.timeline.get(self.open.sequence);
        let end = listed.and_then(|listed| listed.end).unwrap_or(self.open.start);
        let is_committed = listed.is_some_and(|listed| listed.file.is_some());
        if self.position.offset < end || (is_committed && self.open.rows() == 0) {
            return if is_committed && self.sealed.is_empty() { self.adopt_file(state) } else { Ok(false) };
        }
        let rows = self.open.offsets.rows_before(end);
        // Queries may have seen the rows past the seal, so they are kept, also past a pause. Only a reset drops them.
        let mut opened = open_segment(&self.partition, &self.definition, next);
        let next_start = ReadOffset::new(next.sequence, next.start, opened.created_ms, next.start);
        let continues = self.timeline.table.stream().continues(self.partition.id, &self.read_offset(), &next_start)
            && (end..=self.position.offset).contains(&next.start)
            && self.open.offsets.rows_before(next.start) == rows
            && self.timeline.partition.consuming.start.topic_id == self.position.topic_id;
        // Without a tail, the catalog's position is taken even at the same offset: a reset clears the leader epoch.
        if continues && next.start < self.position.offset {
            self.open.copy_tail(rows, &mut opened)?;
            if let Some(keys) = &mut self.keys {
                keys.carry_over(next.start, next.sequence);
            }
        } else if rows < self.open.rows() && self.keys.is_some() {
            return Err(Error::Outdated("this replica consumed past an offset reset"));
        } else {
            self.position = start_of(next);
        }
        let hidden = self.keys.as_mut().map(|keys| keys.seal(rows, next.sequence)).unwrap_or_default();
        let closed = std::mem::replace(&mut self.open, opened);
        if listed.is_some() {
            self.sealed.push(Arc::new(closed.seal(end, rows, hidden, self.definition.clone())));
        }
        Ok(true)
    }

    /// Skips the rest of the open segment, which is already committed, and takes its keys from the file.
    fn adopt_file(&mut self, state: &State) -> Result<bool> {
        let [listed, next, ..] = self.timeline.since(self.open.sequence) else { return Ok(false) };
        if let Some(keys) = &mut self.keys {
            let Some(file) = loaded(&self.partition, listed) else { return Ok(false) };
            // A replica that is only one commit behind must not wait for a rebalance.
            let permit = self.partition.services.replicas.throttles().try_build();
            if permit.is_none() && next.file.is_some() {
                return Ok(false);
            }
            let read = |_: u64, columns: &[ColumnSpec], rows: &[u32]| Ok(shard::read_rows(&file, columns, rows)?);
            let sorted = sorted_positions(&file)?;
            let positions = sorted.clone().unwrap_or_else(|| (0..file.rows() as u32).collect());
            let generation = file.key().generation;
            Arc::make_mut(&mut self.indexed).insert(listed.sequence, file.clone());
            let deleted = state.deleted_rows(self.partition.table, listed.ordinal, Generation(generation));
            let stored = StoredRows {
                sequence: listed.sequence,
                positions: &positions,
                skipped: &(out_of_order_rows(&file)? | deleted),
                watermarks: watermarks(self.definition.keys.as_ref(), &file),
                read: &read,
            };
            if let Some(current) = self.snapshot.remove(&snapshot::key(listed.sequence, generation)) {
                keys.restore(&stored, current)?;
                keys.seal(positions.len() as u32, next.sequence);
            } else if ((generation > 0 || stored.watermarks == Watermarks::Derived) && self.open.rows() > 0)
                || snapshot::last_sequence(&self.snapshot) >= Some(listed.sequence)
            {
                return Err(Error::Outdated("a segment was replaced while it was being indexed"));
            } else {
                let unseen = positions.get(self.open.rows() as usize..);
                let unseen = unseen.ok_or(Error::Outdated("another replica committed fewer rows"))?;
                keys.replay(&StoredRows { positions: unseen, ..stored })?;
                let hidden = keys.seal(positions.len() as u32, next.sequence);
                if let Some(rules) = self.definition.keys.as_ref()
                    && (listed.sequence <= self.verify_until || self.definition.reads_clock)
                    && self.open.rows() > 0
                {
                    check_keys(rules, &self.open.segment.snapshot(), self.open.rows(), &file, sorted.as_deref())?;
                    check_out_of_order(&hidden.out_of_order, &file, sorted.as_deref())?;
                }
                keys.commit(listed.sequence, sorted.as_deref());
                if next.file.is_none() {
                    write_snapshot(&self.partition, keys, &self.indexed);
                }
            }
        }
        self.partition.lacks_dead_letters.store(true, Ordering::Relaxed);
        (self.open, self.position) = (open_segment(&self.partition, &self.definition, next), start_of(next));
        Ok(true)
    }

    fn account_keys(&mut self) {
        let Some(keys) = &self.keys else { return };
        self.key_memory.force_resize(keys.bytes());
        self.partition.metrics.keys.set(keys.count() as i64);
        self.partition.metrics.key_bytes.set(self.key_memory.bytes() as i64);
    }
}

fn start_of(listed: &Listed) -> Position {
    Position { offset: listed.start, topic_id: listed.topic_id.clone(), leader_epoch: listed.leader_epoch }
}

fn open_segment(partition: &Partition, definition: &Definition, listed: &Listed) -> Consuming {
    let key = SegmentKey { table_incarnation: partition.table.0, ordinal: listed.ordinal.0, generation: 0 };
    let (columns, shards) = (definition.columns.clone(), &partition.services.shards);
    Consuming::new(
        listed.sequence,
        listed.start,
        listed.created_ms.unwrap_or(0),
        ConsumingSegment::new(&listed.name, key, partition.id, columns, shards),
    )
}

fn loaded(partition: &Partition, listed: &Listed) -> Option<Arc<SegmentHandle>> {
    partition.services.replicas.handle(partition.table, listed.ordinal, listed.file.as_ref()?.generation)
}

/// A snapshot is usable if it covers the committed segments up to some sequence, and nothing else.
fn read_snapshot(partition: &Partition, rules: &KeyRules, timeline: &Timeline) -> Option<Snapshot> {
    rules.upsert.as_ref().filter(|upsert| upsert.snapshots)?;
    let bytes = fs::read(partition.dir().join(SNAPSHOT_FILE)).ok()?;
    let fits = |snapshot: &Snapshot| {
        let last = snapshot::last_sequence(snapshot);
        let key = |listed: &Listed| Some(snapshot::key(listed.sequence, listed.file.as_ref()?.generation.0));
        let mut covered = timeline.since(0).iter().take_while(|listed| Some(listed.sequence) <= last);
        covered.all(|listed| key(listed).is_some_and(|key| snapshot.contains_key(&key)))
    };
    let snapshot = snapshot::decode(rules.fingerprint(), &bytes).filter(fits);
    let (table, partition) = (&partition.table_name, partition.id);
    match &snapshot {
        Some(snapshot) => tracing::info!(%table, partition, segments = snapshot.len(), "restoring an upsert snapshot"),
        None => tracing::warn!(%table, partition, "the upsert snapshot is damaged or outdated; reading all rows"),
    }
    snapshot
}

fn write_snapshot(partition: &Partition, keys: &PrimaryKeys, files: &BTreeMap<u64, Arc<SegmentHandle>>) {
    let Some(bytes) = keys.snapshot(|sequence| files[&sequence].key().generation) else { return };
    let path = partition.dir().join(SNAPSHOT_FILE);
    let partial = path.with_extension("new");
    let written = fs::create_dir_all(partition.dir()).and_then(|()| fs::write(&partial, bytes));
    if let Err(error) = written.and_then(|()| fs::rename(&partial, &path)) {
        tracing::warn!(%error, file = %path.display(), "cannot write the upsert snapshot; a restart will be slower");
    }
}
