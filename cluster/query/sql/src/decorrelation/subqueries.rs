//! Finds correlated subqueries and joins their results to the outer rows.

use super::aggregates::Groups;
use super::build::{Names, columns_of, filter, join, named, project};
use super::dependent_join::DependentJoin;
use super::guard::Guard;
use super::operators::conjuncts;
use crate::analyzer::outer_references::{has_subquery, map_subquery, outer_columns, subquery_of};
use crate::checkpoint::{checkpoint, copy};
use crate::error::{SqlError, external};
use crate::functions::aggregates::bound_call;
use crate::functions::calls::is_coalesce;
use crate::functions::internal::Internal;
use crate::optimizer::eager::exact::may_fail;
use crate::optimizer::shared_plans::SharedPlans;
use crate::traverse::{Traverse, TraversePlan};
use crate::typing::type_of;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, Result as DfResult};
use datafusion::functions_aggregate::first_last::first_value_udaf;
use datafusion::logical_expr::expr::{Exists, InSubquery};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Aggregate, Case, Distinct, Expr, FetchType, Join, LogicalPlan, ScalarUDF, SkipType, SubqueryAlias, lit,
};
use shard_plan::Registry;
use std::sync::Arc;

/// Decorrelates an analyzed query and the shared plans that it reads. Uncorrelated subqueries stay.
pub fn decorrelate(plan: LogicalPlan, shared: &mut SharedPlans, registry: &Registry) -> DfResult<LogicalPlan> {
    let mut pass = Decorrelation { names: &Names::default(), shared, registry };
    for id in 0..pass.shared.count() {
        let definition = std::mem::take(pass.shared.definition_mut(id));
        *pass.shared.definition_mut(id) = pass.statement(definition)?;
    }
    pass.statement(plan)
}

struct Decorrelation<'a> {
    names: &'a Names,
    shared: &'a mut SharedPlans,
    registry: &'a Registry,
}

/// The input of an operator whose expressions have subqueries.
struct OuterRows {
    /// Computed once, so that no row is missing from a domain: tables change while a query runs.
    original: LogicalPlan,
    /// With the results of the subqueries so far.
    joined: LogicalPlan,
}

