//! Who probes whom, and how often.
//!
//! Every node asks the controllers for heartbeats, and controllers ask everyone. Other nodes ask the witnesses only while
//! they hear of no leader. Pings test the query and bulk ports in the direction in which they are used. Their answers
//! carry the catalog's progress, so that a broker without a working control port still learns that it is behind.
//! With subscriptions, polls take the place of most of these.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cluster_base::invariants::Invariant;
use cluster_base::rpc::{Link, Method, RpcError};
use cluster_base::tasks::report_join;
use cluster_catalog::partial::may_subscribe;
use cluster_catalog::{CatalogClient, LogPosition, State};
use cluster_types::clock::now_ms;
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, Plane, Roles};
use tokio::task::JoinSet;

use crate::boot::Boot;
use crate::freshness::Progress;
use crate::peers::{Heartbeat, Port};
use crate::subscriptions::SUSPECTS_MAX;
use crate::{Cause, Findings, Health, Witnesses};

static HEARTBEAT: Method = Method { name: "health.heartbeat", plane: Plane::Control, callers: Roles::ANY };
static PING_QUERY: Method = Method { name: "health.pingQuery", plane: Plane::Query, callers: Roles::ANY };
static PING_BULK: Method = Method { name: "health.pingBulk", plane: Plane::Bulk, callers: Roles::ANY };
static REQUIRE_PROGRESS: Method =
    Method { name: "health.requireProgress", plane: Plane::Control, callers: Roles::CONTROLLER.with(NodeRole::Minion) };

pub(crate) const TICK: Duration = Duration::from_millis(250);
/// An interval between probes, and the timeout of each.
pub(crate) type Pace = (Duration, Duration);
pub(crate) const NORMAL: Pace = (Duration::from_secs(1), Duration::from_secs(2));
/// For probes that queries depend on.
pub(crate) const FAST: Pace = (Duration::from_millis(500), Duration::from_secs(1));
/// How long a start waits for the first heartbeats.
const FIRST_ROUND: Duration = Duration::from_secs(1);

const HISTORY_LOST: &str = "another node has changes that this controller lacks, as after a restore from an old copy; \
                            stop one controller and run `gamay catalog recover` on it, while the other nodes run";

/// A node, and the port to ping. Without a port it is a heartbeat.
pub(crate) type Probe = (NodeId, Option<Port>);

/// The end of another node's catalog.
pub async fn log_position(link: &Arc<dyn Link>, node: NodeId) -> Result<LogPosition, RpcError> {
    Ok(heartbeat_of(link, node).await?.position)
}

/// Whether another node has stopped its catalog because it cannot be trusted.
pub async fn is_halted(link: &Arc<dyn Link>, node: NodeId) -> Result<bool, RpcError> {
    Ok(heartbeat_of(link, node).await?.halted)
}

/// Whether at least half of the other running controllers answer this node on the bulk port.
pub async fn reaches_controllers(link: &Arc<dyn Link>, state: &State) -> bool {
    let controllers = state.topology().nodes_with(NodeRole::Controller);
    let others = controllers.filter(|node| node.up && node.id != link.local());
    let mut pings: JoinSet<_> = others.map(|node| ping(link.clone(), node.id, Port::Bulk, FAST.1)).collect();
    let mut missing = pings.len().div_ceil(2);
    while missing > 0
        && let Some(joined) = pings.join_next().await
    {
        missing -= usize::from(matches!(report_join("ping", joined), Some(Ok(_))));
    }
    missing == 0
}

async fn heartbeat_of(link: &Arc<dyn Link>, node: NodeId) -> Result<Heartbeat, RpcError> {
    link.call_json(node, &HEARTBEAT, &(), NORMAL.1).await
}

/// The progress is unknown for a halted catalog, and for a version without pings.
async fn ping(link: Arc<dyn Link>, node: NodeId, port: Port, timeout: Duration) -> Result<Option<Progress>, RpcError> {
    let method = if port == Port::Query { &PING_QUERY } else { &PING_BULK };
    match link.call_json(node, method, &(), timeout).await {
        Err(error) if error.is_unknown_method() => Ok(None),
        answer => answer,
    }
}

