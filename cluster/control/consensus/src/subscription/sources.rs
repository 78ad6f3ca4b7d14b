//! Chooses the controller that a subscriber polls. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cluster_catalog::State;
use cluster_types::{NodeId, NodeRole};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// After this many responses without a leader, the subscriber looks for a controller that has one.
const LEADERLESS_MAX: u32 = 2;

pub(super) struct Sources {
    node: NodeId,
    seeds: Vec<NodeId>,
    current: Option<NodeId>,
    leaderless: u32,
    /// Until then it stays even without a leader.
    stay_until: Option<Instant>,
    /// When each controller last failed a poll or a probe.
    failed: BTreeMap<NodeId, Instant>,
}

impl Sources {
    pub fn new(node: NodeId, seeds: Vec<NodeId>) -> Sources {
        Sources { node, seeds, current: None, leaderless: 0, stay_until: None, failed: BTreeMap::new() }
    }

    /// The controller to poll, and a better one to probe meanwhile. Leaving without a probe could end in a gap in the
    /// heartbeats.
    pub fn choose(&mut self, state: &State, observers: &[NodeId], now: Instant) -> Option<(NodeId, Option<NodeId>)> {
        // Forgetting failures in the middle of a search could make it circle among dead controllers.
        if self.current.is_some() {
            self.failed.retain(|_, failed| now < *failed + state.lease());
        }
        let topology = state.topology();
        let registered = topology.nodes_with(NodeRole::Controller).map(|node| node.id);
        let known: BTreeSet<_> =
            registered.chain(self.seeds.iter().copied()).filter(|id| !topology.is_removed(*id)).collect();
        let zone = |id| topology.node(id).map(|node| &node.zone);
        // Observers spare the voters. The hash spreads the subscribers, and moves few when a controller joins.
        let rank = |id: &NodeId| {
            let is_down = topology.node(*id).is_none_or(|node| !node.up);
            let hash = xxh3_64_with_seed(&id.0.to_le_bytes(), self.node.0);
            (self.failed.get(id).copied(), is_down, !observers.contains(id), zone(*id) != zone(self.node), hash)
        };
        let current = self.current.or_else(|| known.iter().copied().min_by_key(rank))?;
        let best = known.iter().copied().filter(|id| *id != current).min_by_key(rank);
        let needs_leader = self.leaderless >= LEADERLESS_MAX && self.stay_until.is_none_or(|until| now >= until);
        let is_better = |id: &NodeId| needs_leader || (!self.failed.contains_key(id) && rank(id) < rank(&current));
        let better = best.filter(is_better);
        self.current = Some(current);
        Some((current, better))
    }

    /// `stay_until` counts if this is the first response without a leader.
    pub fn record_response(&mut self, has_leader: bool, stay_until: Instant) {
        if self.leaderless == 0 {
            self.stay_until = Some(stay_until);
        }
        self.leaderless = if has_leader { 0 } else { self.leaderless.saturating_add(1) };
        if let Some(current) = self.current.filter(|_| has_leader) {
            self.failed.remove(&current);
        }
    }

    pub fn record_failure(&mut self, controller: NodeId, now: Instant) {
        self.failed.insert(controller, now);
        if self.current.take_if(|current| *current == controller).is_some() {
            self.leaderless = 0;
        }
    }

    pub fn record_failed_probe(&mut self, controller: NodeId, now: Instant, pause: Duration) {
        self.record_failure(controller, now);
        self.stay_until = self.stay_until.max(Some(now + pause));
    }

    /// Ends the wait for the current controller to find a leader.
    pub fn hurry(&mut self) {
        self.stay_until = None;
    }

    pub fn move_to(&mut self, controller: NodeId) {
        (self.current, self.leaderless) = (Some(controller), 0);
    }
}
