//! Chooses the controller that a subscriber polls. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cluster_catalog::State;
use cluster_types::{NodeId, NodeRole};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// After this many responses without a leader, the subscriber looks for a controller that has one.
const RESPONSES_WITHOUT_LEADER_MAX: u32 = 2;

pub(super) struct Sources {
    node: NodeId,
    seeds: Vec<NodeId>,
    current: Option<NodeId>,
    responses_without_leader: u32,
    /// Until then it stays even without a leader.
    stay_until: Option<Instant>,
    /// The oldest index that the node awaits from the current controller, and when that is overdue.
    awaited: Option<(u64, Instant)>,
    /// When each controller last failed a poll or a probe, or was left as stale.
    failed: BTreeMap<NodeId, Instant>,
}

impl Sources {
    pub fn new(node: NodeId, seeds: Vec<NodeId>) -> Sources {
        let (current, responses_without_leader, stay_until, awaited, failed) = Default::default();
        Sources { node, seeds, current, responses_without_leader, stay_until, awaited, failed }
    }

    /// The controller to poll, and a better one to probe meanwhile. Leaving without a probe could end in a gap in the
    /// heartbeats.
    pub fn choose(&mut self, state: &State, observers: &[NodeId], now: Instant) -> Option<(NodeId, Option<NodeId>)> {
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
        let must_leave = self.is_stale(now) && self.stay_until.is_none_or(|until| now >= until);
        let is_better = |id: &NodeId| must_leave || (!self.failed.contains_key(id) && rank(id) < rank(&current));
        let better = best.filter(is_better);
        self.current = Some(current);
        Some((current, better))
    }

    pub fn current(&self) -> Option<NodeId> {
        self.current
    }

    fn is_stale(&self, now: Instant) -> bool {
        self.responses_without_leader >= RESPONSES_WITHOUT_LEADER_MAX || self.overdue_at().is_some_and(|at| now >= at)
    }

    /// A `wanted` index beyond `applied` is overdue at `due`, unless an older one is still awaited.
    pub fn await_index(&mut self, applied: u64, wanted: u64, due: Instant) {
        let still_awaited = self.awaited.filter(|(index, _)| (applied + 1..=wanted).contains(index));
        self.awaited = still_awaited.or((wanted > applied).then_some((wanted, due)));
        if self.awaited.is_some() {
            self.stop_waiting();
        }
    }

    pub fn overdue_at(&self) -> Option<Instant> {
        self.awaited.map(|(_, due)| due)
    }

    /// `stay_until` counts for the first response without a leader, and whenever the controller had one shortly before.
    /// An overloaded controller keeps losing its leader for moments, and thousands of moves would overload the others too.
    pub fn record_response(&mut self, controller: NodeId, has_leader: bool, had_leader: bool, stay_until: Instant) {
        if self.current != Some(controller) {
            return;
        }
        if self.responses_without_leader == 0 || had_leader {
            self.stay_until = Some(stay_until);
        }
        self.responses_without_leader = if has_leader { 0 } else { self.responses_without_leader.saturating_add(1) };
        if has_leader {
            self.failed.remove(&controller);
        }
    }

    /// Call it only after a response. In the middle of a search, the node could circle among dead controllers.
    pub fn forget_failures(&mut self, older_than: Duration, now: Instant) {
        self.failed.retain(|_, failed| now < *failed + older_than);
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

    /// Ends the wait for the current controller to find a leader.
    pub fn stop_waiting(&mut self) {
        self.stay_until = None;
    }

    pub fn move_to(&mut self, controller: NodeId, now: Instant) {
        // It would pass a probe if it only lags, and the node would go straight back.
        if let Some(left) = self.current.filter(|left| *left != controller && self.is_stale(now)) {
            self.failed.insert(left, now);
        }
        self.set_current(Some(controller));
    }

    fn set_current(&mut self, controller: Option<NodeId>) {
        (self.current, self.responses_without_leader, self.awaited) = (controller, 0, None);
    }
}
