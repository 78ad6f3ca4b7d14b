//! A controller's side of subscriptions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_base::rpc::{self, Frames, Link, Request, RpcError};
use cluster_base::tasks::report_join;
use cluster_catalog::State;
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, Roles, TableIncarnation};
use futures_util::FutureExt;
use futures_util::stream::{self, StreamExt};
use serde_json::Value;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::timeout;

use super::Heartbeats;
use super::index::ScopeIndex;
use super::wire::{Header, Outcome, POLL, PROBE, Pace, Poll};
use crate::driver::Published;

/// Changes that follow each other faster reach the subscribers together.
const BATCH_INTERVAL: Duration = Duration::from_millis(5);
/// Updates that are encoded at once.
const ENCODERS_MAX: usize = 4;
/// Earlier states that are kept to compute differences from.
const BASES_MAX: usize = 4_096;

/// The states at which subscribers were left, by progress, with the time at which the last one was.
type Bases = BTreeMap<(u64, u64), (Instant, Arc<State>)>;

pub(crate) struct Feed {
    published: Published,
    /// `None` while subscriptions are off.
    index: watch::Sender<Option<Arc<ScopeIndex>>>,
    advancing: Mutex<()>,
    bases: Mutex<Bases>,
    polls: Mutex<HashMap<NodeId, Arc<Notify>>>,
    encoders: Semaphore,
    heartbeats: Mutex<Option<Weak<dyn Heartbeats>>>,
    /// When a response last named a leader.
    leader_reached: Mutex<Option<Instant>>,
}

impl Feed {
    pub fn new(published: Published) -> Arc<Feed> {
        let (index, advancing, bases, polls, heartbeats, leader_reached) = Default::default();
        let encoders = Semaphore::new(ENCODERS_MAX);
        Arc::new(Feed { published, index, advancing, bases, polls, encoders, heartbeats, leader_reached })
    }

    /// Answers polls and follows the catalog until it is dropped.
    pub async fn run(self: Arc<Self>, link: &Arc<dyn Link>, heartbeats: &Arc<dyn Heartbeats>) {
        *lock(&self.heartbeats) = Some(Arc::downgrade(heartbeats));
        let this = self.clone();
        link.serve(&POLL, Arc::new(move |request| this.clone().frames(request)));
        let this = self.clone();
        link.serve_json(&PROBE, move |_, (): ()| {
            std::future::ready(Ok(this.index.borrow().is_some() && this.leader().is_some()))
        });
        let mut states = self.published.state.subscribe();
        loop {
            let is_on = states.borrow_and_update().has_subscriptions();
            if is_on || self.index.borrow().is_some() {
                let this = self.clone();
                report_join("catalog-feed", tokio::task::spawn_blocking(move || this.current()).await);
                tokio::time::sleep(BATCH_INTERVAL).await;
            }
            if states.changed().await.is_err() {
                return;
            }
        }
    }

    /// Brings the index up to the published state. Blocks.
    fn current(&self) -> Option<Arc<ScopeIndex>> {
        let _advancing = lock(&self.advancing);
        let (state, before) = (self.published.state.borrow().clone(), self.index.borrow().clone());
        if before.as_ref().is_some_and(|index| Arc::ptr_eq(&index.state, &state)) {
            return before;
        }
        let Some(heartbeats) = self.heartbeats().filter(|_| state.has_subscriptions()) else {
            self.index.send_replace(None);
            lock(&self.bases).clear();
            return None;
        };
        let (witnesses, lease) = (heartbeats.witnesses(&state), state.lease());
        let (index, concerned) = match before.filter(|index| index.state.recovery_epoch() == state.recovery_epoch()) {
            None => (ScopeIndex::new(state, witnesses), BTreeSet::new()),
            Some(before) => {
                let mut index = ScopeIndex::clone(&before);
                let concerned = index.advance(state, witnesses);
                (index, concerned)
            }
        };
        let index = Arc::new(index);
        self.index.send_replace(Some(index.clone()));
        let polls = lock(&self.polls);
        concerned.iter().filter_map(|node| polls.get(node)).for_each(|poll| poll.notify_one());
        drop(polls);
        self.forget_bases(lease);
        Some(index)
    }

