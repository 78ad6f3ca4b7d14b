//! One cell: consume until the first segment reaches the point, inject the fault, and consume to the end.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::{NodeId, NodeRole, Roles, SegmentOrdinal};
use serde_json::json;

use super::consumer::{Consumer, Environment, MESSAGES, TABLE, partition, replica};
use super::{Cell, Fault, Mistake, Point, Role, checks};
use crate::cluster::Cluster;
use crate::controller::Controller;
use crate::server::Server;
use crate::trace::{Checked, ensure};
use crate::world::{Observer, World};

const STEP_MS: u64 = 100;
const FAULT_MS: u64 = 10_000;
const RECOVERY_MS_MAX: u64 = 60_000;
const BROKER: NodeId = NodeId(4);

struct Run {
    world: World,
    env: Environment,
    boots: BTreeMap<NodeId, u64>,
    observers: BTreeMap<NodeId, Observer>,
    controllers: BTreeMap<NodeId, Controller>,
    servers: BTreeMap<NodeId, Server>,
    consumers: BTreeMap<NodeId, Consumer>,
    /// Who sealed the first segment.
    winner: Option<NodeId>,
    checked_states: usize,
    progress_at: u64,
    longest_gap_ms: u64,
    rows: Option<u64>,
}

/// Returns the longest time after the fault without a seal or a commit.
pub(super) fn run(cell: Cell, seed: u64, mistake: Option<Mistake>) -> Checked<u64> {
    let mut run = Run::new(cell, seed, mistake)?;
    while !run.has_reached(cell.point) {
        ensure!(run.world.cluster.now < RECOVERY_MS_MAX, Liveness, "the point was never reached");
        run.advance(2)?;
    }
    let healed_at = run.inject(cell);
    while run.world.cluster.now < healed_at || !run.is_finished() {
        let now = run.world.cluster.now;
        ensure!(now < healed_at + RECOVERY_MS_MAX, Liveness, "{:?}", partition(run.world.cluster.history.newest()));
        if let Some(node) = run.env.full_disk.take_if(|_| now >= healed_at) {
            run.world.cluster.kill(node, 0);
        }
        run.advance(STEP_MS - now % STEP_MS)?;
        let may_be_partial = matches!(cell.role, Role::Winner | Role::Loser | Role::Broker);
        ensure!(may_be_partial || run.rows.is_some(), ReplicaAvailable, "a result is partial at {now}");
    }
    run.world.cluster.history.check_decisions()?;
    Ok(run.longest_gap_ms)
}

impl Run {
    fn new(cell: Cell, seed: u64, mistake: Option<Mistake>) -> Checked<Run> {
        let mut world = World::new(Cluster::new(seed), None);
        if cell.role == Role::DeepStore {
            world.deep_store.get_or_insert_default();
        }
        form(&mut world.cluster)?;
        let (boots, observers, controllers, servers, consumers) = Default::default();
        Ok(Run {
            env: Environment { builds_differ: world.cluster.rng.bool(), mistake, ..Environment::default() },
            checked_states: world.cluster.history.committed.len() - 1,
            world,
            boots,
            observers,
            controllers,
            servers,
            consumers,
            winner: None,
            progress_at: 0,
            longest_gap_ms: 0,
            rows: None,
        })
    }

    fn advance(&mut self, duration_ms: u64) -> Checked {
        self.world.cluster.run_for(duration_ms)?;
        let now = self.world.cluster.now;
        while let [before, after, ..] = &self.world.cluster.history.committed[self.checked_states..] {
            let (before, after) = (before.clone(), after.clone());
            checks::commits(&mut self.world, &self.env, &before, &after)?;
            self.winner = self.winner.or_else(|| Some(partition(&after).first_open().sealed.as_ref()?.node));
            if partition(&before) != partition(&after) {
                self.longest_gap_ms = self.longest_gap_ms.max(now - std::mem::replace(&mut self.progress_at, now));
            }
            self.checked_states += 1;
        }
        if now.is_multiple_of(STEP_MS) {
            self.env.produced = MESSAGES.min(self.env.produced + 10);
            self.world.cluster.select(|_| true).into_iter().try_for_each(|id| self.step_node(id))?;
            self.rows =
                checks::query(&self.world, &self.env, &self.consumers, BROKER, &self.observers[&BROKER].observed)?;
        }
        Ok(())
    }

    fn step_node(&mut self, id: NodeId) -> Checked {
        let world = &mut self.world;
        let Some(state) = world.cluster.state(id) else { return Ok(()) };
        let (boot, roles) = (world.cluster.node(id).boots, world.cluster.node(id).spec.roles);
        if self.boots.insert(id, boot) != Some(boot) {
            self.observers.remove(&id);
            self.controllers.remove(&id);
            self.servers.remove(&id);
            self.consumers.remove(&id);
        }
        if roles != Roles::SERVER {
            let observer = self.observers.entry(id).or_default();
            observer.refresh(world, id, &state);
            if roles == Roles::CONTROLLER {
                self.controllers.entry(id).or_insert_with(|| Controller::start(id)).step(
                    world,
                    &state,
                    &observer.observed,
                );
            }
            return Ok(());
        }
        self.servers.entry(id).or_insert_with(|| Server::start(world, id)).step(world, &state)?;
        if !state.consumers(TABLE, 0).contains(&id) {
            self.consumers.remove(&id);
            return Ok(());
        }
        let consumer = self.consumers.entry(id).or_insert_with(|| Consumer::new(id));
        consumer.step(world, &mut self.env, &state);
        let freshness = consumer.freshness(world, &self.env, &state);
        Arc::make_mut(world.reports.entry(id).or_default())
            .tables
            .entry(TABLE)
            .or_default()
            .partitions
            .insert(0, freshness);
        Ok(())
    }

