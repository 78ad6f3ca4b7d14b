//! Acts on the health of the nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_base::tasks::report_join;
use cluster_catalog::topology::{Node, Topology};
use cluster_catalog::{Body, CatalogClient, Command};
use cluster_health::{Cause, Problem, Witnesses};
use cluster_types::{NodeId, error_chain};

use super::Coordinator;
use super::supervise::STEP_INTERVAL;
use crate::distribution::deep_store::holders;

const WITNESSES_RETRY: Duration = Duration::from_secs(2);
const REPAIR_POLL: Duration = Duration::from_secs(1);
const REPAIR_RETRY: Duration = Duration::from_secs(10);
const REPAIR_INTERVAL: Duration = Duration::from_secs(600);

/// The problems of each node that has any.
pub(super) type Problems = BTreeMap<NodeId, Vec<Problem>>;

pub(super) fn is_sick(problems: &Problems, node: NodeId) -> bool {
    problems.get(&node).is_some_and(|found| found.iter().any(|problem| problem.cause.is_local()))
}

/// The sick nodes to record as down, and whether to replace their replicas. When most nodes of a role are sick or down,
/// the rest cannot do without them, so they stay.
pub(super) fn left_out(topology: &Topology, problems: &Problems) -> BTreeMap<NodeId, bool> {
    let can_spare = |role| {
        let out = topology.nodes_with(role).filter(|node| !node.up || is_sick(problems, node.id)).count();
        2 * out <= topology.nodes_with(role).count()
    };
    let needs_repair = |node: &Node| problems[&node.id].iter().any(|problem| problem.cause.needs_repair());
    let sick = topology.nodes().filter(|node| is_sick(problems, node.id));
    sick.filter(|node| node.roles.iter().all(can_spare)).map(|node| (node.id, needs_repair(node))).collect()
}

impl Coordinator {
    /// Keeps the recorded witnesses in step with the nodes that are up. The leader runs it until it is dropped.
    pub(super) async fn update_witnesses(&self) {
        loop {
            tokio::time::sleep(STEP_INTERVAL).await;
            let state = self.state();
            let Some(distribution) = self.controller.distribution() else { continue };
            let Some(record) = Witnesses::next_record(&state) else { continue };
            if self.catalog.status().error.is_some() || distribution.await_majority(&state).await.is_err() {
                continue;
            }
            let catalog = self.catalog.clone();
            let propose = move || catalog.propose(Command::new(catalog.operation(), Body::PutRecord(record)));
            if let Some(Err(error)) = report_join("witness-update", tokio::task::spawn_blocking(propose).await) {
                tracing::warn!(error = %error_chain(&error), "cannot record the witnesses; will retry");
                tokio::time::sleep(WITNESSES_RETRY).await;
            }
        }
    }

    pub(super) fn problems(&self) -> Problems {
        self.controller.health().map(|health| health.problems_by_node()).unwrap_or_default()
    }

    /// Adds to each caller the links that fail between two nodes which are otherwise well.
    pub(super) fn add_broken_links(&self, topology: &Topology, problems: &mut Problems) {
        let mut links = self.controller.health().map(|health| health.broken_links()).unwrap_or_default();
        links.retain(|(_, to, _)| !is_sick(problems, *to));
        for (from, to, port) in links {
            if let Some(callee) = topology.node(to).filter(|node| node.up) {
                let message = format!("it cannot reach the {port} port of {}; check the firewall", callee.name());
                problems.entry(from).or_default().push(Problem::new(Cause::Unreachable, message));
            }
        }
    }

    /// Repairs the default deep store whenever its controllers change, and now and then in between.
    pub(super) async fn repair_deep_store(self: &Arc<Self>) {
        let (mut checked, mut due) = (None, Instant::now());
        loop {
            tokio::time::sleep(REPAIR_POLL).await;
            let Some(holders) = holders(&self.state(), self.controller.now_ms()) else { continue };
            let is_due = checked.as_ref() != Some(&holders) || Instant::now() >= due;
            if !is_due || is_sick(&self.problems(), self.link.local()) {
                continue;
            }
            checked = Some(holders.clone());
            let this = self.clone();
            let repair = tokio::task::spawn_blocking(move || this.controller.repair_deep_store(&holders));
            due = match report_join("deep-store-repair", repair.await) {
                Some(Ok(segments)) => {
                    if segments > 0 {
                        tracing::info!(segments, "restored copies to the deep store");
                    }
                    Instant::now() + REPAIR_INTERVAL
                }
                failed => {
                    if let Some(Err(error)) = failed {
                        tracing::warn!(error = %error_chain(&error), "cannot repair the deep store; will retry");
                    }
                    Instant::now() + REPAIR_RETRY
                }
            };
        }
    }
}
