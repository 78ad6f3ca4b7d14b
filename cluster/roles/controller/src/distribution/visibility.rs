//! Keeps a change from being acknowledged while a broker could answer without it and without a flag.
//!
//! A change to a table must reach all brokers that hold it, or half of the [`Witnesses`].

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use cluster_base::blocking::block_on;
use cluster_base::rpc::{Link, Method, RpcError};
use cluster_catalog::partial::may_subscribe;
use cluster_catalog::topology::Node;
use cluster_catalog::{Body, CatalogClient, State, Table, deletion::Deletion};
use cluster_health::Witnesses;
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, Plane, Roles, TableIncarnation};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::watch;

use super::Distribution;
use crate::settings::{REQUIRE_MAJORITY, Settings};
use crate::{Error, Result};

static AWAIT_INDEX: Method =
    Method { name: "catalog.awaitIndex", plane: Plane::Control, callers: Roles::CONTROLLER.with(NodeRole::Minion) };

/// How long a change waits for a node that is not yet recorded as down.
const SYNC_TIMEOUT: Duration = Duration::from_secs(3);
/// How long after it was recorded as down a node may still not know that it is behind.
const DOWN_NOTICE: Duration = Duration::from_millis(2_500);
/// A broker that is cut off flags its answers after 12 s. The rest lets other replicas read what it has shown by then.
const CUT_OFF_NOTICE: Duration = Duration::from_secs(15);
const HEARTBEAT_POLL: Duration = Duration::from_millis(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// With subscriptions, the smaller of the two groups that can confirm a change gets this long alone.
const HEAD_START: Duration = Duration::from_millis(100);
/// With subscriptions, a controller confirms each query itself. This wait only lets its REST API show the change.
const CONTROLLER_TIMEOUT: Duration = Duration::from_millis(250);

/// Which subscribed brokers must have this node's changes. Brokers with the whole catalog always must.
#[derive(Clone, Copy)]
pub(crate) enum Readers<'a> {
    /// Those that any change concerns which is not known to be visible.
    Lagging,
    /// Those that a change after this index concerns.
    ConcernedAfter(u64),
    OfTables(&'a [TableIncarnation]),
}

/// Lets controllers wait until this node has applied an index.
pub fn serve_await_index(link: &Arc<dyn Link>, catalog: &Arc<dyn CatalogClient>, states: watch::Receiver<Arc<State>>) {
    let catalog = Arc::downgrade(catalog);
    link.serve_json(&AWAIT_INDEX, move |_, index: u64| {
        let state = state_at(&catalog, states.clone(), index);
        async { state.await.map(drop) }
    });
}

pub(super) fn state_at(
    catalog: &Weak<dyn CatalogClient>,
    mut states: watch::Receiver<Arc<State>>,
    index: u64,
) -> impl Future<Output = Result<Arc<State>, RpcError>> + use<> {
    catalog.upgrade().inspect(|catalog| catalog.request_index(index));
    async move {
        let state = states.wait_for(|state| state.applied_index() >= index).await;
        state.map(|state| state.clone()).map_err(|_| RpcError::Failed("the node is stopping".to_owned()))
    }
}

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
        let consequence = "tables cannot be changed now";
        self.check_current(consequence)?;
        let state = self.catalog.snapshot();
        if self.hears_majority(&state) {
            return Ok(());
        }
        self.confirm_majority(&state, brokers(&state).collect(), consequence)
    }

    /// A restored controller knows that it is behind a moment before it halts.
    fn check_current(&self, consequence: &str) -> Result<()> {
        let Some(health) = self.health.get().filter(|health| !health.is_current()) else { return Ok(()) };
        block_on(health.barrier()).map_err(|reason| {
            Error::Busy(format!(
                "{consequence}: this controller may be out of date ({reason}); see `gamay cluster status`"
            ))
        })
    }

    /// Whether enough nodes for a change have just answered heartbeats.
    fn hears_majority(&self, state: &State) -> bool {
        let hears = |node| self.health.get().is_none_or(|health| health.hears(node));
        brokers(state).all(hears) || Witnesses::of(state).missing(hears).is_empty()
    }

    fn confirm_majority(&self, state: &State, brokers: BTreeSet<NodeId>, consequence: &str) -> Result<()> {
        if !Settings::of(state.configs()).require_majority {
            return Ok(());
        }
        block_on(self.await_confirmations(state, Witnesses::of(state), brokers))
            .map_err(|missing| no_majority(consequence, state, &missing))?;
        // Nodes that are ahead of a restored controller confirm its index too. Only their heartbeats show that.
        let deadline = Instant::now() + SYNC_TIMEOUT;
        let is_controller = self.health.get().is_some_and(|health| health.can_change_catalog());
        while is_controller && !self.hears_majority(state) && Instant::now() < deadline {
            std::thread::sleep(HEARTBEAT_POLL);
        }
        self.check_current(consequence)
    }

    pub(crate) fn is_visible(&self) -> bool {
        self.catalog.snapshot().progress() <= *lock(&self.visible)
    }

    /// The brokers to wait for. Blocks.
    pub(crate) fn readers(&self, readers: Readers<'_>) -> BTreeSet<NodeId> {
        let (state, visible) = (self.catalog.snapshot(), *lock(&self.visible));
        let subscribers = self.health.get().map(|health| health.catalog()).and_then(|catalog| match readers {
            Readers::Lagging => {
                catalog.brokers_concerned_after(if visible.0 == state.recovery_epoch() { visible.1 } else { 0 })
            }
            Readers::ConcernedAfter(index) => catalog.brokers_concerned_after(index),
            Readers::OfTables(tables) => {
                let sets: Option<Vec<_>> = tables.iter().map(|table| catalog.subscribers_of(*table)).collect();
                Some(sets?.into_iter().flatten().collect())
            }
        });
        let reads =
            |node: &&Node| !may_subscribe(node.roles) || subscribers.as_ref().is_none_or(|ids| ids.contains(&node.id));
        state.topology().nodes_with(NodeRole::Broker).filter(reads).map(|node| node.id).collect()
    }

    /// Returns once each of the readers has this node's changes, or knows that it is behind.
    pub(crate) fn await_visible(&self, readers: Readers<'_>) -> Result<()> {
        let (state, brokers) = (self.catalog.snapshot(), self.readers(readers));
        let consequence = "the request took effect in whole or in part, but queries may not see it yet";
        self.confirm_majority(&state, brokers.clone(), consequence)?;
        {
            // Only now can a broker learn from its peers that it is recorded as down.
            let mut announced = lock(&self.announced_down);
            let down = state.topology().nodes_with(NodeRole::Broker).filter(|node| !node.up);
            let keys = down.map(|node| (node.id, node.since_ms));
            *announced = keys.map(|key| (key, announced.get(&key).copied().unwrap_or_else(Instant::now))).collect();
        }
        self.await_brokers(&brokers);
        if matches!(readers, Readers::Lagging) || !state.has_subscriptions() {
            let mut visible = lock(&self.visible);
            *visible = state.progress().max(*visible);
        }
        Ok(())
    }

    /// Controllers answer queries too.
    pub(crate) fn await_brokers(&self, brokers: &BTreeSet<NodeId>) {
        let state = self.catalog.snapshot();
        let controllers = state.topology().nodes_with(NodeRole::Controller).filter(|node| !brokers.contains(&node.id));
        let limit = if state.has_subscriptions() { CONTROLLER_TIMEOUT } else { Duration::MAX };
        let brokers = brokers.iter().filter_map(|id| Some((state.topology().node(*id)?, Duration::MAX)));
        let readers = brokers.chain(controllers.map(|node| (node, limit)));
        let waits = readers
            .filter_map(|(node, limit)| Some(self.await_reader(node.id, &state, self.sync_timeout(node)?.min(limit))));
        block_on(join_all(waits));
    }

    /// The only broker is never recorded as down for being sick, and would otherwise slow every change.
    async fn await_reader(&self, node: NodeId, state: &State, limit: Duration) {
        let marked = async {
            match self.health.get() {
                Some(health) if health.mark_behind_if_failed(node, state).await => {}
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.await_index(node, state, limit) => {}
            () = marked => {}
        }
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

    /// Waits until all brokers or half of the witnesses have applied `state`. Fails with the witnesses that have not.
    pub(crate) async fn await_majority(&self, state: &State) -> Result<(), BTreeSet<NodeId>> {
        self.await_confirmations(state, Witnesses::of(state), brokers(state).collect()).await
    }

    /// Why a broker may not learn of a removal. Counts the nodes of `before`, as a broker that has missed it does. Blocks.
    pub(crate) fn unconfirmed_removal(&self, before: &State) -> Option<String> {
        let state = self.catalog.snapshot();
        let confirmations = self.await_confirmations(&state, Witnesses::of(before), brokers(before).collect());
        let missing = block_on(confirmations).err()?;
        Some(format!(
            "a broker and most witnesses do not answer ({}). If this node still runs behind a partition, the brokers \
             there would miss later changes without a flag. Reconnect them, or make sure that it is stopped",
            names(before, &missing)
        ))
    }

    /// Waits until no broker that is cut off together with a consumer can show new rows of the table without a flag.
    /// `change` is called if there is one: a broker that still reaches some nodes flags only once it has missed a change.
    pub(crate) fn await_cut_off_brokers(&self, table: &Table, change: impl FnOnce() -> Result<()>) -> Result<()> {
        let (state, started, id) = (self.catalog.snapshot(), Instant::now(), table.incarnation);
        let notice_left = |node: NodeId| {
            let down = state.topology().node(node).filter(|node| !node.up);
            let down_ms = down.map_or(0, |node| self.now_ms().saturating_sub(node.since_ms).max(0));
            CUT_OFF_NOTICE.saturating_sub(started.elapsed().max(Duration::from_millis(down_ms as u64)))
        };
        let mut brokers = self.readers(Readers::OfTables(&[id]));
        brokers.retain(|node| !notice_left(*node).is_zero());
        let brokers = self.silent_nodes(brokers, |_| PROBE_TIMEOUT);
        let consumers = table.stream().partitions().flat_map(|of| state.consumers(id, of.id)).copied();
        if !brokers.is_empty() && !self.silent_nodes(consumers.collect(), |_| PROBE_TIMEOUT).is_empty() {
            change()?;
            self.silent_nodes(brokers, notice_left);
        }
        Ok(())
    }

    /// The nodes that do not apply this node's catalog within their limit. Blocks.
    fn silent_nodes(&self, mut nodes: BTreeSet<NodeId>, limit: impl Fn(NodeId) -> Duration) -> BTreeSet<NodeId> {
        let state = self.catalog.snapshot();
        nodes.remove(&self.link.local());
        let answered = block_on(join_all(nodes.iter().map(|node| self.await_index(*node, &state, limit(*node)))));
        let answered: BTreeSet<_> = answered.into_iter().flatten().collect();
        &nodes - &answered
    }

    async fn await_confirmations(
        &self,
        state: &State,
        witnesses: Witnesses,
        mut brokers: BTreeSet<NodeId>,
    ) -> Result<(), BTreeSet<NodeId>> {
        let local = self.link.local();
        brokers.remove(&local);
        let mut lacking: BTreeSet<_> = witnesses.all().filter(|node| *node != local).collect();
        let first = if brokers.len() <= lacking.len() { &brokers } else { &lacking };
        let call = |&node: &NodeId| {
            let waits = state.has_subscriptions() && !first.contains(&node);
            async move {
                if waits {
                    tokio::time::sleep(HEAD_START).await;
                }
                self.await_index(node, state, SYNC_TIMEOUT).await
            }
        };
        let mut calls: FuturesUnordered<_> = brokers.union(&lacking).map(call).collect();
        loop {
            let missing = witnesses.missing(|node| !lacking.contains(&node));
            if brokers.is_empty() || missing.is_empty() {
                return Ok(());
            }
            let Some(answered) = calls.next().await else { return Err(missing) };
            if let Some(node) = answered {
                brokers.remove(&node);
                lacking.remove(&node);
            }
        }
    }
}

fn brokers(state: &State) -> impl Iterator<Item = NodeId> {
    state.topology().nodes_with(NodeRole::Broker).map(|node| node.id)
}

fn names(state: &State, nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().filter_map(|node| Some(state.topology().node(*node)?.name())).collect::<Vec<_>>().join(", ")
}

fn no_majority(consequence: &str, state: &State, missing: &BTreeSet<NodeId>) -> Error {
    Error::Busy(format!(
        "{consequence}: a broker and most witnesses are out of this controller's reach, and may be answering queries \
         without it. Half of the witnesses, or all brokers, must answer; nodes that joined or returned meanwhile do not \
         count. These do not answer: {}. Reconnect or start them, or use `gamay cluster remove --force` for those \
         stopped for good, and repeat the request. For a change that needs no server while they are stopped on purpose, \
         set {REQUIRE_MAJORITY} to false with POST /cluster/configs, and back afterwards",
        names(state, missing)
    ))
}
