//! Grants claims, and decides when their nodes may stop.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::State;
use cluster_catalog::jobs::{Job, JobStatus, Transaction};
use cluster_catalog::topology::{CLAIM_NODES_MAX, Claim, ClaimChange, ClaimPhase, DEFAULT_TENANT, Grant, Node};
use cluster_health::Witnesses;
use cluster_placement::tenants::parse_tag;
use cluster_types::{NodeId, NodeRole, Roles};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Denial, Gate, Probes, Verdict, Waivers, check_range, instance, migration, moves, some_names};
use crate::settings::Settings;
use crate::{Error, Result};

const TTL_SECONDS_DEFAULT: u32 = 600;
const TTL_SECONDS_MAX: u32 = 7 * 24 * 3600;
const PROOF_MS: i64 = 1_000;
/// Queries that still run after this fail over when their server stops.
const IN_FLIGHT_WAIT_MS: i64 = 15_000;
/// A claim has at least this long to live while it drains.
const DRAIN_TTL_MS: i64 = 60_000;
const DEPLOY_PREFIX: &str = "deploy";

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct ClaimRequest {
    pub instances: Vec<String>,
    pub reason: Option<String>,
    pub ttl_seconds: Option<u32>,
    pub dry_run: bool,
    pub allow_downtime: bool,
    /// Moves sole replicas away instead of denying their servers.
    pub drain: bool,
    /// The stop changes software or configuration, which must not overlap with a migration.
    pub deploy: bool,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClaimResponse {
    pub(crate) claim_id: Option<String>,
    /// May stop now.
    pub(crate) approved: Vec<String>,
    /// Claimed, but data has to move first.
    pub(crate) draining: Vec<String>,
    pub(crate) denied: Vec<DeniedInstance>,
    pub(crate) expires_at_ms: Option<i64>,
    pub(crate) dry_run: bool,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct DeniedInstance {
    pub instance: String,
    #[serde(flatten)]
    pub denial: Denial,
}

pub(crate) struct Decision {
    pub claim: Option<String>,
    pub verdict: Verdict,
    /// The approved nodes whose sole replicas have to move.
    pub draining: BTreeSet<NodeId>,
    pub warnings: Vec<String>,
}

pub(crate) fn decide(gate: &Gate<'_>, request: &ClaimRequest, nodes: &[NodeId]) -> Result<(Transaction, Decision)> {
    let (state, ttl_ms) = (gate.context.state, ttl_ms(request.ttl_seconds)?);
    // Deployment tools may ask without naming hosts.
    check_range(
        "the number of instances",
        nodes.len(),
        usize::from(!(request.deploy && request.dry_run)),
        CLAIM_NODES_MAX,
    )?;
    if request.deploy {
        migration::refuse_overlap(state, "a deploy")?;
    }
    let waivers = Waivers { downtime: request.allow_downtime, drain: request.drain, retire: false };
    let verdict = gate.verdict_by_host(&group_named_hosts(gate, request, nodes), waivers);
    let draining = sole_holders(gate, verdict.approved.iter().copied().filter(|_| !request.allow_downtime));
    if !draining.is_empty() {
        moves::preview(gate, Transaction::default(), &moves::drain(&draining))
            .map_err(|reason| Error::Refused(format!("{reason}. Or pass --allow-downtime")))?;
    }
    let (mut changes, mut claim) = (Transaction::default(), None);
    if !request.dry_run && !verdict.approved.is_empty() {
        let id = claim.insert(state.new_id(if request.deploy { DEPLOY_PREFIX } else { "claim" })).clone();
        changes.claim(ClaimChange::Grant(Grant {
            id,
            reason: request.reason.clone().unwrap_or_else(|| "maintenance".to_owned()),
            job: None,
            allow_downtime: request.allow_downtime,
            retire: false,
            nodes: verdict.approved.clone(),
            // `confirm` sets the requested time once the drain is over.
            ttl_ms: Some(ttl_ms + DRAIN_TTL_MS + proof_ms(&gate.settings).max(gate.settings.broker_notice_ms as i64)),
            planned_at: state.applied_index(),
        }));
    }
    let warnings = unclaimed_neighbours(gate, nodes, &verdict.approved).into_iter().collect();
    Ok((changes, Decision { claim, verdict, draining, warnings }))
}

/// The nodes of a host that is named by its id stay together.
fn group_named_hosts(gate: &Gate<'_>, request: &ClaimRequest, nodes: &[NodeId]) -> Vec<Vec<NodeId>> {
    let (named, mut hosts) = (request.instances.iter().collect::<BTreeSet<_>>(), BTreeMap::<_, Vec<_>>::new());
    for node in nodes.iter().filter_map(|id| gate.topology.node(*id)) {
        let key = if named.contains(&node.host_id) { Ok(&node.host_id) } else { Err(node.id) };
        hosts.entry(key).or_default().push(node.id);
    }
    hosts.into_values().collect()
}

/// A warning if rebooting the host of an approved node would stop nodes that were not asked about.
fn unclaimed_neighbours(gate: &Gate<'_>, asked: &[NodeId], approved: &BTreeSet<NodeId>) -> Option<String> {
    let hosts: BTreeSet<_> =
        approved.iter().filter_map(|id| gate.topology.node(*id)).map(|node| &node.host_id).collect();
    let shares =
        |node: &&Node| hosts.contains(&node.host_id) && !asked.contains(&node.id) && gate.is_available(node.id);
    let others: Vec<&Node> = gate.topology.nodes().filter(shares).collect();
    Some(format!(
        "not claimed, but on the same hosts: {}. To stop a whole host, name its id, such as `{}`",
        some_names(gate.topology, others.iter().map(|node| node.id)),
        others.first()?.host_id
    ))
}

/// Starts the claim's time to live. Releases the `nodes` that may still not stop, and returns them with the reasons.
pub(crate) fn confirm(
    gate: &Gate<'_>,
    id: &str,
    nodes: &[NodeId],
    ttl_seconds: Option<u32>,
) -> Result<(Transaction, Vec<(NodeId, String)>)> {
    let (claim, mut changes) = (find(gate.context.state, id)?, renew(gate.context.state, id, ttl_seconds)?);
    let late: Vec<_> =
        nodes.iter().filter_map(|id| Some((*id, waiting_for(gate, claim, gate.topology.node(*id)?)?))).collect();
    changes.claim(ClaimChange::Release { id: id.to_owned(), nodes: late.iter().map(|(node, _)| *node).collect() });
    Ok((changes, late))
}

pub fn renew(state: &State, id: &str, ttl_seconds: Option<u32>) -> Result<Transaction> {
    let mut changes = Transaction::default();
    changes.claim(ClaimChange::Renew { id: operators_claim(state, id)?.id.clone(), ttl_ms: ttl_ms(ttl_seconds)? });
    Ok(changes)
}

/// Returns the named instances, or all, to service.
pub fn release(state: &State, id: &str, instances: &[String]) -> Result<(Transaction, Vec<String>)> {
    let (claim, named) = (operators_claim(state, id)?, super::resolve(state.topology(), instances)?);
    let nodes: Vec<_> =
        claim.nodes.keys().copied().filter(|node| named.is_empty() || named.contains_key(node)).collect();
    if nodes.is_empty() {
        return Err(Error::Invalid(format!("none of these instances is in claim `{id}`")));
    }
    let (mut changes, names) =
        (Transaction::default(), nodes.iter().map(|id| super::name(state.topology(), *id)).collect());
    changes.claim(ClaimChange::Release { id: id.to_owned(), nodes });
    Ok((changes, names))
}

pub fn find<'a>(state: &'a State, id: &str) -> Result<&'a Claim> {
    let hint = "; it has ended or expired, so request a new one before you stop a host".to_owned();
    state.topology().claim(id).ok_or_else(|| Error::NotFound { what: "claim", name: id.to_owned(), hint })
}

