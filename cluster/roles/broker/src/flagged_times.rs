//! The times of a hybrid table at which rows may be missing or count twice.

use crate::Broker;
use crate::time_boundary::{
    FUTURE_TIMES_MAX, identifier, last_value_before, table_identifier, time_field, time_literal,
};
use cluster_catalog::Segment;
use cluster_ingest::TimeColumn;
use cluster_routing::hybrid::{Hybrid, PushSurvey, has_future_times, push_period_ms};
use cluster_types::{clock, feature_level};
use shard_plan::Scalar;
use std::sync::Arc;
use std::time::Instant;

const SECOND_MS: i64 = 1000;
const MINUTE_MS: i64 = 60_000;
/// A survey that takes longer is probably failing, and must not slow every query.
const SURVEY_WAIT_MS: i64 = 30_000;

#[derive(Debug, PartialEq)]
pub(crate) enum Applies {
    Always,
    /// Until the leader has surveyed a push, which a query can wait for while the push is new.
    UntilSurveyed {
        pushed_ms: i64,
    },
    /// If this statement returns a row. The survey notices new rows of the stream only later.
    IfFound(String),
}

/// Pushed rows for which the split may be wrong, so that a query of them is flagged.
#[derive(Debug)]
pub(crate) struct FlaggedTimes {
    pub column: String,
    /// The least and the greatest value of the time column that those rows can have.
    pub times: [Scalar; 2],
    pub message: String,
    pub applies: Applies,
}

impl FlaggedTimes {
    pub fn of(hybrid: &Hybrid<'_>) -> Vec<Arc<FlaggedTimes>> {
        let all =
            [Self::unsurveyed(hybrid), Self::overlap(hybrid), Self::hidden_future(hybrid), Self::empty_unit(hybrid)];
        all.into_iter().flatten().map(Arc::new).collect()
    }

    /// A new push whose times may be rounded. The boundary could then lie within a rounded unit.
    fn unsurveyed(hybrid: &Hybrid<'_>) -> Option<FlaggedTimes> {
        // An older leader makes no surveys.
        if hybrid.is_surveyed || hybrid.state.feature_level() < feature_level::HYBRID_WATERMARK {
            return None;
        }
        let (pushed, newest_ms) = (hybrid.split.pushed()?, hybrid.split.newest_offline_ms()?);
        if hybrid.realtime.stream().time_boundary_ms().is_some_and(|fixed_ms| fixed_ms != newest_ms) {
            return None;
        }
        let earlier = hybrid.split.survey.clone().unwrap_or_default();
        let was_exact =
            earlier.newest_ms.is_some() && earlier.possibly_rounded_ms.is_none() && earlier.empty_unit_ms.is_none();
        let is_round = newest_ms % SECOND_MS == 0 && (!was_exact || has_coarser_push(hybrid, &earlier, newest_ms));
        if !is_round || earlier.rounding_ms.is_some() || earlier.newest_ms == Some(newest_ms) {
            return None;
        }
        let (field, table) = (time_field(hybrid)?, hybrid.realtime.raw_name());
        let format = TimeColumn::of(field)?;
        let period_ms = push_period_ms(hybrid.offline.config().ok()?);
        let [last, _] = later_values(&format, newest_ms, newest_ms + period_ms)?;
        let (first, _) = format.value(pushed.last_period_ms.saturating_sub(1))?;
        let message = not_compared(&table);
        let pushed_ms = hybrid.offline.segments().map(|segment| segment.published_ms()).max()?;
        Some(FlaggedTimes {
            column: field.name.clone(),
            times: [first, last],
            message,
            applies: Applies::UntilSurveyed { pushed_ms },
        })
    }

    /// An overlap that begins as soon as the stream gets a row within the last pushed unit.
    fn empty_unit(hybrid: &Hybrid<'_>) -> Option<FlaggedTimes> {
        let (unit, field) = (hybrid.split.empty_unit_ms()?, time_field(hybrid)?);
        let [after, last] = later_values(&TimeColumn::of(field)?, unit.start, unit.end)?;
        let (after, last) = (time_literal(&after)?, time_literal(&last)?);
        let (time, table) = (identifier(&field.name), table_identifier(hybrid.realtime));
        let sql = format!("SELECT {time} FROM {table} WHERE {time} > {after} AND {time} <= {last} LIMIT 1");
        let mut rows = Self::overlap_at(hybrid, unit.start, Applies::IfFound(sql))?;
        // Nothing is left to decide, but the next survey may find that the times are rounded.
        if is_fixed(hybrid) {
            rows.message = not_compared(&hybrid.realtime.raw_name());
        }
        Some(rows)
    }

