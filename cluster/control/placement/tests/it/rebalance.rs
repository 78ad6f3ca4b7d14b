//! The rebalance planner on random clusters.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::Body;
use cluster_catalog::command::UpdateTable;
use cluster_catalog::topology::{Assign, NodeSpec, Target, TopologyChange};
use cluster_placement::plan_table;
use cluster_placement::rebalance::{Audit, Evacuation, Goal, Item, Move, Request, audit, plan};
use cluster_types::{NodeId, TableIncarnation};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::fixture::{Cluster, server};

fn loaded(
    servers: impl IntoIterator<Item = NodeSpec>,
    replication: usize,
    config: Value,
    segments: usize,
) -> (Cluster, TableIncarnation) {
    let mut cluster = Cluster::new(servers);
    let table = cluster.table(replication, config);
    cluster.push(table, segments);
    for assign in plan_table(&cluster.0, cluster.0.table(table).unwrap(), None).commands {
        cluster.change(TopologyChange::Assign(assign));
    }
    (cluster, table)
}

/// Also checks that a second run has nothing to do.
pub fn rebalance(cluster: &mut Cluster, table: TableIncarnation, request: &Request) -> Result<Vec<Move>, String> {
    let moves = plan(&cluster.0, cluster.0.table(table).unwrap(), request)?;
    // Otherwise the job would make the same plan again and again.
    let is_usable = |id: &NodeId| !request.excluded.contains(id) && cluster.0.topology().node(*id).unwrap().enabled;
    assert!(matches!(request.goal, Goal::Evacuate(_)) || moves.iter().flat_map(|step| &step.to).all(is_usable));
    apply(cluster, table, &moves);
    let table = cluster.0.table(table).unwrap();
    assert_eq!(copies(&plan(&cluster.0, table, request)?), 0);
    if request.goal == Goal::Balance {
        assert_eq!(audit(&cluster.0, table, request, None), Audit::default());
    }
    Ok(moves)
}

pub fn apply(cluster: &mut Cluster, table: TableIncarnation, moves: &[Move]) {
    let if_version = cluster.0.topology().assignment(table).unwrap().version();
    let mut assign = Assign { table, if_version, slots: Vec::new(), segments: Vec::new() };
    for Move { item, to, .. } in moves.iter().cloned() {
        match item {
            Item::Slot(slot) | Item::Partition(slot) => assign.slots.push((slot, to)),
            Item::Segment(ordinal, slot) => {
                assign.segments.push((ordinal, slot.map_or(Target::Servers(to), Target::Slot)))
            }
        }
    }
    cluster.change(TopologyChange::Assign(assign));
}

pub fn copies(moves: &[Move]) -> u64 {
    moves.iter().filter(|step| !matches!(step.item, Item::Slot(_))).map(|step| step.added().count() as u64).sum()
}

/// No plan that ends with the same number of replicas on each server can copy fewer segments.
fn lower_bound(moves: &[Move]) -> u64 {
    let mut gains = BTreeMap::<NodeId, i64>::new();
    for step in moves.iter().filter(|step| !matches!(step.item, Item::Slot(_))) {
        step.added().for_each(|id| *gains.entry(id).or_default() += 1);
        step.removed().for_each(|id| *gains.entry(id).or_default() -= 1);
    }
    gains.into_values().map(|gain| gain.max(0) as u64).sum()
}

fn lists(cluster: &Cluster, table: TableIncarnation) -> Vec<Vec<NodeId>> {
    cluster
        .0
        .table(table)
        .unwrap()
        .segments()
        .map(|s| cluster.0.topology().replicas(table, s.ordinal).to_vec())
        .collect()
}

fn loads(lists: &[Vec<NodeId>]) -> BTreeMap<NodeId, usize> {
    let mut loads = BTreeMap::new();
    lists.iter().flatten().for_each(|id| *loads.entry(*id).or_default() += 1);
    loads
}

fn distinct(cluster: &Cluster, ids: &[NodeId], key: fn(&NodeSpec) -> &String) -> usize {
    ids.iter().map(|id| key(cluster.0.topology().node(*id).unwrap())).collect::<BTreeSet<_>>().len()
}