pub fn describe(gate: &Gate<'_>, claim: &Claim) -> Value {
    let nodes = || claim.nodes.keys().filter_map(|id| gate.topology.node(*id));
    let may_stop = |node: &&Node| waiting_for(gate, claim, node).is_none();
    let describe = |node: &Node| {
        let serving =
            gate.context.observed.servers.contains_key(&node.id) && gate.sets.missing_table(node.id).is_none();
        json!({"instance": instance(node), "nodeId": node.id, "hostId": node.host_id, "phase": claim.nodes[&node.id],
            "names": node.roles.iter().map(|role| node.instance_name(role)).collect::<Value>(),
            "waitingFor": waiting_for(gate, claim, node),
            "healthy": node.up && (serving || !node.roles.contains(NodeRole::Server))})
    };
    json!({
        "claimId": claim.id,
        "reason": claim.reason,
        "jobId": claim.job,
        "drainJobId": drains(gate, claim).last().map(|job| &job.id),
        "zone": nodes().next().map(|node| &node.zone),
        "createdAtMs": claim.created_ms,
        "expiresAtMs": claim.expires_ms,
        "approved": nodes().filter(may_stop).map(instance).collect::<Value>(),
        "instances": nodes().map(describe).collect::<Value>(),
    })
}

pub(super) const STILL_A_WITNESS: &str = "it is a witness until half of the witnesses confirm that it leaves; if most of \
                                          them are stopped for good, use `gamay cluster remove --force`";

