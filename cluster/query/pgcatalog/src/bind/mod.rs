//! From the syntax tree to a [`Plan`]: every name is looked up, and every type known, before the first row.

mod expr;
mod from;
mod select;

use crate::error::{Error, Result};
use crate::plan::{Body, Cte, Direction, Extra, Node, Plan, SetOp, Typed};
use crate::tables::Tables;
use crate::types::Ty;
use crate::value::Value;
use sqlparser::ast::{
    Expr, Ident, LimitClause, ObjectName, ObjectNamePart, OrderByExpr, OrderByKind, Query, SetExpr, SetOperator,
    SetQuantifier, Spanned,
};
use std::rc::Rc;

/// What a FROM item is called, and its columns.
#[derive(Debug, Clone)]
struct Relation {
    name: String,
    columns: Vec<(String, Ty)>,
    start: usize,
    /// Any name is a column of it, and always NULL.
    open: bool,
}

/// The names that an expression of one query sees.
#[derive(Debug, Default)]
struct Scope {
    relations: Vec<Relation>,
    width: usize,
    /// Columns before this one have been read since somebody set it to 0.
    reach: usize,
    /// `None` where no aggregate may stand.
    extras: Option<Vec<Extra>>,
}

struct KnownCte {
    name: String,
    id: usize,
    columns: Vec<(String, Ty)>,
}

pub struct Binder<'t, 'a> {
    tables: &'t Tables<'a>,
    params: &'t [Value],
    scopes: Vec<Scope>,
    ctes: Vec<KnownCte>,
    next_id: usize,
    /// The outermost scope that has been read since somebody set it.
    lowest: usize,
    /// A CTE has been read since then: what it holds changes from one evaluation to the next.
    cte_read: bool,
}

/// A body with the columns of its rows and the directions of the keys behind them.
struct Bound {
    body: Body,
    columns: Vec<(String, Ty)>,
    order: Vec<Direction>,
}

impl<'t, 'a> Binder<'t, 'a> {
    pub fn new(tables: &'t Tables<'a>, params: &'t [Value]) -> Binder<'t, 'a> {
        Binder { tables, params, scopes: Vec::new(), ctes: Vec::new(), next_id: 0, lowest: usize::MAX, cte_read: false }
    }

    fn id(&mut self) -> usize {
        self.next_id += 1;
        self.next_id
    }

