//! Decides which expired segments an upsert or dedup table can lose without a change to its other rows.

use super::rebuild::Part;
use super::rules::is_keyed;
use crate::{Controller, Error, Result};
use cluster_catalog::command::{ExpireSegments, PutRecord, ROWS_MAX};
use cluster_catalog::deletion::Deletion;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{Body, Segment, Table};
use cluster_ingest::rewrite::StoredSegment;
use cluster_routing::key_index::{RETENTION_BLOCKERS, RetentionBlocker};
use cluster_types::upsert_config::UpsertConfig;
use cluster_types::{TableIncarnation, error_chain, feature_level};
use std::collections::BTreeSet;

impl Controller {
    /// Whether [`Controller::expire_keyed`] is the way to drop the table's expired segments.
    pub(crate) fn waits_for_consumers(&self, table: &Table) -> bool {
        is_keyed(table) && self.state().feature_level() >= feature_level::UPSERT_HISTORY
    }

    /// Drops those of `expired` that may go now, and returns how many.
    pub(crate) fn expire_keyed(&self, table: &Table, expired: &[String], now_ms: i64, window_ms: u64) -> Result<u64> {
        let (config, schema) = (table.config()?, self.schema_of(table)?);
        let upsert = config.upsert(&schema)?;
        let has_ttl = upsert.as_ref().is_some_and(UpsertConfig::has_ttl)
            || config.dedup(&schema)?.is_some_and(|dedup| dedup.ttl.is_some());
        let expired: BTreeSet<&str> = expired.iter().map(String::as_str).collect();
        let compacted =
            if upsert.is_some() { self.compact_expiring_history(table, &expired)? } else { BTreeSet::new() };
        let state = self.state();
        let Some(table) = state.table(table.incarnation) else { return Ok(0) };
        let (mut going, mut blockers) = (Vec::new(), Vec::new());
        for partition in table.stream().partitions() {
            let (segments, blocker) =
                self.removable(table, partition.id, &expired, upsert.is_some(), compacted.contains(&partition.id));
            // One whose time has begun expires by itself.
            let blocker = blocker.filter(|blocker| blocker.max_time_ms.is_none_or(|last| last > now_ms));
            blockers.extend(blocker.map(RetentionBlocker::new));
            if has_ttl && let Err(error) = self.keep_watermarks(table, partition.id, &segments) {
                let (table, partition, error) = (&table.name, partition.id, error_chain(&error));
                tracing::warn!(%table, partition, %error, "retention waits for the TTL watermarks");
                continue;
            }
            going.extend(segments.iter().map(|segment| segment.name.to_string()));
        }
        self.record_blockers(table.incarnation, &blockers)?;

        let busy = self.release_segments(table, &going, false);
        if !busy.is_empty() {
            tracing::warn!(table = %table.name, partitions = ?busy, "retention waits for consumers to load or commit");
        }

        // Meanwhile a task may have dropped some, or merged rows that have not expired into them.
        let state = self.state();
        let Some(table) = state.table(table.incarnation) else { return Ok(0) };
        let expired: BTreeSet<String> = crate::retention::expired(table, now_ms)?.into_iter().collect();
        let mut waiting = busy;
        let mut going: Vec<_> = going.iter().filter_map(|name| table.segment(name)).collect();
        going.retain(|segment| {
            let Some(offsets) = table.stream().offsets(segment.ordinal) else { return false };
            if !expired.contains(&*segment.name) {
                waiting.insert(offsets.partition);
            }
            !waiting.contains(&offsets.partition)
        });

        let (id, run) = (table.incarnation, going.len() as u64);
        for chunk in going.chunks(ROWS_MAX / 2) {
            let segments = chunk.iter().map(|segment| state.read_segment(id, segment)).collect();
            let names = chunk.iter().map(|segment| segment.name.to_string()).collect();
            let mut changes = Transaction::default();
            changes.command(Body::Deletion(Deletion::ExpectUnchanged { table: id, segments }));
            changes.command(Body::ExpireSegments(ExpireSegments { table: id, names, run, approved: true, window_ms }));
            self.propose(Body::Transaction(changes))?;
        }
        Ok(run)
    }

