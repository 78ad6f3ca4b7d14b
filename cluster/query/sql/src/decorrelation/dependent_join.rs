//! The join of outer rows with a subquery that reads their columns.

use super::build::{Names, filter, join, named, project};
use crate::analyzer::outer_references::{has_subquery, outer_columns, rename_outer_columns, subquery_of};
use crate::optimizer::eager::exact::may_fail;
use crate::traverse::{Traverse, TraversePlan};
use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, JoinType, Result as DfResult};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Aggregate, BinaryExpr, Expr, LogicalPlan, Operator, binary_expr};
use std::sync::Arc;

/// An outer column that the subquery reads.
struct Key {
    field: FieldRef,
    outer: Column,
    /// Its name inside the subquery, which no relation there can shadow.
    inner: Column,
}

pub struct DependentJoin<'a> {
    pub names: &'a Names,
    keys: Vec<Key>,
    outer_rows: LogicalPlan,
}

/// A part of the subquery, evaluated for all outer rows at once. It has the original columns by name, and may have more.
pub struct Decorrelated {
    pub plan: LogicalPlan,
    pub binding: Binding,
}

/// Which rows of a [`Decorrelated`] plan belong to an outer row.
pub enum Binding {
    /// Those that pass these conditions, which read the plan's columns and outer references. Needs no domain.
    Conditions(Vec<Expr>),
    /// The plan has a column for each key. Those whose keys equal the outer row's, with NULL equal to NULL.
    Domain,
}

impl<'a> DependentJoin<'a> {
    /// Also returns the subquery with its outer references renamed. `outer_rows` must be the same each time they are read.
    pub fn new(names: &'a Names, outer_rows: LogicalPlan, subquery: LogicalPlan) -> DfResult<(Self, LogicalPlan)> {
        let read = outer_columns(&subquery)?.into_iter().filter(|(_, column)| outer_rows.schema().has_column(column));
        let keys: Vec<_> = read.map(|(field, outer)| Key { field, outer, inner: names.next("key") }).collect();
        let inner = |column: &Column| keys.iter().find(|key| key.outer == *column).map(|key| key.inner.clone());
        let subquery = rename_outer_columns(subquery, &inner)?;
        Ok((DependentJoin { names, keys, outer_rows }, subquery))
    }

    pub fn is_key(&self, column: &Column) -> bool {
        self.keys.iter().any(|key| key.inner == *column)
    }

    pub fn key_columns(&self) -> impl Iterator<Item = Expr> {
        self.keys.iter().map(|key| Expr::Column(key.inner.clone()))
    }

    pub fn reads_keys(&self, expr: &Expr) -> DfResult<bool> {
        expr.exists(|e| match (e, subquery_of(e)) {
            (Expr::OuterReferenceColumn(_, column), _) => Ok(self.is_key(column)),
            (_, Some(subquery)) => self.is_correlated(&subquery.subquery),
            _ => Ok(false),
        })
    }

    pub fn is_correlated(&self, plan: &LogicalPlan) -> DfResult<bool> {
        plan.has_expression(|e| matches!(e, Expr::OuterReferenceColumn(_, column) if self.is_key(column)))
    }

    /// The distinct combinations of keys among the outer rows.
    pub fn domain(&self) -> DfResult<LogicalPlan> {
        let keys = self.keys.iter().map(|key| named(Expr::Column(key.outer.clone()), key.inner.clone())).collect();
        let keys = Arc::new(project(self.outer_rows.clone(), keys)?);
        Aggregate::try_new(keys, self.key_columns().collect(), Vec::new()).map(LogicalPlan::Aggregate)
    }

    /// The expression over rows that have the domain's columns. References in nested subqueries then find them by name.
    pub fn over_domain(&self, expr: Expr) -> DfResult<Expr> {
        self.resolve(expr, |key| &key.inner)
    }

    /// Like [`Self::over_domain`], for an expression whose name is that of an output column.
    pub fn outputs_over_domain(&self, exprs: &[Expr]) -> DfResult<Vec<Expr>> {
        let names = NamePreserver::new_for_projection();
        exprs.iter().map(|expr| Ok(names.save(expr).restore(self.over_domain(expr.clone())?))).collect()
    }

    pub fn over_outer_rows(&self, expr: Expr) -> DfResult<Expr> {
        self.resolve(expr, |key| &key.outer)
    }

    fn resolve(&self, expr: Expr, column: fn(&Key) -> &Column) -> DfResult<Expr> {
        let resolved = expr.transform_up(|e| {
            let Expr::OuterReferenceColumn(_, name) = &e else { return Ok(Transformed::no(e)) };
            Ok(match self.keys.iter().find(|key| key.inner == *name) {
                Some(key) => Transformed::yes(Expr::Column(column(key).clone())),
                None => Transformed::no(e),
            })
        })?;
        Ok(resolved.data)
    }

    pub fn with_domain(&self, rows: Decorrelated) -> DfResult<Decorrelated> {
        let Binding::Conditions(conditions) = rows.binding else { return Ok(rows) };
        let on = conditions.into_iter().map(|condition| self.over_domain(condition)).collect::<DfResult<_>>()?;
        Ok(Decorrelated { plan: join(self.domain()?, rows.plan, JoinType::Inner, on)?, binding: Binding::Domain })
    }

