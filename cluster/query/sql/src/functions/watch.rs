//! Ends a query above the leaves from inside of DataFusion's loops (E-16, E-17).
//!
//! An operator there hands out a batch when it has one. A join whose condition is never true goes through all pairs first, and
//! until then neither a cancelled task nor another one of its thread gets a turn. So a query has a thread of its own, whose turns
//! the kernel gives out, and what such a loop calls looks at the flag and the deadline: inputs, keys and conditions of joins,
//! aggregates.

use crate::context::ExecuteContext;
use crate::error::{Result, SqlError, external, from_datafusion};
use crate::functions::batch_memory::{self, Buffer, Sizing};
use cluster_types::ErrorCode;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{FieldRef, Schema};
use datafusion::common::Result as DfResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::runtime::{JoinSetTracer, set_join_set_tracer};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder};
use datafusion::physical_plan::metrics::MetricsSet;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::unnest::UnnestExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
};
use futures::StreamExt;
use futures::future::{AbortHandle, Abortable, BoxFuture};
use shard_plan::{Scalar, limits};
use shard_plan::memory::ThreadMeter;
use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicIsize, Ordering};
use std::sync::{Arc, OnceLock};

thread_local! {
    /// The query that this thread runs.
    static QUERY: RefCell<Option<Query>> = const { RefCell::new(None) };
    static METER: RefCell<Option<Box<dyn ThreadMeter>>> = const { RefCell::new(None) };
}

/// Makes every few checks also look at memory.
const CHECK_WORK: usize = 16 << 10;
/// What an inline query may do: rows through all its operators, and work in functions between two pauses.
const INLINE_ROWS: isize = 64 << 10;
const ROWS_PER_CHECK: isize = 32;
const INLINE_WORK: usize = 32 << 20;

#[derive(Clone)]
struct Query {
    context: ExecuteContext,
    /// Aborted when nobody waits for the answer any more.
    asked: AbortHandle,
    /// Raised when the query no longer needs its helper threads.
    dismissed: Option<Arc<AtomicBool>>,
    params: Option<Arc<[Scalar]>>,
    /// For a query without a thread of its own: the rows that its operators may still handle.
    rows_left: Option<Arc<AtomicIsize>>,
}

/// The values of the parameters of this thread's query.
pub fn params() -> Option<Arc<[Scalar]>> {
    QUERY.with_borrow(|query| query.as_ref()?.params.clone())
}

pub fn set_params(params: &Arc<[Scalar]>) {
    QUERY.with_borrow_mut(|query| query.iter_mut().for_each(|query| query.params = Some(params.clone())));
}

/// Runs `work` on the caller's runtime. It fails as soon as it is more than a little.
pub fn inline<F: Future>(
    context: &ExecuteContext,
    params: &Arc<[Scalar]>,
    sizing: Sizing,
    work: F,
) -> impl Future<Output = F::Output> + use<F> {
    let (asked, _) = AbortHandle::new_pair();
    let (params, rows_left) = (Some(params.clone()), Some(Arc::new(INLINE_ROWS.into())));
    as_part_of(Query { context: context.clone(), asked, dismissed: None, params, rows_left }, sizing, work)
}

/// Makes the polling thread the query's during each poll.
async fn as_part_of<F: Future>(query: Query, mut sizing: Sizing, work: F) -> F::Output {
    let (mut query, mut work) = (Some(query), std::pin::pin!(work));
    let poll = |task: &mut std::task::Context<'_>| {
        let _meter = query.as_ref().and_then(|query| query.context.budget.meter_thread());
        let (_limit, _turn) = (limits::WorkLimit::new(INLINE_WORK), Turn);
        QUERY.set(query.take());
        batch_memory::adopt(sizing);
        let polled = work.as_mut().poll(task);
        (query, sizing) = (QUERY.take(), batch_memory::sizing());
        polled
    };
    std::future::poll_fn(poll).await
}

