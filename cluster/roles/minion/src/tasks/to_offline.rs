//! `RealtimeToOfflineSegmentsTask`: moves a hybrid table's watermark by one bucket, and copies every committed row
//! before it that the offline half lacks.

use super::{DAY_MS, Planning, time_range};
use crate::attempt::Attempt;
use crate::config::TaskConfig;
use crate::process::{Processor, bucket_end};
use crate::subtask::Work;
use anyhow::{Context, Result, bail, ensure};
use cluster_broker::time_boundary::{TimeBoundary, possible_overlap, time_field};
use cluster_catalog::{Segment, State, Table};
use cluster_ingest::TimeColumn;
use cluster_routing::hybrid::{Hybrid, NullTimes};
use cluster_types::{FieldSpec, Schema, TableConfig, TableType};
use shard_plan::Scalar;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};

#[derive(Debug)]
pub(crate) struct ToOffline {
    buffer_ms: i64,
    processor: Processor,
}

impl ToOffline {
    pub fn new(config: &TaskConfig, table: &TableConfig, schema: &Schema) -> Result<ToOffline> {
        ensure!(table.table_type == TableType::Realtime, "it belongs in the config of the REALTIME table");
        let buffer_ms = config.period_ms("bufferTimePeriod")?.unwrap_or(2 * DAY_MS);
        Ok(ToOffline { buffer_ms, processor: Processor::new(config, table, schema)? })
    }

    pub fn plan(&self, planning: &Planning<'_>) -> Result<Vec<Work>> {
        let mut hybrid = halves(planning.state, planning.table)?;
        if depends_on_survey(&hybrid) {
            planning.minion.survey(&mut hybrid)?;
        }
        let moved_ms = hybrid.split.watermark.moved_ms();
        let only_late_rows = moved_ms.filter(|_| hybrid.split.has_late_rows()).map(|time| time..time);
        let Some(window) = self.due_bucket(&hybrid, planning.now_ms).or(only_late_rows) else { return Ok(Vec::new()) };
        check_pushed_rows(&hybrid, window.end)?;
        Ok(vec![Work::ToOffline { window_start_ms: window.start, window_end_ms: window.end }])
    }

    fn due_bucket(&self, hybrid: &Hybrid<'_>, now_ms: i64) -> Option<Range<i64>> {
        let end = bucket_end(hybrid.split.next_to_move_ms()?, self.processor.bucket_ms);
        let settled_ms = now_ms - self.buffer_ms;
        // The rest of the bucket is probably being consumed. Moving it later would be correct, but makes small segments.
        let is_open = hybrid.realtime.segments().all(|segment| segment.max_time_ms < Some(end))
            && hybrid.realtime.segments().any(|segment| segment.created_ms > settled_ms);
        let start = end.saturating_sub(self.processor.bucket_ms);
        (end <= settled_ms && !is_open).then(|| hybrid.split.watermark.moved_ms().unwrap_or(start).max(start)..end)
    }

