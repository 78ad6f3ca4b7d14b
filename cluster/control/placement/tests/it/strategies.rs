use cluster_catalog::Body;
use cluster_catalog::command::Finalize;
use cluster_placement::Policy;
use cluster_placement::health::{table_health, zone_loss};
use cluster_types::feature_level::LONG_REPLICA_LISTS;

use super::*;

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn replicas_use_distinct_hosts_and_the_most_zones(servers in any_servers(), config in any_config(), replication in 1..6usize) {
        let mut cluster = Cluster::new(servers);
        let table = cluster.placed(replication, config, 20);
        let (hosts, zones) = (cluster.hosts(&cluster.ids()), cluster.zones(&cluster.ids()));
        for replicas in cluster.replicas(table) {
            prop_assert_eq!(replicas.len(), replication.min(hosts));
            prop_assert_eq!(cluster.hosts(&replicas), replicas.len());
            prop_assert_eq!(cluster.zones(&replicas), replication.min(zones));
        }
        prop_assert!(!cluster.step(table, None));
        let health = table_health(cluster.0.topology(), cluster.0.table(table).unwrap(), &|_, _, _, _| true);
        prop_assert_eq!(health.under_replicated_segments, if hosts < replication { 20 } else { 0 });
        let at_risk: usize = zone_loss(&cluster.0, &|_, _, _, _| true).values().map(|loss| loss.unavailable_segments).sum();
        prop_assert_eq!(at_risk, if replication.min(zones) == 1 { 20 } else { 0 });
    }

    #[test]
    fn equal_servers_stay_balanced_over_many_pushes(
        zones in 1..5usize, per_zone in 1..5usize, replication in 1..4usize, pushes in prop::collection::vec(1..12usize, 1..8),
    ) {
        let mut cluster = Cluster::even(zones * per_zone, zones);
        let table = cluster.table(replication, json!({}));
        for count in pushes {
            cluster.push(table, count);
            cluster.step(table, None);
        }
        let loads = cluster.loads(table);
        let loads: Vec<_> = cluster.ids().iter().map(|id| loads.get(id).copied().unwrap_or(0)).collect();
        prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{loads:?}");
    }

    #[test]
    fn mirror_sets_are_disjoint_when_zones_are_equal(zones in 1..5usize, per_zone in 3..6usize, replication in 1..4usize) {
        let mut cluster = Cluster::even(zones * per_zone, zones);
        let table = cluster.placed(replication, groups(json!({})), 40);
        prop_assert_eq!(cluster.sets(table).len(), zones * per_zone / replication);
        prop_assert_eq!(cluster.loads(table).len(), cluster.sets(table).len() * replication);
    }
}

#[test]
fn mirror_sets_use_every_server_of_a_larger_zone() {
    let mut cluster = Cluster::even(4, 3);
    for _ in 0..30 {
        let table = cluster.placed(2, groups(json!({})), 2);
        assert_eq!(cluster.loads(table).len(), 4);
    }
}

#[test]
fn load_follows_weight() {
    for config in [json!({}), groups(json!({}))] {
        let mut cluster = Cluster::new([server(0, 0), NodeSpec { weight: 300, ..server(1, 0) }]);
        let table = cluster.placed(1, config, 2400);
        assert_eq!(cluster.loads(table).into_values().collect::<Vec<_>>(), [600, 1800]);
    }
}

#[test]
fn small_tables_spread_over_all_servers() {
    let mut cluster = Cluster::even(6, 3);
    let tables: Vec<_> = (0..60).map(|_| cluster.placed(1, json!({}), 1)).collect();
    assert_eq!(tables.iter().flat_map(|table| cluster.sets(*table)).collect::<BTreeSet<_>>().len(), 6);
}

