//! The protocol with which executors take host steps, keep them, and report their results.

use cluster_catalog::State;
use cluster_catalog::jobs::{JobStatus, Transaction};
use cluster_catalog::topology::Node;
use cluster_placement::tenants::parse_tag;
use cluster_types::NodeId;
use serde::{Deserialize, Serialize};

use super::{Host, Migration, Mode, Phase, Progress, RunningStep, find};
use crate::fleet::{check_range, resolve_one};
use crate::jobs::Context;
use crate::{Error, Result};

/// Without a heartbeat for this long, the step is offered again.
pub(super) const LEASE_MS: i64 = 60_000;
const TASKS_MAX: usize = 256;
const EXECUTOR_BYTES_MAX: usize = 100;

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TaskRequest {
    /// Unique among the executors.
    pub executor: String,
    /// How many tasks it wants to hold at once. The default is 1.
    pub max_tasks: Option<usize>,
    /// Limits the tasks to `migrate`, `provision` or `rollback`.
    pub actions: Option<Vec<TaskAction>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TaskAction {
    Migrate,
    Provision,
    Rollback,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Task {
    pub token: String,
    pub action: TaskAction,
    pub instance: String,
    pub node_id: NodeId,
    pub host_id: String,
    pub host: String,
    /// Comma-separated.
    pub role: String,
    pub zone: String,
    pub tenant: String,
    pub lease_seconds: i64,
    /// As the heartbeat's answer.
    pub may_stop: bool,
    /// All nodes that the step covers. The fields above describe the first.
    pub instances: Vec<TaskInstance>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TaskInstance {
    pub instance: String,
    pub node_id: NodeId,
    pub role: String,
    pub tenant: String,
    /// False for a node that is claimed only because it shares the host.
    pub selected: bool,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TaskResult {
    pub success: bool,
    pub message: Option<String>,
    /// The instance that a `provision` step has added.
    pub replacement: Option<String>,
}

/// Returns all the tasks that the executor holds, so a lost response loses none.
pub fn take(context: Context<'_>, id: &str, request: &TaskRequest) -> Result<(Transaction, Vec<Task>)> {
    let (state, wanted) = (context.state, request.max_tasks.unwrap_or(1));
    check_range("maxTasks", wanted, 1, TASKS_MAX)?;
    check_range("the length of executor", request.executor.len(), 1, EXECUTOR_BYTES_MAX)?;
    let migration = Migration::load(state, id)?;
    let is_held = |host: &Host<'_>| {
        let Progress { phase, executor, .. } = &host.progress;
        *phase == Phase::Running && executor.as_ref() == Some(&request.executor) && host.revoked().is_none()
    };
    let held = migration.units().map(|nodes| nodes.into_iter().filter(|host| is_held(host)).collect::<Vec<_>>());
    let mut tasks: Vec<Task> = held.filter_map(|nodes| migration.task(state, &nodes, 0)).collect();
    let proceeds = migration.job.status == JobStatus::Running && migration.in_phase(Phase::Failed).next().is_none();
    let may_start = |host: &&Host<'_>| {
        proceeds
            && host.progress.phase == Phase::Offered
            && host.progress.undo == migration.rollback
            && (migration.options.mode == Mode::OutOfPlace || host.may_stop(state))
            && request.actions.as_ref().is_none_or(|actions| actions.contains(&migration.action(host)))
    };
    let mut changes = Transaction::on(migration.job);
    let offered = migration.units().filter_map(|mut nodes| {
        nodes.retain(|host| host.progress.phase <= Phase::Running);
        (!nodes.is_empty() && nodes.iter().all(may_start)).then_some(nodes)
    });
    for nodes in offered.take(wanted.saturating_sub(tasks.len())) {
        for host in &nodes {
            let shared_with = nodes.iter().filter(|other| other.id != host.id).map(|other| other.token(1)).collect();
            let next = Progress {
                attempt: host.progress.attempt + 1,
                executor: Some(request.executor.clone()),
                running: Some(RunningStep { began_ms: context.now_ms, shared_with, revoked: None }),
                ..host.entering(Phase::Running, context.now_ms)
            };
            host.save(state, &next, &mut changes);
        }
        tasks.extend(migration.task(state, &nodes, 1));
    }
    Ok((changes, tasks))
}

/// Extends the lease, and returns whether it is still safe to stop the host.
pub fn heartbeat(context: Context<'_>, id: &str, token: &str) -> Result<(Transaction, bool)> {
    let (host, mut changes) = (holder(context.state, id, token)?, Transaction::default());
    if host.progress.phase != Phase::Running {
        return Err(Error::Refused(format!("task `{token}` has ended")));
    }
    if let Some((_, reason)) = host.revoked() {
        return Err(Error::Refused(format!("task `{token}` was revoked ({reason}); stop its command, then report")));
    }
    let nodes = sharing_step(context.state, id, host);
    for host in &nodes {
        host.save(context.state, &host.entering(Phase::Running, context.now_ms), &mut changes);
    }
    Ok((changes, nodes.iter().all(|host| host.may_stop(context.state))))
}

/// Repeating a report changes nothing.
pub fn report(context: Context<'_>, id: &str, token: &str, result: &TaskResult) -> Result<Transaction> {
    let (host, mut changes) = (holder(context.state, id, token)?, Transaction::default());
    if host.progress.phase == Phase::Running {
        let replacement =
            result.replacement.as_ref().map(|name| check_replacement(context.state, id, &host, name)).transpose()?;
        let (phase, default) = if result.success { (Phase::Returning, "") } else { (Phase::Failed, "its step failed") };
        let message = result.message.as_deref().unwrap_or(default);
        for host in sharing_step(context.state, id, host) {
            let reported = || Progress { replacement, ..host.entering(phase, context.now_ms) }.because(message);
            host.save(context.state, &host.after_revocation(context.now_ms).unwrap_or_else(reported), &mut changes);
        }
    }
    Ok(changes)
}

/// The node, and the others on its host that are still in the same step.
fn sharing_step<'a>(state: &'a State, id: &str, host: Host<'a>) -> Vec<Host<'a>> {
    let tokens = host.progress.running.iter().flat_map(|step| &step.shared_with);
    let others = tokens.filter_map(|token| holder(state, id, token).ok());
    let mut nodes: Vec<_> = others.filter(|other| other.progress.phase == Phase::Running).collect();
    nodes.push(host);
    nodes
}

fn check_replacement(state: &State, id: &str, host: &Host<'_>, name: &str) -> Result<NodeId> {
    let (migration, new) = (Migration::load(state, id)?, resolve_one(state.topology(), name)?);
    let roles = |id| state.topology().node(id).map(|node| node.roles);
    let problem = if migration.options.mode == Mode::InPlace {
        "this migration is in place"
    } else if migration.hosts.iter().any(|other| other.id == new || other.subject() == new) {
        "it is part of the migration already"
    } else if roles(new) != roles(host.id) {
        "its roles differ"
    } else {
        return Ok(new);
    };
    Err(Error::Invalid(format!("`{name}` cannot replace {}: {problem}", host.name(state))))
}

/// A token is the number of the tenant's job, the node id and the attempt.
fn holder<'a>(state: &'a State, id: &str, token: &str) -> Result<Host<'a>> {
    find(state, id)?;
    let unknown = || Error::not_found("task", token, None);
    let numbers: Vec<u64> = token.split('-').map(str::parse).collect::<Result<_, _>>().map_err(|_| unknown())?;
    let [tenant, node, attempt] = numbers[..] else { return Err(unknown()) };
    let host = Host::load(state.jobs().get(&format!("{id}.{tenant}")).ok_or_else(unknown)?, NodeId(node))?;
    if u64::from(host.progress.attempt) != attempt || host.progress.executor.is_none() {
        return Err(Error::Refused(format!(
            "the lease of task `{token}` has expired; stop working on the host and ask for tasks again"
        )));
    }
    Ok(host)
}

