//! Finds out whether a batch job has rounded the pushed times, so that a row stands for later events too.

use super::Queries;
use anyhow::Result;
use cluster_broker::time_boundary::identifier;
use cluster_routing::hybrid::{Hybrid, PushSurvey, Pushed, push_period_ms};
use cluster_types::Role;
use segfmt::DataType;
use shard_plan::{Scalar, Type};

/// Rounding is judged from this many of the newest pushed times, and of the stream's rows before them.
const ROUNDING_PUSHED_TIMES: usize = 8;
const ROUNDING_STREAM_ROWS: usize = 1000;
const ROUNDING_MIN_MS: i64 = 1000;
/// Midnight in any time zone is a multiple of this.
const TIME_ZONE_STEP_MS: i64 = 15 * 60_000;

impl Queries<'_> {
    /// The pushed times are rounded if they lie on a grid, and most of the stream's rows between them do not. Without
    /// such rows an earlier finding stands, because retention and the move to offline take the evidence away.
    /// Returns the grid's unit if the rows cannot tell yet.
    pub(super) fn find_rounding(
        &self,
        hybrid: &Hybrid<'_>,
        pushed: &Pushed,
        known_ms: Option<i64>,
        survey: &mut PushSurvey,
    ) -> Result<Option<i64>> {
        let fixed_ms = hybrid.realtime.stream().time_boundary_ms().filter(|time| pushed.times.contains(time));
        let newest_ms = fixed_ms.unwrap_or(pushed.times.end - 1);
        let (mut unit_ms, mut oldest_ms) = (push_period_ms(hybrid.offline.config().map_err(Clone::clone)?), newest_ms);
        for _ in 1..ROUNDING_PUSHED_TIMES {
            let previous_ms = self.times(hybrid.offline, &self.before(oldest_ms)?, "DESC", 1)?.pop();
            let Some(previous_ms) = previous_ms.filter(|time| pushed.times.contains(time)) else { break };
            (unit_ms, oldest_ms) = (gcd(unit_ms, oldest_ms.saturating_sub(previous_ms)), previous_ms);
            if unit_ms < ROUNDING_MIN_MS {
                return Ok(None);
            }
        }
        survey.precision_ms = Some(gcd(unit_ms, newest_ms).abs()).filter(|unit_ms| *unit_ms >= ROUNDING_MIN_MS);
        let between = self.within(oldest_ms..newest_ms)?;
        let streamed = self.times(hybrid.realtime, &between, "DESC", ROUNDING_STREAM_ROWS)?;
        let off_grid = streamed.iter().filter(|time| newest_ms.saturating_sub(**time) % unit_ms != 0).count();
        if off_grid > 1 && 2 * off_grid >= streamed.len() {
            survey.rounding_ms = Some(unit_ms);
        } else if streamed.len() - off_grid <= 1 {
            survey.rounding_ms = known_ms.filter(|known_ms| unit_ms % known_ms == 0);
            // Times alone do not tell a rollup of the stream's first rows from rows that precede the stream.
            let last_unit = self.within(newest_ms..newest_ms + unit_ms)?;
            // Steady traffic has equal totals before and after the middle, so the stream needs rows on both sides.
            if survey.rounding_ms.is_none()
                && self.count(hybrid.realtime, &self.within(newest_ms..newest_ms + unit_ms / 2)?)? > 0
                && self.count(hybrid.realtime, &self.within(newest_ms + unit_ms / 2..newest_ms + unit_ms)?)? > 0
                && self.count(hybrid.realtime, &last_unit)? > self.count(hybrid.offline, &last_unit)?
                && self.have_same_totals(hybrid, &last_unit)?
            {
                survey.rounding_ms = Some(unit_ms);
            }
            // One time lies on any grid, so it must at least be a round one.
            if survey.rounding_ms.is_none() && newest_ms % gcd(unit_ms, TIME_ZONE_STEP_MS) == 0 {
                if self.count(hybrid.realtime, &self.within(newest_ms + 1..newest_ms + unit_ms)?)? > 0 {
                    survey.possibly_rounded_ms = Some(newest_ms);
                } else if unit_ms > ROUNDING_MIN_MS || !self.has_whole_seconds(hybrid, newest_ms)? {
                    // Exact times are often whole seconds, and their queries must not pay for this check for ever.
                    survey.empty_unit_ms = Some(newest_ms..newest_ms + unit_ms);
                }
            }
            survey.is_rounding_open = survey.rounding_ms.is_none();
        }
        Ok(survey.is_rounding_open.then_some(unit_ms))
    }

    /// Whether the stream's times after `time_ms` show that their source has no finer precision than a second.
    fn has_whole_seconds(&self, hybrid: &Hybrid<'_>, time_ms: i64) -> Result<bool> {
        let later = format!("NOT {}", self.before(time_ms + 1)?);
        let times = self.times(hybrid.realtime, &later, "ASC", ROUNDING_STREAM_ROWS)?;
        Ok(times.len() > 1 && times.iter().all(|time| time % ROUNDING_MIN_MS == 0))
    }

    /// Whether each numeric metric has the same sum in both halves, and at least one sum is not zero.
    pub(super) fn have_same_totals(&self, hybrid: &Hybrid<'_>, condition: &str) -> Result<bool> {
        use DataType::{BigDecimal, Double, Float, Int, Long};
        let schema = self.minion.controller.schema_of(hybrid.offline)?;
        let mut has_total = false;
        for field in schema.columns().iter().filter(|field| field.role == Role::Metric && !field.multi_value) {
            let tolerance = match field.data_type {
                Int | Long => 0.0,
                Double | BigDecimal => 1e-9,
                Float => 1e-6,
                _ => continue,
            };
            let output = format!("sum(CAST({} AS DOUBLE))", identifier(&field.name));
            let total = |table| -> Result<f64> {
                let found = self.select(&output, Type::DOUBLE, table, condition)?;
                Ok(if let [Scalar::Double(total)] = found[..] { total } else { 0.0 })
            };
            let (pushed, streamed) = (total(hybrid.offline)?, total(hybrid.realtime)?);
            let is_equal = (pushed - streamed).abs() <= tolerance * pushed.abs();
            if !is_equal {
                return Ok(false);
            }
            has_total |= pushed != 0.0;
        }
        Ok(has_total)
    }
}

fn gcd(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { gcd(b, a % b) }
}
