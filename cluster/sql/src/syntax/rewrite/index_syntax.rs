//! Syntax that comes with Pinot's indexes: `$ts$DAY` columns, and spatial relations as conditions.

use super::expr::{call, number, take, text};
use crate::syntax::scope::{Aliases, Scope, resolve};
use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Ident};
use segfmt::side_index::GRANULARITIES;
use shard_plan::function::canonical_name;

/// `$ts$DAY` is `dateTrunc('DAY', ts)`, unless a column or alias has that name.
pub(super) fn truncated_column(scopes: &[Scope], expr: &Expr, aliases: Aliases) -> Option<Expr> {
    let parts = match expr {
        Expr::Identifier(name) => std::slice::from_ref(name),
        Expr::CompoundIdentifier(parts) => parts.as_slice(),
        _ => return None,
    };
    let (name, qualifiers) = parts.split_last()?;
    let (column, unit) = name.value.strip_prefix('$')?.rsplit_once('$')?;
    let unit = GRANULARITIES.into_iter().find(|known| known.eq_ignore_ascii_case(unit))?;
    resolve(scopes, parts, aliases).err()?;
    let column = [qualifiers, &[Ident { value: column.to_owned(), ..name.clone() }]].concat();
    Some(call("datetrunc", vec![text(unit), resolve(scopes, &column, Aliases::None).ok()?], name.span))
}

/// These functions return 1 or 0, and Pinot also accepts them bare in a WHERE clause.
pub(super) fn relation_as_condition(expr: &mut Expr) {
    if let Expr::Function(function) = expr
        && matches!(canonical_name(&function.name.to_string()).as_str(), "stcontains" | "stwithin" | "stequals")
    {
        *expr = Expr::BinaryOp { left: Box::new(take(expr)), op: BinaryOperator::Eq, right: Box::new(number(1)) };
    }
}
