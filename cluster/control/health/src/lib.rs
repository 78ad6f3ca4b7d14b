//! What is wrong with a node, from its own checks and from heartbeats with other nodes.
//!
//! Routing, publishing, placement, the maintenance gate, the status and the health routes all read one [`Health`].

#![forbid(unsafe_code)]

mod assess;
mod boot;
mod clock;
mod disk;
mod freshness;
mod peers;
mod polled;
mod probes;
mod problem;
mod reconnecting;
mod relayed;
mod subscriber;
mod subscriptions;
mod witnesses;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use cluster_base::gauges::Gauges;
use cluster_base::rpc::Link;
use cluster_catalog::partial::may_subscribe;
use cluster_catalog::{CatalogClient, LogPosition};
use cluster_consensus::ReplicatedCatalog;
use cluster_routing::reports::Policy;
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, Roles};
use tokio::sync::{Notify, watch};

use boot::BootCounter;
pub use clock::ClusterClock;
use freshness::Freshness;
use peers::{Peer, Port};
pub use probes::{is_halted, log_position, reaches_controllers};
pub use problem::{Cause, Problem};
pub use witnesses::Witnesses;

/// How often a query that waits for the catalog looks again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Outlasts this node's belief in a leader that has stopped.
const BARRIER_PATIENCE: Duration = Duration::from_secs(4);

pub struct Health {
    link: Arc<dyn Link>,
    catalog: Arc<ReplicatedCatalog>,
    roles: Roles,
    clock: Arc<ClusterClock>,
    boot: Mutex<BootCounter>,
    started: Instant,
    /// Milliseconds after `started` up to which queries need no further check.
    current_until_ms: AtomicU64,
    findings: Mutex<Findings>,
    problems: watch::Sender<Vec<Problem>>,
    /// Differs at each start.
    process: u64,
    /// On a subscriber: the controller that it polls. Also changes when that lacks this server's report.
    controller: watch::Sender<Option<NodeId>>,
    busy: watch::Sender<bool>,
    busy_until_ms: AtomicU64,
    // Locked after `findings`.
    polled: Mutex<polled::Polled>,
    relayed: Mutex<relayed::Relayed>,
    relayed_changed: Notify,
}

#[derive(Default)]
struct Findings {
    peers: BTreeMap<NodeId, Peer>,
    freshness: Freshness,
    disk: disk::DiskStatus,
    deep_store_error: Option<String>,
    no_leader_since: Option<Instant>,
    /// The nodes that answer heartbeats but not on another port, unless this node's own port is to blame.
    blocked: Vec<(NodeId, Port)>,
    /// The end of the catalog at the last heartbeat.
    position: Option<LogPosition>,
    contact: subscriber::Contact,
    port_checks: subscriptions::PortChecks,
}

impl Health {
    /// Counts a start in `data_dir` and answers heartbeats. `clock` must be the one that stamps the catalog's log.
    pub fn serve(
        link: Arc<dyn Link>,
        catalog: Arc<ReplicatedCatalog>,
        roles: Roles,
        clock: Arc<ClusterClock>,
        data_dir: &Path,
    ) -> Arc<Health> {
        let (current_until_ms, findings, problems) = Default::default();
        let (controller, busy, busy_until_ms, polled, relayed, relayed_changed) = Default::default();
        let health = Arc::new(Health {
            process: RandomState::new().hash_one(link.local()),
            controller,
            busy,
            busy_until_ms,
            polled,
            relayed,
            relayed_changed,
            link,
            catalog,
            roles,
            clock,
            boot: Mutex::new(BootCounter::start(data_dir)),
            started: Instant::now(),
            current_until_ms,
            findings,
            problems,
        });
        health.serve_probes();
        if roles.contains(NodeRole::Controller) {
            health.serve_subscribers();
        }
        health
    }

    /// Checks the disk of `folder` from a thread of its own. It counts as full with less than `reserve_bytes` free.
    pub fn watch_disk(self: &Arc<Self>, folder: PathBuf, reserve_bytes: u64) -> std::io::Result<()> {
        disk::watch(Arc::downgrade(self), folder, reserve_bytes)
    }

    /// Records that a segment did not fit on the disk.
    pub fn note_out_of_space(&self) {
        lock(&self.findings).disk.out_of_space = Some(Instant::now());
    }

    pub fn set_deep_store_error(&self, error: Option<String>) {
        lock(&self.findings).deep_store_error = error;
    }

    pub fn catalog(&self) -> &ReplicatedCatalog {
        &self.catalog
    }

    pub fn clock(&self) -> &ClusterClock {
        &self.clock
    }

    /// This node's own problems.
    pub fn watch(&self) -> watch::Receiver<Vec<Problem>> {
        self.problems.subscribe()
    }

