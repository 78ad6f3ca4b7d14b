//! Random catalogs, followed by subscribers that move between controllers which see the changes in different batches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_catalog::log::{Disk, FileDisk};
use cluster_catalog::partial::SUBSCRIPTIONS;
use cluster_catalog::realtime::file_key;
use cluster_catalog::state::Subject;
use cluster_catalog::topology::NodeSpec;
use cluster_catalog::{Command, State, Table};
use cluster_placement::Policy;
use cluster_types::{ClusterId, NodeAddress, NodeId, NodeRole, OperationId, Roles, TableIncarnation, TableType};
use fastrand::Rng;
use serde_json::{Value, json};

use super::file::CopyFile;
use super::index::ScopeIndex;
use super::sources::Sources;

pub(super) const CLUSTER: ClusterId = ClusterId([3; 16]);
pub(super) const CONTROLLER: u64 = 1;
pub(super) const BROKERS: [u64; 2] = [2, 3];
const SERVERS: [u64; 5] = [4, 5, 6, 7, 8];
const TENANTS: [&str; 3] = ["red", "green", "DefaultTenant"];

fn roles(id: u64) -> Roles {
    match id {
        CONTROLLER => Roles::CONTROLLER,
        id if BROKERS.contains(&id) => Roles::BROKER,
        _ => Roles::SERVER,
    }
}

pub(super) struct World {
    pub state: State,
    rng: Rng,
    /// The kinds of command that were accepted.
    accepted: BTreeSet<u8>,
}

impl World {
    pub fn new(seed: u64) -> World {
        let mut world = World { state: State::new(CLUSTER), rng: Rng::with_seed(seed), accepted: BTreeSet::new() };
        assert!(world.apply(json!({"finalize": {"level": 5}})));
        assert!(world.apply(json!({"setConfig": {"key": SUBSCRIPTIONS, "value": "true"}})));
        for id in [CONTROLLER].into_iter().chain(BROKERS).chain(SERVERS) {
            let address = NodeAddress { ip: [127, 0, 0, 1].into(), query: id as u16, control: 0, bulk: 0 };
            let spec = NodeSpec { initial_tags: world.tags(id), ..NodeSpec::new(NodeId(id), roles(id), "a", address) };
            assert!(world.apply(json!({"topology": {"registerNode": spec}})));
        }
        world
    }

    /// As in the log, a rejected command leaves no trace.
    pub fn apply(&mut self, body: Value) -> bool {
        let (mut next, index) = (self.state.clone(), self.state.applied_index() + 1);
        let command = Command::new(OperationId { session: 1, sequence: index }, serde_json::from_value(body).unwrap());
        let is_accepted = next.apply(index, index as i64, &command).is_ok();
        if is_accepted {
            self.state = next;
        }
        is_accepted
    }

    fn tags(&mut self, id: u64) -> BTreeSet<String> {
        let tenant = self.rng.choice(TENANTS).unwrap();
        let suffixes = if BROKERS.contains(&id) { &["BROKER"][..] } else { &["OFFLINE", "REALTIME"] };
        suffixes.iter().map(|suffix| format!("{tenant}_{suffix}")).collect()
    }

    fn config(&mut self, name: &str) -> String {
        let tenants = json!({"broker": self.rng.choice(TENANTS), "server": self.rng.choice(TENANTS)});
        json!({"tableName": name, "tableType": name.rsplit('_').next(), "tenants": tenants}).to_string()
    }

    fn step(&mut self) {
        let kind = self.rng.u8(..24);
        let tables: Vec<_> = self.state.tables().cloned().collect();
        let body = match self.rng.choice(tables) {
            Some(table) if kind >= 8 => self.table_command(kind, &table),
            _ => self.cluster_command(kind % 8),
        };
        if body.is_some_and(|body| self.apply(body)) {
            self.accepted.insert(kind);
        }
    }