    /// The winner, or before a seal the likely one, and the loser.
    fn rivals(&self) -> Option<(NodeId, NodeId)> {
        let likely =
            self.consumers.iter().max_by_key(|(_, consumer)| (consumer.seal_ticket.is_some(), consumer.held.end));
        let winner = self.winner.or(likely.map(|(id, _)| *id))?;
        Some((winner, *self.consumers.keys().find(|id| **id != winner)?))
    }

    fn has_reached(&self, point: Point) -> bool {
        let Some((winner, loser)) = self.rivals() else { return false };
        let (cluster, consumer) = (&self.world.cluster, &self.consumers[&winner]);
        let logs_with = |entry: &str| {
            cluster.select(|node| node.is_controller() && node.disk.durably_holds(entry.as_bytes())).len()
        };
        let knows_commit = |node| cluster.state(node).is_some_and(|state| partition(&state).first_open().sequence > 0);
        let has_loaded = |node| self.world.open.contains(&(replica(SegmentOrdinal(0)), node));
        match point {
            Point::Consuming => consumer.held.end > 40,
            Point::SealSent => consumer.seal_ticket.is_some(),
            Point::SealLogged => consumer.seal_ticket.is_some() && logs_with(r#"{"seal":"#) > 0,
            Point::NextSegmentCreated => self.winner.is_some(),
            Point::Winner(stage) => consumer.build.as_ref().is_some_and(|build| build.stage == stage),
            Point::CommitOnQuorum => consumer.build.is_some() && logs_with(r#"{"commit":"#) > 1,
            Point::CommitApplied => cluster.leader().is_some_and(knows_commit),
            Point::CommitAnswered => knows_commit(winner),
            Point::WinnerLoaded => has_loaded(winner),
            Point::LoserLoaded => has_loaded(loser),
            Point::BrokerUpdated => knows_commit(BROKER),
        }
    }

    /// Returns when the fault ends.
    fn inject(&mut self, Cell { role, fault, .. }: Cell) -> u64 {
        let (winner, loser) = self.rivals().unwrap();
        let cluster = &mut self.world.cluster;
        // A short outage ends before the node's lease does, and a long one starts a repair.
        let duration_ms =
            if fault == Fault::Pause || cluster.rng.bool() { FAULT_MS } else { cluster.rng.u64(200..3_000) };
        let (until, leader) = (cluster.now + duration_ms, cluster.leader().unwrap());
        (self.progress_at, self.longest_gap_ms) = (cluster.now, 0);
        let node = match role {
            Role::Winner => winner,
            Role::Loser => loser,
            Role::Leader => leader,
            Role::Follower => cluster.with_role(NodeRole::Controller).into_iter().find(|id| *id != leader).unwrap(),
            Role::Broker => BROKER,
            Role::DeepStore => {
                self.world.deep_store_down_until = until;
                self.env.deep_store_hangs = matches!(fault, Fault::Pause | Fault::Partition);
                return until;
            }
            Role::Kafka => {
                self.env.kafka_down_until = until;
                return until;
            }
        };
        match fault {
            Fault::Kill => cluster.cut_power(node, duration_ms),
            Fault::Pause => cluster.node_mut(node).paused_until = until,
            Fault::Partition => cluster.partition(&[node], duration_ms),
            Fault::DiskError => {
                cluster.node(node).disk.fail_after(Some(0));
                self.env.full_disk = Some(node);
            }
        }
        until
    }

    fn is_finished(&self) -> bool {
        let state = self.world.cluster.history.newest();
        let (table, servers) = (state.table(TABLE).unwrap(), state.consumers(TABLE, 0));
        let has_all = |node: &NodeId| table.segments().all(|s| self.world.open.contains(&(replica(s.ordinal), *node)));
        table.rows() == MESSAGES && self.rows == Some(MESSAGES) && servers.len() == 2 && servers.iter().all(has_all)
    }
}

fn form(cluster: &mut Cluster) -> Checked {
    for (roles, count) in [(Roles::CONTROLLER, 3), (Roles::BROKER, 1), (Roles::SERVER, 3)] {
        for zone in &["a", "b", "c"][..count] {
            cluster.add(roles, zone);
        }
    }
    cluster.run_for(2_000)?;
    let schema = json!({"schemaName": "t", "dimensionFieldSpecs": [{"name": "k", "dataType": "INT"}], "primaryKeyColumns": ["k"],
        "metricFieldSpecs": [{"name": "v", "dataType": "LONG"}]});
    let upsert = cluster.rng.bool().then(|| json!({"mode": "FULL", "comparisonColumns": ["v"]}));
    let config = json!({"tableName": "t", "tableType": "REALTIME", "segmentsConfig": {"replication": 2}, "upsertConfig": upsert});
    for body in [
        json!({"finalize": {"level": 2}}),
        json!({"setConfig": {"key": "controller.repair.delay", "value": "2s"}}),
        json!({"setConfig": {"key": "controller.repair.massFailureDelay", "value": "2s"}}),
        json!({"putSchema": {"name": "t", "document": schema.to_string()}}),
        json!({"createTable": {"name": "t_REALTIME", "schema": "t", "document": config.to_string()}}),
        json!({"realtime": {"addPartitions": {"table": TABLE, "partitions": [{"id": 0, "sequence": 0, "start": {"offset": 0}}]}}}),
    ] {
        cluster.submit(NodeId(1), Some(serde_json::from_value(body).unwrap()));
    }
    cluster.run_for(1_000)?;
    assert!(cluster.results.values().all(Result::is_ok), "{:?}", cluster.results);
    Ok(())
}
