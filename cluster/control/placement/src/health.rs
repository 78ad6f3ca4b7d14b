//! Compares what servers have loaded with what tables ask for.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::realtime::partition_ordinal;
use cluster_catalog::topology::{Node, Topology};
use cluster_catalog::{Segment, State, Table};
use cluster_types::{Generation, NodeId, NodeRole, feature_level};
use serde::Serialize;

use crate::rebalance::Misplaced;
use crate::replicas::all_servers_max;
use crate::{IsLoaded, Policy, Strategy};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TableHealth {
    pub table: String,
    pub strategy: &'static str,
    pub replication: usize,
    pub segments: usize,
    /// Of the segment that has the fewest; `None` without segments.
    pub min_online_replicas: Option<usize>,
    /// Includes the unavailable ones.
    pub under_replicated_segments: usize,
    pub unavailable_segments: usize,
    /// Assigned to fewer zones than the replication and the tenant's servers allow.
    pub poorly_spread_segments: usize,
    /// Replicas of segments and stream partitions that are not online.
    pub missing_replicas: usize,
    /// This and the next two depend on the time and on jobs, so [`table_health`] leaves them to its caller.
    pub misplaced_replicas: usize,
    pub misplaced_by: Misplaced,
    /// The job that keeps missing replicas from being assigned.
    pub waits_for_job: Option<String>,
    pub warnings: Vec<String>,
}

/// What would have no online replica after a failure. Includes what has none already.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Loss {
    pub unavailable_segments: usize,
    pub tables: Vec<String>,
}

impl Loss {
    fn add(&mut self, table: &Table) {
        self.unavailable_segments += 1;
        if self.tables.last() != Some(&table.name) {
            self.tables.push(table.name.clone());
        }
    }
}

/// The assigned servers that serve a segment now.
pub fn online<'a>(topology: &'a Topology, table: &Table, segment: &Segment, is_loaded: IsLoaded<'_>) -> Vec<&'a Node> {
    assigned(topology, table, segment)
        .filter(|node| is_loaded(node.id, table.incarnation, segment.ordinal, segment.generation))
        .collect()
}

/// The assigned servers, without those that were removed.
pub fn assigned<'a>(
    topology: &'a Topology,
    table: &Table,
    segment: &Segment,
) -> impl Iterator<Item = &'a Node> + use<'a> {
    topology.replicas(table.incarnation, segment.ordinal).iter().filter_map(|id| topology.node(*id))
}

/// Assumes the first feature level; see [`table_health_at`].
pub fn table_health(topology: &Topology, table: &Table, is_loaded: IsLoaded<'_>) -> TableHealth {
    table_health_at(feature_level::INITIAL, topology, table, is_loaded)
}

/// The feature level limits the replicas of a table that is on all servers.
pub fn table_health_at(level: u32, topology: &Topology, table: &Table, is_loaded: IsLoaded<'_>) -> TableHealth {
    let mut policy = Policy::of_table(table);
    policy.replication = policy.copies_without(topology, level, &BTreeSet::new());
    let members = policy.members(topology, NodeRole::Server);
    let hosts = members.iter().map(|node| &node.host_id).collect::<BTreeSet<_>>().len();
    let zones_wanted = count_zones(members.into_iter()).min(policy.replication);
    let mut health = TableHealth {
        table: table.name.clone(),
        strategy: match policy.strategy {
            _ if policy.all_servers => "allServers",
            Strategy::Balanced { .. } if policy.round_robin => "roundRobin",
            _ => policy.strategy.name(),
        },
        replication: policy.replication,
        segments: table.segment_count(),
        warnings: [policy.warnings(topology), policy.pool_warnings(topology)].concat(),
        ..TableHealth::default()
    };
    if hosts < policy.replication {
        let wanted = policy.replication;
        health.warnings.push(format!("replication {wanted} needs as many server hosts, and the tenant has {hosts}"));
    }
    let most = all_servers_max(level);
    if policy.all_servers && hosts > most {
        health.warnings.push(format!("only {most} of the tenant's {hosts} server hosts get a replica"));
    }
    for ordinal in table.stream().partitions().map(|partition| partition_ordinal(partition.id)) {
        let consumers = topology.replicas(table.incarnation, ordinal).iter();
        let count = consumers.filter(|id| is_loaded(**id, table.incarnation, ordinal, Generation(0))).count();
        health.missing_replicas += policy.replication.saturating_sub(count);
    }
    for segment in table.segments() {
        let count = online(topology, table, segment, is_loaded).len();
        health.min_online_replicas = Some(health.min_online_replicas.map_or(count, |min| min.min(count)));
        health.under_replicated_segments += usize::from(count < policy.replication);
        health.missing_replicas += policy.replication.saturating_sub(count);
        health.unavailable_segments += usize::from(count == 0);
        health.poorly_spread_segments += usize::from(count_zones(assigned(topology, table, segment)) < zones_wanted);
    }
    health
}

/// The cost of losing each zone that has a node.
pub fn zone_loss<'a>(state: &'a State, is_loaded: IsLoaded<'_>) -> BTreeMap<&'a str, Loss> {
    let mut zones: BTreeMap<_, _> =
        state.topology().nodes().map(|node| (node.zone.as_str(), Loss::default())).collect();
    for (table, _, online) in online_units(state, is_loaded) {
        for (_, loss) in zones.iter_mut().filter(|(zone, _)| online.iter().all(|node| node.zone == **zone)) {
            loss.add(table);
        }
    }
    zones
}

/// The segments assigned to `server` that no other server has online.
pub fn server_loss(state: &State, server: &Node, is_loaded: IsLoaded<'_>) -> Loss {
    let mut loss = Loss::default();
    for (table, assigned, online) in online_units(state, is_loaded) {
        if assigned.contains(&server.id) && online.iter().all(|node| node.id == server.id) {
            loss.add(table);
        }
    }
    loss
}

/// The assigned and the online servers of every segment and stream partition.
fn online_units<'a>(
    state: &'a State,
    is_loaded: IsLoaded<'a>,
) -> impl Iterator<Item = (&'a Table, &'a [NodeId], Vec<&'a Node>)> {
    state.tables().flat_map(move |table| {
        let partitions = table.stream().partitions().map(|of| (partition_ordinal(of.id), Generation(0)));
        table.segments().map(|s| (s.ordinal, s.generation)).chain(partitions).map(move |(ordinal, generation)| {
            let assigned = state.topology().replicas(table.incarnation, ordinal);
            let online = assigned.iter().filter(|id| is_loaded(**id, table.incarnation, ordinal, generation));
            (&**table, assigned, online.filter_map(|id| state.topology().node(*id)).collect())
        })
    })
}

/// The visible segments of all tables.
pub fn all_segments(state: &State) -> impl Iterator<Item = (&Table, &Segment)> {
    state.tables().flat_map(|table| table.segments().map(move |segment| (&**table, &**segment)))
}

fn count_zones<'a>(nodes: impl Iterator<Item = &'a Node>) -> usize {
    nodes.map(|node| &node.zone).collect::<BTreeSet<_>>().len()
}
