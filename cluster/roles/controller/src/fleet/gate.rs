//! Answers "may I stop these hosts?". Every rule has the same form: of these nodes, so many must stay available.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{Claim, Node, Topology};
use cluster_placement::tenants::parse_tag;
use cluster_types::{NodeId, NodeRole};
use serde::Serialize;

use super::{ReplicaSets, some_names};
use crate::jobs::Context;
use crate::settings::Settings;

/// With more contending hosts in a zone, the approved subset is maximal but may not be the largest.
const EXACT_MAX: usize = 16;

#[derive(Debug, Clone, Copy, Default)]
pub struct Waivers {
    /// The only replica, broker or voter may stop.
    pub downtime: bool,
    /// Sole replicas will move away first.
    pub drain: bool,
    /// Controllers will give up their votes first.
    pub retire: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[non_exhaustive]
pub enum Cause {
    AlreadyClaimed,
    OtherZone,
    Replicas,
    SoleReplica,
    Quorum,
    LastBroker,
    TenantCapacity,
    NotDrained,
}

#[derive(Debug, Clone, Serialize)]
pub struct Denial {
    pub code: Cause,
    pub reason: String,
    /// Waiting will not help.
    #[serde(skip)]
    pub(super) permanent: bool,
}

impl Denial {
    pub(crate) fn temporary(code: Cause, reason: String) -> Denial {
        Denial { code, reason, permanent: false }
    }
}

#[derive(Debug, Default)]
pub struct Verdict {
    pub approved: BTreeSet<NodeId>,
    pub denied: BTreeMap<NodeId, Denial>,
}

#[derive(Clone, Copy)]
struct Rule<'a> {
    cause: Cause,
    /// A table or a tag.
    subject: &'a str,
    members: &'a [NodeId],
    /// The members that count while they are available.
    serving: &'a [NodeId],
    required: usize,
}

pub struct Gate<'a> {
    pub(super) context: Context<'a>,
    pub(super) topology: &'a Topology,
    pub(super) sets: &'a ReplicaSets,
    pub(super) settings: Settings,
    pub(super) voters: Vec<NodeId>,
    pub(super) controllers: Vec<NodeId>,
    /// The enabled nodes of each tenant tag.
    pub(super) tagged: BTreeMap<&'a str, Vec<NodeId>>,
    /// Down, unresponsive or claimed.
    unavailable: BTreeSet<NodeId>,
}

