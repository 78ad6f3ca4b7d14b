//! The share of rows that a predicate keeps.

use crate::optimizer::estimate::{ColumnEstimate, DEFAULT_SELECTIVITY, Estimate};
use shard_plan::limits::{FOLDING_WORK, with_work_limit};
use shard_plan::{BoundExpr, CompareOp, Expr, Registry, Scalar};
use std::collections::BTreeMap;

/// Of a pattern, or an equality with a computed value.
const MATCH_SELECTIVITY: f64 = 0.1;
const NULL_SELECTIVITY: f64 = 0.05;

pub struct Selectivity<'a> {
    pub input: &'a Estimate,
    pub registry: &'a Registry,
    /// The values with which the statement is first planned.
    pub params: &'a [Scalar],
}

impl Selectivity<'_> {
    pub fn of(&self, predicate: &Expr) -> f64 {
        let unless = |negated: bool, share: f64| if negated { 1.0 - share } else { share };
        let share = match predicate {
            Expr::And(parts) => self.of_all(parts),
            Expr::Or(parts) => 1.0 - parts.iter().map(|part| 1.0 - self.of(part)).product::<f64>(),
            Expr::Not(inner) => 1.0 - self.of(inner),
            Expr::Compare { op: op @ (CompareOp::Eq | CompareOp::NotEq), left, right } => {
                let distinct = [left, right].into_iter().filter_map(|side| Some(self.column(side)?.1.distinct));
                unless(*op == CompareOp::NotEq, distinct.reduce(f64::max).map_or(MATCH_SELECTIVITY, f64::recip))
            }
            Expr::Compare { .. } => self.interval(predicate).map_or(DEFAULT_SELECTIVITY, |(_, from, to)| to - from),
            Expr::In { expr, list, negated } => match (self.column(expr), self.value(list)) {
                (Some((_, column)), Some(Scalar::List(_, values))) => {
                    unless(*negated, (values.len() as f64 / column.distinct).min(1.0))
                }
                _ => unless(*negated, DEFAULT_SELECTIVITY),
            },
            Expr::Like { negated, .. } => unless(*negated, MATCH_SELECTIVITY),
            Expr::IsNull { negated: true, .. } => 1.0,
            Expr::IsNull { negated: false, .. } => NULL_SELECTIVITY,
            _ => DEFAULT_SELECTIVITY,
        };
        share.clamp(0.0, 1.0)
    }

    /// Two bounds on one column are one interval, not two independent conditions.
    fn of_all(&self, parts: &[Expr]) -> f64 {
        let (mut share, mut intervals) = (1.0, BTreeMap::new());
        for part in parts {
            match self.interval(part) {
                Some((column, from, to)) => {
                    let known: &mut (f64, f64) = intervals.entry(column).or_insert((0.0, 1.0));
                    *known = (known.0.max(from), known.1.min(to));
                }
                None => share *= self.of(part),
            }
        }
        let width = |(column, (from, to)): (usize, (f64, f64))| {
            (to - from).max(self.input.column(Some(column)).distinct.recip())
        };
        share * intervals.into_iter().map(width).product::<f64>()
    }

    /// The column of an inequality, and the part of its range, from 0 to 1, that passes.
    fn interval(&self, predicate: &Expr) -> Option<(usize, f64, f64)> {
        let Expr::Compare { op, left, right } = predicate else { return None };
        let is_less = match op {
            CompareOp::Lt | CompareOp::LtEq => true,
            CompareOp::Gt | CompareOp::GtEq => false,
            CompareOp::Eq | CompareOp::NotEq => return None,
        };
        let ((index, column), bound, is_upper) = match self.column(left) {
            Some(column) => (column, right, is_less),
            None => (self.column(right)?, left, !is_less),
        };
        let bound = match self.value(bound)? {
            Scalar::Int(value) => f64::from(value),
            Scalar::Long(value) | Scalar::Timestamp(value) => value as f64,
            Scalar::Double(value) if value.is_finite() => value,
            _ => return None,
        };
        let (min, max) = column.range.filter(|(min, max)| min < max)?;
        let at = ((bound - min) / (max - min)).clamp(0.0, 1.0);
        Some(if is_upper { (index, 0.0, at) } else { (index, at, 1.0) })
    }

    fn column(&self, expr: &Expr) -> Option<(usize, ColumnEstimate)> {
        match expr {
            Expr::Column { index, .. } => Some((*index as usize, *self.input.columns.get(*index as usize)?)),
            Expr::Cast { expr, .. } => self.column(expr),
            _ => None,
        }
    }

    /// The value of an expression of literals and parameters.
    fn value(&self, expr: &Expr) -> Option<Scalar> {
        match expr {
            Expr::Literal(value) => Some(value.clone()),
            Expr::Param { index, .. } => self.params.get(*index as usize).cloned(),
            _ if !expr.columns().is_empty() => None,
            _ => with_work_limit(FOLDING_WORK, || BoundExpr::bind(expr, self.registry, self.params))
                .ok()?
                .constant()
                .cloned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shard_plan::Type;

    #[test]
    fn shares_are_those_of_a_uniform_column() {
        let column = ColumnEstimate { distinct: 1000.0, table_rows: 1e6, range: Some((0.0, 1000.0)) };
        let input = Estimate { rows: 1e6, columns: vec![column] };
        let compare = |op, right| {
            let left = Box::new(Expr::Column { index: 0, ty: Type::INT });
            Expr::Compare { op, left, right: Box::new(right) }
        };
        let with = |op, value| compare(op, Expr::Literal(Scalar::Int(value)));
        for (predicate, expected) in [
            (with(CompareOp::Eq, 5), 0.001),
            (with(CompareOp::Lt, 250), 0.25),
            (with(CompareOp::Gt, 5000), 0.0),
            (Expr::And(vec![with(CompareOp::GtEq, 400), with(CompareOp::Lt, 500)]), 0.1),
            (compare(CompareOp::Gt, Expr::Param { index: 0, ty: Type::INT }), 0.2),
        ] {
            let share =
                Selectivity { input: &input, registry: &Registry::empty(), params: &[Scalar::Int(800)] }.of(&predicate);
            assert!((share - expected).abs() < 1e-9, "{predicate:?}: {share}");
        }
    }
}
