//! PostgreSQL keeps the order of a sorted subquery. In its dialect, what depends on that order gets the sort keys as its own.

use super::Rewriter;
use super::expr::number;
use super::query::OutputName;
use crate::error::{Result, SqlError};
use crate::syntax::scope::Relation;
use cluster_types::Dialect;
use datafusion::sql::sqlparser::ast::{
    DuplicateTreatment, Expr, Function, FunctionArgumentClause, FunctionArguments, OrderBy, OrderByExpr, OrderByKind,
    OrderByOptions, SelectItem, WindowSpec, WindowType,
};

/// A query's sort keys, as positions of its columns. `None` for a key that it does not select.
pub(super) type RowOrder = Vec<Option<(usize, OrderByOptions)>>;

/// The output column that a rewritten sort key stands for.
pub(super) fn position(key: &Expr, outputs: &[OutputName], items: &[SelectItem]) -> Option<usize> {
    match key {
        Expr::Value(value) => value.to_string().parse::<usize>().ok()?.checked_sub(1).filter(|at| *at < outputs.len()),
        Expr::Identifier(name) => outputs.iter().position(|output| output.internal == name.value),
        _ => items.iter().position(|item| matches!(item, SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } if expr == key)),
    }
}

pub(super) fn of_keys<'k>(
    keys: impl Iterator<Item = Option<&'k OrderByExpr>>,
    outputs: &[OutputName],
    items: &[SelectItem],
) -> RowOrder {
    keys.map(|key| Some((position(&key?.expr, outputs, items)?, key?.options))).collect()
}

/// The order of a subquery, as seen from the query around it.
pub(super) fn keys(order: &RowOrder, relation: &Relation) -> Vec<Option<OrderByExpr>> {
    let key = |(at, options): (usize, OrderByOptions)| {
        Some(OrderByExpr { expr: relation.columns.get(at)?.qualified(relation), options, with_fill: None })
    };
    order.iter().map(|column| column.and_then(key)).collect()
}

impl Rewriter<'_> {
    /// For the SELECT that was rewritten last.
    pub(super) fn inherited_order_by(&mut self) -> Option<OrderBy> {
        let key = |(at, options): (usize, OrderByOptions)| OrderByExpr {
            expr: number(at as u32 + 1),
            options,
            with_fill: None,
        };
        let keys: Vec<_> = self.row_order.iter().map_while(|column| column.map(key)).collect();
        if keys.is_empty() || self.dialect != Dialect::Postgres {
            return None;
        }
        self.note_difference("the order of a sorted subquery");
        Some(OrderBy { kind: OrderByKind::Expressions(keys), interpolate: None })
    }

    /// For a window function that ignores its frame, and is not rewritten yet.
    pub(super) fn inherit_window_order(&mut self, call: &mut Expr) -> Result<()> {
        let order =
            self.scopes.last().filter(|scope| !scope.is_grouped).into_iter().flat_map(|scope| &scope.input_order);
        let keys: Vec<OrderByExpr> = order.map_while(Option::clone).collect();
        if let Expr::Function(Function { over: Some(window), .. }) = call
            && !keys.is_empty()
        {
            let spec = self.written_window(window)?;
            if spec.order_by.is_empty() && spec.window_frame.is_none() {
                self.note_difference("the order of a sorted subquery");
                *window = WindowType::WindowSpec(WindowSpec { order_by: keys, ..spec });
            }
        }
        Ok(())
    }

    fn written_window(&self, window: &WindowType) -> Result<WindowSpec> {
        match window {
            WindowType::WindowSpec(spec) => self.whole_window(spec.clone()),
            WindowType::NamedWindow(name) => self.named_window(name),
        }
    }

    /// For `array_agg` or `string_agg`, when it is not rewritten yet.
    pub(super) fn inherit_order(&mut self, name: &str, call: &mut Expr) -> Result<()> {
        let Expr::Function(Function { args: FunctionArguments::List(list), over, within_group, .. }) = call else {
            return Ok(());
        };
        let order = self.scopes.last().map(|scope| scope.input_order.clone()).unwrap_or_default();
        let has_own_order = match over {
            Some(window) => !self.written_window(window)?.order_by.is_empty(),
            None => !list.clauses.is_empty() || !within_group.is_empty(),
        };
        if order.is_empty() || has_own_order || list.duplicate_treatment == Some(DuplicateTreatment::Distinct) {
            return Ok(());
        }
        self.note_difference(&format!("{name} over a sorted subquery"));
        let Some(keys) = order.into_iter().collect::<Option<Vec<_>>>().filter(|_| over.is_none()) else {
            return Err(SqlError::validation(format!(
                "{name} cannot keep the order of this subquery; select its sort keys, and repeat the ORDER BY in the call or its window"
            )));
        };
        list.clauses.push(FunctionArgumentClause::OrderBy(keys));
        Ok(())
    }
}