/// Whether the tasks that DataFusion spawns for an inline query become part of it. A process has one such hook.
pub fn follows_tasks() -> bool {
    type Output = Box<dyn std::any::Any + Send>;
    struct Follower;
    impl JoinSetTracer for Follower {
        fn trace_future(&self, task: BoxFuture<'static, Output>) -> BoxFuture<'static, Output> {
            match QUERY.with_borrow(|query| query.clone().filter(|query| query.rows_left.is_some())) {
                Some(query) => Box::pin(as_part_of(query, batch_memory::sizing(), task)),
                None => task,
            }
        }

        fn trace_block(&self, work: Box<dyn FnOnce() -> Output + Send>) -> Box<dyn FnOnce() -> Output + Send> {
            work
        }
    }
    static IS_SET: OnceLock<bool> = OnceLock::new();
    *IS_SET.get_or_init(|| set_join_set_tracer(&Follower).is_ok())
}

/// Makes another thread part of this thread's query.
pub struct Helper(Option<Query>);

impl Helper {
    pub fn of_this_thread(dismissed: Arc<AtomicBool>) -> Helper {
        Helper(QUERY.with_borrow(Clone::clone).map(|query| Query { dismissed: Some(dismissed), ..query }))
    }

    pub fn enter(&self) {
        METER.set(self.0.as_ref().and_then(|query| query.context.budget.meter_thread()));
        QUERY.set(self.0.clone());
    }

    pub fn leave() {
        QUERY.set(None);
        METER.set(None);
    }
}

/// An error when the query of this thread has to end.
pub fn check() -> Result<()> {
    check_rows(0)
}

/// The same for an operator that has handled some rows.
fn check_rows(rows: usize) -> Result<()> {
    let cost = rows as isize + ROWS_PER_CHECK;
    QUERY.with_borrow(|query| match query {
        Some(Query { rows_left: Some(left), .. }) if left.fetch_sub(cost, Ordering::Relaxed) < cost => {
            Err(SqlError::execution("the query needs a thread of its own"))
        }
        Some(query) => {
            METER.with_borrow(|meter| meter.iter().for_each(|meter| meter.yield_cpu(&|| query.check().is_err())));
            query.check().and_then(|()| Ok(limits::tick(CHECK_WORK)?))
        }
        None => Ok(()),
    })
}

impl Query {
    fn check(&self) -> Result<()> {
        if self.asked.is_aborted() || self.dismissed.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed)) {
            return Err(abandoned());
        }
        self.context.check()
    }
}

/// For a query's thread that has nothing to do.
pub fn release_cpu() {
    METER.with_borrow(|meter| meter.iter().for_each(|meter| meter.release_cpu()));
}

fn abandoned() -> SqlError {
    SqlError::new(ErrorCode::QueryCancellation, "nobody waits for the query's answer any more")
}

/// Runs `work` on this thread, with every task that DataFusion starts for it, until it ends or `asked` is aborted.
pub fn run<T>(
    context: ExecuteContext,
    asked: AbortHandle,
    work: Abortable<impl Future<Output = Result<T>>>,
) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().on_thread_park(release_cpu).build();
    let runtime = runtime.map_err(|e| SqlError::new(ErrorCode::Internal, format!("start a query's runtime: {e}")))?;
    METER.set(context.budget.meter_thread());
    QUERY.set(Some(Query { context, asked, dismissed: None, params: None, rows_left: None }));
    let _turn = Turn;
    runtime.block_on(work).unwrap_or_else(|_| Err(abandoned()))
}

/// The thread goes back to its pool, after a panic too.
struct Turn;

impl Drop for Turn {
    fn drop(&mut self) {
        Helper::leave();
    }
}

/// Puts the checks into a plan. The last rule: the others look for operators by their type.
#[derive(Debug)]
pub struct WatchPlan;

