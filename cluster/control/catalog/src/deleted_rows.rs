//! The rows that `DELETE` has hidden in segment files.
//!
//! Only row numbers are stored, never the predicate: its literals would outlive the rows in the log and its snapshots.
//! A segment generation's bitmaps stay for as long as its file does.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use cluster_types::feature_level;
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation, TableVersion};
use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};

use crate::check::invalid;
use crate::jobs::Transaction;
use crate::realtime::Position;
use crate::records::{PutRecord, Record};
use crate::state::{Subject, TombstoneReason};
use crate::{Outcome, Rejection, Segment, State, Table, Tombstone};

/// Bitmaps by `table/ordinal/generation/part`.
const ROWS: &str = "deleted.rows";
/// An empty record for each `table/` and `table/rows-partition`, and a [`Cutoff`] for each `table/partition`.
const LATEST: &str = "deleted.latest";
/// The prefix of the job steps that hold a [`Part`] until it is hidden.
pub const STAGED: &str = "rows/";
/// The job step with the log index at which its rows were hidden.
pub const HIDDEN_AT: &str = "hiddenAt";
/// The bitmap of this many rows always fits a record.
const PART_ROWS: u32 = 1 << 20;
/// How long a file with deleted rows outlives its replacement, for queries that other nodes have already routed.
pub const ERASE_WINDOW_MS: u64 = 5_000;

/// Some rows to delete from one segment generation.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    table: TableIncarnation,
    ordinal: SegmentOrdinal,
    generation: Generation,
    /// Stays encoded, so that the state does not depend on how a later version would encode it.
    rows: String,
}

impl Part {
    pub fn split(table: TableIncarnation, segment: &Segment, mut rows: RoaringBitmap) -> Vec<Part> {
        let mut parts = Vec::new();
        while let Some(first) = rows.min() {
            let mut part = RoaringBitmap::new();
            part.insert_range(first..=first | (PART_ROWS - 1));
            part &= &rows;
            rows -= &part;
            parts.push(Part { table, ordinal: segment.ordinal, generation: segment.generation, rows: encode(part) });
        }
        parts
    }

    /// An upper bound of its size in a command.
    pub fn bytes(&self) -> usize {
        self.rows.len() + 256
    }
}

/// The first segment of a stream partition that a `DELETE` did not search.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cutoff {
    pub partition: u32,
    pub sequence: u64,
    pub start: Position,
}

/// A table as a `DELETE` searched it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SearchedTable {
    pub table: TableIncarnation,
    /// Set if a new segment could hold copies of the rows.
    pub if_version: Option<TableVersion>,
    pub cutoffs: Vec<Cutoff>,
    /// Set if later rows depend on earlier ones. Servers consume again from the cutoffs, so nothing may be sealed since.
    pub has_keys: bool,
}

/// Hides the rows that a job has staged, all at once, and ends the recovery window of the tables' deleted segments.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HideRows {
    pub job: String,
    pub tables: Vec<SearchedTable>,
}

/// A segment generation, and how many bitmaps it had when it was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReadSegment {
    pub ordinal: SegmentOrdinal,
    pub generation: Generation,
    pub deleted_parts: usize,
}

impl State {
    /// The log index of the table's latest `DELETE`.
    pub fn last_delete(&self, table: TableIncarnation) -> Option<u64> {
        Some(self.records.get(LATEST)?.get(&format!("{table}/"))?.version)
    }

    /// The log time of the table's latest `DELETE`.
    pub fn last_delete_ms(&self, table: TableIncarnation) -> Option<i64> {
        Some(self.records.get(LATEST)?.get(&format!("{table}/"))?.updated_ms)
    }

    /// Where the table's latest `DELETE` ended in a partition, and its log time.
    pub fn delete_cutoff(&self, table: TableIncarnation, partition: u32) -> Option<(Cutoff, i64)> {
        let record = self.records.get(LATEST)?.get(&format!("{table}/{partition}"))?;
        Some((serde_json::from_str(&record.value).expect("`hide_rows` wrote it"), record.updated_ms))
    }

    /// Whether any file of the table has hidden rows.
    pub fn has_deleted_rows(&self, table: TableIncarnation) -> bool {
        self.records.contains_key(ROWS) && self.with_prefix(ROWS, format!("{table}/")).next().is_some()
    }

    /// Grows with every `DELETE` that hides rows of this generation.
    pub fn deleted_parts(&self, table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation) -> usize {
        self.with_prefix(ROWS, prefix(table, ordinal, generation)).count()
    }

