//! Queries both halves of a hybrid table after each push, for what the time boundary needs and the catalog does not have.

mod rounding;

use crate::Minion;
use anyhow::{Context, Result};
use cluster_base::blocking::block_on;
use cluster_base::tasks::report_join;
use cluster_broker::time_boundary::{
    FUTURE_TIMES_MAX, identifier, last_value_before, table_identifier, time_field, time_literal,
};
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{State, Table};
use cluster_ingest::TimeColumn;
use cluster_routing::hybrid::{FUTURE_MS, Hybrid, PushSurvey, Pushed, has_future_times};
use cluster_sql::ColumnInfo;
use cluster_types::{TableIncarnation, TableType, TableVersion, error_chain};
use shard_plan::{Scalar, Type, scalar_at};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A survey is repeated while it fails or the stream lacks rows, after an eighth of the time since the push.
const REPEAT_MIN: Duration = Duration::from_millis(100);
const REPEAT_MAX: Duration = Duration::from_secs(30);

/// When a version of an OFFLINE half was first seen, and when to survey it next.
struct Schedule {
    version: TableVersion,
    since: Instant,
    due: Instant,
}

type Schedules = BTreeMap<TableIncarnation, Schedule>;

impl Minion {
    /// Keeps the surveys current while this node is the leader.
    pub(crate) async fn follow_pushes(self: &Arc<Self>) {
        let (mut states, mut schedules) = (self.coordinator.catalog().watch(), Schedules::new());
        loop {
            let state = states.borrow_and_update().clone();
            if self.coordinator.catalog().status().leader == Some(self.link.local()) {
                let this = self.clone();
                let joined = self.runtime.spawn_blocking(move || this.survey_due(&state, schedules)).await;
                schedules = report_join("minion", joined).unwrap_or_default();
            } else {
                schedules.clear();
            }
            tokio::time::sleep(REPEAT_MIN / 10).await;
            // A new leader appends an entry, which also ends this wait.
            let due = schedules.values().map(|schedule| schedule.due).min().unwrap_or(Instant::now() + REPEAT_MAX);
            if let Ok(Err(_)) = tokio::time::timeout_at(due.into(), states.changed()).await {
                return;
            }
        }
    }

    /// Takes and returns the schedules of the tables whose survey is not final.
    fn survey_due(&self, state: &State, mut before: Schedules) -> Schedules {
        let mut schedules = Schedules::new();
        // A disabled table cannot be queried, and must not come back with a long delay.
        for table in state.tables().filter(|table| table.enabled && table.table_type() == TableType::Realtime) {
            let Some(offline) = Hybrid::unsurveyed_offline_half(state, table) else { continue };
            let (version, now) = (offline.version, Instant::now());
            let known = before.remove(&table.incarnation).filter(|schedule| schedule.version == version);
            let mut schedule = known.unwrap_or(Schedule { version, since: now, due: now });
            if schedule.due <= now {
                let delay = (schedule.since.elapsed() / 8).clamp(REPEAT_MIN, REPEAT_MAX);
                if let Err(error) = self.survey(&mut Hybrid::new(state, offline, table))
                    && delay == REPEAT_MAX
                {
                    tracing::warn!(
                        table = table.name,
                        error = error_chain(&*error),
                        "the time boundary is not updated"
                    );
                }
                schedule.due = Instant::now() + delay;
            }
            schedules.insert(table.incarnation, schedule);
        }
        schedules
    }

