//! Takes hosts out of service safely: the maintenance gate, decommissioning and migration. Everything here is pure.

pub mod claims;
pub mod decommission;
mod gate;
pub mod migration;
mod moves;
mod probes;
mod replica_sets;
#[cfg(test)]
mod tests;
mod validation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use cluster_catalog::jobs::{Job, Transaction};
use cluster_catalog::topology::{Node, Topology};
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole};

pub use gate::{Cause, Denial, Gate, Verdict, Waivers};
pub use probes::{Probe, Probes, Reading};
pub use replica_sets::ReplicaSets;

use crate::jobs::{Context, Runner, StepResult};
use crate::{Error, Result};

/// Maintains the claims, and runs decommissions and migrations.
pub struct FleetRunner {
    sets: Arc<Mutex<ReplicaSets>>,
    probes: Arc<Mutex<Probes>>,
    /// Only one migration runs at a time.
    observation: Option<validation::Observation>,
}

impl FleetRunner {
    /// The caller answers the `probes` between steps.
    pub fn new(sets: Arc<Mutex<ReplicaSets>>, probes: Arc<Mutex<Probes>>) -> FleetRunner {
        FleetRunner { sets, probes, observation: None }
    }
}

impl Runner for FleetRunner {
    fn runs(&self, job: &Job) -> bool {
        job.format == 1 && [decommission::KIND, migration::KIND, migration::TENANT_KIND].contains(&job.kind.as_str())
    }

    fn step(&mut self, context: Context<'_>, job: &Job, changes: &mut Transaction) -> StepResult {
        // A wave spans all tenants, so the migration advances its children itself.
        if job.kind == migration::TENANT_KIND {
            migration::end_orphan(context.state, job, changes);
            return Ok(());
        }
        let (mut sets, mut probes) = (lock(&self.sets), lock(&self.probes));
        let gate = Gate::new(context, &mut sets, &probes.voters);
        match job.kind.as_str() {
            decommission::KIND => decommission::step(&gate, job, changes),
            _ => migration::step(&gate, &mut probes, &mut self.observation, job, changes),
        }
    }

    fn steps_while_paused(&self) -> bool {
        true
    }

    fn background(&mut self, context: Context<'_>) -> Vec<Transaction> {
        if context.state.topology().claims().next().is_none() {
            return Vec::new();
        }
        let (mut sets, mut probes) = (lock(&self.sets), lock(&self.probes));
        let gate = Gate::new(context, &mut sets, &probes.voters);
        context.state.topology().claims().map(|claim| claims::maintain(&gate, &mut probes, claim)).collect()
    }
}

/// The name of the node's first role, as in `gamay cluster status`.
fn instance(node: &Node) -> String {
    node.instance_name(node.roles.iter().next().unwrap_or(NodeRole::Server))
}

fn name(topology: &Topology, id: NodeId) -> String {
    topology.node(id).map_or_else(|| format!("node {id}"), instance)
}

/// Up to three names, for messages.
fn some_names(topology: &Topology, ids: impl IntoIterator<Item = NodeId>) -> String {
    let mut ids = ids.into_iter();
    let shown = ids.by_ref().take(3).map(|id| name(topology, id)).collect::<Vec<_>>().join(", ");
    match ids.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Finds nodes by instance name, node id or host id, and returns the name to show for each.
pub fn resolve(topology: &Topology, names: &[String]) -> Result<BTreeMap<NodeId, String>> {
    let wanted: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    let (mut named, mut hosted) = (BTreeMap::<String, &Node>::new(), BTreeMap::<&str, Vec<&Node>>::new());
    for node in topology.nodes() {
        let own = node.roles.iter().map(|role| node.instance_name(role)).chain([node.id.to_string()]);
        for name in own.filter(|name| wanted.contains(name.as_str())) {
            // A reinstalled host has the name of its predecessor until that is removed.
            let known = named.entry(name).or_insert(node);
            *known = std::cmp::max_by_key(*known, node, |node| (node.up, node.since_ms));
        }
        if wanted.contains(node.host_id.as_str()) {
            hosted.entry(&node.host_id).or_default().push(node);
        }
    }
    let mut found = BTreeMap::new();
    for name in names {
        match (named.get(name), hosted.get(name.as_str())) {
            (Some(node), _) => found.extend([(node.id, name.clone())]),
            (None, Some(nodes)) => found.extend(nodes.iter().map(|node| (node.id, instance(node)))),
            (None, None) => {
                let hint = "; see `gamay cluster status`".to_owned();
                return Err(Error::NotFound { what: "host or instance", name: name.clone(), hint });
            }
        }
    }
    Ok(found)
}

fn resolve_one(topology: &Topology, name: &str) -> Result<NodeId> {
    match resolve(topology, &[name.to_owned()])?.into_keys().collect::<Vec<_>>()[..] {
        [node] => Ok(node),
        _ => Err(Error::Invalid(format!("host `{name}` has several instances; name one of them"))),
    }
}

fn check_range<T: PartialOrd + std::fmt::Display>(what: &str, value: T, min: T, max: T) -> Result<()> {
    if min <= value && value <= max {
        return Ok(());
    }
    Err(Error::Invalid(format!("{what} must be between {min} and {max}, not {value}")))
}
