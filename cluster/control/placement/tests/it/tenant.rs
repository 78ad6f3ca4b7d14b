//! Plans and counts that look beyond one table.

use cluster_placement::rebalance::{Auditor, Evacuation, Goal, Request, TenantLoad, plan, plan_in_tenant};

use super::rebalance::{apply, copies, rebalance};
use super::*;

impl Cluster {
    /// Returns the number of replicas copied.
    fn rebalance_tenant(&mut self) -> u64 {
        let (state, request, mut load) = (self.0.clone(), Request::default(), TenantLoad::default());
        state.tables().for_each(|table| load.record(&state, table, &plan(&state, table, &request).unwrap()));
        let mut copied = 0;
        for table in state.tables() {
            let moves = plan_in_tenant(&state, table, &request, Some(&load)).unwrap();
            load.record(&state, table, &moves);
            apply(self, table.incarnation, &moves);
            copied += copies(&moves);
            assert_eq!(plan(&self.0, table, &request).unwrap(), [], "the table's own rebalance must not undo this");
        }
        copied
    }

    fn bytes(&self) -> Vec<u64> {
        let mut bytes: BTreeMap<NodeId, u64> = self.ids().into_iter().map(|id| (id, 0)).collect();
        for (table, segment) in cluster_placement::health::all_segments(&self.0) {
            for id in self.0.topology().replicas(table.incarnation, segment.ordinal) {
                *bytes.get_mut(id).unwrap() += segment.bytes;
            }
        }
        bytes.into_values().collect()
    }

    fn all_sets(&self, tables: &[TableIncarnation]) -> BTreeSet<Vec<NodeId>> {
        tables.iter().flat_map(|table| self.sets(*table)).collect()
    }

    /// No server may be in two different sets.
    #[track_caller]
    fn assert_mirrored(&self, tables: &[TableIncarnation]) {
        let sets = self.all_sets(tables);
        assert_eq!(sets.iter().flatten().collect::<BTreeSet<_>>().len(), sets.iter().flatten().count(), "{sets:?}");
    }

    fn misplaced(&self, table: TableIncarnation) -> [usize; 4] {
        let found = Auditor::new(&self.0).audit(self.0.table(table).unwrap(), &Request::default());
        found.misplaced.by_reason().map(|(_, count)| count)
    }
}

fn mirrored_on(sets: usize) -> Value {
    let mut config = mirrored();
    config["instanceAssignmentConfigMap"]["OFFLINE"]["replicaGroupPartitionConfig"] =
        json!({"numInstancesPerReplicaGroup": sets});
    config
}

#[test]
fn small_tables_spread_over_new_servers_with_few_copies() {
    for (zones, replication) in [(1, 1), (3, 1), (3, 2), (3, 3)] {
        let mut cluster = Cluster::even(6, zones);
        (0..60).for_each(|_| _ = cluster.placed(replication, json!({}), 1));
        (6..12).for_each(|id| cluster.change(TopologyChange::RegisterNode(server(id, id % zones))));
        let (copied, share) = (cluster.rebalance_tenant(), 5 * replication as u64);
        let bytes = cluster.bytes();
        assert!(bytes.iter().all(|load| load.abs_diff(share) <= 1), "{zones} zones, {replication}: {bytes:?}");
        assert!(copied * 10 <= 6 * share * 11, "{zones} zones, {replication}: {copied} copies");
    }
}

#[test]
fn small_tables_in_replica_groups_spread_over_new_servers() {
    let one_partition = groups(json!({"partitionColumn": "k", "numInstancesPerPartition": 1}));
    for config in [groups(json!({})), groups(json!({"numInstancesPerReplicaGroup": 1})), one_partition, mirrored()] {
        let mut cluster = Cluster::even(6, 2);
        (0..60).for_each(|_| _ = cluster.placed(2, config.clone(), 1));
        (6..12).for_each(|id| cluster.change(TopologyChange::RegisterNode(server(id, id % 2))));
        cluster.rebalance_tenant();
        let bytes = cluster.bytes();
        assert!(bytes.iter().all(|load| load.abs_diff(10) <= 2), "{config}: {bytes:?}");
    }
}

