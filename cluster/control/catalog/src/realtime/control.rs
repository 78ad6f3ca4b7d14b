//! Applies the controllers' commands. The caller discards the state after a rejection.

use std::sync::Arc;

use cluster_types::feature_level;
use cluster_types::{TableIncarnation, TableType};

use super::commit::{open_segment, require_partition};
use super::{
    EventKind, NewPartition, PARTITION_IDS_END, PARTITIONS_MAX, Partition, Pause, Position, RealtimeChange,
    RestoredSegment,
};
use crate::apply::require_segment;
use crate::check::{check_count, check_text, invalid};
use crate::{Outcome, Rejection, State, Table};

const COMMENT_BYTES_MAX: usize = 1_024;

impl State {
    pub(crate) fn change_realtime(&mut self, change: &RealtimeChange) -> Result<Outcome, Rejection> {
        self.require_level(feature_level::REALTIME_TABLES, "real-time tables")?;
        let now = self.log_time_ms;
        match change {
            RealtimeChange::Seal(seal) => self.seal(seal)?,
            RealtimeChange::Commit(commit) => self.commit(commit)?,
            RealtimeChange::Uploaded { table, ordinal, .. } => {
                self.change_stream(*table, |table| Ok(table.stream.local_only.remove(ordinal)))?;
            }
            RealtimeChange::AddPartitions { table, partitions } => {
                partitions.iter().try_for_each(|new| self.check_partition_id(new.id))?;
                self.change_stream(*table, |table| add_partitions(table, partitions, now))?;
            }
            RealtimeChange::Pause { table, comment } => {
                self.change_stream(*table, |table| pause(table, comment, now))?
            }
            RealtimeChange::Resume { table } => {
                drop(self.change_stream(*table, |table| Ok(table.stream.pause.take()))?)
            }
            RealtimeChange::ForceCommit { table, partitions } => {
                self.change_stream(*table, |table| {
                    partitions.iter().try_for_each(|id| request_seal(table, *id, None))
                })?;
            }
            RealtimeChange::Reset { table, positions, discard } => {
                for (id, position) in positions {
                    check_position(position)?;
                    match discard {
                        true => self.discard_open_segments(*table, *id, position)?,
                        false => self.change_stream(*table, |table| request_seal(table, *id, Some(position)))?,
                    }
                }
            }
            RealtimeChange::SetTimeBoundary { table, time_ms } => self.change_stream(*table, |table| {
                table.stream.time_boundary_ms = *time_ms;
                Ok(())
            })?,
            RealtimeChange::MoveStreamLog { table, expected_epoch, host } => {
                self.move_log(*table, *expected_epoch, *host)?;
            }
            RealtimeChange::SetLogFollowers { table, node, expected_version, followers } => {
                self.set_log_followers(*table, *node, *expected_version, followers)?;
            }
            RealtimeChange::TakeOverLog { table, node, expected_epoch, keep_host } => {
                self.take_over_log(*table, *node, *expected_epoch, *keep_host)?;
            }
            RealtimeChange::CreatePaused(body) => {
                self.create_table(body)?;
                let table = self.table_names[&body.name];
                self.change_stream(table, |table| pause(table, "created paused", now))?;
                return Ok(Outcome::Table { table, version: self.tables[&table].version });
            }
            RealtimeChange::Adopt { table, segments } => {
                segments.iter().try_for_each(|segment| self.check_partition_id(segment.offsets.partition))?;
                self.change_stream(*table, |table| segments.iter().try_for_each(|segment| adopt(table, segment)))?;
            }
        }
        Ok(Outcome::Done)
    }

    pub(super) fn change_stream<T>(
        &mut self,
        table: TableIncarnation,
        change: impl FnOnce(&mut Table) -> Result<T, Rejection>,
    ) -> Result<T, Rejection> {
        let found = self.require_table(table)?;
        if found.table_type() != TableType::Realtime {
            return Err(invalid("tableName", format!("`{}` is not a real-time table", found.name)));
        }
        self.change(table, change).1
    }

    fn check_partition_id(&self, id: u32) -> Result<(), Rejection> {
        let has_several_streams = self.feature_level() >= feature_level::STREAM_SETTINGS;
        let end = if has_several_streams { PARTITION_IDS_END } else { PARTITIONS_MAX };
        check_count("the partition id", id as usize, end as usize - 1)
    }

    fn discard_open_segments(&mut self, table: TableIncarnation, id: u32, start: &Position) -> Result<(), Rejection> {
        let (old, now) = (require_partition(self.require_table(table)?, id)?, self.log_time_ms);
        old.sealed.iter().for_each(|segment| self.bury_offers(table, segment));
        self.change_stream(table, |table| {
            table.stream.record(now, id, EventKind::SegmentsDiscarded, old.first_open().start.offset, start.offset);
            start_partition(
                table,
                &NewPartition { id, sequence: old.consuming.sequence + 1, start: start.clone() },
                now,
            )
        })
    }
}

fn add_partitions(table: &mut Table, partitions: &[NewPartition], now: i64) -> Result<(), Rejection> {
    let known = table.stream.partitions.len() as u64;
    for new in partitions {
        check_position(&new.start)?;
        if table.stream.partition(new.id).is_some() {
            return Err(Rejection::Conflict { what: format!("partition {}", new.id), expected: 0, found: known });
        }
        if table.stream.committed(new.id).next_back().is_some_and(|(_, last)| last.sequence >= new.sequence) {
            return Err(invalid("sequence", format!("partition {} has a later segment", new.id)));
        }
        start_partition(table, new, now)?;
        if known > 0 {
            table.stream.record(now, new.id, EventKind::PartitionAdded, new.start.offset, new.start.offset);
        }
    }
    Ok(())
}

fn start_partition(table: &mut Table, new: &NewPartition, now: i64) -> Result<(), Rejection> {
    let consuming = open_segment(table, new.id, new.sequence, new.start.clone(), now)?;
    let partition = Partition { id: new.id, sealed: Vec::new(), consuming, seal_requested: false, pending_reset: None };
    table.stream.partitions.insert(new.id, Arc::new(partition));
    Ok(())
}

fn pause(table: &mut Table, comment: &str, since_ms: i64) -> Result<(), Rejection> {
    check_count("the length of the comment", comment.len(), COMMENT_BYTES_MAX)?;
    if table.stream.pause.replace(Pause { comment: comment.to_owned(), since_ms }).is_some() {
        return Ok(());
    }
    table.stream.partitions.clone().keys().try_for_each(|id| request_seal(table, *id, None))
}

fn request_seal(table: &mut Table, id: u32, reset: Option<&Position>) -> Result<(), Rejection> {
    let old = require_partition(table, id)?;
    let partition = Partition { seal_requested: true, pending_reset: reset.cloned().or(old.pending_reset), ..old };
    table.stream.partitions.insert(id, Arc::new(partition));
    Ok(())
}

fn adopt(table: &mut Table, RestoredSegment { name, offsets }: &RestoredSegment) -> Result<(), Rejection> {
    let ordinal = require_segment(table, name)?.ordinal;
    table.stream.remove(ordinal);
    if table.stream.partition(offsets.partition).is_some()
        || table.stream.sequences.contains_key(&(offsets.partition, offsets.sequence))
    {
        return Err(invalid("offsets", format!("the partition of `{name}` has started, or its sequence is taken")));
    }
    table.stream.insert(ordinal, *offsets);
    Ok(())
}

fn check_position(position: &Position) -> Result<(), Rejection> {
    check_count("the offset", position.offset as usize, i64::MAX as usize)?;
    position.topic_id.iter().try_for_each(|id| check_text("topic id", id))
}
