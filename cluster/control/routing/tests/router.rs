//! Properties of replica selection and of the token buckets.

use cluster_routing::observed::{Observed, ServerReport};
use cluster_routing::{PlacedSegment, RateLimiter, RetryBudget, Route, RoutingTable, Selection, ServerLoad, Strategy};
use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation};
use proptest::collection::{btree_set, vec};
use proptest::prelude::{ProptestConfig, any, prop_assert, prop_assert_eq, proptest};
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const TABLE: TableIncarnation = TableIncarnation(1);
const GENERATION: Generation = Generation(1);
const STRATEGIES: &[Strategy] = &[
    Strategy::Balanced,
    Strategy::ReplicaGroup,
    Strategy::StrictReplicaGroup,
    Strategy::PartitionAware,
    Strategy::MinimalServers,
    Strategy::Adaptive,
];

/// Every assigned replica is loaded, except `stale` ones, which still have the previous generation.
fn observe(placement: &[Vec<NodeId>], stale: impl Fn(u64, u32) -> bool) -> Observed {
    let mut reports: BTreeMap<NodeId, ServerReport> = BTreeMap::new();
    for (nodes, ordinal) in placement.iter().zip(0..) {
        for node in nodes {
            let loaded = &mut reports.entry(*node).or_default().tables.entry(TABLE).or_default().loaded;
            loaded.insert(SegmentOrdinal(ordinal), if stale(node.0, ordinal) { Generation(0) } else { GENERATION });
        }
    }
    let servers = reports.into_iter().map(|(node, report)| (node, Arc::new(report))).collect();
    Observed { servers, ..Observed::default() }
}

fn table(placement: &[Vec<NodeId>], observed: &Observed) -> RoutingTable {
    let segments = placement.iter().zip(0..).map(|(assigned, n)| PlacedSegment {
        ordinal: SegmentOrdinal(n),
        generation: GENERATION,
        rows: 100,
        partition: Some(n % 4),
        assigned,
    });
    RoutingTable::new(TABLE, segments, observed, |_| true)
}

/// 24 segments in the replica groups {0, 1}, {2, 3} and {4, 5}.
fn replica_groups() -> Vec<Vec<NodeId>> {
    (0..24).map(|n| (0..3).map(|group| NodeId(group * 2 + n % 2)).collect()).collect()
}

