//! Gives different subqueries different names.
//!
//! DataFusion names a subquery `IN`, `EXISTS` or after its column, and refuses two aggregates, windows or group keys of
//! the same name.

use super::PARAM;
use super::expr::{call, number, take, text};
use crate::checkpoint::checkpoint;
use crate::syntax::visit::{visit_expressions, visit_expressions_mut};
use datafusion::sql::sqlparser::ast::{Expr, Query};
use datafusion::sql::sqlparser::tokenizer::Span;
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::ops::ControlFlow;

fn is_subquery(expr: &Expr) -> bool {
    matches!(expr, Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. })
}

/// Wraps each in a numbered parameter marker, which the analyzer drops from anything but a literal. Equal subqueries get
/// equal numbers, so that SELECT still finds its GROUP BY.
pub(super) fn number_subqueries(query: &mut Query) {
    let mut count = 0;
    let second = |expr: &Expr| {
        count += usize::from(is_subquery(expr));
        if count > 1 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    if visit_expressions(query, second).is_continue() {
        return;
    }
    let mut numbers: HashMap<u64, u32> = HashMap::new();
    let _ = visit_expressions_mut(query, |expr| {
        if is_subquery(expr) {
            checkpoint();
            let (hash, next) = (numbers.hasher().hash_one(&*expr), numbers.len() as u32);
            *expr =
                call(PARAM, vec![number(*numbers.entry(hash).or_insert(next)), text("+"), take(expr)], Span::empty());
        }
        ControlFlow::Continue(())
    });
}