#[test]
fn the_partitions_of_a_table_do_not_all_choose_the_emptiest_set() {
    let mut cluster = Cluster::even(4, 2);
    cluster.placed(2, json!({}), 1);
    cluster.placed(2, groups(json!({"partitionColumn": "k", "numPartitions": 4})), 12);
    cluster.rebalance_tenant();
    assert!(cluster.bytes().iter().all(|load| (6..=7).contains(load)), "{:?}", cluster.bytes());
}

#[test]
fn large_segments_are_swapped_for_small_ones() {
    let mut cluster = Cluster::even(4, 2);
    let table = cluster.table(1, json!({}));
    // Placement by count gives every large segment to one server.
    cluster.push_sized(table, 64, |n| if n % 4 == 0 { 1000 } else { 10 });
    cluster.step(table, None);
    assert_eq!(cluster.bytes().into_iter().max(), Some(16_000));
    assert_eq!(cluster.rebalance_tenant(), 24);
    assert_eq!(cluster.bytes(), [4120; 4]);
    assert_eq!(cluster.rebalance_tenant(), 0);
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn a_tenant_ends_level_within_its_largest_segment(
        (zones, old, new, replication) in (1..4usize, 2..4usize, 0..3usize, 1..3usize),
        tables in prop::collection::vec(prop::collection::vec(1..1000u64, 1..12), 20..40),
    ) {
        let mut cluster = Cluster::even(zones * old, zones);
        for sizes in &tables {
            let table = cluster.table(replication, json!({}));
            cluster.push_sized(table, sizes.len(), |n| sizes[n]);
            cluster.step(table, None);
        }
        (zones * old..zones * (old + new)).for_each(|id| cluster.change(TopologyChange::RegisterNode(server(id, id % zones))));
        cluster.rebalance_tenant();
        let bytes = cluster.bytes();
        let mean = bytes.iter().sum::<u64>() / bytes.len() as u64;
        prop_assert!(bytes.iter().all(|load| load.abs_diff(mean) <= mean / 10 + 1000), "{bytes:?}");
    }

    #[test]
    fn mirrored_tables_of_any_shape_share_one_list_of_sets(
        replication in 2..4usize, per_zone in 3..6usize, widths in prop::collection::vec(0..6usize, 2..6), backwards: bool,
    ) {
        let count = replication * per_zone;
        let mut cluster = Cluster::even(count, replication);
        let mut tables: Vec<_> = widths.iter().map(|sets| cluster.placed(replication, mirrored_on(*sets), 14)).collect();
        cluster.assert_mirrored(&tables);
        if backwards {
            tables.reverse();
        }

        // Two spares join the zone of a server that is then lost, and of one that is emptied.
        let used: Vec<_> = cluster.all_sets(&tables).into_iter().map(|set| set[0]).collect();
        (count..count + 2).for_each(|id| cluster.change(TopologyChange::RegisterNode(server(id, 0))));
        cluster.set_up(&used[..1], false);
        tables.iter().for_each(|table| cluster.settle(*table, &used[..1]));
        cluster.assert_mirrored(&tables);
        let mut request = Request { excluded: [used[0]].into(), ..Request::default() };
        let evacuation = Evacuation { servers: used[1..].iter().copied().take(1).collect(), ..Evacuation::default() };
        for table in &tables {
            rebalance(&mut cluster, *table, &Request { goal: Goal::Evacuate(evacuation.clone()), ..request.clone() }).unwrap();
        }
        cluster.assert_mirrored(&tables);

        request.excluded.extend(evacuation.servers.iter().copied());
        let more = count + 2..count + 2 + 2 * replication;
        more.for_each(|id| cluster.change(TopologyChange::RegisterNode(server(id, id % replication))));
        tables.iter().for_each(|table| _ = rebalance(&mut cluster, *table, &request).unwrap());
        cluster.assert_mirrored(&tables);
    }
}

