//! What a controller or minion knows of all subscribers, from the relay stream of each controller.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_base::rpc::{self, RpcError};
use cluster_base::tasks::report_join;
use cluster_catalog::partial::may_subscribe;
use cluster_catalog::{CatalogClient, State};
use cluster_routing::frames::decode_report;
use cluster_routing::observed::{Observed, ServerReport};
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole};
use futures_util::StreamExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Health;
use crate::polled::{Presence, RELAY, Update};
use crate::probes::TICK;
use crate::reconnecting::Reconnecting;

/// Reports that follow each other faster are merged together.
const MERGE_INTERVAL: Duration = Duration::from_millis(5);
/// How often all reports are merged, which drops those of removed servers.
const FULL_MERGE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Relayed {
    by_controller: BTreeMap<NodeId, HashMap<NodeId, Presence>>,
    /// The subscribers with a problem or a blocked link.
    troubled: BTreeSet<NodeId>,
    /// Those that have changed since the last merge.
    unmerged: BTreeSet<NodeId>,
    reconnecting: Reconnecting,
}

impl Relayed {
    fn all_of(&self, node: NodeId) -> impl Iterator<Item = &Presence> {
        self.by_controller.values().filter_map(move |members| members.get(&node))
    }

    pub fn get(&self, node: NodeId) -> Option<&Presence> {
        self.all_of(node).max_by_key(|presence| presence.since_ms)
    }

    /// A server that has just moved has yet to send its report to the new controller.
    fn report(&self, node: NodeId) -> Option<&Arc<ServerReport>> {
        self.all_of(node).filter(|of| of.report.is_some()).max_by_key(|of| of.since_ms)?.report.as_ref()
    }

    pub fn troubled(&self) -> impl Iterator<Item = (NodeId, &Presence)> {
        self.troubled.iter().filter_map(|node| Some((*node, self.get(*node)?)))
    }

    fn apply(&mut self, controller: NodeId, Update { node, presence, report }: Update) -> Result<(), RpcError> {
        let members = self.by_controller.entry(controller).or_default();
        if let Some(presence) = &presence
            && members.get(&node).is_none_or(|known| known.since_ms != presence.since_ms)
        {
            self.reconnecting.record_arrival(node, presence.since_ms, Instant::now());
        }
        let previous = members.get(&node).and_then(|presence| presence.report.as_deref());
        let report = report.map(|frame| decode_report(&frame, previous)).transpose()?.map(Arc::new);
        match presence {
            Some(presence) => members.insert(node, Presence { report, ..presence }),
            None => members.remove(&node),
        };
        self.note_change(node);
        Ok(())
    }

    fn forget(&mut self, controller: NodeId, lease: Duration) {
        let members = self.by_controller.remove(&controller).unwrap_or_default();
        members.keys().for_each(|node| self.note_change(*node));
        let mut moving = HashMap::new();
        for (node, presence) in members {
            let is_sick = presence.problems.iter().any(|problem| problem.cause.is_local());
            let has_moved = self.get(node).is_some_and(|other| other.since_ms > presence.since_ms);
            if !is_sick && !has_moved {
                moving.insert(node, presence.since_ms);
            }
        }
        self.reconnecting.record_loss(moving, lease, Instant::now());
    }

    fn note_change(&mut self, node: NodeId) {
        match self.get(node).is_some_and(|of| !of.problems.is_empty() || !of.blocked.is_empty()) {
            true => self.troubled.insert(node),
            false => self.troubled.remove(&node),
        };
        self.unmerged.insert(node);
    }
}

impl Health {
    /// The subscribers that poll a controller which this node hears, or are moving from a lost one. Some may be repeated.
    pub fn subscribers(&self) -> Vec<NodeId> {
        let state = self.catalog.snapshot();
        let Relayed { by_controller, reconnecting, .. } = &mut *lock(&self.relayed);
        let polling = by_controller.values().flat_map(HashMap::keys).copied();
        polling.chain(reconnecting.servers(&state, Instant::now())).collect()
    }

    /// Reads the relay stream of every controller while subscriptions are on. Runs until it is dropped.
    pub(crate) async fn follow_relays(self: &Arc<Self>) {
        *lock(&self.relayed) = Relayed::default();
        let (mut running, mut followed, mut states) = (JoinSet::new(), BTreeSet::new(), self.catalog.watch());
        loop {
            let state = states.borrow_and_update().clone();
            for node in state.topology().nodes_with(NodeRole::Controller).filter(|_| state.has_subscriptions()) {
                if followed.insert(node.id) {
                    running.spawn(self.clone().follow_relay(node.id));
                }
            }
            drop(state);
            tokio::select! {
                _ = states.changed() => sleep(TICK).await,
                Some(joined) = running.join_next() => {
                    let Some(controller) = report_join("health-relay", joined) else { return };
                    followed.remove(&controller);
                }
            }
        }
    }

    async fn follow_relay(self: Arc<Self>, controller: NodeId) -> NodeId {
        let error = self.read_relay(controller).await.err();
        tracing::debug!(%controller, ?error, "a relay stream ended");
        let lease = self.catalog.snapshot().lease();
        lock(&self.relayed).forget(controller, lease);
        self.relayed_changed.notify_one();
        sleep(TICK).await;
        controller
    }