#[test]
fn a_partition_stays_on_its_servers_when_the_cluster_grows() {
    let legacy = json!({"segmentsConfig": {"replicaGroupStrategyConfig": {"partitionColumn": "k", "numInstancesPerPartition": 1}}});
    for config in [partitioned(), legacy] {
        let mut cluster = Cluster::even(4, 2);
        let table = cluster.placed(2, config, 12);
        (4..8).for_each(|id| cluster.change(TopologyChange::RegisterNode(server(id, id % 2))));
        cluster.push(table, 12);
        cluster.settle(table, &[]);
        let replicas = cluster.replicas(table);
        (0..24).for_each(|n| assert_eq!(replicas[n], replicas[n % 12 / 3 * 3]));
        assert_eq!(cluster.loads(table).into_values().collect::<Vec<_>>(), [12; 4]);
    }
}

#[test]
fn server_counts_in_the_config_are_limits() {
    let mut cluster = Cluster::even(12, 3);
    let four =
        json!({"instanceAssignmentConfigMap": {"OFFLINE": {"replicaGroupPartitionConfig": {"numInstances": 4}}}});
    for config in [four, groups(json!({"numReplicaGroups": 2, "numInstancesPerReplicaGroup": 2}))] {
        let table = cluster.placed(1, config, 1);
        cluster.push(table, 30);
        cluster.step(table, None);
        assert_eq!(cluster.loads(table).len(), 4);
    }
}

#[test]
fn mirrored_tables_share_their_sets_through_a_repair() {
    let mut cluster = Cluster::even(10, 3);
    let tables = [cluster.placed(3, mirrored(), 9), cluster.placed(3, mirrored(), 20)];
    let lost = [cluster.replicas(tables[0])[0][1]];
    cluster.set_up(&lost, false);
    tables.iter().for_each(|table| cluster.settle(*table, &lost));
    let later = cluster.placed(3, mirrored(), 9);
    assert!(!cluster.loads(later).contains_key(&lost[0]));
    tables.iter().for_each(|table| assert_eq!(cluster.sets(*table), cluster.sets(later)));
}

#[test]
fn only_enabled_servers_of_the_tenant_get_segments() {
    let gold = |id| NodeSpec { initial_tags: ["gold_OFFLINE".to_owned()].into(), ..server(id, 0) };
    let mut cluster = Cluster::new([server(0, 0), gold(1), gold(2)]);
    cluster.change(TopologyChange::SetEnabled { node: NodeId(3), enabled: false });
    for (config, expected, warnings) in [
        (json!({}), 1, 0),
        (json!({"tenants": {"server": "gold"}}), 2, 0),
        (json!({"instanceAssignmentConfigMap": {"OFFLINE": {"tagPoolConfig": {"tag": "gold_OFFLINE"}}}}), 2, 0),
        (json!({"tenants": {"server": "unknown"}}), 1, 1),
        (groups(json!({"numReplicaGroups": -1, "numPartitions": [], "partitionColumn": "x"})), 1, 3),
    ] {
        let table = cluster.placed(2, config, 4);
        assert_eq!(cluster.sets(table), [vec![NodeId(expected)]].into());
        assert_eq!(Policy::of_table(cluster.0.table(table).unwrap()).warnings(cluster.0.topology()).len(), warnings);
    }
}

#[test]
fn segments_without_a_server_are_counted() {
    for config in [json!({}), partitioned()] {
        let mut cluster = Cluster::new([]);
        let table = cluster.placed(1, config, 3);
        assert_eq!(plan_table(&cluster.0, cluster.0.table(table).unwrap(), None).unplaced, 3);
    }
}

fn named(strategy: &str) -> Value {
    json!({"segmentAssignmentConfigMap": {"OFFLINE": {"segmentAssignmentStrategy": strategy}}})
}

#[test]
fn dimension_tables_are_on_every_host_of_their_tenant() {
    for config in [json!({"isDimTable": true}), named("allservers")] {
        let mut cluster = Cluster::even(5, 3);
        let table = cluster.placed(1, config, 2);
        assert_eq!(cluster.loads(table).into_values().collect::<Vec<_>>(), [2; 5]);

        // One joins while the only server of a zone leaves.
        cluster.change(TopologyChange::RegisterNode(server(5, 0)));
        cluster.change(TopologyChange::SetEnabled { node: NodeId(3), enabled: false });
        cluster.settle(table, &[]);
        assert_eq!(cluster.loads(table).len(), 6);
        rebalance::rebalance(&mut cluster, table, &Default::default()).unwrap();
        assert_eq!(cluster.loads(table).into_keys().collect::<Vec<_>>(), [1, 2, 4, 5, 6].map(NodeId));
        let health = table_health(cluster.0.topology(), cluster.0.table(table).unwrap(), &|id, _, _, _| id.0 != 1);
        assert_eq!((health.strategy, health.replication, health.missing_replicas), ("allServers", 5, 2));
    }
}

