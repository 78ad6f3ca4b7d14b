//! Turns the results of probes and checks into this node's problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cluster_catalog::topology::Node;
use cluster_catalog::{CatalogClient, State};
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole};

use crate::clock::Bounds;
use crate::disk::STALL;
use crate::freshness::PATIENCE;
use crate::peers::{Heartbeat, Port};
use crate::{Cause, Findings, Health, Problem, Witnesses};

/// An election takes less.
const NO_QUORUM_AFTER: Duration = Duration::from_secs(3);
/// A controller's word that there is a leader holds for this long.
pub(crate) const LEADER_CONTACT: Duration = Duration::from_millis(1_500);
/// The clock of a silent node still votes for this long.
const CLOCK_LIFETIME: Duration = Duration::from_secs(600);

impl Health {
    pub(crate) fn assess(&self) {
        let findings = &mut *lock(&self.findings);
        let (state, now) = (self.catalog.snapshot(), Instant::now());
        findings.peers.retain(|node, _| state.topology().node(*node).is_some());
        self.clock.set(now, self.clock_bounds(&state, findings, now));
        self.update_freshness(&state, findings, now);
        self.update_busy();

        let mut problems = Vec::from_iter(self.catalog_problem());
        let is_stale = findings.freshness.stale_for >= Some(PATIENCE);
        problems.extend(findings.freshness.problem(state.progress(), now).filter(|_| is_stale));
        // A single node has no other to turn to, and loads already fail with the reason.
        problems.extend(findings.disk.problem(now).filter(|_| state.topology().nodes().len() > 1));
        problems.extend(self.clock_problem(&state, findings, now));
        problems.extend(find_blocked_ports(findings, now));
        problems.extend(cluster_base::tasks::problem().map(|message| Problem::new(Cause::Task, message)));
        problems.extend(self.quorum_problem(findings, now));
        problems.extend(findings.deep_store_error.as_ref().map(|error| {
            Problem::new(Cause::DeepStore, format!("the deep store does not work, so loads fail: {error}"))
        }));
        self.publish(problems);
    }

    fn publish(&self, problems: Vec<Problem>) {
        self.problems.send_if_modified(|before| {
            for Problem { cause, message } in &problems {
                if before.iter().all(|known| known.cause != *cause) {
                    tracing::warn!(cause = cause.name(), detail = %message, "this node has a problem");
                }
            }
            if problems.is_empty() && !before.is_empty() {
                tracing::info!("this node is healthy again");
            }
            std::mem::replace(before, problems.clone()) != problems
        });
    }

    pub(crate) fn catalog_problem(&self) -> Option<Problem> {
        let hangs = || (self.catalog.stalled_for() > STALL).then(|| "it hangs; check the disk".to_owned());
        let reason = self.catalog.status().error.or_else(hangs)?;
        Some(Problem::new(Cause::Catalog, format!("catalog: {reason}")))
    }

    fn clock_problem(&self, state: &State, findings: &Findings, now: Instant) -> Option<Problem> {
        let seconds = Some(self.clock.error_ms() / 1000).filter(|seconds| *seconds != 0)?;
        // Only a controller knows which hosts have voted. An older version does not.
        let may_vote = clock_voters(state);
        let votes = |node: &&Node| {
            !self.roles.contains(NodeRole::Controller)
                || node.id == self.link.local()
                || (may_vote(node) && clock_sample(findings, node, now).is_some())
        };
        let hosts: BTreeSet<_> = state.topology().nodes().filter(votes).map(|node| &node.host_id).collect();
        let cause = if hosts.len() > 2 { Cause::Clock } else { Cause::ClockConflict };
        let direction = if seconds > 0 { "ahead of" } else { "behind" };
        let message = format!("its clock is {} s {direction} the cluster's; check NTP on all hosts", seconds.abs());
        Some(Problem::new(cause, message))
    }

