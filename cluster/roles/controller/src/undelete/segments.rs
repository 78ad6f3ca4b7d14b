//! Selects deleted segments, verifies their files and adds them back to their table.

use crate::push::{SegmentFile, Verified, is_readable_as, new_segment, open};
use crate::tables::REPLACE_WINDOW_MS;
use crate::{Controller, Error, Result};
use cluster_catalog::command::ROWS_MAX;
use cluster_catalog::deletion::Deletion;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::replacement::REWRITE_KEY_SUFFIX;
use cluster_catalog::state::{Subject, TombstoneReason};
use cluster_catalog::{Body, NewSegment, State, Table, Tombstone};
use cluster_ingest::TimeColumn;
use cluster_routing::hybrid::Hybrid;
use cluster_types::feature_level;
use cluster_types::{Generation, Schema, SegmentOrdinal};
use std::collections::{BTreeMap, BTreeSet};

/// Which deleted segments of a table to restore.
#[derive(Debug)]
#[non_exhaustive]
pub enum SegmentSelection {
    /// The most recently deleted segment of each name.
    Names(BTreeSet<String>),
    /// By tombstone id.
    Ids(BTreeSet<u64>),
    /// Every deleted segment whose name is free. Excludes replaced segments, which would duplicate rows.
    All,
}

#[derive(Clone, Copy)]
struct Deleted<'a> {
    id: u64,
    reason: TombstoneReason,
    dropped_ms: i64,
    name: &'a str,
    key: &'a str,
    bytes: u64,
    slot: (SegmentOrdinal, Generation),
}

impl<'a> Deleted<'a> {
    fn of(tombstone: &'a Tombstone) -> Option<Self> {
        let Subject::Segment { name, slot, key, bytes } = &tombstone.subject else { return None };
        Some(Deleted {
            id: tombstone.id,
            reason: tombstone.reason,
            dropped_ms: tombstone.dropped_ms,
            name,
            key: key.as_deref()?,
            bytes: *bytes,
            slot: (*slot)?,
        })
    }
}

impl Controller {
    /// Checks all selected segments, then restores them in atomic batches of [`ROWS_MAX`].
    pub fn undelete_segments(
        &self,
        table: &Table,
        selection: &SegmentSelection,
        dry_run: bool,
    ) -> Result<Vec<NewSegment>> {
        let tombstones = self.recoverable();
        let deleted = tombstones.iter().filter(|t| t.table == table.incarnation).filter_map(|t| Deleted::of(t));
        let schema = self.schema_of(table)?;
        let (mut names, mut segments) = (BTreeSet::new(), Vec::new());
        let mut with_null_times = BTreeSet::new();
        let deleted: Vec<_> = deleted.collect();
        let dropped = deleted.iter().filter(|segment| segment.reason == TombstoneReason::Dropped);
        let dropped_ms: BTreeMap<_, _> = dropped.map(|segment| (segment.name, segment.dropped_ms)).collect();
        for segment in select(table, &deleted, selection)? {
            if table.segment(segment.name).is_some() {
                let advice = "; delete it first, then undelete the older one by its id";
                return Err(Error::Exists { what: "segment", name: segment.name.to_owned(), advice });
            }
            if segment.reason == TombstoneReason::Replaced
                && let Some(merged) = table.segments().find(|later| {
                    later.name.starts_with("merged_")
                        && later.key.ends_with(REWRITE_KEY_SUFFIX)
                        && later.created_ms >= segment.dropped_ms
                })
            {
                let (old, new) = (segment.name, &merged.name);
                return Err(Error::Refused(format!(
                    "`{new}` may have the rows of `{old}`, which would then count twice"
                )));
            }
            if !names.insert(segment.name) {
                return Err(Error::Invalid(format!("two ids are versions of segment `{}`; choose one", segment.name)));
            }
            let (entry, has_null_times) = self.read_deleted(table, &schema, segment)?;
            with_null_times.extend(has_null_times.then_some(segment.name));
            segments.push((segment.id, entry));
        }
        crate::realtime::rules::check_added(table, names.into_iter())?;
        check_watermark(&self.state(), table, &segments, &dropped_ms, &with_null_times)?;
        if !dry_run {
            for batch in segments.chunks(ROWS_MAX) {
                let mut body = Body::Deletion(Deletion::UndeleteSegments {
                    table: table.incarnation,
                    segments: batch.to_vec(),
                    window_ms: REPLACE_WINDOW_MS,
                });
                if let Some(mut changes) = check_watermark(&self.state(), table, batch, &dropped_ms, &with_null_times)?
                {
                    changes.command(body);
                    body = Body::Transaction(changes);
                }
                self.propose(body)?;
            }
        }
        Ok(segments.into_iter().map(|(_, segment)| segment).collect())
    }

