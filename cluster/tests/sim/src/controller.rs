//! A controller's work: supervising while it leads, and pushing segments in the order of a real push.

use std::sync::{Arc, Mutex};

use cluster_catalog::command::{AbortPush, PurgeTombstones, PushSegments, ReserveSegments};
use cluster_catalog::jobs::Op;
use cluster_catalog::state::{Subject, deep_store_key};
use cluster_catalog::topology::TopologyChange;
use cluster_catalog::{Body, NewSegment, Outcome, PushMode, State};
use cluster_controller::distribution::rule::{Readiness, readiness};
use cluster_controller::fleet::{FleetRunner, Probes, Reading};
use cluster_controller::jobs::{Context, Engine};
use cluster_controller::rebalance;
use cluster_controller::supervisor::Supervisor;
use cluster_placement::plan_table;
use cluster_routing::observed::Observed;
use cluster_server::replica::plan::ReplicaId;
use cluster_types::{NodeId, OperationId, TableIncarnation};
use serde_json::json;

use crate::cluster::Cluster;
use crate::trace::Checked;
use crate::world::{Bug, World};

const PUSH_TIMEOUT_MS: u64 = 8_000;
const TOMBSTONE_WINDOW_MS: u64 = 10_000;

pub struct Controller {
    id: NodeId,
    /// With its term.
    supervisor: Option<(u64, Supervisor, Engine)>,
    /// Tickets of the supervisor's last step.
    proposed: Vec<u64>,
    probes: Arc<Mutex<Probes>>,
    pub push: Option<Push>,
}

pub struct Push {
    id: OperationId,
    table: TableIncarnation,
    mode: PushMode,
    names: Vec<String>,
    segments: Vec<ReplicaId>,
    deadline: u64,
    stage: Stage,
    /// The proposal that the next stage waits for.
    ticket: u64,
}

enum Stage {
    Reserving,
    Announcing,
    Loading,
    Publishing,
}

impl Controller {
    pub fn start(id: NodeId) -> Controller {
        Controller { id, supervisor: None, proposed: Vec::new(), probes: Arc::default(), push: None }
    }

    pub fn step(&mut self, world: &mut World, state: &State, observed: &Observed) {
        self.supervise(world, state, observed);
        self.push = self.push.take().and_then(|push| push.advance(world, self.id, state, observed));
    }

    fn supervise(&mut self, world: &mut World, state: &State, observed: &Observed) {
        let cluster = &mut world.cluster;
        self.proposed.retain(|ticket| !cluster.results.contains_key(ticket));
        let Some(term) = cluster.leading_term(self.id).filter(|_| self.proposed.is_empty()) else { return };
        let now = cluster.monotonic_ms(self.id);
        self.supervisor.take_if(|(led, ..)| *led != term);
        let (_, supervisor, engine) =
            self.supervisor.get_or_insert_with(|| (term, Supervisor::new(self.id, now), engine(&self.probes)));
        for node in state.topology().nodes().filter(|node| cluster.reaches(self.id, node.id)) {
            supervisor.renew(node.id, now);
        }
        for change in supervisor.step(state, observed, now) {
            cluster.note("supervisor", format!("{change:?}"));
            self.proposed.push(cluster.submit(self.id, Some(Body::Topology(change))));
        }
        let wall_ms = cluster.now as i64 + cluster.node(self.id).clock.wall_offset_ms;
        answer_probes(cluster, self.id, &mut self.probes.lock().unwrap(), wall_ms, world.bad_build);
        for changes in engine.step(Context::new(state, observed, wall_ms)) {
            let assigns = changes.ops.iter().any(|op| matches!(op, Op::Command(_)));
            cluster.note(if assigns { "job assigns" } else { "job" }, format!("{changes:?}"));
            self.proposed.push(cluster.submit(self.id, Some(Body::Transaction(changes))));
        }
    }

    pub fn start_push(&mut self, world: &mut World, table: TableIncarnation) {
        let cluster = &mut world.cluster;
        let first = cluster.rng.u8(..5);
        let names: Vec<_> = (first..first + cluster.rng.u8(1..4)).map(|number| format!("s{number}")).collect();
        let reserve = Body::ReserveSegments(ReserveSegments { table, names: names.clone() });
        self.push = Some(Push {
            id: cluster.operation(),
            mode: if cluster.rng.u8(..5) == 0 { PushMode::ReplaceAll } else { PushMode::ReplaceByName },
            segments: Vec::new(),
            deadline: cluster.now + PUSH_TIMEOUT_MS,
            stage: Stage::Reserving,
            ticket: cluster.submit(self.id, Some(reserve)),
            table,
            names,
        });
    }

