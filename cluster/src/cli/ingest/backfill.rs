//! `gamay ingest --job --backfill`: a job's segments atomically replace those of a time range.

use crate::cli::client::{Client, encode};
use crate::cli::cluster::{items, text};
use anyhow::{Context, Result, bail, ensure};
use chrono::{DateTime, NaiveDate, NaiveTime};
use serde_json::{Value, json};
use std::collections::BTreeSet;

#[derive(Debug, Clone)]
pub(super) struct Backfill {
    /// UTC milliseconds. The end is exclusive.
    start: i64,
    end: i64,
    /// Ends the names of the new segments, which must differ from those that they replace.
    pub suffix: String,
}

impl Backfill {
    pub fn parse(range: &str) -> Result<Backfill, &'static str> {
        let millis = |time: &str| match time.parse::<NaiveDate>() {
            Ok(day) => Some(day.and_time(NaiveTime::MIN).and_utc().timestamp_millis()),
            Err(_) => Some(DateTime::parse_from_rfc3339(time).ok()?.timestamp_millis()),
        };
        let bounds = range.split_once("..").and_then(|(start, end)| millis(start).zip(millis(end)));
        let (start, end) =
            bounds.filter(|(start, end)| start < end).ok_or("expected a range such as 2026-01-01..2026-01-03")?;
        Ok(Backfill { start, end, suffix: format!("_{}", cluster_types::clock::now_ms()) })
    }

    /// Rows outside the range would be added to those that are there.
    pub fn check_input(&self, input: &str, times: Option<(i64, i64)>) -> Result<()> {
        let (min, max) = times.with_context(|| format!("{input}: a backfill needs rows with a time"))?;
        ensure!(self.start <= min && max < self.end, "{input} has rows outside the range; widen it, or filter them");
        Ok(())
    }

    /// The segments that it replaces.
    pub fn segments(&self, controller: &Client, table: &str) -> Result<BTreeSet<String>> {
        let select = |inside: bool| -> Result<BTreeSet<String>> {
            let query = format!("startTimestamp={}&endTimestamp={}&excludeOverlapping={inside}", self.start, self.end);
            let found = controller.get(&format!("/segments/{}/select?{query}", encode(table)))?.success()?;
            Ok(items(&found[0]["OFFLINE"]).map(text).collect())
        };
        let all = controller.get(&format!("/segments/{}/zkmetadata", encode(table)))?.success()?;
        if let Some((name, _)) = all.as_object().into_iter().flatten().find(|(_, of)| of["startTimeMillis"].is_null()) {
            if all[name]["hasDeletedRows"] == true {
                bail!("a DELETE has not erased its rows in segment {name} yet; wait for its job");
            }
            bail!("segment {name} has no time range, so a backfill cannot tell whether to replace it");
        }
        let inside = select(true)?;
        if let Some(name) = select(false)?.difference(&inside).next() {
            bail!("segment {name} is only partly in the range; choose a range that holds whole segments");
        }
        Ok(inside)
    }

    /// Runs `push` within a replacement. Returns the id of its lineage entry.
    pub fn replace(
        &self,
        controller: &Client,
        table: &str,
        names: &[String],
        push: impl FnOnce() -> Result<()>,
    ) -> Result<String> {
        let call = |action: &str, body: Value| -> Result<Value> {
            controller.post(&format!("/segments/{}/{action}", encode(table)), &body)?.success()
        };
        let segments = json!({"segmentsFrom": self.segments(controller, table)?, "segmentsTo": names});
        let id = text(&call("startReplaceSegments?forceCleanup=true", segments)?["segmentLineageEntryId"]);
        if let Err(error) = push() {
            let revert = format!("revertReplaceSegments?forceRevert=true&segmentLineageEntryId={id}");
            call(&revert, Value::Null).with_context(|| format!("{error:#}; replacement {id} stays open"))?;
            return Err(error);
        }
        call(&format!("endReplaceSegments?segmentLineageEntryId={id}"), Value::Null)?;
        Ok(id)
    }
}