    pub fn query(&mut self, query: &Query) -> Result<Plan> {
        self.planned(|binder| {
            let known = binder.ctes.len();
            let mut ctes = Vec::new();
            for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
                let recursive = query.with.as_ref().is_some_and(|with| with.recursive);
                ctes.push(binder.cte(cte, recursive)?);
            }
            let order: &[OrderByExpr] = match query.order_by.as_ref().map(|order| &order.kind) {
                None => &[],
                Some(OrderByKind::Expressions(keys)) => keys,
                Some(OrderByKind::All(_)) => return Err(Error::unsupported("ORDER BY ALL")),
            };
            let bound = binder.body(&query.body, order)?;
            let (mut limit, mut offset) = match &query.limit_clause {
                None => (None, None),
                Some(LimitClause::LimitOffset { limit, offset, .. }) => {
                    (limit.as_ref(), offset.as_ref().map(|offset| &offset.value))
                }
                Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
            };
            let fetched = query.fetch.as_ref().and_then(|fetch| fetch.quantity.as_ref());
            limit = limit.or(fetched);
            binder.scopes.push(Scope::default());
            let mut count = |expr: &mut Option<&Expr>| expr.take().map(|expr| binder.expr(expr)).transpose();
            let (limit, offset) = (count(&mut limit)?, count(&mut offset)?);
            binder.scopes.pop();
            binder.ctes.truncate(known);
            Ok((ctes, bound, limit.map(|l| l.node), offset.map(|o| o.node)))
        })
    }

    /// Wraps a body, and notes whether it read what is around it.
    fn planned(
        &mut self,
        bind: impl FnOnce(&mut Self) -> Result<(Vec<Cte>, Bound, Option<Node>, Option<Node>)>,
    ) -> Result<Plan> {
        let (depth, before) = (self.scopes.len(), std::mem::replace(&mut self.lowest, usize::MAX));
        let cte_before = std::mem::take(&mut self.cte_read);
        if depth > 64 {
            return Err(Error::new("54001", "the query is nested too deeply"));
        }
        let (ctes, bound, limit, offset) = bind(self)?;
        let correlated = self.lowest < depth || self.cte_read;
        self.lowest = self.lowest.min(before);
        self.cte_read |= cte_before;
        let Bound { body, columns, order } = bound;
        crate::limits::admit_columns(&columns)?;
        Ok(Plan { id: self.id(), ctes, body, columns, order, limit, offset, correlated })
    }

    fn cte(&mut self, cte: &sqlparser::ast::Cte, recursive: bool) -> Result<Cte> {
        let id = self.id();
        let name = cte.alias.name.value.clone();
        let renamed = |columns: &mut Vec<(String, Ty)>| {
            for (column, alias) in columns.iter_mut().zip(&cte.alias.columns) {
                column.0.clone_from(&alias.name.value);
            }
        };
        if recursive
            && let SetExpr::SetOperation { left, op: SetOperator::Union, set_quantifier, right } =
                cte.query.body.as_ref()
            && cte.query.order_by.is_none()
        {
            let left = self.operand(left)?;
            let mut columns = left.columns.clone();
            renamed(&mut columns);
            self.ctes.push(KnownCte { name, id, columns: columns.clone() });
            let right = self.operand(right)?;
            let all = *set_quantifier == SetQuantifier::All;
            let body =
                Body::Set { left: Box::new(left), right: Box::new(right), op: SetOp::Union, all, keys: Vec::new() };
            let plan = Plan {
                id: self.id(),
                ctes: Vec::new(),
                body,
                columns,
                order: Vec::new(),
                limit: None,
                offset: None,
                correlated: true,
            };
            return Ok(Cte { id, plan: Rc::new(plan), recursive: true });
        }
        let mut plan = self.query(&cte.query)?;
        renamed(&mut plan.columns);
        self.ctes.push(KnownCte { name, id, columns: plan.columns.clone() });
        Ok(Cte { id, plan: Rc::new(plan), recursive: false })
    }

    /// One side of a set operation.
    fn operand(&mut self, expr: &SetExpr) -> Result<Plan> {
        crate::limits::reserve(size_of::<Plan>())?;
        if let SetExpr::Query(query) = expr {
            return self.query(query);
        }
        self.planned(|binder| Ok((Vec::new(), binder.body(expr, &[])?, None, None)))
    }

    fn body(&mut self, expr: &SetExpr, order: &[OrderByExpr]) -> Result<Bound> {
        match expr {
            SetExpr::Select(select) => self.select(select, order),
            SetExpr::Query(_) => {
                // With an order of its own outside of the brackets: the union with nothing.
                let left = self.operand(expr)?;
                let columns = left.columns.clone();
                let nothing = Body::Values { rows: Vec::new(), keys: Vec::new() };
                let right = self.planned(|_| {
                    let bound = Bound { body: nothing, columns: columns.clone(), order: Vec::new() };
                    Ok((Vec::new(), bound, None, None))
                })?;
                self.set(left, right, SetOp::Union, true, order)
            }
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                let (left, right) = (self.operand(left)?, self.operand(right)?);
                if left.columns.len() != right.columns.len() {
                    return Err(Error::new("42601", format!("each {op} query must have the same number of columns")));
                }
                let op = match op {
                    SetOperator::Union => SetOp::Union,
                    SetOperator::Except | SetOperator::Minus => SetOp::Except,
                    SetOperator::Intersect => SetOp::Intersect,
                };
                self.set(left, right, op, *set_quantifier == SetQuantifier::All, order)
            }
            SetExpr::Values(values) => {
                self.scopes.push(Scope::default());
                let rows = values.rows.iter().map(|row| row.content.iter().map(|value| self.expr(value)).collect());
                let rows = rows.collect::<Result<Vec<Vec<Typed>>>>()?;
                self.scopes.pop();
                let first = rows.first().map_or(&[][..], |row| row);
                let columns: Vec<_> =
                    first.iter().enumerate().map(|(n, value)| (format!("column{}", n + 1), value.ty)).collect();
                if rows.iter().any(|row| row.len() != columns.len()) {
                    return Err(Error::new("42601", "VALUES lists must all be the same length"));
                }
                let (keys, order) = self.keys_over(&columns, order)?;
                let rows = rows.into_iter().map(|row| row.into_iter().map(|value| value.node).collect()).collect();
                Ok(Bound { body: Body::Values { rows, keys }, columns, order })
            }
            other => Err(Error::unsupported(other)),
        }
    }

    fn set(&mut self, left: Plan, right: Plan, op: SetOp, all: bool, order: &[OrderByExpr]) -> Result<Bound> {
        let columns = left.columns.iter().zip(&right.columns);
        let columns: Vec<_> =
            columns.map(|((name, l), (_, r))| (name.clone(), if *l == Ty::UNKNOWN { *r } else { *l })).collect();
        let (keys, order) = self.keys_over(&columns, order)?;
        Ok(Bound { body: Body::Set { left: Box::new(left), right: Box::new(right), op, all, keys }, columns, order })
    }

    /// Keys of an order that see only the columns of the answer.
    fn keys_over(&mut self, columns: &[(String, Ty)], order: &[OrderByExpr]) -> Result<(Vec<Node>, Vec<Direction>)> {
        let relation = Relation { name: String::new(), columns: columns.to_vec(), start: 0, open: false };
        self.scopes.push(Scope { relations: vec![relation], width: columns.len(), ..Scope::default() });
        let mut keys = Vec::new();
        for key in order {
            keys.push(match ordinal(&key.expr) {
                Some(n) if (1..=columns.len()).contains(&n) => Node::Column { depth: 0, at: n - 1 },
                _ => self.expr(&key.expr)?.node,
            });
        }
        self.scopes.pop();
        Ok((keys, order.iter().map(direction).collect()))
    }

    /// A column by name, in this query or the nearest one around it that has it.
    fn column(&mut self, parts: &[Ident]) -> Result<Typed> {
        let Some((name, before)) = parts.split_last() else { return Err(Error::new("42601", "a name without parts")) };
        let top = self.scopes.len();
        let mut open = None;
        for level in (0..top).rev() {
            let relations = self.scopes[level].relations.iter();
            let mut relations = relations.filter(|r| before.last().is_none_or(|of| same(&of.value, &r.name)));
            let found = relations.clone().find_map(|relation| {
                let at = relation.columns.iter().position(|(known, _)| same(&name.value, known))?;
                Some((relation.start + at, relation.columns[at].1))
            });
            if let Some((at, ty)) = found {
                self.read(level, at + 1);
                return Ok(Typed { node: Node::Column { depth: top - 1 - level, at }, ty });
            }
            if open.is_none()
                && let Some(relation) = relations.find(|relation| relation.open)
            {
                open = Some((level, relation.start));
            }
        }
        if let Some((level, start)) = open {
            self.read(level, start);
            return Ok(Typed { node: Node::Value(Value::Null), ty: Ty::UNKNOWN });
        }
        let written: Vec<&str> = parts.iter().map(|part| part.value.as_str()).collect();
        Err(Error::new("42703", format!("column {} does not exist", written.join("."))).at(name.span.start))
    }

    fn read(&mut self, level: usize, reach: usize) {
        self.lowest = self.lowest.min(level);
        let scope = &mut self.scopes[level];
        scope.reach = scope.reach.max(reach);
    }
}

/// Names are compared without regard to case, as everywhere in Gamay.
fn same(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b)
}

fn ordinal(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Value(value) => value.value.to_string().parse().ok(),
        _ => None,
    }
}

fn direction(key: &OrderByExpr) -> Direction {
    let descending = key.options.asc == Some(false);
    Direction { descending, nulls_first: key.options.nulls_first.unwrap_or(descending) }
}

/// Schema and name, with the place where they stand.
fn split_name(name: &ObjectName) -> Result<(Option<&str>, &Ident)> {
    let parts: Vec<&Ident> = name.0.iter().filter_map(ObjectNamePart::as_ident).collect();
    let (last, before) = parts.split_last().ok_or_else(|| Error::unsupported(name).at(name.span().start))?;
    Ok((before.last().map(|schema| schema.value.as_str()), last))
}