    /// Surveys a table, and records the result in `hybrid` and in the catalog. Blocks.
    pub(crate) fn survey(&self, hybrid: &mut Hybrid<'_>) -> Result<()> {
        let field = time_field(hybrid).context("the table has no time column")?;
        let format = TimeColumn::of(field).context("the time column does not sort by time")?;
        let ColumnInfo { ty, default, .. } = ColumnInfo::from(field);
        let column = identifier(&field.name);
        let is_default = format!("{column} = {}", literal(&default)?);
        let queries = Queries { minion: self, name: &field.name, column, is_default, ty, format };

        let earlier = hybrid.split.survey.clone();
        let mut survey = PushSurvey::default();
        if hybrid.offline.segment_count() > 0 && !hybrid.split.watermark.decides_null_times() {
            let is_null = format!("{} IS NULL OR {}", queries.column, queries.is_default);
            survey.has_null_times = queries.count(hybrid.offline, &is_null)? > 0;
        }
        queries.find_future_times(hybrid.offline, &mut survey)?;
        hybrid.split.survey = Some(survey.clone());
        survey.newest_ms = hybrid.split.newest_offline_ms();
        survey.pushed_ms = hybrid.offline.segments().map(|segment| segment.published_ms()).max();
        let known_rounding_ms = earlier.as_ref().and_then(|survey| survey.rounding_ms);
        let mut open_unit_ms = None;
        match hybrid.split.pushed() {
            Some(pushed) => open_unit_ms = queries.find_rounding(hybrid, &pushed, known_rounding_ms, &mut survey)?,
            None => survey.rounding_ms = known_rounding_ms,
        }
        hybrid.split.survey = Some(survey.clone());
        if let Some(pushed) = hybrid.split.pushed().filter(|pushed| hybrid.split.is_last_period_open(pushed)) {
            let known_start_ms = earlier.as_ref().and_then(|survey| survey.stream_start_ms);
            queries.compare_last_period(hybrid, &pushed, known_start_ms, open_unit_ms, &mut survey)?;
        }

        if !hybrid.is_surveyed || earlier.as_ref() != Some(&survey) {
            let mut changes = Transaction::default();
            changes.command(hybrid.put_survey(&survey));
            self.commit(changes)?;
        }
        hybrid.split.survey = Some(survey);
        hybrid.is_surveyed = true;
        Ok(())
    }
}

struct Queries<'a> {
    minion: &'a Minion,
    /// The time column's name.
    name: &'a str,
    /// The time column in SQL.
    column: String,
    /// The condition for the default value, which counts as no time.
    is_default: String,
    ty: Type,
    format: TimeColumn,
}