    /// Joins the domain if the expressions read it, or could fail on a row that belongs to no outer row.
    pub fn prepare<'e>(&self, rows: Decorrelated, exprs: impl IntoIterator<Item = &'e Expr>) -> DfResult<Decorrelated> {
        for expr in exprs {
            if may_fail(expr) || has_subquery(expr)? || self.reads_keys(expr)? {
                return self.with_domain(rows);
            }
        }
        Ok(rows)
    }

    /// A projection that also keeps what the binding reads.
    pub fn project(&self, rows: Decorrelated, mut exprs: Vec<Expr>) -> DfResult<Decorrelated> {
        let Binding::Conditions(conditions) = rows.binding else {
            exprs.extend(self.key_columns());
            return Ok(Decorrelated { plan: project(rows.plan, exprs)?, binding: Binding::Domain });
        };
        let (plan, conditions) = self.project_with_conditions(rows.plan, conditions, exprs)?;
        Ok(Decorrelated { plan, binding: Binding::Conditions(conditions) })
    }

    /// A projection as the input of a join, and that join's conditions. Besides `exprs` it has only newly named columns.
    pub fn join_input(&self, rows: Decorrelated, exprs: Vec<Expr>) -> DfResult<(LogicalPlan, Vec<Expr>)> {
        let matches = |key: &Key| {
            let outer = Expr::OuterReferenceColumn(key.field.clone(), key.inner.clone());
            binary_expr(Expr::Column(key.inner.clone()), Operator::IsNotDistinctFrom, outer)
        };
        let conditions = match rows.binding {
            Binding::Conditions(conditions) => conditions,
            Binding::Domain => self.keys.iter().map(matches).collect(),
        };
        self.project_with_conditions(rows.plan, conditions, exprs)
    }

    fn project_with_conditions(
        &self,
        plan: LogicalPlan,
        conditions: Vec<Expr>,
        mut exprs: Vec<Expr>,
    ) -> DfResult<(LogicalPlan, Vec<Expr>)> {
        let mut copies: Vec<(Column, Column)> = Vec::new();
        let mut copy = |e: Expr| {
            let Expr::Column(column) = e else { return Ok(Transformed::no(e)) };
            let position = copies.iter().position(|(original, _)| *original == column).unwrap_or_else(|| {
                copies.push((column, self.names.next("column")));
                copies.len() - 1
            });
            Ok(Transformed::yes(Expr::Column(copies[position].1.clone())))
        };
        let conditions = conditions.into_iter().map(|condition| Ok(condition.transform_up(&mut copy)?.data));
        let conditions = conditions.collect::<DfResult<_>>()?;
        exprs.extend(copies.into_iter().map(|(original, copy)| named(Expr::Column(original), copy)));
        Ok((project(plan, exprs)?, conditions))
    }

    /// Keeps `columns`, and adds and returns columns that split the rows into partitions, such that each outer row sees one whole
    /// partition or nothing. Where the conditions are equalities their inner operands do, and the domain is not needed.
    pub fn partition(&self, rows: Decorrelated, mut columns: Vec<Expr>) -> DfResult<(Decorrelated, Vec<Expr>)> {
        let is_usable = |c: &Expr| !c.is_volatile() && (!c.any_column_refs() || as_equality(c).is_some());
        let conditions = match &rows.binding {
            Binding::Conditions(conditions) if conditions.iter().all(is_usable) => conditions,
            _ => return Ok((self.project(self.with_domain(rows)?, columns)?, self.key_columns().collect())),
        };
        let (mut partition, mut rewritten) = (Vec::new(), Vec::new());
        for condition in conditions {
            let Some((inner, op, outer)) = as_equality(condition) else {
                rewritten.push(condition.clone());
                continue;
            };
            let column = self.names.next("partition");
            columns.push(named(inner.clone(), column.clone()));
            rewritten.push(binary_expr(Expr::Column(column.clone()), op, outer.clone()));
            partition.push(Expr::Column(column));
        }
        Ok((Decorrelated { plan: project(rows.plan, columns)?, binding: Binding::Conditions(rewritten) }, partition))
    }

    pub fn filter(&self, mut rows: Decorrelated, conjuncts: Vec<Expr>) -> DfResult<Decorrelated> {
        let (mut local, mut over_domain) = (Vec::new(), Vec::new());
        for conjunct in conjuncts {
            match &mut rows.binding {
                _ if !self.reads_keys(&conjunct)? => local.push(conjunct),
                Binding::Conditions(conditions) if !has_subquery(&conjunct)? => conditions.push(conjunct),
                _ => over_domain.push(self.over_domain(conjunct)?),
            }
        }
        rows.plan = filter(rows.plan, local)?;
        if over_domain.is_empty() {
            return Ok(rows);
        }
        Ok(Decorrelated { plan: filter(self.with_domain(rows)?.plan, over_domain)?, binding: Binding::Domain })
    }
}

/// The inner operand, the operator and the outer operand.
pub fn as_equality(condition: &Expr) -> Option<(&Expr, Operator, &Expr)> {
    let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::Eq | Operator::IsNotDistinctFrom), right }) = condition
    else {
        return None;
    };
    let fits =
        |inner: &Expr, outer: &Expr| inner.any_column_refs() && !inner.contains_outer() && !outer.any_column_refs();
    [(left, right), (right, left)].into_iter().find(|(a, b)| fits(a, b)).map(|(inner, outer)| (&**inner, *op, &**outer))
}
