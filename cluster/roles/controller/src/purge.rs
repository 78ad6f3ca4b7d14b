//! Deleting what a tombstone allows, once its window has passed.

use super::{Controller, Error, Result};
use cluster_base::invariants::Invariant;
use cluster_catalog::command::{PurgeTombstones, ROWS_MAX};
use cluster_catalog::deletion::Deletion;
use cluster_catalog::state::Subject;
use cluster_catalog::{Body, State, Tombstone};
use std::sync::Arc;

pub(crate) fn is_visible(state: &State, tombstone: &Tombstone) -> bool {
    state.table(tombstone.table).is_some_and(|table| match &tombstone.subject {
        Subject::Table(_) => true,
        Subject::Segment { name, key, slot, .. } => {
            let is_live = |(ordinal, generation)| {
                table.segment_by_ordinal(ordinal).is_some_and(|live| live.generation == generation)
            };
            slot.is_some_and(is_live) || table.segment(name).is_some_and(|live| key.as_ref() == Some(&live.key))
        }
    })
}

impl Controller {
    /// Deletes the files of tombstones whose window has passed and then the tombstones. Returns how many tombstones went.
    pub fn purge(&self) -> Result<usize> {
        self.uploads().expire();
        if self.state().is_frozen() {
            return Ok(0);
        }
        // Files go by log time alone: once that has passed a window, the catalog refuses to undelete. If the log cannot be
        // written, what was already due is still deleted, which may free the disk.
        let advanced = self.advance_log_time();
        let state = self.state();
        let (kept, due): (Vec<_>, Vec<_>) =
            state.deletable(state.log_time_ms()).cloned().partition(|tombstone| is_visible(&state, tombstone));
        for tombstone in kept {
            let (id, table) = (tombstone.id, &tombstone.table_name);
            Invariant::Deletion.violated(format_args!("tombstone {id} names visible data of {table}, which is kept"));
        }
        // A node that is down keeps only the tombstones of its own tables.
        let (count, mut reaches) = (due.len(), std::collections::BTreeMap::new());
        let (reachable, waiting): (Vec<_>, Vec<_>) = due.into_iter().partition(|tombstone| {
            let ask = || self.distribution().is_none_or(|cluster| cluster.reaches_holders(&state, tombstone.table));
            *reaches.entry(tombstone.table).or_insert_with(ask)
        });
        // Every batch is tried, so that such a node does not keep the others from freeing their disks.
        let batches = reachable.chunks(ROWS_MAX).chain(waiting.chunks(ROWS_MAX));
        batches.map(|batch| self.purge_batch(batch)).fold(advanced, Result::and)?;
        Ok(count)
    }

    /// Deletes the files of dropped tables of this name, and of its deleted segments, without waiting for their recovery window.
    pub fn purge_table(&self, name: &str, dry_run: bool) -> Result<Vec<Arc<Tombstone>>> {
        self.check_not_frozen()?;
        let mut found = self.recoverable();
        found
            .retain(|tombstone| matches!(tombstone.table_name.strip_prefix(name), Some("" | "_OFFLINE" | "_REALTIME")));
        if found.is_empty() {
            let hint = "; see `gamay table deleted` and `gamay segment deleted`".to_owned();
            return Err(Error::NotFound { what: "deleted data of table", name: name.to_owned(), hint });
        }
        if !dry_run {
            for batch in found.chunks(ROWS_MAX) {
                self.propose(Body::Deletion(Deletion::EndRecovery {
                    tombstones: batch.iter().map(|t| t.id).collect(),
                }))?;
            }
            self.purge()?;
        }
        Ok(found)
    }

    /// Waits a few seconds at most for every broker to see what this node has committed.
    pub fn await_brokers(&self) {
        self.server().follow(&self.state());
    }

    fn purge_batch(&self, due: &[Arc<Tombstone>]) -> Result<()> {
        for tombstone in due {
            for key in tombstone.keys() {
                self.deep_store().delete(&key)?;
            }
        }
        self.server().drop_files(due).map_err(Error::io("delete the files of", &due[0].table_name))?;
        // A dropped table's tombstone keeps its servers subscribed, so it outlasts those of its segments.
        let (state, mut ids) = (self.state(), due.iter().map(|t| t.id).collect::<Vec<_>>());
        let is_needed = |table: &&Arc<Tombstone>| {
            matches!(table.subject, Subject::Table(_))
                && state.tombstones().any(|other| other.table == table.table && !ids.contains(&other.id))
        };
        let needed: Vec<_> = due.iter().filter(|_| state.has_subscriptions()).filter(is_needed).map(|t| t.id).collect();
        ids.retain(|id| !needed.contains(id));
        self.propose(Body::PurgeTombstones(PurgeTombstones { ids })).map(drop)
    }

    /// Logs an empty entry if the clock has passed a window that log time has not.
    pub fn advance_log_time(&self) -> Result<()> {
        let state = self.state();
        if state.deletable(self.now_ms()).any(|tombstone| tombstone.delete_after_ms > state.log_time_ms()) {
            self.propose(Body::PurgeTombstones(PurgeTombstones { ids: Vec::new() }))?;
        }
        Ok(())
    }
}