    fn cluster_command(&mut self, kind: u8) -> Option<Value> {
        let (node, number, index) = (self.rng.u64(1..=8), self.rng.u8(..3), self.state.applied_index());
        let (schema, value) = (format!("t{number}"), self.rng.bool().then(|| index.to_string()));
        Some(match kind {
            0 => json!({"putSchema": {"name": schema, "document": index.to_string()}}),
            1 => {
                let name = format!("{schema}_{}", self.rng.choice(["OFFLINE", "REALTIME"])?);
                json!({"createTable": {"name": name, "schema": schema, "document": self.config(&name)}})
            }
            2 => json!({"topology": {"setTags": [[node, self.tags(node)]]}}),
            3 if self.rng.u8(..20) == 0 => json!({"topology": {"removeNode": node}}),
            3 => json!({"topology": {"setUp": [[node, self.rng.bool()]]}}),
            4 => json!({"setConfig": {"key": schema, "value": value}}),
            5 => {
                let namespace = self.rng.choice(["auth.users", "auth.connections"])?;
                json!({"putRecord": {"namespace": namespace, "key": schema, "value": value, "if_version": null}})
            }
            6 => {
                let claim = match self.state.topology().claim_on(NodeId(node)) {
                    Some(claim) if self.rng.bool() => json!({"release": {"id": claim.id, "nodes": [node]}}),
                    Some(claim) => json!({"setPhase": {"id": claim.id, "nodes": [node], "phase": "stoppable"}}),
                    None => {
                        json!({"grant": {"id": format!("c{index}"), "reason": "test", "job": null, "allow_downtime": false,
                        "retire": false, "nodes": [node, node % 8 + 1], "ttl_ms": 9_999, "planned_at": index}})
                    }
                };
                json!({"transaction": {"ops": [{"claim": claim}]}})
            }
            _ => {
                let oldest = self.state.tombstones().next()?;
                match &oldest.subject {
                    Subject::Table(table) if self.rng.bool() => json!({"deletion": {"undeleteTable":
                        {"tombstone": oldest.id, "schema": {"name": table.schema, "document": "restored"}}}}),
                    _ => json!({"purgeTombstones": {"ids": [oldest.id]}}),
                }
            }
        })
    }

    fn table_command(&mut self, kind: u8, table: &Table) -> Option<Value> {
        let (id, index, name) = (table.incarnation, self.state.applied_index(), format!("s{}", self.rng.u8(..6)));
        let segment = |name: &str, key: String, slot: Option<(Value, Value)>| {
            let (ordinal, generation) = slot.unzip();
            json!({"name": name, "ordinal": ordinal, "generation": generation, "key": key, "rows": index, "bytes": 1,
                "digest": "0a", "schema_version": 1, "index_version": 1})
        };
        let push = |push: OperationId, part: u32, last: bool, segments: Vec<Value>| {
            json!({"pushSegments": {"table": id, "push": push, "part": part, "last": last,
                "mode": cluster_catalog::PushMode::ReplaceByName, "segments": segments, "window_ms": 20}})
        };
        let (new_push, key) = (OperationId { session: 2, sequence: index }, format!("key{index}"));
        let servers = self.rng.choose_multiple(SERVERS, 2);
        let assign = |slots: Value, segments: Value| {
            let version = self.state.topology().assignment(id).map_or(0, |assignment| assignment.version());
            json!({"topology": {"assign": {"table": id, "if_version": version, "slots": slots, "segments": segments}}})
        };
        let slot = json!({"partition": 0, "index": 0});
        let open = table.stream().partition(0).map(|partition| partition.first_open());
        let consumer = self.state.consumers(id, 0).first();
        Some(match kind {
            8 | 9 => push(new_push, 0, true, vec![segment(&name, key, None)]),
            10 => json!({"reserveSegments": {"table": id, "names": [name]}}),
            11 => {
                let ((ordinal, generation), reserved) = table.reservations().last()?;
                push(new_push, 0, false, vec![segment(&reserved.name, key, Some((json!(ordinal), json!(generation))))])
            }
            12 => table.staged().next().map(|(id, staged)| push(*id, staged.parts, staged.parts > 1, Vec::new()))?,
            13..=15 => {
                let ordinals =
                    table.segments().map(|of| of.ordinal).chain(table.reservations().map(|(slot, _)| slot.0));
                let target = if kind == 15 { json!({"slot": slot}) } else { json!({"servers": servers}) };
                assign(json!([]), json!([[self.rng.choice(ordinals.collect::<Vec<_>>())?, target]]))
            }
            16 => assign(json!([[slot, servers]]), json!([])),
            17 => json!({"dropSegments": {"table": id, "names": [name], "window_ms": 20}}),
            18 if self.rng.u8(..4) == 0 => json!({"dropTable": {"table": id, "window_ms": 30}}),
            18 => json!({"updateTable": {"table": id, "document": self.config(&table.name)}}),
            19 => {
                let (namespace, key) = self.rng.choice(table_records(id))?;
                let value = self.rng.bool().then(|| index.to_string());
                json!({"putRecord": {"namespace": namespace, "key": key, "value": value, "if_version": null}})
            }
            20 => {
                json!({"realtime": {"addPartitions": {"table": id, "partitions": [{"id": self.rng.u8(..2), "sequence": 0, "start": {"offset": 0}}]}}})
            }
            21 => {
                json!({"realtime": {"seal": {"table": id, "partition": 0, "sequence": open?.sequence, "node": consumer?,
                "start": open?.start.offset, "end": open?.start.offset + 5, "rows": 1}}})
            }
            22 => {
                let file = segment(
                    &open?.name,
                    file_key(CLUSTER, id, open?.ordinal, "0a"),
                    Some((json!(open?.ordinal), json!(0))),
                );
                json!({"realtime": {"commit": {"table": id, "partition": 0, "sequence": open?.sequence, "node": consumer?, "file": file, "uploaded": true}}})
            }
            _ if self.rng.bool() => json!({"realtime": {"resume": {"table": id}}}),
            _ => json!({"realtime": {"pause": {"table": id, "comment": "test"}}}),
        })
    }
}

