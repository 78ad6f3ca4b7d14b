//! A table's stream state in the updates of partial copies.

use std::collections::BTreeSet;

use cluster_types::SegmentOrdinal;
use imbl::ordset::DiffItem;

use super::Stream;
use crate::partial::diff::changed;

impl Stream {
    pub(crate) fn changed_ordinals<'a>(&'a self, base: &'a Stream) -> impl Iterator<Item = SegmentOrdinal> {
        let uploaded = base.local_only.diff(&self.local_only).map(|(DiffItem::Add(of) | DiffItem::Remove(of))| of);
        changed(&base.offsets, &self.offsets).chain(uploaded).copied()
    }

    /// What differs from `base`, with the rows of `ordinals`.
    pub(crate) fn excerpt(&self, base: Option<&Stream>, ordinals: &[SegmentOrdinal]) -> Stream {
        let (log, pause, time_boundary_ms) = (self.log, self.pause.clone(), self.time_boundary_ms);
        let mut rows = Stream { log, pause, time_boundary_ms, ..Stream::default() };
        rows.partitions = base.map_or(self.partitions.clone(), |base| {
            let ids = changed(&base.partitions, &self.partitions);
            ids.filter_map(|id| Some((*id, self.partitions.get(id)?.clone()))).collect()
        });
        if base.is_none_or(|base| base.events != self.events) {
            rows.events = self.events.clone();
        }
        for &ordinal in ordinals {
            rows.offsets.extend(self.offsets(ordinal).map(|offsets| (ordinal, offsets)));
            rows.local_only.extend(self.local_only.contains(&ordinal).then_some(ordinal));
        }
        rows
    }

    /// The partitions of `base` that are gone, and whether its events are replaced.
    pub(crate) fn deletions(&self, base: &Stream) -> (Vec<u32>, bool) {
        let gone = changed(&base.partitions, &self.partitions).filter(|id| !self.partitions.contains_key(*id));
        (gone.copied().collect(), base.events != self.events)
    }

    pub(crate) fn delete(&mut self, ordinals: &BTreeSet<SegmentOrdinal>, partitions: &[u32], events: bool) {
        for ordinal in ordinals {
            self.remove(*ordinal);
            self.local_only.remove(ordinal);
        }
        for id in partitions {
            self.partitions.remove(id);
        }
        if events {
            self.events.clear();
        }
    }

    pub(crate) fn merge(&mut self, rows: Stream) {
        self.partitions.extend(rows.partitions);
        for (ordinal, offsets) in rows.offsets {
            self.insert(ordinal, offsets);
        }
        self.local_only.extend(rows.local_only);
        self.events.append(rows.events);
        (self.log, self.pause, self.time_boundary_ms) = (rows.log, rows.pause, rows.time_boundary_ms);
    }
}
