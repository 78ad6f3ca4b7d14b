//! Applies the servers' commands: seal and commit. The caller discards the state after a rejection.

use std::sync::Arc;

use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation, TableVersion};

use super::{
    Commit, EventKind, OpenSegment, PARTITION_IDS_END, Partition, Position, SEALED_MAX, Seal, Sealed, SegmentOffsets,
    file_key, partition_slot,
};
use crate::apply::insert;
use crate::check::{check_count, check_ordinals, check_segment, check_text, invalid};
use crate::state::{Reservation, Subject, TombstoneReason};
use crate::{NewSegment, Rejection, State, Table};

/// How long a file that lost against another build is kept, for queries that still read it.
const LOSER_WINDOW_MS: u64 = 15 * 60 * 1000;

impl State {
    pub(super) fn seal(&mut self, seal: &Seal) -> Result<(), Rejection> {
        let mut partition = self.consumed_partition(seal.table, seal.partition, seal.node)?;
        check_sequence(&partition.consuming, seal.sequence)?;
        let start = partition.consuming.start.clone();
        if seal.start != start.offset || seal.end < seal.start || seal.skip_to.is_some_and(|to| to <= seal.end) {
            return Err(invalid("seal", format!("the offsets do not continue from {}", start.offset)));
        }
        let schema_version = self.schema(&self.require_table(seal.table)?.schema).map_or(0, |schema| schema.version);
        let now = self.log_time_ms;
        let (next, event) = match (partition.pending_reset.take(), seal.skip_to) {
            (Some(position), _) => (position, Some(EventKind::OffsetReset)),
            (None, Some(offset)) => (Position { offset, leader_epoch: None, ..start }, Some(EventKind::OffsetsLost)),
            (None, None) => (Position { offset: seal.end, leader_epoch: seal.leader_epoch, ..start }, None),
        };
        self.change_stream(seal.table, |table| {
            if let Some(kind) = event {
                table.stream.record(now, partition.id, kind, seal.end, next.offset);
            }
            let next = open_segment(table, partition.id, seal.sequence + 1, next, now)?;
            let mut segment = std::mem::replace(&mut partition.consuming, next);
            if seal.end > seal.start {
                let (end, rows, node, config_version) = (seal.end, seal.rows, seal.node, table.config_version);
                segment.sealed = Some(Sealed {
                    end,
                    rows,
                    node,
                    sealed_ms: now,
                    schema_version,
                    config_version,
                    offers: Vec::new(),
                });
                partition.sealed.push(segment);
                check_count("the number of uncommitted segments", partition.sealed.len(), SEALED_MAX)?;
            }
            partition.seal_requested = false;
            table.stream.partitions.insert(partition.id, Arc::new(partition));
            Ok(())
        })
    }

    pub(super) fn commit(&mut self, commit: &Commit) -> Result<(), Rejection> {
        let mut partition = self.consumed_partition(commit.table, commit.partition, commit.node)?;
        let segment = partition.first_open().clone();
        check_sequence(&segment, commit.sequence)?;
        let Some(sealed) = &segment.sealed else { return Err(invalid("commit", "the segment is not sealed")) };
        match &commit.file {
            None if sealed.rows > 0 => return Err(invalid("commit", "a segment with rows needs a file")),
            None => drop(partition.sealed.remove(0)),
            Some(file) => {
                self.check_file(commit.table, &segment, file)?;
                if self.is_durable(commit, sealed, file) {
                    partition.sealed.remove(0);
                    self.publish_file(commit, &segment, sealed.end, file)?;
                    self.bury_offers(commit.table, &segment);
                } else {
                    partition.sealed[0].sealed = Some(self.with_offer(commit, sealed, file)?);
                }
            }
        }
        self.change(commit.table, |table| table.stream.partitions.insert(partition.id, Arc::new(partition)));
        Ok(())
    }

    fn consumed_partition(&self, table: TableIncarnation, id: u32, node: NodeId) -> Result<Partition, Rejection> {
        let partition = require_partition(self.require_table(table)?, id)?;
        if !self.consumers(table, id).contains(&node) {
            return Err(invalid("partition", format!("server {node} does not consume partition {id}")));
        }
        Ok(partition)
    }

    fn check_file(&self, table: TableIncarnation, segment: &OpenSegment, file: &NewSegment) -> Result<(), Rejection> {
        check_segment(file)?;
        let matches = file.name == segment.name
            && (file.ordinal, file.generation) == (Some(segment.ordinal), Some(Generation(0)))
            && file.key == file_key(self.cluster, table, segment.ordinal, &file.digest)
            && file.inputs.is_empty();
        if matches { Ok(()) } else { Err(invalid("commit", format!("the file is not of `{}`", segment.name))) }
    }

