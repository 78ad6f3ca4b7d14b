//! Runs each leaf of a query in this process if all of its segments are here, and on the servers otherwise.

use super::call::LeafCall;
use super::metadata::RemoteRows;
use super::prune::prune;
use super::table::{ClusterView, RoutedTable, set_of};
use super::{gather, peers};
use crate::leaf_runner::{QueryLeaves, portion_rows};
use crate::lock;
use cluster_leaf::ServedTable;
use cluster_leaf::protocol::{DESCRIBE, encode_params};
use cluster_routing::observed::SegmentSet;
use cluster_sql::{LeafAnswer, LeafFuture, LeafRunner, Planned, Portion, SqlError};
use cluster_types::{ErrorCode, SegmentOrdinal, TableIncarnation};
use shard_plan::memory::MemoryBudget;
use shard_plan::{LeafPlan, Scalar};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

/// The most parameter bytes, summed over servers, that a subquery's list may take before the query runs as a join.
const LIST_BROADCAST_BYTES_MAX: usize = 32 << 20;

pub(crate) fn runner(local: Arc<QueryLeaves>, budget: Arc<dyn MemoryBudget>, planned: &Planned) -> Arc<dyn LeafRunner> {
    let Some(view) = local.view.cluster().filter(|view| view.has_peers).cloned() else { return local };
    Arc::new(ClusterRunner {
        local,
        view,
        budget,
        fixed_replica: planned.options.boolean("useFixedReplica"),
        has_join_fallback: planned.plan.joined.is_some(),
        rotations: Mutex::default(),
    })
}

struct ClusterRunner {
    local: Arc<QueryLeaves>,
    view: Arc<ClusterView>,
    budget: Arc<dyn MemoryBudget>,
    fixed_replica: Option<bool>,
    has_join_fallback: bool,
    /// All leaves over one table share a rotation.
    rotations: Mutex<BTreeMap<TableIncarnation, usize>>,
}

impl LeafRunner for ClusterRunner {
    fn run<'a>(&'a self, leaf: Arc<LeafPlan>, params: Arc<[Scalar]>, portion: Portion) -> LeafFuture<'a> {
        let Some(served) = self.local.view.table_named(&leaf.table) else {
            return Box::pin(self.run_system_table(leaf, params));
        };
        Box::pin(async move {
            if served.holds_all_segments() {
                match self.local.run(leaf.clone(), params.clone(), portion).await {
                    // A local copy is damaged.
                    Err(error) if error.code == ErrorCode::BrokerSegmentUnavailable => {}
                    result => return result,
                }
            }
            Box::pin(self.run_remote(served, &leaf, &params, portion)).await
        })
    }

    fn table_rows(&self, leaf: &LeafPlan) -> u64 {
        self.local.view.table_named(&leaf.table).map_or(0, |served| served.table().rows())
    }

    fn portions(&self, leaf: &LeafPlan) -> usize {
        self.local.view.table_named(&leaf.table).map_or(1, |served| self.split(served, leaf).len())
    }
}

impl ClusterRunner {
    /// The same portions as [`QueryLeaves`] makes of a complete table, so that a portion can fail over.
    fn split(&self, served: &ServedTable, leaf: &LeafPlan) -> Vec<SegmentSet> {
        let rows_max = portion_rows(leaf, self.local.budget.limit());
        let (mut portions, mut current, mut rows) = (Vec::new(), SegmentSet::default(), 0);
        for segment in served.table().segments() {
            current.insert(segment.ordinal, segment.generation);
            rows += segment.rows;
            if rows >= rows_max {
                portions.push(std::mem::take(&mut current));
                rows = 0;
            }
        }
        portions.extend((!current.is_empty()).then_some(current));
        portions
    }

