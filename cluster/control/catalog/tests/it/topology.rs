//! Nodes, assignments and records. Commands are written as log entries, which also pins their stored format.

use cluster_catalog::{Command, Outcome, Rejection, State};
use cluster_types::{NodeId, SegmentOrdinal, TableIncarnation};
use serde_json::{Value, json};

use crate::support::{CLUSTER, operation, segment};

const TABLE: TableIncarnation = TableIncarnation(1);
const FIRST: SegmentOrdinal = SegmentOrdinal(0);
/// One chunk per line.
const SNAPSHOT: &str = include_str!("topology-snapshot-v1.jsonl");

fn apply(state: &mut State, kind: &str, body: Value) -> Result<Outcome, Rejection> {
    let index = state.applied_index() + 1;
    let entry = json!({"v": 1, "time": index, "op": operation(index), "type": kind, "body": body});
    let (time, command) = Command::decode(index, entry.to_string().as_bytes()).unwrap();
    state.apply(index, time, &command)
}

fn register(id: u64, role: &str, host: &str) -> Value {
    json!({"registerNode": {"id": id, "roles": [role], "zone": "a", "host_id": host, "sku": null, "weight": 100,
        "initial_tags": [], "mode": "dual", "address": {"ip": "127.0.0.1", "query": 1, "control": 2, "bulk": 3},
        "controller_port": 4, "broker_port": 0, "server_port": 1, "https": false}})
}

fn assign(version: u64, servers: &[u64]) -> Value {
    let slot = json!({"partition": 0, "index": 0});
    json!({"assign": {"table": 1, "if_version": version, "slots": [[slot, servers]], "segments": [[0, {"slot": slot}]]}})
}

fn push(key: &str) -> Value {
    json!({"table": 1, "push": operation(0), "part": 0, "last": true, "mode": "replaceByName", "segments": [segment("s", key)], "window_ms": 0})
}

/// Servers 2 and 3 share a host, and the segment has moved from 2 to 3.
fn cluster() -> State {
    let mut state = State::new(CLUSTER);
    for (kind, body) in [
        ("putSchema", json!({"name": "t", "document": "{}"})),
        ("createTable", json!({"name": "t_OFFLINE", "schema": "t", "document": "{}"})),
        ("pushSegments", push("k0")),
        ("topology", register(1, "controller", "x")),
        ("topology", register(2, "server", "y")),
        ("topology", register(3, "server", "y")),
        ("topology", register(4, "server", "z")),
        ("topology", json!({"removeNode": 4})),
        ("topology", json!({"setTags": [[2, ["gold_OFFLINE"]]]})),
        ("topology", json!({"setEnabled": {"node": 2, "enabled": false}})),
        ("topology", json!({"setUp": [[2, false]]})),
        ("topology", json!({"setLeads": [[7, 1]]})),
        ("topology", assign(0, &[2])),
        ("topology", assign(1, &[3])),
        (
            "fenced",
            json!({"partition": 7, "epoch": 1, "body": {"putRecord": {"namespace": "n", "key": "k", "value": "v"}}}),
        ),
    ] {
        apply(&mut state, kind, body).unwrap();
    }
    state
}

#[test]
fn the_stored_snapshot_equals_the_replayed_log() {
    assert_eq!(State::decode(SNAPSHOT.lines().map(str::as_bytes)).unwrap().digest(), cluster().digest());
}

#[test]
fn unsafe_changes_are_rejected() {
    for (change, message) in [
        (assign(1, &[2]), "is at version 2"),
        (assign(2, &[2, 3]), "share host"),
        (assign(2, &[]), "at least one server"),
        (assign(2, &[1]), "not a server"),
        (assign(2, &[4]), "no node 4"),
        (register(4, "server", "z"), "was removed"),
        (json!({"removeNode": 1}), "last controller"),
    ] {
        let error = apply(&mut cluster(), "topology", change).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn a_returning_node_keeps_operator_settings_and_a_new_assignment_cancels_its_release() {
    let mut state = cluster();
    apply(&mut state, "topology", register(2, "server", "y")).unwrap();
    let node = state.topology().node(NodeId(2)).unwrap();
    assert!(node.up && !node.enabled && node.tags.contains("gold_OFFLINE"));
    assert_eq!(state.topology().released_at(TABLE, FIRST, NodeId(2)), Some(14));
    apply(&mut state, "topology", assign(2, &[2])).unwrap();
    assert!(!state.topology().released(TABLE, FIRST, NodeId(2)));
}

#[test]
fn an_assignment_lasts_until_the_last_tombstone_is_purged() {
    for kind in ["dropSegments", "dropTable"] {
        let mut state = cluster();
        for (kind, body) in [
            ("pushSegments", push("k1")),
            ("purgeTombstones", json!({"ids": [1]})),
            ("pushSegments", push("k2")),
            (kind, json!({"table": 1, "window_ms": 0})),
            ("purgeTombstones", json!({"ids": [2]})),
        ] {
            apply(&mut state, kind, body).unwrap();
            assert_eq!(state.topology().replicas(TABLE, FIRST), [NodeId(3)]);
        }
        apply(&mut state, "purgeTombstones", json!({"ids": [3]})).unwrap();
        assert_eq!(state.topology().replicas(TABLE, FIRST), []);
    }
}

#[test]
fn records_compare_and_swap() {
    let mut state = cluster();
    let mut put = |value: Option<&str>, version: u64| {
        apply(&mut state, "putRecord", json!({"namespace": "n", "key": "k", "value": value, "if_version": version}))
            .is_ok()
    };
    assert_eq!([put(Some("a"), 0), put(None, 15), put(Some("b"), 0), put(Some("c"), 15)], [false, true, true, false]);
    assert_eq!(state.record("n", "k").unwrap().value, "b");
}

#[test]
fn the_nodes_of_a_host_follow_registrations_removals_and_snapshots() {
    let on_hosts = |state: &State| {
        ["y", "y1", "z"].map(|host| state.topology().nodes_on_host(host).map(|node| node.id.0).collect::<Vec<_>>())
    };
    let mut state = cluster();
    for (change, expected) in [
        (register(u64::MAX, "broker", "y1"), [vec![2, 3], vec![u64::MAX], vec![]]),
        (register(2, "server", "y1"), [vec![3], vec![2, u64::MAX], vec![]]),
        (json!({"removeNode": 2}), [vec![3], vec![u64::MAX], vec![]]),
    ] {
        apply(&mut state, "topology", change).unwrap();
        assert_eq!(on_hosts(&state), expected);
        let chunks: Vec<_> = state.encode().collect();
        assert_eq!(on_hosts(&State::decode(chunks.iter().map(Vec::as_slice)).unwrap()), expected);
    }
}