    async fn read_relay(&self, controller: NodeId) -> Result<(), RpcError> {
        let mut frames = self.link.call(controller, &RELAY, Default::default(), None);
        while let Some(lease) = Some(self.catalog.snapshot()).filter(|of| of.has_subscriptions()).map(|of| of.lease()) {
            let Some(frame) = timeout(lease / 2, frames.next()).await.map_err(|_| RpcError::Timeout)? else { break };
            let updates: Vec<Update> = rpc::from_json(&frame?)?;
            if !updates.is_empty() {
                let mut relayed = lock(&self.relayed);
                updates.into_iter().try_for_each(|update| relayed.apply(controller, update))?;
                self.relayed_changed.notify_one();
            }
        }
        Ok(())
    }

    /// Keeps the reports of subscribed servers in `observed`. For a node that does not watch these servers itself.
    /// Runs until it is dropped.
    pub async fn merge_reports(self: Arc<Self>, observed: watch::Sender<Arc<Observed>>) {
        let (mut avoided, mut full_merge) = (BTreeSet::new(), Instant::now());
        loop {
            _ = self.catalog.watch().wait_for(|state| state.has_subscriptions()).await;
            let state = self.catalog.snapshot();
            let blocked: BTreeSet<_> = lock(&self.findings).blocked.iter().map(|(node, _)| *node).collect();
            let mut nodes = std::mem::take(&mut lock(&self.relayed).unmerged);
            nodes.extend(blocked.symmetric_difference(&avoided));
            avoided = blocked;
            if Instant::now() >= full_merge {
                let known = observed.borrow().clone();
                nodes.extend(known.servers.keys().chain(known.silent.keys()).copied().chain(self.subscribers()));
                full_merge = Instant::now() + FULL_MERGE_INTERVAL;
            }
            let reports = {
                let relayed = lock(&self.relayed);
                nodes.into_iter().map(|node| (node, relayed.report(node).cloned())).collect()
            };
            observed.send_if_modified(|observed| merge(observed, &state, reports, &avoided));
            drop(state);
            sleep(MERGE_INTERVAL).await;
            _ = timeout(TICK, self.relayed_changed.notified()).await;
        }
    }
}

/// Returns whether anything changed.
fn merge(
    observed: &mut Arc<Observed>,
    state: &State,
    reports: Vec<(NodeId, Option<Arc<ServerReport>>)>,
    avoided: &BTreeSet<NodeId>,
) -> bool {
    let mut has_changed = false;
    for (node, report) in reports {
        let (live, is_removed) = (observed.servers.get(&node), state.topology().is_removed(node));
        let report = report.filter(|_| !is_removed).map(|report| match avoided.contains(&node) {
            true => Arc::new(ServerReport { draining: true, ..ServerReport::clone(&report) }),
            false => report,
        });
        let is_same = live.map(Arc::as_ptr) == report.as_ref().map(Arc::as_ptr) && !is_removed;
        if is_same || state.topology().node(node).is_some_and(|node| !may_subscribe(node.roles)) {
            continue;
        }
        let observed = Arc::make_mut(observed);
        observed.silent.remove(&node);
        match report {
            Some(report) => _ = observed.servers.insert(node, report),
            None => observed.silent.extend(observed.servers.remove_entry(&node).filter(|_| !is_removed)),
        }
        has_changed = true;
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconnecting::tests::{SERVER, state};
    use crate::{Cause, Problem};

    const LOST: NodeId = NodeId(10);
    const OTHER: NodeId = NodeId(11);

    fn arrive(relayed: &mut Relayed, controller: NodeId, since_ms: i64, cause: Option<Cause>) {
        let problems = Vec::from_iter(cause.map(|cause| Problem::new(cause, "")));
        let presence = Some(Presence { since_ms, problems, blocked: Vec::new(), report: None });
        relayed.apply(controller, Update { node: SERVER, presence, report: None }).unwrap();
    }

    /// Whether a server that came to the lost controller at time 5 has a grace, given its arrivals around the loss.
    fn has_grace(cause: Option<Cause>, before: Option<i64>, after: Option<(NodeId, i64)>) -> bool {
        let (mut relayed, state, now) = (Relayed::default(), state(), Instant::now());
        arrive(&mut relayed, LOST, 5, cause);
        if let Some(since_ms) = before {
            arrive(&mut relayed, OTHER, since_ms, None);
        }
        relayed.forget(LOST, state.lease());
        if let Some((controller, since_ms)) = after {
            arrive(&mut relayed, controller, since_ms, None);
        }
        Vec::from_iter(relayed.reconnecting.servers(&state, now)) == [SERVER]
    }

    #[test]
    fn only_a_sick_server_is_denied_the_grace() {
        assert!(has_grace(None, None, None));
        assert!(has_grace(Some(Cause::NoQuorum), None, None));
        assert!(!has_grace(Some(Cause::DiskFull), None, None));
    }

    #[test]
    fn a_move_ends_the_grace_and_an_old_presence_does_not() {
        assert!(!has_grace(None, Some(6), None));
        assert!(!has_grace(None, None, Some((OTHER, 6))));
        assert!(has_grace(None, Some(4), None));
        assert!(has_grace(None, None, Some((LOST, 5))));
    }
}
