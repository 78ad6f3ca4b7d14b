//! Decides whether a query's joins run on the servers, runs them there, and starts again if a server is lost.

use super::Node;
use super::cluster::{Assignment, Call, Cluster, Frames, Network};
use super::codec::Codec;
use super::placement::{PlacedJoin, Placement, Strategy};
use super::protocol::{self, Report, Request, Setup};
use super::session::{Role, Session, failed};
use super::sessions::{Sessions, on_own_thread};
use super::sizes::{self, Size, Threshold};
use super::stages::Stages;
use crate::checkpoint::interruptible;
use crate::context::ExecuteContext;
use crate::error::{Result, SqlError, external};
use crate::execution::execute::{self as local, LeafRunner, QueryResult, answer_schema, shaped};
use crate::execution::explain::explain_analyze;
use crate::execution::leaves::{LeafContext, only_reads};
use crate::execution::operators::Operator;
use crate::execution::shared::physical_plan;
use crate::execution::{page, run_above};
use crate::functions::batch_memory::{self, BATCH_ROWS, TOO_WIDE, batch_rows};
use crate::functions::watch::WatchPlan;
use crate::optimizer::parameters::with_values;
use crate::plan::{Body, Explain, LeafQuery, Plan, Planned};
use crate::stats::LeafStats;
use crate::traverse::TraversePlan;
use cluster_types::ErrorCode;
use datafusion::arrow::array::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execute_stream;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use shard_plan::memory::{Reservation, column_bytes};
use shard_plan::{Scalar, wire};
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use uuid::Uuid;

/// Pinot's query option: `true` keeps joins on the broker, and `false` runs them on the servers whatever their size.
const RUN_IN_BROKER: &str = "runInBroker";

/// Like [`crate::execute`], but large joins run on the servers.
///
/// `live_servers` counts those that could take part. With fewer than two, only the query option distributes a join.
pub async fn execute(
    planned: &Planned,
    runner: Arc<dyn LeafRunner>,
    cluster: (&dyn Cluster, &Arc<Sessions>),
    live_servers: usize,
    context: &ExecuteContext,
) -> Result<QueryResult> {
    Ok(page::cut(planned, execute_uncut(planned, runner, cluster, live_servers, context).await?))
}

async fn execute_uncut(
    planned: &Planned,
    runner: Arc<dyn LeafRunner>,
    (cluster, sessions): (&dyn Cluster, &Arc<Sessions>),
    live_servers: usize,
    context: &ExecuteContext,
) -> Result<QueryResult> {
    let option = planned.options.boolean(RUN_IN_BROKER);
    let (forced, started) = (option == Some(false), Instant::now());
    if planned.explain == Some(Explain::Plan) || !(forced || (option.is_none() && live_servers > 1)) {
        return local::execute_uncut(planned, runner, context).await;
    }
    let mut planned = Cow::Borrowed(planned);
    // A subquery runs first and becomes a list of values. If that gets too long, it is a large join.
    if let (Body::Leaf { leaf, reduce }, Some(joined)) = (&planned.plan.body, planned.plan.joined.clone()) {
        if !forced {
            match local::run_leaf(&planned, leaf, reduce, &*runner, context).await {
                Err(error) if error.code == ErrorCode::ServerResourceLimitExceeded => {}
                result => return explained(&planned, result?, started),
            }
        }
        planned.to_mut().plan = joined;
    }
    if let Body::Above { plan: logical, leaves, .. } = &planned.plan.body
        && (forced
            || may_be_large(leaves, &*runner, Threshold::new(live_servers, runner.cores(), context.budget.limit())))
        && has_join(logical)
    {
        if !forced && let Some(result) = local::run_inline(&planned.plan, &planned, &runner, context).await {
            return Ok(result);
        }
        let partitions = run_above::parallelism(&planned.options)?;
        let params = if planned.plan.params.is_empty() { Arc::from([]) } else { planned.params.clone() };
        let query = Query { plan: &planned.plan, params, leaves, runner: &runner, cluster, sessions, context, forced };
        match Box::pin(query.run(partitions)).await {
            Ok(Some(result)) => {
                return explained(&planned, QueryResult { reduce_nanos: nanos_since(started), ..result }, started);
            }
            Ok(None) => {}
            Err(error) if !forced && broker_may_succeed(&error) => {}
            Err(error) => return Err(error),
        }
    }
    local::execute_uncut(&planned, runner, context).await
}

fn explained(planned: &Planned, result: QueryResult, started: Instant) -> Result<QueryResult> {
    match planned.explain {
        Some(_) => explain_analyze(planned, &result, nanos_since(started)),
        None => Ok(result),
    }
}

fn nanos_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

