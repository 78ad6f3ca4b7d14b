//! Queries that keep some rows of an order, as QUALIFY: `ORDER BY k FETCH FIRST n ROWS WITH TIES` is `QUALIFY RANK() OVER (ORDER BY k)
//! <= n ORDER BY k`.

use super::expr::call;
use super::quantified::binary;
use crate::checkpoint::copy;
use crate::error::{Result, SqlError};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Distinct, Expr, OrderByExpr, OrderByKind, Query, SelectItem, SetExpr, Spanned, Value, WindowSpec,
    WindowType,
};
use datafusion::sql::sqlparser::tokenizer::Span;

/// Whether the query's FETCH keeps ties: it has a limit then, though no LIMIT.
pub fn keeps_ties(query: &Query) -> bool {
    query.fetch.as_ref().is_some_and(|fetch| fetch.with_ties)
}

pub fn as_rank(query: &mut Query) -> Result<()> {
    if !keeps_ties(query) {
        return Ok(());
    }
    let refused = |what: &str| Err(SqlError::validation(format!("FETCH ... WITH TIES {what}")));
    let Some(fetch) = query.fetch.take() else { return Ok(()) };
    if fetch.percent || query.limit_clause.is_some() {
        return refused("takes neither PERCENT nor LIMIT nor OFFSET");
    }
    let keys = match query.order_by.as_ref().map(|order| &order.kind) {
        Some(OrderByKind::Expressions(keys)) => keys.clone(),
        _ => return refused("needs an ORDER BY"),
    };
    let SetExpr::Select(select) = query.body.as_mut() else {
        return refused("works on a SELECT, not on a set operation; write it into a subquery");
    };
    if select.distinct.is_some() || select.qualify.is_some() {
        return refused("works with neither DISTINCT nor QUALIFY; write it into a subquery");
    }
    let quantity = fetch.quantity.unwrap_or_else(|| Expr::value(Value::Number("1".to_owned(), false)));
    let rank = over("rank", Vec::new(), keys, &select.projection, quantity.span());
    select.qualify = Some(binary(rank, BinaryOperator::LtEq, quantity));
    Ok(())
}

/// `SELECT DISTINCT ON (a) ... ORDER BY a, b` as `SELECT ... QUALIFY ROW_NUMBER() OVER (PARTITION BY a ORDER BY a, b) = 1 ORDER BY a, b`.
pub fn distinct_on(query: &mut Query) -> Result<()> {
    let keys = match query.order_by.as_ref().map(|order| &order.kind) {
        Some(OrderByKind::Expressions(keys)) => keys.clone(),
        _ => Vec::new(),
    };
    let SetExpr::Select(select) = query.body.as_mut() else { return Ok(()) };
    if !matches!(select.distinct, Some(Distinct::On(_))) {
        return Ok(());
    }
    if select.qualify.is_some() {
        return Err(SqlError::validation("DISTINCT ON works without QUALIFY; write it into a subquery"));
    }
    let Some(Distinct::On(columns)) = select.distinct.take() else { return Ok(()) };
    let one = Expr::value(Value::Number("1".to_owned(), false));
    let number = over("row_number", columns, keys, &select.projection, one.span());
    select.qualify = Some(binary(number, BinaryOperator::Eq, one));
    Ok(())
}

/// A window function whose keys may be ordinals and aliases.
fn over(
    name: &str,
    mut partition_by: Vec<Expr>,
    mut order_by: Vec<OrderByExpr>,
    items: &[SelectItem],
    span: Span,
) -> Expr {
    for key in partition_by.iter_mut().chain(order_by.iter_mut().map(|key| &mut key.expr)) {
        if let Some(selected) = selected(key, items) {
            *key = copy(selected);
        }
    }
    let window = WindowSpec { window_name: None, partition_by, order_by, window_frame: None };
    let mut written = call(name, Vec::new(), span);
    if let Expr::Function(function) = &mut written {
        function.over = Some(WindowType::WindowSpec(window));
    }
    written
}

/// What an ordinal or an alias stands for.
pub fn selected<'s>(key: &Expr, items: &'s [SelectItem]) -> Option<&'s Expr> {
    match key {
        Expr::Value(value) => {
            let Value::Number(digits, _) = &value.value else { return None };
            match items.get(digits.parse::<usize>().ok()?.checked_sub(1)?)? {
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
                _ => None,
            }
        }
        Expr::Identifier(name) => items.iter().find_map(|item| match item {
            SelectItem::ExprWithAlias { expr, alias } if alias.value.eq_ignore_ascii_case(&name.value) => Some(expr),
            _ => None,
        }),
        _ => None,
    }
}