    fn is_durable(&self, commit: &Commit, sealed: &Sealed, file: &NewSegment) -> bool {
        let is_other_up = |id: &NodeId| *id != commit.node && self.topology.node(*id).is_some_and(|node| node.up);
        let consumers = self.consumers(commit.table, commit.partition);
        let is_copy = |(node, offer): &(NodeId, NewSegment)| {
            *node != commit.node && consumers.contains(node) && offer.key == file.key
        };
        commit.uploaded || sealed.offers.iter().any(is_copy) || !consumers.iter().any(is_other_up)
    }

    fn with_offer(&self, commit: &Commit, sealed: &Sealed, file: &NewSegment) -> Result<Sealed, Rejection> {
        if sealed.offers.iter().any(|(node, offer)| *node == commit.node && offer.key == file.key) {
            return Err(Rejection::Conflict {
                what: format!("the copy count of `{}`", file.name),
                expected: 2,
                found: 1,
            });
        }
        let (mut sealed, consumers) = (sealed.clone(), self.consumers(commit.table, commit.partition));
        sealed.offers.retain(|(node, _)| *node != commit.node && consumers.contains(node));
        sealed.offers.push((commit.node, file.clone()));
        Ok(sealed)
    }

    fn publish_file(
        &mut self,
        commit: &Commit,
        segment: &OpenSegment,
        end: u64,
        file: &NewSegment,
    ) -> Result<(), Rejection> {
        let (now, ordinal, partition) = (self.log_time_ms, segment.ordinal, commit.partition);
        self.keys.insert(Arc::from(file.key.as_str()));
        self.topology.assign_to_slot(commit.table, ordinal, partition_slot(partition));
        self.change_stream(commit.table, |table| {
            let reservation = Reservation { name: file.name.clone(), since_ms: now };
            table.reserved.insert((ordinal, Generation(0)), Arc::new(reservation));
            if insert(table, file, now, TableVersion(table.version.0 + 1))?.is_some() {
                return Err(Rejection::SegmentExists { table: table.name.clone(), name: file.name.clone() });
            }
            let offsets = SegmentOffsets { partition, sequence: segment.sequence, start: segment.start.offset, end };
            table.stream.insert(ordinal, offsets);
            if !commit.uploaded {
                table.stream.local_only.insert(ordinal);
            }
            Ok(())
        })
    }

    /// Lets the offered files that were not committed be deleted.
    pub(super) fn bury_offers(&mut self, table: TableIncarnation, segment: &OpenSegment) {
        for (_, file) in segment.sealed.iter().flat_map(|sealed| &sealed.offers) {
            let key: Arc<str> = Arc::from(file.key.as_str());
            if self.keys.insert(key.clone()).is_none() {
                let subject =
                    Subject::Segment { name: file.name.clone(), slot: None, key: Some(key), bytes: file.bytes };
                let name = self.tables[&table].name.clone();
                self.bury(table, name, TombstoneReason::Abandoned, subject, LOSER_WINDOW_MS);
            }
        }
    }
}

fn check_sequence(segment: &OpenSegment, expected: u64) -> Result<(), Rejection> {
    if segment.sequence == expected {
        return Ok(());
    }
    Err(Rejection::Conflict { what: format!("the partition of `{}`", segment.name), expected, found: segment.sequence })
}

pub(super) fn require_partition(table: &Table, id: u32) -> Result<Partition, Rejection> {
    let partition = table.stream.partition(id).map(|partition| Partition::clone(partition));
    partition.ok_or_else(|| invalid("partition", format!("table `{}` has no partition {id}", table.name)))
}

pub(super) fn open_segment(
    table: &mut Table,
    partition: u32,
    sequence: u64,
    start: Position,
    now: i64,
) -> Result<OpenSegment, Rejection> {
    // The highest ordinals stand for partitions.
    check_ordinals(table, PARTITION_IDS_END as usize + 1)?;
    check_count("the segment sequence", sequence as usize, u32::MAX as usize)?;
    let time = chrono::DateTime::from_timestamp_millis(now).unwrap_or_default().format("%Y%m%dT%H%MZ");
    let name = format!("{}__{partition}__{sequence}__{time}", table.raw_name());
    check_text("segmentName", &name)?;
    let ordinal = SegmentOrdinal(table.next_ordinal);
    table.next_ordinal += 1;
    Ok(OpenSegment { name, ordinal, sequence, start, created_ms: now, sealed: None })
}
