//! Functional dependencies between columns, derived soundly.
//!
//! DataFusion's planner and optimizer add and drop group keys, sort keys, DISTINCTs and joins by the dependencies in a
//! schema. Its own derivation claims too much above an aggregation of a join, a LATERAL subquery and an UNNEST.

use crate::traverse::TraversePlan;
use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{
    DFSchema, DFSchemaRef, Dependency, FunctionalDependence, FunctionalDependencies, Result as DfResult,
    get_required_group_by_exprs_indices,
};
use datafusion::logical_expr::planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning};
use datafusion::logical_expr::{Aggregate, Distinct, Expr, LogicalPlan};
use datafusion::sql::sqlparser::ast::TableFactor;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Replaces the dependencies of every node.
pub fn with_sound_dependencies(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    replace_dependencies(plan, derive)
}

/// Corrects each relation in a FROM clause before the planner reads its dependencies.
#[derive(Debug, Default)]
pub struct DependencyPlanner {
    /// Set while a relation is handed back to the planner, which offers it to this hook again.
    is_delegating: AtomicBool,
}

impl RelationPlanner for DependencyPlanner {
    fn plan_relation(
        &self,
        relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> DfResult<RelationPlanning> {
        if self.is_delegating.fetch_not(Ordering::Relaxed) {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        }
        let is_lateral = matches!(relation, TableFactor::Derived { lateral: true, .. });
        let plan = context.plan(relation)?;
        let plan = replace_dependencies(plan, if is_lateral { |_| FunctionalDependencies::empty() } else { derive })?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, None))))
    }
}

fn replace_dependencies(plan: LogicalPlan, of: fn(&LogicalPlan) -> FunctionalDependencies) -> DfResult<LogicalPlan> {
    let stop_at_any = |node: &LogicalPlan| {
        let is_empty = node.schema().functional_dependencies().is_empty();
        Ok(if is_empty { TreeNodeRecursion::Continue } else { TreeNodeRecursion::Stop })
    };
    if plan.visit_nodes(stop_at_any)? != TreeNodeRecursion::Stop {
        return Ok(plan);
    }
    let replaced = plan.rewrite_up(|mut node| {
        let dependencies = without_array_targets(&of(&node), node.schema());
        let Some(schema) = own_schema(&mut node).filter(|schema| *schema.functional_dependencies() != dependencies)
        else {
            return Ok(Transformed::no(node));
        };
        *schema = Arc::new(DFSchema::clone(schema).with_functional_dependencies(dependencies)?);
        Ok(Transformed::yes(node))
    })?;
    Ok(replaced.data)
}

/// `None` if the node passes its input's schema on, or has no input.
fn own_schema(node: &mut LogicalPlan) -> Option<&mut DFSchemaRef> {
    match node {
        LogicalPlan::Projection(node) => Some(&mut node.schema),
        LogicalPlan::Aggregate(node) => Some(&mut node.schema),
        LogicalPlan::Window(node) => Some(&mut node.schema),
        LogicalPlan::Join(node) => Some(&mut node.schema),
        LogicalPlan::SubqueryAlias(node) => Some(&mut node.schema),
        LogicalPlan::Union(node) => Some(&mut node.schema),
        LogicalPlan::Unnest(node) => Some(&mut node.schema),
        LogicalPlan::Distinct(Distinct::On(node)) => Some(&mut node.schema),
        _ => None,
    }
}

/// The dependencies of a node whose inputs have sound ones.
fn derive(node: &LogicalPlan) -> FunctionalDependencies {
    let of = |input: &LogicalPlan| input.schema().functional_dependencies().clone();
    match node {
        LogicalPlan::Aggregate(aggregate) => group_key(aggregate),
        LogicalPlan::Projection(projection) => {
            let input = projection.input.schema();
            let source = |expr: &Expr| match expr {
                Expr::Alias(alias) => input.maybe_index_of_column(alias.expr.try_as_col()?),
                _ => input.maybe_index_of_column(expr.try_as_col()?),
            };
            let sources: Vec<_> = projection.expr.iter().map(|expr| source(expr).unwrap_or(usize::MAX)).collect();
            input.functional_dependencies().project_functional_dependencies(&sources, sources.len())
        }
        LogicalPlan::Join(join) => {
            of(&join.left).join(&of(&join.right), &join.join_type, join.left.schema().fields().len())
        }
        LogicalPlan::Window(window) => of(&window.input),
        // A key of a LATERAL subquery holds for one outer row only.
        LogicalPlan::SubqueryAlias(alias) if !matches!(*alias.input, LogicalPlan::Subquery(_)) => of(&alias.input),
        _ => FunctionalDependencies::empty(),
    }
}

fn group_key(aggregate: &Aggregate) -> FunctionalDependencies {
    let (keys, fields) = (aggregate.group_expr.len(), aggregate.schema.fields());
    let has_sets = aggregate.group_expr.iter().any(|key| matches!(key, Expr::GroupingSet(_)));
    if keys == 0 || has_sets || keys + aggregate.aggr_expr.len() != fields.len() {
        return FunctionalDependencies::empty();
    }
    let is_plain = |(key, field): (&Expr, &FieldRef)| key.try_as_col().is_some() && !field.data_type().is_nested();
    let required = aggregate.group_expr.iter().zip(fields).all(is_plain).then(|| {
        let names: Vec<_> = aggregate.group_expr.iter().map(|key| key.schema_name().to_string()).collect();
        get_required_group_by_exprs_indices(aggregate.input.schema(), &names)
    });
    let sources = required.flatten().unwrap_or_else(|| (0..keys).collect());
    // Always nullable, because the field of a scalar subquery may claim otherwise.
    let key = FunctionalDependence::new(sources, (0..fields.len()).collect(), true);
    FunctionalDependencies::new(vec![key.with_mode(Dependency::Single)])
}

/// Grouping by an array groups by its elements, so it cannot be added to or dropped from a group key.
fn without_array_targets(dependencies: &FunctionalDependencies, schema: &DFSchema) -> FunctionalDependencies {
    let mut dependencies = dependencies.to_vec();
    for dependency in &mut dependencies {
        dependency.target_indices.retain(|&column| !schema.field(column).data_type().is_nested());
    }
    FunctionalDependencies::new(dependencies)
}
