//! What all queries of a broker share: the link, the newest cluster state and what was measured of each server.

use super::batcher::Batcher;
use super::changes::Inputs;
use cluster_base::rpc::{Handler, Link};
use cluster_catalog::State;
use cluster_leaf::counters::{Counter, Counters};
use cluster_leaf::{SegmentSource, StreamSource};
use cluster_routing::observed::Observed;
use cluster_routing::partitions::Freshness;
use cluster_routing::{RetryBudget, ServerLoad};
use cluster_sql::distributed::Sessions;
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, TableIncarnation};
use dashmap::DashMap;
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long after it went silent a server may still turn out to be only slow.
pub(super) const SILENCE_GRACE: Duration = Duration::from_secs(2);
/// What one call gets from a server that has been silent for longer.
const LAST_RESORT_WAIT: Duration = Duration::from_millis(250);
const PLANS_MAX: usize = 4096;

pub(crate) struct Cluster {
    pub link: Arc<dyn Link>,
    pub catalog: watch::Receiver<Arc<State>>,
    pub observed: watch::Receiver<Arc<Observed>>,
    /// The server of this process.
    pub source: Option<Arc<dyn SegmentSource>>,
    pub stream_source: OnceLock<Arc<dyn StreamSource>>,
    /// Runs a leaf request on that server.
    pub local_leaves: OnceLock<Handler>,
    pub ping_fails: OnceLock<Box<dyn Fn(NodeId) -> bool + Send + Sync>>,
    pub join_sessions: Arc<Sessions>,
    pub(super) batcher: Arc<Batcher>,
    pub runtime: tokio::runtime::Handle,
    pub counters: Counters,
    pub failovers: Counter,
    pub hedges: Counter,
    pub joins: Counter,
    pub pruned_calls: Counter,
    pub started: Instant,
    viewed: Mutex<Inputs>,
    // Sharded, because every call to a server uses them.
    loads: DashMap<NodeId, ServerLoad>,
    silent_since: DashMap<NodeId, Instant>,
    plans: DashMap<u128, PlanHistory>,
    /// By server tenant.
    budgets: Mutex<HashMap<Arc<str>, RetryBudget>>,
}

#[derive(Default)]
struct PlanHistory {
    cached_on: BTreeSet<NodeId>,
    /// A moving average over all servers. Concurrent updates may lose a sample.
    latency_nanos: AtomicU64,
}

impl PlanHistory {
    fn record(&self, elapsed: Duration) {
        let nanos = elapsed.as_nanos() as u64;
        let usual = self.latency_nanos.load(Relaxed);
        self.latency_nanos.store(if usual == 0 { nanos } else { (usual * 7 + nanos) / 8 }, Relaxed);
    }
}

/// Counts a call as in flight until it is dropped. An abandoned call counts with the time it took so far.
pub(super) struct CallTimer<'a> {
    cluster: &'a Cluster,
    node: NodeId,
    started: Instant,
}

impl Cluster {
    pub fn new(
        link: Arc<dyn Link>,
        catalog: watch::Receiver<Arc<State>>,
        observed: watch::Receiver<Arc<Observed>>,
        source: Option<Arc<dyn SegmentSource>>,
        runtime: tokio::runtime::Handle,
    ) -> Cluster {
        let mut counters = Counters::default();
        let batches = counters.add("leaf_batches", "Calls to servers that carried one or more small leaf requests");
        let (state, reports) = (catalog.borrow().clone(), observed.borrow().clone());
        Cluster {
            viewed: Mutex::new(Inputs { state, observed: reports }),
            batcher: Batcher::new(link.clone(), runtime.clone(), batches),
            link,
            catalog,
            observed,
            source,
            stream_source: OnceLock::new(),
            local_leaves: OnceLock::new(),
            ping_fails: OnceLock::new(),
            join_sessions: Arc::default(),
            runtime,
            failovers: counters.add("leaf_failovers", "Leaf requests rerouted from a failed or silent server"),
            hedges: counters.add("leaf_hedges", "Leaf requests duplicated because a server was slow"),
            joins: counters.add("join_sessions", "Distributed queries that this server has run a part of"),
            pruned_calls: counters.add("leaf_calls_pruned", "Leaf requests saved because the server lacks the key"),
            counters,
            started: Instant::now(),
            loads: DashMap::new(),
            silent_since: DashMap::new(),
            plans: DashMap::new(),
            budgets: Mutex::default(),
        }
    }

    pub fn is_live(&self, node: NodeId) -> bool {
        self.observed.borrow().servers.contains_key(&node)
    }

    pub fn server_name(&self, node: NodeId) -> String {
        let state = self.catalog.borrow();
        state.topology().node(node).map_or_else(|| format!("node {node}"), |node| node.instance_name(NodeRole::Server))
    }

    pub async fn wait_for_liveness(&self, node: NodeId, live: bool) {
        let mut observed = self.observed.clone();
        if observed.wait_for(|observed| observed.servers.contains_key(&node) == live).await.is_err() {
            std::future::pending().await
        }
    }

    /// Resolves when `node` is silent, or starts to drain. A call to a blocked port would otherwise wait until it times out.
    pub async fn wait_for_doubt(&self, node: NodeId, was_draining: bool) {
        let is_doubtful = |observed: &Arc<Observed>| {
            observed.servers.get(&node).is_none_or(|report| report.draining && !was_draining)
        };
        if self.observed.clone().wait_for(is_doubtful).await.is_err() {
            std::future::pending().await
        }
    }

