//! DataFusion's optimizer, kept from what would change an answer.

use crate::analyzer::dependencies::with_sound_dependencies;
use crate::analyzer::names::rewrite_keeping_names;
use crate::checkpoint::checkpoint;
use crate::optimizer::cross_joins::CrossJoins;
use crate::optimizer::filters::{Filters, volatile_condition_as_filter};
use crate::optimizer::guards::keep_boolean_cases;
use crate::optimizer::lists::{SimplifyAroundLists, protect_lists};
use crate::optimizer::null_keys::NullKeys;
use crate::optimizer::qualifiers::QualifyColumns;
use crate::traverse::TraversePlan;
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Expr, FetchType, LogicalPlan, SkipType, lit};
use datafusion::optimizer::eliminate_cross_join::EliminateCrossJoin;
use datafusion::optimizer::eliminate_duplicated_expr::EliminateDuplicatedExpr;
use datafusion::optimizer::eliminate_join::EliminateJoin;
use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::optimizer::propagate_empty_relation::PropagateEmptyRelation;
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::replace_distinct_aggregate::ReplaceDistinctWithAggregate;
use datafusion::optimizer::simplify_expressions::SimplifyExpressions;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerContext, OptimizerRule};
use shard_plan::Registry;
use std::collections::HashSet;
use std::sync::Arc;

const LIMIT_MAX: i64 = i64::MAX / 2;

/// Optimizes a typed plan.
pub fn exactly_optimized(plan: LogicalPlan, registry: &Arc<Registry>) -> DfResult<LogicalPlan> {
    let plan = plan.rewrite_up(clamp_limit)?.data;
    let plan = plan.rewrite_up(|node| protect_lists(node, registry))?.data;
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
            *rule = Arc::new(Filters::default());
        } else if rule.name() == NullKeys::default().name() {
            *rule = Arc::new(NullKeys::default());
        } else if rule.name() == SimplifyExpressions::new().name() {
            *rule = Arc::new(SimplifyAroundLists(registry.clone()));
        } else if rule.name() == EliminateCrossJoin.name() {
            *rule = Arc::new(CrossJoins);
        } else if dependency_readers.iter().any(|reader| reader.name() == rule.name()) {
            *rule = Arc::new(SoundDependencies(rule.clone()));
        }
    }
    let empty_inputs = optimizer.rules.iter().position(|rule| rule.name() == PropagateEmptyRelation.name());
    optimizer.rules.insert(empty_inputs.expect("a default rule") + 1, Arc::new(QualifyColumns));
    optimizer.rules = optimizer.rules.into_iter().map(|rule| Arc::new(Interruptible(rule)) as _).collect();
    let plan = optimizer.optimize(plan, &context, |_, _| {})?;
    let plan = plan.rewrite_up(distinct_aggregate_order)?.data;
    let keys = ExtractEquijoinPredicate;
    plan.rewrite_up(|node| keys.rewrite(node, &context)).map(|t| t.data)
}

/// DataFusion adds OFFSET to LIMIT, which overflows for the largest LONG, the usual way to write no limit.
fn clamp_limit(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    let LogicalPlan::Limit(mut limit) = node else { return Ok(Transformed::no(node)) };
    let is_huge = |rows: usize| rows > LIMIT_MAX as usize;
    if matches!(limit.get_fetch_type()?, FetchType::Literal(Some(rows)) if is_huge(rows)) {
        limit.fetch = Some(Box::new(lit(LIMIT_MAX)));
    }
    if matches!(limit.get_skip_type()?, SkipType::Literal(rows) if is_huge(rows)) {
        limit.skip = Some(Box::new(lit(LIMIT_MAX)));
    }
    Ok(Transformed::yes(LogicalPlan::Limit(limit)))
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
