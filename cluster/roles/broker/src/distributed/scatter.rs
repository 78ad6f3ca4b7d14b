//! Calls every server of a route, with failover and hedging.
//!
//! Each segment ends up in exactly one response or in the missing list: a server's segments are covered either by its own
//! complete response or by the calls that replace it, never by a mix.

use super::table::RoutedTable;
use cluster_base::rpc::RpcError;
use cluster_catalog::realtime::ordinal_partition;
use cluster_leaf::protocol::Failure;
use cluster_routing::Route;
use cluster_routing::observed::SegmentSet;
use cluster_routing::partitions::Freshness;
use cluster_sql::SqlError;
use cluster_types::{ErrorCode, Generation, NodeId, SegmentOrdinal};
use futures_util::future::{BoxFuture, try_join_all};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A call's head start over its replacement. It keeps a broker without reports from calling all replicas at once.
const HEAD_START: Duration = Duration::from_millis(50);
/// Most calls end within this time, which is too short to be worth watching their server.
const UNWATCHED: Duration = Duration::from_millis(20);
/// As often as a query port is pinged.
const REACHABILITY_INTERVAL: Duration = Duration::from_millis(500);
/// A call is hedged when it takes this many times as long as its plan usually does.
const HEDGE_FACTOR: u32 = 4;
/// The longest chain of replacements for one segment.
const ATTEMPTS_MAX: usize = 32;
const SILENT: &str = "no heartbeat and no response";

pub(super) type Call<'a, T> = dyn Fn(NodeId, Arc<SegmentSet>) -> BoxFuture<'a, Result<T, Failure>> + Sync + 'a;

pub(super) struct Scatter<'a, T> {
    pub table: &'a RoutedTable,
    pub rotation: usize,
    pub deadline: Instant,
    /// Without it nothing is hedged.
    pub usual_latency: Option<Duration>,
    pub call: &'a Call<'a, T>,
}

pub(super) struct Gathered<T> {
    pub responses: Vec<T>,
    /// With the reason.
    pub missing: Vec<(SegmentOrdinal, Arc<str>)>,
}

/// An earlier call whose replicas are not tried again.
#[derive(Clone)]
struct Attempt {
    node: NodeId,
    /// `None` excludes the whole server.
    segments: Option<SegmentSet>,
    reason: Arc<str>,
}

impl Attempt {
    fn covers(&self, table: &RoutedTable, ordinal: SegmentOrdinal) -> bool {
        let generation = || table.table.segment_by_ordinal(ordinal).map_or(Generation(0), |found| found.generation);
        self.segments.as_ref().is_none_or(|set| set.contains(ordinal, generation()))
    }
}

type Outcome<T> = Result<Gathered<T>, SqlError>;