#[test]
fn a_mirrored_table_is_in_place_while_an_older_one_has_not_moved() {
    let mut cluster = Cluster::even(4, 2);
    let tables = [cluster.placed(2, mirrored(), 4), cluster.placed(2, mirrored(), 4)];
    cluster.change(TopologyChange::SetEnabled { node: NodeId(2), enabled: false });
    cluster.change(TopologyChange::RegisterNode(server(4, 1)));
    for table in tables.iter().rev() {
        assert!(!rebalance(&mut cluster, *table, &Request::default()).unwrap().is_empty());
    }
    cluster.assert_mirrored(&tables);
}

#[test]
fn mirror_sets_that_differ_from_the_tenants_are_misplaced_until_a_rebalance() {
    let mut cluster = Cluster::even(4, 2);
    let tables = [cluster.placed(2, mirrored(), 4), cluster.placed(2, mirrored(), 4)];
    let sets: Vec<_> = cluster.all_sets(&tables).into_iter().collect();
    let (one, other) = (sets[0][1], sets[1][1]);
    let swap = |id: &NodeId| [(one, other), (other, one)].iter().find(|pair| pair.0 == *id).map_or(*id, |pair| pair.1);
    let assignment = cluster.0.topology().assignment(tables[1]).unwrap();
    let slots = assignment.slots().map(|(slot, servers)| (slot, servers.iter().map(swap).collect())).collect();
    let (table, if_version) = (tables[1], assignment.version());
    let swapped = cluster_catalog::topology::Assign { table, if_version, slots, segments: Vec::new() };
    cluster.change(TopologyChange::Assign(swapped));
    assert_eq!(tables.map(|table| cluster.misplaced(table)), [[0; 4], [0, 0, 8, 0]]);
    rebalance(&mut cluster, table, &Request::default()).unwrap();
    assert_eq!(tables.map(|table| cluster.misplaced(table)), [[0; 4]; 2]);
    cluster.assert_mirrored(&tables);
}

#[test]
fn misplaced_replicas_are_counted_by_reason() {
    let mut cluster = Cluster::even(3, 1);
    let plain = cluster.placed(2, json!({}), 6);
    assert_eq!(cluster.misplaced(plain), [0; 4]);
    cluster.change(TopologyChange::RegisterNode(server(3, 1)));
    assert_eq!(cluster.misplaced(plain), [0, 0, 0, 6]);
    rebalance(&mut cluster, plain, &Request::default()).unwrap();

    let tier = json!({"name": "cold", "segmentSelectorType": "fixed", "segmentList": ["s0"],
        "storageType": "pinot_server", "serverTag": "cold_OFFLINE"});
    let tiered = cluster.placed(1, json!({"tierConfigs": [tier]}), 1);
    let on_second_zone = usize::from(cluster.replicas(tiered)[0] == [NodeId(4)]);
    cluster.change(TopologyChange::SetTags(vec![(NodeId(4), ["cold_OFFLINE".to_owned()].into())]));
    assert_eq!(cluster.misplaced(plain), [6, 0, 0, 0]);
    assert_eq!(cluster.misplaced(tiered), [0, 1 - on_second_zone, 0, 0]);

    // The placement of a balanced table, under a config that asks for replica groups.
    let grouped = cluster.placed(1, groups(json!({})), 3);
    let moves = cluster.0.table(grouped).unwrap().segments().map(|segment| cluster_placement::rebalance::Move {
        item: cluster_placement::rebalance::Item::Segment(segment.ordinal, None),
        from: Vec::new(),
        to: vec![NodeId(1)],
    });
    let moves: Vec<_> = moves.collect();
    apply(&mut cluster, grouped, &moves);
    assert_eq!(cluster.misplaced(grouped), [0, 0, 3, 0]);
}
