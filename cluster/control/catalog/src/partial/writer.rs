//! Encodes the update of one subscriber.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation};
use imbl::OrdMap;

use super::diff::changed;
use super::records::{Owner, RecordKey};
use super::{Deletions, KnownNodes, TableDeletions, encode};
use crate::command::ROWS_MAX;
use crate::state::{Document, StagedPush};
use crate::{State, Table};

/// Which of a table's segments the subscriber holds. Of staged segments it always gets only its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rows {
    All,
    /// Those that are assigned to it, or that it has been released from.
    Own,
}

pub struct UpdateWriter<'a> {
    state: &'a State,
    base: Option<&'a State>,
    subscriber: NodeId,
    rows: State,
    deletions: Deletions,
    /// What is sent as a difference from `base`.
    patched: BTreeSet<TableIncarnation>,
    patches_shared: bool,
}

impl<'a> UpdateWriter<'a> {
    /// `base` is the state at the subscriber's position, if the sender still has it. Without it, parts are sent whole.
    pub fn new(state: &'a State, base: Option<&'a State>, subscriber: NodeId) -> UpdateWriter<'a> {
        let mut rows = State::new(state.cluster);
        rows.copy_position(state);
        UpdateWriter {
            state,
            base,
            subscriber,
            rows,
            deletions: Deletions::default(),
            patched: BTreeSet::new(),
            patches_shared: false,
        }
    }

    /// Makes the subscriber start over, so the update must contain all of its parts.
    pub fn replace_everything(&mut self) {
        (self.deletions.everything, self.base) = (true, None);
    }

    /// The configs, the removed nodes and the records that belong to no table.
    pub fn add_shared(&mut self) {
        self.rows.topology.copy_removed(&self.state.topology, self.base.map(|base| &base.topology));
        let Some(base) = self.base else {
            (self.deletions.shared, self.rows.configs) = (true, self.state.configs.clone());
            return self.state.records_of(Owner::Cluster).into_iter().for_each(|key| self.add_record(key));
        };
        self.patches_shared = true;
        for key in changed(&base.configs, &self.state.configs) {
            match self.state.configs.get(key) {
                Some(value) => self.rows.configs.extend([(key.clone(), value.clone())]),
                None => self.deletions.configs.push(key.clone()),
            }
        }
    }

    pub fn add_nodes(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        self.rows.topology.copy_nodes(&self.state.topology, nodes);
    }

    /// Makes the subscriber forget all other nodes. `peers` share a table with it.
    pub fn keep_nodes(&mut self, peers: BTreeSet<NodeId>, others: BTreeSet<NodeId>) {
        self.deletions.nodes_except = Some(KnownNodes { peers, others });
    }

    /// Makes the subscriber forget all other tables.
    pub fn keep_tables(&mut self, tables: BTreeSet<TableIncarnation>) {
        self.deletions.tables_except = Some(tables);
    }

    /// Adds a table, which may be a dropped one. `is_held` says that the subscriber has it, with the same `rows`.
    pub fn add_table(
        &mut self,
        id: TableIncarnation,
        rows: Rows,
        is_held: bool,
        tombstones: impl Iterator<Item = u64>,
    ) {
        let state = self.state;
        let base = self.base.filter(|base| is_held && base.table(id).is_some() == state.table(id).is_some());
        let (old, new) = (base.and_then(|base| base.table(id)), state.table(id));
        let (before, after) = (base.and_then(|base| base.topology.assignment(id)), state.topology.assignment(id));
        let subscriber = self.subscriber;
        let is_own = |ordinal| after.is_some_and(|assignment| assignment.involves(ordinal, subscriber));
        let was_own = |ordinal| before.is_some_and(|assignment| assignment.involves(ordinal, subscriber));

        let mut ordinals = after.map(|after| after.changed_ordinals(before)).unwrap_or_default();
        ordinals.extend(new.map(|new| changed_ordinals(old.map(|old| &**old), new)).unwrap_or_default());
        ordinals.retain(|ordinal| rows == Rows::All || is_own(*ordinal) || was_own(*ordinal));
        let sent: Vec<_> = ordinals.iter().copied().filter(|ordinal| rows == Rows::All || is_own(*ordinal)).collect();
        let slots = self.rows.topology.copy_assignment(id, before, after, &sent);
        if let Some(new) = new {
            self.rows.tables.insert(id, Arc::new(excerpt(old.map(|old| &**old), new, &sent, is_own)));
            let held = base.and_then(|base| base.schema(&new.schema));
            let is_new = |schema: &&Arc<_>| held.is_none_or(|held| !Arc::ptr_eq(held, schema));
            self.rows
                .schemas
                .extend(state.schema(&new.schema).filter(is_new).map(|row| (row.name.clone(), row.clone())));
        }
        if base.is_some() {
            let (partitions, events) =
                old.zip(new).map(|(old, new)| new.stream.deletions(&old.stream)).unwrap_or_default();
            self.deletions.within_tables.push(TableDeletions { table: id, ordinals, partitions, slots, events });
            self.patched.insert(id);
        } else {
            self.deletions.tables.insert(id);
            tombstones.for_each(|id| self.add_tombstone(id));
            state.records_of(Owner::Table(id)).into_iter().for_each(|key| self.add_record(key));
        }
    }

    /// The chunks for [`State::updated`].
    pub fn finish(mut self) -> Vec<Vec<u8>> {
        if let Some(base) = self.base.filter(|_| self.patches_shared || !self.patched.is_empty()) {
            for (owner, key) in self.state.changed_records(base) {
                let is_patched = match owner {
                    Owner::Cluster => self.patches_shared,
                    Owner::Table(table) => self.patched.contains(&table),
                };
                if is_patched {
                    self.add_record(key);
                }
            }
            for (table, id) in self.state.changed_tombstones(base) {
                if self.patched.contains(&table) {
                    self.add_tombstone(id);
                }
            }
        }
        encode(&self.deletions, &self.rows)
    }

    fn add_record(&mut self, (namespace, key): RecordKey) {
        match self.state.records.get(&namespace).and_then(|records| records.get(&key)) {
            Some(record) => drop(self.rows.records.entry(namespace).or_default().insert(key, record.clone())),
            None => self.deletions.records.push((namespace, key)),
        }
    }

    fn add_tombstone(&mut self, id: u64) {
        match self.state.tombstone(id) {
            Some(tombstone) => drop(self.rows.tombstones.insert(id, tombstone.clone())),
            None => self.deletions.tombstones.push(id),
        }
    }
}

