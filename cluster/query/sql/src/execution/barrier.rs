//! Optimization barriers where DataFusion's physical rules would change a result or produce an invalid plan.
//!
//! | Above | Without the barrier |
//! |---|---|
//! | The LIMIT or OFFSET of a subquery | An outer sort moves below it, or merges with its sort, so other rows are selected |
//! | A union | The sort of a branch drops constant and repeated keys, which the merge and the shared threshold of a top-N sort need |
//! | Windows below a top-N sort | If the rows are already in order, the limit moves below a window |
//! | An outer join with a constant | The column still counts as constant after it is padded with NULL |
//! | UNNEST of rows with repeated column names | The first such column inherits the order and the constants of the others |
//! | The input of each operator that needs an order, if the plan fails without them | A sort is dropped for an order that the operator cannot see, such as one that begins with a constant column |

use crate::execution::join::input::unordered;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DataFusionError, JoinType, Result as DfResult};
use datafusion::execution::{SendableRecordBatchStream, SessionState, SessionStateBuilder, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::output_requirements::OutputRequirementExec;
use datafusion::physical_optimizer::sanity_checker::SanityCheckPlan;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::unnest::UnnestExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties};
use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

type Node = Arc<dyn ExecutionPlan>;

/// Plans with the session's rules. If DataFusion rejects its own plan, plans again without moving or sharing sorts.
pub async fn checked_plan(plan: &LogicalPlan, state: &SessionState) -> DfResult<Node> {
    match state.query_planner().create_physical_plan(plan, state).await {
        Err(DataFusionError::Context(rule, _)) if rule == SanityCheckPlan::new().name() => {
            let state = with_pinned_sorts(state);
            state.query_planner().create_physical_plan(plan, state.as_ref()).await
        }
        planned => planned,
    }
}

/// Boxed, because a session would add its size to the future of every query.
fn with_pinned_sorts(state: &SessionState) -> Box<SessionState> {
    let mut rules = state.physical_optimizers().to_vec();
    let first = rules.iter().position(|rule| rule.name() == Barriers::Add.name()).expect("every session has barriers");
    rules.insert(first + 1, Arc::new(Barriers::PinSorts));
    Box::new(SessionStateBuilder::new_from_existing(state.clone()).with_physical_optimizer_rules(rules).build())
}

#[derive(Debug)]
pub enum Barriers {
    /// Before sorts and limits are moved.
    Add,
    /// Gives each operator that needs an order a sort of its own.
    PinSorts,
    /// Afterwards.
    Remove,
}

impl PhysicalOptimizerRule for Barriers {
    fn optimize(&self, plan: Node, _config: &ConfigOptions) -> DfResult<Node> {
        let plan = match self {
            Barriers::Add => {
                // First, because the other barriers hide constants only until they are removed.
                let plan = hide_false_properties(plan)?;
                plan.transform_down(offset_below_projection)?.data.transform_up(guard_inputs)
            }
            Barriers::PinSorts => plan.transform_up(hide_input_order),
            Barriers::Remove => plan.transform_up(|node| match node.downcast_ref::<BarrierExec>() {
                Some(barrier) if !barrier.is_permanent => Ok(Transformed::yes(barrier.input.clone())),
                _ => Ok(Transformed::no(node)),
            }),
        };
        Ok(plan?.data)
    }

    fn name(&self) -> &str {
        "barriers"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// DataFusion deletes the sort of an OFFSET without a LIMIT if a projection between them hides its keys.
fn offset_below_projection(node: Node) -> DfResult<Transformed<Node>> {
    let offset = node.downcast_ref::<GlobalLimitExec>().filter(|limit| limit.fetch().is_none());
    let Some(projection) = offset.map(|limit| limit.input().clone()).filter(|input| input.is::<ProjectionExec>())
    else {
        return Ok(Transformed::no(node));
    };
    let offset = replace_children_if_necessary(node, vec![projection.children()[0].clone()])?;
    replace_children_if_necessary(projection, vec![offset]).map(Transformed::yes)
}

fn guard_inputs(node: Node) -> DfResult<Transformed<Node>> {
    // The sort below one of these is a part of the same clause.
    let owns_sort = node.is::<OutputRequirementExec>() || node.is::<GlobalLimitExec>();
    let is_window = |node: &Node| Ok(node.is::<WindowAggExec>() || node.is::<BoundedWindowAggExec>());
    let limits_window = node.is::<SortExec>() && node.fetch().is_some() && node.exists(is_window)?;
    node.map_children(|input| {
        let is_limit =
            input.is::<GlobalLimitExec>() || (!owns_sort && input.is::<SortExec>() && input.fetch().is_some());
        Ok(if is_limit || limits_window || input.is::<UnionExec>() {
            Transformed::yes(BarrierExec::over(input, false))
        } else {
            Transformed::no(input)
        })
    })
}

fn hide_input_order(node: Node) -> DfResult<Transformed<Node>> {
    let needs_order = node.is::<SortExec>() || node.required_input_ordering().iter().any(Option::is_some);
    // The input of the output requirement is its own sort.
    if !needs_order || node.is::<OutputRequirementExec>() {
        return Ok(Transformed::no(node));
    }
    node.map_children(|input| Ok(Transformed::yes(BarrierExec::over(input, false))))
}

/// Adds the permanent barriers. A decoded plan needs them too, because its operators derive their properties again.
pub fn hide_false_properties(plan: Node) -> DfResult<Node> {
    let hide = |node: Node| {
        Ok(if pads_constant(&node) || unnests_repeated_names(&node) {
            Transformed::yes(BarrierExec::over(node, true))
        } else {
            Transformed::no(node)
        })
    };
    Ok(plan.transform_up(hide)?.data)
}

fn pads_constant(node: &Node) -> bool {
    let nested_loop = node.downcast_ref::<NestedLoopJoinExec>().map(NestedLoopJoinExec::join_type);
    let has_constant = |side: usize| !node.children()[side].equivalence_properties().constants().is_empty();
    match nested_loop.or_else(|| node.downcast_ref::<HashJoinExec>().map(HashJoinExec::join_type)) {
        Some(JoinType::Left) => has_constant(1),
        Some(JoinType::Right) => has_constant(0),
        Some(JoinType::Full) => has_constant(0) || has_constant(1),
        _ => false,
    }
}

fn unnests_repeated_names(node: &Node) -> bool {
    let mut names = HashSet::new();
    node.is::<UnnestExec>() && !node.schema().fields().iter().all(|field| names.insert(field.name().clone()))
}

/// Passes rows on, and reports nothing about their order or values.
#[derive(Debug)]
pub struct BarrierExec {
    input: Node,
    /// The input's properties are false, and sorts and aggregations also read them while they run.
    is_permanent: bool,
    properties: Arc<PlanProperties>,
}

impl BarrierExec {
    fn over(input: Node, is_permanent: bool) -> Node {
        let properties = unordered(input.schema(), input.output_partitioning().partition_count());
        Arc::new(BarrierExec { input, is_permanent, properties })
    }
}

impl DisplayAs for BarrierExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for BarrierExec {
    fn name(&self) -> &str {
        "BarrierExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Node> {
        vec![&self.input]
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Node>) -> DfResult<Node> {
        Ok(BarrierExec::over(children.swap_remove(0), self.is_permanent))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        self.input.execute(partition, context)
    }
}
