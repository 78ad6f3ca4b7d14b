//! What only the one-node server of the first release shares with its broker. No node uses it; it stays because it is
//! public.

use crate::ServedTable;
use cluster_catalog::State;
use cluster_types::TableIncarnation;
use cluster_types::sync::lock;
use shard::SegmentKey;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};

/// One catalog version and the segments that serve it.
pub struct ServedTables {
    pub state: Arc<State>,
    pub tables: HashMap<TableIncarnation, Arc<ServedTable>>,
}

impl ServedTables {
    /// Whether every segment of every table is open.
    pub fn is_complete(&self) -> bool {
        self.tables.len() == self.state.tables().len()
            && self.tables.values().all(|table| table.unavailable().is_empty())
    }
}

/// Segments that a query failed to read, queued for the server to verify.
///
/// Shared by all versions of a served table, so a report from a long query is not lost.
#[derive(Debug, Clone, Default)]
pub struct Suspects(Arc<Mutex<HashSet<SegmentKey>>>);

impl Suspects {
    /// Returns false if the segment is already queued.
    pub fn report(&self, segment: SegmentKey) -> bool {
        self.lock().insert(segment)
    }

    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    pub fn take(&self) -> HashSet<SegmentKey> {
        std::mem::take(&mut self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<SegmentKey>> {
        lock(&self.0)
    }
}