    fn forget_bases(&self, lease: Duration) {
        let (mut forgotten, mut bases) = (Vec::new(), lock(&self.bases));
        while bases.len() > BASES_MAX || bases.first_key_value().is_some_and(|(_, (used, _))| used.elapsed() > lease) {
            forgotten.extend(bases.pop_first());
        }
    }

    /// Blocks.
    pub fn brokers_concerned_after(&self, index: u64) -> Option<BTreeSet<NodeId>> {
        Some(self.current()?.brokers_concerned_after(index))
    }

    /// Blocks.
    pub fn subscribers_of(&self, table: TableIncarnation) -> Option<BTreeSet<NodeId>> {
        self.current()?.subscribers_of(table)
    }

    /// `None` if that is not known for the published state.
    pub fn last_change_for(&self, broker: NodeId) -> Option<u64> {
        let (index, progress) = (self.index.borrow().clone()?, self.published.state.borrow().progress());
        index.last_change_for(broker).filter(|_| index.state.progress() == progress)
    }

    fn heartbeats(&self) -> Option<Arc<dyn Heartbeats>> {
        lock(&self.heartbeats).as_ref()?.upgrade()
    }

    fn leader(&self) -> Option<(NodeId, u64)> {
        let reaches_leader = self.heartbeats()?.reaches_leader();
        let status = self.published.status.borrow();
        status.leader.filter(|_| reaches_leader).map(|leader| (leader, status.term))
    }

