//! Scalar subqueries that compare with the row around them by more than `=`.
//!
//! DataFusion joins a correlated subquery by its equal columns only. The others are computed here once for each different set of
//! the outer values that they read, and joined back by those:
//!
//! ```text
//!   SELECT (SELECT SUM(i.x) FROM i WHERE i.a < o.b) FROM o
//!
//!   keys  SELECT DISTINCT o.b FROM o
//!   sums  SELECT keys.b, SUM(i.x) FROM keys LEFT JOIN i ON i.a < keys.b GROUP BY keys.b
//!         SELECT sums.sum FROM o LEFT JOIN sums ON o.b IS NOT DISTINCT FROM sums.b
//! ```

use crate::traverse::{Traverse, TraversePlan};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, JoinConstraint, JoinType, NullEquality, Result as DfResult};
use datafusion::logical_expr::expr::{Exists, InSubquery};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Distinct, Expr, Filter, Join, LogicalPlan, Operator, Projection, Subquery, lit,
};
use std::sync::Arc;

/// Rewrites the subqueries that DataFusion would refuse; what this cannot do either stays as it is.
pub fn joined(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let mut names = 0;
    plan.rewrite_up(|node| node_joined(node, &mut names)).map(|t| t.data)
}

fn node_joined(node: LogicalPlan, names: &mut usize) -> DfResult<Transformed<LogicalPlan>> {
    let input = match &node {
        LogicalPlan::Projection(projection) => projection.input.clone(),
        LogicalPlan::Filter(filter) => filter.input.clone(),
        _ => return Ok(Transformed::no(node)),
    };
    let columns = input.schema().columns();
    let mut rows = input;
    let mut rewrite = |expr: Expr| {
        let name = NamePreserver::new_for_projection().save(&expr);
        let rewritten = expr.transform_down(|e| {
            let subquery = match e {
                Expr::ScalarSubquery(ref subquery) => subquery,
                Expr::Exists(exists) => {
                    return raised(exists.subquery.clone(), names).map(|raised| match raised {
                        Some(subquery) => Transformed::yes(Expr::Exists(Exists { subquery, ..exists })),
                        None => Transformed::no(Expr::Exists(exists)),
                    });
                }
                Expr::InSubquery(within) => {
                    return raised(within.subquery.clone(), names).map(|raised| match raised {
                        Some(subquery) => Transformed::yes(Expr::InSubquery(InSubquery { subquery, ..within })),
                        None => Transformed::no(Expr::InSubquery(within)),
                    });
                }
                _ => return Ok(Transformed::no(e)),
            };
            match Correlated::of(subquery, &rows, names)? {
                Some((with_value, value)) => {
                    rows = with_value;
                    Ok(Transformed::new(Expr::Column(value), true, TreeNodeRecursion::Jump))
                }
                None => Ok(Transformed::no(e)),
            }
        })?;
        Ok::<_, datafusion::error::DataFusionError>((name.restore(rewritten.data), rewritten.transformed))
    };
    match node {
        LogicalPlan::Projection(projection) => {
            let mut changed = false;
            let mut exprs = Vec::with_capacity(projection.expr.len());
            for expr in projection.expr.clone() {
                let (expr, transformed) = rewrite(expr)?;
                changed |= transformed;
                exprs.push(expr);
            }
            if !changed {
                return Ok(Transformed::no(LogicalPlan::Projection(projection)));
            }
            Projection::try_new(exprs, rows).map(LogicalPlan::Projection).map(Transformed::yes)
        }
        LogicalPlan::Filter(filter) => {
            let (predicate, changed) = rewrite(filter.predicate.clone())?;
            if !changed {
                return Ok(Transformed::no(LogicalPlan::Filter(filter)));
            }
            let kept = Arc::new(LogicalPlan::Filter(Filter::try_new(predicate.unalias(), rows)?));
            let columns = columns.into_iter().map(Expr::Column).collect();
            Projection::try_new(columns, kept).map(LogicalPlan::Projection).map(Transformed::yes)
        }
        other => Ok(Transformed::no(other)),
    }
}

/// The rows of a subquery with the conditions on outer columns on top, if they stand inside of a derived table.
fn raised(subquery: Subquery, names: &mut usize) -> DfResult<Option<Subquery>> {
    if !below_alias(&subquery.subquery)? {
        return Ok(None);
    }
    let distinct = subquery.subquery.clone();
    let Some((rows, conditions)) = (Correlated { keys: Vec::new(), distinct, names }).pulled(&subquery.subquery)?
    else {
        return Ok(None);
    };
    let Some(conditions) = conjunction(conditions) else { return Ok(None) };
    let kept = LogicalPlan::Filter(Filter::try_new(conditions, Arc::new(rows))?);
    let columns = subquery.subquery.schema().columns().into_iter().map(Expr::Column).collect();
    let plan = Arc::new(LogicalPlan::Projection(Projection::try_new(columns, Arc::new(kept))?));
    Ok(Some(Subquery { subquery: plan, ..subquery }))
}

