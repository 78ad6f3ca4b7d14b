//! Migrates simulated hosts in place, while others fail at random.

use super::fleet::Fleet;
use super::source::Source;
use super::verdict::voters;
use anyhow::{Context, Result, ensure};
use clap::value_parser;
use cluster_catalog::Rejection;
use cluster_catalog::jobs::JobStatus;
use cluster_catalog::realtime::partition_ordinal;
use cluster_catalog::topology::TopologyChange;
use cluster_controller::fleet::migration::executor::{self, Task, TaskRequest, TaskResult};
use cluster_controller::fleet::migration::{self, MigrationRequest};
use cluster_controller::fleet::{FleetRunner, Gate, Probes, Reading, ReplicaSets};
use cluster_controller::jobs::Engine;
use cluster_placement::Policy;
use cluster_routing::observed::ServerReport;
use cluster_types::sync::lock;
use cluster_types::{Generation, NodeId};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

const TICK_MS: i64 = 15_000;
const DAY_MS: i64 = 24 * 3600 * 1000;
const OUTAGE_MS: std::ops::Range<i64> = 60_000..300_000;
const DOWNLOAD_BYTES_PER_SECOND: u64 = 500 << 20;
const TASKS_PER_EXECUTOR: usize = 250;

/// Migrate every host in place, with random failures
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// The mean time that a host's step takes
    #[arg(long, default_value_t = 300, value_parser = value_parser!(i64).range(1..=36_000))]
    step_seconds: i64,
    /// Unplanned outages of one to five minutes, per 1,000 hosts and day
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(..=100_000))]
    outages: u32,
    /// Hosts in 1,000 that never come back from their step
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(..=1000))]
    losses: u32,
    /// The same seed gives the same run
    #[arg(long, default_value_t = 0)]
    seed: u64,
}

struct Simulation<'a> {
    args: &'a Args,
    fleet: Fleet,
    job: String,
    rng: fastrand::Rng,
    /// When each host comes back, and with what.
    stopped: BTreeMap<NodeId, (i64, Option<Arc<ServerReport>>)>,
    restarts: BTreeMap<NodeId, i64>,
    /// With the time at which each ends.
    tasks: Vec<(i64, Task)>,
    outages: u64,
    unsafe_stops: u64,
    fewest_replicas: Option<usize>,
}

pub(super) fn run(args: &Args) -> Result<Value> {
    let mut fleet = args.source.build()?;
    fleet.start_servers();
    let (started, started_ms, first_index) = (Instant::now(), fleet.now_ms, fleet.state.applied_index());
    let mut sets = ReplicaSets::default();
    let (changes, plan) =
        migration::start(&Gate::new(fleet.context(), &mut sets, &voters(&fleet.state)), &MigrationRequest::default())?;
    fleet.commit(changes)?;
    let job = plan["jobId"].as_str().context("the migration has no id")?.to_owned();
    let (rng, (stopped, restarts, tasks)) = (fastrand::Rng::with_seed(args.seed), Default::default());
    let mut simulation = Simulation {
        args,
        fleet,
        job,
        rng,
        stopped,
        restarts,
        tasks,
        outages: 0,
        unsafe_stops: 0,
        fewest_replicas: None,
    };
    simulation.run(sets)?;
    let Simulation { fleet, job, outages, unsafe_stops, fewest_replicas, .. } = simulation;
    let job = migration::describe(&fleet.state, &job)?;
    let in_phase =
        |phase: &str| job["hosts"].as_array().into_iter().flatten().filter(|host| host["phase"] == phase).count();
    let report = json!({
        "simulated": true,
        "hosts": plan["hosts"],
        "tables": fleet.state.tables().len(),
        "waves": job["wave"],
        "migrated": in_phase("done"),
        "replaced": in_phase("replaced"),
        "skipped": in_phase("skipped"),
        "unplannedOutages": outages,
        "unsafeInstants": unsafe_stops + fleet.unsafe_releases,
        "fewestServingReplicas": fewest_replicas,
        "replicasCopied": fleet.copies,
        "catalogCommands": fleet.state.applied_index() - first_index,
        "simulatedMinutes": (fleet.now_ms - started_ms) / 60_000,
        "wallSeconds": super::seconds_since(started),
    });
    ensure!(report["unsafeInstants"] == 0, "the migration was unsafe: {report}");
    Ok(report)
}