    /// Deletes the files of expired tombstones wherever this controller can reach them.
    pub fn purge(&self, world: &mut World, state: &State) -> Checked {
        let mut ids = Vec::new();
        for tombstone in state.deletable(state.log_time_ms()) {
            let Subject::Segment { slot: Some((ordinal, generation)), .. } = tombstone.subject else { continue };
            let segment = (tombstone.table, ordinal, generation);
            let reachable: Vec<_> =
                world.holders(segment).filter(|node| world.cluster.reaches(self.id, *node)).collect();
            reachable.into_iter().try_for_each(|node| world.delete(segment, node))?;
            if world.deep_store_is_up() && world.holders(segment).next().is_none() {
                world.deep_store.iter_mut().for_each(|objects| objects.retain(|object| *object != segment));
                ids.push(tombstone.id);
            }
        }
        if !ids.is_empty() {
            world.cluster.note("purge", &ids);
            world.cluster.submit(self.id, Some(Body::PurgeTombstones(PurgeTombstones { ids })));
        }
        Ok(())
    }
}

fn engine(probes: &Arc<Mutex<Probes>>) -> Engine {
    let mut runners = rebalance::runners();
    runners.push(Box::new(FleetRunner::new(Arc::default(), probes.clone())));
    Engine::new(runners)
}

fn answer_probes(cluster: &Cluster, leader: NodeId, probes: &mut Probes, wall_ms: i64, bad_build: bool) {
    probes.voters = cluster.status(leader).unwrap().voters;
    for probe in probes.take(wall_ms) {
        let reading = cluster.state(probe.node).filter(|_| cluster.reaches(leader, probe.node)).map(|state| {
            let (mut reading, boots) = (Reading::default(), cluster.node(probe.node).boots);
            (reading.vitals.applied_index, reading.vitals.started_ms) = (state.applied_index(), boots as i64);
            reading.vitals.logs.extend((bad_build && boots > 1).then(|| (format!("ERROR on {}", probe.node), 1)));
            reading
        });
        probes.answer(probe, reading);
    }
}

impl Push {
    /// `None` once the push is over.
    fn advance(mut self, world: &mut World, node: NodeId, state: &State, observed: &Observed) -> Option<Push> {
        let Some(result) = world.cluster.results.get(&self.ticket) else { return Some(self) };
        let outcome = result.as_ref().ok().map(|applied| applied.outcome.clone());
        let (stage, body) = match (&self.stage, outcome) {
            (Stage::Reserving, Some(Outcome::Reserved { slots })) => {
                self.segments =
                    slots.into_iter().map(|(ordinal, generation)| (self.table, ordinal, generation)).collect();
                (Stage::Announcing, self.part(0, self.rows(state)))
            }
            (Stage::Announcing, Some(_)) if world.deep_store_is_up() => {
                match &mut world.deep_store {
                    Some(objects) => objects.extend(&self.segments),
                    None => world.files.extend(self.segments.iter().map(|segment| (*segment, node))),
                }
                (Stage::Loading, self.part(1, Vec::new()))
            }
            (Stage::Loading, _) if world.cluster.now < self.deadline => {
                let is_ready = |segment: &ReplicaId| readiness(state, observed, node, *segment) == Readiness::Ready;
                if let Some(assign) = self.assignment(state) {
                    (Stage::Loading, assign)
                } else if self.segments.iter().all(is_ready) || world.bug == Some(Bug::PublishBeforeLoad) {
                    (Stage::Publishing, self.part(2, Vec::new()))
                } else {
                    return Some(self);
                }
            }
            (Stage::Publishing, Some(_)) => {
                world.cluster.note("push published", (node, &self.segments));
                return None;
            }
            _ => {
                world.cluster.note("push aborted", (node, &self.segments));
                world
                    .cluster
                    .submit(node, Some(Body::AbortPush(AbortPush { table: self.table, push: self.id, window_ms: 0 })));
                return None;
            }
        };
        Some(Push { stage, ticket: world.cluster.submit(node, Some(body)), ..self })
    }

    fn assignment(&self, state: &State) -> Option<Body> {
        self.segments.iter().find(|(table, ordinal, _)| state.topology().replicas(*table, *ordinal).is_empty())?;
        let assign = plan_table(state, state.table(self.table)?, None).commands.into_iter().next()?;
        Some(Body::Topology(TopologyChange::Assign(assign)))
    }

    /// Part 0 announces the segments, part 1 says that their files are stored, and part 2 publishes them.
    fn part(&self, part: u32, segments: Vec<NewSegment>) -> Body {
        let Push { id: push, table, mode, .. } = *self;
        Body::PushSegments(PushSegments {
            table,
            push,
            part,
            last: part == 2,
            mode,
            segments,
            window_ms: TOMBSTONE_WINDOW_MS,
        })
    }

    fn rows(&self, state: &State) -> Vec<NewSegment> {
        let row = |(name, &(table, ordinal, generation)): (&String, &ReplicaId)| {
            let key = deep_store_key(state.cluster(), table, ordinal, generation, 0);
            let row = json!({"name": name, "ordinal": ordinal, "generation": generation, "key": key,
                "rows": 1, "bytes": 1, "digest": "00", "schema_version": 1, "index_version": 1});
            serde_json::from_value(row).unwrap()
        };
        self.names.iter().zip(&self.segments).map(row).collect()
    }
}
