//! The stream state that a backup saves with a table's segments.

use crate::assign::{is_stale, propose};
use crate::{Controller, Error, Result};
use cluster_catalog::command::ROWS_MAX;
use cluster_catalog::deletion::Deletion;
use cluster_catalog::realtime::{
    NewPartition, Position, RealtimeChange, RestoredSegment, SegmentOffsets, partition_slot,
};
use cluster_catalog::topology::{Assign, Target, TopologyChange};
use cluster_catalog::{Body, State, Table};
use cluster_routing::hybrid::{Hybrid, Watermark, has_future_times};
use cluster_types::stream_config::StreamConfig;
use cluster_types::{TableIncarnation, feature_level};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The committed segments of one table version, and the offsets that follow them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Checkpoint {
    /// By name. A pushed segment has no offsets.
    pub segments: BTreeMap<String, Option<SegmentOffsets>>,
    pub partitions: Vec<NewPartition>,
    pub paused: bool,
    pub time_boundary_ms: Option<i64>,
    /// Of a hybrid table. It is valid only with the OFFLINE segments of the same moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watermark: Option<Watermark>,
    /// Of a hybrid table's OFFLINE segments with future times, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub push_times: BTreeMap<String, i64>,
}

impl Checkpoint {
    pub fn of(table: &Table) -> Checkpoint {
        let stream = table.stream();
        let partitions = stream.partitions().map(|partition| {
            let next = partition.first_open();
            NewPartition { id: partition.id, sequence: next.sequence, start: next.start.clone() }
        });
        Checkpoint {
            segments: table.segments().map(|s| (s.name.to_string(), stream.offsets(s.ordinal))).collect(),
            partitions: partitions.collect(),
            paused: stream.pause().is_some(),
            time_boundary_ms: stream.time_boundary_ms(),
            watermark: None,
            push_times: BTreeMap::new(),
        }
    }

    /// Like [`Checkpoint::of`], with the watermark and push times of a hybrid table.
    pub fn with_watermark(state: &State, table: &Table) -> Checkpoint {
        let Some(hybrid) = Hybrid::of(state, table) else { return Checkpoint::of(table) };
        let watermark = Some(hybrid.split.watermark).filter(|watermark| *watermark != Watermark::default());
        let can_restore = state.feature_level() >= feature_level::HYBRID_WATERMARK;
        let future = hybrid.offline.segments().filter(|segment| can_restore && has_future_times(segment));
        let push_times = future.map(|segment| (segment.name.to_string(), segment.pushed_ms)).collect();
        Checkpoint { watermark, push_times, ..Checkpoint::of(hybrid.realtime) }
    }
}

impl Controller {
    /// Continues from a checkpoint in a table that was created paused and has received the checkpoint's segments.
    pub fn restore_checkpoint(&self, table: &Table, checkpoint: Checkpoint) -> Result<()> {
        let Checkpoint { segments, mut partitions, paused, time_boundary_ms, watermark, push_times } = checkpoint;
        if table.stream().pause().is_none() || table.stream().partitions().len() > 0 {
            return Err(Error::Invalid(format!("table `{}` has started; create it with paused=true", table.name)));
        }
        let keyed = table.config()?.has_primary_key_index();
        let next: BTreeMap<_, _> = partitions.iter().map(|partition| (partition.id, partition.sequence)).collect();
        let precedes = |of: SegmentOffsets| next.get(&of.partition).is_some_and(|next| of.sequence < *next);
        if segments.len() != table.segment_count()
            || next.len() != partitions.len()
            || !segments.iter().all(|(name, of)| table.segment(name).is_some() && of.map_or(!keyed, precedes))
        {
            return Err(Error::Invalid(format!("the checkpoint does not match the segments of `{}`", table.name)));
        }
        if StreamConfig::is_embedded_table(table.config()?) {
            // The new table has a new, empty log.
            partitions.iter_mut().for_each(|partition| partition.start = Position::default());
        }
        for batch in Vec::from_iter(push_times).chunks(ROWS_MAX) {
            // An older controller could not decode the command, so it must not reach the log.
            self.state()
                .require_level(feature_level::HYBRID_WATERMARK, "restoring segments with future times")
                .map_err(cluster_catalog::Error::from)?;
            let offline = self.table_named(&format!("{}_OFFLINE", table.raw_name()), None)?.incarnation;
            self.propose(Body::Deletion(Deletion::RestorePushTimes { table: offline, segments: batch.to_vec() }))?;
        }
        if let Some(watermark) = &watermark {
            let state = self.state();
            let hybrid = Hybrid::of(&state, table).ok_or_else(|| {
                Error::Invalid(format!("the checkpoint has a watermark; create `{}_OFFLINE` first", table.raw_name()))
            })?;
            self.propose(Body::Transaction(hybrid.put_watermark(watermark)))?;
        }
        let id = table.incarnation;
        let consumed = segments.into_iter().filter_map(|(name, of)| Some(RestoredSegment { name, offsets: of? }));
        for batch in consumed.collect::<Vec<_>>().chunks(ROWS_MAX) {
            self.change_stream(RealtimeChange::Adopt { table: id, segments: batch.to_vec() })?;
        }
        self.change_stream(RealtimeChange::SetTimeBoundary { table: id, time_ms: time_boundary_ms })?;
        self.change_stream(RealtimeChange::AddPartitions { table: id, partitions })?;
        self.start_consumers(id, paused)
    }

    fn start_consumers(&self, id: TableIncarnation, paused: bool) -> Result<()> {
        crate::assign::assign_table(&*self.catalog, id)?;
        while let Some(assign) = self.next_move_to_consumers(id) {
            match propose(&*self.catalog, TopologyChange::Assign(assign)) {
                Err(error) if is_stale(&error) => self.catalog.barrier()?,
                result => result?,
            }
        }
        if let Some(cluster) = self.distribution() {
            cluster.await_consumers(id);
        }
        if paused { Ok(()) } else { self.change_stream(RealtimeChange::Resume { table: id }) }
    }

    /// [`Controller::restore_checkpoint`] for another consumer's offsets. It fails unless the topics still have them,
    /// and looks up the topics' ids. Repeating it completes an interrupted call.
    pub fn import_checkpoint(&self, table: &Table, mut checkpoint: Checkpoint) -> Result<()> {
        for partition in &mut checkpoint.partitions {
            let target = super::ResetTarget::Offset(partition.start.offset);
            partition.start = self.plan_stream_reset(table, &[partition.id], target)?.remove(0).1;
        }
        // The table may have changed while the topics answered.
        let table = self.table_named(&table.name, None)?;
        if Checkpoint::of(&table) == (Checkpoint { paused: true, ..checkpoint.clone() }) {
            return self.start_consumers(table.incarnation, checkpoint.paused);
        }
        self.restore_checkpoint(&table, checkpoint)
    }

    fn next_move_to_consumers(&self, id: TableIncarnation) -> Option<Assign> {
        let state = self.state();
        let (table, assignment) = (state.table(id)?, state.topology().assignment(id)?);
        let moves = table.segments().filter_map(|segment| {
            let slot = Target::Slot(partition_slot(table.stream().offsets(segment.ordinal)?.partition));
            (assignment.target(segment.ordinal) != Some(&slot)).then_some((segment.ordinal, slot))
        });
        let segments: Vec<_> = moves.take(ROWS_MAX).collect();
        (!segments.is_empty()).then(|| Assign {
            table: id,
            if_version: assignment.version(),
            slots: Vec::new(),
            segments,
        })
    }
}
