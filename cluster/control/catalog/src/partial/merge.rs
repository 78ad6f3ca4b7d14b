//! Applies an update to a partial copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_types::{Generation, TableIncarnation};

use super::records::{Owner, RecordKey};
use super::{Deletions, TableDeletions};
use crate::apply::remove;
use crate::{State, Table};

impl State {
    /// The partial copy after an update. The error says what does not fit.
    pub fn updated(&self, chunks: &[impl AsRef<[u8]>]) -> Result<State, String> {
        let (first, rest) = chunks.split_first().ok_or("the update is empty")?;
        let deletions: Deletions = serde_json::from_slice(first.as_ref()).map_err(|error| error.to_string())?;
        let rows = State::decode(rest.iter().map(AsRef::as_ref))?;
        if rows.cluster != self.cluster {
            return Err(format!("the update is from cluster {}", rows.cluster));
        }
        let mut state = match deletions.everything {
            true => rows,
            false if self.is_partial() => {
                let mut state = self.clone();
                state.delete(&deletions);
                state.merge(rows)?;
                if !deletions.tables.is_empty() || deletions.tables_except.is_some() {
                    state.delete_unused_schemas();
                }
                state
            }
            false => return Err("the update continues a partial copy, and there is none".to_owned()),
        };
        if let Some(known) = deletions.nodes_except {
            state.topology.retain_nodes(|node| known.peers.contains(&node) || known.others.contains(&node));
            state.peers = Some(Arc::new(known.peers));
        }
        state.peers.get_or_insert_default();
        Ok(state)
    }

    /// Only the last operation is kept, which identifies the history.
    pub(super) fn copy_position(&mut self, from: &State) {
        (self.recovery_epoch, self.feature_level) = (from.recovery_epoch, from.feature_level);
        (self.applied_index, self.log_time_ms) = (from.applied_index, from.log_time_ms);
        (self.operations, self.operation_times) = Default::default();
        if let Some(id) = from.position_at(from.applied_index).operation {
            let row = from.operations[&id].clone();
            self.operation_times.insert((row.log_time_ms, id));
            self.operations.insert(id, row);
        }
    }

    fn delete(&mut self, deletions: &Deletions) {
        if deletions.shared {
            self.configs.clear();
            self.records_of(Owner::Cluster).iter().for_each(|key| self.delete_record(key));
        }
        for key in &deletions.configs {
            self.configs.remove(key);
        }
        deletions.records.iter().for_each(|key| self.delete_record(key));
        deletions.tombstones.iter().for_each(|id| self.delete_tombstone(*id));
        deletions.within_tables.iter().for_each(|within| self.delete_within(within));

        let mut tables = deletions.tables.clone();
        if let Some(kept) = &deletions.tables_except {
            let held = self.tables.keys().copied().chain(self.tombstones().map(|tombstone| tombstone.table));
            tables.extend(held.filter(|id| !kept.contains(id)));
        }
        if !tables.is_empty() {
            self.delete_tables(&tables);
        }
    }

    fn delete_tables(&mut self, tables: &BTreeSet<TableIncarnation>) {
        let tombstones: Vec<_> = self.tombstones().filter(|of| tables.contains(&of.table)).map(|of| of.id).collect();
        tombstones.into_iter().for_each(|id| self.delete_tombstone(id));
        for id in tables {
            self.take_table(*id).iter().flat_map(|table| table.keys()).for_each(|key| drop(self.keys.remove(&key)));
            self.topology.delete_assignment(*id);
            self.records_of(Owner::Table(*id)).iter().for_each(|key| self.delete_record(key));
        }
    }

    fn delete_within(&mut self, deletions: &TableDeletions) {
        self.topology.delete_assigned(deletions.table, &deletions.ordinals, deletions.slots);
        let Some(table) = self.tables.get_mut(&deletions.table).map(Arc::make_mut) else { return };
        for segment in std::mem::take(&mut table.staged).values().flat_map(|push| push.segments()) {
            self.keys.remove(segment.key.as_str());
        }
        for &ordinal in &deletions.ordinals {
            if let Some(segment) = table.segments.get(&ordinal).cloned() {
                self.keys.remove(&segment.key);
                remove(table, &segment);
            }
            let generations = (ordinal, Generation(0))..=(ordinal, Generation(u32::MAX));
            for slot in table.reserved.range(generations).map(|(slot, _)| *slot).collect::<Vec<_>>() {
                table.reserved.remove(&slot);
            }
        }
        table.stream.delete(&deletions.ordinals, &deletions.partitions, deletions.events);
    }

    fn delete_record(&mut self, (namespace, key): &RecordKey) {
        if let Some(records) = self.records.get_mut(namespace) {
            records.remove(key);
            if records.is_empty() {
                self.records.remove(namespace);
            }
        }
    }

    fn delete_tombstone(&mut self, id: u64) {
        for key in self.tombstones.remove(&id).iter().flat_map(|tombstone| tombstone.keys()) {
            self.keys.remove(&key);
        }
    }

    fn delete_unused_schemas(&mut self) {
        let used: BTreeSet<&String> = self.tables.values().map(|table| &table.schema).collect();
        for name in self.schemas.clone().keys().filter(|name| !used.contains(name)) {
            self.schemas.remove(name);
        }
    }

    fn take_table(&mut self, id: TableIncarnation) -> Option<Arc<Table>> {
        self.tables.remove(&id).inspect(|table| _ = self.table_names.remove(&table.name))
    }

    fn merge(&mut self, rows: State) -> Result<(), String> {
        self.copy_position(&rows);
        self.schemas.extend(rows.schemas);
        self.configs.extend(rows.configs);
        self.tombstones.extend(rows.tombstones);
        self.keys.extend(rows.keys);
        self.topology.merge(rows.topology);
        for (namespace, records) in rows.records {
            self.records.entry(namespace).or_default().extend(records);
        }
        for (id, new) in rows.tables {
            let table = match self.take_table(id) {
                Some(old) => Arc::new(merged(Arc::unwrap_or_clone(old), Arc::unwrap_or_clone(new))),
                None if new.document().is_empty() => return Err(format!("table `{}` has no config", new.name)),
                None => new,
            };
            self.table_names.insert(table.name.clone(), id);
            self.tables.insert(id, table);
        }
        Ok(())
    }
}

fn merged(mut old: Table, new: Table) -> Table {
    old.segments.extend(new.segments);
    old.names.extend(new.names);
    old.reserved.extend(new.reserved);
    old.stream.merge(new.stream);
    Table {
        document: if new.document.text().is_empty() { old.document } else { new.document },
        segments: old.segments,
        names: old.names,
        reserved: old.reserved,
        stream: old.stream,
        rows: old.rows.saturating_add(new.rows),
        bytes: old.bytes.saturating_add(new.bytes),
        ..new
    }
}
