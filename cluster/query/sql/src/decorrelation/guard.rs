//! The conditions under which CASE and COALESCE evaluate a subquery.

use super::build::{filter, if_else};
use super::dependent_join::as_equality;
use crate::analyzer::outer_references::has_subquery;
use crate::checkpoint::checkpoint;
use crate::optimizer::eager::exact::may_fail;
use crate::optimizer::guards::only_if;
use datafusion::common::Result as DfResult;
use datafusion::logical_expr::{Expr, LogicalPlan, binary_expr, lit};

#[derive(Clone, Default)]
pub struct Guard {
    /// Each condition, and whether it must hold.
    steps: Vec<(Expr, bool)>,
    /// A condition could not be repeated. Later ones are left out too, since it may protect them.
    is_cut_short: bool,
}

impl Guard {
    pub fn and(&self, condition: &Expr, holds: bool) -> DfResult<Guard> {
        checkpoint();
        let mut guard = self.clone();
        guard.is_cut_short |= condition.is_volatile() || has_subquery(condition)?;
        if !guard.is_cut_short {
            guard.steps.push((condition.clone(), holds));
        }
        Ok(guard)
    }

    fn predicate(&self) -> Option<Expr> {
        let step = |rest: Expr, (condition, holds): &(Expr, bool)| match holds {
            true => if_else(condition.clone(), rest, lit(false)),
            false => if_else(condition.clone(), lit(false), rest),
        };
        (!self.steps.is_empty()).then(|| self.steps.iter().rev().fold(lit(true), step))
    }

    pub fn apply(&self, rows: &LogicalPlan) -> DfResult<LogicalPlan> {
        filter(rows.clone(), self.predicate().into_iter().collect())
    }

    /// The value, or NULL for the rows that must not evaluate it.
    pub fn value(&self, value: Expr, fails: bool) -> Expr {
        match self.predicate().filter(|_| fails) {
            Some(predicate) => only_if(predicate, value),
            None => value,
        }
    }

    /// A join condition over the outer rows, which `resolve` makes of outer references. An equality stays a join key.
    pub fn condition(&self, condition: Expr, resolve: impl Fn(Expr) -> DfResult<Expr>) -> DfResult<Expr> {
        if let Some((inner, op, outer)) = as_equality(&condition) {
            return Ok(binary_expr(inner.clone(), op, self.value(resolve(outer.clone())?, may_fail(outer))));
        }
        let fails = may_fail(&condition);
        Ok(self.value(resolve(condition)?, fails))
    }
}
