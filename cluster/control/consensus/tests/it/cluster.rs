//! The replicated catalog as a node uses it.

use cluster_base::rpc::{Method, RpcError};
use cluster_catalog::command::{DropSchema, PutSchema};
use cluster_catalog::topology::{ControllerMode, NodeSpec, TopologyChange};
use cluster_catalog::{Body, CatalogClient, Command, Error, Rejection};
use cluster_types::{NodeId, Plane, Roles};
use futures_util::{FutureExt, StreamExt};

use crate::group::{Group, SERVER, register, spec};
use crate::support::{has, set};

fn remove(id: u64) -> Body {
    Body::Topology(TopologyChange::RemoveNode(NodeId(id)))
}

#[test]
fn any_controller_proposes_once_per_operation_and_reads_its_write() {
    let group = Group::three_voters_and_a_server();
    let watch = group.nodes[&SERVER].watch();
    for id in 1..=3 {
        let command = Command::new(group.nodes[&id].operation(), set(id));
        let applied = group.nodes[&id].propose(command.clone()).unwrap();
        assert!(has(&group.nodes[&id].snapshot(), id));
        assert_eq!(group.nodes[&(id % 3 + 1)].propose(command).unwrap(), applied);
        group.nodes[&SERVER].barrier().unwrap();
        assert_eq!(watch.borrow().applied_index(), applied.index);
    }
}

#[test]
fn concurrent_proposals_on_a_sole_voter_all_last() {
    let mut group = Group::new(&[1]);
    std::thread::scope(|scope| {
        for first in (0..200).step_by(25) {
            let group = &group;
            scope.spawn(move || {
                for key in first..first + 25 {
                    group.propose(1, set(key)).unwrap();
                    assert!(has(&group.nodes[&1].snapshot(), key));
                }
            });
        }
    });
    let stopped = group.nodes[&1].clone();
    group.stop(1);
    assert!(matches!(stopped.barrier(), Err(Error::Stopped)));
    group.start(1);
    assert!(group.nodes[&1].is_leader());
    assert_eq!(group.nodes[&1].snapshot().configs().count(), 200);
}

#[test]
fn forwarded_errors_keep_their_type() {
    let group = Group::new(&[1, 2, SERVER]);
    let schema = |bytes| Body::PutSchema(PutSchema { name: "s".into(), document: "x".repeat(bytes), if_version: None });
    for id in [1, 2] {
        let missing = group.propose(id, Body::DropSchema(DropSchema { name: "s".into() }));
        assert!(matches!(missing, Err(Error::Rejected(Rejection::NoSchema { .. }))));
        let long = group.propose(id, schema(600_000));
        assert!(matches!(long, Err(Error::Rejected(Rejection::Limit { what: "the length of the schema", .. }))));
        assert!(matches!(group.propose(id, schema(1 << 20)), Err(Error::TooLarge { .. })));
    }
    for body in [set("key"), remove(2), register(spec(7, Roles::SERVER)), register(spec(SERVER, Roles::ALL))] {
        assert!(matches!(group.propose(SERVER, body), Err(Error::Refused { .. })));
    }
    group.nodes[&2].stop();
    assert!(matches!(group.nodes[&2].barrier(), Err(Error::Stopped)));
}

#[test]
fn malformed_frames_are_refused() {
    static METHODS: [Method; 2] = [
        Method { name: "catalog.raft", plane: Plane::Control, callers: Roles::ALL },
        Method { name: "catalog.request", plane: Plane::Control, callers: Roles::ALL },
    ];
    let group = Group::new(&[1]);
    let link = group.network.attach(NodeId(2), Roles::CONTROLLER);
    // The second is a Raft message that claims to be from node 3.
    for frame in [&[0xff, 0xff][..], &[0x0a, 2, 0x18, 3]] {
        for method in &METHODS {
            let answer = link.call(NodeId(1), method, frame.into(), None).next().now_or_never();
            assert!(matches!(answer, Some(Some(Err(RpcError::Refused(_))))), "{answer:?}");
        }
    }
    group.propose(1, set("after")).unwrap();
}

