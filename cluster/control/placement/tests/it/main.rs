mod fixture;
mod pools;
mod rebalance;
mod repair;
mod strategies;
mod tenant;

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{NodeSpec, TopologyChange};
use cluster_placement::{Repair, plan_table};
use cluster_types::{NodeId, TableIncarnation};
use fixture::{Cluster, server};
use proptest::prelude::*;
use serde_json::{Value, json};

fn seeded() -> ProptestConfig {
    let rng_seed = proptest::test_runner::RngSeed::Fixed(7);
    ProptestConfig { cases: 128, rng_seed, failure_persistence: None, ..ProptestConfig::default() }
}

fn groups(mut shape: Value) -> Value {
    shape["replicaGroupBased"] = json!(true);
    json!({"instanceAssignmentConfigMap": {"OFFLINE": {"replicaGroupPartitionConfig": shape}}})
}

fn partitioned() -> Value {
    groups(json!({"partitionColumn": "k", "numPartitions": 4, "numInstancesPerPartition": "1"}))
}

fn mirrored() -> Value {
    json!({"instanceAssignmentConfigMap": {"OFFLINE": {"partitionSelector": "MIRROR_SERVER_SET_PARTITION_SELECTOR"}}})
}

fn any_config() -> impl Strategy<Value = Value> {
    prop::sample::select(vec![json!({}), groups(json!({})), partitioned(), mirrored()])
}

/// Uneven zones, shared hosts and mixed weights.
fn any_servers() -> impl Strategy<Value = Vec<NodeSpec>> {
    let spec = |(id, (zone, host, weight))| NodeSpec { host_id: format!("{zone}-{host}"), weight, ..server(id, zone) };
    prop::collection::vec((0..4usize, 0..3u8, 50..300u32), 1..14)
        .prop_map(move |servers| servers.into_iter().enumerate().map(spec).collect())
}

impl Cluster {
    fn even(servers: usize, zones: usize) -> Cluster {
        Cluster::new((0..servers).map(|id| server(id, id % zones)))
    }

    /// Returns whether anything changed.
    fn step(&mut self, table: TableIncarnation, repair: Option<Repair<'_>>) -> bool {
        let commands = plan_table(&self.0, self.0.table(table).unwrap(), repair).commands;
        commands.iter().for_each(|command| self.change(TopologyChange::Assign(command.clone())));
        !commands.is_empty()
    }

    /// Repairs to the end, with servers that load at once.
    fn settle(&mut self, table: TableIncarnation, lost: &[NodeId]) {
        let lost: BTreeSet<_> = lost.iter().copied().collect();
        let repair = Repair { lost: &lost, is_loaded: &|id, _, _, _| !lost.contains(&id) };
        assert!((0..5).any(|_| !self.step(table, Some(repair))), "repair does not converge");
    }

    fn placed(&mut self, replication: usize, config: Value, segments: usize) -> TableIncarnation {
        let table = self.table(replication, config);
        self.push(table, segments);
        self.step(table, None);
        table
    }

    fn replicas(&self, table: TableIncarnation) -> Vec<Vec<NodeId>> {
        self.0.table(table).unwrap().segments().map(|s| self.0.topology().replicas(table, s.ordinal).to_vec()).collect()
    }

    fn sets(&self, table: TableIncarnation) -> BTreeSet<Vec<NodeId>> {
        self.replicas(table).into_iter().collect()
    }

    fn loads(&self, table: TableIncarnation) -> BTreeMap<NodeId, usize> {
        let mut loads = BTreeMap::new();
        self.replicas(table).concat().into_iter().for_each(|id| *loads.entry(id).or_default() += 1);
        loads
    }

    fn ids(&self) -> Vec<NodeId> {
        self.0.topology().nodes().map(|node| node.id).collect()
    }

    fn zones(&self, ids: &[NodeId]) -> usize {
        ids.iter().filter_map(|id| Some(&self.0.topology().node(*id)?.zone)).collect::<BTreeSet<_>>().len()
    }

    fn hosts(&self, ids: &[NodeId]) -> usize {
        ids.iter().filter_map(|id| Some(&self.0.topology().node(*id)?.host_id)).collect::<BTreeSet<_>>().len()
    }

    fn set_up(&mut self, ids: &[NodeId], up: bool) {
        self.change(TopologyChange::SetUp(ids.iter().map(|id| (*id, up)).collect()));
    }
}
