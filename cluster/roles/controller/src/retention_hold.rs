//! Holds back a retention run that a wrong clock may have caused.

use crate::retention_hybrid::deletable;
use crate::{Controller, Result};
use cluster_catalog::deletion::{Deletion, RetentionRun};
use cluster_catalog::{Body, State, Table};
use cluster_types::TableIncarnation;

/// Retention runs hourly, so a longer gap means that the clock jumped or that no controller was running.
const TIME_JUMP_MS: i64 = 24 * 3_600_000;

impl Controller {
    /// Logs the time of a run and the tables that need approval. Covers every table even in a run for one, because
    /// the next run no longer sees the jump.
    pub(crate) fn record_retention_run(&self, now_ms: i64, approved: Option<TableIncarnation>) -> Result<()> {
        let state = self.state();
        let held = state
            .tables()
            .filter(|table| Some(table.incarnation) != approved)
            .filter_map(|table| Some((table.incarnation.0, segments_to_hold(&state, table, now_ms)?)))
            .collect();
        self.propose(Body::Deletion(Deletion::RecordRetentionRun(RetentionRun { time_ms: now_ms, held }))).map(drop)
    }
}

fn segments_to_hold(state: &State, table: &Table, now_ms: i64) -> Option<u64> {
    let previous_ms = state.last_retention_run_ms().unwrap_or(i64::MIN).max(table.created_ms);
    let jumped = now_ms.saturating_sub(previous_ms) > TIME_JUMP_MS;
    if !jumped && state.retention_held(table.incarnation) == 0 {
        return None;
    }
    // An invalid config deletes nothing; the table's own run reports it.
    let count = deletable(state, table, now_ms).ok()?.len();
    (count * 2 > table.segment_count()).then_some(count as u64)
}
