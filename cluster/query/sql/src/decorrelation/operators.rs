//! Pushes a dependent join through the operators of a subquery, until none of them is correlated.

use super::build::{columns_of, filter, if_else, join, named, project, renamed, unsupported};
use super::dependent_join::{Binding, Decorrelated, DependentJoin};
use crate::analyzer::outer_references::outer_columns;
use crate::checkpoint::checkpoint;
use crate::traverse::Traverse;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{JoinType, NullEquality, Result as DfResult};
use datafusion::functions_window::row_number::row_number_udwf;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    Distinct, Expr, FetchType, Join, LogicalPlan, Operator, Projection, SkipType, Union, Unnest, Window, WindowFrame,
    WindowFunctionDefinition, binary_expr, lit,
};
use std::sync::Arc;

impl DependentJoin<'_> {
    pub fn push_down(&self, plan: &LogicalPlan) -> DfResult<Decorrelated> {
        checkpoint();
        if !self.is_correlated(plan)? {
            return Ok(Decorrelated { plan: plan.clone(), binding: Binding::Conditions(Vec::new()) });
        }
        match plan {
            LogicalPlan::Filter(node) => self.filter(self.push_down(&node.input)?, conjuncts(Some(&node.predicate))),
            LogicalPlan::Projection(node) => self.projection(node, self.push_down(&node.input)?),
            LogicalPlan::SubqueryAlias(node) => {
                self.project(self.push_down(&node.input)?, renamed(columns_of(&node.input), node.schema.columns()))
            }
            LogicalPlan::Subquery(node) => self.push_down(&node.subquery),
            LogicalPlan::Aggregate(node) => self.aggregate(node),
            LogicalPlan::Window(node) => self.window(node),
            LogicalPlan::Join(node) => self.join(node),
            LogicalPlan::Union(node) => self.union(node),
            // Without a LIMIT the order of a subquery's rows means nothing.
            LogicalPlan::Sort(node) if node.fetch.is_none() => self.push_down(&node.input),
            LogicalPlan::Limit(node) => match (node.get_skip_type()?, node.get_fetch_type()?) {
                (SkipType::Literal(skip), FetchType::Literal(fetch)) => {
                    self.limit(&node.input, skip as u64, fetch.map(|rows| rows as u64))
                }
                _ => Err(unsupported("a LIMIT or OFFSET that is not a literal")),
            },
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let (rows, _) = self.partition(self.push_down(input)?, columns_of(input))?;
                Ok(Decorrelated { plan: LogicalPlan::Distinct(Distinct::All(rows.plan.into())), ..rows })
            }
            LogicalPlan::Unnest(node) => {
                let rows = self.project(self.push_down(&node.input)?, columns_of(&node.input))?;
                let unnest = Unnest::try_new(rows.plan.into(), node.exec_columns.clone(), node.options.clone())?;
                Ok(Decorrelated { plan: LogicalPlan::Unnest(unnest), ..rows })
            }
            LogicalPlan::Distinct(Distinct::On(_)) => Err(unsupported("DISTINCT ON")),
            _ => Err(unsupported("this use of an outer column")),
        }
    }

    fn projection(&self, node: &Projection, rows: Decorrelated) -> DfResult<Decorrelated> {
        self.project(self.prepare(rows, &node.expr)?, self.outputs_over_domain(&node.expr)?)
    }

    fn window(&self, node: &Window) -> DfResult<Decorrelated> {
        let rows = self.prepare(self.push_down(&node.input)?, &node.window_expr)?;
        let (rows, partition) = self.partition(rows, columns_of(&node.input))?;
        let mut calls = Vec::new();
        for call in self.outputs_over_domain(&node.window_expr)? {
            let name = NamePreserver::new_for_projection().save(&call);
            let call = call.transform_up(|expr| {
                let Expr::WindowFunction(mut function) = expr else { return Ok(Transformed::no(expr)) };
                function.params.partition_by.splice(..0, partition.iter().cloned());
                Ok(Transformed::yes(Expr::WindowFunction(function)))
            })?;
            calls.push(name.restore(call.data));
        }
        Ok(Decorrelated { plan: LogicalPlan::Window(Window::try_new(calls, rows.plan.into())?), ..rows })
    }

    /// A LIMIT for each outer row is a filter on the row number in its partition.
    fn limit(&self, input: &LogicalPlan, skip: u64, fetch: Option<u64>) -> DfResult<Decorrelated> {
        let (input, order) = match input {
            // ORDER BY may name columns that this projection drops.
            LogicalPlan::Projection(node)
                if matches!(*node.input, LogicalPlan::Sort(_) | LogicalPlan::Projection(_)) =>
            {
                return self.projection(node, self.limit(&node.input, skip, fetch)?);
            }
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => (sort.input.as_ref(), sort.expr.as_slice()),
            other => (other, &[][..]),
        };
        let rows = self.prepare(self.push_down(input)?, order.iter().map(|key| &key.expr))?;
        let (rows, partition) = self.partition(rows, columns_of(input))?;
        let mut call = WindowFunction::new(WindowFunctionDefinition::WindowUDF(row_number_udwf()), Vec::new());
        for key in order {
            call.params.order_by.push(key.with_expr(self.over_domain(key.expr.clone())?));
        }
        // Ties are broken by the other columns, so that the copies which IN and ANY make of a subquery agree.
        for (column, field) in columns_of(input).into_iter().zip(input.schema().fields()) {
            if !field.data_type().is_null() && order.iter().all(|key| key.expr != column) {
                call.params.order_by.push(column.sort(true, false));
            }
        }
        (call.params.partition_by, call.params.window_frame) = (partition, WindowFrame::new(Some(true)));
        let number = self.names.next("row_number");
        let window = Window::try_new(vec![named(call.into(), number.clone())], rows.plan.into())?;
        let after = (skip > 0).then(|| Expr::Column(number.clone()).gt(lit(skip)));
        let until = fetch.map(|fetch| Expr::Column(number).lt_eq(lit(skip.saturating_add(fetch))));
        Ok(Decorrelated {
            plan: filter(LogicalPlan::Window(window), after.into_iter().chain(until).collect())?,
            ..rows
        })
    }

    fn union(&self, node: &Union) -> DfResult<Decorrelated> {
        let columns: Vec<_> = node.schema.fields().iter().map(|_| self.names.next("column")).collect();
        let mut inputs = Vec::new();
        for input in &node.inputs {
            let rows = self.with_domain(self.push_down(input)?)?;
            inputs.push(Arc::new(self.project(rows, renamed(columns_of(input), columns.clone()))?.plan));
        }
        let rows = Decorrelated { plan: LogicalPlan::Union(Union::try_new(inputs)?), binding: Binding::Domain };
        self.project(rows, renamed(columns.into_iter().map(Expr::Column), node.schema.columns()))
    }

    fn join(&self, node: &Join) -> DfResult<Decorrelated> {
        let mut on = conjuncts(node.filter.as_ref());
        if node.null_equality == NullEquality::NullEqualsNull {
            // The correlation may become a key of this join, and must not match NULL like the keys of a set operation.
            on.extend(node.on.iter().map(|(a, b)| binary_expr(a.clone(), Operator::IsNotDistinctFrom, b.clone())));
            let null_equality = NullEquality::NullEqualsNothing;
            return self.join(&Join { on: Vec::new(), filter: conjunction(on), null_equality, ..node.clone() });
        }
        let rebuilt = |left: LogicalPlan, right: LogicalPlan, on: Vec<Expr>| {
            let filter = conjunction(on.into_iter().map(|c| self.over_domain(c)).collect::<DfResult<Vec<_>>>()?);
            LogicalPlan::Join(Join { left: left.into(), right: right.into(), filter, ..node.clone() })
                .recompute_schema()
        };
        // A LATERAL join stays one for now, and its right side finds the keys on the left.
        if outer_columns(&node.right)?.iter().any(|(_, column)| !self.is_key(column)) {
            let left = self.with_domain(self.push_down(&node.left)?)?;
            return Ok(Decorrelated { plan: rebuilt(left.plan, node.right.as_ref().clone(), on)?, ..left });
        }
        match node.join_type {
            JoinType::Inner => {
                let (left, mut conditions) = self.join_input(self.push_down(&node.left)?, columns_of(&node.left))?;
                let (right, more) = self.join_input(self.push_down(&node.right)?, columns_of(&node.right))?;
                conditions.extend(more);
                let plan = rebuilt(left, right, Vec::new())?;
                self.filter(Decorrelated { plan, binding: Binding::Conditions(conditions) }, on)
            }
            JoinType::Full => self.full_join(node, on),
            JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti => {
                let (left, right, on) = self.outer_join_inputs(&node.left, &node.right, on)?;
                Ok(Decorrelated { plan: rebuilt(left.plan, right, on)?, ..left })
            }
            JoinType::Right | JoinType::RightSemi | JoinType::RightAnti => {
                let (right, left, on) = self.outer_join_inputs(&node.right, &node.left, on)?;
                Ok(Decorrelated { plan: rebuilt(left, right.plan, on)?, ..right })
            }
            JoinType::LeftMark | JoinType::RightMark => Err(unsupported("this kind of join")),
        }
    }

    /// Which partners a preserved row has depends on the outer row, so the other side's conditions belong in ON.
    fn outer_join_inputs(
        &self,
        preserved: &LogicalPlan,
        other: &LogicalPlan,
        mut on: Vec<Expr>,
    ) -> DfResult<(Decorrelated, LogicalPlan, Vec<Expr>)> {
        let (other, conditions) = self.join_input(self.push_down(other)?, columns_of(other))?;
        on.extend(conditions);
        Ok((self.prepare(self.push_down(preserved)?, &on)?, other, on))
    }

    fn full_join(&self, node: &Join, on: Vec<Expr>) -> DfResult<Decorrelated> {
        let left = self.with_domain(self.push_down(&node.left)?)?;
        let right = self.with_domain(self.push_down(&node.right)?)?;
        let mut on = on.into_iter().map(|c| self.over_domain(c)).collect::<DfResult<Vec<_>>>()?;
        let (mut right_columns, mut outputs) = (columns_of(&node.right), columns_of(&node.left));
        outputs.extend(columns_of(&node.right));
        for key in self.key_columns() {
            let (copy, name) = (self.names.next("column"), key.qualified_name().1);
            right_columns.push(named(key.clone(), copy.clone()));
            let copy = Expr::Column(copy);
            on.push(binary_expr(key.clone(), Operator::IsNotDistinctFrom, copy.clone()));
            outputs.push(if_else(key.clone().is_null(), copy, key).alias(name));
        }
        let both = join(left.plan, project(right.plan, right_columns)?, JoinType::Full, on)?;
        Ok(Decorrelated { plan: project(both, outputs)?, binding: Binding::Domain })
    }
}

pub fn conjuncts(predicate: Option<&Expr>) -> Vec<Expr> {
    predicate.into_iter().flat_map(split_conjunction).cloned().collect()
}
