//! What differs between two states, in the units that nodes subscribe to.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_types::{NodeId, TableIncarnation};

use super::diff::{changed, changed_by};
use super::records::Owner;
use super::writer::changed_ordinals;
use crate::{State, Table};

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Changes {
    /// Includes changes of a table's schema, assignment, records and tombstones.
    pub tables: BTreeSet<TableIncarnation>,
    /// Includes changes of a node's claim.
    pub nodes: BTreeSet<NodeId>,
    /// The tombstones that were added, changed or purged.
    pub tombstones: Vec<(TableIncarnation, u64)>,
    /// Whether something that every subscriber holds has changed, such as a config or a user.
    pub shared: bool,
}

impl State {
    pub fn changes_since(&self, base: &State) -> Changes {
        let mut changes = Changes {
            tables: changed_by(&base.tables, &self.tables, Arc::ptr_eq).into_iter().collect(),
            nodes: self.topology.changed_nodes(&base.topology),
            tombstones: self.changed_tombstones(base),
            shared: changed(&base.configs, &self.configs).next().is_some()
                || self.feature_level != base.feature_level
                || self.topology.has_removed_since(&base.topology),
        };
        changes.tables.extend(self.topology.changed_assignments(&base.topology));
        changes.tables.extend(changes.tombstones.iter().map(|(table, _)| *table));
        for (owner, _) in self.changed_records(base) {
            match owner {
                Owner::Cluster => changes.shared = true,
                Owner::Table(table) => changes.tables.extend([table]),
            }
        }
        changes
    }

    /// The servers whose own segments of an offline table have changed. `None` if the change concerns all of them.
    pub fn servers_concerned(&self, base: &State, id: TableIncarnation) -> Option<BTreeSet<NodeId>> {
        let (old, new) = (base.table(id), self.table(id)?);
        let settings = |state: &State, table: &Table| {
            (table.config_version, state.schema(&table.schema).map(|schema| schema.version), state.last_delete(id))
        };
        if old.is_some_and(|old| settings(base, old) != settings(self, new)) {
            return None;
        }
        let Some(after) = self.topology.assignment(id) else { return Some(BTreeSet::new()) };
        let mut ordinals = after.changed_ordinals(base.topology.assignment(id));
        ordinals.extend(changed_ordinals(old.map(|old| &**old), new));
        ordinals
            .extend(old.into_iter().chain([new]).flat_map(|table| table.staged_slots()).map(|(ordinal, _)| ordinal));
        let replicas = |ordinal| [base, self].into_iter().flat_map(move |state| state.topology.replicas(id, ordinal));
        Some(ordinals.into_iter().flat_map(replicas).copied().collect())
    }

    pub(super) fn changed_tombstones(&self, base: &State) -> Vec<(TableIncarnation, u64)> {
        let of_table = |id: &u64| Some((self.tombstone(*id).or(base.tombstone(*id))?.table, *id));
        changed(&base.tombstones, &self.tombstones).filter_map(of_table).collect()
    }
}