    /// The visible segments with hidden rows, and the log index of the first `DELETE` that hid some.
    pub fn segments_to_erase(&self, table: &Table) -> BTreeMap<SegmentOrdinal, u64> {
        let visible = |key: &str| {
            let segment = table.segment_by_ordinal(SegmentOrdinal(key.split('/').nth(1)?.parse().ok()?))?;
            key.starts_with(&prefix(table.incarnation, segment.ordinal, segment.generation)).then_some(segment.ordinal)
        };
        let mut found = BTreeMap::new();
        for (key, part) in self.with_prefix(ROWS, format!("{}/", table.incarnation)) {
            if let Some(first) = visible(key).map(|ordinal| found.entry(ordinal).or_insert(u64::MAX)) {
                *first = part.version.min(*first);
            }
        }
        found
    }

    /// The log index of the latest `DELETE` that hid rows of this stream partition.
    pub fn last_delete_in(&self, table: TableIncarnation, partition: u32) -> Option<u64> {
        Some(self.records.get(LATEST)?.get(&format!("{table}/rows-{partition}"))?.version)
    }

    pub fn deleted_rows(
        &self,
        table: TableIncarnation,
        ordinal: SegmentOrdinal,
        generation: Generation,
    ) -> RoaringBitmap {
        self.deleted_rows_until(table, ordinal, generation, u64::MAX)
    }

    /// The rows that the commands up to `index` have hidden.
    pub fn deleted_rows_until(
        &self,
        table: TableIncarnation,
        ordinal: SegmentOrdinal,
        generation: Generation,
        index: u64,
    ) -> RoaringBitmap {
        let parts =
            self.with_prefix(ROWS, prefix(table, ordinal, generation)).filter(|(_, part)| part.version <= index);
        parts.fold(RoaringBitmap::new(), |all, (_, part)| all | decode(&part.value).expect("`hide_rows` checked it"))
    }

    pub fn read_segment(&self, table: TableIncarnation, segment: &Segment) -> ReadSegment {
        let Segment { ordinal, generation, .. } = *segment;
        ReadSegment { ordinal, generation, deleted_parts: self.deleted_parts(table, ordinal, generation) }
    }

    /// Keeps a copy that was made before a `DELETE` from being published after it.
    pub(crate) fn expect_unchanged(&self, table: TableIncarnation, read: &ReadSegment) -> Result<(), Rejection> {
        let segment = require_generation(self.require_table(table)?, read.ordinal, read.generation)?;
        let found = self.deleted_parts(table, read.ordinal, read.generation);
        expect(|| format!("the list of deleted rows of `{}`", segment.name), read.deleted_parts as u64, found as u64)
    }

    pub(crate) fn hide_rows(&mut self, body: &HideRows) -> Result<Outcome, Rejection> {
        self.require_level(feature_level::DELETE, "DELETE")?;
        let job = self.jobs.get(&body.job).filter(|job| !job.status.is_finished()).cloned();
        let job = job.ok_or_else(|| invalid("DELETE", format!("its job `{}` has ended; run it again", body.job)))?;
        let mut unstage = Transaction::default();
        for (number, (step, json)) in job.steps(STAGED).enumerate() {
            let part: Part = serde_json::from_str(json).map_err(|error| invalid(step, error.to_string()))?;
            let table = self.require_table(part.table)?;
            let segment = require_generation(table, part.ordinal, part.generation)?;
            if decode(&part.rows).and_then(|rows| rows.max()).is_none_or(|last| u64::from(last) >= segment.rows) {
                return Err(invalid(step, format!("these are not rows of `{}`", segment.name)));
            }
            if let Some(offsets) = table.stream().offsets(part.ordinal) {
                self.set_record(LATEST, format!("{}/rows-{}", part.table, offsets.partition), Some(String::new()))?;
            }
            let key = format!("{}{}-{number}", prefix(part.table, part.ordinal, part.generation), self.applied_index);
            self.set_record(ROWS, key, Some(part.rows))?;
            unstage.delete_step(&job.id, step);
        }
        body.tables.iter().try_for_each(|searched| self.record_delete(searched))?;
        unstage.put_step(&job.id, HIDDEN_AT, &self.applied_index);
        self.transact(&unstage)
    }

