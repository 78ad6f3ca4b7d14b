//! Holds back a retention run that a wrong clock may have caused.

use crate::realtime::rules::is_keyed;
use crate::retention_hybrid::deletable;
use crate::settings::Settings;
use crate::{Controller, Result};
use cluster_catalog::deletion::{Deletion, RetentionRun};
use cluster_catalog::{Body, State, Table};
use cluster_types::TableIncarnation;
use cluster_types::sync::lock;
use std::time::Instant;

/// Retention runs hourly, so a longer gap means that the clock jumped or that no controller was running.
const TIME_JUMP_MS: i64 = 24 * 3_600_000;

/// The cluster's clock and the monotonic one, read together. They tell a jump from time that has passed.
pub(crate) struct Clocks {
    cluster_ms: i64,
    monotonic: Instant,
}

impl Clocks {
    pub fn at(cluster_ms: i64) -> Clocks {
        Clocks { cluster_ms, monotonic: Instant::now() }
    }

    fn jumped_since(&self, before: &Clocks) -> bool {
        let passed_ms = self.monotonic.saturating_duration_since(before.monotonic).as_millis() as i64;
        self.cluster_ms.saturating_sub(before.cluster_ms).saturating_sub(passed_ms) > TIME_JUMP_MS
    }
}

impl Controller {
    /// Logs the time of a run and the tables that need approval. Covers every table even in a run for one, because
    /// the next run no longer sees the jump.
    pub(crate) fn record_retention_run(&self, now_ms: i64, approved: Option<TableIncarnation>) -> Result<()> {
        let clocks = Clocks::at(self.now_ms());
        let saw_jump = clocks.jumped_since(&lock(&self.clocks));
        let state = self.state();
        let held = state
            .tables()
            .filter(|table| Some(table.incarnation) != approved)
            .filter_map(|table| Some((table.incarnation.0, self.segments_to_hold(&state, table, now_ms, saw_jump)?)))
            .collect();
        self.propose(Body::Deletion(Deletion::RecordRetentionRun(RetentionRun { time_ms: now_ms, held })))?;
        *lock(&self.clocks) = clocks;
        Ok(())
    }

    fn segments_to_hold(&self, state: &State, table: &Table, now_ms: i64, saw_jump: bool) -> Option<u64> {
        let since_run_ms = now_ms.saturating_sub(state.last_retention_run_ms().unwrap_or(i64::MIN));
        // A table that was created after a jump has the wrong time too.
        let gap_ms = if saw_jump { since_run_ms } else { since_run_ms.min(now_ms.saturating_sub(table.created_ms)) };
        let is_held = state.retention_held(table.incarnation) > 0;
        if gap_ms <= TIME_JUMP_MS && !is_held {
            return None;
        }
        let is_corrected = since_run_ms < -TIME_JUMP_MS / 2;
        let period_ms = Settings::of(state.configs()).retention_period_ms;
        let is_overdue = period_ms.is_some_and(|period_ms| gap_ms.saturating_sub_unsigned(period_ms) > TIME_JUMP_MS);
        let holds_any_share = saw_jump || (is_held && !is_corrected) || (is_overdue && !self.can_undelete(table));
        // An invalid config deletes nothing; the table's own run reports it.
        let count = deletable(state, table, now_ms).ok()?.len();
        (count * 2 > table.segment_count() || (count > 0 && holds_any_share)).then_some(count as u64)
    }

    /// Whether an operator would have a day to restore expired segments.
    fn can_undelete(&self, table: &Table) -> bool {
        !is_keyed(table) && self.window(table, None).is_ok_and(|window_ms| window_ms >= TIME_JUMP_MS as u64)
    }
}