/// The broker fails over segment by segment, flags those that no server has, and may have more memory than a server.
fn broker_may_succeed(error: &SqlError) -> bool {
    is_lost(error) || matches!(error.code, ErrorCode::ServerOutOfCapacity | ErrorCode::ServerResourceLimitExceeded)
}

fn is_lost(error: &SqlError) -> bool {
    error.code == ErrorCode::ServerNotResponding
}

fn has_join(plan: &LogicalPlan) -> bool {
    let stop_at_join = |node: &LogicalPlan| match node {
        LogicalPlan::Join(_) => Ok(TreeNodeRecursion::Stop),
        _ => Ok(TreeNodeRecursion::Continue),
    };
    matches!(plan.visit_nodes(stop_at_join), Ok(TreeNodeRecursion::Stop))
}

/// From table sizes alone, so that other queries pay nothing. One large table that its leaf aggregates is not enough.
fn may_be_large(leaves: &[Arc<LeafQuery>], runner: &dyn LeafRunner, threshold: Threshold) -> bool {
    let is_large = |query: &&Arc<LeafQuery>| {
        let rows = (runner.table_rows(&query.leaf) as f64).min(sizes::leaf_limit(query).unwrap_or(f64::INFINITY));
        threshold.is_reached(rows, sizes::leaf_row_bytes(query))
    };
    let large: Vec<_> = leaves.iter().filter(is_large).collect();
    large.len() > 1 || large.iter().any(|query| only_reads(&query.reduce))
}

struct Query<'a> {
    plan: &'a Arc<Plan>,
    params: Arc<[Scalar]>,
    leaves: &'a [Arc<LeafQuery>],
    runner: &'a Arc<dyn LeafRunner>,
    cluster: &'a dyn Cluster,
    sessions: &'a Arc<Sessions>,
    context: &'a ExecuteContext,
    forced: bool,
}

struct DistributedPlan {
    root: Node,
    joins: Vec<PlacedJoin>,
    setup: Setup,
}