/// A subquery on its way below: the outer values that it reads, under names of their own.
struct Correlated<'n> {
    keys: Vec<(Column, Column)>,
    distinct: Arc<LogicalPlan>,
    names: &'n mut usize,
}

impl Correlated<'_> {
    /// The rows with the subquery's value as a further column, and that column.
    fn of(
        subquery: &Subquery,
        rows: &Arc<LogicalPlan>,
        names: &mut usize,
    ) -> DfResult<Option<(Arc<LogicalPlan>, Column)>> {
        let mut keys: Vec<(Column, Column)> = Vec::new();
        for outer in &subquery.outer_ref_columns {
            let Expr::OuterReferenceColumn(_, column) = outer else { return Ok(None) };
            if !rows.schema().has_column(column) {
                return Ok(None);
            }
            if !keys.iter().any(|(known, _)| known == column) {
                keys.push((column.clone(), fresh(names, "key")));
            }
        }
        if keys.is_empty() {
            return Ok(None);
        }
        let selected = keys.iter().map(|(outer, key)| Expr::Column(outer.clone()).alias(&key.name)).collect();
        let selected = Projection::try_new(selected, rows.clone())?;
        let distinct = Arc::new(LogicalPlan::Distinct(Distinct::All(Arc::new(LogicalPlan::Projection(selected)))));
        let mut correlated = Correlated { keys, distinct, names };
        let Some(values) = correlated.lifted(&subquery.subquery)? else { return Ok(None) };
        let Some(value) = values.schema().columns().into_iter().next() else { return Ok(None) };
        // Under new names on both sides of the join: the rows have the keys too.
        let named = fresh(correlated.names, "value");
        let mut exprs = vec![Expr::Column(value).alias(&named.name)];
        let mut on = Vec::with_capacity(correlated.keys.len());
        for (outer, key) in &correlated.keys {
            let joined = fresh(correlated.names, "key");
            exprs.push(Expr::Column(key.clone()).alias(&joined.name));
            let same = BinaryExpr::new(
                Box::new(Expr::Column(outer.clone())),
                Operator::IsNotDistinctFrom,
                Box::new(Expr::Column(joined)),
            );
            on.push(Expr::BinaryExpr(same));
        }
        let values = Arc::new(LogicalPlan::Projection(Projection::try_new(exprs, Arc::new(values))?));
        let join = left_join(rows.clone(), values, on)?;
        Ok(Some((Arc::new(LogicalPlan::Join(join)), named)))
    }

    fn key_columns(&self) -> impl Iterator<Item = Expr> + '_ {
        self.keys.iter().map(|(_, key)| Expr::Column(key.clone()))
    }

    /// The expression over the keys instead of the outer columns.
    fn inner(&self, expr: Expr) -> DfResult<Expr> {
        let inner = expr.transform_up(|e| match &e {
            Expr::OuterReferenceColumn(_, column) => match self.keys.iter().find(|(outer, _)| outer == column) {
                Some((_, key)) => Ok(Transformed::yes(Expr::Column(key.clone()))),
                None => Ok(Transformed::no(e)),
            },
            _ => Ok(Transformed::no(e)),
        })?;
        Ok(inner.data)
    }

    /// What stands above the aggregation, with the keys behind its columns. `None`: not of a form that has one row a key, or
    /// one that DataFusion joins itself.
    fn lifted(&mut self, plan: &LogicalPlan) -> DfResult<Option<LogicalPlan>> {
        let with_keys = |this: &Self, exprs: Vec<Expr>, input: LogicalPlan| {
            let exprs = exprs.into_iter().chain(this.key_columns()).collect();
            Projection::try_new(exprs, Arc::new(input)).map(|p| Some(LogicalPlan::Projection(p)))
        };
        match plan {
            LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => self.aggregated(aggregate),
            LogicalPlan::Projection(projection) => {
                let Some(input) = self.lifted(&projection.input)? else { return Ok(None) };
                let exprs = projection.expr.iter().map(|e| {
                    let name = NamePreserver::new_for_projection().save(e);
                    Ok(name.restore(self.inner(e.clone())?))
                });
                with_keys(self, exprs.collect::<DfResult<Vec<_>>>()?, input)
            }
            LogicalPlan::SubqueryAlias(alias) => {
                let Some(input) = self.lifted(&alias.input)? else { return Ok(None) };
                let inner = alias.input.schema().columns();
                let renamed = inner.into_iter().zip(alias.schema.columns());
                let exprs =
                    renamed.map(|(from, to)| Expr::Column(from).alias_qualified(to.relation, to.name)).collect();
                with_keys(self, exprs, input)
            }
            LogicalPlan::Filter(filter) => {
                let Some(input) = self.lifted(&filter.input)? else { return Ok(None) };
                let predicate = self.inner(filter.predicate.clone())?;
                Ok(Some(LogicalPlan::Filter(Filter::try_new(predicate, Arc::new(input))?)))
            }
            // One row needs no order.
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => self.lifted(&sort.input),
            _ => Ok(None),
        }
    }

    /// The aggregates of each key. A FILTER keeps the row that a key without partners has out of them.
    fn aggregated(&mut self, aggregate: &Aggregate) -> DfResult<Option<LogicalPlan>> {
        let Some((input, conditions)) = self.pulled(&aggregate.input)? else { return Ok(None) };
        let outer_arguments = aggregate.aggr_expr.iter().any(Expr::contains_outer);
        if !outer_arguments && conditions.iter().all(is_equal) && !below_alias(&aggregate.input)? {
            return Ok(None);
        }
        let partner = fresh(self.names, "row");
        let columns = input.schema().columns().into_iter().map(Expr::Column);
        let marked = Projection::try_new(columns.chain([lit(true).alias(&partner.name)]).collect(), Arc::new(input))?;
        let on = conditions.into_iter().map(|c| self.inner(c)).collect::<DfResult<Vec<_>>>()?;
        let rows = left_join(self.distinct.clone(), Arc::new(LogicalPlan::Projection(marked)), on)?;
        let aggregates = aggregate.aggr_expr.iter().map(|e| {
            let name = NamePreserver::new_for_projection().save(e);
            let filtered = self.inner(e.clone())?.transform_down(|e| match e {
                Expr::AggregateFunction(mut call) => {
                    let partners = Expr::Column(partner.clone()).is_not_null();
                    call.params.filter = Some(Box::new(match call.params.filter.take() {
                        Some(filter) => partners.and(*filter),
                        None => partners,
                    }));
                    Ok(Transformed::new(Expr::AggregateFunction(call), true, TreeNodeRecursion::Jump))
                }
                other => Ok(Transformed::no(other)),
            })?;
            Ok(name.restore(filtered.data))
        });
        let aggregates = aggregates.collect::<DfResult<Vec<_>>>()?;
        let keys = self.key_columns().collect();
        let grouped = Aggregate::try_new(Arc::new(LogicalPlan::Join(rows)), keys, aggregates)?;
        // The subquery's columns first, as without keys.
        let exprs = aggregate.schema.columns().into_iter().map(Expr::Column).chain(self.key_columns()).collect();
        Projection::try_new(exprs, Arc::new(LogicalPlan::Aggregate(grouped))).map(|p| Some(LogicalPlan::Projection(p)))
    }

    /// The plan without the conditions that read outer columns, and those conditions over the plan's columns.
    fn pulled(&mut self, plan: &LogicalPlan) -> DfResult<Option<(LogicalPlan, Vec<Expr>)>> {
        if !contains_outer(plan)? {
            return Ok(Some((plan.clone(), Vec::new())));
        }
        match plan {
            LogicalPlan::Filter(filter) => {
                let Some((input, mut conditions)) = self.pulled(&filter.input)? else { return Ok(None) };
                let (outer, own): (Vec<Expr>, Vec<Expr>) =
                    split_conjunction_owned(filter.predicate.clone()).into_iter().partition(Expr::contains_outer);
                conditions.extend(outer);
                let input = match conjunction(own) {
                    Some(own) => LogicalPlan::Filter(Filter::try_new(own, Arc::new(input))?),
                    None => input,
                };
                Ok(Some((input, conditions)))
            }
            LogicalPlan::Projection(projection) if !projection.expr.iter().any(Expr::contains_outer) => {
                let Some((input, conditions)) = self.pulled(&projection.input)? else { return Ok(None) };
                self.carried(projection.expr.clone(), input, conditions).map(Some)
            }
            LogicalPlan::SubqueryAlias(alias) => {
                let Some((input, conditions)) = self.pulled(&alias.input)? else { return Ok(None) };
                let renamed = alias.input.schema().columns().into_iter().zip(alias.schema.columns());
                let exprs =
                    renamed.map(|(from, to)| Expr::Column(from).alias_qualified(to.relation, to.name)).collect();
                self.carried(exprs, input, conditions).map(Some)
            }
            LogicalPlan::Join(join) if join.join_type == JoinType::Inner => {
                let (Some((left, mut conditions)), Some((right, more))) =
                    (self.pulled(&join.left)?, self.pulled(&join.right)?)
                else {
                    return Ok(None);
                };
                conditions.extend(more);
                let (outer, own): (Vec<Expr>, Vec<Expr>) = join
                    .filter
                    .clone()
                    .map(split_conjunction_owned)
                    .unwrap_or_default()
                    .into_iter()
                    .partition(Expr::contains_outer);
                conditions.extend(outer);
                let join =
                    Join { left: Arc::new(left), right: Arc::new(right), filter: conjunction(own), ..join.clone() };
                Ok(Some((LogicalPlan::Join(join).recompute_schema()?, conditions)))
            }
            _ => Ok(None),
        }
    }

    /// A projection that keeps the columns which the conditions read, under names of their own.
    fn carried(
        &mut self,
        mut exprs: Vec<Expr>,
        input: LogicalPlan,
        conditions: Vec<Expr>,
    ) -> DfResult<(LogicalPlan, Vec<Expr>)> {
        let mut carried: Vec<(Column, Column)> = Vec::new();
        let mut moved = Vec::with_capacity(conditions.len());
        for condition in conditions {
            let condition = condition.transform_up(|e| {
                let Expr::Column(column) = &e else { return Ok(Transformed::no(e)) };
                let known = carried.iter().find(|(from, _)| from == column).map(|(_, to)| to.clone());
                let to = known.unwrap_or_else(|| {
                    let to = fresh(self.names, "read");
                    carried.push((column.clone(), to.clone()));
                    to
                });
                Ok(Transformed::yes(Expr::Column(to)))
            })?;
            moved.push(condition.data);
        }
        exprs.extend(carried.into_iter().map(|(from, to)| Expr::Column(from).alias(to.name)));
        Ok((LogicalPlan::Projection(Projection::try_new(exprs, Arc::new(input))?), moved))
    }
}