    pub fn is_draining(&self, node: NodeId) -> bool {
        self.observed.borrow().servers.get(&node).is_some_and(|report| report.draining)
    }

    /// Whether its query port does not respond. Such a server is recorded as draining, which is cheaper to look up.
    pub fn is_unreachable(&self, node: NodeId) -> bool {
        self.is_draining(node) && self.ping_fails.get().is_some_and(|ping_fails| ping_fails(node))
    }

    /// `None` for a server that is silent, or has not reported the partition.
    pub fn freshness(&self, node: NodeId, table: TableIncarnation, partition: u32) -> Option<Freshness> {
        self.observed.borrow().servers.get(&node)?.freshness(table, partition)
    }

    /// Resolves when a call to `node` should be given up, early enough to return a flagged result by `deadline`.
    pub async fn presumed_dead(&self, node: NodeId, deadline: Instant) {
        loop {
            self.wait_for_liveness(node, false).await;
            let silent_for = self.silent_since.entry(node).or_insert_with(Instant::now).elapsed();
            let patience = SILENCE_GRACE.saturating_sub(silent_for).max(LAST_RESORT_WAIT);
            let patience = patience.min(deadline.saturating_duration_since(Instant::now()) / 2);
            if tokio::time::timeout(patience, self.wait_for_liveness(node, true)).await.is_err() {
                return;
            }
        }
    }

    /// Records when servers went silent, and forgets removed ones.
    pub fn track_servers(&self) {
        let (state, observed) = self.newest();
        let is_known = |node: &NodeId| state.topology().node(*node).is_some();
        self.loads.retain(|node, _| is_known(node));
        self.batcher.retain(is_known);
        self.silent_since.retain(|node, _| is_known(node) && !observed.servers.contains_key(node));
        for node in observed.silent.keys() {
            self.silent_since.entry(*node).or_insert_with(Instant::now);
        }
    }

    pub fn newest(&self) -> (Arc<State>, Arc<Observed>) {
        let state = self.catalog.borrow().clone();
        (state, self.observed.borrow().clone())
    }

    /// The inputs of the latest view. What a table caches must come from these, because the next view looks for changes
    /// only since then.
    pub(super) fn viewed(&self) -> Inputs {
        lock(&self.viewed).clone()
    }

    /// The inputs of a new view.
    pub(super) fn advance(&self) -> Inputs {
        let (state, observed) = self.newest();
        let inputs = Inputs { state, observed };
        let _replaced = std::mem::replace(&mut *lock(&self.viewed), inputs.clone());
        inputs
    }

    pub fn load(&self, node: NodeId) -> ServerLoad {
        self.loads.get(&node).map(|load| *load).unwrap_or_default()
    }

    /// The adaptive-routing cost of each server at this moment.
    pub fn costs(&self) -> HashMap<NodeId, u64> {
        let now = self.started.elapsed();
        self.loads.iter().map(|load| (*load.key(), load.cost(now))).collect()
    }

    pub(super) fn start_call(&self, node: NodeId) -> CallTimer<'_> {
        self.loads.entry(node).or_default().start();
        CallTimer { cluster: self, node, started: Instant::now() }
    }

    pub fn has_plan(&self, node: NodeId, hash: u128) -> bool {
        self.plans.get(&hash).is_some_and(|plan| plan.cached_on.contains(&node))
    }

    pub fn usual_latency(&self, hash: u128) -> Option<Duration> {
        self.plans.get(&hash).map(|plan| Duration::from_nanos(plan.latency_nanos.load(Relaxed)))
    }

    pub fn count_requests(&self, tenant: &Arc<str>, requests: usize) {
        lock(&self.budgets).entry(tenant.clone()).or_default().deposit(requests);
    }

    /// Takes optional extra requests from the budget. While a zone is down, the others have no capacity to spare.
    pub fn may_retry(&self, tenant: &str, requests: usize) -> bool {
        let (state, observed) = self.newest();
        let servers = || state.topology().nodes_with(NodeRole::Server).filter(|node| state.is_peer(node.id));
        let live = servers().filter(|node| observed.servers.contains_key(&node.id));
        let live_zones: BTreeSet<&String> = live.map(|node| &node.zone).collect();
        servers().all(|node| live_zones.contains(&node.zone))
            && lock(&self.budgets).get_mut(tenant).is_some_and(|budget| budget.try_withdraw(requests))
    }
}

impl CallTimer<'_> {
    pub fn succeeded(self, plan_hash: u128) {
        cluster_base::vitals::record_call(self.node, plan_hash, self.started);
        self.cluster.silent_since.remove(&self.node);
        let plans = &self.cluster.plans;
        if let Some(plan) = plans.get(&plan_hash).filter(|plan| plan.cached_on.contains(&self.node)) {
            return plan.record(self.started.elapsed());
        }
        // Counting takes every shard's lock, so only one new plan in 64 does.
        if plan_hash.is_multiple_of(64) && plans.len() >= PLANS_MAX {
            // Forgetting only costs sending each plan once more.
            plans.clear();
        }
        let mut plan = plans.entry(plan_hash).or_default();
        plan.cached_on.insert(self.node);
        plan.record(self.started.elapsed());
    }
}

impl Drop for CallTimer<'_> {
    fn drop(&mut self) {
        if let Some(mut load) = self.cluster.loads.get_mut(&self.node) {
            load.finish(self.started.elapsed(), self.cluster.started.elapsed());
        }
    }
}
