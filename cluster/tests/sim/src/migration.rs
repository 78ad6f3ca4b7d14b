//! The migration matrix: at each point of a host's migration, each fault on each party, and each concurrent event.

use std::collections::BTreeMap;

use cluster_catalog::command::{Finalize, SetConfig};
use cluster_catalog::jobs::JobStatus;
use cluster_catalog::state::LEVEL_MAX;
use cluster_catalog::{Body, State};
use cluster_controller::fleet::migration::executor::{self, Task, TaskAction, TaskRequest, TaskResult};
use cluster_controller::fleet::migration::{self, Action, MigrationRequest, Mode};
use cluster_controller::fleet::{Gate, ReplicaSets};
use cluster_controller::jobs::Context;
use cluster_types::{NodeId, NodeRole, Roles, TableIncarnation};

use crate::cluster::Cluster;
use crate::invariants::{replication, visible};
use crate::scenario::{Role, Scenario};
use crate::trace::{Checked, ensure};

const FAULT_MS: u64 = 10_000;
const DEADLINE_MS: u64 = 90_000;
const HOST_STEP_MS: u64 = 1_000;
/// A failure this recent cannot have reached an executor yet.
const DETECTION_MS: u64 = 1_800;
/// Without GAMAY_SIM_SEEDS, one cell in this many runs. It shares no factor with the size of a row.
const SAMPLE: u64 = 5;

