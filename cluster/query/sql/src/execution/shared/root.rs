//! The root of a plan with shared subplans. Its inputs are their definitions, each after those that it reads, and then the query.

use super::rows::SharedRows;
use crate::execution::barrier::checked_plan;
use crate::execution::join::input::unordered;
use crate::execution::leaves::LeafContext;
use crate::optimizer::shared_nodes::{WithShared, names, split};
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, SessionState, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, execute_stream};
use futures::{StreamExt, TryStreamExt, stream};
use std::fmt;
use std::sync::Arc;

/// The shared results together hold at most one part in so many of the query's memory before they spill.
const MEMORY_PARTS: usize = 4;

/// Plans each input by itself: DataFusion keeps the order of a result only below a root with one input.
pub async fn physical_plan(plan: &LogicalPlan, state: &SessionState) -> DfResult<Arc<dyn ExecutionPlan>> {
    let shared = match plan {
        LogicalPlan::Extension(extension) => extension.node.as_any().downcast_ref::<WithShared>(),
        _ => None,
    };
    let Some(shared) = shared else { return checked_plan(plan, state).await };
    let mut inputs = Vec::new();
    for input in plan.inputs() {
        inputs.push(checked_plan(input, state).await?);
    }
    WithSharedExec::over(shared.definitions.iter().map(|(id, _)| *id), inputs)
}

#[derive(Debug, Clone)]
pub struct WithSharedExec {
    definitions: Vec<(usize, Arc<dyn ExecutionPlan>)>,
    query: Arc<dyn ExecutionPlan>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

/// Frees the results when the query's stream is dropped, which may be before another attempt.
struct Release(Arc<LeafContext>);

impl Drop for Release {
    fn drop(&mut self) {
        self.0.shared.clear();
    }
}

impl WithSharedExec {
    fn over(ids: impl Iterator<Item = usize>, inputs: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        let (definitions, query) = split(ids, inputs)?;
        let properties = unordered(query.schema(), 1);
        Ok(Arc::new(WithSharedExec { definitions, query, properties, metrics: ExecutionPlanMetricsSet::new() }))
    }
}

impl DisplayAs for WithSharedExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WithSharedExec: {}", names(&self.definitions))
    }
}

impl ExecutionPlan for WithSharedExec {
    fn name(&self) -> &str {
        "WithSharedExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.definitions.iter().map(|(_, plan)| plan).chain([&self.query]).collect()
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        WithSharedExec::over(self.definitions.iter().map(|(id, _)| *id), children)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let (plan, release) = (self.clone(), Release(LeafContext::of(&context)?));
        let batches = stream::once(async move {
            let budget = release.0.budget().clone();
            let bytes_max = budget.limit() / MEMORY_PARTS / plan.definitions.len().max(1);
            for (id, definition) in plan.definitions {
                let input = execute_stream(definition, context.clone())?;
                let rows = SharedRows::collect(input, &context, budget.clone(), bytes_max, &plan.metrics).await?;
                release.0.shared.insert(id, rows);
            }
            let batches = execute_stream(plan.query, context)?;
            Ok::<_, DataFusionError>(batches.inspect(move |_| {
                let _held = &release;
            }))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches.try_flatten())))
    }
}
