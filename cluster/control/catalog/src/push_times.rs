//! Keeps the push time of an OFFLINE segment with future times through a rewrite, an undelete and a restore.
//!
//! With a later push time, such a time could move a hybrid table's time boundary past rows that only the stream has.

use std::sync::Arc;

use cluster_types::{TableIncarnation, TableType, feature_level};

use crate::check::check_count;
use crate::command::ROWS_MAX;
use crate::replacement::FUTURE_MS;
use crate::{Outcome, Rejection, Segment, State, Table};

impl Segment {
    /// When it became visible. That is after `pushed_ms` if an undelete or restore has kept the push time.
    pub fn published_ms(&self) -> i64 {
        self.pushed_ms.max(self.created_ms)
    }

    /// Whether it has a time far ahead of `now_ms`, or one too large to be a time.
    pub fn has_future_times_at(&self, now_ms: i64) -> bool {
        self.min_time_ms.is_some() && self.max_time_ms.is_none_or(|max| max > now_ms.saturating_add(FUTURE_MS))
    }
}

impl Table {
    /// Does nothing if the segment is gone, or had no future times at `pushed_ms`.
    pub(crate) fn restore_push_time(&mut self, name: &str, pushed_ms: i64) {
        let Some(segment) = self.names.get(name).and_then(|ordinal| self.segments.get_mut(ordinal)) else { return };
        if pushed_ms < segment.pushed_ms && segment.has_future_times_at(pushed_ms) {
            let segment = Arc::make_mut(segment);
            (segment.created_ms, segment.pushed_ms) = (segment.published_ms(), pushed_ms);
        }
    }
}

impl State {
    pub(crate) fn keeps_push_times(&self, id: TableIncarnation) -> bool {
        self.feature_level >= feature_level::HYBRID_WATERMARK
            && self.tables.get(&id).is_some_and(|table| table.table_type() == TableType::Offline)
    }

    pub(crate) fn keep_push_times(&mut self, id: TableIncarnation, rewritten: &[Arc<Segment>]) {
        if !self.keeps_push_times(id) || self.resolve(&self.tables[&id].raw_name()).len() != 2 {
            return;
        }
        let end = |segment: &Segment| segment.max_time_ms.unwrap_or(i64::MAX);
        for old in rewritten.iter().filter(|old| old.has_future_times_at(old.pushed_ms)) {
            self.change_unseen(id, |table| {
                if let Some(new) = table.segments.get_mut(&old.ordinal).filter(|new| end(new) <= end(old)) {
                    Arc::make_mut(new).pushed_ms = old.pushed_ms;
                }
            });
        }
    }

    pub(crate) fn restore_push_times(
        &mut self,
        id: TableIncarnation,
        segments: &[(String, i64)],
    ) -> Result<Outcome, Rejection> {
        self.require_level(feature_level::HYBRID_WATERMARK, "restoring segments with future times")?;
        self.require_table(id)?;
        check_count("the number of segments", segments.len(), ROWS_MAX)?;
        self.change(id, |table| segments.iter().for_each(|(name, time)| table.restore_push_time(name, *time)));
        Ok(Outcome::Done)
    }
}
