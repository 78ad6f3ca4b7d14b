//! The task types. Each reads its settings, plans subtasks on a controller, and runs one on a worker.

mod compact;
mod compact_merge;
mod ingest;
mod merge;
mod merge_hybrid;
mod purge;
mod to_offline;

use crate::Minion;
use crate::attempt::Attempt;
use crate::config::{TaskConfig, TaskKind};
use crate::metadata::Metadata;
use crate::subtask::{Params, Work};
use anyhow::{Result, bail};
use cluster_catalog::{Segment, State, Table};
use cluster_types::{Schema, TableConfig};
use std::sync::Arc;

const DAY_MS: i64 = 24 * 3600 * 1000;
/// The most segments that one subtask names.
const INPUTS_MAX: usize = 1000;

pub(crate) struct Planning<'a> {
    pub minion: &'a Minion,
    pub state: &'a State,
    pub table: &'a Table,
    pub metadata: Metadata,
    pub subtasks_max: usize,
    pub now_ms: i64,
}

#[derive(Debug)]
pub(crate) enum Task {
    Merge(merge::Merge),
    Purge(purge::Purge),
    ToOffline(to_offline::ToOffline),
    Ingest(ingest::Ingest),
    Compact(compact::Compact),
    CompactMerge(compact_merge::CompactMerge),
}

impl Task {
    pub fn new(kind: TaskKind, config: &TaskConfig, table: &TableConfig, schema: &Schema) -> Result<Task> {
        Ok(match kind {
            TaskKind::MergeRollup => Task::Merge(merge::Merge::new(config, table, schema)?),
            TaskKind::Purge => Task::Purge(purge::Purge::new(config)?),
            TaskKind::RealtimeToOfflineSegments => Task::ToOffline(to_offline::ToOffline::new(config, table, schema)?),
            TaskKind::SegmentGenerationAndPush => Task::Ingest(ingest::Ingest::new(config, table)?),
            TaskKind::UpsertCompaction => Task::Compact(compact::Compact::new(config, table, schema)?),
            TaskKind::UpsertCompactMerge => {
                Task::CompactMerge(compact_merge::CompactMerge::new(config, table, schema)?)
            }
        })
    }

    pub fn plan(&self, planning: &Planning<'_>) -> Result<Vec<Work>> {
        match self {
            Task::Merge(task) => Ok(task.plan(planning)),
            Task::Purge(task) => task.plan(planning),
            Task::ToOffline(task) => task.plan(planning),
            Task::Ingest(task) => task.plan(planning),
            Task::Compact(task) => task.plan(planning),
            Task::CompactMerge(task) => task.plan(planning),
        }
    }
}

pub(crate) fn run(attempt: &Attempt<'_>) -> Result<()> {
    let (kind, params): (TaskKind, Params) = (attempt.claim.job.kind.parse()?, attempt.claim.job.params()?);
    let metadata = Metadata::of_kind(attempt.table.incarnation, kind);
    // Segments that are gone since the planning are left out.
    let visible = |ordinals: &[_]| -> Vec<_> {
        ordinals.iter().filter_map(|at| attempt.table.segment_by_ordinal(*at).cloned()).collect()
    };
    match (Task::new(kind, &params.config, &attempt.config, &attempt.schema)?, &attempt.claim.subtask.work) {
        (Task::Merge(task), Work::Merge { merge_level, segments }) => {
            task.run(attempt, merge_level, &visible(segments))
        }
        (Task::Purge(task), Work::Purge) => task.run(attempt, &metadata),
        (Task::ToOffline(task), Work::ToOffline { window_start_ms, window_end_ms }) => {
            task.run(attempt, *window_start_ms..*window_end_ms)
        }
        (Task::Ingest(task), Work::Ingest { source, file }) => task.run(attempt, &metadata, *source, file),
        (Task::Compact(_), Work::Compact { segments }) => compact::run(attempt, &visible(segments)),
        (Task::CompactMerge(task), Work::Compact { segments }) => task.run(attempt, visible(segments)),
        _ => bail!("the subtask does not belong to a {kind}"),
    }
}

/// Both ends are inclusive.
fn time_range(segment: &Segment) -> Option<(i64, i64)> {
    segment.min_time_ms.zip(segment.max_time_ms)
}

/// The newest committed segment of each stream partition.
fn last_committed(table: &Table) -> impl Iterator<Item = &Arc<Segment>> {
    let stream = table.stream();
    stream.partitions().filter_map(|partition| table.segment_by_ordinal(stream.committed(partition.id).next_back()?.0))
}