#[test]
fn proposals_and_subscriptions_survive_the_silence_of_each_controller() {
    let group = Group::three_voters_and_a_server();
    for id in 1..=3 {
        group.silence(&[id]);
        group.propose(id % 3 + 1, set(id)).unwrap();
        group.wait("the subscriber", || has(&group.nodes[&SERVER].snapshot(), id));
        group.silence(&[]);
        group.assert_converged();
    }
}

#[test]
fn a_server_starts_from_saved_state_without_controllers() {
    let mut group = Group::new(&[1, SERVER]);
    group.propose(1, set("saved")).unwrap();
    group.assert_converged();
    group.nodes.clear();
    group.start(SERVER);
    assert!(has(&group.nodes[&SERVER].snapshot(), "saved"));
    assert_eq!(group.nodes[&SERVER].status().leader, None);
    group.start(1);
    group.propose(1, set("later")).unwrap();
    group.assert_converged();
}

#[test]
fn a_stopping_leader_hands_over() {
    let mut group = Group::three_voters_and_a_server();
    let old = group.leader();
    group.stop(old);
    assert_ne!(group.leader(), old);
    group.assert_converged();
}

#[test]
fn membership_follows_the_registered_controllers() {
    let mut group = Group::new(&[1]);
    for (id, voters, learners) in [(2, 1, 1), (3, 3, 0), (4, 3, 1), (5, 5, 0), (6, 5, 1)] {
        group.join(id);
        group.wait_for_members(voters, learners);
    }
    for (voters, learners) in [(5, 0), (3, 1), (3, 0), (1, 1), (1, 0)] {
        let leader = group.leader();
        group.propose(leader, remove(leader)).unwrap();
        assert!(matches!(group.propose(leader, set("late")), Err(Error::Rejected(Rejection::NodeRemoved { .. }))));
        group.stop(leader);
        group.wait_for_members(voters, learners);
    }
    assert!(matches!(group.propose(group.leader(), remove(group.leader())), Err(Error::Rejected(_))));
}

#[test]
fn a_dead_voter_is_replaced() {
    let mut group = Group::three_voters_and_a_server();
    group.stop(3);
    group.join(6);
    group.propose(2, remove(3)).unwrap();
    group.wait_for_members(3, 0);
    assert_eq!(group.nodes[&SERVER].status().voters, [1, 2, 6].map(NodeId));
}

#[test]
fn pinot_only_controllers_leave_leadership_to_others() {
    let group = Group::new(&[1, 2, 3, 5]);
    for id in 1..=3 {
        group
            .propose(id, register(NodeSpec { mode: ControllerMode::PinotOnly, ..spec(id, Roles::CONTROLLER) }))
            .unwrap();
    }
    group.wait("the handover", || group.nodes[&5].is_leader());
}

#[test]
fn a_voter_with_a_damaged_log_does_not_vote_until_it_has_healed() {
    let mut group = Group::three_voters_and_a_server();
    group.stop(3);
    group.propose(2, set("on 1 and 2 only")).unwrap();
    group.stop(2);
    group.stop(1);
    let files = std::fs::read_dir(group.dir(2)).unwrap().map(|entry| entry.unwrap().path());
    let log = files.filter(|path| path.to_str().unwrap().contains("raft-log-")).max().unwrap();
    let mut bytes = std::fs::read(&log).unwrap();
    bytes[14] ^= 1;
    std::fs::write(log, bytes).unwrap();

    group.start(2);
    assert!(group.nodes[&2].recovery().notes.concat().contains("is damaged"));
    // The damage is remembered. A leader elected by 2 and 3 would lose the acknowledged change.
    group.stop(2);
    group.start(2);
    group.start(3);
    let error = group.propose(3, set("too early")).unwrap_err();
    assert!(matches!(error, Error::NoQuorum { .. }) && error.to_string().contains("outcome is unknown"));
    assert!(group.nodes[&2].status().recovering);

    group.start(1);
    group.wait("the repair", || !group.nodes[&2].status().recovering);
    group.stop(1);
    group.assert_converged();
    assert!(has(&group.nodes[&2].snapshot(), "on 1 and 2 only"));
}