    fn quorum_problem(&self, findings: &mut Findings, now: Instant) -> Option<Problem> {
        let lacks_leader = self.roles.contains(NodeRole::Controller) && self.catalog.status().leader.is_none();
        findings.no_leader_since = lacks_leader.then(|| findings.no_leader_since.unwrap_or(now));
        let message = if self.catalog.status().recovering {
            "it cannot vote before it has caught up with a quorum of controllers; if most of them have lost data or were \
             restored from a copy, stop one and run `gamay catalog recover` on it, while the other nodes run"
        } else {
            "it reaches no quorum of controllers, so it cannot make changes"
        };
        findings
            .no_leader_since
            .filter(|since| now >= *since + NO_QUORUM_AFTER)
            .map(|_| Problem::new(Cause::NoQuorum, message))
    }

    /// A controller takes one vote from each host. Other nodes follow the controllers.
    fn clock_bounds(&self, state: &State, findings: &Findings, now: Instant) -> Option<Bounds> {
        if self.catalog.is_subscribed() {
            let sample = findings.contact.clock.map(|(at, time_ms)| (now.saturating_duration_since(at), time_ms));
            let times = sample.filter(|(age, _)| *age < CLOCK_LIFETIME).map(|(age, ms)| ms + age.as_millis() as i64);
            return Bounds::without_own_vote(Vec::from_iter(times));
        }
        let voters = findings.peers.keys().filter_map(|id| state.topology().node(*id)).filter(clock_voters(state));
        let samples = voters
            .filter_map(|node| clock_sample(findings, node, now).map(|(heartbeat, age_ms)| (node, heartbeat, age_ms)));
        if !self.roles.contains(NodeRole::Controller) {
            let controllers = samples.filter(|(node, ..)| node.roles.contains(NodeRole::Controller));
            let times = controllers.map(|(_, heartbeat, age_ms)| heartbeat.cluster_time_ms.saturating_add(age_ms));
            return Bounds::without_own_vote(times.collect());
        }
        let mut by_host: BTreeMap<&String, i64> = samples
            .map(|(node, heartbeat, age_ms)| (&node.host_id, heartbeat.clock_ms.saturating_add(age_ms)))
            .collect();
        if let Some(own) = state.topology().node(self.link.local()) {
            by_host.remove(&own.host_id);
        }
        Bounds::with_own_vote(by_host.into_values().collect())
    }

    /// When another controller last said that there is a leader.
    pub(crate) fn leader_contact(&self, state: &State, findings: &Findings) -> Option<Instant> {
        if self.catalog.is_subscribed() {
            return findings.contact.leader;
        }
        // An older version does not say, so this node's own view stands in.
        let says_so = |heartbeat: Option<&Heartbeat>| {
            heartbeat.map_or_else(|| self.catalog.status().leader.is_some(), |heartbeat| heartbeat.has_leader)
        };
        let controllers =
            state.topology().nodes_with(NodeRole::Controller).filter_map(|node| findings.peers.get(&node.id));
        controllers.filter(|peer| says_so(peer.heartbeat.as_ref())).filter_map(|peer| peer.heard).max()
    }

    pub(crate) fn has_leader(&self, state: &State, findings: &Findings, now: Instant) -> bool {
        if self.roles.contains(NodeRole::Controller) {
            return self.catalog.status().leader.is_some() && self.catalog.stalled_for() < LEADER_CONTACT;
        }
        self.leader_contact(state, findings).is_some_and(|contact| now < contact + LEADER_CONTACT)
    }

    /// When this node last heard from most witnesses.
    fn majority_contact(&self, state: &State, findings: &Findings, now: Instant) -> Option<Instant> {
        let witnesses = Witnesses::of(state);
        let heard = |node| if node == self.link.local() { Some(now) } else { findings.peers.get(&node)?.heard };
        let mut times: Vec<_> = witnesses.current().map(heard).collect();
        times.sort_unstable();
        times.into_iter().rev().take(witnesses.majority()).min().unwrap_or(Some(now))
    }

