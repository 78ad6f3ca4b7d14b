//! One run: form a cluster, load it under faults, let it recover, then take away its controllers and each zone.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::Body;
use cluster_catalog::command::{CreateTable, PutRecord, PutSchema, SetConfig};
use cluster_deepstore::SHARED_STORE_RECORD;
use cluster_placement::health::zone_loss;
use cluster_types::{NodeId, NodeRole, Roles};
use serde_json::json;

use crate::broker::query;
use crate::cluster::Cluster;
use crate::controller::Controller;
use crate::faults::Faults;
use crate::invariants;
use crate::server::Server;
use crate::trace::{Checked, Trace, ensure};
use crate::world::{Bug, Observer, World};

const ZONES: [&str; 3] = ["a", "b", "c"];
/// The roles act at this interval; consensus runs by the millisecond in between.
pub const STEP_MS: u64 = 200;
const FAULTS_MS: u64 = 40_000;
const RECOVERY_MS_MAX: u64 = 90_000;
/// Short enough for repairs to happen within a run.
const SETTINGS: [(&str, &str); 4] = [
    ("controller.lease.duration", "3s"),
    ("controller.repair.delay", "1s"),
    ("controller.repair.massFailureDelay", "2s"),
    ("controller.lead.moveDelay", "2s"),
];

pub enum Role {
    Controller(Box<Controller>, Observer),
    Broker(Observer),
    Server(Server),
}

pub struct Scenario {
    pub world: World,
    pub faults: Faults,
    /// With the boot count that each belongs to.
    pub roles: BTreeMap<NodeId, (u64, Role)>,
    checked_states: usize,
}

pub fn run(seed: u64, bug: Option<Bug>) -> Checked<Trace> {
    let mut scenario = Scenario::formed(seed, bug)?;
    for _ in 0..FAULTS_MS / STEP_MS {
        if scenario.world.cluster.rng.u8(..9) == 0 {
            scenario.faults.inject(&mut scenario.world);
        }
        scenario.step()?;
        scenario.send_requests()?;
    }
    scenario.faults.heal(&mut scenario.world);
    scenario.recover()?;
    scenario.lose_controllers()?;
    scenario.lose_each_zone()?;
    Ok(scenario.world.cluster.trace)
}

impl Scenario {
    pub fn formed(seed: u64, bug: Option<Bug>) -> Checked<Scenario> {
        let world = World::new(Cluster::new(seed), bug);
        let mut scenario = Scenario { world, faults: Faults::default(), roles: BTreeMap::new(), checked_states: 0 };
        scenario.form()?;
        Ok(scenario)
    }

    fn form(&mut self) -> Checked {
        let cluster = &mut self.world.cluster;
        for (roles, count) in [(Roles::CONTROLLER, cluster.rng.usize(3..=5)), (Roles::BROKER, 2), (Roles::SERVER, 6)] {
            for zone in ZONES.iter().cycle().take(count) {
                cluster.add(roles, zone);
            }
        }
        for id in cluster.select(|node| node.spec.zone == ZONES[0]) {
            cluster.node_mut(id).spec.host_id = "shared".to_owned();
        }
        cluster.run_for(2_000)?;
        for body in setup_commands(self.world.deep_store.is_some()) {
            cluster.submit(NodeId(1), Some(body));
        }
        cluster.run_for(1_000)?;
        assert!(cluster.results.values().all(Result::is_ok), "{:?}", cluster.results);
        if self.world.bug == Some(Bug::AcknowledgeBeforeSync) {
            cluster.nodes.iter().for_each(|node| node.disk.defer_syncs());
        }
        Ok(())
    }

    pub fn step(&mut self) -> Checked {
        let world = &mut self.world;
        self.faults.follow_up(&mut world.cluster);
        world.cluster.run_for(STEP_MS)?;
        if world.bug == Some(Bug::AcknowledgeBeforeSync) {
            world.cluster.nodes.iter().for_each(|node| node.disk.write_back());
        }
        while let [before, after, ..] = &world.cluster.history.committed[self.checked_states..] {
            let (before, after) = (before.clone(), after.clone());
            invariants::check_step(world, &before, &after)?;
            self.checked_states += 1;
        }
        let damaged = self.faults.damaged_copy.take();
        self.roles.retain(|id, (boot, _)| world.cluster.node(*id).boots == *boot && !world.cluster.node(*id).retired);
        for id in world.cluster.select(|_| true) {
            let Some(state) = world.cluster.state(id) else { continue };
            let (_, role) =
                self.roles.entry(id).or_insert_with(|| (world.cluster.node(id).boots, start_role(world, id)));
            match role {
                Role::Controller(controller, observer) => {
                    observer.refresh(world, id, &state);
                    controller.step(world, &state, &observer.observed);
                }
                Role::Broker(observer) => observer.refresh(world, id, &state),
                Role::Server(server) => {
                    if let Some((segment, _)) = damaged.filter(|copy| copy.1 == id && world.open.contains(copy)) {
                        server.found_damaged(world, segment);
                    }
                    server.step(world, &state)?;
                }
            }
        }
        if world.cluster.now.is_multiple_of(5_000) {
            invariants::check_reported_spread(world)?;
        }
        invariants::check_copies(world)
    }