impl Decorrelation<'_> {
    fn statement(&mut self, plan: LogicalPlan) -> DfResult<LogicalPlan> {
        // A LATERAL subquery keeps its node even if all outer references have moved into a shared plan.
        let mut has_lateral = false;
        plan.visit_nodes(|node| {
            has_lateral |= node.inputs().iter().any(|input| matches!(input, LogicalPlan::Subquery(_)));
            Ok(TreeNodeRecursion::Continue)
        })?;
        if !has_lateral && !plan.has_expression(|expr| matches!(expr, Expr::OuterReferenceColumn(..)))? {
            return Ok(plan);
        }
        self.plan(plan)
    }

    fn plan(&mut self, plan: LogicalPlan) -> DfResult<LogicalPlan> {
        checkpoint();
        let plan = match plan {
            LogicalPlan::Join(node) if is_correlated_with(&node.right, &node.left)? => return self.lateral_join(node),
            LogicalPlan::Subquery(node) => return self.plan(Arc::unwrap_or_clone(node.subquery)),
            other => other.map_children(|input| self.plan(input).map(Transformed::yes))?.data.recompute_schema()?,
        };
        let (exprs, mut has_subqueries) = (plan.expressions(), false);
        for expr in &exprs {
            expr.exists(reject_outer_reference)?;
            has_subqueries |= has_subquery(expr)?;
        }
        match (&plan, &plan.inputs()[..]) {
            _ if !has_subqueries => Ok(plan),
            (LogicalPlan::Filter(node), [input]) => self.filter(copy(input), &node.predicate),
            (_, [input]) => {
                let (mut rows, names) = (self.outer_rows(copy(input))?, NamePreserver::new(&plan));
                let mut rewritten = Vec::new();
                for expr in exprs {
                    let name = names.save(&expr);
                    rewritten.push(name.restore(self.expr(expr, &mut rows, &Guard::default())?));
                }
                let node = plan.with_new_exprs(rewritten, vec![rows.joined])?;
                if matches!(node, LogicalPlan::Projection(_)) { Ok(node) } else { project(node, columns_of(&plan)) }
            }
            _ => Err(external(SqlError::planning("the analyzer left a subquery in a join condition"))),
        }
    }

    fn outer_rows(&mut self, rows: LogicalPlan) -> DfResult<OuterRows> {
        let (joined, original) = self.shared.add_outer_rows(rows)?;
        Ok(OuterRows { joined, original })
    }

    /// Rewrites an expression that guards later ones. Their domains can then read the results of its subqueries.
    fn guarding(&mut self, expr: Expr, rows: &mut OuterRows, guard: &Guard) -> DfResult<Expr> {
        let expr = self.expr(expr, rows, guard)?;
        if expr.column_refs().into_iter().any(|column| !rows.original.schema().has_column(column)) {
            *rows = self.outer_rows(std::mem::take(&mut rows.joined))?;
        }
        Ok(expr)
    }

    /// The other conditions come first: they shrink the domains, and are the join conditions of `FROM a, b`.
    fn filter(&mut self, input: LogicalPlan, predicate: &Expr) -> DfResult<LogicalPlan> {
        let (columns, mut plain, mut correlated) = (columns_of(&input), Vec::new(), Vec::new());
        for conjunct in conjuncts(Some(predicate)) {
            let reads_input =
                |e: &Expr| subquery_of(e).map_or(Ok(false), |subquery| is_correlated_with(&subquery.subquery, &input));
            if conjunct.exists(reads_input)? {
                correlated.push(conjunct);
            } else {
                plain.push(
                    conjunct.transform_up(|e| map_subquery(e, |plan| self.plan(plan)).map(Transformed::yes))?.data,
                );
            }
        }
        let mut plan = filter(input, plain)?;
        for conjunct in correlated {
            let (mut rows, guard) = (self.outer_rows(plan)?, Guard::default());
            plan = match as_existence_test(&conjunct, &rows.original)? {
                Some(test) => {
                    let kind = if test.negated { JoinType::LeftAnti } else { JoinType::LeftSemi };
                    self.exists(test, kind, &mut rows, &guard)?;
                    rows.joined
                }
                None => {
                    let condition = self.expr(conjunct, &mut rows, &guard)?;
                    filter(rows.joined, vec![condition])?
                }
            };
            if plan.schema().fields().len() > columns.len() {
                plan = project(plan, columns.clone())?;
            }
        }
        Ok(plan)
    }

    fn expr(&mut self, expr: Expr, rows: &mut OuterRows, guard: &Guard) -> DfResult<Expr> {
        checkpoint();
        let has_subqueries = matches!(expr, Expr::Case(_) | Expr::ScalarFunction(_)) && has_subquery(&expr)?;
        match expr {
            Expr::Case(_) | Expr::ScalarFunction(_) if !has_subqueries => Ok(expr),
            Expr::Case(case) if case.expr.is_none() => self.case(case, rows, guard),
            Expr::ScalarFunction(mut call) if is_coalesce(&call) => {
                let mut guard = guard.clone();
                for arg in &mut call.args {
                    *arg = self.guarding(std::mem::take(arg), rows, &guard)?;
                    guard = guard.and(&arg.clone().is_null(), true)?;
                }
                Ok(Expr::ScalarFunction(call))
            }
            Expr::ScalarSubquery(node) if is_correlated_with(&node.subquery, &rows.original)? => {
                self.scalar(Arc::unwrap_or_clone(node.subquery), rows, guard)
            }
            other => match as_existence_test(&other, &rows.original)? {
                Some(test) => {
                    let negated = test.negated;
                    self.exists(test, JoinType::LeftMark, rows, guard)?;
                    let mark = columns_of(&rows.joined).pop().unwrap_or_default();
                    Ok(if negated { !mark } else { mark })
                }
                None => {
                    let expr = other.map_children(|operand| self.expr(operand, rows, guard).map(Transformed::yes))?;
                    map_subquery(expr.data, |plan| self.plan(plan))
                }
            },
        }
    }

    fn case(&mut self, case: Case, rows: &mut OuterRows, guard: &Guard) -> DfResult<Expr> {
        let (mut guard, mut branches) = (guard.clone(), Vec::new());
        for (when, then) in case.when_then_expr {
            let when = self.guarding(*when, rows, &guard)?;
            let (taken, passed) = (guard.and(&when, true)?, guard.and(&when, false)?);
            branches.push((when.into(), self.expr(*then, rows, &taken)?.into()));
            guard = passed;
        }
        let otherwise = case.else_expr.map(|otherwise| self.expr(*otherwise, rows, &guard)).transpose()?;
        Ok(Expr::Case(Case::new(None, branches, otherwise.map(Box::new))))
    }

    fn exists(&mut self, test: ExistenceTest, kind: JoinType, rows: &mut OuterRows, guard: &Guard) -> DfResult<()> {
        let (dependent, subquery) = DependentJoin::new(self.names, guard.apply(&rows.original)?, test.subquery)?;
        let (value, alias) = (self.names.next("value"), self.names.next("subquery").name);
        // A mark join names its column after its right input, which therefore needs a column in any case.
        let (subquery, output) = match &test.operand {
            Some(_) => (&subquery, columns_of(&subquery).swap_remove(0)),
            None => (without_irrelevant_operators(&subquery), lit(true)),
        };
        let (plan, conditions) =
            dependent.join_input(dependent.push_down(subquery)?, vec![named(output, value.clone())])?;
        let plan = LogicalPlan::SubqueryAlias(SubqueryAlias::try_new(self.plan(plan)?.into(), alias.as_str())?);
        let qualified = |column: Column| Expr::Column(Column::new(Some(alias.as_str()), column.name));
        let mut on = Vec::new();
        if let Some(operand) = test.operand {
            let fails = may_fail(&operand);
            on.push(guard.value(self.expr(operand, rows, guard)?, fails).eq(qualified(value)));
        }
        for condition in conditions {
            let condition = condition.transform_up(|e| match e {
                Expr::Column(column) => Ok(Transformed::yes(qualified(column))),
                other => Ok(Transformed::no(other)),
            })?;
            on.push(guard.condition(condition.data, |e| dependent.over_outer_rows(e))?);
        }
        rows.joined = join(std::mem::take(&mut rows.joined), plan, kind, on)?;
        Ok(())
    }

    fn scalar(&mut self, subquery: LogicalPlan, rows: &mut OuterRows, guard: &Guard) -> DfResult<Expr> {
        let (dependent, subquery) = DependentJoin::new(self.names, guard.apply(&rows.original)?, subquery)?;
        let Groups { plan, conditions, mut values } = match one_row(&dependent, &subquery)? {
            Some(groups) => groups,
            None => self.at_most_one_row(&dependent, &subquery)?,
        };
        let on = conditions.into_iter().map(|c| guard.condition(c, |e| dependent.over_outer_rows(e)));
        let on = on.collect::<DfResult<_>>()?;
        rows.joined = join(std::mem::take(&mut rows.joined), self.plan(plan)?, JoinType::Left, on)?;
        dependent.over_outer_rows(values.swap_remove(0))
    }

    /// Counts the rows of each partition. Several are an error only for an outer row that reads the value.
    fn at_most_one_row(&self, dependent: &DependentJoin<'_>, subquery: &LogicalPlan) -> DfResult<Groups> {
        let (column, value) = (columns_of(subquery).swap_remove(0), self.names.next("value"));
        let mut rows = dependent.push_down(subquery)?;
        if has_at_most_one_row(subquery) {
            let (plan, conditions) = dependent.join_input(rows, vec![named(column, value.clone())])?;
            return Ok(Groups { plan, conditions, values: vec![Expr::Column(value)] });
        }
        let any = match type_of(subquery.schema().field(0)).map_err(external)? {
            Some(ty) if !ty.multi => {
                bound_call(self.registry, "anyvalue", vec![(column.clone(), ty)]).map_err(external)?
            }
            _ => first_value_udaf().call(vec![column.clone()]),
        };
        let count = self.names.next("count");
        let counted = bound_call(self.registry, "count", Vec::new()).map_err(external)?;
        let calls = vec![named(any, value.clone()), named(counted, count.clone())];
        let partition;
        (rows, partition) = dependent.partition(rows, vec![column])?;
        rows.plan = LogicalPlan::Aggregate(Aggregate::try_new(rows.plan.into(), partition, calls)?);
        let outputs = vec![Expr::Column(value), Expr::Column(count)];
        let (plan, conditions) = dependent.join_input(rows, outputs.clone())?;
        Ok(Groups { plan, conditions, values: vec![ScalarUDF::from(Internal::SingleRow).call(outputs)] })
    }

    fn lateral_join(&mut self, node: Join) -> DfResult<LogicalPlan> {
        if !matches!(node.join_type, JoinType::Inner | JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti) {
            let message = "a LATERAL subquery that reads the other side needs an INNER, LEFT or CROSS JOIN";
            return Err(external(SqlError::validation(message)));
        }
        let left = self.plan(Arc::unwrap_or_clone(node.left))?;
        let (rows, keys) = self.shared.add_outer_rows(left)?;
        let (dependent, right) = DependentJoin::new(self.names, keys, Arc::unwrap_or_clone(node.right))?;
        let (right, conditions) = dependent.join_input(dependent.push_down(&right)?, columns_of(&right))?;
        let mut on = conditions.into_iter().map(|c| dependent.over_outer_rows(c)).collect::<DfResult<Vec<_>>>()?;
        on.extend(node.filter);
        let both = join(rows, self.plan(right)?, node.join_type, on)?;
        project(both, node.schema.columns().into_iter().map(Expr::Column).collect())
    }
}

