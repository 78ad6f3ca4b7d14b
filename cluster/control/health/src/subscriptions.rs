//! Connects the polls of subscriptions to both sides' health, and decides which subscribers a controller still probes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use cluster_catalog::{CatalogClient, State};
use cluster_consensus::Heartbeats;
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole};
use serde_json::Value;

use crate::assess::LEADER_CONTACT;
use crate::freshness::Progress;
use crate::peers::{Peer, Port};
use crate::probes::{FAST, NORMAL, Pace, Probe, TICK};
use crate::subscriber::ControllerHeartbeat;
use crate::{Findings, Health, Witnesses};

/// A controller checks the ports of this many of its servers in each round, so its load does not grow with them.
const CHECKED_PER_ROUND: usize = 16;
const ROUND: Duration = Duration::from_secs(2);
/// The most subscribers whose ports are probed because a check has failed.
pub(crate) const SUSPECTS_MAX: usize = 64;
/// Witnesses lend their clocks to the controllers' vote.
const CLOCK_SAMPLE: Pace = (Duration::from_secs(10), NORMAL.1);

/// The servers of this round of port checks.
#[derive(Default)]
pub(crate) struct PortChecks {
    servers: Vec<NodeId>,
    until: Option<Instant>,
}

impl Heartbeats for Health {
    fn request(&self) -> Value {
        serde_json::to_value(self.subscriber_heartbeat()).expect("plain data")
    }

    fn on_response(&self, controller: NodeId, written: Instant, response: Value) {
        match serde_json::from_value(response) {
            Ok(heartbeat) => self.hear_controller(controller, written, heartbeat),
            Err(error) => tracing::debug!(%controller, %error, "a controller's heartbeat cannot be read"),
        }
    }

    fn on_request(&self, subscriber: NodeId, request: Value) {
        match serde_json::from_value(request) {
            Ok(heartbeat) => {
                lock(&self.polled).record_heartbeat(subscriber, heartbeat, Instant::now(), self.clock.now_ms())
            }
            Err(error) => tracing::debug!(%subscriber, %error, "a subscriber's heartbeat cannot be read"),
        }
    }

    fn response(&self, subscriber: NodeId) -> Value {
        let leader = self.leader_progress().map(|(progress, age)| (progress, age.as_millis() as u64));
        let has_report = lock(&self.polled).has_report(subscriber);
        serde_json::to_value(ControllerHeartbeat { cluster_time_ms: self.clock.now_ms(), leader, has_report })
            .expect("plain data")
    }

    fn reaches_leader(&self) -> bool {
        self.leader_progress().is_some()
    }

    fn witnesses(&self, state: &State) -> BTreeSet<NodeId> {
        Witnesses::of(state).all().collect()
    }
}

impl Health {
    /// With its age. The Raft messages of a leader are not enough: a controller may get them and still fall behind.
    fn leader_progress(&self) -> Option<(Progress, Duration)> {
        let leader = self.catalog.status().leader.filter(|_| self.catalog.stalled_for() < LEADER_CONTACT)?;
        if leader == self.link.local() {
            return Some((self.catalog.snapshot().progress(), Duration::ZERO));
        }
        let findings = lock(&self.findings);
        let peer = findings.peers.get(&leader)?;
        let heartbeat = peer.heartbeat.as_ref().filter(|heartbeat| heartbeat.has_leader && !heartbeat.halted)?;
        Some((heartbeat.position.progress(), peer.heard?.elapsed())).filter(|(_, age)| *age < LEADER_CONTACT)
    }

