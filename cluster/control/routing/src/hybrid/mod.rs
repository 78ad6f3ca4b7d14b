//! How a hybrid table is divided between its halves, as one version of the catalog records it.
//!
//! The watermark is a time together with the REALTIME segments that were committed when it last moved. A row of any other
//! segment stays visible however old it is, so the move to offline never has to wait for a partition.

mod ranges;
mod split;
#[cfg(test)]
mod tests;

pub use ranges::TimeRanges;
pub use split::{FUTURE_MS, NullTimes, PushSurvey, Pushed, Split, Watermark, has_future_times};

use cluster_catalog::command::PutRecord;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::replacement::REWRITE_KEY_SUFFIX;
use cluster_catalog::state::{Subject, TombstoneReason};
use cluster_catalog::{Body, Segment, State, Table};
use cluster_types::{TableConfig, TableIncarnation, TableType, TableVersion};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use split::{Moved, place_in_stream};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const HOUR_MS: i64 = 3_600_000;

/// A record of the REALTIME half: the end of its namespace, and its key.
type Key = (&'static str, &'static str);

/// Deleting the task's metadata resets these two.
const WATERMARK: Key = ("RealtimeToOfflineSegmentsTask", "watermark");
/// The watermark's time alone, which is all that nodes below feature level 5 read and write.
const WATERMARK_MS: Key = ("RealtimeToOfflineSegmentsTask", "watermarkMs");
const SURVEY: Key = ("hybrid", "survey");
const RETENTION: Key = ("hybrid", "retention");

/// A value that is void once the OFFLINE half is another table.
#[derive(Serialize, Deserialize)]
struct Stored<T> {
    offline: TableIncarnation,
    version: TableVersion,
    value: T,
}

/// The length of the last push period, which may be incomplete.
pub fn push_period_ms(config: &TableConfig) -> i64 {
    let batch = config.ingestion_config.as_ref().and_then(|ingestion| ingestion.other.get("batchIngestionConfig"));
    let frequency = batch
        .and_then(|batch| batch["segmentIngestionFrequency"].as_str())
        .or_else(|| config.segments_config.other.get("segmentPushFrequency")?.as_str());
    if frequency.is_some_and(|name| name.eq_ignore_ascii_case("hourly")) { HOUR_MS } else { 24 * HOUR_MS }
}

#[non_exhaustive]
pub struct Hybrid<'a> {
    pub state: &'a State,
    pub offline: &'a Table,
    pub realtime: &'a Table,
    pub split: Split<'a>,
    /// The survey is of this version of the OFFLINE half.
    pub is_surveyed: bool,
}