    /// Verifies a deleted segment's file and rebuilds its catalog entry from the footer. Also returns whether it may
    /// have rows without a time.
    fn read_deleted(&self, table: &Table, schema: &Schema, deleted: Deleted<'_>) -> Result<(NewSegment, bool)> {
        let Deleted { name, key, slot, .. } = deleted;
        let copy = self.local_copy(name, key, deleted.bytes)?;
        let path = copy.path.clone();
        let (segment, bytes) = open(&path, name)?;
        let can_cast = self.state().feature_level() >= feature_level::SEGMENT_CASTS;
        for column in segment.columns() {
            if schema.column(column.name()).is_some_and(|field| !is_readable_as(column, field, can_cast)) {
                return Err(Error::Invalid(format!(
                    "column `{}` has changed type since segment `{name}` was built; change the schema back first",
                    column.name()
                )));
            }
        }
        let file = SegmentFile { name: name.to_owned(), path, checked: true };
        let verified = Verified { file, segment, bytes, slot, key: key.to_owned(), inputs: Vec::new() };
        let time_column = self.ranged_time_column(table, schema)?;
        let entry = new_segment(&verified, schema, time_column)?;
        let has_null_times = time_column.and_then(|name| schema.column(name)).is_some_and(|field| {
            // Queries take the column's default value for a null time too.
            let default_ms = TimeColumn::of(field).and_then(|format| format.millis(&field.default_null));
            let may_have_default =
                default_ms.is_some() && (entry.min_time_ms..=entry.max_time_ms).contains(&default_ms);
            may_have_default || verified.segment.column(&field.name).is_none_or(|column| column.has_nulls())
        });
        Ok((NewSegment { ordinal: None, generation: None, ..entry }, has_null_times))
    }
}

/// Returns a write that conflicts with a running move to offline, which would pass the segments without copying them.
fn check_watermark(
    state: &State,
    table: &Table,
    segments: &[(u64, NewSegment)],
    dropped_ms: &BTreeMap<&str, i64>,
    with_null_times: &BTreeSet<&str>,
) -> Result<Option<Transaction>> {
    let hybrid = Hybrid::of(state, table).filter(|hybrid| hybrid.realtime.incarnation == table.incarnation);
    let Some(hybrid) = hybrid else { return Ok(None) };
    let watermark = &hybrid.split.watermark;
    for (_, segment) in segments {
        if let Some(dropped_ms) = dropped_ms.get(segment.name.as_str()) {
            check_not_missed(&hybrid, segment, *dropped_ms)?;
            if with_null_times.contains(segment.name.as_str())
                && watermark.missed_null_times(&segment.name, *dropped_ms)
            {
                return Err(Error::Refused(format!(
                    "the move to offline copied the rows without a time while `{}` was deleted, so its own would stay \
                     hidden; upload the deep store's file `{}` to another table, and send the missing rows to the \
                     stream again. Undelete other segments by name",
                    segment.name, segment.key
                )));
            }
        } else if watermark.moved_ms().is_some() {
            // The catalog does not record which segment took its rows, so nothing tells whether they were copied.
            return Err(Error::Refused(format!(
                "`{}` was replaced and the move to offline has run, so its rows could stay hidden or count twice; \
                 undelete the segment that replaced it, or upload the deep store's file `{}` to another table",
                segment.name, segment.key
            )));
        }
    }
    let can_conflict = state.feature_level() >= feature_level::HYBRID_WATERMARK;
    Ok(can_conflict.then(|| hybrid.put_watermark(watermark)))
}

/// The watermark has one time for all segments, so it cannot take back one that was copied up to an earlier time.
fn check_not_missed(hybrid: &Hybrid<'_>, segment: &NewSegment, dropped_ms: i64) -> Result<()> {
    let Some(min_ms) = segment.min_time_ms else { return Ok(()) };
    let times = min_ms..segment.max_time_ms.unwrap_or(i64::MAX).saturating_add(1);
    if let Some(time_ms) = hybrid.first_untracked_ms(&segment.name, dropped_ms, times.clone()) {
        return Err(Error::Refused(format!(
            "an earlier release ran the move to offline and did not record whether it copied `{}`, so its rows could \
             stay hidden or count twice; upload the deep store's file `{}` to another table, and load the rows from \
             time {time_ms} (epoch milliseconds) on that the OFFLINE half lacks. Undelete other segments by name",
            segment.name, segment.key
        )));
    }
    let Some(missed) = hybrid.split.watermark.missed_times(&segment.name, dropped_ms, times) else { return Ok(()) };
    Err(Error::Refused(format!(
        "the move to offline passed rows of `{}` while it was deleted, so they would stay hidden; upload the deep \
         store's file `{}` to another table, and send the missing rows from time {} (epoch milliseconds) on to the \
         stream again. Undelete other segments by name",
        segment.name, segment.key, missed.start
    )))
}

/// `deleted` is in ascending order of id.
fn select<'a>(table: &Table, deleted: &[Deleted<'a>], selection: &SegmentSelection) -> Result<Vec<Deleted<'a>>> {
    let latest: BTreeMap<&str, Deleted<'a>> = deleted.iter().map(|segment| (segment.name, *segment)).collect();
    let missing = |name: String| Error::NotFound {
        what: "deleted segment",
        name,
        hint: format!(" or is past its recovery window; see `gamay segment deleted {}`", table.raw_name()),
    };
    match selection {
        SegmentSelection::Names(names) => {
            names.iter().map(|name| latest.get(name.as_str()).copied().ok_or_else(|| missing(name.clone()))).collect()
        }
        SegmentSelection::Ids(ids) => {
            let find = |id: &u64| deleted.binary_search_by_key(id, |s| s.id).map_err(|_| missing(id.to_string()));
            ids.iter().map(|id| Ok(deleted[find(id)?])).collect()
        }
        SegmentSelection::All => Ok(latest
            .into_values()
            .filter(|segment| segment.reason == TombstoneReason::Dropped && table.segment(segment.name).is_none())
            .collect()),
    }
}
