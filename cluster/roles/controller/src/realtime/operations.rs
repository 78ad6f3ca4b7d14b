//! Pause, resume, force commit, offset reset and the time boundary.

use crate::{Controller, Error, Result};
use cluster_catalog::realtime::{OpenSegment, Position, RealtimeChange};
use cluster_catalog::{State, Table};
use cluster_routing::hybrid::Hybrid;
use cluster_types::stream_config::{PARTITIONS_PER_STREAM, StartOffset, StreamConfig};
use cluster_types::{TableIncarnation, TableType};
use std::str::FromStr;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetTarget {
    Offset(u64),
    Criteria(StartOffset),
}

impl FromStr for ResetTarget {
    type Err = Error;

    fn from_str(text: &str) -> Result<ResetTarget> {
        let criteria = || StartOffset::parse(text).map(ResetTarget::Criteria);
        text.parse().ok().map(ResetTarget::Offset).or_else(criteria).ok_or_else(|| {
            Error::Invalid(format!(
                "`{text}` is not smallest, largest, an offset, a period such as 2h or a time such as 2026-01-31T08:00:00Z"
            ))
        })
    }
}

impl Controller {
    pub fn pause_consumption(&self, table: &Table, comment: String) -> Result<()> {
        // A replica that is cut off reads on, so the others must too while queries can see its rows.
        if let Some(cluster) = self.distribution().filter(|_| table.stream().pause().is_none()) {
            let no_op = RealtimeChange::ForceCommit { table: table.incarnation, partitions: Vec::new() };
            cluster.await_cut_off_brokers(table, || self.change_stream(no_op))?;
        }
        self.change_stream(RealtimeChange::Pause { table: table.incarnation, comment })
    }

    /// Without `from`, each partition continues where it stopped.
    pub fn resume_consumption(&self, table: &Table, from: Option<StartOffset>) -> Result<()> {
        if table.stream().partitions().len() == 0 {
            if super::history::has_history(table) {
                self.start_after_history(table, self.first_partitions(table.config()?, from)?)?;
            } else {
                super::rules::check_first_start(table)?;
                self.add_partitions(table.incarnation, self.first_partitions(table.config()?, from)?)?;
            }
        } else if let Some(from) = from {
            self.reset_offsets(table, self.plan_reset(table, &[], ResetTarget::Criteria(from))?, false)?;
        }
        self.change_stream(RealtimeChange::Resume { table: table.incarnation })
    }

    /// Commits the rows that `partitions`, or all partitions, have consumed. Returns an id for [`force_commit_job`].
    pub fn force_commit(&self, table: &Table, partitions: &[u32]) -> Result<String> {
        let (id, partitions) = (table.incarnation, select(table, partitions)?);
        self.change_stream(RealtimeChange::ForceCommit { table: id, partitions })?;
        // Ordinals only grow, so the id can tell the job's segments from later ones and nothing needs storing.
        let state = self.state();
        let pending = state.table(id).into_iter().flat_map(|table| pending_segments(table));
        Ok(format!("{}-{}", id.0, pending.map(|segment| segment.ordinal.0 + 1).max().unwrap_or(0)))
    }

    /// The positions that `target` means for `partitions`, or for all partitions.
    pub fn plan_reset(&self, table: &Table, partitions: &[u32], target: ResetTarget) -> Result<Vec<(u32, Position)>> {
        let partitions = select(table, partitions)?;
        if matches!(target, ResetTarget::Offset(_)) && partitions.len() != 1 {
            return Err(Error::Invalid("an offset applies to one partition; name it".to_owned()));
        }
        let mut positions = Vec::new();
        for ids in partitions.chunk_by(|a, b| a / PARTITIONS_PER_STREAM == b / PARTITIONS_PER_STREAM) {
            positions.extend(self.plan_stream_reset(table, ids, target)?);
        }
        Ok(positions)
    }