    /// The expired segments of a partition up to the first that another one blocks, and that blocker.
    fn removable<'a>(
        &self,
        table: &'a Table,
        partition: u32,
        expired: &BTreeSet<&str>,
        is_upsert: bool,
        is_history_compacted: bool,
    ) -> (Vec<&'a Segment>, Option<&'a Segment>) {
        let committed = || {
            let listed = table.stream().committed(partition);
            listed.filter_map(|(at, offsets)| Some((&**table.segment_by_ordinal(at)?, offsets.is_history())))
        };
        let is_expired = |segment: &Segment| expired.contains(&*segment.name);
        // A loaded row may also have lost against an earlier one.
        let history = committed().filter(|(segment, is_loaded)| *is_loaded && !is_expired(segment));
        let mut kept: Vec<&Segment> = history.map(|(segment, _)| segment).collect();
        let mut going = Vec::new();
        for (segment, is_loaded) in committed() {
            if !is_expired(segment) {
                kept.extend((!is_loaded).then_some(segment));
                continue;
            }
            if is_loaded && is_history_compacted {
                going.push(segment);
                continue;
            }
            // A replaced row would come back without the row that replaced it.
            let blocker = kept.drain(..).find(|kept| is_upsert && self.may_have_replaced_rows(table, kept));
            if blocker.is_some() {
                return (going, blocker);
            }
            going.push(segment);
        }
        (going, None)
    }

    /// Stores the TTL watermarks in the files that would otherwise derive them from the rows that are `going`.
    fn keep_watermarks(&self, table: &Table, partition: u32, going: &[&Segment]) -> Result<()> {
        let going: BTreeSet<_> = going.iter().map(|segment| segment.ordinal).collect();
        let mut follows_gap = false;
        for segment in table.stream().committed(partition).filter_map(|(at, _)| table.segment_by_ordinal(at)) {
            if going.contains(&segment.ordinal) {
                follows_gap = true;
            } else if follows_gap {
                // Without a current row it may have only out-of-order ones, which a replay skips.
                follows_gap = self.current_rows(table, segment)?.is_empty();
                let Some(watermarks) = self.missing_watermarks(table, segment)? else { continue };
                let copy = self.local_copy(&segment.name, &segment.key, segment.bytes)?;
                let all = Part { name: segment.name.to_string(), rows: (0..segment.rows as u32).collect() };
                self.rebuild(table, segment, &StoredSegment::open(&copy.path)?, vec![all], Some(&watermarks))?;
            }
        }
        Ok(())
    }

    fn may_have_replaced_rows(&self, table: &Table, segment: &Segment) -> bool {
        let warn = |error: &Error| {
            tracing::warn!(segment = %segment.name, error = %error_chain(error), "retention keeps the later segments");
        };
        self.current_rows(table, segment).inspect_err(warn).map_or(true, |current| current.len() < segment.rows)
    }

    fn record_blockers(&self, table: TableIncarnation, blockers: &[RetentionBlocker]) -> Result<()> {
        // Fits a record.
        const BLOCKERS_MAX: usize = 1_000;
        let listed = &blockers[..blockers.len().min(BLOCKERS_MAX)];
        let value = (!listed.is_empty()).then(|| serde_json::json!(listed).to_string());
        self.put_table_record(RETENTION_BLOCKERS, table, value)
    }

    /// Also removes the records of dropped tables.
    pub(crate) fn put_table_record(
        &self,
        namespace: &str,
        table: TableIncarnation,
        value: Option<String>,
    ) -> Result<()> {
        let state = self.state();
        let is_dropped = |key: &&str| key.parse().is_ok_and(|id| state.table(TableIncarnation(id)).is_none());
        let dropped = state.records(namespace).map(|(key, _)| key).filter(is_dropped);
        for (key, value) in dropped.map(|key| (key.to_owned(), None)).chain([(table.to_string(), value)]) {
            if state.record(namespace, &key).map(|record| &record.value) != value.as_ref() {
                let namespace = namespace.to_owned();
                self.propose(Body::PutRecord(PutRecord { namespace, key, value, if_version: None }))?;
            }
        }
        Ok(())
    }
}