    /// The problems of this node that keep it from serving in a role.
    pub fn problems_as(&self, role: NodeRole) -> Vec<Problem> {
        self.own_problems().into_iter().filter(|problem| problem.cause.affects(role)).collect()
    }

    /// The status shows a failed catalog at once, so health checks must not wait for the next assessment.
    fn own_problems(&self) -> Vec<Problem> {
        let assessed = self.problems.borrow().clone().into_iter().filter(|problem| problem.cause != Cause::Catalog);
        self.catalog_problem().into_iter().chain(assessed).collect()
    }

    /// What each node reports of itself, and what this node finds wrong with it. Only a controller hears from all.
    pub fn problems_by_node(&self) -> BTreeMap<NodeId, Vec<Problem>> {
        let (findings, now) = (lock(&self.findings), Instant::now());
        let heard = findings.peers.iter().filter_map(|(node, peer)| Some((*node, peer.recent(now)?.problems.clone())));
        let mut all: BTreeMap<_, _> = heard.collect();
        all.extend(lock(&self.relayed).troubled().map(|(node, presence)| (node, presence.problems.clone())));
        all.insert(self.link.local(), self.own_problems());
        let (state, mut blocked) = (self.catalog.snapshot(), findings.blocked.clone());
        blocked.retain(|blocked| self.is_confirmed(&findings, *blocked, now));
        // A node gets no answers on a blocked port either, which is the same fault.
        for (node, _) in &blocked {
            all.entry(*node).or_default().retain(|problem| problem.cause != Cause::Unreachable);
        }
        for (node, port) in blocked.into_iter().filter_map(|(node, port)| Some((state.topology().node(node)?, port))) {
            let number = port.number(node.address);
            let message = format!("its {port} port (UDP {number}) does not respond; check the firewall");
            all.entry(node.id).or_default().push(Problem::new(Cause::Unreachable, message));
        }
        all.retain(|_, problems| !problems.is_empty());
        all
    }

    /// Whether another controller finds the port blocked too, or there is none that could.
    fn is_confirmed(&self, findings: &Findings, blocked: (NodeId, Port), now: Instant) -> bool {
        let state = self.catalog.snapshot();
        let others = state.topology().nodes_with(NodeRole::Controller).filter(|node| node.id != blocked.0);
        let heard: Vec<_> = others.filter_map(|node| findings.peers.get(&node.id)?.recent(now)).collect();
        heard.is_empty() || heard.iter().any(|heartbeat| heartbeat.blocked.contains(&blocked))
    }

    /// The links that this or another node finds broken: the caller, the callee and the name of the port.
    pub fn broken_links(&self) -> Vec<(NodeId, NodeId, String)> {
        let (findings, now) = (lock(&self.findings), Instant::now());
        let heard = findings.peers.iter().filter_map(|(node, peer)| Some((*node, peer.recent(now)?)));
        let relayed = lock(&self.relayed);
        let mut lists: BTreeMap<_, _> = heard.map(|(node, heartbeat)| (node, &heartbeat.blocked)).collect();
        lists.extend(relayed.troubled().map(|(node, presence)| (node, &presence.blocked)));
        lists.insert(self.link.local(), &findings.blocked);
        lists
            .into_iter()
            .flat_map(|(from, blocked)| blocked.iter().map(move |(to, port)| (from, *to, port.to_string())))
            .collect()
    }

    /// Whether a node has just answered a heartbeat.
    pub fn hears(&self, node: NodeId) -> bool {
        let is_polling = lock(&self.relayed).get(node).is_some();
        is_polling
            || node == self.link.local()
            || lock(&self.findings).peers.get(&node).is_some_and(|peer| peer.is_heard(Instant::now()))
    }

    /// Whether queries and loads should do without another node. A broker needs only one failed probe for that.
    pub fn avoids(&self, node: NodeId) -> bool {
        let findings = lock(&self.findings);
        let Some(peer) = findings.peers.get(&node) else { return false };
        let reported = peer.recent(Instant::now()).map_or(&[][..], |heartbeat| &heartbeat.problems);
        (self.roles.contains(NodeRole::Broker) && peer.is_failing(Port::Query))
            || reported.iter().any(|problem| problem.cause.is_local())
            || findings.blocked.iter().any(|(blocked, _)| *blocked == node)
    }

    /// How this node treats the reports of servers.
    pub fn report_policy(self: &Arc<Self>) -> impl Policy + use<> {
        ReportPolicy(self.clone())
    }

    /// Whether this node's last ping of another one's query port has failed.
    pub fn cannot_query(&self, node: NodeId) -> bool {
        lock(&self.findings).peers.get(&node).is_some_and(|peer| peer.is_failing(Port::Query))
    }

    /// Whether this is a controller that knows a leader.
    pub fn can_change_catalog(&self) -> bool {
        self.roles.contains(NodeRole::Controller) && self.catalog.status().leader.is_some()
    }