fn counts(route: &Route) -> Vec<(u64, u64)> {
    route.servers.iter().map(|(node, segments)| (node.0, segments.len())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn each_segment_goes_once_to_the_healthiest_allowed_replica(
        placement in vec(subsequence((0..6).map(NodeId).collect::<Vec<_>>(), 0..4), 0..30),
        stale in btree_set((0..6_u64, 0..30_u32), 0..30),
        failed in btree_set((0..6_u64, 0..30_u32), 0..30),
        silent in btree_set(0..6_u64, 0..4),
        draining in 0..6_u64,
        strategy in select(STRATEGIES),
        rotation in any::<usize>(),
        few in any::<bool>(),
    ) {
        let mut observed = observe(&placement, |node, ordinal| stale.contains(&(node, ordinal)));
        observed.servers.entry(NodeId(draining)).and_modify(|report| Arc::make_mut(report).draining = true);
        observed.silent.extend(silent.iter().filter_map(|node| observed.servers.remove_entry(&NodeId(*node))));
        let excluded = |node: NodeId, ordinal: SegmentOrdinal| failed.contains(&(node.0, ordinal.0));
        let selection = Selection { excluded: &excluded, ..Selection::new(strategy, rotation) };
        let table = table(&placement, &observed);
        let route = if few { table.route_to_few(&selection) } else { table.route(&selection) };
        for (assigned, ordinal) in placement.iter().zip((0..).map(SegmentOrdinal)) {
            let rank = |node: &NodeId| match node.0 {
                node if silent.contains(&node) => 3,
                node if stale.contains(&(node, ordinal.0)) => 2,
                node => u8::from(node == draining),
            };
            let allowed: Vec<_> = assigned.iter().filter(|node| !excluded(**node, ordinal)).collect();
            let chosen: Vec<_> = route.servers.keys().filter(|n| route.servers[n].contains(ordinal, GENERATION)).collect();
            prop_assert_eq!(chosen.len() + usize::from(route.unroutable.contains(ordinal, GENERATION)), 1);
            prop_assert!(chosen.iter().all(|node| allowed.contains(node)));
            prop_assert_eq!(chosen.into_iter().map(rank).next(), allowed.into_iter().map(rank).min());
        }
    }

    #[test]
    fn each_strategy_keeps_its_promise(rotation in any::<usize>(), lagging in (0..6_u64, 0..24_u32)) {
        let placement = replica_groups();
        let healthy = table(&placement, &observe(&placement, |_, _| false));
        let degraded = table(&placement, &observe(&placement, |node, ordinal| (node, ordinal) == lagging));
        let route = |table: &RoutingTable, strategy| table.route(&Selection::new(strategy, rotation));
        prop_assert_eq!(counts(&route(&healthy, Strategy::Balanced)), [0, 1, 2, 3, 4, 5].map(|node| (node, 4)));
        let group = rotation as u64 % 3;
        prop_assert_eq!(counts(&route(&healthy, Strategy::ReplicaGroup)), [(group * 2, 12), (group * 2 + 1, 12)]);
        prop_assert_eq!(route(&degraded, Strategy::StrictReplicaGroup).servers.len(), 2);
        prop_assert_eq!(route(&degraded, Strategy::MinimalServers).servers.len(), 2);
        let servers = route(&degraded, Strategy::PartitionAware).servers;
        let owners = servers.iter().flat_map(|(node, set)| set.iter().map(move |(ordinal, _)| (ordinal.0 % 4, node)));
        prop_assert_eq!(owners.collect::<BTreeSet<_>>().len(), 4);
    }

    #[test]
    fn a_rate_limiter_admits_its_rate_and_one_burst(rate in 2..50_u32, seconds in 1..5_u32) {
        let mut limiter = RateLimiter::default();
        let times = (0..=seconds * 1000).map(|ms| Duration::from_millis(ms.into()));
        let admitted = times.filter(|now| limiter.try_acquire(rate.into(), *now)).count() as u32;
        prop_assert!((rate * seconds..=rate * (seconds + 1)).contains(&admitted));
    }
}

#[test]
fn a_lost_replica_group_shifts_its_load_evenly() {
    let placement = replica_groups();
    let mut observed = observe(&placement, |_, _| false);
    observed.servers.retain(|node, _| node.0 >= 2);
    let table = table(&placement, &observed);
    for strategy in STRATEGIES {
        let mut load = [0; 6];
        for rotation in 0..table.rotations() {
            for (node, segments) in counts(&table.route(&Selection::new(*strategy, rotation))) {
                load[node as usize] += segments;
            }
        }
        assert_eq!(load, [0, 0, 36, 36, 36, 36], "{strategy:?}");
    }
}

#[test]
fn small_queries_go_to_few_servers_in_turn() {
    let spread: Vec<Vec<NodeId>> = (0..24).map(|n| vec![NodeId(n % 3), NodeId((n + 1) % 3)]).collect();
    let everywhere = vec![vec![NodeId(0), NodeId(1), NodeId(2)]; 24];
    for (placement, needed, servers) in [(replica_groups(), 2, 6), (spread, 2, 3), (everywhere, 1, 3)] {
        let table = table(&placement, &observe(&placement, |_, _| false));
        let mut asked = BTreeSet::new();
        for rotation in 0..table.servers() {
            let route = table.route_to_few(&Selection::new(Strategy::Balanced, rotation));
            assert_eq!(route.servers.len(), needed);
            asked.extend(route.servers.into_keys());
        }
        assert_eq!(asked.len(), servers);
    }
}

#[test]
fn a_moving_segment_is_read_from_its_old_server() {
    let observed = observe(&[vec![NodeId(1), NodeId(2)]], |node, _| node == 2);
    let route = table(&[vec![NodeId(2)]], &observed).route(&Selection::new(Strategy::Balanced, 0));
    assert_eq!(counts(&route), [(1, 1)]);
}

#[test]
fn adaptive_routing_avoids_a_slow_server_and_tries_it_again_later() {
    let placement = [vec![NodeId(0), NodeId(1)]];
    let table = table(&placement, &observe(&placement, |_, _| false));
    let mut loads = [ServerLoad::default(); 2];
    loads[0].finish(Duration::from_millis(100), Duration::ZERO);
    for (seconds, expected) in [(1, 1), (30, 0)] {
        let now = Duration::from_secs(seconds);
        loads[1].finish(Duration::from_millis(1), now);
        let cost = |node: NodeId| loads[node.0 as usize].cost(now);
        let route = table.route(&Selection { cost: &cost, ..Selection::new(Strategy::Adaptive, 0) });
        assert_eq!(counts(&route), [(expected, 1)]);
    }
}

#[test]
fn retries_are_a_tenth_of_the_requests() {
    let mut budget = RetryBudget::default();
    let retry = |_: &u32| {
        budget.deposit(1);
        budget.try_withdraw(1)
    };
    assert_eq!((0..1000).filter(retry).count(), 100);
}