impl Query<'_> {
    /// `None` leaves the query to the broker. No row reaches the client before the end, so an attempt can be repeated.
    async fn run(&self, mut partitions: Option<usize>) -> Result<Option<QueryResult>> {
        let scans: Vec<_> = self.leaves.iter().map(|query| &*query.leaf).collect();
        let (mut may_lose_a_server, mut may_broadcast, mut may_replicate) = (true, true, true);
        let (batch_rows, mut sizes) = (Arc::new(AtomicUsize::new(BATCH_ROWS)), None);
        loop {
            self.context.check()?;
            let (assignment, replicated) =
                self.cluster.assign_or_replicate(&scans, may_replicate && may_broadcast).await?;
            let assignment = Arc::new(assignment);
            if assignment.servers.len() < if self.forced { 1 } else { 2 } {
                return Ok(None);
            }
            let known = match sizes.take() {
                Some(known) => known,
                None => Arc::new(self.measure(&assignment, &replicated).await?),
            };
            let known = sizes.insert(known).clone();
            let copied_leaves = scans.iter().filter(|leaf| replicated.contains(&leaf.table)).count();
            let rows_max = batch_rows.load(Ordering::Relaxed);
            let mut plan = self.place(assignment.clone(), replicated, known, rows_max, may_broadcast).await?;
            // The broker would have to read any other such leaf, which the servers can share instead.
            let is_replicated = |strategy| matches!(strategy, Strategy::ReplicatedLeft | Strategy::ReplicatedRight);
            if plan.joins.iter().filter(|join| is_replicated(join.strategy)).count() < copied_leaves {
                may_replicate = false;
                continue;
            }
            if !plan.joins.iter().any(|join| self.forced || join.is_large) {
                return Ok(None);
            }
            plan.setup.partitions = partitions;
            let rows = plan.setup.batch_rows;
            let is_partitioned = |strategy| matches!(strategy, Strategy::Colocated | Strategy::HashPartitioned);
            let broadcasts = plan.joins.iter().any(|join| !is_partitioned(join.strategy));
            match self.attempt(plan, &assignment, batch_rows.clone()).await {
                Err(_) if batch_rows.load(Ordering::Relaxed) < rows => {}
                Err(error) if is_lost(&error) && may_lose_a_server => may_lose_a_server = false,
                // Only one thread can tell which batch size is needed.
                Err(error) if partitions != Some(1) && error.message.contains(TOO_WIDE) => partitions = Some(1),
                // The width of strings is a guess, and one partition needs less than several.
                Err(error)
                    if error.code == ErrorCode::ServerResourceLimitExceeded
                        && (broadcasts || partitions != Some(1)) =>
                {
                    (may_broadcast, partitions) = (false, Some(1));
                }
                outcome => return outcome.map(Some),
            }
        }
    }

    async fn measure(&self, assignment: &Assignment, replicated: &[String]) -> Result<HashMap<usize, Size>> {
        let mut counts = Vec::new();
        let is_on_servers = |table: &String| assignment.tables.contains_key(table) || replicated.contains(table);
        for query in self.leaves.iter().filter(|query| is_on_servers(&query.leaf.table)) {
            counts.push(async move {
                sizes::measure(query, &self.params, &**self.runner, self.context).await.map(|size| (query.number, size))
            });
        }
        Ok(try_join_all(counts).await?.into_iter().collect())
    }

    async fn place(
        &self,
        assignment: Arc<Assignment>,
        replicated: Vec<String>,
        sizes: Arc<HashMap<usize, Size>>,
        batch_rows_max: usize,
        may_broadcast: bool,
    ) -> Result<DistributedPlan> {
        let (plan, broker) = (self.plan.clone(), self.cluster.network().local());
        let leaves = LeafContext::new(self.runner.clone(), self.context.clone());
        let leaves = Arc::new(leaves.with_params(self.params.clone()));
        let work = async move {
            let logical = start_sizing(&plan, &leaves.context, batch_rows_max)?;
            let logical = &with_values(logical, &leaves.params, &leaves.context.registry).map_err(failed)?;
            let state = planning_session(logical, &leaves);
            let mut planning = Box::pin(physical_plan(logical, &state));
            let poll = |context: &mut std::task::Context<'_>| {
                interruptible(None, 0, || planning.as_mut().poll(context)).map_err(external)?
            };
            let physical = std::future::poll_fn(poll).await.map_err(failed)?;
            let setup = Setup {
                broker,
                servers: assignment.servers.iter().map(|server| server.node).collect(),
                broker_session: Uuid::new_v4().as_u128(),
                server_session: Uuid::new_v4().as_u128(),
                params: wire::encode_params(&leaves.params),
                batch_rows: batch_rows(),
                measured: leaves.context.measured,
                engine: protocol::engine()?,
                partitions: None,
            };
            let mut placement = Placement {
                stages: Stages::new(&setup),
                assignment: &assignment,
                replicated: &replicated,
                sizes: &sizes,
                codec: &Codec { registry: leaves.context.registry.clone() },
                context: &state.task_ctx(),
                memory: leaves.budget().limit(),
                threshold: Threshold::new(setup.servers.len(), leaves.cores(), leaves.budget().limit()),
                may_broadcast,
                joins: Vec::new(),
            };
            let root = placement.distribute(&physical).map_err(failed)?;
            let joins = placement.joins;
            Ok(DistributedPlan { root, joins, setup })
        };
        on_own_thread(self.context.clone(), work).await
    }

    /// Returning, or dropping the future, ends the sessions on all nodes.
    async fn attempt(
        &self,
        DistributedPlan { root, joins, setup }: DistributedPlan,
        assignment: &Assignment,
        batch_rows_max: Arc<AtomicUsize>,
    ) -> Result<QueryResult> {
        let (encoded, network) = (protocol::to_json(&setup)?, self.cluster.network());
        let opening: Vec<_> =
            assignment.servers.iter().map(|server| opened(self.cluster.open(server, encoded.clone()))).collect();
        let mut open = stream::select_all(try_join_all(opening).await?);
        let work = async {
            let (batches, own) = self.run_root(root, setup.clone(), network.clone(), batch_rows_max).await?;
            let reports: Vec<_> = setup.servers.iter().map(|node| report(&*network, *node, &setup)).collect();
            Ok::<_, SqlError>((batches, own, try_join_all(reports).await?))
        };
        // Watched here, because the query's thread may compute for a long time without looking.
        let (batches, own, reports) = tokio::select! {
            biased;
            done = work => done?,
            ended = open.next() => return Err(ended.and_then(Result::err).unwrap_or_else(protocol::session_ended)),
        };
        reports.iter().for_each(|report| self.cluster.add_summary(&report.summary));
        let names = assignment.servers.iter().map(|server| server.name.as_str());
        let reports: Vec<_> = names.zip(reports).chain([("the broker", own)]).collect();
        let mut stats = LeafStats::default();
        reports.iter().for_each(|(_, report)| stats.merge(&report.stats));
        stats.num_servers_queried = stats.num_servers_queried.max(setup.servers.len() as u64);
        stats.num_servers_responded = stats.num_servers_responded.max(setup.servers.len() as u64);
        let rows = batches.iter().map(RecordBatch::num_rows).sum();
        let operators = setup.measured.then(|| operators(&joins, reports, rows));
        Ok(QueryResult { columns: self.plan.columns.clone(), batches, stats, reduce_nanos: 0, operators })
    }

    /// Runs the broker's session until the root has returned all rows.
    async fn run_root(
        &self,
        root: Node,
        setup: Setup,
        network: Arc<dyn Network>,
        batch_rows_max: Arc<AtomicUsize>,
    ) -> Result<(Vec<RecordBatch>, Report)> {
        // The broker has admitted the query already.
        let (_registration, jobs) = self.sessions.register(setup.broker_session, usize::MAX)?;
        let (plan, role, context) = (self.plan.clone(), Role::Broker(self.runner.clone()), self.context.clone());
        let work = async move {
            start_sizing(&plan, &context, setup.batch_rows)?;
            let mut memory = Reservation::new(context.budget.clone());
            let session = Session::start(setup, role, network, context)?;
            let collect = async {
                let (mut batches, mut bytes) = (Vec::new(), 0);
                let mut rows = execute_stream(root, session.0.context.clone()).map_err(failed)?;
                while let Some(batch) = rows.try_next().await.map_err(failed)? {
                    let batch = shaped(&batch, &plan.columns)?;
                    bytes += column_bytes(batch.columns());
                    memory.resize(bytes)?;
                    batches.push(batch);
                }
                if batches.is_empty() {
                    batches.push(RecordBatch::new_empty(answer_schema(&plan.columns)));
                }
                Ok::<_, SqlError>(batches)
            };
            let outcome = tokio::select! {
                batches = collect => batches,
                error = session.0.clone().serve(jobs) => Err(error),
            };
            batch_rows_max.store(batch_rows(), Ordering::Relaxed);
            Ok((outcome?, session.0.report()))
        };
        on_own_thread(self.context.clone(), work).await
    }
}

