//! Refuses statements that grow exponentially, before any of that growth happens.
//!
//! Planning copies the left operand of BETWEEN and similar forms, so the copies multiply where these forms nest.

use crate::checkpoint::too_large;
use crate::error::Result;
use crate::syntax::rewrite::rows::is_row;
use datafusion::sql::sqlparser::ast::{Expr, Query, Visit, Visitor};
use std::ops::ControlFlow;

/// The most copies of one operand, not counting the largest factor: one long list alone is not exponential.
const MAX_COPIES: usize = 256;

pub fn check(query: &Query) -> Result<()> {
    match query.visit(&mut Ancestors(Vec::new())) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => {
            Err(too_large(format_args!("{MAX_COPIES} copies of an operand of nested BETWEEN, IN, ANY, ALL or CASE")))
        }
    }
}

/// The operand that planning copies, and how often.
fn repeated(expr: &Expr) -> Option<(&Expr, usize)> {
    let is_constant = |expr: &Expr| match expr {
        Expr::UnaryOp { expr, .. } | Expr::Cast { expr, .. } => matches!(**expr, Expr::Value(_)),
        other => matches!(other, Expr::Value(_) | Expr::TypedString(_)),
    };
    Some(match expr {
        Expr::Between { expr, .. } => (expr, 2),
        Expr::InList { expr, list, .. } if !list.iter().all(is_constant) => (expr, list.len()),
        Expr::Case { operand: Some(operand), conditions, .. } => (operand, conditions.len()),
        Expr::AnyOp { left, right, .. } | Expr::AllOp { left, right, .. } => match right.as_ref() {
            Expr::Array(array) => (left, array.elem.len()),
            _ => (left, 4),
        },
        Expr::InSubquery { expr, .. } => (expr, 3),
        _ => return None,
    })
}

struct Ancestor {
    operand: Option<(*const Expr, usize)>,
    /// BETWEEN SYMMETRIC and comparisons of rows double all their operands.
    factor: usize,
    copies: usize,
    largest_factor: usize,
}

struct Ancestors(Vec<Ancestor>);

impl Visitor for Ancestors {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let (copies, largest_factor) = self.0.last().map_or((1, 1), |parent| {
            let own = parent.operand.filter(|(operand, _)| std::ptr::eq(*operand, expr));
            let factor = parent.factor * own.map_or(1, |(_, factor)| factor.max(1));
            (parent.copies * factor, parent.largest_factor.max(factor))
        });
        let operand = repeated(expr).map(|(operand, factor)| (std::ptr::from_ref(operand), factor));
        let is_symmetric = matches!(expr, Expr::Between { low, .. } if matches!(**low, Expr::Prefixed { .. }));
        let compares_rows = matches!(expr, Expr::BinaryOp { left, .. } if is_row(left));
        self.0.push(Ancestor {
            operand,
            factor: 1 + usize::from(is_symmetric || compares_rows),
            copies,
            largest_factor,
        });
        if copies / largest_factor > MAX_COPIES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.0.pop();
        ControlFlow::Continue(())
    }
}
