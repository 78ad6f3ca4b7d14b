//! Removes nodes for good: moves their replicas away, claims them, waits until they have shut down, and deletes them.

use std::collections::BTreeSet;

use cluster_catalog::jobs::{Job, JobSpec, JobStatus, Transaction};
use cluster_catalog::topology::{Node, TopologyChange};
use cluster_health::Witnesses;
use cluster_placement::pools::parse_pool_tag;
use cluster_placement::rebalance::Evacuation;
use cluster_placement::tenants::parse_tag;
use cluster_types::{NodeId, NodeRole};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Gate, Waivers, check_range, claims, instance, moves, name, resolve, resolve_one, some_names};
use crate::jobs::StepResult;
use crate::rebalance::Totals;
use crate::{Error, Result};

pub const KIND: &str = "decommission";
const NODES_MAX: usize = 500;
const RETIRE: Waivers = Waivers { downtime: false, drain: false, retire: true };

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct DecommissionRequest {
    pub instances: Vec<String>,
    /// Takes over the tags and replicas of a single instance.
    pub replacement: Option<String>,
    pub dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Decommission {
    nodes: BTreeSet<NodeId>,
    replacement: Option<NodeId>,
}

pub fn start(gate: &Gate<'_>, request: &DecommissionRequest) -> Result<(Transaction, Value)> {
    let replacement = request.replacement.as_ref().map(|name| resolve_one(gate.topology, name)).transpose()?;
    let nodes = resolve(gate.topology, &request.instances)?.into_keys().collect();
    let (plan, id) = (Decommission { nodes, replacement }, gate.context.state.new_id(KIND));
    check_range("the number of instances", plan.nodes.len(), 1, if replacement.is_some() { 1 } else { NODES_MAX })?;
    let mut changes = Transaction::default();
    let moves = plan.create(gate, &id, None, &mut changes).map_err(Error::Refused)?;
    let response = json!({
        "jobId": (!request.dry_run).then_some(id),
        "instances": plan.present(gate).map(instance).collect::<Value>(),
        "moves": moves,
        "warnings": plan.warnings(gate),
        "dryRun": request.dry_run,
    });
    Ok((if request.dry_run { Transaction::default() } else { changes }, response))
}

impl Decommission {
    pub(super) fn of(old: NodeId, new: Option<NodeId>) -> Decommission {
        Decommission { nodes: [old].into(), replacement: new }
    }

    /// Adds the job to `changes` and returns what will move, or says why that is impossible.
    pub(super) fn create(
        &self,
        gate: &Gate<'_>,
        id: &str,
        parent: Option<&str>,
        changes: &mut Transaction,
    ) -> Result<Totals, String> {
        let verb = if self.replacement.is_none() { "Decommission" } else { "Replace" };
        let mut spec =
            JobSpec::new(id, KIND, format!("{verb} {}", some_names(gate.topology, self.nodes.iter().copied())), self);
        spec.parent = parent.map(str::to_owned);
        spec.locks = self.nodes.iter().chain(&self.replacement).map(|node| format!("node {node}")).collect();
        gate.context.state.jobs().check_locks(&spec).map_err(|locked| locked.to_string())?;
        self.present(gate).try_for_each(|node| self.check(gate, node))?;
        let moves = moves::preview(gate, self.preparation(gate), &self.evacuation(gate))?;
        changes.create(spec);
        changes.ops.extend(self.preparation(gate).ops);
        Ok(moves)
    }

    fn check(&self, gate: &Gate<'_>, old: &Node) -> Result<(), String> {
        let all_leave = |ids: &Vec<NodeId>| ids.iter().all(|id| self.nodes.contains(id));
        let is_broker_tag = |tag: &&String| parse_tag(tag).is_some_and(|(_, role)| role == NodeRole::Broker);
        let last_broker =
            old.tags.iter().filter(is_broker_tag).find(|tag| gate.tagged.get(tag.as_str()).is_some_and(all_leave));
        let problem = match (self.replacement(gate), last_broker) {
            (Some(new), _) if self.nodes.contains(&new.id) => {
                "its replacement is being removed too; name the old node by its node id".to_owned()
            }
            (Some(new), _) if !new.up || !new.enabled => {
                format!("{} is down or disabled; start and enable it", instance(new))
            }
            (Some(new), _) if !old.roles.iter().all(|role| new.roles.contains(role)) => {
                format!("{} does not have the roles {}; join a node that does", instance(new), old.roles)
            }
            (None, _) if old.roles.contains(NodeRole::Controller) && all_leave(&gate.controllers) => {
                "no controller would remain; add one first".to_owned()
            }
            (None, Some(tag)) => format!("no broker with the tag `{tag}` would remain; add one, or remove the tag"),
            _ => return Ok(()),
        };
        Err(format!("cannot remove {}: {problem}", instance(old)))
    }

    fn warnings(&self, gate: &Gate<'_>) -> Vec<String> {
        let remaining = gate.controllers.iter().filter(|id| !self.nodes.contains(id)).count();
        let mut warnings = Vec::new();
        if remaining < gate.controllers.len() {
            warnings.extend(
                (remaining < 3).then(|| "with fewer than three controllers, one failure stops all changes".to_owned()),
            );
            warnings.extend(moves::local_store_warning(gate));
        }
        warnings
    }

    fn present<'a>(&'a self, gate: &Gate<'a>) -> impl Iterator<Item = &'a Node> + use<'a> {
        let topology = gate.topology;
        self.nodes.iter().filter_map(move |id| topology.node(*id))
    }

    fn replacement<'a>(&self, gate: &Gate<'a>) -> Option<&'a Node> {
        gate.topology.node(self.replacement?)
    }

    /// Two replicas cannot share a host, so such a node is removed first and the repair fills its successor.
    fn is_reinstalled(&self, gate: &Gate<'_>, old: &Node) -> bool {
        !gate.is_running(old) && self.replacement(gate).is_some_and(|new| new.host_id == old.host_id)
    }

    /// Keeps new segments off the old servers, and gives their tags to the replacements.
    pub(super) fn preparation(&self, gate: &Gate<'_>) -> Transaction {
        let mut changes = Transaction::default();
        for old in self.present(gate) {
            if old.enabled && old.roles.contains(NodeRole::Server) {
                changes.topology(TopologyChange::SetEnabled { node: old.id, enabled: false });
            }
            let Some(new) = self.replacement(gate) else { continue };
            let in_use = gate.sets.of(new.id).next().is_some() || new.roles != old.roles;
            // A server that holds replicas keeps its pools.
            let pooled: Vec<_> = new.tags.iter().filter_map(|tag| Some(parse_pool_tag(tag)?.0)).collect();
            let mut given = old.tags.clone();
            given.retain(|tag| !in_use || parse_pool_tag(tag).is_none_or(|(of, _)| !pooled.contains(&of)));
            if !new.tags.is_superset(&given) {
                let tags = if in_use { &new.tags | &given } else { given };
                changes.topology(TopologyChange::SetTags(vec![(new.id, tags)]));
            }
        }
        changes
    }

    pub(super) fn evacuation(&self, gate: &Gate<'_>) -> Evacuation {
        let servers = self.present(gate).filter(|old| !self.is_reinstalled(gate, old)).map(|old| old.id).collect();
        let replacements = self.nodes.iter().copied().zip(self.replacement).collect();
        Evacuation { servers, replacements, sole_replicas_only: false }
    }

    /// Returns what the job is waiting for, or `None` once the nodes hold no data.
    fn move_data(&self, gate: &Gate<'_>, job: &Job, changes: &mut Transaction) -> Result<Option<String>, String> {
        let children: Vec<&Job> = gate.context.state.jobs().children(&job.id).collect();
        if let Some(child) = children.iter().find(|child| child.status != JobStatus::Done) {
            let status = format!("job `{}` is {}: {}", child.id, child.status, child.message);
            return if child.status.is_finished() { Err(status) } else { Ok(Some(status)) };
        }
        if self.present(gate).any(|old| gate.sets.of(old.id).any(|(_, set)| !set.is_only_a_log())) {
            moves::start(
                gate,
                &format!("{}.{}", job.id, children.len() + 1),
                Some(&job.id),
                self.evacuation(gate),
                changes,
            );
        }
        // The embedded log of a dead server cannot move. It is replaced after the removal.
        let is_up = |id: NodeId| gate.topology.node(id).is_some_and(|node| gate.is_running(node));
        let held = self
            .nodes
            .iter()
            .find_map(|id| Some((*id, gate.sets.of(*id).find(|(_, set)| !set.is_only_a_log() || is_up(*id))?.0)));
        Ok(held.map(|(id, table)| format!("{} still holds data of table `{}`", name(gate.topology, id), table.name)))
    }

    fn retire(&self, gate: &Gate<'_>, job: &Job, changes: &mut Transaction) -> String {
        let (running, stopped): (Vec<&Node>, Vec<&Node>) = self.present(gate).partition(|node| gate.is_running(node));
        let (witnesses, stopped): (Vec<&Node>, Vec<&Node>) =
            stopped.into_iter().partition(|node| must_stay(gate, node));
        stopped.iter().for_each(|node| remove(job, node, changes));
        let (retiring, serving): (Vec<&Node>, Vec<&Node>) =
            running.into_iter().partition(|node| gate.topology.is_retiring(node.id));
        let mut verdict = gate.verdict(serving.iter().map(|node| node.id), RETIRE);
        if !verdict.approved.is_empty() {
            changes.claim(claims::grant_to_job(gate, job, verdict.approved, RETIRE));
        }
        let waiting = retiring.first().and_then(|node| {
            let reason = claims::waiting_for(gate, gate.topology.claim_on(node.id)?, node);
            Some((node.id, reason.unwrap_or_else(|| "it is shutting down".to_owned())))
        });
        let waiting = waiting.or_else(|| verdict.denied.pop_first().map(|(id, denial)| (id, denial.reason)));
        let waiting = waiting.or_else(|| Some((witnesses.first()?.id, claims::STILL_A_WITNESS.to_owned())));
        waiting.map(|(id, reason)| format!("{}: {reason}", name(gate.topology, id))).unwrap_or_default()
    }
}

