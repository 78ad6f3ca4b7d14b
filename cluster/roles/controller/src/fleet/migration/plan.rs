//! Selects the hosts of a migration and divides them into waves.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::jobs::{JobSpec, Transaction};
use cluster_catalog::topology::Node;
use cluster_placement::tenants::parse_tag;
use cluster_types::{NodeId, NodeRole, Roles, feature_level};
use serde_json::{Value, json};

use super::steps::{Steps, Unit};
use super::{
    KIND, LOCK, MigrationRequest, Mode, Params, StepOptions, TENANT_KIND, TenantParams, WAVE_HOSTS_MAX, refuse_overlap,
};
use crate::fleet::{Gate, Waivers, check_range, claims, instance, moves, name, resolve, some_names};
use crate::{Error, Result};

/// Stands in as the tenant of controllers and spares.
const NO_TENANT: &str = "(no tenant)";
const BY_INSTANCE: &str = "if your command stops only one node, pass --unit instance";
const SECONDS_MAX: u32 = 24 * 3600;

/// A tenant and a role. Each has its own canary.
pub(super) type Group<'a> = (&'a str, Option<NodeRole>);

/// The nodes that share a step.
pub(super) type Members<'a> = Vec<(Group<'a>, &'a Node)>;

pub(super) struct Wave<'a> {
    pub zone: &'a str,
    pub nodes: BTreeSet<NodeId>,
    pub hosts: usize,
    pub canaries: usize,
}

pub(super) fn group<'a>(tenant: &'a str, node: &Node) -> Group<'a> {
    (tenant, node.roles.iter().next())
}

fn tenants(node: &Node) -> impl Iterator<Item = &str> {
    node.tags.iter().filter_map(|tag| parse_tag(tag)).map(|(tenant, _)| tenant)
}

fn ids(members: &Members<'_>) -> Vec<NodeId> {
    members.iter().map(|(_, node)| node.id).collect()
}

/// Adds the other nodes on the hosts of the `selected` ones, if the host is the unit.
fn members<'a>(gate: &Gate<'a>, selected: &BTreeSet<NodeId>, unit: Unit) -> Vec<Members<'a>> {
    let member = |node: &'a Node| (group(tenants(node).next().unwrap_or(NO_TENANT), node), node);
    let mut units = unit.group(gate.topology.nodes().map(|node| (Some(node.host_id.as_str()), member(node))));
    units.retain(|members| members.iter().any(|(_, node)| selected.contains(&node.id)));
    units
}

impl MigrationRequest {
    pub(super) fn waivers(&self) -> Waivers {
        Waivers { downtime: self.allow_downtime, drain: true, retire: false }
    }