impl<'a> Hybrid<'a> {
    /// Takes either half. `None` if there is no other.
    pub fn of(state: &'a State, table: &Table) -> Option<Hybrid<'a>> {
        let half = |kind: TableType| state.table_by_name(&format!("{}_{}", table.raw_name(), kind.name()));
        Some(Hybrid::new(state, half(TableType::Offline)?, half(TableType::Realtime)?))
    }

    pub fn new(state: &'a State, offline: &'a Table, realtime: &'a Table) -> Hybrid<'a> {
        let split = Split {
            offline: offline.segments().map(|segment| &**segment).collect(),
            realtime: realtime.segments().map(|segment| &**segment).collect(),
            push_period_ms: offline.config().map_or(24 * HOUR_MS, push_period_ms),
            fixed_ms: realtime.stream().time_boundary_ms(),
            ..Split::default()
        };
        let mut hybrid = Hybrid { state, offline, realtime, split, is_surveyed: false };
        if let Some(stored) = hybrid.stored(SURVEY) {
            hybrid.is_surveyed = stored.version == offline.version;
            hybrid.split.survey = Some(stored.value);
        }
        hybrid.split.watermark = hybrid.stored(WATERMARK).map(|stored| stored.value).unwrap_or_default();
        if let Some(watermark) = hybrid.watermark_of_older_node() {
            hybrid.split.watermark = watermark;
        }
        hybrid
    }

    /// The OFFLINE half, if its survey is outdated or depends on rows that the stream may still get. Reads no segments.
    pub fn unsurveyed_offline_half(state: &'a State, realtime: &'a Table) -> Option<&'a Table> {
        let offline = &**state.table_by_name(&format!("{}_OFFLINE", realtime.raw_name()))?;
        let hybrid = Hybrid { state, offline, realtime, split: Split::default(), is_surveyed: false };
        let is_final = |of: Stored<PushSurvey>| {
            of.version == offline.version && of.value.stream_start_ms.is_none() && !of.value.is_rounding_open
        };
        (!hybrid.stored(SURVEY).is_some_and(is_final)).then_some(offline)
    }

    /// An older node records only the time. It has copied from the segments that were committed by then.
    fn watermark_of_older_node(&self) -> Option<Watermark> {
        let record = self.state.record(&self.namespace(WATERMARK_MS), WATERMARK_MS.1)?;
        let end_ms: i64 = record.value.parse().ok()?;
        if Some(end_ms) == self.split.watermark.moved_ms() || record.updated_ms < self.offline.created_ms {
            return None;
        }
        // Written together, they are of a move to an OFFLINE half that was dropped before this one was undeleted.
        if self.state.record(&self.namespace(WATERMARK), WATERMARK.1).is_some_and(|of| of.version == record.version) {
            return None;
        }
        Some(self.split.moved_by_older_node(end_ms, record.updated_ms)?.watermark)
    }

    /// The first of a deleted REALTIME segment's `times` that an older node may or may not have copied.
    pub fn first_untracked_ms(&self, name: &str, deleted_ms: i64, times: Range<i64>) -> Option<i64> {
        let watermark = &self.split.watermark;
        let (moved_at_ms, end_ms) = watermark.moved.as_ref()?.untracked?;
        let hidden = (deleted_ms <= moved_at_ms).then(|| times.start.max(self.window_end_before(deleted_ms)));
        let doubled = (!watermark.lists(name)).then(|| watermark.replaced.first_gap(times.start));
        hidden.into_iter().chain(doubled).min().filter(|time| *time < times.end.min(end_ms))
    }

    /// A lower bound of the watermark at a log time, from the task's outputs, which are named `table_start_end_number`.
    fn window_end_before(&self, log_time_ms: i64) -> i64 {
        let prefix = format!("{}_", self.offline.raw_name());
        let is_output = |segment: &Segment| segment.generation.0 == 0 && segment.key.ends_with(REWRITE_KEY_SUFFIX);
        let outputs = self.offline.segments().filter(|segment| segment.created_ms < log_time_ms && is_output(segment));
        let ends = outputs.filter_map(|of| of.name.strip_prefix(&prefix)?.split('_').nth(1)?.parse::<i64>().ok());
        ends.max().unwrap_or(i64::MIN)
    }

    /// The split once the committed rows before `end_ms` are copied.
    pub fn moved_until(&self, end_ms: i64) -> Split<'a> {
        let sequences = self.realtime.stream().partitions().map(|of| (of.id, of.first_open().sequence));
        let mut split = self.split.moved_until(end_ms, sequences.collect());
        // A deleted segment may be restored.
        let tombstones = self.state.tombstones().filter(|tombstone| tombstone.table == self.realtime.incarnation);
        let (mut deleted, mut dropped) = (BTreeSet::new(), BTreeMap::new());
        for tombstone in tombstones {
            let Subject::Segment { name, .. } = &tombstone.subject else { continue };
            deleted.insert(name.as_str());
            // The rows of a replaced segment are copied from its successor.
            if tombstone.reason == TombstoneReason::Dropped && self.realtime.segment(name).is_none() {
                dropped.insert(name.as_str(), tombstone.dropped_ms);
            }
        }
        split.watermark.note_deleted(&self.split.watermark, &dropped);
        split.watermark.retain_names(|name| self.realtime.segment(name).is_some() || deleted.contains(name));
        split
    }

    /// A conflict if the watermark was written since this version of the catalog.
    pub fn put_watermark(&self, watermark: &Watermark) -> Transaction {
        let version = self.state.record(&self.namespace(WATERMARK), WATERMARK.1).map_or(0, |record| record.version);
        let mut changes = Transaction::default();
        changes.command(self.put(WATERMARK, Some(self.to_json(watermark)), Some(version)));
        changes.command(self.put(WATERMARK_MS, watermark.moved_ms().map(|time| time.to_string()), None));
        changes
    }