    fn hidden_future(hybrid: &Hybrid<'_>) -> Option<FlaggedTimes> {
        let shown_ms = *hybrid.split.survey.as_ref()?.future_ms.get(FUTURE_TIMES_MAX - 1)?;
        let segments = hybrid.offline.segments().filter(|segment| has_future_times(segment));
        let last_ms = segments.filter_map(|segment| segment.max_time_ms).max()?;
        if last_ms <= shown_ms || hybrid.split.offline_times().covers(shown_ms, last_ms) {
            return None;
        }
        let (field, table) = (time_field(hybrid)?, hybrid.realtime.raw_name());
        let format = TimeColumn::of(field)?;
        let (first, text) = format.value(shown_ms)?;
        let message = format!(
            "rows after the time {text} are missing: the rows pushed to `{table}` have more than {FUTURE_TIMES_MAX} \
             different future times. Query them in `{table}_OFFLINE`, or delete them there"
        );
        let last = last_value_before(&format, last_ms.saturating_add(1)).unwrap_or(Scalar::Null(first.ty()));
        Some(FlaggedTimes { column: field.name.clone(), times: [first, last], message, applies: Applies::Always })
    }

    /// Rows that may include events for which the stream answers too. Only an operator can tell.
    /// Fixing the boundary decides it: as in Pinot, the stream then answers for every later time.
    pub fn overlap(hybrid: &Hybrid<'_>) -> Option<FlaggedTimes> {
        Self::overlap_at(hybrid, hybrid.split.possible_overlap_ms().filter(|_| !is_fixed(hybrid))?, Applies::Always)
    }

    fn overlap_at(hybrid: &Hybrid<'_>, time_ms: i64, applies: Applies) -> Option<FlaggedTimes> {
        let (field, table) = (time_field(hybrid)?, hybrid.realtime.raw_name());
        let format = TimeColumn::of(field)?;
        let (first, text) = format.value(time_ms)?;
        let message = format!(
            "events may count twice: the newest rows pushed to `{table}` have the round time {text}, and the stream has \
             rows soon after it. If the push includes those events, push the next period or delete them from \
             `{table}_REALTIME`. If not, POST /tables/{table}/timeBoundary, and DELETE it after the next push"
        );
        Some(FlaggedTimes {
            column: field.name.clone(),
            times: [first, last_value_before(&format, time_ms + 1)?],
            message,
            applies,
        })
    }
}

/// Whether a job whose times were exact may have begun to round them. Whole seconds alone are no sign of that if the
/// earlier times had them too, or else queries would wait throughout a bulk push.
fn has_coarser_push(hybrid: &Hybrid<'_>, earlier: &PushSurvey, newest_ms: i64) -> bool {
    let is_new = |segment: &Segment| Some(segment.published_ms()) > earlier.pushed_ms;
    let newest = hybrid.offline.segments().find(|segment| segment.max_time_ms == Some(newest_ms) && is_new(segment));
    let is_new_unit = |unit_ms: i64| {
        newest.and_then(|segment| segment.min_time_ms).is_some_and(|start_ms| start_ms % unit_ms == 0)
            && newest_ms % unit_ms == 0
            && earlier.precision_ms.is_none_or(|precision_ms| precision_ms % unit_ms != 0)
    };
    newest_ms % MINUTE_MS == 0 || (SECOND_MS..MINUTE_MS).step_by(SECOND_MS as usize).any(is_new_unit)
}

pub(crate) fn awaits_survey(flagged: &[Arc<FlaggedTimes>]) -> bool {
    let is_new = |pushed_ms| clock::now_ms().saturating_sub(pushed_ms) < SURVEY_WAIT_MS;
    flagged.iter().any(|rows| matches!(rows.applies, Applies::UntilSurveyed { pushed_ms } if is_new(pushed_ms)))
}

fn not_compared(table: &str) -> String {
    format!(
        "events may count twice: the leading controller has not yet compared the rows pushed to `{table}` with the \
         stream's. Run the query again in 30 s, and see `gamay status` if this lasts"
    )
}

fn is_fixed(hybrid: &Hybrid<'_>) -> bool {
    hybrid.realtime.stream().time_boundary_ms().is_some()
}

/// The last value at `time_ms` and the last before `end_ms`. `None` if the column is too coarse to tell them apart.
fn later_values(format: &TimeColumn, time_ms: i64, end_ms: i64) -> Option<[Scalar; 2]> {
    Some([last_value_before(format, time_ms + 1)?, last_value_before(format, end_ms)?]).filter(|[at, last]| at != last)
}

impl Broker {
    /// The message of the first flag that applies. A broker's reads never go back in time, so this sees every row
    /// that a finished query has seen.
    pub(crate) async fn confirm_flags(&self, flagged: &[Arc<FlaggedTimes>], deadline: Instant) -> Option<String> {
        for rows in flagged {
            let Applies::IfFound(sql) = &rows.applies else { return Some(rows.message.clone()) };
            let reason = match tokio::time::timeout_at(deadline.into(), Box::pin(self.query_for_node(sql))).await {
                Ok(Ok(batches)) if batches.iter().all(|batch| batch.num_rows() == 0) => continue,
                Ok(Ok(_)) => return Some(rows.message.clone()),
                Ok(Err(error)) => error.message,
                Err(_) => "it timed out".to_owned(),
            };
            return Some(format!("the check for events that count twice failed, so run the query again: {reason}"));
        }
        None
    }
}
