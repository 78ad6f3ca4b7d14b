use cluster_catalog::jobs::{JobSpec, JobStatus, Signal};
use cluster_catalog::realtime::{NewPartition, RealtimeChange, partition_ordinal, partition_slot};
use cluster_catalog::topology::{Assign, ClaimChange, ClaimPhase, NodeSpec, Target, TopologyChange};
use cluster_catalog::{Body, Command, Rejection, State};
use cluster_routing::observed::Observed;
use cluster_routing::partitions::Freshness;
use cluster_types::{ClusterId, Generation, NodeAddress, OperationId, Roles, SegmentOrdinal, TableIncarnation};
use fastrand::Rng;
use serde_json::{Value, json};

use super::claims::ClaimRequest;
use super::*;

struct World {
    state: State,
    observed: Observed,
    sets: ReplicaSets,
    probes: Probes,
    now_ms: i64,
    /// Segments and partitions.
    parts: Vec<(TableIncarnation, SegmentOrdinal)>,
}

fn ids(numbers: &[u64]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

impl World {
    /// Node ids count from 1.
    fn new(nodes: impl IntoIterator<Item = (Roles, char)>) -> World {
        let (observed, sets, probes, parts) = Default::default();
        let mut world = World { state: State::new(ClusterId([1; 16])), observed, sets, probes, parts, now_ms: 0 };
        world.json(json!({"finalize": {"level": 2}}));
        world.json(json!({"putSchema": {"name": "s", "document": "{}"}}));
        for (id, (roles, zone)) in (1..).map(NodeId).zip(nodes) {
            let address = NodeAddress { ip: [127, 0, 0, id.0 as u8].into(), query: 1, control: 2, bulk: 3 };
            world.apply(Body::Topology(TopologyChange::RegisterNode(NodeSpec::new(id, roles, zone, address)))).unwrap();
            world.observed.servers.extend(roles.contains(NodeRole::Server).then(|| (id, Arc::default())));
            world.probes.voters.extend(roles.contains(NodeRole::Controller).then_some(id));
        }
        world
    }

    /// Servers 1 to 3 hold one segment, and node 4 is a broker.
    fn small() -> World {
        let mut world = World::new("abc".chars().map(|zone| (Roles::SERVER, zone)).chain([(Roles::BROKER, 'a')]));
        world.add_table(&[ids(&[1, 2, 3])], false);
        world
    }

    fn apply(&mut self, body: Body) -> Result<(), Rejection> {
        let index = self.state.applied_index() + 1;
        let entry = Command::new(OperationId { session: 1, sequence: index }, body).encode(self.now_ms).unwrap();
        self.state.apply(index, self.now_ms, &Command::decode(index, &entry).unwrap().1).map(drop)
    }

    fn json(&mut self, body: Value) {
        self.apply(serde_json::from_value(body).unwrap()).unwrap();
    }

    fn transact(&mut self, build: impl FnOnce(&mut Transaction)) -> Result<(), Rejection> {
        let mut changes = Transaction::default();
        build(&mut changes);
        self.apply(Body::Transaction(changes))
    }

    fn add_table(&mut self, replicas: &[Vec<NodeId>], realtime: bool) {
        let table = TableIncarnation(self.state.tables().len() as u64 + 1);
        let kind = if realtime { "REALTIME" } else { "OFFLINE" };
        let name = format!("t{table}_{kind}");
        let config =
            json!({"tableName": name, "tableType": kind, "segmentsConfig": {"replication": replicas[0].len()}})
                .to_string();
        self.json(json!({"createTable": {"name": name, "schema": "s", "document": config}}));
        let mut assign = Assign { table, if_version: 0, slots: Vec::new(), segments: Vec::new() };
        for (id, servers) in (0..).zip(replicas) {
            if realtime {
                let partitions = vec![NewPartition { id, sequence: 0, start: Default::default() }];
                self.apply(Body::Realtime(RealtimeChange::AddPartitions { table, partitions })).unwrap();
                assign.slots.push((partition_slot(id), servers.clone()));
            } else {
                let key = format!("{name}_{id}");
                let segment = json!({"name": key, "key": key, "rows": 1, "bytes": 1, "digest": "", "schema_version": 1, "index_version": 1});
                self.json(
                    json!({"pushSegments": {"table": table, "push": format!("{:016x}-{id}", table.0 + 1), "part": 0,
                    "last": true, "mode": "append", "segments": [segment], "window_ms": 0}}),
                );
                assign.segments.push((SegmentOrdinal(id), Target::Servers(servers.clone())));
            }
            for server in servers {
                let report =
                    Arc::make_mut(self.observed.servers.get_mut(server).unwrap()).tables.entry(table).or_default();
                report.loaded.insert(SegmentOrdinal(id), Generation(0));
                report.partitions.insert(id, Freshness::Fresh);
            }
            self.parts.push((table, if realtime { partition_ordinal(id) } else { SegmentOrdinal(id) }));
        }
        self.apply(Body::Topology(TopologyChange::Assign(assign))).unwrap();
    }

    fn gate(&mut self) -> Gate<'_> {
        Gate::new(Context::new(&self.state, &self.observed, self.now_ms), &mut self.sets, &self.probes.voters)
    }

    fn plan_claim(&mut self, nodes: &[NodeId]) -> Body {
        Body::Transaction(claims::decide(&self.gate(), &ClaimRequest::default(), nodes).unwrap().0)
    }

    fn claim(&mut self, nodes: &[NodeId]) {
        let body = self.plan_claim(nodes);
        self.apply(body).unwrap();
    }

    fn fail(&mut self, node: NodeId) {
        self.observed.servers.remove(&node);
        self.apply(Body::Topology(TopologyChange::SetUp(vec![(node, false)]))).unwrap();
    }

    /// Runs the leader for two seconds while every node answers as given. Returns the phase of node 1.
    fn maintain(&mut self, applied_index: u64, in_flight: usize) -> Option<ClaimPhase> {
        let mut reading = Reading::default();
        (reading.vitals.applied_index, reading.vitals.leaf_requests_in_flight) = (applied_index, in_flight);
        for _ in 0..4 {
            self.now_ms += 500;
            let gate = Gate::new(Context::new(&self.state, &self.observed, self.now_ms), &mut self.sets, &[]);
            let changes = claims::maintain(&gate, &mut self.probes, self.state.topology().claims().next()?);
            self.apply(Body::Transaction(changes)).unwrap();
            self.probes
                .take(self.now_ms)
                .into_iter()
                .for_each(|probe| self.probes.answer(probe, Some(reading.clone())));
        }
        self.state.topology().claim_on(NodeId(1)).map(|claim| claim.nodes[&NodeId(1)])
    }

    /// Judges a set of nodes, given as a bit mask, segment by segment.
    fn oracle(&self, may_be_down: u32) -> impl Fn(u32) -> bool + use<> {
        let topology = self.state.topology();
        let mask = |wanted: &dyn Fn(&Node) -> bool| {
            topology.nodes().filter(|node| wanted(node)).map(|node| bit(node.id)).sum::<u32>()
        };
        let (up, claimed) = (mask(&|node| node.up), mask(&|node| topology.is_claimed(node.id)));
        let zones = ["a", "b", "c"].map(|zone| mask(&|node| node.zone == zone));
        let voters = mask(&|node| node.roles.contains(NodeRole::Controller));
        let mut groups =
            vec![(voters, voters.count_ones() / 2 + 1), (mask(&|node| node.roles.contains(NodeRole::Broker)), 1)];
        for (table, ordinal) in &self.parts {
            let replicas = topology.replicas(*table, *ordinal).len() as u32;
            groups.push((
                mask(&|node| self.observed.has(node.id, *table, *ordinal, Generation(0))),
                replicas.saturating_sub(may_be_down).max(1),
            ));
        }
        move |stop| {
            stop & claimed == 0
                && zones.iter().any(|zone| (stop | claimed) & !zone == 0)
                && groups.iter().all(|(group, need)| {
                    group & up & stop == 0 || (group & up & !claimed & !stop).count_ones() >= *need
                })
        }
    }
}

