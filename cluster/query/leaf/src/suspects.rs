//! Segments that a query failed to read, queued for the server to verify.

use shard::SegmentKey;
use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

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
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