impl Simulation<'_> {
    fn run(&mut self, sets: ReplicaSets) -> Result<()> {
        let probes = Arc::new(Mutex::new(Probes::default()));
        let mut runners = cluster_controller::rebalance::runners();
        runners.push(Box::new(FleetRunner::new(Arc::new(Mutex::new(sets)), probes.clone())));
        let (mut engine, mut progress) = (Engine::new(runners), (0, self.fleet.now_ms));
        loop {
            let job = self.fleet.state.jobs().get(&self.job).context("the migration is gone")?;
            if job.status == JobStatus::Done {
                return Ok(());
            }
            progress = if job.done == progress.0 { progress } else { (job.done, self.fleet.now_ms) };
            ensure!(
                job.status == JobStatus::Running && self.fleet.now_ms - progress.1 < DAY_MS,
                "the migration stopped after {} of {} hosts: {}",
                job.done,
                job.total,
                job.message
            );
            self.fleet.advance(TICK_MS as u64, DOWNLOAD_BYTES_PER_SECOND);
            self.fail_and_recover()?;
            self.answer(&mut lock(&probes));
            for changes in engine.step(self.fleet.context()) {
                match self.fleet.commit(changes) {
                    Err(error)
                        if matches!(
                            error.downcast_ref(),
                            Some(Rejection::Conflict { .. } | Rejection::Claimed { .. } | Rejection::Locked { .. })
                        ) => {}
                    result => result?,
                }
            }
            self.continue_tasks()?;
            self.take_tasks()?;
        }
    }

    fn fail_and_recover(&mut self) -> Result<()> {
        let (state, now_ms) = (self.fleet.state.clone(), self.fleet.now_ms);
        for (id, (_, report)) in self.stopped.extract_if(.., |_, (back_ms, _)| *back_ms <= now_ms) {
            self.fleet.observed.servers.extend(report.map(|report| (id, report)));
            self.fleet.change(TopologyChange::SetUp(vec![(id, true)]))?;
        }
        let chance = f64::from(self.args.outages) / 1000.0 * TICK_MS as f64 / DAY_MS as f64;
        for node in state.topology().nodes().filter(|node| node.up) {
            if self.rng.f64() < chance {
                let back_ms = now_ms + self.rng.i64(OUTAGE_MS);
                self.stop(node.id, back_ms)?;
                self.outages += 1;
            }
        }
        Ok(())
    }

    /// Simulated hosts have no traffic, so only their health is validated.
    fn answer(&self, probes: &mut Probes) {
        let (state, mut reading) = (&self.fleet.state, Reading::default());
        reading.vitals.applied_index = state.applied_index();
        probes.voters = voters(state);
        for probe in probes.take(self.fleet.now_ms) {
            reading.vitals.started_ms = self.restarts.get(&probe.node).copied().unwrap_or(0);
            probes.answer(probe, state.topology().node(probe.node).filter(|node| node.up).map(|_| reading.clone()));
        }
    }

    fn continue_tasks(&mut self) -> Result<()> {
        let (now_ms, success) = (self.fleet.now_ms, TaskResult { success: true, message: None, replacement: None });
        for (ends_ms, task) in &self.tasks {
            let changes = match *ends_ms <= now_ms {
                true => executor::report(self.fleet.context(), &self.job, &task.token, &success)?,
                false => executor::heartbeat(self.fleet.context(), &self.job, &task.token)?.0,
            };
            self.fleet.commit(changes)?;
        }
        self.tasks.retain(|(ends_ms, _)| *ends_ms > now_ms);
        Ok(())
    }

    fn take_tasks(&mut self) -> Result<()> {
        let request =
            TaskRequest { executor: self.fleet.now_ms.to_string(), max_tasks: Some(TASKS_PER_EXECUTOR), actions: None };
        let (changes, tasks) = executor::take(self.fleet.context(), &self.job, &request)?;
        if !changes.is_empty() {
            self.fleet.commit(changes)?;
        }
        for task in tasks {
            let ends_ms = self.fleet.now_ms + self.args.step_seconds * self.rng.i64(500..1500);
            let is_lost =
                self.rng.u32(..1000) < self.args.losses && self.fleet.observed.servers.contains_key(&task.node_id);
            for id in task.instances.iter().map(|instance| instance.node_id) {
                let back_ms = if is_lost && id == task.node_id { i64::MAX } else { ends_ms };
                self.unsafe_stops += u64::from(!self.stop(id, back_ms)?);
            }
            self.tasks.push((ends_ms, task));
        }
        Ok(())
    }

    /// Returns whether each of its segments keeps all replicas but one. This counts them without the gate's help.
    fn stop(&mut self, id: NodeId, back_ms: i64) -> Result<bool> {
        let (report, mut safe) = (self.fleet.observed.servers.remove(&id), true);
        let Fleet { state, observed, .. } = &self.fleet;
        for (table, held) in report.iter().flat_map(|report| &report.tables) {
            let replication = state.table(*table).map_or(1, |table| Policy::of_table(table).replication);
            let partitions = held.partitions.keys().map(|partition| partition_ordinal(*partition));
            for ordinal in held.loaded.iter().map(|(ordinal, _)| ordinal).chain(partitions) {
                let replicas = state.topology().replicas(*table, ordinal);
                let serving = replicas.iter().filter(|id| observed.has(**id, *table, ordinal, Generation(0))).count();
                safe &= serving >= (replication.min(replicas.len()) - 1).max(1);
                self.fewest_replicas = Some(self.fewest_replicas.map_or(serving, |fewest| fewest.min(serving)));
            }
        }
        *self.restarts.entry(id).or_default() += 1;
        self.stopped.entry(id).or_insert((back_ms, report)).0 = back_ms;
        self.fleet.change(TopologyChange::SetUp(vec![(id, false)]))?;
        Ok(safe)
    }
}