pub(super) fn step(gate: &Gate<'_>, job: &Job, changes: &mut Transaction) -> StepResult {
    let (plan, jobs): (Decommission, _) = (job.params()?, gate.context.state.jobs());
    if job.status == JobStatus::Cancelling && jobs.children(&job.id).all(|child| child.status.is_finished()) {
        plan.present(gate)
            .for_each(|node| changes.topology(TopologyChange::SetEnabled { node: node.id, enabled: true }));
        changes.set_status(
            &job.id,
            JobStatus::Cancelled,
            "the remaining nodes are enabled; moved replicas stay where they are",
        );
    }
    if job.status != JobStatus::Running {
        return Ok(());
    }
    changes.ops.extend(plan.preparation(gate).ops);
    if let Some(old) = plan.present(gate).find(|old| plan.is_reinstalled(gate, old)) {
        if must_stay(gate, old) {
            let message = format!("{}: {}", name(gate.topology, old.id), claims::STILL_A_WITNESS);
            changes.progress(job, job.done, job.total, message);
        } else {
            remove(job, old, changes);
        }
        return Ok(());
    }
    let (nodes, left) = (plan.nodes.len() as u64, plan.present(gate).count() as u64);
    let (done, total) = jobs
        .children(&job.id)
        .fold((nodes - left, nodes), |(done, total), child| (done + child.done, total + child.total));
    let moving = plan.move_data(gate, job, changes)?;
    let finished = moving.is_none() && left == 0;
    let message = moving.unwrap_or_else(|| plan.retire(gate, job, changes));
    changes.progress(job, done, total, message);
    if finished {
        changes.set_status(&job.id, JobStatus::Done, "the nodes have stopped and were removed");
    }
    Ok(())
}

/// A node that is down may be running behind a partition, as a witness or as a broker that reaches most of them.
fn must_stay(gate: &Gate<'_>, node: &Node) -> bool {
    let is_running = |id| gate.topology.node(id).is_some_and(|node| gate.is_running(node));
    let is_broker = node.roles.contains(NodeRole::Broker) && !gate.topology.is_stoppable(node.id);
    Witnesses::is_needed(gate.context.state, node.id)
        || (is_broker && !Witnesses::of(gate.context.state).missing(is_running).is_empty())
}

fn remove(job: &Job, node: &Node, changes: &mut Transaction) {
    changes.topology(TopologyChange::RemoveNode(node.id));
    changes.event(&job.id, format!("removed {}", instance(node)));
}
