//! Retention: segments whose time is over are dropped, as `segmentsConfig` says (`retentionTimeUnit`, `retentionTimeValue`).
//!
//! After a time jump, a run may wait for approval; see `retention_hold` and `retention_gap`.

use super::{Controller, Error, Result};
use crate::retention_gap::Gap;
use cluster_catalog::command::{ExpireSegments, ROWS_MAX};
use cluster_catalog::{Body, Outcome, Rejection, State, Table};
use cluster_types::TableConfig;

/// How long a table keeps its segments; `None` for ever.
pub fn retention_ms(config: &TableConfig) -> Result<Option<i64>> {
    let (unit, value) = (&config.segments_config.retention_time_unit, &config.segments_config.retention_time_value);
    let (Some(unit), Some(value)) = (filled(unit), filled(value)) else { return Ok(None) };
    let unit_ms: i64 = match unit.to_ascii_uppercase().as_str() {
        "DAYS" => 24 * 3_600_000,
        "HOURS" => 3_600_000,
        "MINUTES" => 60_000,
        "SECONDS" => 1_000,
        "MILLISECONDS" => 1,
        _ => {
            let message = "is none of DAYS, HOURS, MINUTES, SECONDS, MILLISECONDS";
            return Err(Error::Invalid(format!("segmentsConfig.retentionTimeUnit: `{unit}` {message}")));
        }
    };
    let total = value.parse().ok().filter(|value: &i64| *value > 0).and_then(|value| value.checked_mul(unit_ms));
    total.map(Some).ok_or_else(|| {
        Error::Invalid(format!("segmentsConfig.retentionTimeValue: `{value}` is not a number of {unit} from 1 on"))
    })
}

fn filled(text: &Option<String>) -> Option<&str> {
    text.as_deref().map(str::trim).filter(|text| !text.is_empty())
}

/// Names of the segments whose last time is before what the table keeps. A segment without a time stays, and so does a table
/// that is refreshed as a whole (Pinot: retention is for the push type APPEND).
pub(crate) fn expired(table: &Table, now_ms: i64) -> Result<Vec<String>> {
    let config = table.config().map_err(Clone::clone)?;
    let batch = config.ingestion_config.as_ref().and_then(|ingestion| ingestion.other.get("batchIngestionConfig"));
    let push_type = batch
        .and_then(|batch| batch["segmentIngestionType"].as_str())
        .or_else(|| config.segments_config.other.get("segmentPushType")?.as_str());
    if push_type.is_some_and(|text| !text.eq_ignore_ascii_case("APPEND")) {
        return Ok(Vec::new());
    }
    let Some(retention) = retention_ms(config)? else { return Ok(Vec::new()) };
    let oldest = now_ms.saturating_sub(retention);
    let over = table.segments().filter(|segment| segment.max_time_ms.is_some_and(|last| last < oldest));
    Ok(over.map(|segment| segment.name.to_string()).collect())
}

impl Controller {
    /// Drops what a table has kept for its time. Returns how many segments went.
    pub fn expire(&self, table: &Table, now_ms: i64, approved: bool) -> Result<u64> {
        self.record_retention_run(now_ms, approved.then_some(table.incarnation))?;
        self.expire_unless_held(table, now_ms)
    }

    pub(crate) fn expire_unless_held(&self, table: &Table, now_ms: i64) -> Result<u64> {
        let state = self.state();
        let Some(table) = state.table(table.incarnation) else { return Ok(0) };
        let (gap, segments) = (Gap::of(&state, table), state.retention_held(table.incarnation));
        let may_run = segments == 0 || gap.is_partial_hold;
        let dropped = if may_run { self.drop_expired(&state, table, now_ms, gap)? } else { 0 };
        if segments > 0 && dropped == 0 {
            let held =
                Rejection::RetentionHeld { table: table.name.clone(), segments, of: table.segment_count() as u64 };
            return Err(Error::Catalog(held.into()));
        }
        Ok(dropped)
    }

    fn drop_expired(&self, state: &State, table: &Table, now_ms: i64, gap: Gap) -> Result<u64> {
        let now_ms = gap.expiry_time_ms(now_ms);
        let mut names = crate::retention_hybrid::deletable(state, table, now_ms)?;
        self.keep_null_times(state, table, &mut names, now_ms)?;
        self.record_uncopied(state, table, now_ms)?;
        if !names.is_empty() {
            self.check_not_frozen()?;
        }
        let window_ms = self.window(table, None)?.saturating_add(gap.extra_window_ms(table));
        if self.waits_for_consumers(table) {
            return self.expire_keyed(table, &names, now_ms, window_ms);
        }
        let blocked = crate::realtime::rules::blocked_by_older(table, &names);
        names.retain(|name| !blocked.contains(name.as_str()));
        let run = names.len() as u64;
        let mut dropped = 0;
        for names in names.chunks(ROWS_MAX) {
            // The command's own 5 % limit remains only so that old logs replay unchanged.
            let body =
                ExpireSegments { table: table.incarnation, names: names.to_vec(), run, approved: true, window_ms };
            if let Outcome::Dropped { segments, .. } = self.propose(Body::ExpireSegments(body))? {
                dropped += segments;
            }
        }
        Ok(dropped)
    }

    /// [`Controller::expire`] for all tables; what is refused or fails is told in the node's own log.
    pub fn expire_all(&self, now_ms: i64) {
        if let Err(error) = self.record_retention_run(now_ms, None) {
            tracing::warn!(error = %cluster_types::error_chain(&error), "retention did not run");
            return;
        }
        for table in self.state().tables() {
            match self.expire_unless_held(table, now_ms) {
                Ok(0) => {}
                Ok(segments) => tracing::info!(table = %table.name, segments, "segments dropped, their time is over"),
                Err(error) => {
                    tracing::warn!(table = %table.name, error = %cluster_types::error_chain(&error), "retention")
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(unit: &str, value: &str) -> Result<Option<i64>> {
        let config = serde_json::json!({"tableName": "t", "tableType": "OFFLINE",
            "segmentsConfig": {"retentionTimeUnit": unit, "retentionTimeValue": value}});
        retention_ms(&TableConfig::from_json(&config.to_string()).unwrap())
    }

    #[test]
    fn periods_as_pinot_writes_them() {
        assert_eq!(of("DAYS", "30").unwrap(), Some(30 * 86_400_000));
        assert_eq!(of("hours", "5").unwrap(), Some(5 * 3_600_000));
        assert_eq!(of("", "").unwrap(), None);
        for (unit, value) in [("DAYSS", "1"), ("DAYS", "x"), ("DAYS", "0"), ("DAYS", "-1"), ("DAYS", "99999999999999")]
        {
            assert!(of(unit, value).is_err(), "{unit} {value}");
        }
    }
}