/// Why a claimed node may not stop yet.
pub(super) fn waiting_for(gate: &Gate<'_>, claim: &Claim, node: &Node) -> Option<String> {
    match (obstacle(gate, claim, node), drains(gate, claim).last()) {
        (Some(_), Some(job)) if job.status != JobStatus::Done => {
            let status = format!("job `{}`, which moves its sole replicas, is {}: {}", job.id, job.status, job.message);
            Some(status.trim_end_matches(": ").to_owned())
        }
        (Some(denial), _) => Some(denial.reason),
        (None, _) if gate.topology.is_stoppable(node.id) => None,
        (None, _) if is_leaving_witness(gate, claim, node) => Some(STILL_A_WITNESS.to_owned()),
        (None, _) => Some("not every broker has confirmed that it routes elsewhere".to_owned()),
    }
}

pub(super) fn grant_to_job(gate: &Gate<'_>, job: &Job, nodes: BTreeSet<NodeId>, waivers: Waivers) -> ClaimChange {
    ClaimChange::Grant(Grant {
        id: gate.context.state.new_id("claim"),
        reason: format!("job {}", job.id),
        job: Some(job.id.clone()),
        allow_downtime: waivers.downtime,
        retire: waivers.retire,
        nodes,
        ttl_ms: None,
        planned_at: gate.context.state.applied_index(),
    })
}

pub(super) fn running_deploy(state: &State) -> Option<&Claim> {
    state.topology().claims().find(|claim| claim.id.starts_with(DEPLOY_PREFIX))
}

/// Expires the claim, or updates the phases of its nodes.
pub(super) fn maintain(gate: &Gate<'_>, probes: &mut Probes, claim: &Claim) -> Transaction {
    let (mut changes, now_ms) = (Transaction::default(), gate.context.now_ms);
    if claim.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms) {
        changes.claim(ClaimChange::Expire);
        return changes;
    }
    let moving = drains(gate, claim).any(|job| job.status == JobStatus::Running);
    if moving && claim.expires_ms.is_some_and(|expires_ms| expires_ms < now_ms + DRAIN_TTL_MS) {
        changes.claim(ClaimChange::Renew { id: claim.id.clone(), ttl_ms: 2 * DRAIN_TTL_MS });
    }
    let rerouted = claim.nodes.values().any(|phase| *phase == ClaimPhase::Draining) && is_rerouted(gate, probes, claim);
    let (mut stoppable, mut suspended) = (Vec::new(), Vec::new());
    for (node, phase) in claim.nodes.iter().filter_map(|(id, phase)| Some((gate.topology.node(*id)?, phase))) {
        match (phase, obstacle(gate, claim, node)) {
            (ClaimPhase::Draining, None) if is_leaving_witness(gate, claim, node) => {}
            (ClaimPhase::Stoppable, Some(_)) => suspended.push(node.id),
            (ClaimPhase::Suspended, None) => stoppable.push(node.id),
            (ClaimPhase::Draining, None) if rerouted && is_idle(gate, probes, claim, node) => stoppable.push(node.id),
            _ => {}
        }
    }
    for (nodes, phase) in [(stoppable, ClaimPhase::Stoppable), (suspended, ClaimPhase::Suspended)] {
        if !nodes.is_empty() {
            changes.claim(ClaimChange::SetPhase { id: claim.id.clone(), nodes, phase });
        }
    }
    let sole = sole_holders(gate, claim.nodes.keys().copied().filter(|_| !claim.allow_downtime));
    if !sole.is_empty() && drains(gate, claim).all(|job| job.status == JobStatus::Done) {
        let id = drain_id(claim, drains(gate, claim).count() + 1);
        moves::start(gate, &id, claim.job.as_deref(), moves::drain(&sole), &mut changes);
    }
    changes
}