    fn record_delete(&mut self, searched: &SearchedTable) -> Result<(), Rejection> {
        let (id, table) = (searched.table, self.require_table(searched.table)?.clone());
        expect(|| format!("table `{}`", table.name), searched.if_version.unwrap_or(table.version).0, table.version.0)?;
        for cutoff in &searched.cutoffs {
            if let Some(partition) = table.stream().partition(cutoff.partition)
                && searched.has_keys
                && self.last_delete_in(id, partition.id) == Some(self.applied_index)
            {
                expect(|| format!("partition {}", partition.id), cutoff.sequence, partition.consuming.sequence)?;
            }
            if self.delete_cutoff(id, cutoff.partition).is_none_or(|(latest, _)| latest.sequence <= cutoff.sequence) {
                self.set_record(LATEST, format!("{id}/{}", cutoff.partition), serde_json::to_string(cutoff).ok())?;
            }
        }
        self.set_record(LATEST, format!("{id}/"), Some(String::new()))?;
        // Nobody searched these files, so any of them may hold the rows.
        for tombstone in self.tombstones.clone().values().filter(|tombstone| tombstone.table == id) {
            self.tombstones.insert(tombstone.id, Arc::new(self.unrecoverable(Tombstone::clone(tombstone))));
        }
        self.change(id, |_| ());
        Ok(())
    }

    /// A file with hidden rows gets no recovery window.
    pub(crate) fn limit_recovery(&self, tombstone: Tombstone) -> Tombstone {
        match tombstone.subject {
            Subject::Segment { slot: Some((ordinal, at)), .. }
                if self.deleted_parts(tombstone.table, ordinal, at) > 0 =>
            {
                self.unrecoverable(tombstone)
            }
            _ => tombstone,
        }
    }

    fn unrecoverable(&self, tombstone: Tombstone) -> Tombstone {
        let window_ms = if self.topology.nodes().len() > 1 { ERASE_WINDOW_MS } else { ERASE_WINDOW_MS / 10 };
        let delete_after_ms = tombstone.delete_after_ms.min(self.log_time_ms.saturating_add_unsigned(window_ms));
        Tombstone { reason: TombstoneReason::Abandoned, delete_after_ms, ..tombstone }
    }

    /// Called once the tombstone's files are gone.
    pub(crate) fn forget_deleted_rows(&mut self, tombstone: &Tombstone) -> Result<(), Rejection> {
        let prefix = match tombstone.subject {
            Subject::Segment { slot: Some((ordinal, at)), key: Some(_), .. } => prefix(tombstone.table, ordinal, at),
            Subject::Segment { .. } => return Ok(()),
            Subject::Table(_) => format!("{}/", tombstone.table),
        };
        for namespace in [ROWS, LATEST] {
            let keys: Vec<_> = self.with_prefix(namespace, prefix.clone()).map(|(key, _)| key.clone()).collect();
            keys.into_iter().try_for_each(|key| self.set_record(namespace, key, None))?;
        }
        Ok(())
    }

    fn with_prefix(&self, namespace: &str, prefix: String) -> impl Iterator<Item = (&String, &Arc<Record>)> {
        let from = self.records.get(namespace).map(|records| records.range(prefix.clone()..));
        from.into_iter().flatten().take_while(move |(key, _)| key.starts_with(&prefix))
    }

    fn set_record(&mut self, namespace: &str, key: String, value: Option<String>) -> Result<(), Rejection> {
        self.put_record(&PutRecord { namespace: namespace.to_owned(), key, value, if_version: None }).map(drop)
    }
}

fn prefix(table: TableIncarnation, ordinal: SegmentOrdinal, generation: Generation) -> String {
    format!("{table}/{ordinal}/{generation}/")
}

fn expect(what: impl Fn() -> String, expected: u64, found: u64) -> Result<(), Rejection> {
    if expected == found { Ok(()) } else { Err(Rejection::Conflict { what: what(), expected, found }) }
}

fn require_generation(table: &Table, ordinal: SegmentOrdinal, generation: Generation) -> Result<&Segment, Rejection> {
    match table.segment_by_ordinal(ordinal) {
        Some(segment) if segment.generation == generation => Ok(segment),
        other => Err(Rejection::Conflict {
            what: format!("segment {ordinal} of `{}`", table.name),
            expected: generation.0.into(),
            found: other.map_or(u64::from(generation.0) + 1, |segment| segment.generation.0.into()),
        }),
    }
}

fn encode(mut rows: RoaringBitmap) -> String {
    let mut bytes = Vec::new();
    rows.optimize();
    rows.serialize_into(&mut bytes).expect("writing to memory cannot fail");
    BASE64.encode(bytes)
}

fn decode(text: &str) -> Option<RoaringBitmap> {
    RoaringBitmap::deserialize_from(&BASE64.decode(text).ok()?[..]).ok()
}
