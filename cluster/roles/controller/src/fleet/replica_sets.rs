//! Groups segments by their servers, so that the cost of a verdict does not grow with the number of segments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_catalog::{State, Table};
use cluster_placement::Policy;
use cluster_routing::observed::{Observed, ServerReport, TableReport};
use cluster_routing::partitions::Freshness;
use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation, TableVersion};

/// The data of one table that is assigned to the same servers.
#[derive(Default)]
pub(super) struct ReplicaSet {
    pub servers: Vec<NodeId>,
    /// Who serves it now. There is one list, unless its segments differ in that.
    pub serving: Vec<Vec<NodeId>>,
    segments: Vec<(SegmentOrdinal, Generation)>,
    partitions: Vec<u32>,
}

pub(super) struct TableSets {
    pub name: String,
    pub replication: usize,
    pub broker_tag: String,
    inputs: Inputs,
    sets: Vec<ReplicaSet>,
}

/// The table's version, its assignment's version, and the servers that have all of its embedded log.
type Inputs = (TableVersion, Option<u64>, Vec<NodeId>);

/// A cache. Refreshing it revisits only the tables and reports that changed.
#[derive(Default)]
pub struct ReplicaSets {
    tables: BTreeMap<TableIncarnation, TableSets>,
    /// Positions in each table's `sets`.
    by_server: BTreeMap<NodeId, BTreeMap<TableIncarnation, Vec<usize>>>,
    reports: BTreeMap<NodeId, Arc<ServerReport>>,
}

impl ReplicaSets {
    pub(super) fn refresh(&mut self, state: &State, observed: &Observed) {
        let outdated = |id: &TableIncarnation, sets: &mut TableSets| {
            state.table(*id).is_none_or(|table| inputs(state, table) != sets.inputs)
        };
        for (id, table) in self.tables.extract_if(.., outdated) {
            for server in table.sets.iter().flat_map(|set| &set.servers) {
                self.by_server.entry(*server).or_default().remove(&id);
            }
        }
        self.refresh_reports(observed);
        for table in state.tables() {
            if !self.tables.contains_key(&table.incarnation) {
                self.add(state, observed, table);
            }
        }
    }

    fn refresh_reports(&mut self, observed: &Observed) {
        let identity = |(id, report): (&NodeId, &Arc<ServerReport>)| (*id, Arc::as_ptr(report));
        if self.reports.iter().map(identity).eq(observed.servers.iter().map(identity)) {
            return;
        }
        let mut changed = BTreeSet::new();
        for (server, tables) in &self.by_server {
            let (old, new) = (self.reports.get(server), observed.servers.get(server));
            if old.map(Arc::as_ptr) == new.map(Arc::as_ptr) {
                continue;
            }
            for (id, positions) in tables {
                if old.is_some() != new.is_some() || table_report(old, *id) != table_report(new, *id) {
                    changed.extend(positions.iter().map(|at| (*id, *at)));
                }
            }
        }
        for (id, at) in changed {
            if let Some(table) = self.tables.get_mut(&id) {
                table.sets[at].observe(id, observed);
            }
        }
        self.reports.clone_from(&observed.servers);
    }

    fn add(&mut self, state: &State, observed: &Observed, table: &Table) {
        let (id, inputs) = (table.incarnation, inputs(state, table));
        let mut grouped: BTreeMap<&[NodeId], ReplicaSet> = BTreeMap::new();
        for segment in table.segments() {
            let servers = state.topology().replicas(id, segment.ordinal);
            grouped.entry(servers).or_default().segments.push((segment.ordinal, segment.generation));
        }
        for partition in table.stream().partitions() {
            let set = grouped.entry(state.consumers(id, partition.id)).or_default();
            set.partitions.push(partition.id);
            // Consumers serve the latest segment from memory until they have loaded it.
            if let Some((latest, _)) = table.stream().committed(partition.id).next_back() {
                set.segments.retain(|(ordinal, _)| *ordinal != latest);
            }
        }
        grouped.entry(inputs.2.as_slice()).or_default();
        let mut sets = Vec::new();
        for (servers, mut set) in grouped.into_iter().filter(|(servers, _)| !servers.is_empty()) {
            for server in servers {
                self.by_server.entry(*server).or_default().entry(id).or_default().push(sets.len());
            }
            set.servers = servers.to_vec();
            set.observe(id, observed);
            sets.push(set);
        }
        let Policy { replication, broker_tag, .. } = Policy::of_table(table);
        self.tables.insert(id, TableSets { name: table.name.clone(), replication, broker_tag, inputs, sets });
    }

    pub(super) fn of(&self, server: NodeId) -> impl Iterator<Item = (&TableSets, &ReplicaSet)> {
        self.by_server.get(&server).into_iter().flatten().flat_map(|(id, positions)| {
            let table = &self.tables[id];
            positions.iter().map(move |at| (table, &table.sets[*at]))
        })
    }

    pub(super) fn broker_tags(&self, server: NodeId) -> impl Iterator<Item = &str> {
        self.by_server.get(&server).into_iter().flat_map(BTreeMap::keys).map(|id| self.tables[id].broker_tag.as_str())
    }

    /// A table of which the server has not loaded a segment or has not caught up with a partition.
    pub(super) fn missing_table(&self, server: NodeId) -> Option<&str> {
        let lacks = |set: &ReplicaSet| set.serving.iter().any(|serving| !serving.contains(&server));
        self.of(server).find(|(_, set)| lacks(set)).map(|(table, _)| table.name.as_str())
    }
}

impl ReplicaSet {
    /// An embedded log follows its partition by itself.
    pub(super) fn is_only_a_log(&self) -> bool {
        self.segments.is_empty() && self.partitions.is_empty()
    }

    fn observe(&mut self, table: TableIncarnation, observed: &Observed) {
        let reports: Vec<_> = self.servers.iter().map(|id| table_report(observed.servers.get(id), table)).collect();
        let mask = |has: &dyn Fn(&TableReport) -> bool| -> Vec<bool> {
            reports.iter().map(|report| report.is_some_and(has)).collect()
        };
        let mut masks = BTreeSet::new();
        masks.extend(self.segments.iter().map(|(ordinal, at)| mask(&|report| report.loaded.contains(*ordinal, *at))));
        for partition in &self.partitions {
            let at_least =
                |level: Freshness| mask(&|report| report.partitions.get(partition).is_some_and(|has| *has <= level));
            // If no replica is fresh, as during an outage of the stream, the lagging ones answer queries. One that
            // is behind another replica's offset reports that it is loading.
            masks.insert(
                Some(at_least(Freshness::Fresh))
                    .filter(|fresh| fresh.contains(&true))
                    .unwrap_or_else(|| at_least(Freshness::Lagging)),
            );
        }
        if self.is_only_a_log() {
            masks.insert(self.servers.iter().map(|id| observed.servers.contains_key(id)).collect());
        }
        let list = |mask: Vec<bool>| self.servers.iter().zip(mask).filter(|(_, has)| *has).map(|(id, _)| *id).collect();
        self.serving = masks.into_iter().map(list).collect();
    }
}

fn inputs(state: &State, table: &Table) -> Inputs {
    let assignment = state.topology().assignment(table.incarnation).map(|assignment| assignment.version());
    let log = table.stream().log().map(|log| [vec![log.host], state.log_followers(table.incarnation).nodes].concat());
    (table.version, assignment, log.unwrap_or_default())
}

fn table_report(report: Option<&Arc<ServerReport>>, table: TableIncarnation) -> Option<&TableReport> {
    report.filter(|report| !report.draining)?.tables.get(&table)
}
