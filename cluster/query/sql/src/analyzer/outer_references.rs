//! Scoping of correlated columns: which references of a subquery name a column outside of it.

use crate::analyzer::names::rewrite_keeping_names;
use crate::checkpoint::checkpoint;
use crate::traverse::{Traverse, TraversePlan};
use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchemaRef, Result as DfResult};
use datafusion::logical_expr::{Expr, LogicalPlan, Subquery};
use std::sync::Arc;

/// The relations that a reference can name without leaving the plan under inspection.
#[derive(Clone, Default)]
struct Scopes {
    visible: Vec<DFSchemaRef>,
    /// Earlier items of FROM, which only a LATERAL subquery sees.
    preceding: Vec<DFSchemaRef>,
}

impl Scopes {
    fn binds(&self, column: &Column) -> bool {
        self.visible.iter().any(|schema| schema.has_column(column))
    }

    fn of_subqueries(&self, node: &LogicalPlan) -> Scopes {
        let inputs = node.inputs().into_iter().map(|input| input.schema().clone());
        Scopes { visible: self.visible.iter().cloned().chain(inputs).collect(), preceding: Vec::new() }
    }

    fn of_input(&self, node: &LogicalPlan, position: usize) -> Scopes {
        let mut scopes = self.clone();
        match node {
            LogicalPlan::Join(join) if position == 1 => scopes.preceding.push(join.left.schema().clone()),
            LogicalPlan::Subquery(_) => scopes.visible.append(&mut scopes.preceding),
            LogicalPlan::SubqueryAlias(alias) if !matches!(*alias.input, LogicalPlan::Subquery(_)) => {
                scopes.preceding.clear();
            }
            _ => {}
        }
        scopes
    }
}

pub fn subquery_of(expr: &Expr) -> Option<&Subquery> {
    match expr {
        Expr::ScalarSubquery(subquery) => Some(subquery),
        Expr::Exists(exists) => Some(&exists.subquery),
        Expr::InSubquery(within) => Some(&within.subquery),
        _ => None,
    }
}

pub fn has_subquery(expr: &Expr) -> DfResult<bool> {
    expr.exists(|e| Ok(subquery_of(e).is_some()))
}

/// Whether a copy gives the same value. `Expr::is_volatile` does not look into subqueries.
pub fn is_repeatable(expr: &Expr) -> DfResult<bool> {
    let is_volatile = |e: &Expr| match subquery_of(e) {
        Some(subquery) => subquery.subquery.has_expression(Expr::is_volatile_node),
        None => Ok(e.is_volatile_node()),
    };
    expr.exists(is_volatile).map(|is_volatile| !is_volatile)
}

/// The columns outside of `plan` that it reads, also from nested subqueries.
pub fn outer_columns(plan: &LogicalPlan) -> DfResult<Vec<(FieldRef, Column)>> {
    let mut found = Vec::new();
    collect(plan, &Scopes::default(), &mut found)?;
    Ok(found)
}

fn collect(node: &LogicalPlan, scopes: &Scopes, found: &mut Vec<(FieldRef, Column)>) -> DfResult<()> {
    checkpoint();
    node.apply_expressions(|root| {
        root.apply(|expr| {
            if let Some(subquery) = subquery_of(expr) {
                collect(&subquery.subquery, &scopes.of_subqueries(node), found)?;
            } else if let Expr::OuterReferenceColumn(field, column) = expr
                && !scopes.binds(column)
                && found.iter().all(|(_, known)| known != column)
            {
                found.push((field.clone(), column.clone()));
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    let mut inputs = node.inputs().into_iter().enumerate();
    inputs.try_for_each(|(position, input)| collect(input, &scopes.of_input(node, position), found))
}

/// Redirects the references to columns outside of `plan` for which `target` has another column.
pub fn rename_outer_columns(plan: LogicalPlan, target: &dyn Fn(&Column) -> Option<Column>) -> DfResult<LogicalPlan> {
    rename(plan, &Scopes::default(), target)
}

fn rename(node: LogicalPlan, scopes: &Scopes, target: &dyn Fn(&Column) -> Option<Column>) -> DfResult<LogicalPlan> {
    checkpoint();
    let of_inputs: Vec<_> = (0..node.inputs().len()).map(|position| scopes.of_input(&node, position)).collect();
    let (mut of_inputs, of_subqueries) = (of_inputs.iter(), scopes.of_subqueries(&node));
    let node =
        node.map_children(|input| rename(input, of_inputs.next().unwrap_or(scopes), target).map(Transformed::yes))?;
    let node = rewrite_keeping_names(node.data, &|expr| match expr {
        Expr::OuterReferenceColumn(field, column) if !scopes.binds(&column) => {
            Ok(Transformed::yes(Expr::OuterReferenceColumn(field, target(&column).unwrap_or(column))))
        }
        other => map_subquery(other, |plan| rename(plan, &of_subqueries, target)).map(Transformed::yes),
    })?;
    Ok(node.data)
}

/// Replaces the plan of a subquery expression. Any other expression is returned as it is.
pub fn map_subquery(mut expr: Expr, rewrite: impl FnOnce(LogicalPlan) -> DfResult<LogicalPlan>) -> DfResult<Expr> {
    let subquery = match &mut expr {
        Expr::ScalarSubquery(subquery) => subquery,
        Expr::Exists(exists) => &mut exists.subquery,
        Expr::InSubquery(within) => &mut within.subquery,
        _ => return Ok(expr),
    };
    subquery.subquery = Arc::new(rewrite(Arc::unwrap_or_clone(std::mem::take(&mut subquery.subquery)))?);
    Ok(expr)
}