    /// Controllers go first, then brokers, then servers, each zone by zone. A group that is not `proven` contributes one
    /// host. Without `proven`, this is a rollback: the order is reversed and there are no canaries.
    pub(super) fn next_wave<'a>(
        &self,
        gate: &Gate<'_>,
        pending: &[Members<'a>],
        proven: Option<&BTreeSet<Group<'a>>>,
    ) -> Result<Wave<'a>, String> {
        let stage = |members: &Members<'a>| members.iter().map(|(group, node)| (group.1, node.zone.as_str())).min();
        let first = if proven.is_some() { pending.iter().map(stage).min() } else { pending.iter().map(stage).max() };
        let candidates = || pending.iter().filter(|host| Some(stage(host)) == first);
        let mut safe: BTreeSet<NodeId> = candidates().flat_map(ids).collect();
        if self.mode == Mode::InPlace {
            let mut verdict = gate.verdict_by_host(&candidates().map(ids).collect::<Vec<_>>(), self.waivers());
            if let Some((id, denial)) = verdict.denied.pop_first().filter(|_| verdict.approved.is_empty()) {
                return Err(format!("{} cannot stop: {}", name(gate.topology, id), denial.reason));
            }
            safe = verdict.approved;
        }
        let zone = first.flatten().map_or("", |(_, zone)| zone);
        let (mut wave, mut on_trial) = (Wave { zone, nodes: BTreeSet::new(), hosts: 0, canaries: 0 }, BTreeSet::new());
        for members in candidates().filter(|members| members.iter().all(|(_, node)| safe.contains(&node.id))) {
            if wave.hosts == self.max_hosts_per_wave || wave.nodes.len() >= WAVE_HOSTS_MAX {
                break;
            }
            let groups = members.iter().map(|(group, _)| *group);
            let unproven: BTreeSet<_> =
                groups.filter(|group| proven.is_some_and(|proven| !proven.contains(group))).collect();
            if on_trial.is_disjoint(&unproven) {
                (wave.hosts, wave.canaries) = (wave.hosts + 1, wave.canaries + usize::from(!unproven.is_empty()));
                wave.nodes.extend(ids(members));
                on_trial.extend(unproven);
            }
        }
        Ok(wave)
    }

    fn select(&self, gate: &Gate<'_>) -> Result<BTreeSet<NodeId>> {
        let named = resolve(gate.topology, &self.instances)?;
        let known: BTreeSet<&str> = gate.topology.nodes().flat_map(tenants).collect();
        if let Some(unknown) = self.tenants.iter().find(|tenant| !known.contains(tenant.as_str())) {
            return Err(Error::not_found(
                "tenant",
                unknown,
                cluster_types::did_you_mean(unknown, known.iter().copied()),
            ));
        }
        let selected = gate.topology.nodes().filter(|node| {
            (self.roles == Roles::NONE || self.roles.intersects(node.roles))
                && (self.tenants.is_empty() || tenants(node).any(|tenant| self.tenants.contains(tenant)))
                && (named.contains_key(&node.id)
                    || named.is_empty() && !(self.mode == Mode::OutOfPlace && is_spare(node)))
        });
        Ok(selected.map(|node| node.id).collect())
    }

    /// Refuses what waiting cannot fix, and returns warnings.
    fn check(&self, gate: &Gate<'_>, hosts: &[Members<'_>], companions: &BTreeSet<NodeId>) -> Result<Vec<String>> {
        let nodes = || hosts.iter().flatten().map(|(_, node)| *node);
        if self.mode == Mode::OutOfPlace {
            let has_controllers = nodes().any(|node| node.roles.contains(NodeRole::Controller));
            return Ok(moves::local_store_warning(gate).filter(|_| has_controllers).into_iter().collect());
        }
        for node in nodes() {
            if let Some(denial) = gate.obstacle(node, self.waivers()).filter(|denial| denial.permanent) {
                let hint = if companions.contains(&node.id) {
                    format!(". It shares a host with a selected node; {BY_INSTANCE}")
                } else {
                    String::new()
                };
                return Err(Error::Refused(format!(
                    "{} can never stop safely: {}{hint}",
                    instance(node),
                    denial.reason
                )));
            }
        }
        for members in hosts.iter().filter(|members| members.len() > 1) {
            let is_split = members.iter().any(|(_, node)| node.zone != members[0].1.zone);
            let split = is_split.then(|| "its nodes are in different zones".to_owned());
            if let Some(reason) = split.or_else(|| gate.joint_obstacle(&ids(members), self.waivers())) {
                let host = &members[0].1.host_id;
                return Err(Error::Refused(format!("host `{host}` can never stop safely: {reason}; {BY_INSTANCE}")));
            }
        }
        let sole = claims::sole_holders(gate, nodes().map(|node| node.id));
        let effect =
            if self.allow_downtime { "will be unavailable meanwhile" } else { "will move to other servers first" };
        let warning = format!("the sole replicas on {} {effect}", some_names(gate.topology, sole.iter().copied()));
        let shared =
            format!("also claimed, for sharing a host: {}", some_names(gate.topology, companions.iter().copied()));
        Ok(sole.first().map(|_| warning).into_iter().chain(companions.first().map(|_| shared)).collect())
    }

    /// The waves, if nothing fails.
    fn preview<'a>(
        &self,
        gate: &Gate<'_>,
        mut pending: Vec<Members<'a>>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Value>> {
        let (mut waves, mut proven) = (Vec::new(), BTreeSet::new());
        while !pending.is_empty() {
            let wave = match self.next_wave(gate, &pending, Some(&proven)) {
                Ok(wave) => wave,
                Err(reason) => {
                    warnings.push(format!("wave {} would have to wait, because {reason}", waves.len() + 1));
                    break;
                }
            };
            let moved = claims::sole_holders(gate, wave.nodes.iter().copied());
            if self.mode == Mode::InPlace && !self.allow_downtime && !moved.is_empty() {
                let refuse = |reason| Error::Refused(format!("{reason}. Or pass --allow-downtime"));
                moves::preview(gate, Transaction::default(), &moves::drain(&moved)).map_err(refuse)?;
            }
            let hosts: Vec<_> =
                pending.extract_if(.., |members| wave.nodes.contains(&members[0].1.id)).flatten().collect();
            proven.extend(hosts.iter().map(|(group, _)| *group));
            let instances: Value = hosts.iter().map(|(_, node)| instance(node)).collect();
            waves.push(
                json!({"wave": waves.len() + 1, "zone": wave.zone, "canaries": wave.canaries, "instances": instances}),
            );
        }
        Ok(waves)
    }
}