    /// Whether the catalog is known to be recent enough for a query. If not, call [`Health::catch_up`].
    pub fn is_current(&self) -> bool {
        (self.started.elapsed().as_millis() as u64) < self.current_until_ms.load(Ordering::Acquire)
    }

    /// Whether this is a subscribed server that has heard of no leader for a minute. It still counts as current, because
    /// brokers vouch for their queries, but it may have missed a change of its own clients' permissions.
    pub fn is_isolated_server(&self) -> bool {
        self.catalog.is_subscribed()
            && !self.roles.contains(NodeRole::Broker)
            && lock(&self.findings).contact.leader.is_none_or(|heard| heard.elapsed() > Duration::from_secs(60))
    }

    /// Waits briefly until the catalog is recent enough for a query, or says why it may not be.
    pub async fn catch_up(&self) -> Result<(), Problem> {
        self.await_confirmation().await;
        self.await_freshness().await?;
        let may_change = || {
            let status = self.catalog.status();
            status.leader.is_some() || status.error.is_some()
        };
        let barrier = || tokio::time::timeout(BARRIER_PATIENCE, self.catalog.await_barrier());
        if !self.is_not_awaited() || (may_change() && matches!(barrier().await, Ok(Ok(())))) {
            return Ok(());
        }
        // Half of the witnesses have every acknowledged change to a table.
        if !may_change() && self.poll_witnesses().await {
            return self.await_freshness().await;
        }
        let reason = if self.is_recorded_down() { "it is recorded as down, and" } else { "it" };
        Err(Problem::new(Cause::Behind, format!("{reason} cannot confirm that it has every change")))
    }

    async fn await_freshness(&self) -> Result<(), Problem> {
        let mut waited = Duration::ZERO;
        loop {
            let (progress, now) = (self.catalog.snapshot().progress(), Instant::now());
            let (problem, stale_for) = {
                let findings = lock(&self.findings);
                (findings.freshness.problem(progress, now), findings.freshness.stale_for)
            };
            match problem {
                None => return Ok(()),
                Some(problem) if waited.max(stale_for.unwrap_or_default()) >= freshness::PATIENCE => {
                    return Err(problem);
                }
                Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
            waited += freshness::without_stall(now.elapsed());
        }
    }

    /// Returns once the catalog includes every change that was acknowledged before the call.
    pub async fn barrier(&self) -> Result<(), String> {
        if !self.is_sole_voter() || self.catalog.status().halted {
            return self.catalog.await_barrier().await.map_err(|error| match error {
                cluster_catalog::Error::NoQuorum { .. } => "no quorum of controllers answered".to_owned(),
                error => error.chain(),
            });
        }
        // A sole voter whose disk has failed still has every change, and must allow a backup.
        self.await_freshness().await.map_err(|problem| problem.message)
    }

    pub fn gauges(&self) -> Gauges {
        let (problems, mut out) = (self.problems.borrow().clone(), Gauges::default());
        for cause in Cause::ALL {
            let found = problems.iter().any(|problem| problem.cause == cause);
            out.set("node_problem", "1 while the node has this problem", &[("cause", cause.name())], found.into());
        }
        let boots = lock(&self.boot).current.map_or(0, |boot| boot.count) as f64;
        out.set("node_boot_count", "How often this node has started; 0 if it could not record that", &[], boots);
        let blocked = lock(&self.findings).blocked.len() as f64;
        out.set("blocked_peer_ports", "Ports of running nodes that this node cannot reach", &[], blocked);
        out
    }

    fn is_sole_voter(&self) -> bool {
        self.catalog.status().voters == [self.link.local()]
    }

    /// Whether changes go on without this node, so that it has to confirm each query. With subscriptions, that also holds
    /// for a controller or minion that is no broker.
    fn is_not_awaited(&self) -> bool {
        let is_reader = self.roles.contains(NodeRole::Broker) || may_subscribe(self.roles);
        self.is_recorded_down() || (!is_reader && self.catalog.snapshot().has_subscriptions())
    }

    fn is_recorded_down(&self) -> bool {
        self.catalog.snapshot().topology().node(self.link.local()).is_some_and(|node| !node.up)
    }
}

struct ReportPolicy(Arc<Health>);

impl Policy for ReportPolicy {
    fn avoids(&self, server: NodeId) -> bool {
        self.0.avoids(server)
    }

    fn can_change_catalog(&self) -> bool {
        self.0.can_change_catalog()
    }

    /// A broker must notice a silent server sooner than a relay would tell it.
    fn has_relay(&self) -> bool {
        !self.0.roles.contains(NodeRole::Broker)
    }

    fn watch_busy(&self) -> Option<watch::Receiver<bool>> {
        Some(self.0.busy.subscribe())
    }
}