fn table_records(id: TableIncarnation) -> [(String, String); 2] {
    [("deleted.rows".to_owned(), format!("{id}/1")), (format!("task.table.{id}.merge"), "watermark".to_owned())]
}

fn witnesses(state: &State) -> BTreeSet<NodeId> {
    state.topology().nodes_with(NodeRole::Server).filter(|node| node.up).take(2).map(|node| node.id).collect()
}

/// A controller, and the states that it has served.
pub(super) struct Source(pub ScopeIndex, BTreeMap<u64, Arc<State>>);

impl Source {
    pub fn new(state: &State) -> Source {
        Source(ScopeIndex::new(Arc::new(state.clone()), witnesses(state)), BTreeMap::new())
    }

    pub fn update(&mut self, id: u64, copy: &State) -> Vec<Vec<u8>> {
        let after = copy.is_partial().then(|| copy.applied_index());
        self.1.insert(self.0.state.applied_index(), self.0.state.clone());
        self.0.update(NodeId(id), roles(id), after, after.and_then(|after| self.1.get(&after)).map(|base| &**base))
    }
}

/// Checks a copy against the whole catalog, without the index.
fn check(state: &State, id: u64, copy: &State) {
    let (node, topology) = (NodeId(id), state.topology());
    assert!(copy.configs().eq(state.configs()) && copy.records("auth.users").eq(state.records("auth.users")));
    assert_eq!(copy.records("auth.connections").count(), 0);
    assert_eq!(copy.position_at(copy.applied_index()), state.position_at(state.applied_index()));
    assert!(copy.topology().removed().eq(topology.removed()));
    for known in copy.topology().nodes() {
        let claim =
            |of: &State| of.topology().claim_on(known.id).map(|claim| (claim.id.clone(), claim.nodes[&known.id]));
        assert_eq!((Some(known), claim(copy)), (topology.node(known.id), claim(state)));
    }
    for table in state.tables() {
        let (table_id, halves) = (table.incarnation, state.resolve(&table.raw_name()));
        let mut users = BTreeSet::new();
        for half in &halves {
            let members = |role| Policy::of_table(half).members(topology, role).into_iter().map(|node| node.id);
            users.extend(
                members(NodeRole::Broker).chain(members(NodeRole::Server)).chain(state.holders(half.incarnation)),
            );
        }
        assert_eq!(copy.table(table_id).is_some(), users.contains(&node), "{}", table.name);
        let Some(held) = copy.table_by_name(&table.name) else { continue };
        assert!(users.iter().all(|user| copy.topology().node(*user) == topology.node(*user)));
        assert_eq!((held.document(), held.version), (table.document(), table.version));
        assert_eq!(copy.schema(&held.schema).unwrap().document(), state.schema(&table.schema).unwrap().document());
        assert_eq!(format!("{:?}", held.stream()), format!("{:?}", table.stream()));
        let is_own = |ordinal| {
            topology.replicas(table_id, ordinal).contains(&node) || topology.released(table_id, ordinal, node)
        };
        let holds_all = roles(id) == Roles::BROKER || halves.len() > 1 || table.table_type() == TableType::Realtime;
        assert!(held.segments().eq(table.segments().filter(|of| holds_all || is_own(of.ordinal))), "{}", table.name);
        assert_eq!(held.rows(), held.segments().map(|segment| segment.rows).sum::<u64>());
        for segment in held.segments() {
            assert!(copy.knows_key(&segment.key) && held.segment(&segment.name) == Some(segment));
            assert_eq!(
                copy.topology().replicas(table_id, segment.ordinal),
                topology.replicas(table_id, segment.ordinal)
            );
            assert_eq!(
                copy.topology().released(table_id, segment.ordinal, node),
                topology.released(table_id, segment.ordinal, node)
            );
        }
        let staged = |table: &Table| -> Vec<_> {
            let all = table.staged().flat_map(|(_, push)| push.segments().map(|of| (of.clone(), push.is_stored())));
            all.filter(|(of, _)| of.ordinal.is_some_and(is_own)).collect()
        };
        assert_eq!(staged(held), staged(table));
        let tombstones = |of: &State| Vec::from_iter(of.tombstones().filter(|of| of.table == table_id).map(|of| of.id));
        assert_eq!(tombstones(copy), tombstones(state));
        assert!(table_records(table_id).iter().all(|(space, key)| copy.record(space, key) == state.record(space, key)));
    }
    assert!(copy.tables().all(|table| state.table(table.incarnation).is_some()));
    assert!(copy.schemas().all(|schema| copy.tables().any(|table| table.schema == schema.name)));
}