/// The fewest copies that give the loads of `after`, by exhaustive search.
fn optimum(cluster: &Cluster, before: &[Vec<NodeId>], after: &[Vec<NodeId>]) -> u64 {
    let (ids, quotas): (Vec<_>, Vec<_>) = loads(after).into_iter().unzip();
    let shape =
        |ids: &[NodeId]| (ids.len(), distinct(cluster, ids, |n| &n.zone), distinct(cluster, ids, |n| &n.host_id));
    let subsets = (0..1 << ids.len()).map(|mask| (0..ids.len()).filter(|at| mask >> at & 1 == 1).collect::<Vec<_>>());
    let valid: Vec<_> =
        subsets.filter(|set| shape(&set.iter().map(|at| ids[*at]).collect::<Vec<_>>()) == shape(&after[0])).collect();
    let mut best = BTreeMap::from([(quotas, 0)]);
    for old in before {
        for (left, cost) in std::mem::take(&mut best) {
            for set in valid.iter().filter(|set| set.iter().all(|at| left[*at] > 0)) {
                let mut left = left.clone();
                set.iter().for_each(|at| left[*at] -= 1);
                let cost = cost + set.iter().filter(|at| !old.contains(&ids[**at])).count() as u64;
                best.entry(left).and_modify(|best| *best = cost.min(*best)).or_insert(cost);
            }
        }
    }
    best.into_values().min().unwrap()
}

fn strategies() -> [Value; 4] {
    let groups = |shape| json!({"instanceAssignmentConfigMap": {"OFFLINE": {"replicaGroupPartitionConfig": shape}}});
    let partitioned =
        json!({"replicaGroupBased": true, "partitionColumn": "k", "numPartitions": 4, "numInstancesPerPartition": 1});
    [json!({}), groups(json!({"replicaGroupBased": true})), groups(partitioned), crate::mirrored()]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_change_keeps_the_rules_and_balanced_tables_move_the_least(
        hardware in prop::collection::vec((0..4usize, 0..4, 1..3u32, 0..5), 2..9),
        (old, replication, segments, strategy) in (1..8usize, 1..4usize, 1..9usize, 0..6usize),
    ) {
        let specs: Vec<_> = hardware.iter().enumerate().map(|(id, (zone, host, weight, _))| {
            NodeSpec { host_id: format!("{zone}-{host}"), weight: weight * 100, ..server(id, *zone) }
        }).collect();
        let strategy = strategy.saturating_sub(2);
        let (mut cluster, table) = loaded(specs.iter().take(old).cloned(), replication, strategies()[strategy].clone(), segments);
        specs.iter().for_each(|spec| cluster.change(TopologyChange::RegisterNode(spec.clone())));
        let (gone, usable): (Vec<_>, Vec<_>) = specs.iter().map(|spec| spec.id).partition(|id| hardware[id.0 as usize - 1].3 == 0);
        let before = lists(&cluster, table);
        let moves = rebalance(&mut cluster, table, &Request { excluded: gone.into_iter().collect(), ..Request::default() });
        prop_assert_eq!(moves.is_ok(), distinct(&cluster, &usable, |n| &n.host_id) >= replication);
        let Ok(moves) = moves else { return Ok(()) };
        let after = lists(&cluster, table);
        for ids in &after {
            prop_assert!(ids.len() == replication && ids.iter().all(|id| usable.contains(id)));
            prop_assert_eq!(distinct(&cluster, ids, |n| &n.host_id), replication);
            prop_assert_eq!(distinct(&cluster, ids, |n| &n.zone), distinct(&cluster, &usable, |n| &n.zone).min(replication));
        }
        if strategy == 0 {
            prop_assert_eq!(copies(&moves), optimum(&cluster, &before, &after));
        }
    }
}

#[test]
fn growing_and_shrinking_levels_the_servers_near_the_lower_bound() {
    for (zones, replication) in [(1, 1), (1, 2), (3, 1), (3, 2), (3, 3), (2, 3), (6, 3)] {
        for config in &strategies()[..2] {
            let (mut cluster, table) =
                loaded((0..12).map(|id| server(id, id % zones)), replication, config.clone(), 360);
            (12..18).for_each(|id| cluster.change(TopologyChange::RegisterNode(server(id, id % zones))));
            for excluded in [0..0, 13..19] {
                let request = Request { excluded: excluded.map(NodeId).collect(), ..Request::default() };
                let moves = rebalance(&mut cluster, table, &request).unwrap();
                let case = format!("{zones} zones, replication {replication}, {config}, {request:?}");
                assert!(
                    copies(&moves) * 10 <= lower_bound(&moves) * 11,
                    "{} > {}: {case}",
                    copies(&moves),
                    lower_bound(&moves)
                );
                let share = 360 * replication / (18 - request.excluded.len());
                assert!(loads(&lists(&cluster, table)).values().all(|load| *load == share), "{case}");
            }
        }
    }
}