/// Plans as the broker would for one partition, but without the checks. Each node adds those to its own tasks.
fn planning_session(plan: &LogicalPlan, leaves: &Arc<LeafContext>) -> SessionState {
    let state = run_above::session(plan, run_above::config(leaves).with_target_partitions(1), Arc::default());
    let rules = state.physical_optimizers().iter().filter(|rule| rule.name() != WatchPlan.name()).cloned().collect();
    SessionStateBuilder::new_from_existing(state).with_physical_optimizer_rules(rules).build()
}

/// Sets the batch size of this thread, and returns the logical plan.
fn start_sizing<'a>(plan: &'a Plan, context: &ExecuteContext, batch_rows_max: usize) -> Result<&'a LogicalPlan> {
    let Body::Above { plan, .. } = &plan.body else { return Err(SqlError::planning("a leaf has no joins")) };
    batch_memory::start(plan, context.budget.limit()).map_err(failed)?;
    batch_memory::limit_rows(batch_rows_max);
    Ok(plan)
}

/// Waits until a server's session takes calls. The rest of the frames only says when it has ended.
async fn opened(frames: Frames) -> Result<Frames> {
    let mut payloads = protocol::payloads(frames);
    payloads.try_next().await?.ok_or_else(protocol::session_ended)?;
    Ok(payloads)
}

async fn report(network: &dyn Network, node: cluster_types::NodeId, setup: &Setup) -> Result<Report> {
    let request = Request::to(Uuid::from_u128(setup.server_session)).encode_to_vec();
    protocol::from_json(&protocol::whole_payload(network.call(node, Call::Report, request.into())).await?)
}

/// The strategy of each join, then each task with its operators, last stage first.
fn operators(joins: &[PlacedJoin], reports: Vec<(&str, Report)>, rows: usize) -> Operator {
    let operator = |name: &str, label: &str, detail: String, children| Operator {
        name: name.to_owned(),
        line: format!("{label}: {detail}"),
        detail,
        children,
        ..Operator::default()
    };
    let servers = reports.len() - 1;
    let mut tasks = Vec::new();
    for (node, report) in reports {
        tasks.extend(report.tasks.into_iter().map(|(stage, top)| (stage, node, top)));
    }
    tasks.sort_by_key(|(stage, ..)| std::cmp::Reverse(*stage));
    let join = |join: &PlacedJoin| format!("{}, {}", join.strategy, join.description);
    let joins = joins.iter().map(|placed| operator("JOIN_STRATEGY", "JoinStrategy", join(placed), Vec::new()));
    let tasks = tasks.into_iter().map(|(stage, node, top)| Operator {
        rows: top.rows,
        ..operator("STAGE", "Stage", format!("{stage} on {node}"), vec![top.clone()])
    });
    let children = joins.chain(tasks).collect();
    Operator {
        rows: Some(rows as u64),
        ..operator("DISTRIBUTED", "Distributed", format!("servers={servers}"), children)
    }
}
