//! DataFusion's optimizer, kept from what would change an answer.

use crate::analyzer::dependencies::with_sound_dependencies;
use crate::analyzer::names::rewrite_keeping_names;
use crate::checkpoint::checkpoint;
use crate::functions::calls::Expand;
use crate::optimizer::cross_joins::CrossJoins;
use crate::optimizer::guards::keep_boolean_cases;
use crate::optimizer::lists::lists_as_calls;
use crate::traverse::{Traverse, TraversePlan};
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Aggregate, BinaryExpr, Expr, Filter, JoinType, LogicalPlan};
use datafusion::optimizer::eliminate_cross_join::EliminateCrossJoin;
use datafusion::optimizer::eliminate_duplicated_expr::EliminateDuplicatedExpr;
use datafusion::optimizer::eliminate_join::EliminateJoin;
use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::replace_distinct_aggregate::ReplaceDistinctWithAggregate;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerContext, OptimizerRule};
use datafusion::scalar::ScalarValue;
use shard_plan::Registry;
use std::collections::HashSet;
use std::sync::Arc;

const PUSHDOWN_GROWTH_MAX: usize = 100_000;

/// Optimizes a typed plan.
pub fn exactly_optimized(plan: LogicalPlan, registry: &Arc<Registry>) -> DfResult<LogicalPlan> {
    let plan = plan.rewrite_up(lists_without_null)?.data;
    let plan = plan.rewrite_up(|node| lists_as_calls(node, registry))?.data;
    let plan = plan.rewrite_up(keep_boolean_cases)?.data;
    let plan = plan.rewrite_up(volatile_condition_as_filter)?.data;
    let context = OptimizerContext::new().with_skip_failing_rules(false).with_max_passes(4);
    let mut optimizer = Optimizer::new();
    let dependency_readers: [&dyn OptimizerRule; 4] =
        [&ReplaceDistinctWithAggregate {}, &EliminateJoin, &EliminateDuplicatedExpr, &OptimizeProjections {}];
    for rule in &mut optimizer.rules {
        if rule.name() == ExtractEquijoinPredicate.name() {
            *rule = Arc::new(EqualKeys::default());
        } else if rule.name() == PushDownFilter::new().name() {
            *rule = Arc::new(Filters(PushDownFilter::new()));
        } else if rule.name() == EliminateCrossJoin.name() {
            *rule = Arc::new(CrossJoins);
        } else if dependency_readers.iter().any(|reader| reader.name() == rule.name()) {
            *rule = Arc::new(SoundDependencies(rule.clone()));
        }
    }
    optimizer.rules = optimizer.rules.into_iter().map(|rule| Arc::new(Interruptible(rule)) as _).collect();
    let plan = optimizer.optimize(plan, &context, |_, _| {})?;
    let plan = plan.rewrite_up(distinct_aggregate_order)?.data;
    let keys = ExtractEquijoinPredicate;
    plan.rewrite_up(|node| keys.rewrite(node, &context)).map(|t| t.data)
}

/// DataFusion cannot merge the states of an ordered aggregate that repeats a sort key.
fn distinct_aggregate_order(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    if !matches!(node, LogicalPlan::Aggregate(_)) {
        return Ok(Transformed::no(node));
    }
    rewrite_keeping_names(node, &|mut expr| {
        let Expr::AggregateFunction(call) = &mut expr else { return Ok(Transformed::no(expr)) };
        let (count, mut seen) = (call.params.order_by.len(), HashSet::new());
        call.params.order_by.retain(|key| seen.insert(key.expr.clone().unalias_nested().data));
        Ok(Transformed::new_transformed(expr, seen.len() < count))
    })
}

/// Removes the columns and group keys that nothing needs.
pub fn prune_columns(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    Ok(SoundDependencies(Arc::new(OptimizeProjections::new())).rewrite(plan, &OptimizerContext::new())?.data)
}

/// A rule with a checkpoint at each operator.
#[derive(Debug)]
struct Interruptible(Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for Interruptible {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        checkpoint();
        self.0.rewrite(plan, config)
    }
}

