//! Chooses the controller that a subscriber polls. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cluster_catalog::State;
use cluster_types::{NodeId, NodeRole};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// After this many responses from a controller that lags or has no leader, the subscriber looks for another.
const STALE_RESPONSES_MAX: u32 = 2;

pub(super) struct Sources {
    node: NodeId,
    seeds: Vec<NodeId>,
    current: Option<NodeId>,
    stale_responses: u32,
    /// Until then it stays even with a stale controller.
    stay_until: Option<Instant>,
    /// The oldest index that the node awaits from the current controller, and since when.
    awaited: Option<(u64, Instant)>,
    /// When each controller last failed a poll or a probe, or was left as stale.
    failed: BTreeMap<NodeId, Instant>,
}

impl Sources {
    pub fn new(node: NodeId, seeds: Vec<NodeId>) -> Sources {
        let (current, stale_responses, stay_until, awaited, failed) = Default::default();
        Sources { node, seeds, current, stale_responses, stay_until, awaited, failed }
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
        let must_leave =
            self.stale_responses >= STALE_RESPONSES_MAX && self.stay_until.is_none_or(|until| now >= until);
        let is_better = |id: &NodeId| must_leave || (!self.failed.contains_key(id) && rank(id) < rank(&current));
        let better = best.filter(is_better);
        self.current = Some(current);
        Some((current, better))
    }

    /// How long the current controller has lacked an index that the node wants.
    pub fn update_lag(&mut self, applied: u64, wanted: u64, now: Instant) -> Duration {
        let still_awaited = self.awaited.filter(|(index, _)| (applied + 1..=wanted).contains(index));
        self.awaited = still_awaited.or((wanted > applied).then_some((wanted, now)));
        self.awaited.map_or(Duration::ZERO, |(_, since)| now.saturating_duration_since(since))
    }

    /// `stay_until` counts if this is the first stale response.
    pub fn record_response(&mut self, controller: NodeId, is_stale: bool, stay_until: Instant) {
        if self.current != Some(controller) {
            return;
        }
        if self.stale_responses == 0 {
            self.stay_until = Some(stay_until);
        }
        self.stale_responses = if is_stale { self.stale_responses.saturating_add(1) } else { 0 };
        if !is_stale {
            self.failed.remove(&controller);
        }
    }

    pub fn record_failure(&mut self, controller: NodeId, now: Instant) {
        self.failed.insert(controller, now);
        if self.current == Some(controller) {
            self.set_current(None);
        }
    }

    pub fn record_failed_probe(&mut self, controller: NodeId, now: Instant, pause: Duration) {
        // Meanwhile the node may have moved there after a failed poll.
        if self.current != Some(controller) {
            self.failed.insert(controller, now);
            self.stay_until = self.stay_until.max(Some(now + pause));
        }
    }

    /// Ends the wait for a stale controller to recover.
    pub fn stop_waiting(&mut self) {
        self.stay_until = None;
    }

    pub fn move_to(&mut self, controller: NodeId, now: Instant) {
        // It would pass a probe if it only lags, and the node would go straight back.
        if let Some(left) = self.current.filter(|left| *left != controller && self.stale_responses > 0) {
            self.failed.insert(left, now);
        }
        self.set_current(Some(controller));
    }

    fn set_current(&mut self, controller: Option<NodeId>) {
        (self.current, self.stale_responses, self.awaited) = (controller, 0, None);
    }
}
