use cluster_catalog::State;
use cluster_types::SegmentOrdinal;

use super::*;

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn no_step_costs_a_needed_copy_or_a_zone(
        servers in any_servers(), config in any_config(), replication in 1..4usize,
        events in prop::collection::vec((0..8u8, any::<prop::sample::Index>()), 1..40),
    ) {
        let mut cluster = Cluster::new(servers);
        let table = cluster.placed(replication, config, 8);
        let (mut lost, mut loaded) = (BTreeSet::new(), BTreeSet::new());
        for (step, (event, index)) in events.into_iter().enumerate() {
            let id = *index.get(&cluster.ids());
            match event {
                0 | 1 => {
                    cluster.set_up(&[id], false);
                    lost.extend((event == 0).then_some(id));
                }
                2 => {
                    cluster.set_up(&[id], true);
                    lost.remove(&id);
                }
                3 => cluster.change(TopologyChange::RegisterNode(server(100 + step, step % 4))),
                4 if cluster.ids().len() > 1 => cluster.change(TopologyChange::RemoveNode(id)),
                5 => cluster.push(table, 2),
                _ => for (n, replicas) in cluster.replicas(table).into_iter().enumerate() {
                    loaded.extend(replicas.into_iter().filter(|other| *other != id).map(|other| (other, n)));
                },
            }
            let before = cluster.replicas(table);
            loaded.retain(|(id, n)| before[*n].contains(id) && cluster.0.topology().node(*id).is_some_and(|node| node.up));
            cluster.step(table, Some(Repair { lost: &lost, is_loaded: &|id, _, n, _| loaded.contains(&(id, n.0 as usize)) }));
            for (n, (before, after)) in before.iter().zip(cluster.replicas(table)).enumerate() {
                prop_assert!(cluster.zones(&after) >= cluster.zones(before).min(replication));
                let copies = after.iter().filter(|id| loaded.contains(&(**id, n))).count();
                for gone in before.iter().filter(|id| !after.contains(id)) {
                    let needed = if cluster.0.topology().is_removed(*gone) { 1 } else { replication };
                    prop_assert!(copies >= needed);
                    prop_assert!(cluster.0.topology().released(table, SegmentOrdinal(n as u32), *gone));
                }
            }
        }
        cluster.set_up(&cluster.ids(), true);
        cluster.settle(table, &[]);
        for replicas in cluster.replicas(table) {
            prop_assert_eq!(replicas.len(), replication.min(cluster.hosts(&cluster.ids())));
            prop_assert_eq!(cluster.hosts(&replicas), replicas.len());
        }
        let chunks: Vec<_> = cluster.0.encode().collect();
        let restored = Cluster(State::decode(chunks.iter().map(Vec::as_slice)).unwrap());
        prop_assert_eq!(restored.0.digest(), cluster.0.digest());
        prop_assert_eq!(restored.replicas(table), cluster.replicas(table));
    }

    #[test]
    fn a_short_outage_and_a_new_server_move_nothing(config in any_config(), replication in 1..4usize, down in 1..7u64) {
        let mut cluster = Cluster::even(6, 3);
        let table = cluster.placed(replication, config, 12);
        let before = cluster.replicas(table);
        cluster.set_up(&[NodeId(down)], false);
        cluster.change(TopologyChange::RegisterNode(server(9, 0)));
        cluster.settle(table, &[]);
        prop_assert_eq!(cluster.replicas(table), before);
    }
}

#[test]
fn a_replacement_takes_the_zone_and_group_of_the_lost_server() {
    for config in [json!({}), partitioned()] {
        let mut cluster = Cluster::even(6, 3);
        let table = cluster.placed(3, config, 12);
        let mut expected = cluster.replicas(table);
        expected.iter_mut().flatten().filter(|id| **id == NodeId(2)).for_each(|id| *id = NodeId(5));
        cluster.set_up(&[NodeId(2)], false);
        cluster.settle(table, &[NodeId(2)]);
        assert_eq!(cluster.replicas(table), expected);
    }
}

#[test]
fn segments_span_both_zones_again_after_a_zone_returns() {
    let mut cluster = Cluster::even(4, 2);
    let table = cluster.placed(2, json!({}), 4);
    let zone = [NodeId(2), NodeId(4)];
    cluster.set_up(&zone, false);
    cluster.push(table, 4);
    cluster.step(table, None);
    cluster.settle(table, &zone);
    assert_eq!((cluster.loads(table)[&NodeId(1)], cluster.loads(table)[&NodeId(3)]), (8, 8));
    cluster.set_up(&zone, true);
    cluster.settle(table, &[]);
    assert!(cluster.replicas(table).iter().all(|replicas| replicas.len() == 2 && cluster.zones(replicas) == 2));
}