    async fn run_remote(
        &self,
        served: &ServedTable,
        leaf: &LeafPlan,
        params: &[Scalar],
        portion: Portion,
    ) -> Result<LeafAnswer, SqlError> {
        let id = served.table().incarnation;
        let table = &*self.view.tables[&id];
        let mut segments = prune(table, leaf, params).await;
        let (mut total_segments, mut total_rows) = (table.table.segment_count() as u64, table.table.rows());
        if portion != Portion::WHOLE {
            let all = self.split(served, leaf).swap_remove(portion.at);
            (total_segments, total_rows) = (all.len(), table.segments_in(&all).map(|segment| segment.rows).sum());
            let kept = |ordinal, generation| segments.as_ref().is_none_or(|left| left.contains(ordinal, generation));
            segments =
                Some(set_of(table.segments_in(&all).filter(|segment| kept(segment.ordinal, segment.generation))));
        }
        let rotation = *lock(&self.rotations).entry(id).or_insert_with(|| table.next_rotation(self.fixed_replica));
        let route = table.route(segments.as_ref(), rotation);
        let params = encode_params(params)?;
        if self.has_join_fallback && params.len() * route.servers.len() > LIST_BROADCAST_BYTES_MAX {
            let message = format!("sending a subquery's list would take more than {LIST_BROADCAST_BYTES_MAX} bytes");
            return Err(SqlError::new(ErrorCode::ServerResourceLimitExceeded, message));
        }
        let (query, budget, cache_segments) = (&*self.local, &self.budget, portion == Portion::WHOLE);
        let call = LeafCall { query, budget, table, route: &route, rotation, params, cache_segments };
        let gathered = gather::fetch(&call, leaf).await?;
        let mut answer = gather::combine(leaf, gathered.responses).await?;
        let stats = &mut answer.stats;
        stats.num_segments_queried = segments.map_or(total_segments, |segments| segments.len());
        stats.num_segments_pruned_by_broker = total_segments - stats.num_segments_queried;
        stats.total_docs = total_rows;
        if !gathered.missing.is_empty() {
            stats.num_servers_queried = stats.num_servers_queried.max(route.servers.len() as u64);
            self.flag(served, &gathered.missing);
        }
        Ok(answer)
    }

    /// Makes the query's result partial. The view's reason is preferred because it says why a load failed.
    fn flag(&self, served: &ServedTable, missing: &[(SegmentOrdinal, Arc<str>)]) {
        let known: HashMap<&str, &str> = served.unavailable().iter().map(|u| (&*u.segment, &*u.reason)).collect();
        let table = served.table();
        lock(&self.local.unavailable).extend(missing.iter().map(|(ordinal, reason)| {
            let name = &*table.segment_by_ordinal(*ordinal).expect("routes have only this version's segments").name;
            format!("{}/{name}: {}", table.name, known.get(name).copied().unwrap_or(reason))
        }));
    }

    async fn run_system_table(&self, leaf: Arc<LeafPlan>, params: Arc<[Scalar]>) -> Result<LeafAnswer, SqlError> {
        let (local, mut remote) = (&*self.local, RemoteRows::default());
        match leaf.table.as_str() {
            "system.segments" => self.describe_segments(false, &mut remote).await?,
            "system.columns" => self.describe_segments(true, &mut remote).await?,
            "system.queries" if local.view.is_restricted() => {}
            "system.nodes" | "system.queries" => remote.batches = peers::rows(&self.view.cluster, &leaf.table).await,
            _ => {}
        }
        let with_remote_rows = QueryLeaves {
            view: Arc::new(local.view.with_remote_rows(remote)),
            shards: local.shards.clone(),
            node: local.node.clone(),
            budget: local.budget.clone(),
            cancel: local.cancel.clone(),
            unavailable: Mutex::default(),
            ..*local
        };
        with_remote_rows.run(leaf, params, Portion::WHOLE).await
    }

    async fn describe_segments(&self, with_columns: bool, remote: &mut RemoteRows) -> Result<(), SqlError> {
        for served in self.local.view.tables() {
            let id = served.table().incarnation;
            let table: &RoutedTable = &self.view.tables[&id];
            let elsewhere = set_of(table.table.segments().filter(|segment| {
                served.handle(segment.ordinal, segment.generation).is_none()
                    && !table.offline.contains(segment.ordinal, segment.generation)
            }));
            let gathered = table.fetch_metadata(&DESCRIBE, with_columns, &elsewhere, self.local.deadline).await?;
            self.flag(served, &gathered.missing);
            let described = gathered.responses.into_iter().flatten();
            remote.segments.extend(described.filter_map(|(ordinal, of): (_, Option<_>)| Some(((id, ordinal), of?))));
        }
        Ok(())
    }
}