impl<T: Send> Scatter<'_, T> {
    pub async fn run(&self, route: &Route) -> Outcome<T> {
        self.table.cluster.count_requests(&self.table.tenant, route.servers.len());
        self.gather(route, &[]).await
    }

    fn gather<'s>(&'s self, route: &'s Route, attempts: &'s [Attempt]) -> BoxFuture<'s, Outcome<T>> {
        Box::pin(async move {
            let mut all = Gathered { responses: Vec::new(), missing: Vec::new() };
            for (ordinal, _) in route.unroutable.iter() {
                let attempt = attempts.iter().find(|attempt| attempt.covers(self.table, ordinal));
                let reason = attempt.map_or_else(|| "no server is assigned".into(), |attempt| attempt.reason.clone());
                all.missing.push((ordinal, reason));
            }
            let calls: Vec<_> = route.servers.iter().map(|(node, set)| self.fetch(*node, set, attempts)).collect();
            for part in try_join_all(calls).await? {
                all.responses.extend(part.responses);
                all.missing.extend(part.missing);
            }
            Ok(all)
        })
    }

    /// Gets the result of `segments` from `node` or from other replicas.
    async fn fetch(&self, node: NodeId, segments: &Arc<SegmentSet>, attempts: &[Attempt]) -> Outcome<T> {
        let mut call = (self.call)(node, segments.clone());
        match tokio::time::timeout(UNWATCHED, &mut call).await {
            Ok(Ok(response)) => Ok(Gathered { responses: vec![response], missing: Vec::new() }),
            Ok(failure) => Box::pin(self.settle(failure, node, segments, attempts)).await,
            Err(_) => Box::pin(self.watch(call, node, segments, attempts)).await,
        }
    }

    /// Waits for a call that is under way, and replaces it if need be.
    async fn watch(
        &self,
        call: BoxFuture<'_, Result<T, Failure>>,
        node: NodeId,
        segments: &SegmentSet,
        attempts: &[Attempt],
    ) -> Outcome<T> {
        let mut primary = pin!(self.call_while_alive(node, call));
        let (route, with_this) = tokio::select! {
            biased;
            result = &mut primary => return self.settle(result, node, segments, attempts).await,
            backup = self.wait_for_backup(node, segments, attempts) => backup,
            backup = self.wait_for_reachable_backup(node, segments, attempts) => backup,
        };
        // The first call keeps running: the server may only be slow.
        let mut backup = self.gather(&route, &with_this);
        tokio::select! {
            biased;
            result = &mut primary => match result {
                Err(Failure::Unavailable(_)) => backup.await,
                result => {
                    drop(backup);
                    self.settle(result, node, segments, attempts).await
                }
            },
            outcome = &mut backup => match outcome {
                Ok(gathered) if gathered.missing.is_empty() => Ok(gathered),
                incomplete => match primary.await {
                    Err(Failure::Unavailable(_)) => incomplete,
                    result => self.settle(result, node, segments, attempts).await,
                },
            },
        }
    }

    async fn call_while_alive(&self, node: NodeId, call: BoxFuture<'_, Result<T, Failure>>) -> Result<T, Failure> {
        tokio::select! {
            biased;
            result = call => result,
            () = self.table.cluster.presumed_dead(node, self.deadline) => Err(Failure::Unavailable(SILENT.to_owned())),
        }
    }

    /// Resolves with a replacement route when `node` is unreachable and other replicas are not, even if they are sick.
    async fn wait_for_reachable_backup(
        &self,
        node: NodeId,
        segments: &SegmentSet,
        attempts: &[Attempt],
    ) -> (Route, Vec<Attempt>) {
        let cluster = &self.table.cluster;
        loop {
            tokio::time::sleep(REACHABILITY_INTERVAL).await;
            if cluster.is_unreachable(node) {
                let (route, attempts) = self.replace(node, None, "its query port does not respond", segments, attempts);
                let responds = |other: &NodeId| cluster.is_live(*other) && !cluster.is_unreachable(*other);
                if route.unroutable.is_empty() && route.servers.keys().all(responds) {
                    cluster.failovers.inc();
                    return (route, attempts);
                }
            }
        }
    }

    /// Resolves with a replacement route when `node` is silent or turns sick, or is slow and the budget allows a hedge.
    async fn wait_for_backup(
        &self,
        node: NodeId,
        segments: &SegmentSet,
        attempts: &[Attempt],
    ) -> (Route, Vec<Attempt>) {
        let cluster = &self.table.cluster;
        let was_draining = cluster.is_draining(node);
        tokio::time::sleep(HEAD_START - UNWATCHED).await;
        if let Some(usual) = self.usual_latency {
            let delay = (usual * HEDGE_FACTOR).saturating_sub(HEAD_START);
            if tokio::time::timeout(delay, cluster.wait_for_doubt(node, was_draining)).await.is_err() {
                let (route, attempts) = self.replace(node, None, "no response", segments, attempts);
                if self.may_retry(node, &route) {
                    cluster.hedges.inc();
                    return (route, attempts);
                }
            }
        }
        cluster.wait_for_doubt(node, was_draining).await;
        // Overloaded servers miss pings too. When the others are no better, a second call would only add to that.
        let (route, _) = self.replace(node, None, SILENT, segments, attempts);
        if !route.unroutable.is_empty()
            || self.is_staler(&route, node)
            || route.servers.keys().any(|other| cluster.is_draining(*other))
        {
            cluster.wait_for_liveness(node, false).await;
        }
        cluster.failovers.inc();
        self.replace(node, None, SILENT, segments, attempts)
    }

    /// Accepts a call's response or fails over.
    async fn settle(
        &self,
        result: Result<T, Failure>,
        node: NodeId,
        segments: &SegmentSet,
        attempts: &[Attempt],
    ) -> Outcome<T> {
        let cluster = &self.table.cluster;
        let replace = |failed, reason: &str| self.replace(node, failed, reason, segments, attempts);
        let (route, attempts) = match result {
            Ok(response) => return Ok(Gathered { responses: vec![response], missing: Vec::new() }),
            Err(Failure::Query { code, message }) => {
                return Err(SqlError::new(ErrorCode::from_code(code).unwrap_or(ErrorCode::Unknown), message));
            }
            Err(Failure::Missing { segments: missing, reason }) => {
                // A damaged segment inside a partition's tail is not one of the routed units.
                let is_routed = missing.iter().all(|(ordinal, generation)| segments.contains(ordinal, generation));
                replace(is_routed.then_some(missing), &reason)
            }
            Err(Failure::UnknownPlan) => replace(None, "the plan was not accepted"),
            Err(Failure::Unavailable(reason)) => {
                let (route, with_this) = replace(None, &reason);
                // The first call after a server's restart meets a dead connection. The only replica gets a second call.
                let first = attempts.iter().all(|attempt| attempt.node != node);
                match !route.unroutable.is_empty() && first && cluster.is_live(node) {
                    true => replace(Some(SegmentSet::default()), &reason),
                    false => (route, with_this),
                }
            }
            Err(Failure::Overloaded(reason)) => {
                let (route, attempts) = replace(None, &reason);
                if !self.may_retry(node, &route) {
                    let message = format!("{} is overloaded: {reason}; retry later", cluster.server_name(node));
                    return Err(SqlError::new(ErrorCode::ServerOutOfCapacity, message));
                }
                (route, attempts)
            }
        };
        cluster.failovers.inc();
        self.gather(&route, &attempts).await
    }

    fn may_retry(&self, replaced: NodeId, route: &Route) -> bool {
        let cluster = &self.table.cluster;
        route.unroutable.is_empty()
            && !self.is_staler(route, replaced)
            && route.servers.keys().all(|node| cluster.is_live(*node))
            && cluster.may_retry(&self.table.tenant, route.servers.len())
    }

    /// Whether the route has a consumer that is further behind than `replaced`, and so may lack rows. One that is still
    /// loading counts too: it may give up on its stream during the call, and answer with what it has.
    fn is_staler(&self, route: &Route, replaced: NodeId) -> bool {
        let freshness = |node, partition| self.table.cluster.freshness(node, self.table.table.incarnation, partition);
        route.servers.iter().any(|(node, segments)| {
            let mut partitions = segments.iter().filter_map(|(ordinal, _)| ordinal_partition(ordinal));
            partitions.any(|partition| {
                freshness(*node, partition).unwrap_or(Freshness::Loading)
                    > freshness(replaced, partition).unwrap_or(Freshness::Fresh)
            })
        })
    }

    /// Routes `segments` around the earlier attempts and around `node`, or only its `failed` replicas.
    fn replace(
        &self,
        node: NodeId,
        failed: Option<SegmentSet>,
        reason: &str,
        segments: &SegmentSet,
        attempts: &[Attempt],
    ) -> (Route, Vec<Attempt>) {
        let reason = format!("{}: {reason}", self.table.cluster.server_name(node)).into();
        let attempts = [attempts, &[Attempt { node, segments: failed, reason }]].concat();
        let excluded = |node, ordinal| {
            attempts.len() > ATTEMPTS_MAX
                || attempts.iter().any(|attempt| attempt.node == node && attempt.covers(self.table, ordinal))
        };
        (self.table.reroute(segments, self.rotation, &excluded), attempts)
    }
}

pub(super) fn transport_failure(error: RpcError) -> Failure {
    match error {
        RpcError::Timeout => Failure::query(ErrorCode::ExecutionTimeout, "the query ran past its timeout (timeoutMs)"),
        error => Failure::Unavailable(error.to_string()),
    }
}

pub(super) fn truncated() -> Failure {
    Failure::Unavailable("the response ended early".to_owned())
}
