//! The cluster as one query on this broker uses it for its joins.

use super::assignment::Assigner;
use super::calls::{Calls, OPEN, OpenRequest, lost};
use crate::distributed::cluster::SILENCE_GRACE;
use crate::distributed::realtime::RealtimeStats;
use crate::distributed::table::ClusterView;
use crate::leaf_runner::QueryLeaves;
use cluster_auth::Requester;
use cluster_base::rpc::to_json;
use cluster_sql::distributed::{self, Assignment, Cluster, Frames, Network, Server};
use cluster_sql::{Body, ExecuteContext, LeafRunner, Planned, QueryOptions, QueryResult, SqlError};
use cluster_types::feature_level::{DISTRIBUTED_JOINS, HYBRID_WATERMARK};
use cluster_types::sync::lock;
use cluster_types::{NodeAddress, NodeId};
use futures_util::future::{BoxFuture, join_all};
use futures_util::{StreamExt, TryStreamExt, stream};
use shard_plan::LeafPlan;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

/// Runs a plan, with its joins on the servers if that is better or asked for.
pub(crate) async fn execute(
    planned: &Planned,
    runner: Arc<dyn LeafRunner>,
    query: &QueryLeaves,
    realtime: Option<&RealtimeStats>,
    user: Option<&Requester>,
    context: &ExecuteContext,
) -> Result<QueryResult, SqlError> {
    let may_join = matches!(planned.plan.body, Body::Above { .. }) || planned.plan.joined.is_some();
    let Some(view) = query.view.cluster().filter(|_| may_join) else {
        return cluster_sql::execute(planned, runner, context).await;
    };
    let calls = Arc::new(Calls { cluster: view.cluster.clone(), deadline: query.deadline });
    let (lost, servers) = Default::default();
    let cluster = QueryCluster { query, view, options: &planned.options, realtime, user, calls, lost, servers };
    let is_finalized = query.view.state().feature_level()
        >= cluster.required_level(planned.plan.tables.iter().map(|table| &*table.name));
    let servers = if is_finalized { view.cluster.observed.borrow().servers.len() } else { 0 };
    Box::pin(distributed::execute(planned, runner, (&cluster, &view.cluster.join_sessions), servers, context)).await
}

struct QueryCluster<'a> {
    query: &'a QueryLeaves,
    view: &'a ClusterView,
    options: &'a QueryOptions,
    realtime: Option<&'a RealtimeStats>,
    user: Option<&'a Requester>,
    calls: Arc<Calls>,
    /// Servers that have failed this query.
    lost: Arc<Mutex<BTreeSet<NodeId>>>,
    /// For [`OpenRequest::servers`].
    servers: Mutex<Vec<(NodeId, NodeAddress)>>,
}

impl QueryCluster<'_> {
    /// The feature level from which servers can join these tables.
    fn required_level<'t>(&self, mut tables: impl Iterator<Item = &'t str>) -> u32 {
        let has_watermark = |name: &str| {
            let mut halves = self.query.view.halves(name).map(|served| served.table());
            let (Some(offline), Some(realtime)) = (halves.next(), halves.next()) else { return false };
            let boundary = self.view.boundary(self.query.view.state(), offline, realtime);
            boundary.is_some_and(|boundary| boundary.single_value().is_none())
        };
        if tables.any(has_watermark) { HYBRID_WATERMARK } else { DISTRIBUTED_JOINS }
    }
}

impl Cluster for QueryCluster<'_> {
    fn network(&self) -> Arc<dyn Network> {
        self.calls.clone()
    }

    fn assign<'a>(&'a self, leaves: &'a [&'a LeafPlan]) -> BoxFuture<'a, Result<Assignment, SqlError>> {
        Box::pin(async move { Ok(self.assign_or_replicate(leaves, false).await?.0) })
    }

    fn assign_or_replicate<'a>(
        &'a self,
        leaves: &'a [&'a LeafPlan],
        may_replicate: bool,
    ) -> BoxFuture<'a, Result<(Assignment, Vec<String>), SqlError>> {
        Box::pin(async move {
            let level = self.query.view.state().feature_level();
            let required = self.required_level(leaves.iter().map(|leaf| &*leaf.table));
            if level < required {
                return Err(SqlError::validation(format!(
                    "runInBroker=false needs feature level {required}, and the cluster is at {level}; upgrade every \
                     node and run `gamay cluster finalize`"
                )));
            }
            let (query, view, options, lost) = (self.query, self.view, self.options, lock(&self.lost).clone());
            let without =
                |excluded: &BTreeSet<NodeId>| Assigner { query, view, options, excluded }.assign(leaves, may_replicate);
            let (assignment, replicated) = match without(&lost) {
                // It has the only replicas, and may just have been slow.
                Err(_) if !lost.is_empty() => {
                    let returns: Vec<_> = lost.iter().map(|node| view.cluster.wait_for_liveness(*node, true)).collect();
                    let _ =
                        tokio::time::timeout(SILENCE_GRACE.min(self.calls.remaining() / 2), join_all(returns)).await;
                    without(&BTreeSet::new())
                }
                assigned => assigned,
            }?;
            let (state, _) = view.cluster.newest();
            let nodes = assignment.servers.iter().filter_map(|server| state.topology().node(server.node));
            *lock(&self.servers) =
                nodes.filter(|_| state.has_subscriptions()).map(|node| (node.id, node.address)).collect();
            Ok((assignment, replicated))
        })
    }

    fn open(&self, server: &Server, setup: Vec<u8>) -> Frames {
        let remaining_micros = self.calls.remaining().as_micros() as u64;
        let (user, servers) = (self.user.cloned(), lock(&self.servers).clone());
        let request = to_json(&OpenRequest { setup, share: server.scans.clone(), remaining_micros, user, servers });
        let (node, cluster, failed) = (server.node, self.view.cluster.clone(), self.lost.clone());
        // A process that was killed closes no connection.
        let silence = stream::once(async move {
            cluster.wait_for_liveness(node, false).await;
            Err(lost(&cluster, node, "its heartbeats have stopped"))
        });
        let ended = stream::iter([Err(lost(&self.view.cluster, node, "its session has ended"))]);
        let frames = stream::select(self.calls.send(node, &OPEN, request).chain(ended), silence);
        let remember = move |_: &SqlError| {
            lock(&failed).insert(node);
        };
        frames.inspect_err(remember).boxed()
    }

    fn add_summary(&self, summary: &[u8]) {
        if let Some(realtime) = self.realtime {
            realtime.add_encoded(summary, self.view);
        }
    }
}