/// A rule that reads functional dependencies. Every rule that rebuilds a node brings DataFusion's own back.
#[derive(Debug)]
struct SoundDependencies(Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for SoundDependencies {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        // It takes DISTINCT to hide duplicates, but each of them may have another random value.
        if self.name() == EliminateJoin.name() && plan.has_expression(Expr::is_volatile_node)? {
            return Ok(Transformed::no(plan));
        }
        let reads = self.apply_order().is_none() || matches!(plan, LogicalPlan::Distinct(_) | LogicalPlan::Sort(_));
        self.0.rewrite(if reads { with_sound_dependencies(plan)? } else { plan }, config)
    }
}

/// `x IN (1, NULL)` as `x IN (1) OR NULL`: lists of one column are joined to one, and the NULL in them would be lost.
fn lists_without_null(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    let names = NamePreserver::new(&node);
    node.rewrite_expressions(|expr| {
        let name = names.save(&expr);
        let written = expr.transform_up(|e| {
            let Expr::InList(InList { expr, list, negated }) = e else { return Ok(Transformed::no(e)) };
            let is_null = |e: &Expr| matches!(e, Expr::Literal(value, _) if value.is_null());
            if !list.iter().any(is_null) {
                return Ok(Transformed::no(Expr::InList(InList { expr, list, negated })));
            }
            let unknown = Expr::Literal(ScalarValue::Boolean(None), None);
            let known: Vec<Expr> = list.into_iter().filter(|e| !is_null(e)).collect();
            if known.is_empty() {
                return Ok(Transformed::yes(unknown));
            }
            let known = Expr::InList(InList { expr, list: known, negated });
            Ok(Transformed::yes(if negated { known.and(unknown) } else { known.or(unknown) }))
        })?;
        Ok(written.update_data(|e| name.restore(e)))
    })
}

/// DataFusion's rule that finds the keys of a join, without those of IS NOT DISTINCT FROM: other rules would add keys of `=` to
/// them, which NULL would then equal too. They are found when no other rule follows.
#[derive(Debug, Default)]
struct EqualKeys(ExtractEquijoinPredicate);

impl OptimizerRule for EqualKeys {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        let LogicalPlan::Join(join) = &plan else { return Ok(Transformed::no(plan)) };
        let before = join.clone();
        let found = self.0.rewrite(plan, config)?;
        match &found.data {
            LogicalPlan::Join(join) if join.null_equality != before.null_equality => {
                Ok(Transformed::no(LogicalPlan::Join(before)))
            }
            _ => Ok(found),
        }
    }
}

/// DataFusion's rule that moves conditions down, but not below an aggregation that has a row without any input: a condition that
/// reads no column of it would leave that row in the answer, one on the keys of a ROLLUP would change its totals.
#[derive(Debug)]
struct Filters(PushDownFilter);

impl OptimizerRule for Filters {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        let plan = with_literals_on_the_right(plan)?;
        if is_volatile_join(&plan) {
            return Ok(Transformed::no(plan));
        }
        let LogicalPlan::Filter(filter) = &plan else { return self.0.rewrite(plan, config) };
        match filter.input.as_ref() {
            input if is_volatile_join(input) => Ok(Transformed::no(plan)),
            LogicalPlan::Aggregate(aggregate) if has_row_without_input(aggregate) || has_multi_value_key(aggregate) => {
                Ok(Transformed::no(plan))
            }
            // DataFusion's rule would make one filter of the two as well, and move that down at once.
            LogicalPlan::Filter(below) => {
                // Each pass derives the same conditions from a join again.
                let known: HashSet<&Expr> = split_conjunction(&below.predicate).into_iter().collect();
                let added = split_conjunction(&filter.predicate).into_iter().filter(|e| !known.contains(e) || e.is_volatile());
                let both = added.cloned().fold(below.predicate.clone(), Expr::and);
                let one = Filter::try_new(both, Arc::clone(&below.input))?;
                Ok(Transformed::yes(self.rewrite(LogicalPlan::Filter(one), config)?.data))
            }
            input if !maps_rows_one_to_one(input) && filter.predicate.is_volatile() => {
                let (volatile, stable): (Vec<Expr>, Vec<Expr>) =
                    split_conjunction(&filter.predicate).into_iter().cloned().partition(Expr::is_volatile);
                let Some((volatile, stable)) = conjunction(volatile).zip(conjunction(stable)) else {
                    return Ok(Transformed::no(plan));
                };
                // The traversal reaches the lower filter next, and pushes it down.
                let below = LogicalPlan::Filter(Filter::try_new(stable, Arc::clone(&filter.input))?);
                Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(volatile, Arc::new(below))?)))
            }
            _ if pushdown_growth(filter)? > PUSHDOWN_GROWTH_MAX => Ok(Transformed::no(plan)),
            _ => self.0.rewrite(plan, config),
        }
    }
}

