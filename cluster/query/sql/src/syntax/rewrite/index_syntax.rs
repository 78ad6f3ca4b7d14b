//! Syntax that comes with Pinot's indexes: `$ts$DAY` columns, spatial relations as conditions, and vector literals.

use super::expr::{call, number, take, text};
use crate::syntax::scope::{Aliases, Scope, resolve};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Spanned, UnaryOperator, Value,
};
use segfmt::side_index::GRANULARITIES;
use shard_plan::function::canonical_name;

/// Shorter vectors stay readable in plans.
const PACKED_DIMENSIONS_MIN: usize = 16;
const VECTOR_FUNCTIONS: [&str; 8] = [
    "vectorsimilarity",
    "vectorsimilarityradius",
    "cosinedistance",
    "innerproduct",
    "dotproduct",
    "l1distance",
    "l2distance",
    "euclideandistance",
];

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

/// [`relation_as_condition`] for each predicate of an aggregate's FILTER clause.
pub(super) fn relations_as_conditions(filter: &mut Expr) {
    let mut open = vec![filter];
    while let Some(expr) = open.pop() {
        relation_as_condition(expr);
        match expr {
            Expr::Nested(inner) | Expr::UnaryOp { op: UnaryOperator::Not, expr: inner } => open.push(&mut **inner),
            Expr::BinaryOp { left, op: BinaryOperator::And | BinaryOperator::Or, right } => {
                open.extend([&mut **left, &mut **right]);
            }
            _ => {}
        }
    }
}

/// Passes a long vector as one string, because planning an expression for each element takes longer than the search.
pub(super) fn pack_vectors(expr: &mut Expr) {
    let Expr::Function(function) = expr else { return };
    let FunctionArguments::List(list) = &mut function.args else { return };
    for argument in &mut list.args {
        if let FunctionArg::Unnamed(FunctionArgExpr::Expr(vector)) = argument
            && let Expr::Array(array) = &*vector
            && array.elem.len() >= PACKED_DIMENSIONS_MIN
            && VECTOR_FUNCTIONS.contains(&canonical_name(&function.name.to_string()).as_str())
            && array.elem.iter().all(is_number)
        {
            let numbers: Vec<String> = array.elem.iter().map(Expr::to_string).collect();
            *vector = call("split", vec![text(&numbers.join(",")), text(",")], function.name.span());
        }
    }
}

fn is_number(expr: &Expr) -> bool {
    let unsigned = if let Expr::UnaryOp { op: UnaryOperator::Minus, expr } = expr { &**expr } else { expr };
    matches!(unsigned, Expr::Value(literal) if matches!(literal.value, Value::Number(_, false)))
}