#[test]
fn every_subscriber_holds_exactly_its_part_of_the_catalog() {
    let mut accepted = BTreeSet::new();
    for seed in 0..30 {
        let (mut world, mut rng) = (World::new(seed), Rng::with_seed(!seed));
        let mut sources = [Source::new(&world.state), Source::new(&world.state)];
        let mut copies: BTreeMap<_, _> =
            BROKERS.into_iter().chain(SERVERS).map(|id| (id, State::new(CLUSTER))).collect();
        for _ in 0..120 {
            (0..rng.u8(1..6)).for_each(|_| world.step());
            let (state, source) = (&world.state, &mut sources[usize::from(rng.u8(..4) == 0)]);
            source.0.advance(Arc::new(state.clone()), witnesses(state));
            if rng.u8(..40) == 0 {
                *source = Source::new(state);
            }
            for (&id, copy) in copies.iter_mut().filter(|(id, _)| state.topology().node(NodeId(**id)).is_some()) {
                if rng.bool() {
                    *copy = copy.updated(&source.update(id, copy)).unwrap();
                    check(state, id, copy);
                    // A witness vouches for a broker by this index.
                    assert!(source.0.last_change_for(NodeId(id)).is_none_or(|index| index <= copy.applied_index()));
                }
            }
        }
        accepted.extend(world.accepted);
    }
    assert_eq!(accepted, (0..24).collect());
}

#[test]
fn a_change_of_another_tenant_concerns_nobody_else() {
    let mut world = World::new(0);
    for (id, tenant) in BROKERS.into_iter().chain(SERVERS).zip(["red", "green"].into_iter().cycle()) {
        let tags = [format!("{tenant}_BROKER"), format!("{tenant}_OFFLINE")];
        assert!(world.apply(json!({"topology": {"setTags": [[id, tags]]}})));
    }
    let (mut source, before) = (Source::new(&world.state), world.state.applied_index());
    let config = json!({"tableName": "t", "tableType": "OFFLINE", "tenants": {"broker": "green", "server": "green"}});
    assert!(world.apply(json!({"putSchema": {"name": "t", "document": "{}"}})));
    assert!(world.apply(json!({"createTable": {"name": "t_OFFLINE", "schema": "t", "document": config.to_string()}})));
    let concerned = source.0.advance(Arc::new(world.state.clone()), witnesses(&world.state));
    assert_eq!(concerned, [NodeId(3)].into(), "servers are not woken for a table without segments");
    assert!(source.0.has_changes(NodeId(5), Roles::SERVER, Some(before)));
    assert_eq!(source.0.brokers_concerned_after(before), [NodeId(3)].into());
    assert_eq!([2, 3].map(|id| source.0.last_change_for(NodeId(id))), [Some(before), Some(before + 2)]);
    assert!(!source.0.has_changes(NodeId(4), Roles::SERVER, Some(before)));
}

#[test]
fn a_change_that_the_next_controller_never_saw_is_undone() {
    let mut world = World::new(0);
    let mut next = Source::new(&world.state);
    assert!(world.apply(json!({"setConfig": {"key": "brief", "value": "1"}})));
    let copy = State::new(CLUSTER);
    let copy = copy.updated(&Source::new(&world.state).update(BROKERS[0], &copy)).unwrap();
    assert!(world.apply(json!({"setConfig": {"key": "brief", "value": null}})));
    next.0.advance(Arc::new(world.state.clone()), witnesses(&world.state));
    assert!(next.0.has_changes(NodeId(BROKERS[0]), Roles::BROKER, Some(copy.applied_index())));
    check(&world.state, BROKERS[0], &copy.updated(&next.update(BROKERS[0], &copy)).unwrap());
}