pub(super) fn changed_ordinals(old: Option<&Table>, new: &Table) -> Vec<SegmentOrdinal> {
    let Some(old) = old else {
        return new.segments.keys().copied().chain(new.reserved.keys().map(|(ordinal, _)| *ordinal)).collect();
    };
    let reserved = changed(&old.reserved, &new.reserved).map(|(ordinal, _)| ordinal);
    let rows = changed(&old.segments, &new.segments).chain(reserved).copied();
    rows.chain(new.stream.changed_ordinals(&old.stream)).collect()
}

/// The table with the rows of `ordinals` only. An empty config stands for the one that the subscriber has.
fn excerpt(
    old: Option<&Table>,
    new: &Table,
    ordinals: &[SegmentOrdinal],
    is_own: impl Fn(SegmentOrdinal) -> bool,
) -> Table {
    let mut table = Table { segments: OrdMap::new(), reserved: OrdMap::new(), staged: OrdMap::new(), ..new.clone() };
    if old.is_some_and(|old| old.document() == new.document()) {
        table.document = Document::new("");
    }
    for &ordinal in ordinals {
        table.segments.extend(new.segments.get(&ordinal).map(|segment| (ordinal, segment.clone())));
        let reserved = new.reserved.range((ordinal, Generation(0))..=(ordinal, Generation(u32::MAX)));
        table.reserved.extend(reserved.map(|(slot, reservation)| (*slot, reservation.clone())));
    }
    for (id, push) in &new.staged {
        let segments: Vec<_> = push.segments.iter().filter(|of| of.ordinal.is_some_and(&is_own)).cloned().collect();
        if !segments.is_empty() {
            // Keeps the meaning of `is_stored`.
            let parts = segments.len().div_ceil(ROWS_MAX) as u32 + u32::from(push.is_stored());
            table
                .staged
                .insert(*id, Arc::new(StagedPush { mode: push.mode, since_ms: push.since_ms, parts, segments }));
        }
    }
    table.stream = new.stream.excerpt(old.map(|old| &old.stream), ordinals);
    table
}
