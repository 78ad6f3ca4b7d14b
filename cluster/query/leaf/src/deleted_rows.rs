//! Hides deleted rows from scans.

use cluster_base::rpc::Method;
use cluster_catalog::State;
use cluster_types::clock::now_ms;
use cluster_types::{Generation, NodeRole, Plane, Roles, SegmentOrdinal, TableIncarnation};
use dashmap::DashMap;
use shard::{SegmentHandle, SegmentKey, TableSnapshot, Validity};
use std::sync::Arc;

/// Takes a table and its cutoffs. Returns whether the server reads all rows before them from files.
pub static READS_FILES: Method =
    Method { name: "delete.readsFiles", plane: Plane::Bulk, callers: Roles::CONTROLLER.with(NodeRole::Minion) };

/// By then a broker has applied a `DELETE` or flags its results. An older version may do neither, and must not see the rows.
const PROPAGATION_MS: i64 = 15_000;

/// Decoded bitmaps, with the number of parts that each was made of.
#[derive(Default)]
pub struct DeletedRows(DashMap<SegmentKey, (usize, Validity)>);

impl DeletedRows {
    pub fn hide(&self, state: &State, handle: Arc<SegmentHandle>) -> Arc<SegmentHandle> {
        let (table, ordinal, generation) = ids(handle.key());
        let parts = if state.has_deleted_rows(table) { state.deleted_parts(table, ordinal, generation) } else { 0 };
        if parts == 0 {
            return handle;
        }
        if let Some(cached) = self.0.get(&handle.key()).filter(|cached| cached.0 == parts) {
            return handle.without_rows(&cached.1);
        }
        let mut cached = self.0.entry(handle.key()).or_default();
        if cached.0 != parts {
            *cached = (parts, state.deleted_rows(table, ordinal, generation).into_iter().collect());
        }
        handle.without_rows(&cached.1)
    }

    pub fn hide_all(&self, state: &State, table: TableIncarnation, all: Arc<TableSnapshot>) -> Arc<TableSnapshot> {
        if !state.has_deleted_rows(table) {
            return all;
        }
        all.followed_by(all.segments.iter().map(|handle| self.hide(state, handle.clone())).collect())
    }

    /// Leaves out a recent `DELETE` after `last_delete`. Other servers of the query may not have applied it yet.
    pub fn hide_until(
        &self,
        state: &State,
        table: TableIncarnation,
        last_delete: Option<u64>,
        all: Arc<TableSnapshot>,
    ) -> Arc<TableSnapshot> {
        let is_old = |time_ms: i64| now_ms() - time_ms > PROPAGATION_MS;
        if state.last_delete(table) <= last_delete || state.last_delete_ms(table).is_some_and(is_old) {
            return self.hide_all(state, table, all);
        }
        let hide = |handle: &Arc<SegmentHandle>| {
            let (table, ordinal, generation) = ids(handle.key());
            let rows = state.deleted_rows_until(table, ordinal, generation, last_delete.unwrap_or(0));
            if rows.is_empty() { handle.clone() } else { handle.without_rows(&rows.into_iter().collect::<Validity>()) }
        };
        all.followed_by(all.segments.iter().map(hide).collect())
    }

    /// Frees the bitmaps of erased files.
    pub fn sweep(&self, state: &State) {
        self.0.retain(|key, _| {
            let (table, ordinal, generation) = ids(*key);
            state.deleted_parts(table, ordinal, generation) > 0
        });
    }
}

fn ids(key: SegmentKey) -> (TableIncarnation, SegmentOrdinal, Generation) {
    (TableIncarnation(key.table_incarnation), SegmentOrdinal(key.ordinal), Generation(key.generation))
}