#[test]
fn a_saved_copy_is_read_up_to_its_first_damaged_update() {
    let (mut world, folder) = (World::new(1), tempfile::tempdir().unwrap());
    let disk: Arc<dyn Disk> = Arc::new(FileDisk::open(folder.path()).unwrap());
    disk.open("raft-log-1", true).unwrap();
    let (mut source, mut file) = (Source::new(&world.state), CopyFile::new(disk.clone()));
    let (mut copy, path) = (State::new(CLUSTER), folder.path().join("subscription-1"));
    let mut digests = BTreeMap::from([(0, copy.digest())]);
    for _ in 0..20 {
        (0..10).for_each(|_| world.step());
        source.0.advance(Arc::new(world.state.clone()), witnesses(&world.state));
        let update = source.update(BROKERS[0], &copy);
        copy = copy.updated(&update).unwrap();
        file.save(&copy, &update, false).unwrap();
        digests.insert(std::fs::metadata(&path).unwrap().len() as usize, copy.digest());
    }
    assert!(!disk.list().unwrap().iter().any(|name| name.starts_with("raft-")));
    let (bytes, (read, note)) = (std::fs::read(&path).unwrap(), file.read(CLUSTER).unwrap());
    assert!(read.is_partial() && read.digest() == copy.digest() && note.is_none());
    for at in (0..bytes.len()).step_by(bytes.len() / 40) {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &bytes[..at]] {
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(
                Some(&file.read(CLUSTER).unwrap().0.digest()),
                digests.range(..=at).next_back().map(|(_, of)| of)
            );
        }
    }
}

#[test]
fn a_subscriber_tries_every_controller_however_long_each_takes_to_fail() {
    let (state, controllers) = (State::new(CLUSTER), Vec::from_iter((1..=5).map(NodeId)));
    let (mut sources, mut now) = (Sources::new(NodeId(9), controllers.clone()), Instant::now());
    let mut tried = BTreeSet::new();
    for _ in &controllers {
        let (controller, _) = sources.choose(&state, &controllers[..3], now).unwrap();
        now += state.lease();
        sources.record_failure(controller, now);
        tried.insert(controller);
    }
    assert_eq!(tried.len(), controllers.len());
}

#[test]
fn a_subscriber_sits_out_a_short_time_without_a_leader_unless_it_proposes() {
    let (state, observer, now) = (State::new(CLUSTER), [NodeId(1)], Instant::now());
    let mut sources = Sources::new(NodeId(9), vec![NodeId(1), NodeId(2)]);
    let probed = |sources: &mut Sources, at| sources.choose(&state, &observer, at).unwrap().1;
    let later = now + Duration::from_secs(20);
    for responses in 0..10 {
        assert_eq!(probed(&mut sources, now), None);
        sources.record_response(NodeId(1), false, false, later + Duration::from_secs(responses));
    }
    assert_eq!(probed(&mut sources, later), Some(NodeId(2)));
    sources.record_failed_probe(NodeId(2), later, Duration::from_secs(5));
    assert_eq!(probed(&mut sources, later), None);
    sources.stop_waiting();
    assert_eq!(probed(&mut sources, later), Some(NodeId(2)));
}

#[test]
fn a_subscriber_stays_with_a_controller_that_has_a_leader_between_its_responses() {
    let (state, observer, mut now) = (State::new(CLUSTER), [NodeId(1)], Instant::now());
    let mut sources = Sources::new(NodeId(9), vec![NodeId(1), NodeId(2)]);
    for had_leader in [true, true, false, true, true, true, false, false] {
        assert_eq!(sources.choose(&state, &observer, now), Some((NodeId(1), None)));
        sources.record_response(NodeId(1), false, had_leader, now + Duration::from_secs(20));
        now += Duration::from_secs(8);
    }
    assert_eq!(sources.choose(&state, &observer, now), Some((NodeId(1), Some(NodeId(2)))));
}

#[test]
fn a_witness_reads_its_last_changes_only_with_the_state_that_they_were_saved_with() {
    let (mut world, folder) = (World::new(1), tempfile::tempdir().unwrap());
    let file = CopyFile::new(Arc::new(FileDisk::open(folder.path()).unwrap()));
    assert!(file.read_last_changes(&world.state).is_none());
    let changes = Source::new(&world.state).0.last_changes(None);
    file.save_last_changes(&world.state, &changes).unwrap();
    assert_eq!(json!(file.read_last_changes(&world.state)), json!(changes));
    assert!(world.apply(json!({"setConfig": {"key": "a", "value": "b"}})));
    assert!(file.read_last_changes(&world.state).is_none());
}