impl<'a> Gate<'a> {
    pub fn new(context: Context<'a>, sets: &'a mut ReplicaSets, voters: &[NodeId]) -> Gate<'a> {
        sets.refresh(context.state, context.observed);
        let topology = context.state.topology();
        let mut tagged: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
        for node in topology.nodes().filter(|node| node.enabled) {
            for tag in node.tags.iter().filter(|tag| parse_tag(tag).is_some_and(|(_, role)| node.roles.contains(role)))
            {
                tagged.entry(tag).or_default().push(node.id);
            }
        }
        let down = topology.nodes().filter(|node| !node.up).map(|node| node.id);
        Gate {
            context,
            topology,
            sets,
            tagged,
            settings: Settings::of(context.state.configs()),
            voters: voters.to_vec(),
            controllers: topology.nodes_with(NodeRole::Controller).map(|node| node.id).collect(),
            unavailable: down.chain(topology.claimed()).chain(topology.removed()).collect(),
        }
    }

    pub fn context(&self) -> Context<'a> {
        self.context
    }

    /// Discounts nodes that did not respond, although their leases have not expired yet.
    pub(crate) fn without(mut self, unresponsive: &[NodeId]) -> Gate<'a> {
        self.unavailable.extend(unresponsive);
        self
    }

    /// A sick server is recorded as down, but it still has its data and serves what no other server has.
    pub(super) fn is_running(&self, node: &Node) -> bool {
        node.up || self.context.observed.servers.get(&node.id).is_some_and(|report| report.draining)
    }

    pub(super) fn is_available(&self, node: NodeId) -> bool {
        !self.unavailable.contains(&node)
    }

    /// The largest subset that can stop together, on top of the present claims and failures.
    pub fn verdict(&self, candidates: impl IntoIterator<Item = NodeId>, waivers: Waivers) -> Verdict {
        let busy = self.topology.claimed().next().and_then(|id| self.topology.node(id).zip(self.topology.claim_on(id)));
        let (mut denied, mut zones) = (BTreeMap::new(), BTreeMap::<&str, Vec<&Node>>::new());
        for node in candidates.into_iter().filter_map(|id| self.topology.node(id)) {
            if let Some(Claim { id, reason, .. }) = self.topology.claim_on(node.id) {
                let reason = format!("it is already in claim `{id}` ({reason}); renew or end that claim");
                denied.insert(node.id, Denial::temporary(Cause::AlreadyClaimed, reason));
            } else if let Some((claimed, claim)) = busy.filter(|(claimed, _)| claimed.zone != node.zone) {
                let (id, zone) = (&claim.id, &claimed.zone);
                let reason =
                    format!("claims cover one zone at a time, and claim `{id}` holds zone {zone}; wait until it ends");
                denied.insert(node.id, Denial::temporary(Cause::OtherZone, reason));
            } else {
                zones.entry(&node.zone).or_default().push(node);
            }
        }
        let mut choices: Vec<_> =
            zones.iter().map(|(zone, nodes)| (*zone, self.choose(nodes, waivers, &mut denied))).collect();
        choices.sort_by_key(|(_, approved)| Reverse(approved.len()));
        let mut choices = choices.into_iter();
        let (zone, approved) = choices.next().unwrap_or_default();
        let reason = format!("claims cover one zone at a time, and zone {zone} goes first; ask again when it is back");
        denied.extend(
            choices.flat_map(|(_, ids)| ids).map(|id| (id, Denial::temporary(Cause::OtherZone, reason.clone()))),
        );
        Verdict { approved, denied }
    }

    /// Approves the nodes of each host together or not at all.
    pub(super) fn verdict_by_host(&self, hosts: &[Vec<NodeId>], waivers: Waivers) -> Verdict {
        let mut verdict = self.verdict(hosts.iter().flatten().copied(), waivers);
        let is_whole = |verdict: &Verdict, nodes: &[NodeId]| nodes.iter().all(|id| verdict.approved.contains(id));
        let split: Vec<_> = hosts.iter().filter(|nodes| !is_whole(&verdict, nodes)).collect();
        let approved = verdict.approved.len();
        for nodes in &split {
            let Some((id, denial)) = nodes.iter().find_map(|id| Some((*id, verdict.denied.get(id)?))) else { continue };
            let reason = format!("{} on the same host cannot stop: {}", some_names(self.topology, [id]), denial.reason);
            let denial = Denial { reason, ..*denial };
            for id in nodes.iter().filter(|id| verdict.approved.remove(id)) {
                verdict.denied.insert(*id, denial.clone());
            }
        }
        // The verdict may have spent one rule's allowance on one host, and another's on another.
        let fits_alone = |nodes: &&&Vec<NodeId>| is_whole(&self.verdict(nodes.iter().copied(), waivers), nodes);
        if approved > 0
            && verdict.approved.is_empty()
            && let Some(nodes) = split.iter().find(fits_alone)
        {
            verdict.denied.retain(|id, _| !nodes.contains(id));
            verdict.approved.extend(nodes.iter().copied());
        }
        verdict
    }

    /// Why a node cannot stop now, whether or not it is claimed.
    pub(super) fn obstacle(&self, node: &Node, waivers: Waivers) -> Option<Denial> {
        let broken = self.rules(node, waivers).into_iter().filter(|rule| self.spare(rule) < self.cost(node, rule));
        broken
            .min_by_key(|rule| rule.members.len() > rule.required)
            .map(|rule| self.explain(node.id, &rule, &BTreeSet::new()))
    }

    /// Why these nodes can never stop together, although each could alone.
    pub(super) fn joint_obstacle(&self, nodes: &[NodeId], waivers: Waivers) -> Option<String> {
        let rules = nodes.iter().filter_map(|id| self.topology.node(*id)).flat_map(|node| self.rules(node, waivers));
        let others = |rule: &Rule<'_>| rule.members.iter().filter(|id| !nodes.contains(id)).count();
        let rule = rules.into_iter().find(|rule| others(rule) < rule.required)?;
        let subject =
            if rule.cause == Cause::Quorum { "the Raft quorum".to_owned() } else { format!("`{}`", rule.subject) };
        Some(format!("{subject} needs {} nodes, and other hosts have {}", rule.required, others(&rule)))
    }

    fn choose(&self, nodes: &[&Node], waivers: Waivers, denied: &mut BTreeMap<NodeId, Denial>) -> BTreeSet<NodeId> {
        let counted: BTreeSet<NodeId> = nodes.iter().map(|node| node.id).filter(|id| self.is_available(*id)).collect();
        // The rules that cannot spare all candidates, numbered by their candidates and what they can spare.
        let (mut numbers, mut tight, mut spare) = (BTreeMap::new(), Vec::new(), Vec::new());
        let (mut approved, mut contending) = (BTreeSet::new(), Vec::new());
        for node in nodes {
            if let Some(denial) = self.obstacle(node, waivers) {
                denied.insert(node.id, denial);
                continue;
            }
            let mut uses = BTreeSet::new();
            for rule in self.rules(node, waivers) {
                let candidates = rule.serving.iter().filter(|id| counted.contains(id));
                let count = candidates.clone().count() as isize;
                if count > 1 && self.cost(node, &rule) > 0 && count > self.spare(&rule) {
                    uses.insert(*numbers.entry((candidates.collect::<Vec<_>>(), self.spare(&rule))).or_insert_with(
                        || {
                            tight.push(rule);
                            spare.push(self.spare(&rule));
                            tight.len() - 1
                        },
                    ));
                }
            }
            if uses.is_empty() { approved.extend([node.id]) } else { contending.push((node.id, uses)) }
        }
        contending.sort_by_key(|(_, uses)| uses.len());
        if contending.len() <= EXACT_MAX {
            let best = largest_subset(&contending, &mut spare);
            contending.sort_by_key(|(id, _)| !best.contains(id));
        }
        for (id, uses) in contending {
            if let Some(exhausted) = uses.iter().find(|rule| spare[**rule] == 0) {
                denied.insert(id, self.explain(id, &tight[*exhausted], &approved));
            } else {
                uses.iter().for_each(|rule| spare[*rule] -= 1);
                approved.insert(id);
            }
        }
        approved
    }

    fn spare(&self, rule: &Rule<'_>) -> isize {
        rule.serving.iter().filter(|id| self.is_available(**id)).count() as isize - rule.required as isize
    }

    fn cost(&self, node: &Node, rule: &Rule<'_>) -> isize {
        isize::from(rule.serving.contains(&node.id) && self.is_available(node.id))
    }

    /// The rules that stopping the node could break. Stopping one that is down already breaks none.
    fn rules(&self, node: &Node, waivers: Waivers) -> Vec<Rule<'_>> {
        if !self.is_running(node) {
            return Vec::new();
        }
        let mut rules = self.role_rules(node, waivers);
        // A server that this controller does not hear, or that is sick, may still be serving brokers.
        let unknown = self.context.observed.servers.get(&node.id).is_none_or(|report| report.draining);
        for (table, set) in self.sets.of(node.id) {
            let replication = table.replication.min(set.servers.len());
            let (cause, required) = match self.settings.min_available_replicas {
                _ if set.servers.len() == 1 && (waivers.downtime || waivers.drain) => continue,
                _ if set.servers.len() == 1 => (Cause::SoleReplica, 1),
                _ if replication == 1 => (Cause::Replicas, 1),
                min @ 1.. => (Cause::Replicas, min.unsigned_abs()),
                down => (Cause::Replicas, replication.saturating_sub(down.unsigned_abs()).max(1)),
            };
            let lists = set.serving.iter().filter(|serving| unknown || serving.contains(&node.id));
            rules.extend(lists.map(|serving| Rule {
                cause,
                subject: &table.name,
                members: &set.servers,
                serving,
                required,
            }));
        }
        rules
    }

    fn role_rules(&self, node: &Node, waivers: Waivers) -> Vec<Rule<'_>> {
        let mut groups = Vec::new();
        if waivers.retire && node.roles.contains(NodeRole::Controller) {
            let out = self.controllers.iter().filter(|id| !self.is_available(**id) && !self.topology.is_retiring(**id));
            groups.push((Cause::Quorum, "", &self.controllers, out.count() + 1));
        } else if self.voters.contains(&node.id) {
            groups.push((Cause::Quorum, "", &self.voters, self.voters.len() / 2 + 1));
        }
        for (tag, members) in node.tags.iter().filter_map(|tag| self.tagged.get_key_value(tag.as_str())) {
            if parse_tag(tag).is_some_and(|(_, role)| role == NodeRole::Broker) {
                groups.push((Cause::LastBroker, *tag, members, 1));
            }
            let allowed = (members.len() * self.settings.max_unavailable_percent / 100).max(1);
            groups.push((Cause::TenantCapacity, *tag, members, members.len() - allowed));
        }
        groups.retain(|(_, _, members, required)| *required > 0 && !(waivers.downtime && members.len() == 1));
        groups
            .into_iter()
            .map(|(cause, subject, members, required)| Rule { cause, subject, members, serving: members, required })
            .collect()
    }

    fn explain(&self, node: NodeId, rule: &Rule<'_>, approved: &BTreeSet<NodeId>) -> Denial {
        let Rule { cause, subject, members, serving, required } = *rule;
        let (total, permanent) = (members.len(), members.len() <= required);
        let (need, remedy) = match cause {
            Cause::SoleReplica => (
                format!("it has the only replica of data of table `{subject}`"),
                "move that away with `gamay drain`, or pass --allow-downtime",
            ),
            Cause::Replicas => (
                format!("table `{subject}` needs {required} of {total} replicas available"),
                "raise the replication, or lower controller.maintenance.minAvailableReplicas",
            ),
            Cause::Quorum => (
                format!("the Raft quorum needs {required} of {total} controllers"),
                "run three controllers, or pass --allow-downtime",
            ),
            _ => (format!("`{subject}` needs {required} of its {total} nodes"), "add one, or pass --allow-downtime"),
        };
        let mut absent: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
        for id in members.iter().copied().filter(|id| *id != node) {
            let why = match id {
                _ if approved.contains(&id) => "approved instead",
                _ if self.topology.is_claimed(id) => "claimed",
                _ if !self.is_available(id) => "down",
                _ if !serving.contains(&id) => "not serving",
                _ => continue,
            };
            absent.entry(why).or_default().push(id);
        }
        let absent: Vec<_> =
            absent.into_iter().map(|(why, ids)| format!("{why}: {}", some_names(self.topology, ids))).collect();
        let reason = match permanent {
            true => format!("{need}; {remedy}"),
            false => format!("{need} ({}); wait until they are back, or replace them", absent.join("; ")),
        };
        Denial { code: cause, reason, permanent }
    }
}

/// Exhaustive search. Each candidate takes one from the `spare` of every rule that it uses.
fn largest_subset(candidates: &[(NodeId, BTreeSet<usize>)], spare: &mut [isize]) -> Vec<NodeId> {
    let Some(((id, uses), rest)) = candidates.split_first() else { return Vec::new() };
    if uses.iter().any(|rule| spare[*rule] == 0) {
        return largest_subset(rest, spare);
    }
    uses.iter().for_each(|rule| spare[*rule] -= 1);
    let mut with = largest_subset(rest, spare);
    uses.iter().for_each(|rule| spare[*rule] += 1);
    with.push(*id);
    if with.len() >= rest.len() { with } else { std::cmp::max_by_key(largest_subset(rest, spare), with, Vec::len) }
}
