//! Drops the newest segments of partitions, so that their offsets are consumed again.

use super::operations::ResetTarget;
use crate::{Controller, Error, Result};
use cluster_catalog::command::{DropSegments, UpdateTable};
use cluster_catalog::jobs::Transaction;
use cluster_catalog::realtime::{RealtimeChange, SegmentOffsets};
use cluster_catalog::{Body, Segment, Table};
use cluster_ingest::stream_segment::SEQUENCE_COLUMN;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Controller {
    /// Returns the dropped segments by partition. Fails unless the stream still has their messages.
    pub fn rewind(&self, table: &Table, from: &[&Arc<Segment>], dry_run: bool) -> Result<BTreeMap<u32, Vec<String>>> {
        let offsets = |segment: &&Arc<Segment>| {
            let pushed = || Error::Invalid(format!("segment `{}` was not consumed from a stream", segment.name));
            table.stream().offsets(segment.ordinal).ok_or_else(pushed)
        };
        let mut first = from.iter().map(offsets).collect::<Result<Vec<_>>>()?;
        first.sort_by_key(|at| (at.partition, at.sequence));
        first.dedup_by_key(|at| at.partition);
        let (mut dropped, mut positions) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for at in first {
            self.check_repeatable(table, at)?;
            positions.extend(self.plan_reset(table, &[at.partition], ResetTarget::Offset(at.start))?);
            let later = table.stream().committed(at.partition).filter(|(_, other)| other.sequence >= at.sequence);
            let names = later.filter_map(|(ordinal, _)| Some(table.segment_by_ordinal(ordinal)?.name.to_string()));
            dropped.insert(at.partition, names.collect());
        }
        let names: Vec<String> = dropped.values().flatten().cloned().collect();
        super::rules::check_dropped(table, &names)?;
        if !dry_run {
            let (mut changes, id, window_ms) = (Transaction::default(), table.incarnation, self.window(table, None)?);
            // Changes nothing, but fails if another segment was committed meanwhile.
            let document = table.document().to_owned();
            changes.command(Body::UpdateTable(UpdateTable { table: id, document, if_version: Some(table.version) }));
            changes.command(Body::DropSegments(DropSegments { table: id, names: Some(names), window_ms }));
            changes.command(Body::Realtime(RealtimeChange::Reset { table: id, positions, discard: true }));
            self.propose(Body::Transaction(changes))?;
        }
        Ok(dropped)
    }

    /// Fails for a segment with rows that its offsets do not give.
    fn check_repeatable(&self, table: &Table, at: SegmentOffsets) -> Result<()> {
        let ordinal = table.stream().committed(at.partition).find(|(_, other)| *other == at);
        let segment = ordinal.and_then(|(ordinal, _)| table.segment_by_ordinal(ordinal));
        let Some(segment) = segment.filter(|_| super::rules::is_keyed(table)) else { return Ok(()) };
        if at.is_history() || self.footer(segment)?.column(SEQUENCE_COLUMN).is_some() {
            return Err(Error::Invalid(format!(
                "segment `{}` was loaded or merged, so its offsets do not give its rows again; delete the segments and \
                 run `gamay stream reset` instead",
                segment.name
            )));
        }
        Ok(())
    }
}