type Point = (&'static str, fn(&Run) -> bool);
type Fault = (&'static str, fn(&mut Cluster, NodeId));
type Event = (&'static str, fn(&mut Run) -> Checked);

const POINTS: [Point; 13] = [
    ("host picked", |_| true),
    ("zone claimed", |run| run.state().topology().is_claimed(run.host)),
    ("routing drained", |run| run.is_rerouted(run.host)),
    ("queries drained", |run| run.state().topology().is_stoppable(run.host)),
    ("step approved", |run| run.phase() == "offered"),
    ("stopped", |run| !run.steps.is_empty()),
    ("step running", |run| run.steps.values().any(|(_, began)| run.now() >= began + HOST_STEP_MS / 2)),
    ("started", |run| run.cluster().node(run.host).boots > 1),
    ("segments verified", |run| run.phase() == "returning"),
    ("claim released", |run| run.phase() == "validating"),
    ("routing restored", |run| run.phase() == "validating" && !run.is_rerouted(run.host)),
    ("validating", |run| run.steps.values().any(|(_, began)| run.now() >= began + HOST_STEP_MS + 2_000)),
    ("recorded", |run| run.phase() == "done"),
];

const FAULTS: [Fault; 4] = [
    ("kill", |cluster, node| cluster.cut_power(node, FAULT_MS)),
    ("pause", |cluster, node| cluster.node_mut(node).paused_until = cluster.now + FAULT_MS),
    ("partition", |cluster, node| cluster.partition(&[node], FAULT_MS)),
    ("disk errors", |cluster, node| cluster.node(node).disk.fail_after(Some(0))),
];

const EVENTS: [Event; 8] = [
    ("the host never returns", |run| run.lose_host(false)),
    ("the host returns with an empty disk", |run| run.lose_host(true)),
    ("validation fails", |run| {
        run.scenario.world.bad_build = true;
        run.until("the halt", |run| run.status() == JobStatus::Halted)?;
        let (steps, end) = (run.steps.len(), run.now() + 3_000);
        run.until("time to pass", |run| run.now() >= end)?;
        ensure!(run.steps.len() == steps, Consistency, "a halted migration went on");
        run.scenario.world.bad_build = false;
        run.act(Action::Resume)
    }),
    ("another zone loses a host", |run| {
        let other = run.busiest("a");
        run.failed = Some((other, run.now()));
        run.scenario.world.cluster.cut_power(other, FAULT_MS);
        Ok(())
    }),
    ("pause and resume", |run| {
        run.act(Action::Pause)?;
        run.until("the claim to end", |run| run.state().topology().claims().next().is_none())?;
        run.act(Action::Resume)
    }),
    ("cancel and resume", |run| {
        run.act(Action::Cancel)?;
        run.until("the cancellation", |run| run.status() == JobStatus::Cancelled)?;
        run.act(Action::Resume)
    }),
    ("rollback", |run| {
        run.rolled_back = true;
        run.act(Action::Rollback)
    }),
    ("the executor dies", |run| {
        run.executor = "second";
        Ok(())
    }),
];

/// Migrates a server of zone b, then one of zone c.
struct Run {
    scenario: Scenario,
    job: String,
    host: NodeId,
    executor: &'static str,
    /// The host steps that were carried out, by token, with the time at which each began.
    steps: BTreeMap<String, (Task, u64)>,
    /// A server with an unplanned failure, and its time.
    failed: Option<(NodeId, u64)>,
    rolled_back: bool,
}

impl Run {
    fn start(seed: u64, mode: Mode, roles: Option<Roles>) -> Checked<Run> {
        let (scenario, (job, steps)) = (Scenario::formed(seed, None)?, Default::default());
        let mut run =
            Run { scenario, job, host: NodeId(0), executor: "first", steps, failed: None, rolled_back: false };
        run.commit(Body::Finalize(Finalize { level: LEVEL_MAX }))?;
        for (key, value) in [("gamay.server.releaseDelay", "2s"), ("controller.repair.delay", "5m")] {
            run.commit(Body::SetConfig(SetConfig { key: key.into(), value: Some(value.into()) }))?;
        }
        for table in (1..=3).map(TableIncarnation) {
            let Some((_, Role::Controller(controller, _))) = run.scenario.roles.get_mut(&NodeId(table.0)) else {
                unreachable!()
            };
            controller.start_push(&mut run.scenario.world, table);
        }
        run.until("the pushes", |run| run.state().tables().all(|table| table.segment_count() > 0))?;
        run.host = run.busiest("b");
        let instances =
            [run.host, run.busiest("c")].iter().filter(|_| roles.is_none()).map(NodeId::to_string).collect();
        let roles = roles.unwrap_or_default();
        let request = MigrationRequest {
            mode,
            roles,
            instances,
            observe_seconds: 3,
            return_timeout_seconds: 15,
            ..Default::default()
        };
        let voters = run.cluster().status(NodeId(1)).unwrap().voters;
        let (changes, plan) = run
            .on_leader(|context| migration::start(&Gate::new(context, &mut ReplicaSets::default(), &voters), &request))
            .unwrap();
        run.commit(Body::Transaction(changes))?;
        Ok(Run { job: plan["jobId"].as_str().unwrap().to_owned(), ..run })
    }

    fn cluster(&self) -> &Cluster {
        &self.scenario.world.cluster
    }

    fn now(&self) -> u64 {
        self.cluster().now
    }

    fn state(&self) -> &State {
        self.cluster().history.newest()
    }

    fn status(&self) -> JobStatus {
        self.state().jobs().get(&self.job).unwrap().status
    }

    fn phase(&self) -> String {
        let view = migration::describe(self.state(), &self.job).unwrap();
        let host = view["hosts"].as_array().unwrap().iter().find(|host| host["nodeId"] == self.host.0);
        host.unwrap()["phase"].as_str().unwrap().to_owned()
    }

    fn busiest(&self, zone: &str) -> NodeId {
        let servers = self.cluster().select(|node| node.spec.roles == Roles::SERVER && node.spec.zone == zone);
        servers
            .into_iter()
            .max_by_key(|id| self.scenario.world.open.iter().filter(|(_, node)| node == id).count())
            .unwrap()
    }

    fn is_rerouted(&self, host: NodeId) -> bool {
        let brokers = self.cluster().with_role(NodeRole::Broker).into_iter();
        brokers.filter_map(|id| self.cluster().state(id)).all(|state| state.topology().is_claimed(host))
    }

    /// `None` without a leader, or if the request is refused.
    fn on_leader<T>(&self, request: impl FnOnce(Context<'_>) -> cluster_controller::Result<T>) -> Option<T> {
        let leader = self.cluster().leader()?;
        let (_, Role::Controller(_, observer)) = self.scenario.roles.get(&leader)? else { return None };
        let wall_ms = self.now() as i64 + self.cluster().node(leader).clock.wall_offset_ms;
        request(Context::new(self.state(), &observer.observed, wall_ms)).ok()
    }

    fn submit(&mut self, body: Body) -> u64 {
        let leader = self.cluster().leader().unwrap_or(NodeId(1));
        self.scenario.world.cluster.submit(leader, Some(body))
    }

    /// Returns whether the command was accepted.
    fn commit(&mut self, body: Body) -> Checked<bool> {
        let ticket = self.submit(body);
        self.until("a command", |run| run.cluster().results.contains_key(&ticket))?;
        Ok(self.cluster().results[&ticket].is_ok())
    }

    fn act(&mut self, action: Action) -> Checked {
        loop {
            let (changes, _) = self.on_leader(|context| migration::control(context, &self.job, action, &[])).unwrap();
            if self.commit(Body::Transaction(changes))? {
                return Ok(());
            }
        }
    }

    fn until(&mut self, what: &str, reached: impl Fn(&Run) -> bool) -> Checked {
        let deadline = self.now() + DEADLINE_MS;
        while !reached(self) {
            let message = self.state().jobs().get(&self.job).map(|job| &job.message);
            ensure!(self.now() < deadline, Liveness, "gave up on {what}: {message:?}");
            self.scenario.step()?;
            // With two replicas, an unplanned failure on top of a planned stop may leave none.
            ensure!(
                self.scenario.all_queries_complete()? || self.failed.is_some(),
                ReplicaAvailable,
                "a query is partial before {what}"
            );
            self.execute()?;
            let topology = self.state().topology();
            for id in
                self.cluster().select(|node| topology.is_retiring(node.spec.id) && topology.is_stoppable(node.spec.id))
            {
                self.switch_off(id);
            }
        }
        Ok(())
    }

    /// One round of an executor. It repeats each request until the state shows its effect.
    fn execute(&mut self) -> Checked {
        let request = TaskRequest { executor: self.executor.to_owned(), max_tasks: None, actions: None };
        let Some((mut changes, tasks)) = self.on_leader(|context| executor::take(context, &self.job, &request)) else {
            return Ok(());
        };
        if let Some(task) = tasks.into_iter().next().filter(|_| changes.is_empty()) {
            let Some((_, began)) = self.steps.get(&task.token) else { return self.begin(task) };
            let success = TaskResult { success: true, message: None, replacement: None };
            let report = self.on_leader(|context| executor::report(context, &self.job, &task.token, &success));
            changes = report.filter(|_| self.now() > began + HOST_STEP_MS).unwrap_or_default();
        }
        if !changes.is_empty() {
            self.submit(Body::Transaction(changes));
        }
        Ok(())
    }

    fn begin(&mut self, task: Task) -> Checked {
        let (host, spec) = (task.node_id, self.cluster().node(task.node_id).spec.clone());
        if task.action == TaskAction::Provision {
            self.scenario.world.cluster.add(spec.roles, &spec.zone);
        } else {
            self.check_stop(host)?;
            self.scenario.world.cluster.kill(host, HOST_STEP_MS);
        }
        self.steps.insert(task.token.clone(), (task, self.now()));
        Ok(())
    }

    fn check_stop(&self, host: NodeId) -> Checked {
        ensure!(
            self.is_rerouted(host) || self.failed.is_some_and(|(id, _)| id == host),
            ReplicaAvailable,
            "a broker still routes to node {host}"
        );
        for (table, segment) in visible(self.state()) {
            let replicas = self.state().topology().replicas(segment.0, segment.1);
            let unnoticed =
                |id: NodeId| self.failed.is_some_and(|(failed, at)| failed == id && self.now() < at + DETECTION_MS);
            let serves =
                |id: NodeId| self.cluster().state(id).is_some() && self.scenario.world.open.contains(&(segment, id));
            let others = replicas.iter().filter(|id| **id != host && (serves(**id) || unnoticed(**id))).count();
            ensure!(
                !replicas.contains(&host) || others >= replication(table) - 1,
                ReplicaAvailable,
                "stopping {host} leaves {others} of {segment:?}"
            );
        }
        Ok(())
    }

    fn switch_off(&mut self, id: NodeId) {
        let world = &mut self.scenario.world;
        world.cluster.kill(id, 0);
        world.cluster.node_mut(id).retired = true;
        world.files.retain(|(_, node)| *node != id);
    }

    /// Loses the host in its step or after it. Once it is recorded as done, this takes the next one.
    fn lose_host(&mut self, reinstalled: bool) -> Checked {
        self.host = if self.phase() == "done" { self.busiest("c") } else { self.host };
        self.until("the host step", |run| run.steps.values().any(|(task, _)| task.node_id == run.host))?;
        self.switch_off(self.host);
        let (old, cluster) = (self.cluster().node(self.host).spec.clone(), &mut self.scenario.world.cluster);
        let new = cluster.add(old.roles, &old.zone);
        if reinstalled {
            let spec = &mut cluster.node_mut(new).spec;
            (spec.host_id, spec.address) = (old.host_id, old.address);
        }
        self.until("the replacement", |run| run.phase() == "replaced")?;
        let filled = reinstalled || self.scenario.world.open.iter().any(|(_, node)| *node == new);
        ensure!(filled && self.state().topology().is_removed(self.host), Liveness, "the spare did not take over");
        Ok(())
    }

    fn heal_and_finish(&mut self, healed_at: u64) -> Checked {
        self.until("the fault to end", |run| run.now() >= healed_at)?;
        if let Some((id, _)) = self.failed.filter(|(id, _)| self.cluster().node(*id).disk.has_failed()) {
            self.failed = Some((id, self.now()));
        }
        self.scenario.faults.heal(&mut self.scenario.world);
        let ending = if self.rolled_back { JobStatus::Cancelled } else { JobStatus::Done };
        self.until("the end", |run| run.status() == ending)?;
        ensure!(self.state().topology().claims().next().is_none(), Liveness, "a claim is left");
        ensure!(self.state().jobs().unfinished().next().is_none(), Liveness, "a child job is left");
        self.scenario.recover()
    }

    fn count(&self, action: TaskAction) -> usize {
        self.steps.values().filter(|(task, _)| task.action == action).count()
    }
}

fn cell(seed: u64, (name, reached): Point, disturb: &dyn Fn(&mut Run) -> Checked) -> Checked {
    let mut run = Run::start(seed, Mode::InPlace, None)?;
    let files = run.scenario.world.files.clone();
    run.until(name, reached)?;
    let healed_at = run.now() + FAULT_MS;
    disturb(&mut run)?;
    run.heal_and_finish(healed_at)?;
    let (steps, expected) =
        (run.count(TaskAction::Migrate), if run.rolled_back { run.count(TaskAction::Rollback) } else { 2 });
    ensure!(
        steps == expected || (run.executor != "first" && steps == 3),
        Consistency,
        "{steps} host steps ran instead of {expected}"
    );
    ensure!(run.scenario.world.files == files || run.phase() == "replaced", Consistency, "data moved");
    Ok(())
}

#[test]
fn a_migration_survives_every_fault_and_event_at_every_point() {
    let (sample, mut cells, mut failures) =
        (if std::env::var_os("GAMAY_SIM_SEEDS").is_some() { 1 } else { SAMPLE }, 0u64, Vec::new());
    for point in POINTS {
        let mut check = |what: &str, disturb: &dyn Fn(&mut Run) -> Checked| {
            cells += 1;
            if cells.is_multiple_of(sample)
                && let Err(failure) = cell(cells, point, disturb)
            {
                failures.push(format!("cell {cells}, {}, {what}: {failure:?}", point.0));
            }
        };
        for (party, (fault, inject)) in
            ["leader", "host"].into_iter().flat_map(|party| FAULTS.map(|fault| (party, fault)))
        {
            check(&format!("{fault} of the {party}"), &|run| {
                run.failed = (party == "host").then(|| (run.host, run.now()));
                let node = if party == "host" { run.host } else { run.cluster().leader().unwrap() };
                inject(&mut run.scenario.world.cluster, node);
                Ok(())
            });
        }
        EVENTS.iter().for_each(|(name, event)| check(name, event));
    }
    println!("{} of {cells} cells", cells / sample);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn hosts_migrate_out_of_place_while_the_leader_fails() -> Checked {
    for (seed, phase) in (0..).zip(["running", "returning", "moving", "validating", "retiring"]) {
        let mut run = Run::start(seed, Mode::OutOfPlace, None)?;
        run.until(phase, |run| run.phase() == phase)?;
        let leader = run.cluster().leader().unwrap();
        run.scenario.world.cluster.cut_power(leader, FAULT_MS);
        run.heal_and_finish(run.now() + FAULT_MS)?;
        assert_eq!((run.count(TaskAction::Provision), run.state().topology().removed().count()), (2, 2));
    }
    let mut run = Run::start(0, Mode::OutOfPlace, Some(Roles::CONTROLLER))?;
    let old = run.cluster().with_role(NodeRole::Controller);
    run.heal_and_finish(0)?;
    assert!(run.state().topology().removed().eq(old));
    Ok(())
}

#[test]
fn a_rollback_out_of_place_removes_the_new_host() -> Checked {
    for (seed, phase) in (0..).zip(["running", "moving", "validating"]) {
        let mut run = Run { rolled_back: true, ..Run::start(seed, Mode::OutOfPlace, None)? };
        let before: Vec<_> = run.state().topology().nodes().cloned().collect();
        run.until(phase, |run| run.phase() == phase)?;
        run.act(Action::Rollback)?;
        run.heal_and_finish(0)?;
        assert!(run.state().topology().nodes().eq(&before), "{phase}");
        assert_eq!(run.state().topology().removed().count(), 1, "{phase}");
    }
    Ok(())
}
