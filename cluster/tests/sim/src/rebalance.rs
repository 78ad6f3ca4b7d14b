//! The rebalance matrix: at each point of a job, each fault on each party, and each concurrent event.

use cluster_catalog::command::{Finalize, SetConfig, UpdateTable};
use cluster_catalog::jobs::{Job, JobStatus, Signal, Transaction};
use cluster_catalog::state::LEVEL_MAX;
use cluster_catalog::topology::{Assign, ClaimChange, Grant, Target, TopologyChange};
use cluster_catalog::{Body, State};
use cluster_controller::rebalance::{Options, Progress, TableParams};
use cluster_placement::rebalance::{Evacuation, Goal, Item, Move};
use cluster_server::replica::plan::ReplicaId;
use cluster_types::{NodeId, NodeRole, Roles, SegmentOrdinal, TableIncarnation};

use crate::invariants::visible;
use crate::scenario::{Role, STEP_MS, Scenario};
use crate::trace::{Checked, ensure};

const JOB: &str = "rebalance";
const FAULT_MS: u64 = 10_000;
const DEADLINE_MS: u64 = FAULT_MS + 60_000;

type Point = (&'static str, fn(&mut Run) -> bool);
type Fault = (&'static str, fn(&mut Run, NodeId));
type Party = (&'static str, fn(&Run) -> NodeId);
type Event = (&'static str, fn(&mut Run) -> Checked);
type Remedy = (&'static str, fn(NodeId) -> Body);

const POINTS: [Point; 12] = [
    ("request checked", |_| true),
    ("plan stored", |run| run.job().is_some_and(|job| job.steps("plan").next().is_some())),
    ("addition proposed", |run| run.job().is_some() && run.assignments_proposed() > 0),
    ("download starts", |run| run.download().is_some()),
    ("mid-download", |run| run.download().is_some_and(|(left_ms, _)| left_ms <= 2 * STEP_MS)),
    ("copy verified", |run| run.download().is_some_and(|(left_ms, _)| left_ms <= STEP_MS)),
    ("copy installed but not loaded", |run| {
        run.download().is_some_and(|(_, segment)| run.scenario.world.files.insert((segment, run.target)))
    }),
    ("replica online", |run| run.scenario.world.open.iter().any(|(_, node)| *node == run.target)),
    ("release proposed", |run| run.scenario.world.open.iter().any(|copy| copy.1 == run.target) && run.releasing()),
    ("file deleted", |run| run.scenario.world.cluster.trace.reached.contains_key("released copy deleted")),
    ("move closed", |run| run.progress().remaining.removals < run.progress().total.removals),
    ("job closed", |run| run.status() == Some(JobStatus::Done)),
];

const PARTIES: [Party; 3] = [("leader", Run::leader), ("source", |run| run.source), ("target", |run| run.target)];

const FAULTS: [Fault; 4] = [
    ("kill", |run, node| run.scenario.world.cluster.cut_power(node, FAULT_MS)),
    ("pause", |run, node| run.scenario.world.cluster.node_mut(node).paused_until = run.now() + FAULT_MS),
    ("partition", |run, node| run.scenario.world.cluster.partition(&[node], FAULT_MS)),
    ("disk errors", |run, node| {
        run.scenario.world.cluster.node(node).disk.fail_after(Some(0));
        run.scenario.world.full_disks.insert(node);
    }),
];

const EVENTS: [Event; 7] = [
    ("config change", Run::lower_replication),
    ("push", Run::push),
    ("second rebalance", |run| {
        run.until("the job to exist", |run| run.job().is_some())?;
        let accepted = run.commit(run.request("second"))?;
        ensure!(!accepted || run.status() == Some(JobStatus::Done), Consistency, "two jobs move one table");
        Ok(())
    }),
    ("cancel and resume", |run| {
        run.until("the job to exist", |run| run.job().is_some())?;
        if run.signal(Signal::Cancel)? {
            run.until("the cancellation", |run| run.status() == Some(JobStatus::Cancelled))?;
            run.scenario.recover()?;
            run.signal(Signal::Resume)?;
        }
        Ok(())
    }),
    ("target lost for good", |run| {
        run.destroy(run.target);
        run.commit(Body::Topology(TopologyChange::RemoveNode(run.target))).map(drop)
    }),
    ("target disk full", |run| {
        run.scenario.world.full_disks.insert(run.target);
        Ok(())
    }),
    ("all controllers restart", |run| {
        let cluster = &mut run.scenario.world.cluster;
        cluster.with_role(NodeRole::Controller).into_iter().for_each(|id| cluster.cut_power(id, 2_000));
        Ok(())
    }),
];

/// Replaces one server of a table with a new one in the same zone.
struct Run {
    scenario: Scenario,
    table: TableIncarnation,
    source: NodeId,
    target: NodeId,
    options: Options,
    requested: bool,
}

impl Run {
    fn prepare(seed: u64) -> Checked<Run> {
        Run::with_target(seed, false)
    }

    fn with_target(seed: u64, on_same_host: bool) -> Checked<Run> {
        let mut options = Options::default();
        options.set("batchSizePerServer", "1").unwrap();
        let scenario = Scenario::formed(seed, None)?;
        let table = TableIncarnation(1 + seed % 3);
        let mut run = Run { scenario, table, source: NodeId(0), target: NodeId(0), options, requested: false };
        run.commit(Body::Finalize(Finalize { level: LEVEL_MAX }))?;
        for (key, value) in [("gamay.server.releaseDelay", "2s"), ("controller.repair.delay", "5m")] {
            run.commit(Body::SetConfig(SetConfig { key: key.into(), value: Some(value.into()) }))?;
        }
        while visible(run.state()).count() < 4 {
            run.push()?;
        }
        let (_, (_, ordinal, _)) = visible(run.state()).next().unwrap();
        // Zone a's servers share a host, and the last replica is in another zone.
        run.source = *run.state().topology().replicas(table, ordinal).last().unwrap();
        let cluster = &mut run.scenario.world.cluster;
        run.target = cluster.add(Roles::SERVER, &cluster.node(run.source).spec.zone.clone());
        if on_same_host {
            cluster.node_mut(run.target).spec.host_id = cluster.node(run.source).spec.host_id.clone();
        }
        run.until("the new server", |run| run.state().topology().node(run.target).is_some())?;
        run.commit(Body::Topology(TopologyChange::SetEnabled { node: run.source, enabled: false }))?;
        Ok(Run { requested: true, ..run })
    }

    fn now(&self) -> u64 {
        self.scenario.world.cluster.now
    }

    fn state(&self) -> &State {
        self.scenario.world.cluster.history.newest()
    }

    fn leader(&self) -> NodeId {
        self.scenario.world.cluster.leader().unwrap_or(NodeId(1))
    }

    fn job(&self) -> Option<&Job> {
        self.state().jobs().get(JOB)
    }

    fn status(&self) -> Option<JobStatus> {
        self.job().map(|job| job.status)
    }

    fn progress(&self) -> Progress {
        self.job().map(|job| Progress::of(job).unwrap()).unwrap_or_default()
    }

    fn assignments_proposed(&self) -> u64 {
        self.scenario.world.cluster.trace.reached.get("job assigns").copied().unwrap_or(0)
    }

    /// The leader proposes the release in the step in which it learns that the new replica serves.
    fn releasing(&self) -> bool {
        let Some((_, Role::Controller(_, observer))) = self.scenario.roles.get(&self.leader()) else { return false };
        visible(self.state())
            .any(|(_, (table, ordinal, generation))| observer.observed.has(self.target, table, ordinal, generation))
    }

    /// The time left of one of the target's downloads.
    fn download(&self) -> Option<(u64, ReplicaId)> {
        let Some((_, Role::Server(server))) = self.scenario.roles.get(&self.target) else { return None };
        server.loads.first().map(|(done_at, segment)| (done_at - self.now(), *segment))
    }

    fn request(&self, id: &str) -> Body {
        let mut changes = Transaction::default();
        changes.create(TableParams::job(id, self.state().table(self.table).unwrap(), Goal::Balance, &self.options));
        Body::Transaction(changes)
    }

    /// Every query must stay complete. The operator repeats the request until the job exists.
    fn until(&mut self, what: &str, reached: impl Fn(&mut Run) -> bool) -> Checked {
        let deadline = self.now() + DEADLINE_MS;
        while !reached(self) {
            ensure!(
                self.now() < deadline,
                Liveness,
                "gave up on {what}: {:?} {:?}",
                self.job().map(|job| &job.message),
                self.progress()
            );
            if self.requested && self.job().is_none() {
                let (leader, request) = (self.leader(), self.request(JOB));
                self.scenario.world.cluster.submit(leader, Some(request));
            }
            self.scenario.step()?;
            ensure!(
                self.scenario.all_queries_complete()?,
                ReplicaAvailable,
                "a query is partial while waiting for {what}"
            );
        }
        Ok(())
    }

    /// Returns whether the command was accepted.
    fn commit(&mut self, body: Body) -> Checked<bool> {
        let leader = self.leader();
        let ticket = self.scenario.world.cluster.submit(leader, Some(body));
        self.until("a command", |run| run.scenario.world.cluster.results.contains_key(&ticket))?;
        Ok(self.scenario.world.cluster.results[&ticket].is_ok())
    }

    fn signal(&mut self, signal: Signal) -> Checked<bool> {
        let mut changes = Transaction::default();
        changes.signal(JOB, signal);
        self.commit(Body::Transaction(changes))
    }

    fn replicas(&self) -> impl Iterator<Item = (SegmentOrdinal, &[NodeId])> {
        let segments = self.state().table(self.table).unwrap().segments();
        segments.map(|segment| (segment.ordinal, self.state().topology().replicas(self.table, segment.ordinal)))
    }

    /// Another server of a segment that leaves the source.
    fn kept_server(&self) -> NodeId {
        let (_, servers) = self.replicas().find(|(_, servers)| servers.contains(&self.source)).unwrap();
        *servers.iter().find(|id| ![self.source, self.target].contains(id)).unwrap()
    }

    /// The zone of that server, and all servers in it.
    fn kept_zone(&self) -> (String, Vec<NodeId>) {
        let cluster = &self.scenario.world.cluster;
        let zone = &cluster.node(self.kept_server()).spec.zone;
        (zone.clone(), cluster.select(|node| node.spec.roles == Roles::SERVER && node.spec.zone == *zone))
    }

    /// Also waits until disabled servers are down, or enabled ones up, and the job has seen that.
    fn set_enabled(&mut self, servers: &[NodeId], enabled: bool) -> Checked {
        for &node in servers {
            self.commit(Body::Topology(TopologyChange::SetEnabled { node, enabled }))?;
        }
        for &id in servers {
            self.until("the liveness to change", |run| run.state().topology().node(id).unwrap().up == enabled)?;
        }
        let seen_at = self.now() + 2_000;
        self.until("the job to react", |run| run.now() >= seen_at)
    }

    fn lower_replication(&mut self) -> Checked {
        let old = self.state().table(self.table).unwrap().document();
        let document = old.replace("\"replication\":3", "\"replication\":2");
        self.commit(Body::UpdateTable(UpdateTable { table: self.table, document, if_version: None })).map(drop)
    }

    fn destroy(&mut self, server: NodeId) {
        let world = &mut self.scenario.world;
        world.cluster.kill(server, 0);
        world.cluster.node_mut(server).retired = true;
        world.files.retain(|(_, node)| *node != server);
    }

    fn push(&mut self) -> Checked {
        let Some((_, Role::Controller(controller, _))) = self.scenario.roles.get_mut(&NodeId(1)) else {
            unreachable!()
        };
        controller.start_push(&mut self.scenario.world, self.table);
        self.until(
            "a push",
            |run| matches!(&run.scenario.roles[&NodeId(1)].1, Role::Controller(c, _) if c.push.is_none()),
        )
    }
}

fn cell(run: Checked<Run>, (name, reached): Point, disturb: &dyn Fn(&mut Run) -> Checked) -> Checked {
    let mut run = run?;
    run.until(name, reached)?;
    let (healed_at, plan) = (run.now() + FAULT_MS, run.progress().plan_id);
    disturb(&mut run)?;
    run.until("the fault to end", |run| run.now() >= healed_at)?;
    run.scenario.world.full_disks.clear();
    run.scenario.faults.heal(&mut run.scenario.world);
    run.until("the job to end", |run| run.status() == Some(JobStatus::Done))?;
    let explained = run
        .job()
        .unwrap()
        .history()
        .any(|event| ["planning again", "cancel"].iter().any(|why| event.text.contains(why)));
    ensure!(plan.is_empty() || plan == run.progress().plan_id || explained, Consistency, "the plan changed");
    run.scenario.recover()?;
    let stays = visible(run.state())
        .any(|(_, (table, ordinal, _))| run.state().topology().replicas(table, ordinal).contains(&run.source));
    ensure!(!stays, Liveness, "the job is done, and the old server still has segments");
    Ok(())
}

#[test]
fn a_rebalance_survives_every_fault_and_event_at_every_point() {
    let (mut cells, mut failures) = (0, Vec::new());
    // The whole matrix runs with the long simulations.
    let stride = if std::env::var_os("GAMAY_SIM_SEEDS").is_some() { 1 } else { 4 };
    for point in POINTS {
        let mut check = |what: &str, disturb: &dyn Fn(&mut Run) -> Checked| {
            cells += 1;
            if cells % stride != 0 {
                return;
            }
            let failure = cell(Run::prepare(cells), point, disturb).err();
            failures.extend(failure.map(|failure| format!("cell {cells}, {}, {what}: {failure:?}", point.0)));
        };
        for ((party, node), (fault, inject)) in PARTIES.into_iter().flat_map(|party| FAULTS.map(|fault| (party, fault)))
        {
            check(&format!("{fault} of the {party}"), &|run| {
                let node = node(run);
                inject(run, node);
                Ok(())
            });
        }
        EVENTS.iter().for_each(|(name, event)| check(name, event));
    }
    println!("{} of {cells} cells", cells / stride);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The ways in which a dead server is given up.
const REMEDIES: [Remedy; 3] = [
    ("removed", |node| Body::Topology(TopologyChange::RemoveNode(node))),
    ("disabled", |node| Body::Topology(TopologyChange::SetEnabled { node, enabled: false })),
    ("lost", |_| Body::SetConfig(SetConfig { key: "controller.repair.delay".into(), value: Some("1s".into()) })),
];
/// They select the table with three replicas.
const THREE_REPLICA_SEEDS: [u64; 3] = [1, 4, 7];

/// `destroy` returns the server for which the job must get stuck.
fn check_remedies(prepare: fn(u64) -> Checked<Run>, destroy: fn(&mut Run) -> Checked<NodeId>) {
    let mut failures = Vec::new();
    for (seed, (name, remedy)) in THREE_REPLICA_SEEDS.into_iter().flat_map(|seed| REMEDIES.map(|of| (seed, of))) {
        let outcome = cell(prepare(seed), POINTS[1], &|run| {
            let dead = destroy(run)?;
            run.until("the job to be stuck", |run| run.progress().stuck)?;
            run.commit(remedy(dead))?;
            run.until("the job to end", |run| run.status() == Some(JobStatus::Done))?;
            run.commit(Body::Topology(TopologyChange::RemoveNode(dead))).map(drop)
        });
        failures.extend(outcome.err().map(|failure| format!("seed {seed}, {name}: {failure:?}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The plan for a lower replication keeps a replica on a server that has just died, and cannot release the healthy one.
#[test]
fn a_rebalance_gives_up_a_dead_server_that_it_meant_to_keep() {
    check_remedies(Run::prepare, |run| {
        let dead = run.kept_server();
        run.destroy(dead);
        run.lower_replication().map(|()| dead)
    });
}

#[test]
fn a_move_within_a_host_gives_up_a_dead_server_that_it_borrowed() {
    let prepare = |seed| {
        let mut run = Run::with_target(seed, true)?;
        run.options.set("minAvailableReplicas", "3").unwrap();
        Ok(run)
    };
    check_remedies(prepare, |run| {
        let borrowed = |run: &Run| {
            let parts = run.job()?.steps("plan/").map(|(_, part)| serde_json::from_str::<Vec<Move>>(part).unwrap());
            parts.flatten().find_map(|Move { item, from, to }| {
                let Item::Segment(ordinal, _) = item else { return None };
                let replicas = run.state().topology().replicas(run.table, ordinal);
                replicas.iter().copied().find(|id| !from.contains(id) && !to.contains(id))
            })
        };
        run.until("a borrowed server", |run| borrowed(run).is_some())?;
        let dead = borrowed(run).unwrap();
        run.destroy(dead);
        Ok(dead)
    });
}

/// Repair does that to a table on all servers, even while a job holds it.
#[test]
fn a_rebalance_does_not_add_a_removed_server_back_whose_replicas_were_dropped() {
    for seed in THREE_REPLICA_SEEDS {
        let outcome = cell(Run::prepare(seed), POINTS[1], &|run| {
            let (dead, table) = (run.kept_server(), run.table);
            run.destroy(dead);
            run.until("the job to be stuck", |run| run.progress().stuck)?;
            let without = |(ordinal, servers): (_, &[NodeId])| {
                (ordinal, Target::Servers(servers.iter().copied().filter(|id| *id != dead).collect()))
            };
            let segments = run.replicas().map(without).collect();
            let if_version = run.state().topology().assignment(table).unwrap().version();
            let mut changes = Transaction::default();
            changes.topology(TopologyChange::RemoveNode(dead));
            changes.topology(TopologyChange::Assign(Assign { table, if_version, slots: Vec::new(), segments }));
            assert!(run.commit(Body::Transaction(changes))?);
            Ok(())
        });
        outcome.unwrap_or_else(|failure| panic!("seed {seed}: {failure:?}"));
    }
}

#[test]
fn a_rebalance_leaves_out_disabled_servers_once_their_zone_has_a_new_one() {
    for seed in THREE_REPLICA_SEEDS {
        let outcome = cell(Run::prepare(seed), POINTS[1], &|run| {
            let (zone, servers) = run.kept_zone();
            servers.iter().for_each(|id| run.destroy(*id));
            run.set_enabled(&servers, false)?;
            run.scenario.world.cluster.add(Roles::SERVER, &zone);
            run.until("the job to end", |run| run.status() == Some(JobStatus::Done))?;
            servers.iter().try_for_each(|id| run.commit(Body::Topology(TopologyChange::RemoveNode(*id))).map(drop))
        });
        outcome.unwrap_or_else(|failure| panic!("seed {seed}: {failure:?}"));
    }
}

#[test]
fn a_rebalance_waits_for_disabled_servers_without_which_there_is_no_plan() {
    for seed in THREE_REPLICA_SEEDS {
        let outcome = cell(Run::prepare(seed), POINTS[1], &|run| {
            let (_, servers) = run.kept_zone();
            servers.iter().for_each(|id| run.scenario.world.cluster.cut_power(*id, 3 * FAULT_MS));
            run.set_enabled(&servers, false)?;
            run.set_enabled(&servers, true)
        });
        outcome.unwrap_or_else(|failure| panic!("seed {seed}: {failure:?}"));
    }
}

/// The drained server's claim ends only after the job, so the move within the lost server's host must not wait for it.
#[test]
fn a_drain_replaces_a_lost_surplus_replica_within_its_host() {
    let drain = |seed, has_spare: bool| {
        let mut run = Run { requested: false, ..Run::with_target(seed, true)? };
        let (table, lost, drained) = (run.table, run.source, run.kept_server());
        run.destroy(lost);
        run.set_enabled(&[lost], false)?;

        // One transaction, or repair would drop the surplus replica first.
        let (mut changes, stored) = (Transaction::default(), run.state().table(table).unwrap());
        let document = stored.document().replace("\"replication\":2", "\"replication\":1");
        changes.command(Body::UpdateTable(UpdateTable { table, document, if_version: None }));
        changes.command(Body::SetConfig(SetConfig { key: "controller.repair.delay".into(), value: Some("1s".into()) }));
        let is_spare = |id: &NodeId| ![drained, run.target].contains(id);
        let spares = run.state().topology().nodes_with(NodeRole::Server).map(|node| node.id).filter(is_spare);
        for node in spares.filter(|_| !has_spare) {
            changes.topology(TopologyChange::SetEnabled { node, enabled: false });
        }
        let replacements = vec![(drained, run.target)];
        let goal = Goal::Evacuate(Evacuation { servers: [drained].into(), replacements, sole_replicas_only: true });
        changes.create(TableParams::job(JOB, stored, goal, &run.options));
        changes.claim(ClaimChange::Grant(Grant {
            id: "drain".into(),
            reason: "reboot".into(),
            job: Some(JOB.into()),
            allow_downtime: false,
            retire: false,
            nodes: [drained].into(),
            ttl_ms: None,
            planned_at: run.state().applied_index(),
        }));
        assert!(run.commit(Body::Transaction(changes))?);
        run.until("the job to end", |run| run.status() == Some(JobStatus::Done))?;
        assert!(run.replicas().all(|(_, servers)| !servers.contains(&drained)));
        assert!(run.replicas().any(|(_, servers)| servers == [run.target]));
        Checked::Ok(())
    };
    // They select the table with two replicas.
    for (seed, has_spare) in [3, 6, 9].into_iter().flat_map(|seed| [(seed, true), (seed, false)]) {
        drain(seed, has_spare).unwrap_or_else(|failure| panic!("seed {seed}, spare {has_spare}: {failure:?}"));
    }
}
