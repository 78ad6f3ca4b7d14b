//! Keeps the expired REALTIME segments of a hybrid table until its OFFLINE half has their rows.

use crate::retention::{expired, retention_ms};
use crate::{Controller, Result};
use cluster_catalog::{Segment, State, Table};
use cluster_routing::hybrid::{Hybrid, NullTimes};
use cluster_types::TableType;
use std::collections::BTreeSet;
use std::ops::Range;

/// The expired segments whose rows with a time are no longer needed.
pub(crate) fn deletable(state: &State, table: &Table, now_ms: i64) -> Result<Vec<String>> {
    let mut names = expired(table, now_ms)?;
    if let Some((hybrid, times)) = expired_in_stream_only(state, table, now_ms)? {
        let uncopied: BTreeSet<_> = hybrid.uncopied_within(times).map(|segment| &*segment.name).collect();
        names.retain(|name| !uncopied.contains(name.as_str()));
    }
    Ok(names)
}

/// The times that are expired in the REALTIME half but not in the OFFLINE half. `None` for any other table.
fn expired_in_stream_only<'a>(
    state: &'a State,
    table: &Table,
    now_ms: i64,
) -> Result<Option<(Hybrid<'a>, Range<i64>)>> {
    let Some(hybrid) = Hybrid::of(state, table).filter(|_| table.table_type() == TableType::Realtime) else {
        return Ok(None);
    };
    let oldest_kept = |half: &Table| -> Result<i64> {
        Ok(retention_ms(half.config()?)?.map_or(i64::MIN, |retention| now_ms.saturating_sub(retention)))
    };
    let times = oldest_kept(hybrid.offline)?..oldest_kept(table)?;
    Ok(Some((hybrid, times)))
}

impl Controller {
    /// Keeps the segments whose rows without a time the task's next run will copy. Pushed rows may have replaced all others.
    pub(crate) fn keep_null_times(
        &self,
        state: &State,
        table: &Table,
        names: &mut Vec<String>,
        now_ms: i64,
    ) -> Result<()> {
        let Some((hybrid, times)) = expired_in_stream_only(state, table, now_ms)? else { return Ok(()) };
        let is_waiting = |segment: &Segment| {
            hybrid.split.null_times() == Some(NullTimes::Moved)
                && !hybrid.split.watermark.lists(&segment.name)
                && segment.max_time_ms.is_some_and(|max| times.contains(&max))
                && self.may_have_null_times(table, segment)
        };
        names.retain(|name| !table.segment(name).is_some_and(|segment| is_waiting(segment)));
        Ok(())
    }

    fn may_have_null_times(&self, table: &Table, segment: &Segment) -> bool {
        let column = table.config().ok().and_then(|config| config.segments_config.time_column_name.as_deref());
        let footer = self.footer(segment).inspect_err(|error| {
            tracing::warn!(segment = %segment.name, %error, "retention keeps a segment that it cannot read");
        });
        footer.map_or(true, |footer| column.and_then(|name| footer.column(name)).is_none_or(|of| of.has_nulls()))
    }

    /// Records what a run leaves waiting, for `system.tables` and the metrics.
    pub(crate) fn record_uncopied(&self, state: &State, table: &Table, now_ms: i64) -> Result<()> {
        let Some((hybrid, times)) = expired_in_stream_only(state, table, now_ms)? else { return Ok(()) };
        let is_waiting = hybrid.uncopied_within(times.clone()).next().is_some() && !expired(table, now_ms)?.is_empty();
        if is_waiting || hybrid.retention_wait().is_some() {
            self.propose(hybrid.put_retention_wait(is_waiting.then_some(&times)))?;
        }
        Ok(())
    }
}