    /// What a controller probes besides the other controllers and the minions. It forgets the rest.
    pub(crate) fn subscriber_checks(&self, state: &State, findings: &mut Findings, now: Instant) -> Vec<(Probe, Pace)> {
        let is_server =
            |id: &NodeId| state.topology().node(*id).is_some_and(|node| node.roles.contains(NodeRole::Server));
        let mut wanted = Vec::new();
        if let Some(leader) = self.catalog.status().leader.filter(|leader| *leader != self.link.local()) {
            wanted.push(((leader, None), (TICK, FAST.1)));
        }
        let checks = &mut findings.port_checks;
        if checks.until.is_none_or(|until| now >= until) {
            let last = checks.servers.last().copied().unwrap_or(NodeId(0));
            checks.servers = lock(&self.polled).after(last).filter(is_server).take(CHECKED_PER_ROUND).collect();
            checks.until = Some(now + ROUND);
        }
        let relayed = lock(&self.relayed);
        let heard = findings.peers.values().filter_map(|peer| peer.recent(now));
        let reported = relayed.troubled().flat_map(|(_, presence)| &presence.blocked).map(|(node, _)| *node);
        let all = findings.failing(now).chain(heard.flat_map(|of| of.failing.iter().copied())).chain(reported);
        let mut suspects: BTreeSet<_> = all.filter(|node| relayed.get(*node).is_some()).collect();
        suspects.retain(is_server);
        wanted.extend(findings.port_probes(suspects, now));
        // One that does not poll may have changes that a restored controller lacks.
        let pace = |node| if relayed.get(node).is_some() { CLOCK_SAMPLE } else { NORMAL };
        wanted
            .extend(Witnesses::of(state).all().filter(|id| *id != self.link.local()).map(|id| ((id, None), pace(id))));

        let probed: BTreeSet<_> = wanted.iter().map(|((node, _), _)| *node).collect();
        let is_subscriber = |id| state.topology().node(id).is_none_or(|node| state.is_subscriber(node.roles));
        findings
            .peers
            .retain(|node, peer| probed.contains(node) || peer.was_heard_lately(now) || !is_subscriber(*node));
        wanted
    }
}

impl Findings {
    /// The nodes that answer heartbeats, and whose last ping has failed.
    pub(crate) fn failing(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        let has_failed = |peer: &Peer| peer.is_failing(Port::Query) || peer.is_failing(Port::Bulk);
        self.peers.iter().filter(move |(_, peer)| has_failed(peer) && peer.was_heard_lately(now)).map(|(node, _)| *node)
    }

    /// A server's ports are pinged only while it answers heartbeats. Otherwise a fleet that is slow to answer would make
    /// every controller open hundreds of connections a second, which slows it further.
    fn port_probes(&self, suspects: BTreeSet<NodeId>, now: Instant) -> Vec<(Probe, Pace)> {
        let suspects = suspects.into_iter().take(SUSPECTS_MAX);
        let suspects = suspects.map(|node| (node, NORMAL, self.peers.get(&node).is_some_and(|of| of.is_heard(now))));
        let checked =
            self.port_checks.servers.iter().map(|node| {
                (*node, (ROUND, NORMAL.1), self.peers.get(node).is_some_and(|of| of.was_heard_lately(now)))
            });
        let mut probes = Vec::new();
        for (node, pace, answers) in suspects.chain(checked) {
            probes.push(((node, None), pace));
            probes.extend(
                [Port::Query, Port::Bulk].map(|port| ((node, Some(port)), pace)).into_iter().filter(|_| answers),
            );
        }
        probes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(7);

    fn pings(findings: &Findings, now: Instant) -> usize {
        let probes = findings.port_probes(findings.failing(now).collect(), now);
        probes.iter().filter(|((_, port), _)| port.is_some()).count()
    }

    #[test]
    fn a_server_that_answers_no_heartbeat_gets_no_pings_and_is_no_suspect() {
        let (now, mut findings) = (Instant::now(), Findings::default());
        findings.port_checks.servers.push(NODE);
        assert_eq!(findings.port_probes(BTreeSet::new(), now), [((NODE, None), (ROUND, NORMAL.1))]);

        findings.peers.entry(NODE).or_default().record_heartbeat(now, None);
        assert_eq!(pings(&findings, now), 2);

        findings.port_checks.servers.clear();
        findings.peers.entry(NODE).or_default().record_ping(Port::Bulk, now, false);
        let after = |seconds| now + Duration::from_secs(seconds);
        assert_eq!([1, 5].map(|seconds| pings(&findings, after(seconds))), [2, 0]);
        assert_eq!([5, 20].map(|seconds| findings.failing(after(seconds)).count()), [1, 0]);
    }
}