    fn update_freshness(&self, state: &State, findings: &mut Findings, now: Instant) {
        let is_subscribed = self.catalog.is_subscribed();
        // A subscribed server answers only what a broker asks of it, so it has nothing to confirm.
        let contact = match self.is_sole_voter() || (is_subscribed && !self.roles.contains(NodeRole::Broker)) {
            true => Some(now),
            false if is_subscribed => findings.contact.leader,
            false => self.leader_contact(state, findings).max(self.majority_contact(state, findings, now)),
        };
        let freshness = &mut findings.freshness;
        freshness.contact = freshness.contact.max(contact);
        freshness.advance(state.progress(), now);
        let mut until = freshness.current_until(state.progress()).filter(|_| !self.is_not_awaited());
        if is_subscribed {
            until = until.min(findings.contact.confirmed_until());
            if freshness.is_behind(state.progress()) {
                self.catalog.request_index(freshness.required_index());
            }
        }
        let until_ms = until.map_or(0, |until| until.saturating_duration_since(self.started).as_millis() as u64);
        self.current_until_ms.store(until_ms, Ordering::Release);
        if !is_subscribed
            && freshness.is_behind(state.progress())
            && let Some(source) = self.catch_up_source(state, findings, now)
        {
            self.catalog.catch_up_from(source);
        }
    }

    /// A controller that is ahead. A broker or server takes changes from its like only while nobody hears of a leader.
    fn catch_up_source(&self, state: &State, findings: &Findings, now: Instant) -> Option<NodeId> {
        let heard =
            || findings.peers.iter().filter_map(|(id, peer)| Some((state.topology().node(*id)?, peer.recent(now)?)));
        let trusts_peers =
            !self.roles.contains(NodeRole::Controller) && heard().all(|(_, heartbeat)| !heartbeat.has_leader);
        let is_controller = |node: &Node| node.roles.contains(NodeRole::Controller);
        let sources = heard().filter(|(node, heartbeat)| {
            heartbeat.position.progress() > state.progress()
                && heartbeat.problems.iter().all(|problem| problem.cause != Cause::Catalog)
                && (is_controller(node) || (trusts_peers && !state.is_subscriber(node.roles)))
        });
        sources.min_by_key(|(node, heartbeat)| (!is_controller(node), !heartbeat.has_leader)).map(|(node, _)| node.id)
    }
}

/// Of the subscribers, only the witnesses vote. The servers whose ports are being checked may all be of one rack.
fn clock_voters(state: &State) -> impl Fn(&&Node) -> bool {
    let witnesses: BTreeSet<_> =
        if state.has_subscriptions() { Witnesses::of(state).all().collect() } else { BTreeSet::new() };
    move |node| !state.is_subscriber(node.roles) || witnesses.contains(&node.id)
}

/// A node's last heartbeat and its age in milliseconds, while its clock votes.
fn clock_sample<'a>(findings: &'a Findings, node: &Node, now: Instant) -> Option<(&'a Heartbeat, i64)> {
    let peer = findings.peers.get(&node.id)?;
    let age = Some(now.saturating_duration_since(peer.heard?)).filter(|age| *age < CLOCK_LIFETIME)?;
    Some((peer.heartbeat.as_ref()?, age.as_millis() as i64))
}

/// If several nodes and all of them seem blocked, the fault is in this node's own port.
fn find_blocked_ports(findings: &mut Findings, now: Instant) -> Vec<Problem> {
    let mut own = Vec::new();
    findings.blocked.clear();
    for port in [Port::Query, Port::Bulk] {
        let peers = || findings.peers.iter();
        let blocked: Vec<_> =
            peers().filter(|(_, peer)| peer.is_blocked(port, now)).map(|(node, _)| (*node, port)).collect();
        let failing = peers().filter(|(_, peer)| peer.is_heard(now) && peer.is_failing(port)).count();
        let reaches_any = peers().any(|(_, peer)| peer.is_answering(port));
        if !blocked.is_empty() && failing > 1 && !reaches_any {
            let message = format!("it reaches no other node on the {port} port; check the firewall");
            own.push(Problem::new(Cause::Unreachable, message));
        } else {
            findings.blocked.extend(blocked);
        }
    }
    own
}
