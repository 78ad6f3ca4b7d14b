//! FROM: tables, functions, subqueries and joins, in the order in which they are written.

use super::{Binder, Relation, split_name};
use crate::error::{Error, Result};
use crate::functions;
use crate::limits::{admit_columns, check_width};
use crate::plan::{Compare, Join, Node, Source, Step, Typed};
use crate::types::Ty;
use sqlparser::ast::{
    self, BinaryOperator, Expr, FunctionArg, FunctionArgExpr, Ident, JoinConstraint, JoinOperator, TableAlias,
    TableFactor, TableWithJoins,
};
use std::rc::Rc;

impl Binder<'_, '_> {
    pub(super) fn from(&mut self, items: &[TableWithJoins]) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        for item in items {
            steps.push(self.step(&item.relation, Join::Inner, &JoinConstraint::None)?);
            for join in &item.joins {
                let (kind, constraint) = kind(&join.join_operator)?;
                steps.push(self.step(&join.relation, kind, constraint)?);
            }
        }
        Ok(steps)
    }

    fn step(&mut self, factor: &TableFactor, join: Join, constraint: &JoinConstraint) -> Result<Step> {
        let level = self.scopes.len() - 1;
        let (start, before) = (self.scopes[level].width, self.scopes[level].relations.len());
        let source = self.factor(factor)?;
        let width = self.scopes[level].width - start;
        let on = match constraint {
            JoinConstraint::None => Vec::new(),
            JoinConstraint::On(on) => {
                let mut on = self.conditions(on)?;
                on.drain(..).map(|(node, _)| node).collect()
            }
            JoinConstraint::Using(columns) => {
                let columns = columns.iter().map(|column| self.merged(split_name(column)?.1, before));
                columns.collect::<Result<Vec<_>>>()?
            }
            JoinConstraint::Natural => return Err(Error::unsupported("NATURAL JOIN")),
        };
        let mut step = Step { source, join, on, after: Vec::new(), lookup: None, start, width };
        find_lookup(&mut step, &self.scopes[level].relations[before..]);
        Ok(step)
    }

    /// USING: both sides' column of that name are equal.
    fn merged(&mut self, name: &Ident, before: usize) -> Result<Node> {
        let level = self.scopes.len() - 1;
        let later = self.scopes[level].relations.split_off(before);
        let left = self.column(std::slice::from_ref(name));
        let earlier = std::mem::replace(&mut self.scopes[level].relations, later);
        let right = self.column(std::slice::from_ref(name));
        let later = std::mem::replace(&mut self.scopes[level].relations, earlier);
        self.scopes[level].relations.extend(later);
        Ok(Node::Compare(Box::new(left?.node), Compare::Eq, Box::new(right?.node)))
    }

    fn factor(&mut self, factor: &TableFactor) -> Result<Source> {
        match factor {
            TableFactor::Table { name, alias, args: None, .. } => {
                let (schema, table) = split_name(name)?;
                if schema.is_none()
                    && let Some(cte) = self.ctes.iter().rev().find(|cte| super::same(&cte.name, &table.value))
                {
                    let (id, columns) = (cte.id, cte.columns.clone());
                    self.cte_read = true;
                    self.add(&table.value, alias.as_ref(), columns, false)?;
                    return Ok(Source::Cte(id));
                }
                let Some(at) = self.tables.find(schema, &table.value) else {
                    return Err(Error::new("42P01", format!("relation \"{name}\" does not exist")).at(table.span.start));
                };
                let relation = self.tables.relation(at);
                let columns = relation.columns.iter().map(|(name, ty)| ((*name).to_owned(), *ty)).collect();
                self.add(&table.value, alias.as_ref(), columns, relation.open)?;
                Ok(Source::Table(at))
            }
            TableFactor::Table { name, alias, args: Some(args), with_ordinality, .. } => {
                self.function(name, &args.args, *with_ordinality, alias.as_ref())
            }
            TableFactor::Function { name, args, with_ordinality, alias, .. } => {
                self.function(name, args, *with_ordinality, alias.as_ref())
            }
            TableFactor::UNNEST { alias, array_exprs, with_ordinality, .. } => {
                let arrays = array_exprs.iter().map(|array| self.expr(array)).collect::<Result<Vec<_>>>()?;
                let columns =
                    arrays.iter().map(|a| ("unnest".to_owned(), a.ty.element().unwrap_or(Ty::TEXT))).collect();
                self.rows_of_function(arrays, columns, *with_ordinality, alias.as_ref())
            }
            TableFactor::Derived { subquery, alias, .. } => {
                let plan = self.query(subquery)?;
                let columns = plan.columns.clone();
                self.add("", alias.as_ref(), columns, false)?;
                Ok(Source::Query(Rc::new(plan)))
            }
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                Ok(Source::Nested(self.from(std::slice::from_ref(table_with_joins))?))
            }
            other => Err(Error::unsupported(other)),
        }
    }

    fn function(
        &mut self,
        name: &ast::ObjectName,
        args: &[FunctionArg],
        numbered: bool,
        alias: Option<&TableAlias>,
    ) -> Result<Source> {
        let (_, called) = split_name(name)?;
        let name = called.value.to_ascii_lowercase();
        let args = args.iter().map(|arg| match arg {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => self.expr(expr),
            other => Err(Error::unsupported(other)),
        });
        let args = args.collect::<Result<Vec<_>>>()?;
        let function = functions::find(&name, args.len())
            .ok_or_else(|| Error::new("42883", format!("function {name} does not exist")).at(called.span.start))?;
        let element = args.first().and_then(|arg| arg.ty.element()).unwrap_or(Ty::TEXT);
        let mut value = super::expr::call(function, args);
        let columns = match name.as_str() {
            "_pg_expandarray" => vec![("x".to_owned(), element), ("n".to_owned(), Ty::INT4)],
            "pg_get_keywords" => ["word", "catcode", "catdesc"].map(|name| (name.to_owned(), Ty::TEXT)).into(),
            "pg_options_to_table" => vec![("option_name".to_owned(), Ty::TEXT), ("option_value".to_owned(), Ty::TEXT)],
            _ => vec![(name, value.ty)],
        };
        if !function.set {
            value.node = Node::Array(vec![value.node]);
        }
        self.rows_of_function(vec![value], columns, numbered, alias)
    }

    fn rows_of_function(
        &mut self,
        arrays: Vec<Typed>,
        mut columns: Vec<(String, Ty)>,
        numbered: bool,
        alias: Option<&TableAlias>,
    ) -> Result<Source> {
        // `generate_series(1, 3) AS n` names the column too.
        if let (Some(alias), [column]) = (alias, columns.as_mut_slice()) {
            column.0.clone_from(&alias.name.value);
        }
        if numbered {
            columns.push(("ordinality".to_owned(), Ty::INT8));
        }
        let name = columns[0].0.clone();
        self.add(&name, alias, columns, false)?;
        Ok(Source::Function(arrays.into_iter().map(|array| array.node).collect(), numbered))
    }

    fn add(&mut self, name: &str, alias: Option<&TableAlias>, mut columns: Vec<(String, Ty)>, open: bool) -> Result<()> {
        admit_columns(&columns)?;
        if let Some(alias) = alias {
            for (column, alias) in columns.iter_mut().zip(&alias.columns) {
                column.0.clone_from(&alias.name.value);
            }
        }
        let name = alias.map_or(name, |alias| &alias.name.value).to_owned();
        let level = self.scopes.len() - 1;
        let scope = &mut self.scopes[level];
        let start = scope.width;
        scope.width += columns.len();
        scope.relations.push(Relation { name, columns, start, open });
        check_width(scope.width)
    }

    /// The parts of a condition that AND joins, each with the columns that it needs.
    pub(super) fn conditions(&mut self, expr: &Expr) -> Result<Vec<(Node, usize)>> {
        match expr {
            Expr::Nested(inner) => self.conditions(inner),
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
                let mut all = self.conditions(left)?;
                all.extend(self.conditions(right)?);
                Ok(all)
            }
            expr => {
                let level = self.scopes.len() - 1;
                self.scopes[level].reach = 0;
                let node = self.expr(expr)?.node;
                Ok(vec![(node, self.scopes[level].reach)])
            }
        }
    }
}