/// A broker or server without tags.
pub(super) fn is_spare(node: &Node) -> bool {
    !node.roles.intersects(Roles::CONTROLLER.with(NodeRole::Minion))
        && node.tags.iter().all(|tag| parse_tag(tag).is_none())
}

pub fn start(gate: &Gate<'_>, request: &MigrationRequest) -> Result<(Transaction, Value)> {
    start_with(gate, request, StepOptions::default())
}

pub fn start_with(gate: &Gate<'_>, request: &MigrationRequest, steps: StepOptions) -> Result<(Transaction, Value)> {
    let (state, steps) = (gate.context.state, steps.resolve(request.mode)?);
    check_range("maxHostsPerWave", request.max_hosts_per_wave, 1, WAVE_HOSTS_MAX)?;
    check_range("observeSeconds", request.observe_seconds, 0, SECONDS_MAX)?;
    check_range("returnTimeoutSeconds", request.return_timeout_seconds, 1, SECONDS_MAX)?;
    check_range("latencyTolerancePercent", request.latency_tolerance_percent, 1, 1_000)?;
    if request.allow_downtime && request.mode == Mode::OutOfPlace {
        return Err(Error::Invalid("allowDowntime applies only to a migration in place".to_owned()));
    }
    refuse_overlap(state, "another migration or deploy")?;
    if let Some(claim) = claims::running_deploy(state) {
        return Err(Error::Refused(format!(
            "a deploy holds claim `{}` ({}); wait until it ends",
            claim.id, claim.reason
        )));
    }
    let selected = request.select(gate)?;
    let hosts = members(gate, &selected, steps.unit);
    let companions = hosts.iter().flat_map(ids).filter(|id| !selected.contains(id)).collect();
    if hosts.is_empty() {
        return Err(Error::Invalid(
            "no node has these roles, tenants and names; see `gamay cluster status`".to_owned(),
        ));
    }
    let mut warnings = request.check(gate, &hosts, &companions)?;
    if state.feature_level() < feature_level::HOST_STEPS {
        let remedy = "upgrade all nodes and run `gamay cluster finalize`";
        if let Some(members) = hosts.iter().find(|members| members.len() > 1) {
            let host = &members[0].1.host_id;
            return Err(Error::Refused(format!(
                "an older controller would give each node of host `{host}` a step of its own; {remedy}, or {BY_INSTANCE}"
            )));
        }
        warnings.push(format!(
            "an older controller neither waits for a restart nor times a step out; to rule that out, {remedy}"
        ));
    }
    let waves = request.preview(gate, hosts.clone(), &mut warnings)?;
    let id = (!request.dry_run).then(|| state.new_id(KIND));
    let changes = id.as_ref().map(|id| create(gate, id, request, steps, &hosts, companions)).unwrap_or_default();
    Ok((
        changes,
        json!({"jobId": id, "hosts": hosts.len(), "waves": waves, "warnings": warnings, "dryRun": request.dry_run}),
    ))
}

fn create(
    gate: &Gate<'_>,
    id: &str,
    request: &MigrationRequest,
    steps: Steps,
    hosts: &[Members<'_>],
    companions: BTreeSet<NodeId>,
) -> Transaction {
    let mut bystanders: BTreeSet<NodeId> = gate.topology.nodes().map(|node| node.id).collect();
    let mut tenants: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for ((tenant, _), node) in hosts.iter().flatten() {
        bystanders.remove(&node.id);
        tenants.entry(tenant).or_default().push(node.id);
    }
    let title = if request.mode == Mode::InPlace { "Migrate in place" } else { "Migrate out of place" };
    let mut changes = Transaction::default();
    let params = Params { options: request.clone(), bystanders, steps, companions };
    changes.create(JobSpec::new(id, KIND, title, &params).locking(LOCK));
    for (number, (tenant, nodes)) in (1..).zip(tenants) {
        let params = TenantParams { tenant: tenant.to_owned(), nodes };
        changes.create(
            JobSpec::new(format!("{id}.{number}"), TENANT_KIND, format!("Migrate {tenant}"), &params).child_of(id),
        );
    }
    changes
}
