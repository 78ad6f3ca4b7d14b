//! Shorthands for building plans.

use crate::error::{SqlError, external};
use datafusion::common::{Column, JoinConstraint, JoinType, NullEquality, Result as DfResult};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Case, Expr, Filter, Join, LogicalPlan, Projection, lit};
use std::cell::Cell;
use std::sync::Arc;

/// Generates column names that are unique in a statement.
#[derive(Default)]
pub struct Names(Cell<usize>);

impl Names {
    pub fn next(&self, purpose: &str) -> Column {
        self.0.set(self.0.get() + 1);
        Column::from_name(format!("gamay_{purpose}_{}", self.0.get()))
    }
}

pub fn unsupported(what: &str) -> DataFusionError {
    external(SqlError::validation(format!("{what} is not supported in a correlated subquery; rewrite it as a join")))
}

pub fn columns_of(plan: &LogicalPlan) -> Vec<Expr> {
    plan.schema().columns().into_iter().map(Expr::Column).collect()
}

pub fn named(value: Expr, name: Column) -> Expr {
    value.unalias().alias_qualified(name.relation, name.name)
}

pub fn renamed(values: impl IntoIterator<Item = Expr>, names: Vec<Column>) -> Vec<Expr> {
    values.into_iter().zip(names).map(|(value, name)| named(value, name)).collect()
}

pub fn project(input: LogicalPlan, exprs: Vec<Expr>) -> DfResult<LogicalPlan> {
    Projection::try_new(exprs, Arc::new(input)).map(LogicalPlan::Projection)
}

pub fn filter(input: LogicalPlan, conditions: Vec<Expr>) -> DfResult<LogicalPlan> {
    match conjunction(conditions) {
        Some(predicate) => Filter::try_new(predicate, Arc::new(input)).map(LogicalPlan::Filter),
        None => Ok(input),
    }
}

pub fn join(left: LogicalPlan, right: LogicalPlan, kind: JoinType, conditions: Vec<Expr>) -> DfResult<LogicalPlan> {
    let on = conjunction(conditions).or_else(|| (kind != JoinType::Inner).then(|| lit(true)));
    let (constraint, nulls) = (JoinConstraint::On, NullEquality::NullEqualsNothing);
    Join::try_new(left.into(), right.into(), Vec::new(), on, kind, constraint, nulls, false).map(LogicalPlan::Join)
}

pub fn if_else(condition: Expr, then: Expr, otherwise: Expr) -> Expr {
    Expr::Case(Case::new(None, vec![(condition.into(), then.into())], Some(otherwise.into())))
}