fn bit(node: NodeId) -> u32 {
    1 << (node.0 - 1)
}

fn random_world(rng: &mut Rng, hosts: u64, may_be_down: u32) -> World {
    let zones = rng.u8(1..=3);
    let mut world = World::new(
        (0..hosts).map(|at| (if at < 3 { Roles::ALL } else { Roles::SERVER }, char::from(b'a' + rng.u8(..zones)))),
    );
    world.json(json!({"setConfig": {"key": "controller.maintenance.minAvailableReplicas", "value": format!("-{may_be_down}")}}));
    let some = |rng: &mut Rng, count| rng.choose_multiple((1..=hosts).map(NodeId), count);
    for _ in 0..rng.u8(1..5) {
        let replication = rng.usize(1..=4);
        world.add_table(
            &(0..rng.usize(1..=2 * replication)).map(|_| some(rng, replication)).collect::<Vec<_>>(),
            rng.bool(),
        );
    }
    // Fills the cache, which has to follow the changes below.
    world.gate();
    for node in some(rng, 3) {
        match rng.u8(..6) {
            0 => world.claim(&[node]),
            1 => world.fail(node),
            2 => Arc::make_mut(world.observed.servers.get_mut(&node).unwrap()).tables.retain(|_, _| rng.bool()),
            _ => {}
        }
    }
    world
}

