//! Holds back a retention run that a wrong clock may have caused.

use crate::realtime::rules::is_keyed;
use crate::retention_gap::Gap;
use crate::retention_hybrid::deletable;
use crate::settings::Settings;
use crate::{Controller, Result};
use cluster_catalog::deletion::{Deletion, RetentionRun};
use cluster_catalog::{Body, State, Table};
use cluster_types::TableIncarnation;
use cluster_types::sync::lock;
use std::collections::BTreeMap;
use std::time::Instant;

/// Retention runs hourly, so a longer gap means that the clock jumped or that no controller was running.
pub(crate) const TIME_JUMP_MS: i64 = 24 * 3_600_000;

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

/// Since when the clock's movement is unexplained. `now_ms` if this controller saw the time pass.
fn gap_start_ms(last_run_ms: Option<i64>, table: &Table, now_ms: i64, before: &Clocks, saw_jump: bool) -> i64 {
    let run_ms = last_run_ms.unwrap_or(before.cluster_ms.min(table.created_ms));
    if saw_jump || now_ms < run_ms {
        run_ms
    } else if before.cluster_ms.saturating_sub(run_ms) <= TIME_JUMP_MS {
        now_ms
    } else {
        run_ms.max(table.created_ms.min(now_ms))
    }
}

/// The first release recorded no runs, but it was running at its last push.
fn last_run_ms(state: &State, started_ms: i64) -> Option<i64> {
    state.last_retention_run_ms().or_else(|| {
        let pushes = state.tables().flat_map(|table| table.segments().map(|segment| segment.pushed_ms));
        pushes.filter(|time| *time < started_ms).max()
    })
}

fn expired_by_gap(state: &State, table: &Table, now_ms: i64, gap: Gap) -> Option<u64> {
    let count = |time_ms| Some(deletable(state, table, time_ms).ok()?.len() as u64);
    count(now_ms)?.checked_sub(count(gap.expiry_time_ms(now_ms))?).filter(|count| *count > 0)
}

impl Controller {
    /// Logs the time of a run and the tables that need approval. Covers every table even in a run for one, because
    /// the next run no longer sees the jump.
    pub(crate) fn record_retention_run(&self, now_ms: i64, approved: Option<TableIncarnation>) -> Result<()> {
        // Locked throughout, so that two runs do not both add the same gap.
        let mut before = lock(&self.clocks);
        let clocks = Clocks::at(self.now_ms());
        let saw_jump = clocks.jumped_since(&before);
        let (state, mut held) = (self.state(), BTreeMap::new());
        let last_run_ms = last_run_ms(&state, before.cluster_ms);
        for table in state.tables() {
            if Some(table.incarnation) == approved {
                self.store_gap(&state, table, None)?;
                continue;
            }
            let whole = self.segments_to_hold(&state, table, now_ms, saw_jump);
            let gap = Gap::of(&state, table)
                .extended(&state, gap_start_ms(last_run_ms, table, now_ms, &before, saw_jump), now_ms)
                .reviewed(table, now_ms, self.can_undelete(table))
                .map(|gap| gap.with_partial_hold(whole.is_none()));
            self.store_gap(&state, table, gap)?;
            let count = whole.or_else(|| expired_by_gap(&state, table, now_ms, gap?));
            held.extend(count.map(|count| (table.incarnation.0, count)));
        }
        self.propose(Body::Deletion(Deletion::RecordRetentionRun(RetentionRun { time_ms: now_ms, held })))?;
        *before = clocks;
        Ok(())
    }

    fn segments_to_hold(&self, state: &State, table: &Table, now_ms: i64, saw_jump: bool) -> Option<u64> {
        let since_run_ms = now_ms.saturating_sub(state.last_retention_run_ms().unwrap_or(i64::MIN));
        // A table that was created after a jump has the wrong time too.
        let gap_ms = if saw_jump { since_run_ms } else { since_run_ms.min(now_ms.saturating_sub(table.created_ms)) };
        let is_held = state.retention_held(table.incarnation) > 0 && !Gap::of(state, table).is_partial_hold;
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