impl PhysicalOptimizerRule for WatchPlan {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _config: &ConfigOptions) -> DfResult<Arc<dyn ExecutionPlan>> {
        plan.transform_up(|node| {
            // Its batches must not be split.
            if node.name() == "PeerGroupsExec" {
                return Ok(Transformed::no(node));
            }
            let plan: Arc<dyn ExecutionPlan> = if let Some(join) = node.downcast_ref::<HashJoinExec>() {
                Arc::new(hash_join(join)?)
            } else if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>() {
                let filter = join.filter().map(condition);
                Arc::new(NestedLoopJoinExecBuilder::from(join).with_filter(filter).build()?)
            } else if let Some(unnest) = node.downcast_ref::<UnnestExec>() {
                let lists = unnest.list_column_indices().iter().map(|list| list.index_in_input_schema).collect();
                let input: Arc<dyn ExecutionPlan> = Arc::new(Watched { plan: unnest.input().clone(), unnested: Some(lists) });
                node.replace_children(vec![input], ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))?
            } else {
                node
            };
            Ok(Transformed::yes(Arc::new(Watched { plan, unnested: None }) as Arc<dyn ExecutionPlan>))
        })
        .map(|t| t.data)
    }

    fn name(&self) -> &str {
        "watch_plan"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// The join with checks while it hashes, looks up and filters.
pub fn hash_join(join: &HashJoinExec) -> DfResult<HashJoinExec> {
    let on = join.on().iter().map(|(left, right)| (WatchedExpr::over(left), WatchedExpr::over(right)));
    join.builder().with_on(on.collect()).with_filter(join.filter().map(condition)).build()
}

/// The expression with a check at each batch, which nobody looks into any more.
pub fn expression(expr: &Arc<dyn PhysicalExpr>) -> Arc<dyn PhysicalExpr> {
    WatchedExpr::over(expr)
}

fn condition(filter: &JoinFilter) -> JoinFilter {
    let expression = WatchedExpr::over(filter.expression());
    JoinFilter::new(expression, filter.column_indices().to_vec(), filter.schema().clone())
}

/// The stream with a check at each batch.
pub fn stream(batches: SendableRecordBatchStream) -> SendableRecordBatchStream {
    let schema = batches.schema();
    let checked = batches.map(|batch| {
        check_rows(batch.as_ref().map_or(0, RecordBatch::num_rows)).map_err(external)?;
        batch.map_err(|error| match error.find_root() {
            // A nested loop join above would take the error for its own and spill, with wrong results.
            DataFusionError::ResourcesExhausted(_) => external(from_datafusion(error, ErrorCode::QueryExecution)),
            _ => error,
        })
    });
    Box::pin(RecordBatchStreamAdapter::new(schema, checked))
}

/// An operator whose batches are checked; else, and in EXPLAIN, the operator itself.
#[derive(Debug)]
struct Watched {
    plan: Arc<dyn ExecutionPlan>,
    /// Makes this an extra check in front of an UNNEST of these columns.
    unnested: Option<Arc<[usize]>>,
}

impl DisplayAs for Watched {
    fn fmt_as(&self, t: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.plan.fmt_as(t, f)
    }
}

impl ExecutionPlan for Watched {
    fn name(&self) -> &str {
        self.plan.name()
    }

    fn downcast_delegate(&self) -> Option<&dyn ExecutionPlan> {
        Some(self.plan.as_ref())
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.plan.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.plan.children()
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        self.plan.apply_expressions(f)
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        self.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        options: ReplaceChildrenOptions,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let plan = self.plan.clone().replace_children(children, options)?;
        Ok(Arc::new(Watched { plan, unnested: self.unnested.clone() }))
    }

    fn reset_state(self: Arc<Self>) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Watched { plan: self.plan.clone().reset_state()?, unnested: self.unnested.clone() }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        self.plan.metrics()
    }

    fn fetch(&self) -> Option<usize> {
        self.plan.fetch()
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        if let Some(lists) = &self.unnested {
            return Ok(batch_memory::before_unnest(self.plan.execute(partition, context)?, lists.clone()));
        }
        let buffer = if self.plan.is::<WindowAggExec>() || self.plan.is::<BoundedWindowAggExec>() {
            Buffer::Window(0)
        } else if self.plan.is::<SortExec>() && self.plan.fetch().is_none() {
            Buffer::Sort(0)
        } else {
            Buffer::None
        };
        Ok(stream(batch_memory::bounded(self.plan.execute(partition, context)?, buffer)))
    }
}

/// An expression with a check at each batch.
#[derive(Debug)]
pub struct WatchedExpr {
    expr: Arc<dyn PhysicalExpr>,
}

impl WatchedExpr {
    fn over(expr: &Arc<dyn PhysicalExpr>) -> Arc<dyn PhysicalExpr> {
        Arc::new(WatchedExpr { expr: expr.clone() })
    }
}

impl PartialEq for WatchedExpr {
    fn eq(&self, other: &Self) -> bool {
        self.expr.as_ref() == other.expr.as_ref()
    }
}

impl Eq for WatchedExpr {}

impl Hash for WatchedExpr {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.expr.hash(state);
    }
}

impl fmt::Display for WatchedExpr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.expr.fmt(f)
    }
}

impl PhysicalExpr for WatchedExpr {
    fn evaluate(&self, batch: &RecordBatch) -> DfResult<ColumnarValue> {
        check_rows(batch.num_rows()).map_err(external)?;
        self.expr.evaluate(batch)
    }

    fn return_field(&self, schema: &Schema) -> DfResult<FieldRef> {
        self.expr.return_field(schema)
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.expr]
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn PhysicalExpr>>) -> DfResult<Arc<dyn PhysicalExpr>> {
        Ok(children.first().map_or(self.clone(), WatchedExpr::over))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.expr.fmt_sql(f)
    }
}
