//! Cases that need to reach into the core or to hold back a message.

use cluster_catalog::apply::{DIGEST_EVERY, OPERATION_MS};
use cluster_catalog::command::{DropSchema, PutSchema};
use cluster_catalog::log::FileDisk;
use cluster_catalog::{Body, Command};
use cluster_types::{ClusterId, Roles};
use raft::eraftpb::{Message, MessageType};

use super::*;

const CLUSTER: ClusterId = ClusterId([3; 16]);

/// A sole voter and a node that fetches from it.
struct Pair {
    cores: [Core; 2],
    requests: Vec<Request>,
    _root: tempfile::TempDir,
}

fn put_schema(name: &str) -> Body {
    Body::PutSchema(PutSchema { name: name.into(), document: "{}".into(), if_version: None })
}

impl Pair {
    fn new() -> Pair {
        let root = tempfile::tempdir().unwrap();
        let open = |id: u64, mode| {
            let disk = Arc::new(FileDisk::open(&root.path().join(id.to_string())).unwrap());
            Core::open(disk, Config { chunk_bytes: 64, ..Config::new(NodeId(id), mode, id) }).unwrap().0
        };
        let cluster = CLUSTER;
        let cores = [open(1, Mode::Bootstrap { cluster }), open(2, Mode::Join { cluster, seeds: vec![NodeId(1)] })];
        Pair { cores, requests: Vec::new(), _root: root }
    }

    fn deliver(&mut self, to: usize, input: Input) {
        for output in self.cores[to].step([input], 0) {
            match output {
                Output::Call { call, request, .. } => {
                    self.requests.push(request.clone());
                    self.request(call, request);
                }
                Output::Reply { token, response } => {
                    self.deliver(1, Input::Response { call: token, response: Some(response) });
                }
                Output::Job(job) => self.deliver(to, Input::JobDone(job.run())),
                Output::Done { .. } | Output::Raft(_) => {}
            }
        }
    }

    fn request(&mut self, token: u64, request: Request) {
        self.deliver(0, Input::Request { token, from: NodeId(2), roles: Roles::CONTROLLER, request });
    }

    fn propose(&mut self, at: usize, body: Body) {
        let operation = self.cores[at].next_id();
        self.deliver(at, Input::Submit { id: operation.sequence, command: Some(Command::new(operation, body)) });
    }

    fn converge(&mut self) {
        (0..100).for_each(|turn| self.deliver(turn % 2, Input::Tick));
        assert!(!self.cores[1].status().recovering);
        assert_eq!(self.cores[0].state().digest(), self.cores[1].state().digest());
    }
}

fn just_before_a_digest(log_time_ms: i64) -> Arc<State> {
    let mut chunk: serde_json::Value = serde_json::from_slice(&State::new(CLUSTER).encode().next().unwrap()).unwrap();
    chunk["Head"]["applied_index"] = (DIGEST_EVERY - 1).into();
    chunk["Head"]["log_time_ms"] = log_time_ms.into();
    Arc::new(State::decode([chunk.to_string().as_bytes()]).unwrap())
}

#[test]
fn a_replica_reinstalls_exactly_if_its_digest_differs() {
    for difference in [0, 1] {
        let mut pair = Pair::new();
        pair.converge();
        pair.requests.clear();
        pair.cores[0].applied.state = just_before_a_digest(0);
        pair.cores[1].applied.state = just_before_a_digest(difference);
        pair.propose(0, put_schema("s"));
        assert_eq!(pair.cores[0].state().applied_index(), DIGEST_EVERY + 1, "the leader logs the digest");
        pair.converge();
        assert_eq!(pair.requests.iter().any(|request| matches!(request, Request::Snapshot(_))), difference > 0);
    }
}

#[test]
fn a_source_replaces_its_damaged_snapshot() {
    let mut pair = Pair::new();
    pair.propose(0, put_schema("s"));
    let mut file = pair.cores[0].store.disk.open("raft-snapshot-00000000000000000001", false).unwrap();
    file.write_at(50, b"\xfe").unwrap();
    pair.converge();
    assert_eq!(pair.cores[0].store.snapshot_generation, 2);
}

#[test]
fn a_delayed_duplicate_of_a_rejected_request_changes_nothing() {
    let mut pair = Pair::new();
    pair.converge();
    pair.propose(1, Body::DropSchema(DropSchema { name: "s".into() }));
    let duplicate = pair.requests.pop().unwrap();
    assert!(matches!(duplicate, Request::Submit { command: Some(_), .. }));
    pair.propose(1, put_schema("s"));
    pair.request(0, duplicate);
    assert!(pair.cores[0].state().schema("s").is_some());
}

/// A pair whose voter has logged two other commands in place of the follower's one, and the original voter.
fn forked() -> (Pair, Pair) {
    let (mut pair, mut other) = (Pair::new(), Pair::new());
    pair.propose(0, put_schema("kept"));
    pair.converge();
    other.cores[0].session += 1;
    other.propose(0, put_schema("a"));
    // By then the operation id of the first command is forgotten.
    let command = Command::new(other.cores[0].next_id(), put_schema("b"));
    other.cores[0].step([Input::Submit { id: u64::MAX, command: Some(command) }], 2 * OPERATION_MS);
    std::mem::swap(&mut pair.cores[0], &mut other.cores[0]);
    pair.cores[1].fetcher = Default::default();
    (pair, other)
}

