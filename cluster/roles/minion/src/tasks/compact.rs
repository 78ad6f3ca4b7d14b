//! `UpsertCompactionTask`: rewrites segments without the rows that committed rows have replaced.

use super::{DAY_MS, INPUTS_MAX, Planning};
use crate::attempt::Attempt;
use crate::config::TaskConfig;
use crate::counted;
use crate::subtask::Work;
use anyhow::{Context, Result, ensure};
use cluster_catalog::Segment;
use cluster_types::{Schema, TableConfig};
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
            oldest_first: upsert.metadata_ttl.or(upsert.deleted_keys_ttl).is_some(),
        })
    }

    /// The partitions with the most to gain come first.
    pub fn plan(&self, planning: &Planning<'_>) -> Result<Vec<Work>> {
        let (table, mut work) = (planning.table, Vec::new());
        for partition in table.stream().partitions() {
            let mut found = Vec::new();
            for segment in table.stream().committed(partition.id).filter_map(|(at, _)| table.segment_by_ordinal(at)) {
                let is_old = segment.max_time_ms.unwrap_or(segment.created_ms) <= planning.now_ms - self.buffer_ms;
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
    let mut removed = 0;
    for segment in segments {
        let current = attempt.minion.controller.current_rows(&attempt.table, segment)?;
        if current.len() < segment.rows {
            removed += segment.rows - current.len();
            attempt.rewrite(segment, current, attempt.claim.fence())?;
        }
    }
    attempt.complete(&format!("removed {}", counted(removed, "replaced row")))
}