    /// `partitions` are of one stream.
    pub(super) fn plan_stream_reset(
        &self,
        table: &Table,
        partitions: &[u32],
        target: ResetTarget,
    ) -> Result<Vec<(u32, Position)>> {
        let config = StreamConfig::of_partition(table.config()?, partitions[0])?;
        let stream = self.open_stream(table.incarnation, &config)?;
        let topic = stream.describe()?;
        let position = |id: u32| {
            let offset = match target {
                // A recreated topic may have fewer partitions.
                ResetTarget::Criteria(_) if id - config.first_partition >= topic.partitions => 0,
                ResetTarget::Criteria(at) => stream.offset(id, at)?,
                ResetTarget::Offset(offset) => {
                    let (min, max) =
                        (stream.offset(id, StartOffset::Smallest)?, stream.offset(id, StartOffset::Largest)?);
                    if !(min..=max).contains(&offset) {
                        return Err(Error::Invalid(format!("partition {id} has offsets {min} to {max}, not {offset}")));
                    }
                    offset
                }
            };
            Ok((id, Position { offset, topic_id: Some(topic.id.clone()), leader_epoch: None }))
        };
        partitions.iter().copied().map(position).collect()
    }

    /// The id of the first topic that a new table would read. Blocks.
    pub fn topic_id(&self, config: &cluster_types::TableConfig) -> Result<Option<String>> {
        self.topic_id_of(&StreamConfig::of(config)?)
    }

    /// The id of a stream's topic, or `None` for the embedded stream. Blocks.
    pub fn topic_id_of(&self, config: &StreamConfig) -> Result<Option<String>> {
        if config.is_embedded() {
            return Ok(None);
        }
        let topic = self.open_stream(TableIncarnation(0), config)?.describe()?;
        Ok(Some(topic.id))
    }

    /// Consumed rows are committed first, unless `discard` drops them.
    pub fn reset_offsets(&self, table: &Table, positions: Vec<(u32, Position)>, discard: bool) -> Result<()> {
        self.change_stream(RealtimeChange::Reset { table: table.incarnation, positions, discard })
    }

    /// Fixes a hybrid table's time boundary at the end of its offline segments, or lets it follow them again.
    pub fn fix_time_boundary(&self, name: &str, fixed: bool) -> Result<Option<i64>> {
        let raw = cluster_types::TableName::parse(name)?.raw();
        if self.tables_named(&raw, None)?.len() < 2 {
            return Err(Error::Invalid(format!("table `{raw}` is not hybrid and has no time boundary")));
        }
        let offline = self.table_named(&raw, Some(TableType::Offline))?;
        let state = self.state();
        let time_ms = Hybrid::of(&state, &offline).and_then(|of| of.split.newest_offline_ms()).filter(|_| fixed);
        if fixed && time_ms.is_none() {
            return Err(Error::Invalid(format!(
                "table `{}` has no segment with a past time; push one first",
                offline.name
            )));
        }
        let table = self.table_named(&raw, Some(TableType::Realtime))?.incarnation;
        self.change_stream(RealtimeChange::SetTimeBoundary { table, time_ms }).map(|()| time_ms)
    }
}

fn select(table: &Table, partitions: &[u32]) -> Result<Vec<u32>> {
    if let Some(unknown) = partitions.iter().find(|id| table.stream().partition(**id).is_none()) {
        return Err(Error::Invalid(format!("table `{}` has no partition {unknown}", table.name)));
    }
    let all = table.stream().partitions().map(|partition| partition.id);
    Ok(all.filter(|id| partitions.is_empty() || partitions.contains(id)).collect())
}

/// The segments that are sealed or about to be, and not committed yet.
pub fn pending_segments(table: &Table) -> impl Iterator<Item = &OpenSegment> {
    table.stream().partitions().flat_map(|of| of.sealed.iter().chain(of.seal_requested.then_some(&of.consuming)))
}

/// The table of a force commit and the names of the segments that it still waits for.
pub fn force_commit_job<'a>(state: &'a State, job: &str) -> Option<(&'a Arc<Table>, Vec<&'a str>)> {
    let (table, end) = job.split_once('-')?;
    let (table, end): (_, u32) = (state.table(TableIncarnation(table.parse().ok()?))?, end.parse().ok()?);
    Some((table, pending_segments(table).filter(|segment| segment.ordinal.0 < end).map(|s| s.name.as_str()).collect()))
}