impl Host<'_> {
    pub(super) fn may_stop(&self, state: &State) -> bool {
        self.revoked().is_none()
            && (state.topology().is_stoppable(self.id) || state.topology().is_removed(self.id))
            && !self.has_unclaimed_neighbour(state)
    }

    /// Of the attempt that is `ahead` of the latest.
    fn token(&self, ahead: u32) -> String {
        let tenant = self.tenant.id.rsplit('.').next().unwrap_or_default();
        format!("{tenant}-{}-{}", self.id, self.progress.attempt + ahead)
    }
}

fn tenant_of(node: &Node) -> String {
    node.tags.iter().find_map(|tag| parse_tag(tag)).map_or("", |(tenant, _)| tenant).to_owned()
}

impl Migration<'_> {
    fn action(&self, host: &Host<'_>) -> TaskAction {
        match self.options.mode {
            Mode::OutOfPlace => TaskAction::Provision,
            Mode::InPlace if host.progress.undo => TaskAction::Rollback,
            Mode::InPlace => TaskAction::Migrate,
        }
    }

    fn task(&self, state: &State, nodes: &[&Host<'_>], ahead: u32) -> Option<Task> {
        let known = || nodes.iter().filter_map(|host| Some((*host, state.topology().node(host.id)?)));
        let describe = |(host, node): (&Host<'_>, &Node)| TaskInstance {
            instance: host.name(state),
            node_id: host.id,
            role: node.roles.to_string(),
            tenant: tenant_of(node),
            selected: !self.companions.contains(&host.id),
        };
        let (host, node) = known().next()?;
        Some(Task {
            token: nodes[0].token(ahead),
            action: self.action(host),
            instance: host.name(state),
            node_id: host.id,
            host_id: node.host_id.clone(),
            host: node.address.ip.to_string(),
            role: node.roles.to_string(),
            zone: node.zone.clone(),
            tenant: tenant_of(node),
            lease_seconds: LEASE_MS / 1000,
            may_stop: nodes.iter().all(|host| host.may_stop(state)),
            instances: known().map(describe).collect(),
        })
    }
}
