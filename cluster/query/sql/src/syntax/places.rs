//! Where calls stand in the text, carried through DataFusion's planner, which knows a function by its name only:
//! `datetrunc@2:8` is `datetrunc` at line 2, column 8. Two calls that are equal have different names then, so that only a
//! query that is refused anyway is planned with them.

use crate::error::Position;
use crate::syntax::visit::visit_expressions_mut;
use datafusion::sql::sqlparser::ast::{Expr, Ident, Query, Spanned};
use std::ops::ControlFlow;

/// Writes its place behind the name of every call.
pub fn mark(query: &mut Query) {
    let _: ControlFlow<()> = visit_expressions_mut(query, |expr| {
        if let Expr::Function(function) = expr
            && let start = function.name.span().start
            && start.line > 0
            && let [part] = function.name.0.as_slice()
            && let Some(name) = part.as_ident()
        {
            let marked = format!("{}@{}:{}", name.value, start.line, start.column);
            function.name = crate::syntax::rewrite::name_of(Ident { value: marked, ..name.clone() });
        }
        ControlFlow::Continue(())
    });
}

/// A name and the place behind it.
pub fn split(marked: &str) -> (&str, Option<Position>) {
    let found = marked.rsplit_once('@').and_then(|(name, place)| {
        let (line, column) = place.split_once(':')?;
        Some((name, Position { line: line.parse().ok()?, column: column.parse().ok()? }))
    });
    found.map_or((marked, None), |(name, place)| (name, Some(place)))
}
