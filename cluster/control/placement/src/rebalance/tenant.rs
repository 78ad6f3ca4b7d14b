//! What a tenant's tables put on each server, so that a table's plan can make up for the others.

use std::collections::BTreeMap;

use cluster_catalog::realtime::partition_slot;
use cluster_catalog::topology::Target;
use cluster_catalog::{State, Table};
use cluster_types::{NodeId, TableIncarnation};

use super::{Item, Move};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) bytes: u64,
    pub(super) partitions: u64,
}

#[derive(Debug, Clone, Default)]
pub struct TenantLoad {
    tables: BTreeMap<TableIncarnation, BTreeMap<NodeId, Load>>,
    total: BTreeMap<NodeId, Load>,
}

impl TenantLoad {
    /// Counts the table as it will be after `moves`, in place of its earlier count.
    pub fn record(&mut self, state: &State, table: &Table, moves: &[Move]) {
        for (id, load) in self.tables.remove(&table.incarnation).unwrap_or_default() {
            let total = self.total.entry(id).or_default();
            (total.bytes, total.partitions) = (total.bytes - load.bytes, total.partitions - load.partitions);
        }
        let loads = loads_after(state, table, moves);
        for (id, load) in &loads {
            let total = self.total.entry(*id).or_default();
            (total.bytes, total.partitions) = (total.bytes + load.bytes, total.partitions + load.partitions);
        }
        self.tables.insert(table.incarnation, loads);
    }

    pub(super) fn of_others(&self, table: TableIncarnation, server: NodeId) -> Load {
        let total = self.total.get(&server).copied().unwrap_or_default();
        let own = self.tables.get(&table).and_then(|loads| loads.get(&server)).copied().unwrap_or_default();
        Load { bytes: total.bytes - own.bytes, partitions: total.partitions - own.partitions }
    }
}

fn loads_after(state: &State, table: &Table, moves: &[Move]) -> BTreeMap<NodeId, Load> {
    let mut loads = BTreeMap::<NodeId, Load>::new();
    let Some(assignment) = state.topology().assignment(table.incarnation) else { return loads };
    let (mut slots, mut segments) = (assignment.slots().collect::<BTreeMap<_, _>>(), BTreeMap::new());
    for step in moves {
        match step.item {
            Item::Slot(slot) | Item::Partition(slot) => slots.insert(slot, step.to.as_slice()),
            Item::Segment(ordinal, _) => segments.insert(ordinal, step.to.as_slice()),
        };
    }
    for segment in table.segments() {
        let servers = segments.get(&segment.ordinal).copied().or_else(|| match assignment.target(segment.ordinal)? {
            Target::Slot(slot) => slots.get(slot).copied(),
            Target::Servers(servers) => Some(servers.as_slice()),
        });
        servers.into_iter().flatten().for_each(|id| loads.entry(*id).or_default().bytes += segment.bytes);
    }
    let consumers = table.stream().partitions().filter_map(|partition| slots.get(&partition_slot(partition.id)));
    consumers.copied().flatten().for_each(|id| loads.entry(*id).or_default().partitions += 1);
    loads
}