#[test]
fn a_replacement_takes_exactly_the_replicas_of_its_server() {
    for config in strategies() {
        let (mut cluster, table) = loaded((0..6).map(|id| server(id, id % 3)), 3, config, 24);
        cluster.change(TopologyChange::RegisterNode(server(6, 0)));
        let (old, new) = (NodeId(1), NodeId(7));
        let mut expected = lists(&cluster, table);
        expected.iter_mut().flatten().filter(|id| **id == old).for_each(|id| *id = new);
        let evacuation =
            Evacuation { servers: [old].into(), replacements: vec![(old, new)], sole_replicas_only: false };
        rebalance(&mut cluster, table, &Request { goal: Goal::Evacuate(evacuation), ..Request::default() }).unwrap();
        assert_eq!(lists(&cluster, table), expected);
    }
}

fn lower_replication(cluster: &mut Cluster, table: TableIncarnation, replication: usize) {
    let document = cluster.0.table(table).unwrap().document();
    let document = document.replace("\"replication\":3", &format!("\"replication\":{replication}"));
    cluster.apply(Body::UpdateTable(UpdateTable { table, document, if_version: None }));
}

#[test]
fn the_evacuation_of_a_dead_server_needs_no_replacement_for_a_surplus_replica() {
    let (leaving, lost) = (NodeId(1), NodeId(2));
    for excluded in [BTreeSet::from([leaving, lost]), BTreeSet::from([lost])] {
        let (mut cluster, table) = loaded((0..3).map(|id| server(id, id)), 3, json!({}), 4);
        lower_replication(&mut cluster, table, 2);
        cluster.change(TopologyChange::SetUp(vec![(leaving, false), (lost, false)]));
        let goal = Goal::Evacuate(Evacuation { servers: [leaving].into(), ..Evacuation::default() });
        rebalance(&mut cluster, table, &Request { goal, excluded, ..Request::default() }).unwrap();
        assert_eq!(loads(&lists(&cluster, table)), [(lost, 4), (NodeId(3), 4)].into());
    }
}

#[test]
fn an_evacuation_never_keeps_a_lost_replica_in_place_of_a_live_one() {
    for (config, replication) in strategies().into_iter().flat_map(|config| [1, 2].map(|n| (config.clone(), n))) {
        let (mut cluster, table) = loaded((0..6).map(|id| server(id, id % 3)), 3, config, 24);
        lower_replication(&mut cluster, table, replication);
        let [leaving, lost, _] = lists(&cluster, table)[0][..] else { panic!("three replicas") };
        let goal = Goal::Evacuate(Evacuation { servers: [leaving].into(), ..Evacuation::default() });
        let moves = rebalance(&mut cluster, table, &Request { goal, excluded: [lost].into(), ..Request::default() });
        for step in moves.unwrap() {
            assert!(step.to.iter().filter(|id| **id != lost).count() >= replication, "{step:?}");
        }
    }
}

#[test]
fn relocation_moves_only_the_segments_of_a_tier_and_repair_keeps_them_there() {
    let tier = json!({"name": "cold", "segmentSelectorType": "fixed", "segmentList": ["s0", "s1"],
        "storageType": "pinot_server", "serverTag": "cold_OFFLINE"});
    let cold = |id| NodeSpec { initial_tags: ["cold_OFFLINE".to_owned()].into(), ..server(id, 0) };
    let (mut cluster, table) = loaded([server(0, 0), cold(1), cold(2)], 1, json!({"tierConfigs": [tier]}), 5);
    cluster.change(TopologyChange::RegisterNode(server(3, 0)));
    rebalance(&mut cluster, table, &Request { goal: Goal::Relocate, ..Request::default() }).unwrap();
    assert_eq!(loads(&lists(&cluster, table)), [(NodeId(1), 3), (NodeId(2), 1), (NodeId(3), 1)].into());
    let repair = cluster_placement::Repair { lost: &[NodeId(2)].into(), is_loaded: &|_, _, _, _| true };
    let repaired = plan_table(&cluster.0, cluster.0.table(table).unwrap(), Some(repair));
    assert_eq!(repaired.commands[0].segments[0].1, Target::Servers(vec![NodeId(3), NodeId(2)]));
}