    pub fn put_survey(&self, survey: &PushSurvey) -> Body {
        self.put(SURVEY, Some(self.to_json(survey)), None)
    }

    /// The times that the last retention run found expired in the REALTIME half only, if it had to keep segments.
    pub fn retention_wait(&self) -> Option<Range<i64>> {
        Some(self.stored(RETENTION)?.value)
    }

    pub fn put_retention_wait(&self, times: Option<&Range<i64>>) -> Body {
        self.put(RETENTION, times.map(|times| self.to_json(times)), None)
    }

    /// The REALTIME segments that end within `times` and have rows that the OFFLINE half lacks.
    pub fn uncopied_within(&self, times: Range<i64>) -> impl Iterator<Item = &'a Segment> {
        self.split.uncopied().filter(move |segment| segment.max_time_ms.is_some_and(|max| times.contains(&max)))
    }

    /// How many expired segments of a table wait for its OFFLINE half to get their rows.
    pub fn waiting_segments(state: &State, table: &Table) -> usize {
        let hybrid = (table.table_type() == TableType::Realtime).then(|| Hybrid::of(state, table)).flatten();
        hybrid.and_then(|hybrid| Some(hybrid.uncopied_within(hybrid.retention_wait()?).count())).unwrap_or(0)
    }

    /// Minions may write these namespaces, and they are deleted with their table.
    fn namespace(&self, key: Key) -> String {
        format!("task.table.{}.{}", self.realtime.incarnation, key.0)
    }

    fn stored<T: DeserializeOwned>(&self, key: Key) -> Option<Stored<T>> {
        let stored = serde_json::from_str::<Stored<T>>(&self.state.record(&self.namespace(key), key.1)?.value);
        let stored = stored.inspect_err(|error| {
            tracing::error!(table = self.realtime.name, record = key.1, %error, "cannot read a catalog record");
        });
        stored.ok().filter(|stored| stored.offline == self.offline.incarnation)
    }

    fn to_json(&self, value: &impl Serialize) -> String {
        let stored = Stored { offline: self.offline.incarnation, version: self.offline.version, value };
        serde_json::to_string(&stored).expect("its keys are strings and numbers")
    }

    fn put(&self, key: Key, value: Option<String>, if_version: Option<u64>) -> Body {
        Body::PutRecord(PutRecord { namespace: self.namespace(key), key: key.1.to_owned(), value, if_version })
    }
}

impl<'a> Split<'a> {
    /// The split after an older node has moved the watermark to `end_ms` at the log time `at_ms`.
    fn moved_by_older_node(&self, end_ms: i64, at_ms: i64) -> Option<Split<'a>> {
        let newest_ms = self.offline.iter().filter_map(|of| of.max_time_ms).filter(|max| *max < end_ms).max()?;
        let (mut sequences, mut names) = (BTreeMap::new(), BTreeSet::new());
        for segment in &self.realtime {
            match place_in_stream(&segment.name) {
                None => drop(names.insert(segment.name.to_string())),
                Some((partition, sequence)) if segment.created_ms <= at_ms => {
                    let next = sequences.entry(partition).or_insert(0);
                    *next = sequence.saturating_add(1).max(*next);
                }
                Some(_) => {}
            }
        }
        // Nothing says which of the rows before that node's time boundary were pushed.
        let hidden = i64::MIN..newest_ms.saturating_sub(self.push_period_ms) + 1;
        let null_times = self.null_times() != Some(NullTimes::Pushed);
        let watermark = Watermark {
            replaced: self.watermark.replaced.with([hidden]),
            moved: Some(Moved {
                end_ms,
                sequences,
                names,
                null_times,
                next_ms: Some(end_ms),
                untracked: Some((at_ms, end_ms)),
                null_times_pending: !self.watermark.decides_null_times(),
                null_times_missed_ms: self.watermark.moved.as_ref().and_then(|moved| moved.null_times_missed_ms),
                ..Moved::default()
            }),
        };
        Some(Split { watermark, ..self.clone() })
    }
}
