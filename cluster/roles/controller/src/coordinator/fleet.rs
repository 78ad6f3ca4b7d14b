//! Connects the maintenance gate and the migrations to the network.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_base::gauges::Gauges;
use cluster_base::vitals::VITALS;
use cluster_catalog::State;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::topology::{ClaimPhase, Node};
use cluster_routing::partitions::PARTITION_STATUS;
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, Roles, TableIncarnation};
use futures_util::future::join_all;

use super::Coordinator;
use super::health::is_sick;
use crate::fleet::claims::{self, ClaimRequest, ClaimResponse, Decision, DeniedInstance};
use crate::fleet::{Cause, Denial, FleetRunner, Gate, Probe, Probes, Reading, ReplicaSets, migration, resolve};
use crate::{Error, Result};

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough for the lease of a dead broker to expire and for running queries to end.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Default)]
pub(super) struct Fleet {
    sets: Arc<Mutex<ReplicaSets>>,
    probes: Arc<Mutex<Probes>>,
}

impl Fleet {
    pub(super) fn runner(&self) -> FleetRunner {
        FleetRunner::new(self.sets.clone(), self.probes.clone())
    }
}

pub(super) fn add_gauges(state: &State, out: &mut Gauges) {
    let phases = || state.topology().claims().flat_map(|claim| claim.nodes.values());
    for (phase, name) in
        [(ClaimPhase::Draining, "draining"), (ClaimPhase::Stoppable, "stoppable"), (ClaimPhase::Suspended, "suspended")]
    {
        let count = phases().filter(|other| **other == phase).count();
        out.set("maintenance_claimed_nodes", "Nodes in maintenance claims", &[("phase", name)], count as f64);
    }
    for (phase, count) in migration::phase_counts(state) {
        out.set("migration_hosts", "Hosts of the unfinished migration", &[("phase", &phase)], count as f64);
    }
    for job in state.jobs().unfinished().filter(|job| job.parent.is_none()) {
        let labels = [("job_id", job.id.as_str()), ("kind", job.kind.as_str())];
        out.set(
            "job_progress_ratio",
            "The share of a job that is done",
            &labels,
            job.done as f64 / job.total.max(1) as f64,
        );
    }
}