/// `[NOT] EXISTS (subquery)`, or `operand IN (subquery)` in a place where NULL counts as false.
struct ExistenceTest {
    subquery: LogicalPlan,
    operand: Option<Expr>,
    negated: bool,
}

/// `None` also if the subquery is not correlated.
fn as_existence_test(expr: &Expr, rows: &LogicalPlan) -> DfResult<Option<ExistenceTest>> {
    let (subquery, operand, negated) = match expr {
        Expr::Not(inner) if let Expr::Exists(Exists { subquery, negated }) = inner.as_ref() => {
            (subquery, None, !negated)
        }
        Expr::Exists(Exists { subquery, negated }) => (subquery, None, *negated),
        // The analyzer has expanded a correlated NOT IN.
        Expr::InSubquery(InSubquery { expr, subquery, negated: false }) => (subquery, Some(expr.as_ref()), false),
        _ => return Ok(None),
    };
    let test = || ExistenceTest { subquery: copy(&subquery.subquery), operand: operand.cloned(), negated };
    Ok(is_correlated_with(&subquery.subquery, rows)?.then(test))
}

fn is_correlated_with(subquery: &LogicalPlan, rows: &LogicalPlan) -> DfResult<bool> {
    Ok(outer_columns(subquery)?.iter().any(|(_, column)| rows.schema().has_column(column)))
}