impl Health {
    pub(crate) fn serve_probes(self: &Arc<Self>) {
        // The link owns its handlers.
        let weak = Arc::downgrade(self);
        for method in [&PING_QUERY, &PING_BULK] {
            let weak = weak.clone();
            self.link.serve_json(method, move |caller, (): ()| {
                let health = weak.upgrade().filter(|health| !health.catalog.status().halted);
                std::future::ready(Ok(health.map(|health| health.catalog.progress_required_of(caller))))
            });
        }
        let required_of = weak.clone();
        self.link.serve_json(&REQUIRE_PROGRESS, move |_, progress: Progress| {
            let heard = required_of.upgrade().map(|health| health.hear(&mut lock(&health.findings), progress, true));
            std::future::ready(heard.ok_or_else(|| RpcError::Failed("the node is stopping".to_owned())))
        });
        self.link.serve_json(&HEARTBEAT, move |caller, (): ()| {
            let heartbeat = weak.upgrade().map(|health| health.heartbeat(caller));
            std::future::ready(heartbeat.ok_or_else(|| RpcError::Failed("the node is stopping".to_owned())))
        });
    }

    /// Tells a node that reports a failed catalog or disk to flag its answers until it has `state`. Returns whether
    /// it has confirmed that, so that a change need not wait for it.
    pub async fn mark_behind_if_failed(&self, node: NodeId, state: &State) -> bool {
        let is_failed = |heartbeat: &Heartbeat| {
            heartbeat.problems.iter().any(|problem| matches!(problem.cause, Cause::Catalog | Cause::DiskFailed))
        };
        let has_failed =
            lock(&self.findings).peers.get(&node).and_then(|peer| peer.recent(Instant::now())).is_some_and(is_failed);
        has_failed && self.link.call_json::<_, ()>(node, &REQUIRE_PROGRESS, &state.progress(), FAST.1).await.is_ok()
    }

    fn heartbeat(&self, caller: NodeId) -> Heartbeat {
        let (state, mut findings) = (self.catalog.snapshot(), lock(&self.findings));
        let known = findings.position.filter(|position| position.progress() == state.progress());
        let position = *findings.position.insert(known.unwrap_or_else(|| state.position_at(state.applied_index())));
        let failing_max = if state.has_subscriptions() { SUSPECTS_MAX } else { 0 };
        Heartbeat {
            position,
            clock_ms: now_ms(),
            cluster_time_ms: self.clock.now_ms(),
            has_leader: self.has_leader(&state, &findings, Instant::now()),
            halted: self.catalog.status().halted,
            problems: self.problems.borrow().clone(),
            blocked: findings.blocked.clone(),
            failing: findings.failing(Instant::now()).take(failing_max).collect(),
            boot: lock(&self.boot).current,
            caller_boot: findings.peers.get(&caller).and_then(|peer| peer.highest_boot),
        }
    }