#[test]
fn the_gate_equals_brute_force_up_to_16_hosts_and_is_maximal_beyond() {
    for seed in 0..400 {
        let mut rng = Rng::with_seed(seed);
        let (hosts, may_be_down) = ([rng.u64(4..16), rng.u64(4..16), 16, 30][seed as usize % 4], rng.u32(1..=2));
        let mut world = random_world(&mut rng, hosts, may_be_down);
        let (is_safe, verdict) =
            (world.oracle(may_be_down), world.gate().verdict((1..=hosts).map(NodeId), Waivers::default()));
        let approved: u32 = verdict.approved.iter().copied().map(bit).sum();
        assert!(is_safe(approved), "seed {seed}: {verdict:?}");
        assert_eq!(verdict.approved.len() + verdict.denied.len(), hosts as usize, "seed {seed}");
        for (node, denial) in &verdict.denied {
            assert!(!is_safe(approved | bit(*node)) && !denial.reason.contains("()"), "seed {seed}: {denial:?}");
        }
        if hosts <= 16 {
            let larger = (0..1u32 << hosts).find(|stop| stop.count_ones() > approved.count_ones() && is_safe(*stop));
            assert_eq!(larger, None, "seed {seed}");
        }
    }
}

#[test]
fn a_host_may_stop_only_after_the_drain_and_while_it_is_safe() {
    let mut world = World::small();
    world.claim(&ids(&[1]));
    let granted = world.state.applied_index();
    assert_eq!(world.maintain(granted - 1, 0), Some(ClaimPhase::Draining), "the broker still routes to it");
    assert_eq!(world.maintain(granted, 1), Some(ClaimPhase::Draining), "a query still runs");
    assert_eq!(world.maintain(granted, 0), Some(ClaimPhase::Stoppable));
    let report = world.observed.servers.remove_entry(&NodeId(2));
    assert_eq!(world.maintain(granted, 0), Some(ClaimPhase::Suspended));
    world.observed.servers.extend(report);
    assert_eq!(world.maintain(granted, 0), Some(ClaimPhase::Stoppable));
    world.now_ms += 700_000;
    assert_eq!(world.maintain(granted, 0), None);
}

#[test]
fn nothing_is_approved_without_reports_or_beyond_the_tenants_share() {
    let mut world = World::small();
    world.observed = Observed::default();
    assert!(world.gate().verdict(ids(&[1, 2, 3]), Waivers::default()).approved.is_empty());
    let mut world = World::new([(Roles::SERVER, 'a'); 10]);
    world.json(json!({"setConfig": {"key": "controller.maintenance.maxUnavailablePercent", "value": "30"}}));
    world.fail(NodeId(10));
    assert_eq!(world.gate().verdict((1..10).map(NodeId), Waivers::default()).approved.len(), 2);
}

#[test]
fn hosts_are_approved_whole_and_one_is_found_whenever_one_is_safe() {
    for seed in 0..400 {
        let mut rng = Rng::with_seed(seed);
        let mut world = random_world(&mut rng, 12, 1);
        let (is_safe, mut nodes) = (world.oracle(1), ids(&(1..=12).collect::<Vec<_>>()));
        nodes.sort_by_key(|id| world.state.topology().node(*id).map(|node| node.zone.clone()));
        let hosts: Vec<Vec<NodeId>> = nodes.chunks(rng.usize(1..=3)).map(<[NodeId]>::to_vec).collect();
        let verdict = world.gate().verdict_by_host(&hosts, Waivers::default());
        let approved: u32 = verdict.approved.iter().copied().map(bit).sum();
        let masks = || hosts.iter().map(|nodes| nodes.iter().copied().map(bit).sum::<u32>());
        assert!(is_safe(approved) && masks().all(|host| [0, host].contains(&(approved & host))), "seed {seed}");
        assert_eq!(approved != 0, masks().any(&is_safe), "seed {seed}: {verdict:?}");
        assert_eq!(verdict.approved.len() + verdict.denied.len(), 12, "seed {seed}");
    }
}