#[test]
fn a_dimension_table_is_on_a_thousand_hosts_from_its_feature_level() {
    let mut cluster = Cluster::even(1000, 3);
    let table = cluster.placed(1, json!({"isDimTable": true}), 2);
    assert_eq!(cluster.loads(table).len(), 100);
    cluster.apply(Body::Finalize(Finalize { level: LONG_REPLICA_LISTS }));
    cluster.settle(table, &[]);
    cluster.push(table, 250);
    cluster.step(table, None);
    assert_eq!(cluster.loads(table).into_values().collect::<Vec<_>>(), [252; 1000]);
    assert!(cluster.0.encode().all(|chunk| chunk.len() < 1 << 20), "ids of 20 digits must fit a chunk too");

    let small = cluster.placed(1, json!({"isDimTable": true}), 1);
    cluster.change(TopologyChange::SetEnabled { node: NodeId(3), enabled: false });
    cluster.change(TopologyChange::RegisterNode(server(1000, 0)));
    assert_eq!(rebalance::copies(&rebalance::rebalance(&mut cluster, small, &Default::default()).unwrap()), 1);
    let loads = cluster.loads(small);
    assert!(loads.len() == 1000 && !loads.contains_key(&NodeId(3)));
}

#[test]
fn round_robin_does_not_send_all_new_segments_to_new_servers() {
    for (strategy, replication) in [("roundrobin", 1), ("roundrobin", 2), ("roundrobinreplicagroup", 2)] {
        for batch in [1, 30] {
            let mut cluster = Cluster::even(4, 2);
            let table = cluster.placed(replication, named(strategy), 100);
            cluster.change(TopologyChange::RegisterNode(server(4, 0)));
            cluster.change(TopologyChange::RegisterNode(NodeSpec { weight: 300, ..server(5, 1) }));
            let before = cluster.loads(table);
            for _ in 0..30 / batch {
                cluster.push(table, batch);
                cluster.step(table, None);
            }
            let gains: Vec<_> = cluster.loads(table).iter().map(|(id, n)| n - before.get(id).unwrap_or(&0)).collect();
            assert_eq!(gains, [5 * replication; 6], "{strategy}, replication {replication}, batches of {batch}");
        }
    }
}

#[test]
fn settings_of_real_time_tables_follow_pinot() {
    let policy = |instances: Value, more: Value| {
        let mut config =
            json!({"tableName": "t_REALTIME", "tableType": "REALTIME", "instanceAssignmentConfigMap": instances});
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        Policy::of(&serde_json::from_value(config).unwrap())
    };
    let implicit = |grouped: bool| {
        json!({"CONSUMING": {"partitionSelector": "IMPLICIT_REALTIME_TABLE_PARTITION_SELECTOR",
            "replicaGroupPartitionConfig": {"replicaGroupBased": grouped}}})
    };
    assert_eq!(policy(implicit(true), json!({})).problems, [""; 0]);
    assert_eq!(policy(implicit(false), json!({})).problems.len(), 1);
    let completed = json!({"COMPLETED": {"tagPoolConfig": {"tag": "DefaultTenant_REALTIME"}}});
    assert_eq!(policy(completed.clone(), json!({})).tiers.len(), 1);
    let pooled = json!({"COMPLETED": {"tagPoolConfig": {"tag": "cold_REALTIME", "poolBased": true, "pools": [2]}}});
    assert_ne!(policy(pooled, json!({})).pool_settings(), policy(completed.clone(), json!({})).pool_settings());
    let upsert = policy(completed, json!({"upsertConfig": {"mode": "FULL"}}));
    assert_eq!((upsert.tiers.len(), upsert.problems.len()), (0, 0));
}
