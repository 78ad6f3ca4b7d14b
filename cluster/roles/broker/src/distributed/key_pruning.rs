//! Drops the servers that lack a lookup's key from its route, and builds the filters that tell.

use super::call::{LeafCall, Response};
use super::key_filters::{ColumnFilters, Filter, hash};
use super::prune::lookups;
use super::table::{RoutedTable, set_of};
use crate::budget::QueryBudget;
use crate::leaf_runner::QueryLeaves;
use anyhow::{bail, ensure};
use cluster_catalog::Segment;
use cluster_leaf::protocol::encode_params;
use cluster_routing::Route;
use cluster_routing::observed::SegmentSet;
use cluster_types::NodeId;
use shard::memory::Budget;
use shard_plan::eval::value::scalar_at;
use shard_plan::memory::MemoryBudget;
use shard_plan::{ColumnRef, Expr, LeafOptions, LeafPlan, Output, Scalar};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The rows, memory and time of one scan of a build.
const SCAN_ROWS: u64 = 4 << 20;
const SCAN_BYTES: u64 = 256 << 20;
const SCAN_TIMEOUT: Duration = Duration::from_mins(1);

/// What the filters have said about one scan.
#[derive(Default)]
pub(super) struct KeyPruning {
    columns: Vec<Arc<ColumnFilters>>,
    /// The segments of the servers that were dropped.
    pub skipped: Vec<Arc<SegmentSet>>,
}

impl KeyPruning {
    pub fn apply(table: &RoutedTable, route: &mut Arc<Route>, plan: &LeafPlan, params: &[Scalar]) -> KeyPruning {
        let mut pruning = KeyPruning::default();
        if route.servers.len() < 2 {
            return pruning;
        }
        for (column, keys) in lookups(plan, params, hash) {
            let Some(filters) = table.history.key_filters.of(column, table.stamp) else { break };
            let lacking =
                route.servers.iter().filter(|(_, units)| filters.excludes(|| table.routed_reads(units), &keys));
            for node in lacking.map(|(node, _)| *node).collect::<Vec<_>>() {
                pruning.skipped.extend(Arc::make_mut(route).servers.remove(&node));
            }
            pruning.columns.push(filters);
        }
        table.cluster.pruned_calls.inc_by(pruning.skipped.len() as u64);
        pruning
    }

    /// Starts a build when enough calls have found nothing.
    pub fn learn(&self, table: &Arc<RoutedTable>, query: &QueryLeaves, responses: &[Response]) {
        let is_empty = |response: &&Response| {
            response.summary.stats.num_docs_scanned == 0 && response.summary.consuming.is_none_or(|of| of.queried == 0)
        };
        for filters in responses.iter().filter(is_empty).flat_map(|_| &self.columns) {
            if filters.count_empty_call(|| uncovered(table, &filters.filters()).map(|segment| segment.rows).sum()) {
                let query = QueryLeaves {
                    shards: query.shards.clone(),
                    view: query.view.clone(),
                    node: query.node.clone(),
                    deadline: Instant::now(),
                    budget: Budget::new(SCAN_BYTES),
                    cancel: shard::CancelToken::default(),
                    profile: false,
                    loopback_codec: false,
                    unavailable: std::sync::Mutex::default(),
                };
                table.cluster.runtime.spawn(build(table.clone(), filters.clone(), query));
            }
        }
    }
}

/// The segments that a server has and no filter covers.
fn uncovered<'a>(table: &'a RoutedTable, filters: &[Arc<Filter>]) -> impl Iterator<Item = &'a Arc<Segment>> {
    table.table.segments().filter(|segment| {
        let has = |set: &SegmentSet| set.contains(segment.ordinal, segment.generation);
        !has(&table.offline) && !filters.iter().any(|filter| has(&filter.segments))
    })
}

async fn build(table: Arc<RoutedTable>, filters: Arc<ColumnFilters>, mut query: QueryLeaves) {
    let result = extend(&table, &filters, &mut query).await;
    if let Err(error) = &result {
        tracing::info!(table = %table.table.name, column = filters.column.name, %error, "cannot build a key filter");
    }
    filters.end_build(result.is_err());
}

async fn extend(table: &RoutedTable, column: &ColumnFilters, query: &mut QueryLeaves) -> anyhow::Result<()> {
    let view = query.view.clone();
    let replicas = |ordinal| view.state().topology().replicas(table.table.incarnation, ordinal);
    let mut groups: BTreeMap<&[NodeId], Vec<&Arc<Segment>>> = BTreeMap::new();
    let known = column.filters();
    for segment in uncovered(table, &known) {
        groups.entry(replicas(segment.ordinal)).or_default().push(segment);
    }
    drop(known);
    for (replicas, segments) in groups {
        for portion in table.portions(&set_of(segments), SCAN_ROWS) {
            if table.history.key_filters.of(&column.column, table.stamp).is_none() {
                return Ok(());
            }
            query.deadline = Instant::now() + SCAN_TIMEOUT;
            let responses = distinct_values(table, &column.column, &portion, query).await?;
            let base = column.filters().into_iter().find(|filter| filter.replicas == replicas);
            let (replicas, ty) = (replicas.to_vec(), column.column.ty);
            let merge = move || -> shard_plan::Result<Option<Filter>> {
                let mut hashes = Vec::new();
                for batch in responses.iter().flat_map(|response| &response.buffer.batches) {
                    for row in 0..batch.num_rows() {
                        hashes.extend(hash(&scalar_at(&**batch.column(0), ty, row)?));
                    }
                }
                Ok(Filter::new(base.as_deref(), &replicas, &portion, hashes))
            };
            let Some(filter) = tokio::task::spawn_blocking(merge).await?? else {
                // The memory may do for other columns.
                column.retain(|_| false);
                bail!("it has too many values");
            };
            column.insert(filter);
        }
    }
    Ok(())
}

/// Includes the values of rows that upserts have replaced.
async fn distinct_values(
    table: &RoutedTable,
    column: &ColumnRef,
    segments: &SegmentSet,
    query: &QueryLeaves,
) -> anyhow::Result<Vec<Response>> {
    let keys = vec![Expr::Column { index: 0, ty: column.ty }];
    let plan = LeafPlan {
        table: table.table.raw_name(),
        columns: vec![column.clone()],
        filter: None,
        output: Output::Groups { keys, aggregates: Vec::new(), limit: None },
        options: LeafOptions::default(),
        made: shard_plan::leaf::Made::default(),
    };
    let budget: Arc<dyn MemoryBudget> = Arc::new(QueryBudget::over(query.budget.clone()));
    let rotation = table.next_rotation(None);
    let (route, params) = (&*table.route(Some(segments), rotation), encode_params(&[])?);
    let call = LeafCall {
        query,
        user: None,
        budget: &budget,
        table,
        route,
        rotation,
        params,
        cache_segments: false,
        skip_upsert: true,
    };
    let gathered = call.partial(&plan, None).await?;
    ensure!(gathered.missing.is_empty(), "some of its segments are unavailable");
    Ok(gathered.responses)
}