/// Any reference that is left names a column which an aggregation or DISTINCT has removed.
fn reject_outer_reference(expr: &Expr) -> DfResult<bool> {
    let Expr::OuterReferenceColumn(_, column) = expr else { return Ok(false) };
    let message = format!(
        "a subquery reads {}, which is not available there; add it to GROUP BY or to the columns of SELECT DISTINCT, or \
         compute its aggregate in a query in FROM",
        column.name
    );
    Err(external(SqlError::validation(message)))
}

/// DataFusion's `max_rows` is too low for full joins, grouping sets and multi-value keys.
fn has_at_most_one_row(plan: &LogicalPlan) -> bool {
    use LogicalPlan::{Aggregate, EmptyRelation, Filter, Limit, Projection, Sort, SubqueryAlias};
    match plan {
        Limit(node) if matches!(node.get_fetch_type(), Ok(FetchType::Literal(Some(..=1)))) => true,
        Aggregate(node) => node.group_expr.is_empty(),
        EmptyRelation(_) => true,
        Projection(_) | SubqueryAlias(_) | Filter(_) | Sort(_) | Limit(_) => has_at_most_one_row(plan.inputs()[0]),
        _ => false,
    }
}

/// Skips the operators that have a row exactly if their input has one.
fn without_irrelevant_operators(plan: &LogicalPlan) -> &LogicalPlan {
    let input = match plan {
        LogicalPlan::Projection(node) => &node.input,
        LogicalPlan::SubqueryAlias(node) => &node.input,
        LogicalPlan::Distinct(Distinct::All(input)) => input,
        LogicalPlan::Sort(node) if node.fetch.is_none() => &node.input,
        LogicalPlan::Limit(node)
            if matches!(node.get_skip_type(), Ok(SkipType::Literal(0)))
                && matches!(node.get_fetch_type(), Ok(FetchType::Literal(None | Some(1..)))) =>
        {
            &node.input
        }
        _ => return plan,
    };
    without_irrelevant_operators(input)
}

/// Expressions over an aggregation without keys. They are evaluated after the join, so the outer rows can stand in for the domain.
fn one_row(dependent: &DependentJoin<'_>, plan: &LogicalPlan) -> DfResult<Option<Groups>> {
    match plan {
        LogicalPlan::Aggregate(node) if node.group_expr.is_empty() => dependent.groups_or_empty(node).map(Some),
        LogicalPlan::SubqueryAlias(node) => one_row(dependent, &node.input),
        LogicalPlan::Projection(node) => {
            for expr in &node.expr {
                if expr.is_volatile() || has_subquery(expr)? {
                    return Ok(None);
                }
            }
            let Some(groups) = one_row(dependent, &node.input)? else { return Ok(None) };
            let inline = |expr: Expr| match expr {
                Expr::Column(column) => {
                    Ok(Transformed::yes(copy(&groups.values[node.input.schema().index_of_column(&column)?])))
                }
                other => Ok(Transformed::no(other)),
            };
            let values = node.expr.iter().map(|expr| Ok(expr.clone().unalias_nested().data.transform_up(inline)?.data));
            let values = values.collect::<DfResult<_>>()?;
            Ok(Some(Groups { values, ..groups }))
        }
        _ => Ok(None),
    }
}
