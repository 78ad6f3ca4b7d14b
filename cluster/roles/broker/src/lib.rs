//! The broker: a query in, an answer out.
//!
//! ```text
//!   request -> plan (cache) -> slot -> leaves (shards) -> reduce, or DataFusion above the leaves -> answer
//! ```
//!
//! A query has one view of the tables, one deadline, one budget and one cancel flag from its first step to its last.

#![forbid(unsafe_code)]

mod access;
pub mod answer;
pub mod budget;
mod cancel;
mod column_summary;
pub mod cursors;
pub mod database;
mod distributed;
pub mod encode;
mod flagged_times;
pub mod leaf_runner;
mod leaf_service;
mod local_scan;
pub mod named_quotas;
pub mod query;
mod query_log;
pub mod quota;
mod replan;
pub mod request;
mod results;
pub mod running;
pub mod slots;
pub mod statistics;
pub mod system;
pub mod time_boundary;
mod time_slices;
pub mod transforms;
pub mod turns;
mod users;
pub mod view;

pub use access::TableFilter;
pub use distributed::{CONNECTOR_ROUTING, NULLS_AS_DEFAULTS, ScanBatch, has_connector_routing};
pub use distributed::{ClusterLeaves, QueryId, RoutingSettings, RowFilter, ServerRoutingStats, TableRoute};
pub use leaf_service::LeafService;
pub use query_log::QueryLogFile;

use crate::system::{Node, NodeFacts};
use crate::view::View;
use answer::Answer;
use cluster_base::metrics::Metrics;
use cluster_sql::{Planner, SpillDisk};
use cursors::Cursors;
use running::RunningQueries;
use shard::SpillSpace;
use shard_plan::Registry;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use turns::Turns;

#[derive(Debug, Clone)]
pub struct BrokerOptions {
    /// `Broker_<host>_<port>`.
    pub id: String,
    pub address: SocketAddr,
    /// Time of a query that says none, and whose tables say none.
    pub timeout: Duration,
    /// Queries at once.
    pub queries_max: usize,
    /// Bytes that one query may use.
    pub query_memory_bytes: u64,
    /// Where groups go that do not fit there.
    pub spill: Arc<SpillSpace>,
    /// Where joins and sorts do.
    pub sort_spill: SpillDisk,
    /// Bytes that the process may use; near it queries wait.
    pub memory_bytes: u64,
    /// Bytes of results that are kept for cursors.
    pub cursor_bytes_max: usize,
    /// Every leaf goes through the wire's encoding (E-5).
    pub loopback_codec: bool,
}

/// Queries that are planned at once, or one per CPU if that is more. Each has a thread, so that slow ones do not hold up the others.
const PLANNING_MAX: usize = 64;

/// Any thread; the edge runtime calls it.
#[derive(Clone)]
pub struct Broker {
    options: BrokerOptions,
    planner: Arc<Planner>,
    dialect: cluster_types::Dialect,
    /// Threads that plan at once.
    planning: Arc<Semaphore>,
    /// Many clients that begin at once send statements that one plan will do for.
    turns: Arc<Turns>,
    registry: Arc<Registry>,
    server: Arc<dyn LeafService>,
    /// What system tables show; it has the list of the queries that run.
    node: Arc<Node>,
    cursors: Arc<Cursors>,
    unsent: Arc<results::UnsentResults>,
    tickets: Arc<distributed::Tickets>,
    missing_boundaries: Arc<distributed::MissingBoundaries>,
    health_check: Option<Arc<dyn Fn() -> Option<String> + Send + Sync>>,
    health: Option<Arc<cluster_health::Health>>,
    quotas: Arc<quota::Quotas>,
    named_quotas: Arc<named_quotas::NamedQuotas>,
    users: Arc<users::Users>,
    /// `None` without login, and for the node's own queries.
    caller: Option<users::Caller>,
    metrics: Arc<Metrics>,
    /// Run what takes long, a query each.
    threads: tokio::runtime::Handle,
    /// All that the process may use; edge threads have parts of them.
    cpus: Arc<[usize]>,
}

impl Broker {
    /// Called by a thread that may run on every CPU.
    pub fn new(
        options: BrokerOptions,
        facts: NodeFacts,
        registry: Arc<Registry>,
        server: Arc<impl LeafService>,
        metrics: Arc<Metrics>,
        threads: tokio::runtime::Handle,
    ) -> Broker {
        // Ids of two runs of a process differ, so that a late cancel never meets another query.
        let base = cluster_types::clock::now_ms() as u64 / 1000 * 1_000_000;
        // Brokers that start together use different ranges, all below 2^53.
        let base = base + server.view().cluster().map_or(0, |view| view.cluster.link.local().0 % (1 << 52));
        let running = RunningQueries::new(options.queries_max, base);
        let planner = Arc::new(Planner::new(registry.clone()));
        let cursors = Arc::new(Cursors::new(options.address, options.cursor_bytes_max));
        let quotas = Arc::new(quota::Quotas::new());
        let node = Arc::new(Node { facts, running });
        let (turns, cpus) = (Turns::new(), Arc::<[usize]>::from(shard::usable_cpus()));
        let planning_max = PLANNING_MAX.max(cpus.len());
        let planning = Arc::new(Semaphore::new(planning_max));
        Broker {
            users: users::Users::new(&options, planning_max, cpus.len()),
            caller: None,
            named_quotas: Arc::new(named_quotas::NamedQuotas::new()),
            options,
            planner,
            dialect: Default::default(),
            planning,
            turns,
            registry,
            server,
            node,
            cursors,
            unsent: Arc::default(),
            tickets: Arc::default(),
            missing_boundaries: Arc::default(),
            health_check: None,
            health: None,
            quotas,
            metrics,
            threads,
            cpus,
        }
    }

    /// `check` says what is wrong with the node apart from its segments.
    pub fn with_health_check(self, check: impl Fn() -> Option<String> + Send + Sync + 'static) -> Broker {
        Broker { health_check: Some(Arc::new(check)), ..self }
    }

    /// Makes queries wait for a catalog that is behind, and flags their results if it stays so.
    pub fn with_health(self, health: Arc<cluster_health::Health>) -> Broker {
        Broker { health: Some(health), ..self }
    }

    /// Also writes the query log to a file. The first call decides.
    pub fn log_queries_to(&self, file: QueryLogFile) {
        self.running().log.file.get_or_init(|| file);
    }

    pub fn node_problem(&self) -> Option<String> {
        self.health_check.as_ref().and_then(|check| check())
    }

    /// The dialect of queries when neither they nor the cluster config name one.
    pub fn with_dialect(self, dialect: cluster_types::Dialect) -> Broker {
        Broker { dialect, ..self }
    }

    pub fn running(&self) -> &Arc<RunningQueries> {
        &self.node.running
    }

    /// The tables as a query sees them that begins now.
    pub fn view(&self) -> Arc<View> {
        self.server.view()
    }

    /// Every function that a query may name.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    pub fn facts(&self) -> &NodeFacts {
        &self.node.facts
    }

    pub fn cursors(&self) -> &Cursors {
        &self.cursors
    }

    /// Completes an answer to a request that never became a query.
    pub fn refuse(&self, mut answer: Answer) -> Answer {
        answer.response.broker_id.clone_from(&self.options.id);
        answer.response.request_id = self.running().next_id().to_string();
        answer
    }
}

/// All functions that plans may name.
pub fn functions() -> Registry {
    let mut registry = Registry::empty();
    shard_plan::scalar_functions::register_all(&mut registry);
    shard_plan::aggregate::register_all(&mut registry);
    registry
}