impl Queries<'_> {
    fn find_future_times(&self, offline: &Table, survey: &mut PushSurvey) -> Result<()> {
        // The names of each push's segments, by its first future time.
        let mut pushes = BTreeMap::<i64, Vec<String>>::new();
        for segment in offline.segments().filter(|segment| has_future_times(segment)) {
            let name = literal(&Scalar::String(segment.name.clone()))?;
            pushes.entry(segment.pushed_ms + FUTURE_MS + 1).or_default().push(name);
        }
        let Some((&first_ms, &last_ms)) = pushes.keys().next().zip(pushes.keys().next_back()) else { return Ok(()) };
        let rows = |names: &[String]| format!("\"$segmentName\" IN ({})", names.join(", "));
        let newest_before = |names: &[String], end_ms: i64| -> Result<Option<i64>> {
            Ok(self.times(offline, &format!("{} AND {}", rows(names), self.before(end_ms)?), "DESC", 1)?.pop())
        };
        let all: Vec<String> = pushes.values().flatten().cloned().collect();
        let mut newest_ms = newest_before(&all, last_ms)?;
        // That time may have been in the future at its own push.
        if newest_ms >= Some(first_ms) {
            newest_ms = None;
            for (&end_ms, names) in pushes.iter().rev() {
                if newest_ms < Some(end_ms) {
                    newest_ms = newest_ms.max(newest_before(names, end_ms)?);
                }
            }
        }
        survey.newest_before_future_ms = newest_ms;
        let is_past = self.before(newest_ms.map_or(first_ms, |time| first_ms.max(time + 1)))?;
        let is_future = format!("{} AND NOT {is_past}", rows(&all));
        survey.future_ms = self.select_times("DISTINCT", offline, &is_future, "ASC", FUTURE_TIMES_MAX)?;
        Ok(())
    }

    /// The stream answers for the last push period if it had begun by then and has as many rows in it as were pushed.
    /// Otherwise it may still answer for what follows the rows that it was known to lack.
    fn compare_last_period(
        &self,
        hybrid: &Hybrid<'_>,
        pushed: &Pushed,
        known_start_ms: Option<i64>,
        open_unit_ms: Option<i64>,
        survey: &mut PushSurvey,
    ) -> Result<()> {
        let period = pushed.last_period_ms..pushed.times.end;
        let unit_ms = survey.rounding_ms.unwrap_or(1);
        let can_divide = |time: &i64| period.contains(time) && (period.end - time) % unit_ms == 0;
        for mut start_ms in [period.start].into_iter().chain(known_start_ms.filter(can_divide)) {
            // The pushed row just before may stand for a whole unit, so the stream starts at the next one.
            if let Some(unit_ms) = open_unit_ms.filter(|_| start_ms > pushed.times.start)
                && self.count(hybrid.offline, &self.within(start_ms - 1..start_ms)?)? > 0
            {
                start_ms = (start_ms + unit_ms).min(period.end) - 1;
            }
            let within = self.within(start_ms..period.end)?;
            let streamed = self.count(hybrid.realtime, &within)?;
            let offline = self.count(hybrid.offline, &within)?;
            if streamed < offline {
                continue;
            }
            let first_ms = self.times(hybrid.offline, &within, "ASC", 1)?.pop();
            let has_begun = match first_ms {
                None => true,
                Some(first_ms) => !self.times(hybrid.realtime, &self.before(first_ms + 1)?, "DESC", 1)?.is_empty(),
            };
            if has_begun {
                survey.stream_start_ms = Some(start_ms).filter(|time| *time > period.start);
                let may_be_rollup = streamed > offline && survey.rounding_ms.is_some();
                survey.stream_has_more =
                    streamed > offline && !(may_be_rollup && self.have_same_totals(hybrid, &within)?);
                return Ok(());
            }
        }
        survey.stream_start_ms = Some(period.end);
        Ok(())
    }

    fn within(&self, times: Range<i64>) -> Result<String> {
        Ok(format!("NOT {} AND {}", self.before(times.start)?, self.before(times.end)?))
    }

    fn before(&self, end_ms: i64) -> Result<String> {
        let last = last_value_before(&self.format, end_ms).context("a time does not fit the time column")?;
        Ok(format!("({} <= {})", self.column, literal(&last)?))
    }

    fn count(&self, table: &Table, condition: &str) -> Result<i64> {
        match self.select("count(*)", Type::LONG, table, condition)?[..] {
            [Scalar::Long(count)] => Ok(count),
            _ => anyhow::bail!("a count returned no number"),
        }
    }

    /// The times of the first matching rows.
    fn times(&self, table: &Table, condition: &str, order: &str, limit: usize) -> Result<Vec<i64>> {
        self.select_times("", table, condition, order, limit)
    }

    fn select_times(
        &self,
        distinct: &str,
        table: &Table,
        condition: &str,
        order: &str,
        limit: usize,
    ) -> Result<Vec<i64>> {
        let Queries { column, is_default, .. } = self;
        let rest = format!("{condition} AND NOT ({is_default}) ORDER BY {column} {order} LIMIT {limit}");
        let values = self.select(&format!("{distinct} {column}"), self.ty, table, &rest)?;
        Ok(values.iter().filter_map(|value| self.format.millis(&crate::process::value_of(value)?)).collect())
    }

    fn select(&self, output: &str, ty: Type, table: &Table, rest: &str) -> Result<Vec<Scalar>> {
        let sql = format!("SELECT {output} FROM {} WHERE {rest}", table_identifier(table));
        let batches = block_on(self.minion.broker.query_with_null_times(&sql, Some(self.name)))
            .with_context(|| format!("cannot compare the halves of `{}`", table.raw_name()))?;
        let rows = batches.iter().flat_map(|batch| (0..batch.num_rows()).map(move |row| (batch, row)));
        rows.map(|(batch, row)| Ok(scalar_at(batch.column(0), ty, row)?)).collect()
    }
}

fn literal(value: &Scalar) -> Result<String> {
    time_literal(value).with_context(|| format!("a {} is not a time", value.ty()))
}