impl Coordinator {
    /// Like [`transact`](Coordinator::transact), with the maintenance gate. Blocks.
    pub fn transact_with_gate<T>(&self, mut plan: impl FnMut(Gate<'_>) -> Result<(Transaction, T)>) -> Result<T> {
        self.transact(|context| {
            let problems = self.problems();
            let sick: Vec<NodeId> = problems.keys().copied().filter(|node| is_sick(&problems, *node)).collect();
            plan(Gate::new(context, &mut lock(&self.fleet.sets), &self.catalog.status().voters).without(&sick))
        })
    }

    /// Claims the largest safe subset, and returns once it may stop.
    pub async fn claim(self: &Arc<Self>, request: ClaimRequest) -> Result<ClaimResponse> {
        let names = resolve(self.state().topology(), &request.instances)?;
        let ClaimRequest { dry_run, ttl_seconds, .. } = request;
        let nodes: Vec<NodeId> = names.keys().copied().collect();
        let unresponsive = self.unresponsive_peers(&nodes).await;
        let Decision { claim, mut verdict, draining, warnings } =
            self.transact_async(move |gate| claims::decide(&gate.without(&unresponsive), &request, &nodes)).await?;
        verdict.approved.retain(|node| !draining.contains(node));
        if let Some(id) = claim.clone() {
            for (node, reason) in self.await_drain(id, verdict.approved.iter().copied().collect(), ttl_seconds).await? {
                verdict.approved.remove(&node);
                verdict.denied.insert(node, Denial::temporary(Cause::NotDrained, reason));
            }
        }
        let (state, name) = (self.state(), |node: NodeId| names[&node].clone());
        let claim = claim.and_then(|id| state.topology().claim(&id));
        Ok(ClaimResponse {
            claim_id: claim.map(|claim| claim.id.clone()),
            expires_at_ms: claim.and_then(|claim| claim.expires_ms),
            approved: verdict.approved.into_iter().map(name).collect(),
            draining: draining.into_iter().map(name).collect(),
            denied: verdict
                .denied
                .into_iter()
                .map(|(node, denial)| DeniedInstance { instance: name(node), denial })
                .collect(),
            dry_run,
            warnings,
        })
    }

    /// Releases and returns the nodes that do not become stoppable in time.
    async fn await_drain(
        self: &Arc<Self>,
        id: String,
        nodes: Vec<NodeId>,
        ttl_seconds: Option<u32>,
    ) -> Result<Vec<(NodeId, String)>> {
        let mut catalog = self.catalog.watch();
        let settings = crate::settings::Settings::of(self.state().configs());
        let notice = Duration::from_millis(settings.broker_notice_ms.max(claims::proof_ms(&settings) as u64));
        let drained = catalog.wait_for(|state| {
            state.topology().claim(&id).is_none() || nodes.iter().all(|node| state.topology().is_stoppable(*node))
        });
        // The state below shows the outcome either way.
        drop(tokio::time::timeout(DRAIN_TIMEOUT + notice, drained).await);
        self.transact_async(move |gate| claims::confirm(&gate, &id, &nodes, ttl_seconds)).await
    }

    /// Brokers and controllers send no reports, so their failure shows in the catalog only after a lease.
    async fn unresponsive_peers(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let state = self.state();
        let roles = nodes.iter().filter_map(|id| state.topology().node(*id)).flat_map(|node| node.roles.iter());
        let roles = roles.filter(|role| *role != NodeRole::Server).fold(Roles::NONE, Roles::with);
        let tags: BTreeSet<_> =
            nodes.iter().filter_map(|id| state.topology().node(*id)).flat_map(|of| &of.tags).collect();
        let is_related =
            |node: &Node| !state.is_subscriber(node.roles) || node.tags.iter().any(|tag| tags.contains(tag));
        let peers: Vec<NodeId> = state
            .topology()
            .nodes()
            .filter(|node| node.up && node.roles.intersects(roles) && is_related(node))
            .map(|node| node.id)
            .collect();
        let answers = join_all(peers.iter().map(|node| self.probe(*node))).await;
        peers.into_iter().zip(answers).filter(|(_, answered)| !answered).map(|(node, _)| node).collect()
    }

    async fn transact_async<T: Send + 'static>(
        self: &Arc<Self>,
        plan: impl FnMut(Gate<'_>) -> Result<(Transaction, T)> + Send + 'static,
    ) -> Result<T> {
        let this = self.clone();
        let done = tokio::task::spawn_blocking(move || this.transact_with_gate(plan)).await;
        done.map_err(|error| Error::Busy(format!("the request was interrupted ({error}); try again")))?
    }

    pub(super) fn update_voters(&self) {
        lock(&self.fleet.probes).voters = self.catalog.status().voters;
    }

    /// Makes the calls that the last step asked for.
    pub(super) fn send_probes(self: &Arc<Self>, now_ms: i64) {
        for probe in lock(&self.fleet.probes).take(now_ms) {
            let this = self.clone();
            tokio::spawn(async move {
                let reading = this.read_vitals(probe).await;
                // A step holds the lock, and control threads must not wait for it.
                tokio::task::spawn_blocking(move || lock(&this.fleet.probes).answer(probe, reading));
            });
        }
    }

    async fn read_vitals(&self, Probe { node, detailed, .. }: Probe) -> Option<Reading> {
        let timeout = if detailed { MEASURE_TIMEOUT } else { PROBE_TIMEOUT };
        let vitals = self.link.call_json(node, &VITALS, &detailed, timeout).await.ok()?;
        let consumes = self
            .observed()
            .servers
            .get(&node)
            .is_some_and(|report| report.tables.values().any(|table| !table.partitions.is_empty()));
        let partitions = match detailed && consumes {
            true => self.link.call_json(node, &PARTITION_STATUS, &None::<TableIncarnation>, timeout).await.ok()?,
            false => Vec::new(),
        };
        Some(Reading { vitals, partitions })
    }
}