fn kind(operator: &JoinOperator) -> Result<(Join, &JoinConstraint)> {
    Ok(match operator {
        JoinOperator::Join(on) | JoinOperator::Inner(on) | JoinOperator::CrossJoin(on) => (Join::Inner, on),
        JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (Join::Left, on),
        JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (Join::Right, on),
        JoinOperator::FullOuter(on) => (Join::Full, on),
        _ => return Err(Error::unsupported("this kind of join")),
    })
}

/// Puts each condition of WHERE where all its columns are known; what is left over is looked at behind the last step.
pub(super) fn place(steps: &mut [Step], conditions: Vec<(Node, usize)>, relations: &[Relation]) -> Vec<Node> {
    // Rows that a right join adds come after its conditions.
    if steps.is_empty() || steps.iter().any(|step| matches!(step.join, Join::Right | Join::Full)) {
        return conditions.into_iter().map(|(node, _)| node).collect();
    }
    for (node, reach) in conditions {
        let at = steps.iter().position(|step| step.start + step.width >= reach).unwrap_or(steps.len() - 1);
        steps[at].after.push(node);
    }
    for step in steps {
        let of_step = relations.iter().position(|relation| relation.start >= step.start).unwrap_or(0);
        find_lookup(step, &relations[of_step..]);
    }
    Vec::new()
}

/// Finds a condition `column = value` whose value is known before the table is read.
fn find_lookup(step: &mut Step, relations: &[Relation]) {
    if !matches!(step.source, Source::Table(_)) || step.lookup.is_some() {
        return;
    }
    let own = step.start..step.start + step.width;
    let known = |node: &Node| {
        let mut node = node;
        while let Node::Cast(inner, _) = node {
            node = inner;
        }
        match node {
            Node::Value(_) => true,
            Node::Column { depth: 0, at } => *at < step.start,
            Node::Column { .. } => true,
            _ => false,
        }
    };
    let conditions = step.on.iter().chain(step.after.iter().filter(|_| step.join == Join::Inner));
    for condition in conditions {
        let Node::Compare(left, Compare::Eq, right) = condition else { continue };
        for (column, value) in [(left, right), (right, left)] {
            let Node::Column { depth: 0, at } = column.as_ref() else { continue };
            let ty = relations.first().and_then(|relation| relation.columns.get(at.wrapping_sub(step.start)));
            // Their text tells them apart.
            let exact =
                ty.is_some_and(|(_, ty)| ty.is_text() || matches!(*ty, Ty::OID | Ty::INT2 | Ty::INT4 | Ty::INT8));
            if own.contains(at) && exact && known(value) {
                step.lookup = Some((at - step.start, value.as_ref().clone()));
                return;
            }
        }
    }
}
