//! Intervals as keys. `1 day` equals `24 hours` although their bytes differ, so keys are replaced by their lengths.

use super::Rewriter;
use super::column_types::project;
use super::expr::{call, number, take};
use super::inference::{call_arguments_mut, call_name};
use super::query::{OutputName, by_output};
use super::row_order::position;
use super::ties::selected;
use crate::error::{Result, SqlError};
use crate::syntax::sql_type::Base;
use crate::syntax::visit::{has_outside_subqueries, visit_expressions_mut};
use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, Ident, OrderBy, OrderByExpr, OrderByKind, Select, SelectItem, SetExpr, SetOperator,
    VisitMut,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use std::ops::ControlFlow;

/// Marks the uses of a key until it is known which of them are inside aggregates.
const GROUP_KEY: &str = "gamay_group_key";

pub(super) fn unsupported(what: impl std::fmt::Display) -> SqlError {
    SqlError::validation(format!("{what} cannot compare intervals; use their seconds, EXTRACT(EPOCH FROM ...)"))
}

pub(super) fn is_interval(output: &OutputName) -> bool {
    output.ty.is_some_and(|ty| ty.base == Base::Interval)
}

fn length(interval: Expr) -> Expr {
    call("intervalspan", vec![interval], Span::empty())
}

/// Rewrites the sort keys that are output columns. The bytes begin with the length, so the last key can stay.
pub(super) fn sort_outputs(keys: &mut [OrderByExpr], outputs: &[OutputName], items: &[SelectItem]) {
    for key in keys.iter_mut().rev().skip(1) {
        if let Some(at) =
            position(&key.expr, outputs, items).filter(|at| outputs[*at].ty == Some(Base::Interval.into()))
        {
            key.expr = length(Expr::Identifier(Ident::with_quote('"', &outputs[at].internal)));
        }
    }
}

fn replace_marks(node: &mut impl VisitMut, replacement: fn(Expr) -> Expr) {
    let _ = visit_expressions_mut(node, |expr| {
        if call_name(expr) == GROUP_KEY {
            *expr = replacement(take(call_arguments_mut(expr).swap_remove(0)));
        }
        ControlFlow::Continue(())
    });
}

impl Rewriter<'_> {
    pub(super) fn is_interval_key(&self, key: &Expr) -> bool {
        self.types.contains(&Base::Interval.into())
            && self.type_of(key) == Some(Base::Interval.into())
            && super::intervals::constant(key).is_none()
    }

    pub(super) fn key_by_length(&self, key: &mut Expr) {
        if self.is_interval_key(key) {
            *key = length(take(key));
        }
    }

    /// Handles the rewritten calls that look for equal values.
    pub(super) fn distinct_intervals(&self, call: &mut Expr) -> Result<()> {
        let name = call_name(call).to_owned();
        for argument in call_arguments_mut(call) {
            match name.as_str() {
                "distinctcount" => self.key_by_length(argument),
                "mode" | "arraydistinct" | "arrayunion" if self.is_interval(argument) => {
                    return Err(unsupported(&name));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Handles DISTINCT, GROUP BY and ORDER BY of a rewritten SELECT.
    pub(super) fn interval_keys(
        &mut self,
        select: &mut Select,
        mut order_by: Option<&mut OrderBy>,
        outputs: &[OutputName],
    ) -> Result<()> {
        if !self.types.contains(&Base::Interval.into()) {
            return Ok(());
        }
        let ordinals: Vec<Expr> = (1..=outputs.len() as u32).map(number).collect();
        let mut items = ordinals.iter().filter_map(|ordinal| selected(ordinal, &select.projection));
        if items.any(|item| self.is_interval_key(item)) {
            let is_window = |expr: &Expr| matches!(expr, Expr::Function(call) if call.over.is_some());
            if let GroupByExpr::All(_) = select.group_by {
                let is_key = |item: &Expr| !self.has_aggregate(item) && !has_outside_subqueries(item, &is_window);
                let keys = ordinals.iter().filter(|ordinal| selected(ordinal, &select.projection).is_some_and(is_key));
                select.group_by = GroupByExpr::Expressions(keys.cloned().collect(), Vec::new());
            }
            if select.distinct.take() == Some(Distinct::Distinct) {
                if self.groups(select).is_some() || has_outside_subqueries(&*select, &is_window) {
                    return Err(SqlError::validation(
                        "DISTINCT of an interval cannot be combined with groups or windows; move those into a subquery",
                    ));
                }
                select.group_by = GroupByExpr::Expressions(ordinals, Vec::new());
            }
        }
        if let Some(OrderBy { kind: OrderByKind::Expressions(keys), .. }) = order_by.as_deref_mut() {
            let unselected = keys.iter_mut().filter(|key| position(&key.expr, outputs, &select.projection).is_none());
            unselected.for_each(|key| self.key_by_length(&mut key.expr));
        }
        self.group_by_length(select, order_by)
    }

    /// Groups the rows of a UNION once more.
    pub(super) fn merge_equal_intervals(
        &mut self,
        op: SetOperator,
        body: &mut SetExpr,
        outputs: &[OutputName],
    ) -> Result<()> {
        if op != SetOperator::Union {
            return Err(unsupported(op));
        }
        if outputs.iter().any(|output| output.ty.is_some_and(|ty| ty.is_array)) {
            return Err(unsupported("a UNION with arrays"));
        }
        let columns = self.column_references(outputs);
        project(body, outputs, columns.clone())?;
        if let SetExpr::Query(query) = body
            && let SetExpr::Select(select) = query.body.as_mut()
        {
            select.group_by = GroupByExpr::Expressions(columns, Vec::new());
            self.group_by_length(select, None)?;
        }
        self.stack_relation(0)
    }

    fn group_by_length(&mut self, select: &mut Select, order_by: Option<&mut OrderBy>) -> Result<()> {
        let mut intervals = self.groups(select).unwrap_or_default();
        intervals.retain(|key| self.is_interval_key(key));
        let (GroupByExpr::Expressions(keys, _), false) = (&mut select.group_by, intervals.is_empty()) else {
            return Ok(());
        };
        for key in keys {
            if matches!(key, Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_)) {
                return Err(unsupported("a query with grouping sets"));
            }
            if let Some(item) = selected(key, &select.projection).filter(|item| !matches!(item, Expr::Value(_))) {
                *key = self.repeat(item)?;
            }
            self.key_by_length(key);
        }
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr @ Expr::CompoundIdentifier(parts)) = &*item
                && let Some(name) = parts.last().filter(|_| intervals.contains(expr))
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: name.clone() };
            }
        }
        if let Some(order_by) = order_by {
            by_output(order_by, &select.projection);
            self.use_least(order_by, &intervals);
        }
        self.use_least(&mut select.projection, &intervals);
        self.use_least(&mut select.having, &intervals);
        self.use_least(&mut select.qualify, &intervals);
        Ok(())
    }

    /// Outside aggregates, one of a group's equal intervals stands for all.
    fn use_least(&self, node: &mut impl VisitMut, keys: &[Expr]) {
        let _ = visit_expressions_mut(node, |expr| {
            if keys.contains(expr) {
                *expr = call(GROUP_KEY, vec![take(expr)], Span::empty());
            } else if self.is_aggregate(expr) {
                replace_marks(expr, |key| key);
            } else if let Expr::Subquery(subquery) | Expr::Exists { subquery, .. } | Expr::InSubquery { subquery, .. } =
                expr
            {
                replace_marks(subquery, |key| key);
            }
            ControlFlow::Continue(())
        });
        replace_marks(node, |key| call("min", vec![key], Span::empty()));
    }
}
