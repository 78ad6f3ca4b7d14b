//! Drives the [`Supervisor`] while this node is the Raft leader.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use cluster_base::rpc::Method;
use cluster_base::tasks::report_join;
use cluster_catalog::topology::TopologyChange;
use cluster_types::sync::lock;
use cluster_types::{NodeId, Plane, Roles, error_chain};
use tokio::task::JoinSet;

use super::{Coordinator, health};
use crate::assign::{is_stale, propose};
use crate::supervisor::Supervisor;

static PROBE: Method = Method { name: "lease.probe", plane: Plane::Control, callers: Roles::CONTROLLER };

pub(super) const STEP_INTERVAL: Duration = Duration::from_millis(250);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Older decisions are planned again, because the server reports behind them may no longer hold.
pub(super) const PLAN_LIFETIME: Duration = Duration::from_secs(2);

/// The nodes that answered a probe since the last step.
type Answers = Arc<Mutex<BTreeSet<NodeId>>>;

impl Coordinator {
    pub(super) fn serve_probes(&self) {
        self.link.serve_json(&PROBE, |_, (): ()| async { Ok(()) });
    }

    /// Whether a node answers now.
    pub async fn probe(&self, node: NodeId) -> bool {
        self.link.call_json::<(), ()>(node, &PROBE, &(), PROBE_TIMEOUT).await.is_ok()
    }

    pub(super) async fn supervise(self: &Arc<Self>) {
        loop {
            if let Some(term) = self.leading_term() {
                let answers = Answers::default();
                tokio::select! {
                    () = self.run_jobs(term) => {}
                    () = self.probe_nodes(&answers) => {}
                    () = self.update_witnesses() => {}
                    () = self.archiver.run() => {}
                    () = crate::recovery::peers::announce(&self.link, &self.catalog) => {}
                    () = self.lead(term, &answers) => {}
                }
            }
            tokio::time::sleep(STEP_INTERVAL).await;
        }
    }

    pub(super) fn leading_term(&self) -> Option<u64> {
        let status = self.catalog.status();
        (status.leader == Some(self.link.local())).then_some(status.term)
    }

    async fn probe_nodes(self: &Arc<Self>, answers: &Answers) {
        let mut probes = JoinSet::new();
        loop {
            // A server's reports renew its lease already, and so do a subscriber's polls.
            let (state, observed) = (self.state(), self.observed());
            lock(answers).extend(self.controller.health().map(|health| health.subscribers()).unwrap_or_default());
            let probed = state.topology().nodes().filter(|node| !state.is_subscriber(node.roles));
            for node in probed.map(|node| node.id).filter(|id| !observed.servers.contains_key(id)) {
                let (this, answers) = (self.clone(), answers.clone());
                probes.spawn(async move {
                    if this.probe(node).await {
                        lock(&answers).insert(node);
                    }
                });
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
            while probes.try_join_next().is_some() {}
        }
    }

    async fn lead(self: &Arc<Self>, term: u64, answers: &Answers) {
        let started = Instant::now();
        let mut supervisor = Supervisor::new(self.link.local(), 0);
        while self.leading_term() == Some(term) {
            let (this, answers) = (self.clone(), answers.clone());
            let step = tokio::task::spawn_blocking(move || {
                let now_ms = started.elapsed().as_millis() as u64;
                let answered = std::mem::take(&mut *lock(&answers));
                supervisor.set_sick(health::left_out(this.state().topology(), &this.problems()));
                answered.into_iter().for_each(|node| supervisor.renew(node, now_ms));
                this.propose_changes(term, supervisor.step(&this.state(), &this.observed(), now_ms));
                supervisor
            });
            let Some(stepped) = report_join("cluster-supervisor", step.await) else { return };
            supervisor = stepped;
            tokio::time::sleep(STEP_INTERVAL).await;
        }
    }

    fn propose_changes(&self, term: u64, changes: Vec<TopologyChange>) {
        let (planned, mut failed_table) = (Instant::now(), None);
        for change in changes {
            if planned.elapsed() > PLAN_LIFETIME || self.leading_term() != Some(term) {
                return;
            }
            let table = if let TopologyChange::Assign(assign) = &change { Some(assign.table) } else { None };
            if table.is_some() && table == failed_table {
                continue;
            }
            if let TopologyChange::SetUp(nodes) = &change {
                nodes.iter().for_each(|(node, up)| tracing::info!(%node, up, "node liveness changed"));
            }
            if let Err(error) = propose(&*self.catalog, change) {
                failed_table = table;
                if !is_stale(&error) {
                    tracing::warn!(error = %error_chain(&error), "cannot update the topology");
                }
            }
        }
    }
}
