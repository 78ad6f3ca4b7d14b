//! Selects the hosts of a migration and divides them into waves.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::jobs::{JobSpec, Transaction};
use cluster_catalog::topology::Node;
use cluster_placement::tenants::parse_tag;
use cluster_types::{NodeId, NodeRole, Roles};
use serde_json::{Value, json};

use super::{KIND, LOCK, MigrationRequest, Mode, Params, TENANT_KIND, TenantParams, WAVE_HOSTS_MAX, refuse_overlap};
use crate::fleet::{Gate, Waivers, check_range, claims, instance, moves, name, resolve, some_names};
use crate::{Error, Result};

/// Stands in as the tenant of controllers and spares.
const NO_TENANT: &str = "(no tenant)";
const SECONDS_MAX: u32 = 24 * 3600;

/// A tenant and a role. Each has its own canary.
pub(super) type Group<'a> = (&'a str, Option<NodeRole>);

pub(super) struct Wave<'a> {
    pub zone: &'a str,
    pub nodes: BTreeSet<NodeId>,
    pub canaries: usize,
}

pub(super) fn group<'a>(tenant: &'a str, node: &Node) -> Group<'a> {
    (tenant, node.roles.iter().next())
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
        pending: &[(Group<'a>, &'a Node)],
        proven: Option<&BTreeSet<Group<'a>>>,
    ) -> Result<Wave<'a>, String> {
        let stage = |(group, node): &(Group<'a>, &'a Node)| (group.1, node.zone.as_str());
        let first = if proven.is_some() { pending.iter().map(stage).min() } else { pending.iter().map(stage).max() };
        let candidates = || pending.iter().filter(|host| Some(stage(host)) == first);
        let mut safe: BTreeSet<NodeId> = candidates().map(|(_, node)| node.id).collect();
        if self.mode == Mode::InPlace {
            let mut verdict = gate.verdict(safe, self.waivers());
            if let Some((id, denial)) = verdict.denied.pop_first().filter(|_| verdict.approved.is_empty()) {
                return Err(format!("{} cannot stop: {}", name(gate.topology, id), denial.reason));
            }
            safe = verdict.approved;
        }
        let mut canaries = BTreeSet::new();
        let chosen = candidates().filter(|(group, node)| {
            safe.contains(&node.id) && (proven.is_none_or(|proven| proven.contains(group)) || canaries.insert(*group))
        });
        let nodes = chosen.take(self.max_hosts_per_wave).map(|(_, node)| node.id).collect();
        Ok(Wave { zone: first.map_or("", |(_, zone)| zone), nodes, canaries: canaries.len() })
    }

    fn select<'a>(&self, gate: &Gate<'a>) -> Result<Vec<(Group<'a>, &'a Node)>> {
        let named = resolve(gate.topology, &self.instances)?;
        let tenants = |node: &'a Node| node.tags.iter().filter_map(|tag| parse_tag(tag)).map(|(tenant, _)| tenant);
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
        Ok(selected.map(|node| (group(tenants(node).next().unwrap_or(NO_TENANT), node), node)).collect())
    }

    /// Refuses what waiting cannot fix, and returns warnings.
    fn check(&self, gate: &Gate<'_>, hosts: &[(Group<'_>, &Node)]) -> Result<Vec<String>> {
        let nodes = || hosts.iter().map(|(_, node)| *node);
        if self.mode == Mode::OutOfPlace {
            let has_controllers = nodes().any(|node| node.roles.contains(NodeRole::Controller));
            return Ok(moves::local_store_warning(gate).filter(|_| has_controllers).into_iter().collect());
        }
        for node in nodes() {
            if let Some(denial) = gate.obstacle(node, self.waivers()).filter(|denial| denial.permanent) {
                return Err(Error::Refused(format!("{} can never stop safely: {}", instance(node), denial.reason)));
            }
        }
        let sole = claims::sole_holders(gate, nodes().map(|node| node.id));
        let effect =
            if self.allow_downtime { "will be unavailable meanwhile" } else { "will move to other servers first" };
        let warning = format!("the sole replicas on {} {effect}", some_names(gate.topology, sole.iter().copied()));
        Ok(sole.first().map(|_| warning).into_iter().collect())
    }

    /// The waves, if nothing fails.
    fn preview<'a>(
        &self,
        gate: &Gate<'_>,
        mut pending: Vec<(Group<'a>, &'a Node)>,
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
            let hosts: Vec<_> = pending.extract_if(.., |(_, node)| wave.nodes.contains(&node.id)).collect();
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
    let state = gate.context.state;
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
    let hosts = request.select(gate)?;
    if hosts.is_empty() {
        return Err(Error::Invalid(
            "no node has these roles, tenants and names; see `gamay cluster status`".to_owned(),
        ));
    }
    let mut warnings = request.check(gate, &hosts)?;
    let waves = request.preview(gate, hosts.clone(), &mut warnings)?;
    let id = (!request.dry_run).then(|| state.new_id(KIND));
    let changes = id.as_ref().map(|id| create(gate, id, request, &hosts)).unwrap_or_default();
    Ok((
        changes,
        json!({"jobId": id, "hosts": hosts.len(), "waves": waves, "warnings": warnings, "dryRun": request.dry_run}),
    ))
}

fn create(gate: &Gate<'_>, id: &str, request: &MigrationRequest, hosts: &[(Group<'_>, &Node)]) -> Transaction {
    let mut bystanders: BTreeSet<NodeId> = gate.topology.nodes().map(|node| node.id).collect();
    let mut tenants: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for ((tenant, _), node) in hosts {
        bystanders.remove(&node.id);
        tenants.entry(tenant).or_default().push(node.id);
    }
    let title = if request.mode == Mode::InPlace { "Migrate in place" } else { "Migrate out of place" };
    let mut changes = Transaction::default();
    changes.create(JobSpec::new(id, KIND, title, &Params { options: request.clone(), bystanders }).locking(LOCK));
    for (number, (tenant, nodes)) in (1..).zip(tenants) {
        let params = TenantParams { tenant: tenant.to_owned(), nodes };
        changes.create(
            JobSpec::new(format!("{id}.{number}"), TENANT_KIND, format!("Migrate {tenant}"), &params).child_of(id),
        );
    }
    changes
}
