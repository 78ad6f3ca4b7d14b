//! Refuses `jsonb` as a key. It is text here, which neither sorts like PostgreSQL's values nor equates 1 and 1.0.

use super::Rewriter;
use crate::error::{Result, SqlError};
use crate::syntax::rewrite::inference::{call_arguments, call_name};
use crate::syntax::rewrite::query::OutputName;
use crate::syntax::sql_type::{Base, SqlType};
use crate::syntax::visit::has_outside_subqueries;
use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, FunctionArgumentClause, FunctionArguments, OrderBy, OrderByKind, Select, WindowType,
};

fn is_jsonb(ty: Option<SqlType>) -> bool {
    ty.is_some_and(|ty| ty.base == Base::Jsonb)
}

fn refuse_if(has_jsonb: bool) -> Result<()> {
    let message = "values of type jsonb cannot be sorted or grouped; use the result of ->> or a cast to text";
    if has_jsonb { Err(SqlError::validation(message)) } else { Ok(()) }
}

pub fn check_columns<'o>(mut keys: impl Iterator<Item = &'o OutputName>) -> Result<()> {
    refuse_if(keys.any(|key| is_jsonb(key.ty)))
}

/// What an aggregate or a window function compares.
fn call_keys(expr: &Expr) -> Vec<&Expr> {
    let Expr::Function(call) = expr else { return Vec::new() };
    let mut keys = if call_name(expr) == "distinctcount" { call_arguments(expr) } else { Vec::new() };
    if let Some(WindowType::WindowSpec(spec)) = &call.over {
        keys.extend(spec.order_by.iter().map(|key| &key.expr).chain(&spec.partition_by));
    }
    if let FunctionArguments::List(list) = &call.args
        && let [FunctionArgumentClause::OrderBy(order)] = list.clauses.as_slice()
    {
        keys.extend(order.iter().map(|key| &key.expr));
    }
    keys
}

pub fn check_select(
    rewriter: &Rewriter<'_>,
    select: &Select,
    order_by: Option<&OrderBy>,
    outputs: &[OutputName],
) -> Result<()> {
    if !rewriter.types.contains(&Base::Jsonb.into()) {
        return Ok(());
    }
    let is_refused = |key: &Expr| is_jsonb(rewriter.type_of(key));
    let has_refused_key = |call: &Expr| call_keys(call).into_iter().any(is_refused);
    if let Some(OrderBy { kind: OrderByKind::Expressions(keys), .. }) = order_by {
        refuse_if(keys.iter().any(|key| is_refused(&key.expr)) || has_outside_subqueries(keys, &has_refused_key))?;
    }
    refuse_if(rewriter.groups(select).unwrap_or_default().iter().any(is_refused))?;
    refuse_if(has_outside_subqueries(select, &has_refused_key))?;
    check_columns(outputs.iter().filter(|_| select.distinct == Some(Distinct::Distinct)))
}