    fn send_requests(&mut self) -> Checked {
        let world = &mut self.world;
        for (id, (_, role)) in &mut self.roles {
            let Some(state) = world.cluster.state(*id) else { continue };
            let Some(table) = world.cluster.rng.choice(state.tables()) else { continue };
            match (role, world.cluster.rng.u8(..50)) {
                (_, 0) => {
                    world.cluster.submit(*id, None);
                }
                (Role::Broker(observer), ..30) => {
                    query(world, *id, &state, &observer.observed, table)?;
                }
                (Role::Controller(controller, _), 1) => controller.purge(world, &state)?,
                (Role::Controller(controller, _), 2..5) if controller.push.is_none() => {
                    controller.start_push(world, table.incarnation);
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub fn recover(&mut self) -> Checked {
        let deadline = self.world.cluster.now + RECOVERY_MS_MAX;
        self.step()?;
        while let Err(reason) = self.check_recovered() {
            if self.world.cluster.now >= deadline {
                return Err(reason);
            }
            self.step()?;
        }
        let cluster = &mut self.world.cluster;
        let states = cluster.select(|_| true).into_iter().filter_map(|id| cluster.state(id));
        let digests: BTreeSet<_> = states.map(|state| state.digest()).collect();
        ensure!(digests.len() == 1, Consistency, "the nodes ended in different states");
        cluster.note("recovered", digests);
        cluster.history.check_decisions()
    }

    fn check_recovered(&self) -> Checked {
        let World { cluster, open, reports, .. } = &self.world;
        let state = cluster.history.newest();
        ensure!(self.faults.replacing.is_none(), Liveness, "a node is still being replaced");
        ensure!(state.topology().nodes().all(|node| node.up), Liveness, "a node is still recorded as down");
        for id in cluster.select(|_| true) {
            let status = cluster.status(id);
            let current = status.as_ref().is_some_and(|status| {
                let healthy = status.leader.is_some() && !status.recovering && status.error.is_none();
                healthy && [3, 5].contains(&status.voters.len()) && status.applied_index == state.applied_index()
            });
            ensure!(current, Liveness, "node {id} has not recovered: {status:?}");
        }
        for (table, segment) in invariants::visible(state) {
            let replicas = state.topology().replicas(segment.0, segment.1);
            let serving = replicas.iter().filter(|id| !cluster.node(**id).retired && open.contains(&(segment, **id)));
            let serving = serving.count();
            // Nothing is released while a stored push cannot be loaded.
            let failing =
                |id| reports.get(id).and_then(|r| r.tables.get(&segment.0)).is_some_and(|t| !t.failed.is_empty());
            let full = serving >= invariants::replication(table)
                && (serving == replicas.len() || replicas.iter().any(failing));
            ensure!(full, Liveness, "{segment:?} on {replicas:?} is not repaired");
        }
        Ok(())
    }

    fn lose_controllers(&mut self) -> Checked {
        let cluster = &mut self.world.cluster;
        for id in cluster.select(|_| true) {
            cluster.cut_power(id, if cluster.node(id).is_controller() { RECOVERY_MS_MAX } else { 0 });
        }
        for _ in 0..5 {
            self.step()?;
            ensure!(self.all_queries_complete()?, ServesWithoutControllers, "a result is partial after a restart");
        }
        Ok(())
    }

    fn lose_each_zone(&mut self) -> Checked {
        let state = self.world.cluster.history.newest().clone();
        let open = &self.world.open;
        for (zone, loss) in
            zone_loss(&state, &|node, table, ordinal, generation| open.contains(&((table, ordinal, generation), node)))
        {
            let cluster = &mut self.world.cluster;
            cluster.network = Default::default();
            cluster
                .partition(&cluster.select(|node| node.spec.zone == zone && node.spec.roles == Roles::SERVER), STEP_MS);
            if loss.unavailable_segments == 0 {
                cluster.note("safe zone lost", zone);
                ensure!(self.all_queries_complete()?, SurvivesZoneLoss, "zone {zone} was reported safe to lose");
            } else {
                cluster.note("zone reported as unsafe to lose", zone);
            }
        }
        Ok(())
    }

    pub fn all_queries_complete(&mut self) -> Checked<bool> {
        let mut complete = true;
        for (id, (_, role)) in &self.roles {
            let Role::Broker(observer) = role else { continue };
            let state = self.world.cluster.state(*id).expect("brokers are running");
            for table in state.tables() {
                complete &= query(&mut self.world, *id, &state, &observer.observed, table)?;
            }
        }
        Ok(complete)
    }
}

fn start_role(world: &mut World, id: NodeId) -> Role {
    match world.cluster.node(id).spec.roles.iter().next() {
        Some(NodeRole::Controller) => Role::Controller(Box::new(Controller::start(id)), Observer::default()),
        Some(NodeRole::Broker) => Role::Broker(Observer::default()),
        _ => Role::Server(Server::start(world, id)),
    }
}

fn setup_commands(shared_store: bool) -> Vec<Body> {
    let mut commands = vec![Body::PutSchema(PutSchema { name: "s".into(), document: "{}".into(), if_version: None })];
    commands
        .extend(SETTINGS.map(|(key, value)| Body::SetConfig(SetConfig { key: key.into(), value: Some(value.into()) })));
    for (replication, strategy) in [(2, "Balanced"), (3, "Balanced"), (2, "ReplicaGroup")] {
        let name = format!("{strategy}{replication}_OFFLINE");
        let segments = json!({"replication": replication, "segmentAssignmentStrategy": strategy});
        let document = json!({"tableName": name, "segmentsConfig": segments}).to_string();
        commands.push(Body::CreateTable(CreateTable { name, schema: "s".into(), document }));
    }
    if shared_store {
        let (namespace, key, value) =
            (SHARED_STORE_RECORD.0.into(), SHARED_STORE_RECORD.1.into(), Some("simulated".into()));
        commands.push(Body::PutRecord(PutRecord { namespace, key, value, if_version: None }));
    }
    commands
}