#[test]
fn fetched_entries_of_another_history_are_refused() {
    for from_snapshot in [false, true] {
        let (mut pair, original) = forked();
        if from_snapshot {
            pair.cores[1].fail_on(Err(Error::io("sync", "log", std::io::Error::other("injected"))));
            pair.cores[1].reopen().unwrap();
            pair.cores[1].fail_on(Err(Error::io("write", "log", std::io::Error::other("injected"))));
            pair.cores[1].reopen().unwrap();
            assert_eq!(pair.cores[1].store.snapshot_index, pair.cores[1].applied.index);
        }
        (0..100).for_each(|turn| pair.deliver(turn % 2, Input::Tick));
        assert_eq!(pair.cores[1].status().error.as_deref(), Some(FORKED));
        assert_eq!(pair.cores[1].state().digest(), original.cores[0].state().digest());
    }
}

#[test]
fn an_election_in_another_history_is_refused_before_any_command() {
    let (mut pair, mut other) = (Pair::new(), Pair::new());
    pair.propose(0, put_schema("kept"));
    pair.converge();
    other.propose(0, put_schema("lost"));
    other.cores[0].reopen().unwrap();
    std::mem::swap(&mut pair.cores[0], &mut other.cores[0]);
    pair.cores[1].fetcher = Default::default();
    (0..100).for_each(|turn| pair.deliver(turn % 2, Input::Tick));
    assert_eq!(pair.cores[1].status().error.as_deref(), Some(FORKED));
    assert_eq!(pair.cores[1].applied.index, other.cores[0].applied.index);
}

#[test]
fn the_recovery_mark_outlasts_a_failed_disk() {
    let mut pair = Pair::new();
    pair.converge();
    let core = &mut pair.cores[1];
    core.fail_on(Err(Error::io("write", "log", std::io::Error::other("injected"))));
    assert!(!core.mark_recovering());
    core.reopen().unwrap();
    assert!(core.status().recovering);
    pair.converge();
}

#[test]
fn a_recovery_ends_a_halt_unless_the_node_would_lead_again() {
    let mut pair = Pair::new();
    pair.converge();
    for core in &mut pair.cores {
        core.halt("its history is lost".to_owned());
        core.end_halt();
    }
    let [sole_voter, other] = &mut pair.cores;
    assert!(!sole_voter.can_reopen() && other.can_reopen());
    other.reopen().unwrap();
    assert!(other.status().recovering && !other.status().halted && !other.can_reopen());
}

#[test]
fn replicated_entries_of_another_history_are_refused_although_index_and_term_match() {
    let (mut pair, original) = forked();
    let [leader, follower] = &mut pair.cores;
    let (index, term) = (follower.applied.index, follower.applied.term);
    assert!(leader.raft.store().contains(index, term));
    let entries = leader.applied_after(index).unwrap();
    let mut append =
        Message { from: 1, to: 2, term, index, log_term: term, commit: index + 1, entries, ..Message::default() };
    append.set_msg_type(MessageType::MsgAppend);
    follower.step([Input::Raft(Box::new(append))], 0);
    assert_eq!(follower.status().error.as_deref(), Some(FORKED));
    assert_eq!(follower.raft.store().last(), index);
    assert_eq!(follower.state().digest(), original.cores[0].state().digest());
}

#[test]
fn an_entry_of_another_history_that_reached_the_log_is_never_published() {
    let (mut pair, original) = forked();
    let [leader, follower] = &mut pair.cores;
    follower.append_committed(leader.applied.term, leader.applied_after(follower.applied.index).unwrap());
    follower.step([], 0);
    assert!(follower.status().recovering);
    assert_eq!(follower.state().digest(), original.cores[0].state().digest());
}

#[test]
fn the_chain_starts_anew_after_a_snapshot_without_a_hash() {
    for unknown in [0, 1] {
        let mut pair = Pair::new();
        pair.propose(0, put_schema("before"));
        pair.converge();
        let core = &mut pair.cores[unknown];
        core.applied.chain = Default::default();
        core.leadership = None;
        core.update_leadership();
        ["a", "b"].into_iter().for_each(|name| pair.propose(0, put_schema(name)));
        pair.converge();
        assert_eq!(pair.cores[1].state().schemas().count(), 3);
        assert_eq!(pair.cores[0].applied.chain, pair.cores[1].applied.chain);
    }
}

#[test]
fn a_core_resumes_from_new_files_after_a_failed_sync() {
    let mut pair = Pair::new();
    pair.propose(0, put_schema("before"));
    pair.converge();
    for core in &mut pair.cores {
        let generation = core.store.snapshot_generation;
        core.fail_on(Err(Error::io("sync", "log", std::io::Error::other("injected"))));
        core.reopen().unwrap();
        assert_eq!(core.status().error, None);
        assert!(core.store.snapshot_generation > generation);
    }
    pair.propose(0, put_schema("after"));
    pair.converge();
    assert_eq!(pair.cores[1].state().schemas().count(), 2);

    pair.cores[0].halt("recover".to_owned());
    assert!(!pair.cores[0].can_reopen(), "only a recovery ends a halt");
}