/// Below any other operator, `rand() < 0.5` would sample its input instead of its output.
fn maps_rows_one_to_one(plan: &LogicalPlan) -> bool {
    use LogicalPlan::{Projection, Sort, SubqueryAlias, TableScan, Union};
    matches!(plan, Projection(_) | Sort(_) | SubqueryAlias(_) | TableScan(_) | Union(_))
}

/// Moves the volatile part of an inner join's condition above it, so that other conditions can still be pushed down.
fn volatile_condition_as_filter(plan: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    let is_volatile = is_volatile_join(&plan);
    match plan {
        LogicalPlan::Join(mut join) if is_volatile && join.join_type == JoinType::Inner => {
            let (volatile, stable): (Vec<Expr>, Vec<Expr>) =
                join.filter.iter().flat_map(split_conjunction).cloned().partition(Expr::is_volatile);
            join.filter = conjunction(stable);
            let volatile = conjunction(volatile).expect("the condition is volatile");
            Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(volatile, Arc::new(LogicalPlan::Join(join)))?)))
        }
        other => Ok(Transformed::no(other)),
    }
}

/// Its condition must be evaluated for each pair of rows.
fn is_volatile_join(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Join(join) if join.filter.as_ref().is_some_and(Expr::is_volatile))
}

/// DataFusion merges the comparisons of a column with literals as if all had that form.
fn with_literals_on_the_right(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let LogicalPlan::Filter(mut filter) = plan else { return Ok(plan) };
    let flip = |expr: Expr| match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right })
            if matches!((&*left, &*right), (Expr::Literal(..), Expr::Column(_)))
                && let Some(op) = op.swap() =>
        {
            Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr::new(right, op, left))))
        }
        other => Ok(Transformed::no(other)),
    };
    filter.predicate = filter.predicate.transform_up(flip)?.data;
    Ok(LogicalPlan::Filter(filter))
}

/// The expression nodes that moving a filter down would add in one step, which has no checkpoint.
fn pushdown_growth(filter: &Filter) -> DfResult<usize> {
    let size = |expr: &Expr| {
        let mut nodes = 0usize;
        expr.apply(|_| {
            nodes += 1;
            Ok(TreeNodeRecursion::Continue)
        })
        .map(|_| nodes)
    };
    let inlined = match filter.input.as_ref() {
        LogicalPlan::Projection(projection) => &projection.expr,
        LogicalPlan::Aggregate(aggregate) => &aggregate.group_expr,
        LogicalPlan::Union(union) => return Ok(size(&filter.predicate)? * union.inputs.len()),
        _ => return Ok(0),
    };
    let mut growth = 0;
    for (column, uses) in filter.predicate.column_refs_counts() {
        if let Some(expr) = filter.input.schema().maybe_index_of_column(column).and_then(|at| inlined.get(at)) {
            growth += uses * (size(expr)? - 1);
        }
    }
    Ok(growth)
}

fn has_row_without_input(aggregate: &Aggregate) -> bool {
    aggregate.group_expr.is_empty() || matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)])
}

/// The elements of such a key do not exist below the aggregation.
fn has_multi_value_key(aggregate: &Aggregate) -> bool {
    let expands = |expr: &Expr| Ok(matches!(expr, Expr::ScalarFunction(call) if call.func.inner().is::<Expand>()));
    aggregate.group_expr.iter().any(|key| matches!(key.exists(expands), Ok(true)))
}
