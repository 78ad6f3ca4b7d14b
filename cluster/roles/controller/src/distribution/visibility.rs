//! Keeps a change from being acknowledged while a broker could answer without it and without a flag.
//!
//! A broker that hears of no leader trusts its catalog while it reaches most brokers and servers. So a change to a table
//! must reach all brokers, or half of those nodes: any majority then includes one that tells the broker.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use cluster_base::blocking::block_on;
use cluster_base::rpc::Method;
use cluster_catalog::topology::Node;
use cluster_catalog::{Body, State, deletion::Deletion};
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, Plane, Roles};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::Distribution;
use crate::settings::{REQUIRE_MAJORITY, Settings};
use crate::{Error, Result};

pub(super) static AWAIT_INDEX: Method =
    Method { name: "catalog.awaitIndex", plane: Plane::Control, callers: Roles::CONTROLLER.with(NodeRole::Minion) };

const DATA_ROLES: Roles = Roles::BROKER.with(NodeRole::Server);
const READER_ROLES: Roles = Roles::BROKER.with(NodeRole::Controller);
/// How long a change waits for a node that is not yet recorded as down.
const SYNC_TIMEOUT: Duration = Duration::from_secs(3);
/// How long after it was recorded as down a node may still not know that it is behind.
const DOWN_NOTICE: Duration = Duration::from_millis(2_500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Whether queries could depend on the command. The others must work in any outage, to repair the cluster.
pub(crate) fn affects_tables(body: &Body) -> bool {
    !matches!(
        body,
        Body::SetConfig(_)
            | Body::PutRecord(_)
            | Body::AbortPush(_)
            | Body::PurgeTombstones(_)
            | Body::Deletion(Deletion::EndRecovery { .. } | Deletion::RecordRetentionRun(_))
    )
}

impl Distribution {
    /// Call it before a change to a table, so that one which could not be acknowledged is not made.
    pub(crate) fn check_majority(&self) -> Result<()> {
        // A restored controller knows that it is behind a moment before it halts.
        if let Some(health) = self.health.get().filter(|health| !health.is_current()) {
            block_on(health.barrier()).map_err(|reason| {
                Error::Busy(format!("this controller may be out of date ({reason}); see `gamay cluster status`"))
            })?;
        }
        let state = self.catalog.snapshot();
        let hears = |node| self.health.get().is_none_or(|health| health.hears(node));
        if !self.may_be_split(&state, hears) || self.await_majority(&state) {
            return Ok(());
        }
        Err(no_majority("tables cannot be changed now"))
    }

    /// Returns once every broker has this node's changes, or knows that it is behind.
    pub(crate) fn await_visible(&self) -> Result<()> {
        let state = self.catalog.snapshot();
        if !self.await_majority(&state) {
            return Err(no_majority("the request took effect in whole or in part, but queries may not see it yet"));
        }
        {
            // Only now can a broker learn from its peers that it is recorded as down.
            let mut announced = lock(&self.announced_down);
            let down = state.topology().nodes_with(NodeRole::Broker).filter(|node| !node.up);
            let keys = down.map(|node| (node.id, node.since_ms));
            *announced = keys.map(|key| (key, announced.get(&key).copied().unwrap_or_else(Instant::now))).collect();
        }
        self.await_brokers();
        Ok(())
    }

    pub(super) fn await_brokers(&self) {
        let state = self.catalog.snapshot();
        let readers = state.topology().nodes().filter(|node| node.roles.intersects(READER_ROLES));
        let waits = readers.filter_map(|node| Some(self.await_index(node.id, &state, self.sync_timeout(node)?)));
        block_on(join_all(waits));
    }

    /// Returns the node if it applies `state` in time. A call that fails early is repeated, because a broker may need
    /// all of the time to learn that it is behind.
    async fn await_index(&self, node: NodeId, state: &State, limit: Duration) -> Option<NodeId> {
        let deadline = Instant::now() + limit;
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            match self.link.call_json::<_, ()>(node, &AWAIT_INDEX, &state.applied_index(), left).await {
                Ok(()) => return Some(node),
                Err(error) => tracing::debug!(%node, %error, "a node has not seen the latest change"),
            }
            tokio::time::sleep(RETRY_PAUSE.min(deadline.saturating_duration_since(Instant::now()))).await;
        }
        None
    }

    fn sync_timeout(&self, node: &Node) -> Option<Duration> {
        if node.up {
            return Some(SYNC_TIMEOUT);
        }
        let down_for = match lock(&self.announced_down).get(&(node.id, node.since_ms)) {
            Some(announced) => announced.elapsed(),
            None => Duration::from_millis(self.now_ms().abs_diff(node.since_ms)),
        };
        DOWN_NOTICE.checked_sub(down_for)
    }

    /// Returns whether enough nodes have applied `state` in time.
    fn await_majority(&self, state: &State) -> bool {
        let local = self.link.local();
        let others = state.topology().nodes().filter(|node| node.roles.intersects(DATA_ROLES) && node.id != local);
        block_on(async {
            let mut calls: FuturesUnordered<_> =
                others.map(|node| self.await_index(node.id, state, SYNC_TIMEOUT)).collect();
            let mut informed = BTreeSet::from([local]);
            while self.may_be_split(state, |node| informed.contains(&node)) {
                let Some(answered) = calls.next().await else { return false };
                informed.extend(answered);
            }
            true
        })
    }

    fn may_be_split(&self, state: &State, is_reached: impl Fn(NodeId) -> bool) -> bool {
        let nodes = state.topology().nodes().filter(|node| node.roles.intersects(DATA_ROLES));
        let (reached, lost): (Vec<_>, Vec<_>) = nodes.partition(|node| is_reached(node.id));
        if !lost.iter().any(|node| node.roles.contains(NodeRole::Broker)) {
            return false;
        }
        let (settings, now_ms) = (Settings::of(state.configs()), self.now_ms());
        let lost_at_ms = lost.iter().map(|node| if node.up { now_ms } else { node.since_ms }).collect();
        // Brokers leave the others out of their count.
        let reached = reached.iter().filter(|node| node.up).count();
        settings.require_majority && has_lost_majority(reached, lost_at_ms, 2 * settings.lease_ms)
    }
}

