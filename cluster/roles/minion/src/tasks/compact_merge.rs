//! `UpsertCompactMergeTask`: merges the current rows of consecutive segments of an upsert partition into the last of them.

use super::compact::{compact, prepare_for_ttl};
use super::{DAY_MS, INPUTS_MAX, Planning};
use crate::attempt::Attempt;
use crate::config::TaskConfig;
use crate::subtask::Work;
use crate::{Minion, counted};
use anyhow::{Context, Result, ensure};
use cluster_catalog::{Segment, Table};
use cluster_ingest::rewrite::MergeInput;
use cluster_types::stream_config::parse_size;
use cluster_types::{Schema, TableConfig, feature_level};
use std::ops::Range;
use std::sync::Arc;

/// Keeps every column of a merged segment within the format's limits.
const OUTPUT_BYTES_MAX: u64 = 512 << 20;
const OUTPUT_ROWS_MAX: u64 = 100_000_000;

#[derive(Debug)]
pub(crate) struct CompactMerge {
    buffer_ms: i64,
    segments: Range<usize>,
    input_rows_max: u64,
    output_rows_max: u64,
    output_bytes_max: u64,
    has_ttl: bool,
}

/// A committed segment, and how many of its rows no committed row has replaced.
struct Candidate<'a> {
    segment: &'a Arc<Segment>,
    current_rows: u64,
    may_merge: bool,
}

impl CompactMerge {
    pub fn new(config: &TaskConfig, table: &TableConfig, schema: &Schema) -> Result<CompactMerge> {
        let upsert = table.upsert(schema)?.context("it needs a table with upsertConfig")?;
        let min = config.positive("minNumSegmentsPerTask", 2)?.max(2) as usize;
        let max = config.positive("maxNumSegmentsPerTask", 10)?.min(INPUTS_MAX as u64) as usize;
        ensure!(min <= max, "maxNumSegmentsPerTask must be at least 2, and at least minNumSegmentsPerTask");
        let size = config.get("outputSegmentMaxSize").map(|text| {
            parse_size(text).with_context(|| format!("outputSegmentMaxSize `{text}` is not a size such as 200MB"))
        });
        Ok(CompactMerge {
            buffer_ms: config.period_ms("bufferTimePeriod")?.unwrap_or(2 * DAY_MS),
            segments: min..max + 1,
            input_rows_max: config.positive("maxNumRecordsPerTask", 50_000_000)?,
            output_rows_max: config.positive("maxNumRecordsPerSegment", 5_000_000)?.min(OUTPUT_ROWS_MAX),
            output_bytes_max: size.transpose()?.map_or(OUTPUT_BYTES_MAX, |bytes| bytes.min(OUTPUT_BYTES_MAX)),
            has_ttl: upsert.has_ttl(),
        })
    }

    /// A subtask lists consecutive segments of one partition, from the first that must change to the last that is merged.
    pub fn plan(&self, planning: &Planning<'_>) -> Result<Vec<Work>> {
        planning.state.require_level(feature_level::UPSERT_HISTORY, "UpsertCompactMergeTask")?;
        let (table, mut work) = (planning.table, Vec::new());
        for partition in table.stream().partitions() {
            let committed = table.stream().committed(partition.id).filter_map(|(at, _)| table.segment_by_ordinal(at));
            let candidates = self.candidates(planning.minion, table, committed.collect(), planning.now_ms)?;
            let groups = self.groups(&candidates);
            let Some((first, last)) = groups.first().zip(groups.last()) else { continue };
            let has_replaced_rows = |of: &Candidate<'_>| self.has_ttl && of.current_rows < of.segment.rows;
            let start = candidates[..first.start].iter().position(has_replaced_rows).unwrap_or(first.start);
            let segments = candidates[start..last.end].iter().take(INPUTS_MAX).map(|of| of.segment.ordinal);
            work.push(Work::Compact { segments: segments.collect() });
        }
        work.truncate(planning.subtasks_max);
        Ok(work)
    }

