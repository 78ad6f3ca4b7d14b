//! The snapshot chunks of a table's stream state. An offline table has none.

use std::sync::Arc;

use cluster_types::SegmentOrdinal;
use serde::{Deserialize, Serialize};

use super::{Event, Partition, Pause, SegmentOffsets, Stream, StreamLog};
use crate::snapshot::{CHUNK_ROWS, batches};

#[derive(Serialize, Deserialize)]
pub(crate) enum Chunk {
    Partition(Box<Partition>),
    Offsets(Vec<(SegmentOrdinal, SegmentOffsets)>),
    LocalOnly(Vec<SegmentOrdinal>),
    Log(StreamLog),
    Pause(Pause),
    TimeBoundary(i64),
    Events(Vec<Event>),
}

impl Stream {
    pub(crate) fn chunks(&self) -> impl Iterator<Item = Chunk> + '_ {
        self.partitions()
            .map(|partition| Chunk::Partition(Box::new(Partition::clone(partition))))
            .chain(batches(self.offsets.iter(), CHUNK_ROWS, |(ordinal, of)| (*ordinal, *of)).map(Chunk::Offsets))
            .chain(batches(self.local_only.iter(), CHUNK_ROWS, |ordinal| *ordinal).map(Chunk::LocalOnly))
            .chain(self.log.map(Chunk::Log))
            .chain(self.pause.clone().map(Chunk::Pause))
            .chain(self.time_boundary_ms.map(Chunk::TimeBoundary))
            .chain(batches(self.events.iter(), CHUNK_ROWS, Event::clone).map(Chunk::Events))
    }

    pub(crate) fn add_chunk(&mut self, chunk: Chunk) {
        match chunk {
            Chunk::Partition(partition) => drop(self.partitions.insert(partition.id, Arc::new(*partition))),
            Chunk::Offsets(rows) => rows.into_iter().for_each(|(ordinal, offsets)| self.insert(ordinal, offsets)),
            Chunk::LocalOnly(rows) => self.local_only.extend(rows),
            Chunk::Log(log) => self.log = Some(log),
            Chunk::Pause(pause) => self.pause = Some(pause),
            Chunk::TimeBoundary(time_ms) => self.time_boundary_ms = Some(time_ms),
            Chunk::Events(rows) => self.events.extend(rows),
        }
    }
}