/// The jobs that were started to move the claim's sole replicas, oldest first.
pub(super) fn drains<'a>(gate: &'a Gate<'_>, claim: &'a Claim) -> impl Iterator<Item = &'a Job> {
    let jobs = gate.context.state.jobs();
    (1..).map_while(move |number| jobs.get(&drain_id(claim, number)))
}

pub(super) fn sole_holders(gate: &Gate<'_>, nodes: impl Iterator<Item = NodeId>) -> BTreeSet<NodeId> {
    let holds = |id: &NodeId| gate.sets.of(*id).any(|(_, set)| set.servers.len() == 1 && !set.is_only_a_log());
    nodes.filter(|id| gate.topology.node(*id).is_some_and(|node| gate.is_running(node))).filter(holds).collect()
}

fn drain_id(claim: &Claim, number: usize) -> String {
    format!("{}.drain-{number}", claim.id)
}

fn obstacle(gate: &Gate<'_>, claim: &Claim, node: &Node) -> Option<Denial> {
    gate.obstacle(node, Waivers { downtime: claim.allow_downtime, ..Waivers::default() })
}

/// Witnesses that stopped together could be a majority, without which they cannot be replaced.
fn is_leaving_witness(gate: &Gate<'_>, claim: &Claim, node: &Node) -> bool {
    claim.retire && Witnesses::is_needed(gate.context.state, node.id)
}

/// Whether every node that routes queries knows of the claim.
fn is_rerouted(gate: &Gate<'_>, probes: &mut Probes, claim: &Claim) -> bool {
    let routers = gate.topology.nodes().filter(|node| node.up && node.roles != Roles::SERVER);
    let tags: BTreeSet<_> = claim.nodes.keys().flat_map(|id| gate.sets.broker_tags(*id)).collect();
    // The default tenant's brokers stand in for a tenant without any.
    let is_concerned =
        |tag: &String| tags.contains(tag.as_str()) || parse_tag(tag).is_some_and(|(of, _)| of == DEFAULT_TENANT);
    let routes = |node: &Node| !gate.context.state.is_subscriber(node.roles) || node.tags.iter().any(is_concerned);
    let others = routers.filter(|node| !gate.topology.is_stoppable(node.id) && routes(node));
    // Counting asks all of them at once.
    others
        .filter(|node| !probes.confirm(node.id, claim.created_ms, |vitals| vitals.applied_index >= claim.index))
        .count()
        == 0
}

fn is_idle(gate: &Gate<'_>, probes: &mut Probes, claim: &Claim, node: &Node) -> bool {
    let age_ms = gate.context.now_ms - claim.created_ms;
    let notice_ms = if node.roles.contains(NodeRole::Broker) { gate.settings.broker_notice_ms } else { 0 };
    let finished = age_ms >= IN_FLIGHT_WAIT_MS
        || probes.confirm(node.id, claim.created_ms, |vitals| vitals.leaf_requests_in_flight == 0);
    let still_votes = claim.retire && gate.voters.contains(&node.id);
    !gate.is_running(node) || (finished && !still_votes && age_ms >= proof_ms(&gate.settings).max(notice_ms as i64))
}

/// Longer than a server can be silent unnoticed, so the remaining replicas have all reported since the grant.
pub(crate) fn proof_ms(settings: &Settings) -> i64 {
    // Its controller notices within half a lease, and the others notice that controller's silence in another half.
    if settings.subscriptions { settings.lease_ms as i64 } else { PROOF_MS }
}

fn operators_claim<'a>(state: &'a State, id: &str) -> Result<&'a Claim> {
    match find(state, id)? {
        Claim { job: Some(job), .. } => {
            Err(Error::Refused(format!("claim `{id}` belongs to job `{job}`; pause or cancel the job instead")))
        }
        claim => Ok(claim),
    }
}

fn ttl_ms(seconds: Option<u32>) -> Result<i64> {
    let seconds = seconds.unwrap_or(TTL_SECONDS_DEFAULT);
    check_range("ttlSeconds", seconds, 1, TTL_SECONDS_MAX).map(|()| i64::from(seconds) * 1000)
}