    pub fn run(&self, attempt: &Attempt<'_>, mut segments: Vec<Arc<Segment>>) -> Result<()> {
        if self.has_ttl {
            prepare_for_ttl(attempt, &mut segments)?;
        }
        let controller = &attempt.minion.controller;
        let candidates =
            self.candidates(attempt.minion, &attempt.table, segments.iter().collect(), controller.now_ms())?;
        let groups = self.groups(&candidates);
        let (mut next, mut merged, mut written) = (0, 0, 0);
        for group in groups {
            // As in a compaction, a key could otherwise expire in the gap that a removed row leaves.
            for Candidate { segment, .. } in candidates[next..group.start].iter().filter(|_| self.has_ttl) {
                compact(attempt, segment)?;
            }
            next = group.end;
            let inputs: Vec<_> = candidates[group].iter().map(|of| of.segment.clone()).collect();
            merged += inputs.len() as u64;
            written += merge(attempt, &inputs)?;
        }
        if self.has_ttl && merged == 0 {
            // The list was cut short before its first merge, which the next run then reaches.
            segments.iter().try_for_each(|segment| compact(attempt, segment).map(drop))?;
        }
        attempt.complete(&format!("merged {} into {written}", counted(merged, "segment")))
    }

    /// Leaves out the segments after the last one that may be merged.
    fn candidates<'a>(
        &self,
        minion: &Minion,
        table: &Table,
        mut segments: Vec<&'a Arc<Segment>>,
        now_ms: i64,
    ) -> Result<Vec<Candidate<'a>>> {
        let may_merge = |segment: &Segment| {
            let is_consumed = table.stream().offsets(segment.ordinal).is_some_and(|offsets| !offsets.is_history());
            // A future time would keep the other rows from expiring.
            let newest_ms = segment.max_time_ms.unwrap_or(segment.created_ms);
            is_consumed && newest_ms <= now_ms && newest_ms.min(segment.created_ms) <= now_ms - self.buffer_ms
        };
        segments.truncate(segments.iter().rposition(|segment| may_merge(segment)).map_or(0, |last| last + 1));
        let candidate = |segment: &'a Arc<Segment>| {
            let current_rows = minion.controller.current_rows(table, segment)?.len();
            Ok(Candidate { segment, current_rows, may_merge: may_merge(segment) })
        };
        segments.into_iter().map(candidate).collect()
    }

    /// The longest runs within the limits, from the oldest segment on.
    fn groups(&self, candidates: &[Candidate<'_>]) -> Vec<Range<usize>> {
        let (mut groups, mut start) = (Vec::new(), 0);
        while start < candidates.len() {
            let (mut input_rows, mut rows, mut bytes) = (0, 0, 0);
            let fits = |of: &&Candidate<'_>| {
                input_rows += of.segment.rows;
                rows += of.current_rows;
                bytes += of.segment.bytes * of.current_rows / of.segment.rows.max(1);
                of.may_merge
                    && input_rows <= self.input_rows_max
                    && rows <= self.output_rows_max
                    && bytes <= self.output_bytes_max
            };
            let length = candidates[start..].iter().take(self.segments.end - 1).take_while(fits).count();
            if self.segments.contains(&length) {
                groups.push(start..start + length);
                start += length;
            } else {
                start += 1;
            }
        }
        groups
    }
}

/// Returns how many segments it wrote. Segments whose null rows read as different defaults stay apart.
fn merge(attempt: &Attempt<'_>, segments: &[Arc<Segment>]) -> Result<u64> {
    let columns = attempt.config.column_specs(&attempt.schema)?;
    let mut opened = Vec::new();
    for segment in segments {
        let file = attempt.open(segment)?;
        let rows = attempt.minion.controller.current_rows(&attempt.table, segment)? - attempt.deleted_rows(segment);
        opened.push((segment, file.null_defaults(&columns)?, file, rows.into_iter().collect::<Vec<u32>>()));
    }

    let mut written = 0;
    for alike in opened.chunk_by(|a, b| a.1 == b.1) {
        let (mut read, mut inputs, mut outputs) = (Vec::new(), Vec::new(), Vec::new());
        for (segment, _, file, rows) in alike {
            let offsets = attempt.table.stream().offsets(segment.ordinal).context("a segment has no offsets")?;
            inputs.push(MergeInput::new(file, rows, offsets.sequence));
            read.push(Arc::clone(segment));
        }
        if alike.iter().any(|(.., rows)| !rows.is_empty()) {
            let (name, _memory) = (read[read.len() - 1].name.to_string(), attempt.reserve_memory()?);
            outputs.push(attempt.build(&attempt.table, name, |builder, path| builder.merge(&inputs, path))?);
        }
        written += outputs.len() as u64;
        attempt.publish(&read, &attempt.table, outputs, attempt.claim.fence())?;
    }
    Ok(written)
}
