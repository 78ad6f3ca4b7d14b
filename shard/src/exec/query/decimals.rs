//! The arguments of aggregates that can be evaluated as scaled integers.

use crate::exec::column::decimals::DecimalExpr;
use shard_plan::{AggregateCall, Expr, Registry, Scalar};

#[derive(Debug)]
pub(crate) struct DecimalArgument {
    pub expr: DecimalExpr,
    pub columns: Vec<usize>,
    /// `expr` applies only to the rows that meet the aggregate's FILTER or CASE condition.
    pub is_conditional: bool,
}

impl DecimalArgument {
    pub fn of(call: &AggregateCall, registry: &Registry, params: &[Scalar]) -> Option<DecimalArgument> {
        let ("sum" | "sum0" | "sumprecision" | "avg" | "min" | "max", [argument]) =
            (call.function.as_str(), call.args.as_slice())
        else {
            return None;
        };
        let (value, is_conditional) = match argument {
            Expr::Case { branches, .. } if call.filter.is_none() && branches.len() == 1 => (&branches[0].1, true),
            value => (value, call.filter.is_some()),
        };
        let expr = DecimalExpr::compile(value, registry, params)?;
        Some(DecimalArgument { columns: expr.columns(), expr, is_conditional })
    }
}