#[test]
fn the_catalog_refuses_what_was_planned_without_a_claim() {
    let mut world = World::small();
    let concurrent = world.plan_claim(&ids(&[2]));
    world.json(json!({"setConfig": {"key": "k", "value": "v"}}));
    world.claim(&ids(&[1]));
    assert!(matches!(world.apply(concurrent), Err(Rejection::Conflict { .. })));
    let keep = |servers: &[u64]| {
        let segments = vec![(SegmentOrdinal(0), Target::Servers(ids(servers)))];
        Body::Topology(TopologyChange::Assign(Assign {
            table: TableIncarnation(1),
            if_version: 1,
            slots: Vec::new(),
            segments,
        }))
    };
    assert!(matches!(world.apply(keep(&[1, 2])), Err(Rejection::Claimed { .. })));
    assert_eq!(world.apply(keep(&[2, 3])), Ok(()));
}

#[test]
fn jobs_keep_their_locks_children_and_claims_through_a_snapshot() {
    let mut world = World::small();
    let spec = |id: &str| JobSpec::new(id, "test", "A test", &());
    let create = |changes: &mut Transaction| {
        changes.create(spec("a").locking("table t"));
        changes.create(spec("a.1").child_of("a"));
        changes.put_step("a", "step", &7);
    };
    world.transact(create).unwrap();
    let job = world.state.jobs().get("a").unwrap().clone();
    let grant = claims::grant_to_job(&world.gate(), &job, [NodeId(1)].into(), Waivers::default());
    world.transact(|changes| changes.claim(grant)).unwrap();

    let (chunks, digest) = (world.state.encode().collect::<Vec<_>>(), world.state.digest());
    world.state = State::decode(chunks.iter().map(Vec::as_slice)).unwrap();
    assert_eq!(world.state.digest(), digest);
    let rival = |changes: &mut Transaction| {
        changes.put_step("a", "step", &8);
        changes.create(spec("b").locking("table t"));
    };
    assert!(matches!(world.transact(rival), Err(Rejection::Locked { .. })));
    assert_eq!(world.state.jobs().get("a").unwrap().step("step").unwrap(), Some(7));
    world.transact(|changes| changes.claim(ClaimChange::Expire)).unwrap();
    assert!(world.state.topology().is_claimed(NodeId(1)));

    world.transact(|changes| changes.set_status("a", JobStatus::Failed, "")).unwrap();
    assert!(matches!(world.apply(Body::Transaction(Transaction::on(&job))), Err(Rejection::Conflict { .. })));
    assert_eq!(world.state.jobs().get("a.1").unwrap().status, JobStatus::Cancelling);
    assert!(!world.state.topology().is_claimed(NodeId(1)));
    world.transact(rival).unwrap();
    assert!(matches!(world.transact(|changes| changes.signal("a", Signal::Retry)), Err(Rejection::Locked { .. })));
}

#[test]
fn a_stored_migration_continues_and_pauses_when_it_is_abandoned() {
    let (mut world, stored) = (World::small(), include_str!("migration-format-1.jsonl").lines().map(str::as_bytes));
    let chunks: Vec<_> = world.state.encode().chain(stored.clone().map(<[u8]>::to_vec)).collect();
    world.state = State::decode(chunks.iter().map(Vec::as_slice)).unwrap();
    assert!(stored.into_iter().all(|chunk| world.state.encode().any(|encoded| encoded == chunk)));
    let request = serde_json::from_value(json!({"executor": "e"})).unwrap();
    assert_eq!(migration::executor::take(world.gate().context(), "m", &request).unwrap().1[0].token, "1-1-2");

    let mut engine = crate::jobs::Engine::new(vec![Box::new(FleetRunner::new(Arc::default(), Arc::default()))]);
    for minute in 0..20 {
        world.now_ms = minute * 60_000;
        assert_eq!(world.state.topology().is_claimed(NodeId(1)), minute < 18, "minute {minute}");
        for changes in engine.step(Context::new(&world.state, &world.observed, world.now_ms)) {
            world.apply(Body::Transaction(changes)).unwrap();
        }
    }
    assert_eq!(world.state.jobs().get("m").unwrap().status, JobStatus::Paused);
}
