//! Counts the rows that reach a hybrid table after pushed segments have taken over their times. Queries do not see them.

use arrow_array::{Array, RecordBatch};
use cluster_catalog::{State, Table};
use cluster_ingest::TimeColumn;
use cluster_routing::hybrid::{Hybrid, NullTimes, TimeRanges};
use cluster_types::TableVersion;
use segfmt::Value;
use shard_plan::{Scalar, Type, scalar_at};
use std::time::{Duration, Instant};

/// The pushed times take a pass over all segments to find, and change without a push only by a little.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const WARNING_TIME: Duration = Duration::from_secs(15 * 60);

#[derive(Default)]
pub(super) struct LateRows {
    /// The version of the OFFLINE half that `pushed` is of, and when it was found.
    refreshed: Option<(TableVersion, Instant)>,
    pushed: Option<PushedTimes>,
    /// How many rows were late since the warning began, and when the last one came.
    recent: Option<(u64, Instant)>,
}

struct PushedTimes {
    column: String,
    ty: Type,
    format: TimeColumn,
    times: TimeRanges,
    has_nulls: bool,
}

impl LateRows {
    /// Returns how many rows of a new batch are late.
    pub fn record(&mut self, state: &State, table: &Table, batch: &RecordBatch) -> u64 {
        let Some(offline) = state.table_by_name(&format!("{}_OFFLINE", table.raw_name())) else { return 0 };
        let now = Instant::now();
        if self.refreshed.is_none_or(|(version, at)| version != offline.version || now - at >= REFRESH_INTERVAL) {
            self.pushed = PushedTimes::of(&Hybrid::new(state, offline, table));
            self.refreshed = Some((offline.version, now));
        }
        let count = self.pushed.as_ref().map_or(0, |pushed| pushed.count_in(batch));
        if count > 0 {
            self.recent = Some((self.recent_count(now).unwrap_or(0) + count, now));
        }
        count
    }

    pub fn warning(&self, table: &str, now: Instant) -> Option<String> {
        let count = self.recent_count(now)?;
        let rows = if count == 1 { "row" } else { "rows" };
        Some(format!(
            "pushed segments hide {count} {rows} that arrived after the push; {table} still shows them, and \
             retention deletes them unless they are pushed too"
        ))
    }

    fn recent_count(&self, now: Instant) -> Option<u64> {
        self.recent.filter(|(_, last)| now - *last < WARNING_TIME).map(|(count, _)| count)
    }
}

impl PushedTimes {
    fn of(hybrid: &Hybrid<'_>) -> Option<PushedTimes> {
        let times = Some(hybrid.split.replaced_times()).filter(|times| !times.ranges().is_empty())?;
        let name = hybrid.realtime.config().ok()?.segments_config.time_column_name.as_deref()?;
        let field = hybrid.state.schema(&hybrid.realtime.schema)?.schema().ok()?.column(name)?;
        Some(PushedTimes {
            column: field.name.clone(),
            ty: Type::single(field.data_type),
            format: TimeColumn::of(field)?,
            times,
            has_nulls: hybrid.split.null_times() == Some(NullTimes::Pushed),
        })
    }

    fn count_in(&self, batch: &RecordBatch) -> u64 {
        let Some(column) = batch.column_by_name(&self.column) else { return 0 };
        let is_pushed = |row: &usize| {
            let value = match scalar_at(&**column, self.ty, *row) {
                Ok(Scalar::Int(value)) => Value::Int(value),
                Ok(Scalar::Long(value) | Scalar::Timestamp(value)) => Value::Long(value),
                Ok(Scalar::String(text)) => Value::String(text.to_string()),
                _ => return self.has_nulls,
            };
            self.format.millis(&value).is_some_and(|time| self.times.covers(time, time))
        };
        (0..column.len()).filter(is_pushed).count() as u64
    }
}