    /// Empty frames show that the controller is alive while it encodes a large update.
    fn frames(self: Arc<Self>, request: Request) -> Frames {
        let pace = Pace::of(request.roles, self.published.state.borrow().lease());
        let respond = async move { self.respond(request, pace).await }.boxed();
        let next = move |respond: Option<futures_util::future::BoxFuture<'static, _>>| async move {
            let mut respond = respond?;
            Some(match timeout(pace.silence / 2, &mut respond).await {
                Err(_) => (vec![Ok(Bytes::new())], Some(respond)),
                Ok(Err(error)) => (vec![Err(error)], None),
                Ok(Ok(frames)) => (Vec::into_iter(frames).map(Ok).collect(), None),
            })
        };
        stream::unfold(Some(respond), next).flat_map(stream::iter).boxed()
    }

    async fn respond(&self, request: Request, pace: Pace) -> Result<Vec<Bytes>, RpcError> {
        let (started, node, roles) = (Instant::now(), request.caller, request.roles);
        let poll: Poll = rpc::from_json(&request.body)?;
        let stopping = || RpcError::Unreachable("the controller is stopping".to_owned());
        let deadline = (started + pace.hold).into();
        let reached = |index: &Option<Arc<ScopeIndex>>| {
            index.as_ref().is_some_and(|index| index.state.progress() >= poll.position.progress())
        };
        // A subscriber that has just come from another controller may be a little ahead.
        let mut indexes = self.index.subscribe();
        let is_reached = tokio::time::timeout_at(deadline, indexes.wait_for(reached)).await.is_ok();
        let outcome = self.judge(node, &poll, is_reached);
        let (mut chunks, mut last_changes) = (Vec::new(), None);
        if outcome == Outcome::Served {
            let heartbeats = self.heartbeats().ok_or_else(stopping)?;
            heartbeats.on_request(node, poll.heartbeat.clone());
            _ = tokio::time::timeout_at(deadline, self.hold(node, roles, &poll)).await;
            let index = self.index.borrow().clone().ok_or_else(stopping)?;
            let after = position_in(&index, &poll);
            if index.witnesses.contains(&node) {
                last_changes = Some(index.last_changes(after.filter(|_| poll.has_last_changes)));
            }
            // A subscriber that waits for its update is not silent.
            let mut encoded = std::pin::pin!(self.encode(index, node, roles, after));
            chunks = loop {
                match timeout(pace.hold, &mut encoded).await {
                    Ok(chunks) => break chunks.ok_or_else(stopping)?,
                    Err(_) => heartbeats.on_request(node, poll.heartbeat.clone()),
                }
            };
        }
        let held_ms = started.elapsed().as_millis() as u64;
        let heartbeats = self.heartbeats().filter(|_| outcome == Outcome::Served);
        let heartbeat = heartbeats.map_or(Value::Null, |heartbeats| heartbeats.response(node));
        let (leader, status) = (self.leader(), self.published.status.borrow().clone());
        let (voters, learners) = (status.voters, status.learners);
        let had_leader = {
            let mut reached = lock(&self.leader_reached);
            *reached = leader.map(|_| Instant::now()).or(*reached);
            reached.is_some_and(|reached| reached.elapsed() < pace.hold)
        };
        let header = Header { outcome, leader, had_leader, voters, learners, held_ms, heartbeat, last_changes };
        Ok(std::iter::once(rpc::to_json(&header)).chain(chunks.into_iter().map(Bytes::from)).collect())
    }

    fn judge(&self, node: NodeId, poll: &Poll, is_reached: bool) -> Outcome {
        let (state, is_halted) = (self.published.state.borrow().clone(), self.published.status.borrow().halted);
        if is_halted || state.progress() < poll.position.progress() {
            Outcome::Unavailable
        } else if state.topology().is_removed(node) {
            Outcome::Removed
        } else if state.contradicts(poll.position) {
            Outcome::Forked
        } else if is_reached {
            Outcome::Served
        } else if !state.has_subscriptions() && self.leader().is_some() {
            Outcome::Disabled
        } else {
            Outcome::Unavailable
        }
    }

    /// Returns once the subscriber has something to learn. A server is woken only for changes of its own.
    async fn hold(&self, node: NodeId, roles: Roles, poll: &Poll) {
        let (woken, mut indexes) = (lock(&self.polls).entry(node).or_default().clone(), self.index.subscribe());
        loop {
            let Some(index) = indexes.borrow_and_update().clone() else { return std::future::pending().await };
            if index.has_changes(node, roles, position_in(&index, poll))
                || poll.wanted.is_some_and(|wanted| wanted <= index.state.applied_index())
            {
                return;
            }
            drop(index);
            tokio::select! {
                () = woken.notified() => {}
                Ok(()) = indexes.changed(), if poll.wanted.is_some() => {}
            }
        }
    }

    async fn encode(
        &self,
        index: Arc<ScopeIndex>,
        node: NodeId,
        roles: Roles,
        after: Option<u64>,
    ) -> Option<Vec<Vec<u8>>> {
        let (epoch, end) = index.state.progress();
        let base = {
            let mut bases = lock(&self.bases);
            bases.insert((epoch, end), (Instant::now(), index.state.clone()));
            after.and_then(|after| Some(bases.get(&(epoch, after))?.1.clone()))
        };
        if after == Some(end) {
            return Some(Vec::new());
        }
        if !index.has_changes(node, roles, after) {
            return Some(index.update(node, roles, after, None));
        }
        // Queries wait for brokers, and there are few.
        let _permit = if roles.contains(NodeRole::Broker) { None } else { self.encoders.acquire().await.ok() };
        let encode = move || index.update(node, roles, after, base.as_deref());
        report_join("catalog-feed", tokio::task::spawn_blocking(encode).await)
    }
}

/// The index from which an update can continue the subscriber's copy.
fn position_in(index: &ScopeIndex, poll: &Poll) -> Option<u64> {
    (poll.has_copy && poll.position.epoch == index.state.recovery_epoch()).then_some(poll.position.index)
}
