//! Migrates hosts wave by wave. The job decides what is safe; executors pull the host steps and carry them out.
//!
//! ```text
//!   in place:      pending ─▶ draining ─▶ offered ─▶ running ─▶ returning ─▶ validating ─▶ done
//!                                                                   └─▶ replacing ─▶ replaced
//!   out of place:  pending ─▶ offered ─▶ running ─▶ returning ─▶ moving ─▶ validating ─▶ retiring ─▶ done
//! ```
//!
//! Each node has a phase of its own. The nodes of one host are claimed together, and share one step.

mod control;
pub mod executor;
mod hosts;
mod plan;
mod run;
mod steps;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::State;
use cluster_catalog::jobs::{Job, JobStatus, Signal, Transaction};
use cluster_catalog::topology::{ClaimChange, TopologyChange};
use cluster_types::{NodeId, Roles};
use serde::{Deserialize, Serialize};

pub use control::{Action, control, control_by_force};
pub use plan::{start, start_with};
pub(super) use run::step;
pub use steps::StepOptions;
pub use view::{describe, phase_counts};

use super::validation::Baseline;
use crate::{Error, Result};
use steps::Steps;

pub const KIND: &str = "migration";
pub const TENANT_KIND: &str = "tenantMigration";
const LOCK: &str = "the fleet";
/// The step of the root job that exists once a rollback was requested.
const ROLLBACK_STEP: &str = "rollback";
/// Keeps a transaction within the size of a log entry.
const WAVE_HOSTS_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    InPlace,
    OutOfPlace,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct MigrationRequest {
    pub mode: Mode,
    /// A node is migrated if it passes all three filters. An empty filter passes every node.
    pub roles: Roles,
    pub tenants: BTreeSet<String>,
    #[serde(skip_serializing)]
    pub instances: Vec<String>,
    pub max_hosts_per_wave: usize,
    pub observe_seconds: u32,
    pub latency_tolerance_percent: u32,
    pub return_timeout_seconds: u32,
    pub allow_downtime: bool,
    #[serde(skip_serializing)]
    pub dry_run: bool,
}

