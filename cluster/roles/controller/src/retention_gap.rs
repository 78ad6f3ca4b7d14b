//! Keeps time that no controller saw pass from expiring segments: downtime and a clock that is ahead look alike.

use crate::retention::retention_ms;
use crate::retention_hold::TIME_JUMP_MS;
use crate::{Controller, Result};
use cluster_catalog::{State, Table};
use serde::{Deserialize, Serialize};

/// The catalog records, one per table incarnation that has a gap.
const GAPS: &str = "retention.gaps";

/// The default is no gap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Gap {
    /// How far the clock may be ahead.
    length_ms: i64,
    /// The run that last changed the length.
    found_ms: i64,
    /// The run before that one.
    previous_run_ms: Option<i64>,
    /// New rows agree with the clock.
    is_confirmed: bool,
    /// The table's hold covers only the segments that expire because of the gap.
    pub is_partial_hold: bool,
}

impl Gap {
    pub fn of(state: &State, table: &Table) -> Gap {
        let record = state.record(GAPS, &table.incarnation.to_string());
        record.and_then(|record| serde_json::from_str(&record.value).ok()).unwrap_or_default()
    }

    /// Adds the time since `from_ms`, or takes off what the clock was set back.
    pub fn extended(self, state: &State, from_ms: i64, now_ms: i64) -> Gap {
        let previous_run_ms = state.last_retention_run_ms();
        // A run may have failed after it stored the gap.
        let is_repeated = self.length_ms > 0 && self.previous_run_ms == previous_run_ms;
        let step_ms = now_ms.saturating_sub(if is_repeated { self.found_ms } else { from_ms });
        if (-TIME_JUMP_MS / 2..=TIME_JUMP_MS).contains(&step_ms) {
            return self;
        }
        let length_ms = self.length_ms.saturating_add(step_ms);
        Gap { length_ms, found_ms: now_ms, previous_run_ms, ..Gap::default() }
    }

    /// Looks for new rows with the current time. Their source may share the wrong clock, so they count only if expiry can be
    /// undone. `None` once the gap no longer matters.
    pub fn reviewed(mut self, table: &Table, now_ms: i64, can_undelete: bool) -> Option<Gap> {
        let retention_ms = kept_ms(table).filter(|_| self.length_ms > TIME_JUMP_MS)?;
        // A batch job pushes older rows. Those from well within the gap could not exist if it had not passed,
        // but much older ones suggest that the clock is ahead as well.
        let ages_ms = -TIME_JUMP_MS..=(self.length_ms - TIME_JUMP_MS).clamp(TIME_JUMP_MS, 3 * TIME_JUMP_MS);
        let has_current_rows = || {
            let mut added = table.segments().filter(|segment| segment.created_ms > self.found_ms - TIME_JUMP_MS / 2);
            added.any(|new| new.max_time_ms.is_some_and(|last| ages_ms.contains(&new.created_ms.saturating_sub(last))))
        };
        self.is_confirmed = can_undelete && (self.is_confirmed || has_current_rows());
        (!self.is_confirmed || now_ms.saturating_sub(self.found_ms) <= retention_ms).then_some(self)
    }

    pub fn with_partial_hold(self, is_partial_hold: bool) -> Gap {
        Gap { is_partial_hold, ..self }
    }

    /// The time by which segments expire.
    pub fn expiry_time_ms(self, now_ms: i64) -> i64 {
        if self.is_confirmed { now_ms } else { now_ms.saturating_sub(self.length_ms) }
    }

    /// How early a segment may be expiring. It stays restorable for that much longer.
    pub fn extra_window_ms(self, table: &Table) -> u64 {
        kept_ms(table).filter(|_| self.is_confirmed).map_or(0, |kept_ms| kept_ms.min(self.length_ms) as u64)
    }
}

fn kept_ms(table: &Table) -> Option<i64> {
    retention_ms(table.config().ok()?).ok()?
}

impl Controller {
    pub(crate) fn store_gap(&self, state: &State, table: &Table, gap: Option<Gap>) -> Result<()> {
        if gap.unwrap_or_default() == Gap::of(state, table) {
            return Ok(());
        }
        self.put_table_record(GAPS, table.incarnation, gap.map(|gap| serde_json::json!(gap).to_string()))
    }
}
