//! A partition's committed, sealed and consuming segments as the catalog lists them, in one sequence.

use cluster_catalog::realtime::{OpenSegment, Partition};
use cluster_catalog::{Segment, Table};
use cluster_types::SegmentOrdinal;
use std::sync::Arc;

pub(super) struct Listed {
    pub name: Arc<str>,
    pub ordinal: SegmentOrdinal,
    pub sequence: u64,
    pub start: u64,
    /// `None` while it is consuming.
    pub end: Option<u64>,
    /// Known until it is committed.
    pub created_ms: Option<i64>,
    /// Known until it is committed.
    pub topic_id: Option<String>,
    pub leader_epoch: Option<i32>,
    /// Set once it is committed.
    pub file: Option<Arc<Segment>>,
}

pub(super) struct Timeline {
    pub table: Arc<Table>,
    pub partition: Arc<Partition>,
    segments: Vec<Listed>,
}

impl Timeline {
    /// Leaves out the committed segments before `from_sequence`.
    pub fn of(table: &Arc<Table>, id: u32, from_sequence: u64) -> Option<Timeline> {
        let partition = table.stream().partition(id)?.clone();
        let mut segments = Vec::new();
        for (ordinal, at) in table.stream().committed(id).rev().take_while(|(_, at)| at.sequence >= from_sequence) {
            let file = table.segment_by_ordinal(ordinal)?.clone();
            let (name, sequence, start) = (file.name.clone(), at.sequence, at.start);
            segments.push(Listed {
                name,
                ordinal,
                sequence,
                start,
                end: Some(at.end),
                created_ms: None,
                topic_id: None,
                leader_epoch: None,
                file: Some(file),
            });
        }
        segments.reverse();
        segments.extend(partition.open_segments().map(|open: &OpenSegment| Listed {
            name: open.name.as_str().into(),
            ordinal: open.ordinal,
            sequence: open.sequence,
            start: open.start.offset,
            end: open.sealed.as_ref().map(|sealed| sealed.end),
            created_ms: Some(open.created_ms),
            topic_id: open.start.topic_id.clone(),
            leader_epoch: open.start.leader_epoch,
            file: None,
        }));
        Some(Timeline { table: table.clone(), partition, segments })
    }

    /// Empty, discarded and deleted segments leave gaps.
    pub fn since(&self, sequence: u64) -> &[Listed] {
        &self.segments[self.segments.partition_point(|segment| segment.sequence < sequence)..]
    }

    pub fn get(&self, sequence: u64) -> Option<&Listed> {
        self.since(sequence).first().filter(|segment| segment.sequence == sequence)
    }

    pub fn is_paused(&self) -> bool {
        self.table.stream().pause().is_some()
    }
}
