//! `RealtimeToOfflineSegmentsTask`: copies one time window of a hybrid table's committed rows to its offline half.

use super::{DAY_MS, Planning, last_committed, time_range};
use crate::attempt::Attempt;
use crate::config::TaskConfig;
use crate::metadata::{Metadata, WATERMARK};
use crate::process::{Processor, bucket_end};
use crate::subtask::Work;
use anyhow::{Context, Result, ensure};
use cluster_catalog::{Segment, State, Table};
use cluster_types::{Schema, TableConfig, TableType};
use std::ops::Range;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct ToOffline {
    buffer_ms: i64,
    processor: Processor,
}

impl ToOffline {
    pub fn new(config: &TaskConfig, table: &TableConfig, schema: &Schema) -> Result<ToOffline> {
        ensure!(table.table_type == TableType::Realtime, "it belongs in the config of the REALTIME table");
        let buffer_ms = config.period_ms("bufferTimePeriod")?.unwrap_or(2 * DAY_MS);
        Ok(ToOffline { buffer_ms, processor: Processor::new(config, table, schema)? })
    }

    pub fn plan(&self, planning: &Planning<'_>) -> Result<Vec<Work>> {
        let (table, bucket_ms) = (planning.table, self.processor.bucket_ms);
        let watermark = self.watermark(planning.state, table, &planning.metadata)?;
        let ranges = table.segments().filter_map(|segment| time_range(segment)).filter(|(_, end)| *end >= watermark);
        let Some(first) = ranges.map(|(start, _)| start.max(watermark)).min() else { return Ok(Vec::new()) };
        let end = bucket_end(first, bucket_ms);
        let window = end.saturating_sub(bucket_ms).max(watermark)..end;
        // The rest of the window may be in the segment that is still consuming.
        let is_open = last_committed(table).any(|last| last.max_time_ms.is_some_and(|time| window.contains(&time)));
        let is_due = end <= planning.now_ms - self.buffer_ms && !is_open;
        Ok(Vec::from_iter(is_due.then_some(Work::ToOffline { window_start_ms: window.start, window_end_ms: end })))
    }

    pub fn run(&self, attempt: &Attempt<'_>, metadata: &Metadata, window: Range<i64>) -> Result<()> {
        let (state, table) = (&attempt.state, &attempt.table);
        let window = window.start.max(self.watermark(state, table, metadata)?)..window.end;
        if window.is_empty() {
            return attempt.complete("the window was already copied");
        }
        let overlaps =
            |of: &&Arc<Segment>| time_range(of).is_some_and(|(min, max)| min < window.end && max >= window.start);
        let (inputs, target): (Vec<_>, _) =
            (table.segments().filter(overlaps).cloned().collect(), offline_half(state, table)?);
        let prefix = format!("{}_{}_{}", table.raw_name(), window.start, window.end);
        let (outputs, result) = self.processor.run(attempt, &inputs, Some(&window), target, &prefix)?;
        let mut changes = attempt.claim.completed(&result);
        changes.ops.extend(metadata.put(WATERMARK, &window.end).ops);
        attempt.publish(&inputs, target, outputs, changes)
    }

    /// The first run starts after the offline rows, which would otherwise be there twice.
    fn watermark(&self, state: &State, table: &Table, metadata: &Metadata) -> Result<i64> {
        let newest = offline_half(state, table)?.segments().filter_map(|segment| segment.max_time_ms).max();
        let after_offline = newest.map(|time| bucket_end(time, self.processor.round_ms.unwrap_or(1)));
        Ok(metadata.get(state, WATERMARK).or(after_offline).unwrap_or(i64::MIN))
    }
}

fn offline_half<'a>(state: &'a State, table: &Table) -> Result<&'a Arc<Table>> {
    let name = format!("{}_OFFLINE", table.raw_name());
    state.table_by_name(&name).with_context(|| format!("create the table `{name}` first"))
}
