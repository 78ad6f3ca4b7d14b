//! How long failover takes, in virtual time.

use cluster_catalog::command::SetConfig;
use cluster_catalog::{Body, Error};
use cluster_consensus::protocol::Input;
use cluster_types::{NodeId, Roles};

use crate::cluster::Cluster;

const FOUNDER: NodeId = NodeId(1);

fn three_voters(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed);
    for zone in ["a", "b", "c"] {
        cluster.add(Roles::CONTROLLER, zone);
    }
    cluster.run_for(2_500 + seed % 200).unwrap();
    assert_eq!(cluster.status(FOUNDER).unwrap().voters.len(), 3);
    cluster
}

fn propose(cluster: &mut Cluster, node: NodeId) -> u64 {
    cluster.submit(node, Some(Body::SetConfig(SetConfig { key: "key".into(), value: Some("value".into()) })))
}

#[test]
fn a_change_commits_within_three_seconds_of_losing_the_leader() {
    let mut durations = Vec::new();
    for seed in 0..200 {
        let mut cluster = three_voters(seed);
        cluster.kill(FOUNDER, 60_000);
        let (started, ticket) = (cluster.now, propose(&mut cluster, NodeId(2)));
        while !cluster.results.contains_key(&ticket) {
            cluster.run_for(10).unwrap();
        }
        durations.push(cluster.now - started);
    }
    durations.sort_unstable();
    println!("median {} ms, longest {} ms", durations[100], durations[199]);
    assert!(durations[199] < 3_000);
}

#[test]
fn a_resigning_leader_is_replaced_without_a_timeout() {
    let mut cluster = three_voters(0);
    cluster.input(FOUNDER, Input::Resign);
    cluster.run_for(100).unwrap();
    assert!(cluster.leader().is_some_and(|leader| leader != FOUNDER));
}

#[test]
fn neither_a_short_stall_nor_a_returning_follower_causes_an_election() {
    for seed in 0..10 {
        let mut cluster = three_voters(seed);
        let term = cluster.leading_term(FOUNDER);
        cluster.node_mut(FOUNDER).paused_until = cluster.now + 800;
        cluster.run_for(2_000).unwrap();
        cluster.partition(&[NodeId(2)], 6_000);
        cluster.run_for(8_000).unwrap();
        assert_eq!(cluster.leading_term(FOUNDER), term);
    }
}

#[test]
fn an_isolated_leader_steps_down_and_answers_nothing() {
    let mut cluster = three_voters(0);
    cluster.partition(&[FOUNDER], 60_000);
    let tickets = [cluster.submit(FOUNDER, None), propose(&mut cluster, FOUNDER)];
    cluster.run_for(2_500).unwrap();
    assert_eq!(cluster.status(FOUNDER).unwrap().leader, None);
    cluster.run_for(7_600).unwrap();
    assert!(tickets.iter().all(|ticket| matches!(cluster.results[ticket], Err(Error::NoQuorum { .. }))));
}