fn left_join(left: Arc<LogicalPlan>, right: Arc<LogicalPlan>, on: Vec<Expr>) -> DfResult<Join> {
    let (on, constraint, null) = (conjunction(on), JoinConstraint::On, NullEquality::NullEqualsNothing);
    Join::try_new(left, right, Vec::new(), on, JoinType::Left, constraint, null, false)
}

fn fresh(names: &mut usize, what: &str) -> Column {
    *names += 1;
    Column::from_name(format!("gamay_{what}_{names}"))
}

fn contains_outer(plan: &LogicalPlan) -> DfResult<bool> {
    plan.exists(|node| Ok(node.expressions().iter().any(Expr::contains_outer)))
}

/// `EXISTS(SELECT ... FROM i WHERE i.k = o.k AND ...)` asks whether a value is in a list: `o.k`, and the plan of all `i.k` that are not
/// NULL.
pub fn as_list(subquery: &Subquery) -> DfResult<Option<(Expr, LogicalPlan)>> {
    let mut plan = &subquery.subquery;
    while let LogicalPlan::Projection(projection) = &**plan {
        plan = &projection.input;
    }
    let LogicalPlan::Filter(filter) = &**plan else { return Ok(None) };
    let (mut outer, mut own): (Vec<Expr>, Vec<Expr>) =
        split_conjunction_owned(filter.predicate.clone()).into_iter().partition(Expr::contains_outer);
    let (Some(condition), true) = (outer.pop().filter(is_equal), outer.is_empty()) else { return Ok(None) };
    let Expr::BinaryExpr(BinaryExpr { left, right, .. }) = condition else { return Ok(None) };
    let (value, key) = if left.contains_outer() { (left, right) } else { (right, left) };
    if contains_outer(&filter.input)? {
        return Ok(None);
    }
    let value = value.transform_up(|e| match e {
        Expr::OuterReferenceColumn(_, column) => Ok(Transformed::yes(Expr::Column(column))),
        other => Ok(Transformed::no(other)),
    })?;
    own.push(key.clone().is_not_null());
    let Some(own) = conjunction(own) else { return Ok(None) };
    let rows = LogicalPlan::Filter(Filter::try_new(own, filter.input.clone())?);
    Ok(Some((value.data, LogicalPlan::Projection(Projection::try_new(vec![*key], Arc::new(rows))?))))
}

/// Whether outer columns are read inside of a derived table, where DataFusion loses the names of what they are compared with.
fn below_alias(plan: &LogicalPlan) -> DfResult<bool> {
    plan.exists(|node| match node {
        LogicalPlan::SubqueryAlias(alias) => contains_outer(&alias.input),
        _ => Ok(false),
    })
}

/// `column = outer`, which DataFusion makes a join of. It does not of an expression of columns.
fn is_equal(condition: &Expr) -> bool {
    let only_outer = |e: &Expr| e.contains_outer() && e.column_refs().is_empty();
    let is_column = |e: &Expr| matches!(e, Expr::Column(_));
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            (only_outer(left) && is_column(right)) || (only_outer(right) && is_column(left))
        }
        _ => false,
    }
}