    pub fn run(&self, attempt: &Attempt<'_>, window: Range<i64>) -> Result<()> {
        let hybrid = halves(&attempt.state, &attempt.table)?;
        let is_advancing = hybrid.split.watermark.moved_ms() < Some(window.end);
        if !is_advancing && !hybrid.split.has_late_rows() {
            return attempt.complete("the window was already copied");
        }
        ensure!(hybrid.is_surveyed || !depends_on_survey(&hybrid), "the OFFLINE half has just changed; run it again");
        check_pushed_rows(&hybrid, window.end)?;

        let (before, after) = (&hybrid.split, hybrid.moved_until(window.end));
        let field = time_field(&hybrid).context("the table has no time column")?;
        let needs_copy = before.needs_copy(&after);
        let mut inputs = Vec::new();
        for segment in hybrid.realtime.segments() {
            let has_moved_nulls = before.watermark.decides_null_times() && before.watermark.lists(&segment.name);
            let moves_nulls = after.null_times() == Some(NullTimes::Moved) && !has_moved_nulls;
            if needs_copy(segment) || (moves_nulls && has_null_times(attempt, segment, field)?) {
                check_name(attempt, segment)?;
                inputs.push(segment.clone());
            }
        }

        // The filters of queries select the rows, so that exactly those are copied which the stream stops answering for.
        let old = TimeBoundary::of_split(&hybrid, before);
        let new = TimeBoundary::of_split(&hybrid, &after).context("the watermark does not fit the time column")?;
        let remaining_ms = AtomicI64::new(i64::MAX);
        let select = |segment: &Segment| {
            let copied = old.as_ref().filter(|_| before.watermark.lists(&segment.name));
            let (new, remaining_ms) = (&new, &remaining_ms);
            move |time: &Scalar, time_ms: Option<i64>| {
                if !new.is_offline(time) {
                    remaining_ms.fetch_min(time_ms.unwrap_or(i64::MAX), Ordering::Relaxed);
                    return false;
                }
                !new.is_replaced(time) && !copied.is_some_and(|old| old.is_offline(time))
            }
        };
        let mut prefix = format!("{}_{}_{}", hybrid.realtime.raw_name(), window.start, window.end);
        // A window is moved again after its watermark was deleted.
        if !is_advancing || hybrid.offline.segments().any(|segment| segment.name.starts_with(&prefix)) {
            prefix = format!("{prefix}_late{}", attempt.claim.job.created_ms);
        }
        let (outputs, result) = self.processor.run(attempt, &inputs, select, hybrid.offline, &prefix)?;

        let mut watermark = after.watermark.clone();
        watermark.note_remaining(Some(remaining_ms.into_inner()).filter(|time| *time < i64::MAX));
        let mut changes = attempt.claim.completed(&result);
        changes.ops.extend(hybrid.put_watermark(&watermark).ops);
        attempt.publish(&inputs, hybrid.offline, outputs, changes)
    }
}

fn halves<'a>(state: &'a State, table: &Table) -> Result<Hybrid<'a>> {
    Hybrid::of(state, table).with_context(|| format!("create the table `{}_OFFLINE` first", table.raw_name()))
}

/// Whether a run may make permanent what is known about the pushed rows.
fn depends_on_survey(hybrid: &Hybrid<'_>) -> bool {
    !hybrid.split.watermark.decides_null_times()
        || hybrid.split.pushed().is_some()
        || hybrid.offline.segments().any(|segment| cluster_routing::hybrid::has_future_times(segment))
}

/// Pushed rows take the place of the stream's once the watermark reaches them, which must not change the table.
fn check_pushed_rows(hybrid: &Hybrid<'_>, end_ms: i64) -> Result<()> {
    if let Some(message) = possible_overlap(hybrid)
        && hybrid.split.pushed().is_some_and(|pushed| pushed.times.start < end_ms)
    {
        bail!(message);
    }
    if hybrid.split.pushed_hidden_before(end_ms).is_none() {
        return Ok(());
    }
    let route = format!("/tables/{}/timeBoundary", hybrid.realtime.raw_name());
    if hybrid.realtime.stream().time_boundary_ms().is_some() {
        bail!("rows were pushed after the fixed time boundary; move it with POST {route}, or release it with DELETE");
    }
    if hybrid.split.survey.as_ref().is_some_and(|survey| survey.stream_has_more) {
        bail!(
            "the stream has more rows for the last pushed period than the OFFLINE half; push the rest, or POST {route} \
             to keep only the pushed rows, and DELETE it after the task"
        );
    }
    Ok(())
}

/// Queries hide the copied rows by the name in the file, which an upload can have changed in the catalog.
fn check_name(attempt: &Attempt<'_>, segment: &Segment) -> Result<()> {
    if attempt.table.stream().offsets(segment.ordinal).is_none() {
        let built_as = attempt.minion.controller.footer(segment)?.info().name.clone();
        ensure!(
            *built_as == *segment.name,
            "segment `{}` was built as `{built_as}`; upload it under that name",
            segment.name
        );
    }
    Ok(())
}

/// Queries take the column's default value for a null time too.
fn has_null_times(attempt: &Attempt<'_>, segment: &Segment, field: &FieldSpec) -> Result<bool> {
    let default_ms = TimeColumn::of(field).and_then(|format| format.millis(&field.default_null));
    if time_range(segment).zip(default_ms).is_some_and(|((min, max), time)| (min..=max).contains(&time)) {
        return Ok(true);
    }
    attempt.check_cancelled()?;
    Ok(attempt.minion.controller.footer(segment)?.column(&field.name).is_none_or(|column| column.has_nulls()))
}
