//! `MergeRollupTask`: merges the segments of each time bucket, level by level.
//!
//! A segment's name records the level and the task that made it, so there is no watermark and late data is merged too.

use super::merge_hybrid::MergeRule;
use super::{INPUTS_MAX, Planning, last_committed, time_range};
use crate::attempt::Attempt;
use crate::config::TaskConfig;
use crate::process::{Processor, bucket_end};
use crate::subtask::{PREFIX, Work};
use anyhow::{Context, Result, ensure};
use cluster_catalog::Segment;
use cluster_catalog::command::INPUTS_MAX as FILES_MAX;
use cluster_ingest::table_settings::PushSettings;
use cluster_types::{Schema, TableConfig};
use shard_plan::Scalar;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The levels, shortest bucket first.
#[derive(Debug)]
pub(crate) struct Merge(Vec<Level>);

#[derive(Debug)]
struct Level {
    name: String,
    buffer_ms: i64,
    rows_max: u64,
    buckets_max: usize,
    processor: Processor,
}

impl Merge {
    pub fn new(config: &TaskConfig, table: &TableConfig, schema: &Schema) -> Result<Merge> {
        ensure!(!table.has_primary_key_index(), "the segments of an upsert or dedup table cannot be merged");
        ensure!(
            !PushSettings::of(table).is_refresh(),
            "a REFRESH table replaces segments by name, which a merge changes"
        );
        let level = |name: &str| {
            ensure!(
                name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b)),
                "use only letters, digits, `_` and `-`"
            );
            let config = config.clone().overridden_by(&config.under(&format!("{name}.")));
            Ok(Level {
                name: name.to_owned(),
                buffer_ms: config.period_ms("bufferTimePeriod")?.context("set its bufferTimePeriod")?,
                rows_max: config.positive("maxNumRecordsPerTask", 50_000_000)?,
                buckets_max: config.positive("maxNumParallelBuckets", 1)? as usize,
                processor: Processor::new(&config, table, schema)?,
            })
        };
        let names = config.0.keys().filter_map(|key| key.strip_suffix(".bucketTimePeriod"));
        let mut levels =
            names.map(|name| level(name).with_context(|| format!("level `{name}`"))).collect::<Result<Vec<_>>>()?;
        ensure!(
            !levels.is_empty(),
            "define a level, such as with 1day.bucketTimePeriod=1d and 1day.bufferTimePeriod=1d"
        );
        levels.sort_by_key(|level| level.processor.bucket_ms);
        Ok(Merge(levels))
    }

    /// The level that made a segment, from 1, and the creation time of its task. Zeros if it was never merged.
    fn origin(&self, segment: &Segment) -> (usize, i64) {
        let made_by = |(rank, level): (usize, &Level)| {
            let rest = segment.name.strip_prefix("merged_")?.strip_prefix(&level.name)?.strip_prefix('_')?;
            Some((rank, rest.split_once('-')?.0.parse().ok()?))
        };
        (1..).zip(&self.0).find_map(made_by).unwrap_or_default()
    }

    pub fn plan(&self, planning: &Planning<'_>) -> Vec<Work> {
        // Queries may still read the newest segment of a stream partition by its sequence.
        let newest: BTreeSet<_> = last_committed(planning.table).map(|segment| segment.ordinal).collect();
        let (mut work, mut taken) = (Vec::new(), BTreeSet::new());
        let hybrid = MergeRule::of(planning.state, planning.table);
        for (rank, level) in (1..).zip(&self.0) {
            let (bucket_ms, mut buckets) = (level.processor.bucket_ms, BTreeMap::<_, Vec<_>>::new());
            for segment in
                planning.table.segments().filter(|of| !newest.contains(&of.ordinal) && self.origin(of).0 <= rank)
            {
                if let Some((start, end)) = time_range(segment)
                    && bucket_end(end, bucket_ms) <= planning.now_ms - level.buffer_ms
                    && hybrid.as_ref().is_none_or(|rule| rule.allows(&level.processor, segment))
                {
                    let is_listed = hybrid.as_ref().is_some_and(|rule| rule.is_listed(segment));
                    buckets.entry((bucket_end(start, bucket_ms), is_listed)).or_default().push(segment);
                }
            }
            buckets.retain(|_, segments| {
                let first = self.origin(segments[0]);
                let is_merged = first.0 == rank && segments.iter().all(|segment| self.origin(segment) == first);
                !is_merged && segments.iter().all(|of| self.origin(of).0 + 1 >= rank && !taken.contains(&of.ordinal))
            });
            // Whole buckets only: the rest of a bucket would be merged together with its merged part, again and again.
            for segments in buckets.into_values().take(level.buckets_max) {
                if work.len() < planning.subtasks_max {
                    taken.extend(segments.iter().map(|segment| segment.ordinal));
                    work.extend(level.split(segments));
                }
            }
        }
        work
    }

    pub fn run(&self, attempt: &Attempt<'_>, level: &str, inputs: &[Arc<Segment>]) -> Result<()> {
        let processor = &self.0.iter().find(|known| known.name == level).context("the level is not defined")?.processor;
        let (claim, table) = (attempt.claim, &attempt.table);
        let prefix =
            format!("merged_{level}_{}-{}_{}", claim.job.created_ms, &claim.key[PREFIX.len()..], table.raw_name());
        let (outputs, result) = processor.run(attempt, inputs, |_| |_: &Scalar, _| true, table, &prefix)?;

        let mut changes = claim.completed(&result);
        // The latest watermark, so that a long merge does not conflict with every task that ended meanwhile.
        let state = attempt.minion.state();
        if let Some(rule) = MergeRule::of(&state, table) {
            let Some(watermark) = rule.changes(processor, inputs, &outputs) else {
                return attempt.complete("the time boundary has moved; the next run plans these segments again");
            };
            changes.ops.extend(watermark.ops);
        }
        attempt.publish(inputs, table, outputs, changes)
    }
}

impl Level {
    fn split(&self, mut segments: Vec<&Arc<Segment>>) -> Vec<Work> {
        segments.sort_by_key(|segment| (segment.partition.as_ref().map(|of| of.ids.clone()), segment.min_time_ms));
        let (mut work, mut inputs, mut rows) = (Vec::new(), Vec::new(), 0);
        // An output lists the files that its rows were loaded from, so that none is loaded twice.
        let mut files = BTreeSet::new();
        for (count, segment) in (1_usize..).zip(&segments) {
            inputs.push(segment.ordinal);
            rows += segment.rows;
            files.extend(&segment.inputs);
            let next_fits = segments.get(count).is_some_and(|next| {
                files.len() + next.inputs.iter().filter(|file| !files.contains(file)).count() <= FILES_MAX
            });
            if rows >= self.rows_max || inputs.len() == INPUTS_MAX || !next_fits {
                work.push(Work::Merge { merge_level: self.name.clone(), segments: std::mem::take(&mut inputs) });
                rows = 0;
                files.clear();
            }
        }
        work
    }
}
