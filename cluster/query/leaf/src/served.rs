//! The open segments of each table, as a server hands them to a broker in the same process.

use crate::Suspects;
use cluster_catalog::{Segment, Table};
use cluster_types::{Generation, SegmentOrdinal};
use shard::{SegmentHandle, TableSnapshot};
use std::collections::HashMap;
use std::sync::Arc;

/// A segment that should be served and cannot be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unavailable {
    pub segment: String,
    pub reason: String,
}

/// A table and its open segments.
pub struct ServedTable {
    table: Arc<Table>,
    segments: Arc<HashMap<(SegmentOrdinal, Generation), Arc<SegmentHandle>>>,
    snapshot: Arc<TableSnapshot>,
    unavailable: Arc<[Unavailable]>,
    suspects: Suspects,
}

impl ServedTable {
    /// `open` in the order of the ordinals; `before`: what was served of the table until now.
    pub fn new(
        before: Option<&ServedTable>,
        table: Arc<Table>,
        open: Vec<(Arc<Segment>, Arc<SegmentHandle>)>,
        unavailable: Vec<Unavailable>,
    ) -> ServedTable {
        let handles = open.iter().map(|(_, handle)| handle.clone()).collect();
        let segments =
            open.into_iter().map(|(segment, handle)| ((segment.ordinal, segment.generation), handle)).collect();
        ServedTable {
            table,
            segments: Arc::new(segments),
            snapshot: match before {
                Some(before) => before.snapshot.followed_by(handles),
                None => TableSnapshot::new(handles),
            },
            unavailable: unavailable.into(),
            suspects: before.map(|before| before.suspects.clone()).unwrap_or_default(),
        }
    }

    /// The same segments under a table whose reservations or uploads changed.
    pub fn with_table(&self, table: Arc<Table>) -> ServedTable {
        ServedTable {
            table,
            segments: self.segments.clone(),
            snapshot: self.snapshot.clone(),
            unavailable: self.unavailable.clone(),
            suspects: self.suspects.clone(),
        }
    }

    pub fn table(&self) -> &Arc<Table> {
        &self.table
    }

    pub fn handle(&self, ordinal: SegmentOrdinal, generation: Generation) -> Option<Arc<SegmentHandle>> {
        self.segments.get(&(ordinal, generation)).cloned()
    }

    /// Whether every segment of the table is open in this process.
    pub fn holds_all_segments(&self) -> bool {
        self.segments.len() == self.table.segment_count()
    }

    /// The segments that a query scans.
    pub fn snapshot(&self) -> &Arc<TableSnapshot> {
        &self.snapshot
    }

    pub fn suspects(&self) -> &Suspects {
        &self.suspects
    }

    pub fn unavailable(&self) -> &[Unavailable] {
        &self.unavailable
    }
}
