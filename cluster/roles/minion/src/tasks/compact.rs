//! `UpsertCompactionTask`: rewrites segments without the rows that committed rows have replaced.

use super::{DAY_MS, INPUTS_MAX, Planning};
use crate::attempt::Attempt;
use crate::config::TaskConfig;
use crate::counted;
use crate::subtask::Work;
use anyhow::{Context, Result, ensure};
use cluster_catalog::Segment;
use cluster_types::{Schema, TableConfig};
use roaring::RoaringBitmap;
use std::cmp::Reverse;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Compact {
    buffer_ms: i64,
    percent_min: f64,
    count_min: u64,
    /// Without a version in between, a key could expire on a restart and leave its older row visible.
    oldest_first: bool,
}

impl Compact {
    pub fn new(config: &TaskConfig, table: &TableConfig, schema: &Schema) -> Result<Compact> {
        let upsert = table.upsert(schema)?.context("it needs a table with upsertConfig")?;
        let percent_min = config.number("invalidRecordsThresholdPercent", 0.0)?;
        ensure!((0.0..=100.0).contains(&percent_min), "invalidRecordsThresholdPercent must be between 0 and 100");
        Ok(Compact {
            buffer_ms: config.period_ms("bufferTimePeriod")?.unwrap_or(7 * DAY_MS),
            percent_min,
            count_min: config.number("invalidRecordsThresholdCount", 1)?,
            oldest_first: upsert.has_ttl(),
        })
    }

    /// The partitions with the most to gain come first.
    pub fn plan(&self, planning: &Planning<'_>) -> Result<Vec<Work>> {
        let (table, mut work) = (planning.table, Vec::new());
        for partition in table.stream().partitions() {
            let mut found = Vec::new();
            for segment in table.stream().committed(partition.id).filter_map(|(at, _)| table.segment_by_ordinal(at)) {
                // A time in the future must not keep a segment young.
                let newest_ms = segment.max_time_ms.unwrap_or(i64::MAX).min(segment.created_ms);
                let is_old = newest_ms <= planning.now_ms - self.buffer_ms;
                if is_old || self.oldest_first {
                    let obsolete = segment.rows - planning.minion.controller.current_rows(table, segment)?.len();
                    let pays =
                        obsolete >= self.count_min && obsolete as f64 * 100.0 >= self.percent_min * segment.rows as f64;
                    found.extend((obsolete > 0).then_some((
                        segment.ordinal,
                        obsolete,
                        is_old && (pays || obsolete == segment.rows),
                    )));
                }
            }
            let Some(last) = found.iter().rposition(|(.., wanted)| *wanted) else { continue };
            let chosen = found[..=last].iter().filter(|(.., wanted)| *wanted || self.oldest_first).take(INPUTS_MAX);
            let (segments, gains): (_, Vec<u64>) = chosen.map(|&(ordinal, obsolete, _)| (ordinal, obsolete)).unzip();
            work.push((gains.iter().sum::<u64>(), Work::Compact { segments }));
        }
        work.sort_by_key(|(gain, _)| Reverse(*gain));
        Ok(work.into_iter().take(planning.subtasks_max).map(|(_, work)| work).collect())
    }
}

/// Each segment is swapped by itself, because no query can tell.
pub(super) fn run(attempt: &Attempt<'_>, segments: &[Arc<Segment>]) -> Result<()> {
    let (mut removed, mut segments) = (0, segments.to_vec());
    if attempt.config.upsert(&attempt.schema)?.context("it needs a table with upsertConfig")?.has_ttl() {
        removed += prepare_for_ttl(attempt, &mut segments)?;
    }
    for segment in &segments {
        removed += compact(attempt, segment)?;
    }
    attempt.complete(&format!("removed {}", counted(removed, "replaced row")))
}

/// Rewrites a segment if it has replaced rows, and returns how many.
pub(super) fn compact(attempt: &Attempt<'_>, segment: &Arc<Segment>) -> Result<u64> {
    let current = attempt.minion.controller.current_rows(&attempt.table, segment)?;
    let removed = segment.rows - current.len();
    if removed > 0 {
        attempt.rewrite(segment, current, attempt.claim.fence())?;
    }
    Ok(removed)
}

/// Does what must come before rows of a partition with a TTL go, and updates `chosen`. Returns how many rows it removed.
pub(super) fn prepare_for_ttl(attempt: &Attempt<'_>, chosen: &mut Vec<Arc<Segment>>) -> Result<u64> {
    let table = &attempt.table;
    let Some(first) = chosen.first().and_then(|segment| table.stream().offsets(segment.ordinal)) else { return Ok(0) };
    store_watermarks(attempt, first.partition, chosen)?;
    let history = table.stream().committed(first.partition).take_while(|(_, offsets)| offsets.is_history());
    let history: Vec<_> = history.filter_map(|(at, _)| table.segment_by_ordinal(at)).collect();
    chosen.retain(|segment| history.iter().all(|loaded| loaded.ordinal != segment.ordinal));
    compact_together(attempt, &history)
}

/// A loaded row can lose against an earlier or a later one, so no order of single swaps keeps it from coming back.
fn compact_together(attempt: &Attempt<'_>, history: &[&Arc<Segment>]) -> Result<u64> {
    let (mut inputs, mut outputs, mut removed) = (Vec::new(), Vec::new(), 0);
    for &segment in history {
        let current = attempt.minion.controller.current_rows(&attempt.table, segment)?;
        if current.len() < segment.rows {
            removed += segment.rows - current.len();
            outputs.extend(attempt.build_from(segment, current, None)?);
            inputs.push(segment.clone());
        }
    }
    if !inputs.is_empty() {
        attempt.publish(&inputs, &attempt.table, outputs, attempt.claim.fence())?;
    }
    Ok(removed)
}

/// Adds the TTL watermarks to those files of the partition that lack them, and updates `chosen` to the new files.
/// A replica derives missing watermarks from all earlier rows, so none of those may go before.
fn store_watermarks(attempt: &Attempt<'_>, partition: u32, chosen: &mut [Arc<Segment>]) -> Result<()> {
    let table = &attempt.table;
    for segment in table.stream().committed(partition).filter_map(|(at, _)| table.segment_by_ordinal(at)) {
        let Some(watermarks) = attempt.minion.controller.missing_watermarks(table, segment)? else { continue };
        let mut all = RoaringBitmap::new();
        all.insert_range(0..segment.rows as u32);
        attempt.rewrite_with_watermarks(segment, all, Some(&watermarks), attempt.claim.fence())?;

        let state = attempt.minion.latest_state()?;
        let rewritten = state.table(table.incarnation).and_then(|table| table.segment_by_ordinal(segment.ordinal));
        if let Some((old, new)) = chosen.iter_mut().find(|old| old.ordinal == segment.ordinal).zip(rewritten) {
            *old = new.clone();
        }
    }
    Ok(())
}