/// Whether the nodes of one outage outnumber those that outlasted it. Brokers count only nodes that are recorded as
/// up, so nodes that failed one by one form no majority, however many they are.
fn has_lost_majority(reached: usize, mut lost_at_ms: Vec<i64>, outage_ms: u64) -> bool {
    lost_at_ms.sort_unstable_by_key(|time| Reverse(*time));
    lost_at_ms.iter().enumerate().any(|(lost_later, time)| {
        lost_at_ms[lost_later..].partition_point(|other| time.abs_diff(*other) <= outage_ms) > reached + lost_later
    })
}

fn no_majority(consequence: &str) -> Error {
    Error::Busy(format!(
        "{consequence}: a broker and most brokers and servers are out of this controller's reach, and may be answering \
         queries without it. See `gamay cluster status`, reconnect, start or remove them, and repeat the request. For a \
         change that needs no server while they are stopped on purpose, set {REQUIRE_MAJORITY} to false with POST \
         /cluster/configs, and back afterwards"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_nodes_are_enough() {
        for nodes in 1..8 {
            for reached in 0..=nodes {
                assert_eq!(has_lost_majority(reached, vec![0; nodes - reached], 10), 2 * reached < nodes);
            }
        }
    }

    #[test]
    fn nodes_that_failed_one_by_one_are_no_majority() {
        assert!(!has_lost_majority(1, vec![0, 100, 200, 300], 10));
        assert!(has_lost_majority(1, vec![0, 100, 295, 300], 10));
    }

    #[test]
    fn an_earlier_outage_counts_until_enough_nodes_have_joined() {
        assert!(has_lost_majority(1, vec![0, 1, 2, 300], 10));
        assert!(!has_lost_majority(2, vec![0, 1, 2, 300], 10));
    }
}