impl Default for MigrationRequest {
    fn default() -> MigrationRequest {
        MigrationRequest {
            mode: Mode::InPlace,
            roles: Roles::NONE,
            tenants: BTreeSet::new(),
            instances: Vec::new(),
            max_hosts_per_wave: WAVE_HOSTS_MAX,
            observe_seconds: 30,
            latency_tolerance_percent: 15,
            return_timeout_seconds: 900,
            allow_downtime: false,
            dry_run: false,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Params {
    options: MigrationRequest,
    /// The other nodes at the start, to tell them from those that join later.
    bystanders: BTreeSet<NodeId>,
    #[serde(default)]
    steps: Steps,
    /// Nodes that take part only because they share a host with a selected one.
    #[serde(default)]
    companions: BTreeSet<NodeId>,
}

#[derive(Serialize, Deserialize)]
struct TenantParams {
    tenant: String,
    nodes: Vec<NodeId>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Phase {
    #[default]
    Pending,
    Draining,
    Offered,
    Running,
    Returning,
    Moving,
    Validating,
    Retiring,
    Replacing,
    Failed,
    Done,
    Replaced,
    Skipped,
}

impl Phase {
    fn is_settled(self) -> bool {
        self >= Phase::Done
    }

    fn is_active(self) -> bool {
        Phase::Pending < self && self < Phase::Failed
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// A host's step in the job of its tenant. A host without one is pending.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Progress {
    phase: Phase,
    /// When the phase began, or the time of the executor's last heartbeat.
    since_ms: i64,
    /// Kept for the history, since the node may be removed.
    instance: String,
    zone: String,
    wave: u32,
    /// How often an executor has taken the host. It fences earlier executors.
    attempt: u32,
    /// Whether the host is being rolled back.
    undo: bool,
    /// Whether it has gone down during validation before.
    relapsed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    executor: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replacement: Option<NodeId>,
    /// The job that moves its data or removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    baseline: Option<Baseline>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_in: Option<Phase>,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    /// If the host is the unit. It is that of the first wave, since a new system image may change it.
    #[serde(skip_serializing_if = "Option::is_none")]
    host_id: Option<String>,
    /// The start time of the process that the step has to replace, until the node runs as another.
    #[serde(skip_serializing_if = "Option::is_none")]
    started_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    running: Option<RunningStep>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct RunningStep {
    began_ms: i64,
    /// The tokens of the other nodes on the host.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shared_with: Vec<String>,
    /// The next phase and the reason, once the executor has to stop the step. The claim stays until it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    revoked: Option<(Phase, String)>,
}

#[derive(Clone)]
struct Host<'a> {
    id: NodeId,
    tenant: &'a Job,
    progress: Progress,
}

impl<'a> Host<'a> {
    fn load(tenant: &'a Job, id: NodeId) -> Result<Host<'a>> {
        let progress = tenant.step(&format!("host/{id}")).map_err(unreadable)?.unwrap_or_default();
        Ok(Host { id, tenant, progress })
    }

    /// The node that is validated.
    fn subject(&self) -> NodeId {
        self.progress.replacement.unwrap_or(self.id)
    }

    fn name(&self, state: &State) -> String {
        if self.progress.instance.is_empty() {
            super::name(state.topology(), self.id)
        } else {
            self.progress.instance.clone()
        }
    }

    fn host_id<'s>(&'s self, state: &'s State) -> Option<&'s str> {
        self.progress.host_id.as_deref().or_else(|| Some(state.topology().node(self.id)?.host_id.as_str()))
    }

    /// Its step has ended, but may have scheduled a reboot that is yet to come.
    fn awaits_restart(&self, state: &State) -> bool {
        let Progress { phase, started_ms, .. } = self.progress;
        phase == Phase::Returning && started_ms.is_some() && state.topology().node(self.id).is_some_and(|node| node.up)
    }

    /// Such a node has joined or come back since the wave began.
    fn has_unclaimed_neighbour(&self, state: &State) -> bool {
        let (topology, Some(host_id)) = (state.topology(), &self.progress.host_id) else { return false };
        topology.nodes_on_host(host_id).any(|node| node.up && !topology.is_claimed(node.id))
            && topology.nodes_on_host(host_id).any(|node| topology.is_claimed(node.id))
    }

    fn checks_key(&self) -> String {
        format!("checks/{}", self.id)
    }

    fn entering(&self, phase: Phase, now_ms: i64) -> Progress {
        let failed_in = (phase == Phase::Failed).then_some(self.progress.phase);
        let baseline = self.progress.baseline.clone().filter(|_| !phase.is_settled());
        Progress {
            phase,
            since_ms: now_ms,
            job: None,
            failed_in,
            baseline,
            message: String::new(),
            running: self.progress.running.clone().filter(|_| phase == Phase::Running),
            ..self.progress.clone()
        }
    }

    fn revoked(&self) -> Option<&(Phase, String)> {
        self.progress.running.as_ref()?.revoked.as_ref()
    }

    /// Takes a running step from its executor.
    fn revoking(&self, then: Phase, reason: String) -> Progress {
        let message = format!("{reason}; waiting for its executor to stop the command");
        let running =
            RunningStep { revoked: Some((then, reason)), ..self.progress.running.clone().unwrap_or_default() };
        Progress { running: Some(running), message, ..self.progress.clone() }
    }

    /// The progress of a revoked step that has ended.
    fn after_revocation(&self, now_ms: i64) -> Option<Progress> {
        self.revoked().map(|(phase, reason)| self.entering(*phase, now_ms).because(reason))
    }

    /// Fails with a conflict if the host has changed since it was loaded.
    fn save(&self, state: &State, next: &Progress, changes: &mut Transaction) {
        let key = format!("host/{}", self.id);
        changes.expect_step(self.tenant, &key);
        changes.put_step(&self.tenant.id, key, next);
        if next.phase != self.progress.phase && (next.phase >= Phase::Running || !next.message.is_empty()) {
            let detail = if next.message.is_empty() { String::new() } else { format!(": {}", next.message) };
            changes.event(&self.tenant.id, format!("{} {}{detail}", self.name(state), next.phase.name()));
        }
        if !(Phase::Draining..=Phase::Returning).contains(&next.phase)
            && let Some(claim) = state.topology().claim_on(self.id).filter(|claim| claim.job == self.tenant.parent)
        {
            changes.claim(ClaimChange::Release { id: claim.id.clone(), nodes: vec![self.id] });
        }
    }

    /// Stops moving data off the host, and lets it take new segments again.
    fn keep_in_service(&self, state: &State, changes: &mut Transaction) {
        if let Some(job) =
            self.progress.job.as_ref().and_then(|id| state.jobs().get(id)).filter(|job| !job.status.is_finished())
        {
            changes.signal(&job.id, Signal::Cancel);
        }
        if self.progress.replacement.is_some() && state.topology().node(self.id).is_some_and(|node| !node.enabled) {
            changes.topology(TopologyChange::SetEnabled { node: self.id, enabled: true });
        }
    }
}

impl Progress {
    fn because(self, message: impl std::fmt::Display) -> Progress {
        Progress { message: message.to_string().chars().take(500).collect(), ..self }
    }
}

struct Migration<'a> {
    job: &'a Job,
    options: MigrationRequest,
    steps: Steps,
    bystanders: BTreeSet<NodeId>,
    companions: BTreeSet<NodeId>,
    rollback: bool,
    /// One for each node, ordered by tenant.
    hosts: Vec<Host<'a>>,
    /// The positions in `hosts` of the nodes that share a step, selected ones first.
    units: Vec<Vec<usize>>,
    unit_of: BTreeMap<NodeId, usize>,
    /// By job id.
    tenant_names: BTreeMap<&'a str, String>,
}

impl<'a> Migration<'a> {
    fn load(state: &'a State, id: &str) -> Result<Migration<'a>> {
        let job = find(state, id)?;
        let Params { options, bystanders, steps, companions } = job.params().map_err(unreadable)?;
        let (mut hosts, mut tenant_names) = (Vec::new(), BTreeMap::new());
        for child in state.jobs().children(id).filter(|child| child.kind == TENANT_KIND) {
            let TenantParams { tenant, nodes } = child.params().map_err(unreadable)?;
            tenant_names.insert(child.id.as_str(), tenant);
            for node in nodes {
                hosts.push(Host::load(child, node)?);
            }
        }
        let mut units = steps.unit.group(hosts.iter().map(|host| host.host_id(state)).zip(0_usize..));
        let positions = units.iter().enumerate().flat_map(|(unit, members)| members.iter().map(move |at| (*at, unit)));
        let unit_of = positions.map(|(at, unit)| (hosts[at].id, unit)).collect();
        units.iter_mut().for_each(|unit| unit.sort_by_key(|at| companions.contains(&hosts[*at].id)));
        Ok(Migration {
            job,
            options,
            steps,
            companions,
            units,
            unit_of,
            bystanders,
            rollback: job.steps(ROLLBACK_STEP).next().is_some(),
            hosts,
            tenant_names,
        })
    }

    fn units(&self) -> impl Iterator<Item = Vec<&Host<'a>>> {
        self.units.iter().map(|unit| unit.iter().map(|at| &self.hosts[*at]).collect())
    }

    /// The other nodes that share the step of this one.
    fn neighbours(&self, host: &Host<'_>) -> impl Iterator<Item = &Host<'a>> + use<'_, 'a> {
        let id = host.id;
        self.units[self.unit_of[&id]].iter().map(|at| &self.hosts[*at]).filter(move |other| other.id != id)
    }

    fn in_phase(&self, phase: Phase) -> impl Iterator<Item = &Host<'a>> {
        self.hosts.iter().filter(move |host| host.progress.phase == phase)
    }

    fn tenants(&self) -> impl Iterator<Item = (&'a Job, &[Host<'a>])> {
        self.hosts.chunk_by(|a, b| a.tenant.id == b.tenant.id).map(|hosts| (hosts[0].tenant, hosts))
    }

    fn wave(&self) -> u32 {
        self.hosts.iter().map(|host| host.progress.wave).max().unwrap_or(0)
    }
}

fn find<'a>(state: &'a State, id: &str) -> Result<&'a Job> {
    state.jobs().get(id).filter(|job| job.kind == KIND).ok_or_else(|| Error::not_found("migration", id, None))
}

fn unreadable(error: serde_json::Error) -> Error {
    Error::Unsupported(format!("this version cannot read the migration ({error}); upgrade the controller"))
}

pub(super) fn refuse_overlap(state: &State, what: &str) -> Result<()> {
    let Some(job) = state.jobs().lock_holder(LOCK) else { return Ok(()) };
    let remedy = match job.status {
        JobStatus::Cancelling => format!("run `gamay jobs wait {}`", job.id),
        _ => "wait for the migration, or run `gamay migrate cancel`".to_owned(),
    };
    Err(Error::Refused(format!(
        "{what} is refused because migration `{}` is {} ({} of {} hosts), and it would change the peers that hosts are \
         validated against; {remedy}",
        job.id, job.status, job.done, job.total
    )))
}

/// Ends the job of a tenant whose migration has failed.
pub(super) fn end_orphan(state: &State, job: &Job, changes: &mut Transaction) {
    if job.parent.as_ref().and_then(|id| state.jobs().get(id)).is_none_or(|parent| parent.status.is_finished()) {
        changes.set_status(&job.id, JobStatus::Cancelled, "");
    }
}
