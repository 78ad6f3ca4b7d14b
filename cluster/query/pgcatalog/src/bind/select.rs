//! One SELECT.

use super::expr::output_name;
use super::from::place;
use super::{Binder, Bound, Scope, direction, ordinal, same, split_name};
use crate::error::{Error, Result};
use crate::limits::{admit_columns, check_width, copy, reserve};
use crate::plan::{Body, Distinct, Extra, Node, Select, Typed};
use crate::types::Ty;
use sqlparser::ast::{self, Expr, GroupByExpr, OrderByExpr, SelectItem, SelectItemQualifiedWildcardKind};

/// Columns that every relation has and `*` does not show.
const HIDDEN: [&str; 2] = ["xmin", "tableoid"];

impl Binder<'_, '_> {
    pub(super) fn select(&mut self, select: &ast::Select, order: &[OrderByExpr]) -> Result<Bound> {
        self.scopes.push(Scope::default());
        let bound = self.select_in_scope(select, order);
        self.scopes.pop();
        bound
    }

    fn select_in_scope(&mut self, select: &ast::Select, order: &[OrderByExpr]) -> Result<Bound> {
        let level = self.scopes.len() - 1;
        let mut from = self.from(&select.from)?;
        let filter = match &select.selection {
            Some(selection) => {
                let conditions = self.conditions(selection)?;
                place(&mut from, conditions, &self.scopes[level].relations)
            }
            None => Vec::new(),
        };
        self.scopes[level].extras = Some(Vec::new());
        let mut columns = Vec::new();
        let mut shown: Vec<Typed> = Vec::new();
        for item in &select.projection {
            let (value, name) = match item {
                SelectItem::UnnamedExpr(expr) => (self.expr(expr)?, output_name(expr)),
                SelectItem::ExprWithAlias { expr, alias } => (self.expr(expr)?, alias.value.clone()),
                SelectItem::Wildcard(_) => {
                    self.all_columns(None, &mut columns, &mut shown)?;
                    continue;
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    self.all_columns(Some(&split_name(name)?.1.value), &mut columns, &mut shown)?;
                    continue;
                }
                other => return Err(Error::unsupported(other)),
            };
            columns.push((name, value.ty));
            shown.push(value);
        }

        admit_columns(&columns)?;

        // A key may be the number or the name of a column of the answer.
        let key = |binder: &mut Self, expr: &Expr, names_first: bool| -> Result<Node> {
            let named = |name: &str| columns.iter().position(|(known, _)| same(known, name));
            let at = match expr {
                Expr::Identifier(name) if names_first => named(&name.value),
                _ => ordinal(expr).and_then(|n| n.checked_sub(1)).filter(|n| *n < shown.len()),
            };
            match (at, expr) {
                (Some(at), _) => copy(&shown[at].node),
                (None, Expr::Identifier(name)) => match binder.expr(expr) {
                    Err(error) => named(&name.value).ok_or(error).and_then(|at| copy(&shown[at].node)),
                    found => found.map(|found| found.node),
                },
                _ => binder.expr(expr).map(|key| key.node),
            }
        };
        let GroupByExpr::Expressions(group_by, _) = &select.group_by else {
            return Err(Error::unsupported("GROUP BY ALL"));
        };
        let group = group_by.iter().map(|expr| key(self, expr, false)).collect::<Result<Vec<_>>>()?;
        let having = select.having.as_ref().map(|having| self.expr(having)).transpose()?.map(|having| having.node);
        let keys = order.iter().map(|order| key(self, &order.expr, true)).collect::<Result<Vec<_>>>()?;
        let distinct = match &select.distinct {
            None | Some(ast::Distinct::All) => None,
            Some(ast::Distinct::Distinct) => Some(Distinct::Rows),
            Some(ast::Distinct::On(by)) => {
                Some(Distinct::On(by.iter().map(|expr| key(self, expr, true)).collect::<Result<_>>()?))
            }
        };
        let extras = self.scopes[level].extras.take().unwrap_or_default();
        let aggregates = extras.iter().any(|extra| matches!(extra, Extra::Aggregate { .. }));
        let grouped = aggregates || having.is_some() || !group.is_empty();
        let width = self.scopes[level].width;
        let project = shown.into_iter().map(|value| value.node).chain(keys).collect();
        let group = grouped.then_some(group);
        let body = Body::Select(Select { from, filter, group, extras, width, having, project, distinct });
        Ok(Bound { body, columns, order: order.iter().map(direction).collect() })
    }

    fn all_columns(&mut self, of: Option<&str>, columns: &mut Vec<(String, Ty)>, shown: &mut Vec<Typed>) -> Result<()> {
        let level = self.scopes.len() - 1;
        let mut found = of.is_none();
        let mut reach = 0;
        for relation in &self.scopes[level].relations {
            if of.is_some_and(|of| !same(of, &relation.name)) {
                continue;
            }
            found = true;
            for (n, (name, ty)) in relation.columns.iter().enumerate() {
                if !HIDDEN.contains(&name.as_str()) {
                    check_width(columns.len() + 1)?;
                    reserve(name.len() + size_of::<Typed>())?;
                    columns.push((name.clone(), *ty));
                    shown.push(Typed { node: Node::Column { depth: 0, at: relation.start + n }, ty: *ty });
                    reach = reach.max(relation.start + n + 1);
                }
            }
        }
        if !found {
            return Err(Error::new(
                "42P01",
                format!("missing FROM-clause entry for table \"{}\"", of.unwrap_or_default()),
            ));
        }
        self.read(level, reach);
        Ok(())
    }
}