    /// Probes, assesses and runs the catalog's subscriptions until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let subscribes = may_subscribe(self.roles);
        tokio::select! {
            () = self.run_probes() => {}
            () = self.catalog.clone().run_subscriptions(self.clone()) => {}
            () = self.watch_witnesses(), if subscribes && self.roles.contains(NodeRole::Broker) => {}
            () = self.follow_relays(), if !subscribes => {}
        }
    }

    async fn run_probes(self: &Arc<Self>) {
        let (mut running, mut in_flight, mut next_at) = (JoinSet::new(), BTreeSet::new(), BTreeMap::new());
        loop {
            while let Some(joined) = running.try_join_next() {
                // The restart forgets the probe that panicked.
                let Some(probe) = report_join("health-probe", joined) else { return };
                in_flight.remove(&probe);
            }
            self.assess();
            let now = Instant::now();
            next_at.retain(|_, due| *due > now);
            let state = self.catalog.snapshot();
            if let Some(oldest) = now.checked_sub(state.lease() / 2) {
                lock(&self.polled).expire(oldest);
            }
            for (probe, (interval, timeout)) in self.wanted_probes(&state, now) {
                if !next_at.contains_key(&probe) && in_flight.insert(probe) {
                    next_at.insert(probe, now + interval - TICK / 2);
                    running.spawn(self.clone().probe(probe, timeout));
                }
            }
            let has_no_probes = self.roles == Roles::SERVER && self.catalog.is_subscribed();
            let pause = if has_no_probes { state.lease() / 5 } else { TICK };
            drop(state);
            tokio::time::sleep(pause).await;
        }
    }

    /// Waits briefly for the first heartbeats, so that a wrong clock or an old catalog shows before the node acts.
    pub async fn await_first_round(&self) {
        let (started, state) = (Instant::now(), self.catalog.snapshot());
        let heartbeats: Vec<_> =
            self.wanted_probes(&state, started).into_iter().filter(|((_, port), _)| port.is_none()).collect();
        let is_done = || {
            (!self.catalog.is_subscribed() && heartbeats.iter().all(|((node, _), _)| self.hears(*node)))
                || self.leader_contact(&state, &lock(&self.findings)).is_some()
        };
        while !is_done() && started.elapsed() < FIRST_ROUND {
            tokio::time::sleep(crate::POLL_INTERVAL).await;
        }
        self.assess();
    }

    fn wanted_probes(&self, state: &State, now: Instant) -> Vec<(Probe, Pace)> {
        let (mut findings, local) = (lock(&self.findings), self.link.local());
        if self.catalog.is_subscribed() {
            return self.subscriber_probes(state, &findings);
        }
        let (is_controller, is_broker) =
            (self.roles.contains(NodeRole::Controller), self.roles.contains(NodeRole::Broker));
        let leaves_out_subscribers = is_controller && state.has_subscriptions();
        let mut wanted =
            if leaves_out_subscribers { self.subscriber_checks(state, &mut findings, now) } else { Vec::new() };
        if !is_controller && !self.has_leader(state, &findings, now) {
            let witnesses = Witnesses::of(state);
            wanted.extend(witnesses.current().filter(|node| *node != local).map(|node| ((node, None), FAST)));
        }
        // A controller that is also a broker routes to every server.
        let nodes: Vec<_> = match leaves_out_subscribers && !is_broker {
            true => [NodeRole::Controller, NodeRole::Minion]
                .iter()
                .flat_map(|role| state.topology().nodes_with(*role))
                .collect(),
            false => state.topology().nodes().collect(),
        };
        for node in nodes.into_iter().filter(|node| node.id != local) {
            let peer = findings.peers.get(&node.id);
            // A heartbeat tells a blocked port from a stopped node.
            let is_suspect = peer.is_some_and(|peer| peer.is_failing(Port::Query));
            if is_controller || node.roles.contains(NodeRole::Controller) || is_suspect {
                wanted.push(((node.id, None), NORMAL));
            }
            let checks_ports = is_controller && peer.is_some_and(|peer| peer.is_heard(now));
            if node.roles.contains(NodeRole::Server) && (is_broker || checks_ports) {
                wanted.push(((node.id, Some(Port::Query)), if is_broker { FAST } else { NORMAL }));
            }
            if checks_ports && node.roles != Roles::BROKER {
                wanted.push(((node.id, Some(Port::Bulk)), NORMAL));
            }
        }
        wanted
    }

    async fn probe(self: Arc<Self>, probe @ (node, port): Probe, timeout: Duration) -> Probe {
        let sent = Instant::now();
        if let Some(port) = port {
            let answer = ping(self.link.clone(), node, port, timeout).await;
            self.record_ping(node, port, sent, answer);
            return probe;
        }
        let heartbeat = match self.link.call_json::<(), Heartbeat>(node, &HEARTBEAT, &(), timeout).await {
            Ok(heartbeat) => Some(heartbeat),
            Err(error) if error.is_unknown_method() => None,
            Err(_) => return probe,
        };
        if let Some(seen) = heartbeat.as_ref().and_then(|heartbeat| heartbeat.caller_boot) {
            self.verify_boot(seen).await;
        }
        let position = heartbeat.as_ref().filter(|heartbeat| !heartbeat.halted).map(|heartbeat| heartbeat.position);
        let previous = self.record_heartbeat(node, sent, heartbeat);
        // A restored controller may believe that it leads too. Then it gets the time to notice and stop.
        let has_voters = self.catalog.status().voters.len() > 1;
        if let Some(position) = position.and(if has_voters { previous } else { position }) {
            self.verify_history(node, position).await;
        }
        probe
    }

    /// Asks the witnesses for their progress now. Returns whether most of them have answered.
    pub(crate) async fn poll_witnesses(&self) -> bool {
        let (witnesses, local) = (Witnesses::of(&self.catalog.snapshot()), self.link.local());
        let others = witnesses.current().filter(|node| *node != local);
        let mut pings: JoinSet<_> = others.map(|node| ping(self.link.clone(), node, Port::Query, FAST.1)).collect();
        let mut answers = usize::from(witnesses.current().any(|node| node == local));
        while answers < witnesses.majority() {
            let Some(joined) = pings.join_next().await else { return false };
            if let Some(Ok(progress)) = report_join("health-probe", joined) {
                answers += 1;
                self.hear(&mut lock(&self.findings), progress.unwrap_or_default(), true);
            }
        }
        true
    }

    fn record_ping(&self, node: NodeId, port: Port, sent: Instant, answer: Result<Option<Progress>, RpcError>) {
        let findings = &mut *lock(&self.findings);
        let peer = findings.peers.entry(node).or_default();
        let after_gap = !peer.is_answering(port);
        peer.record_ping(port, sent, answer.is_ok());
        // A server's progress includes the changes of other tenants, so a subscriber goes by it only as a last resort.
        if let Ok(Some(progress)) = answer
            && (!self.catalog.is_subscribed() || findings.contact.lacks_witnesses)
        {
            self.hear(findings, progress, after_gap);
        }
    }

    pub(crate) fn hear(&self, findings: &mut Findings, progress: Progress, after_gap: bool) {
        findings.freshness.hear(progress, after_gap, Instant::now());
        if findings.freshness.is_behind(self.catalog.snapshot().progress()) {
            self.current_until_ms.store(0, Ordering::Release);
        }
    }

    /// Returns the node's position in its previous heartbeat.
    fn record_heartbeat(&self, node: NodeId, sent: Instant, heartbeat: Option<Heartbeat>) -> Option<LogPosition> {
        let (findings, now) = (&mut *lock(&self.findings), Instant::now());
        let peer = findings.peers.entry(node).or_default();
        let previous = peer.recent(now).filter(|previous| !previous.halted).map(|previous| previous.position);
        let was_running = peer.heartbeat.as_ref().is_some_and(|before| !before.halted);
        let news = heartbeat.as_ref().map(|new| (new.halted, new.position.progress()));
        peer.record_heartbeat(sent, heartbeat);
        match news {
            _ if self.catalog.is_subscribed() => {}
            Some((false, progress)) => self.hear(findings, progress, previous.is_none()),
            Some((true, _)) if was_running => findings.freshness.forget(),
            _ => {}
        }
        previous
    }

    /// An old copy of a voter's directory has forgotten votes and entries that the others count on.
    async fn verify_boot(&self, seen: Boot) {
        let has_missed = lock(&self.boot).has_missed(seen);
        // The low count is the evidence, so it stays until the catalog has recorded the doubt.
        if !has_missed || tokio::time::timeout(FAST.1, self.catalog.mark_recovering()).await != Ok(true) {
            return;
        }
        let Some(save) = lock(&self.boot).advance_past(seen) else { return };
        let detail =
            "another process has run as this node since its data directory was copied, as is expected after a restore";
        Invariant::BootCount.violated(detail);
        tokio::task::spawn_blocking(save);
    }

    /// After a barrier the leader has every committed change. If a node has more, the controllers have lost some, and
    /// would give out their table and segment numbers again.
    async fn verify_history(&self, node: NodeId, position: LogPosition) {
        let is_lost = || self.catalog.is_leader() && self.catalog.snapshot().lacks(position);
        if is_lost() && self.catalog.await_barrier().await.is_ok() && is_lost() {
            Invariant::History.violated(format_args!("the leader lacks change {} of node {node}", position.index));
            self.catalog.halt(HISTORY_LOST);
        }
    }
}
