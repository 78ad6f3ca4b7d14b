//! Aggregates and windows: the named ones become bound ones, their arguments get the types that those take.

use super::Lowering;
use crate::error::{Result, SqlError};
use crate::functions::aggregates::{BoundAggregate, NamedAggregate};
use crate::functions::exclusion;
use datafusion::logical_expr::expr::{AggregateFunction, WindowFunction};
use datafusion::logical_expr::{AggregateUDF, Expr, WindowFunctionDefinition};
use shard_plan::Type;
use std::sync::Arc;

impl Lowering<'_> {
    pub(super) fn aggregate(&self, mut function: AggregateFunction) -> Result<Expr> {
        let Some(named) = function.func.inner().downcast_ref::<NamedAggregate>() else {
            return Ok(Expr::AggregateFunction(function));
        };
        let (func, args) = self.bound_aggregate(named, std::mem::take(&mut function.params.args))?;
        if let Some(filter) = function.params.filter.take() {
            function.params.filter = Some(Box::new(self.boolean(*filter, "FILTER")?));
        }
        (function.func, function.params.args) = (func, args);
        Ok(Expr::AggregateFunction(function))
    }

    fn bound_aggregate(&self, named: &NamedAggregate, args: Vec<Expr>) -> Result<(Arc<AggregateUDF>, Vec<Expr>)> {
        let args = args.into_iter().map(|a| self.typed(a)).collect::<Result<Vec<_>>>()?;
        let types: Vec<_> = args.iter().map(|arg| arg.ty).collect();
        let bound = BoundAggregate::udaf(named, &named.argument_types(&types))?;
        if named.counts_rows {
            return Ok((bound, args.into_iter().map(|a| a.expr).collect()));
        }
        let wanted = match bound.inner().downcast_ref::<BoundAggregate>() {
            Some(bound) => bound.args.clone(),
            None => return Err(SqlError::planning("an aggregate was bound to something else")),
        };
        let args = args.into_iter().zip(wanted).map(|(arg, ty)| self.cast(arg, ty)).collect::<Result<Vec<_>>>()?;
        Ok((bound, args))
    }

    pub(super) fn window(&self, mut function: WindowFunction) -> Result<Expr> {
        if let WindowFunctionDefinition::AggregateUDF(udaf) = &function.fun
            && let Some(named) = udaf.inner().downcast_ref::<NamedAggregate>()
        {
            let (func, args) = self.bound_aggregate(named, std::mem::take(&mut function.params.args))?;
            (function.fun, function.params.args) = (WindowFunctionDefinition::AggregateUDF(func), args);
        }
        if let Some(filter) = function.params.filter.take() {
            function.params.filter = Some(Box::new(self.boolean(*filter, "FILTER")?));
        }
        if let (name @ ("lag" | "lead"), [_, constants @ ..]) = (function.fun.name(), function.params.args.as_slice())
            && constants.iter().any(Expr::any_column_refs)
        {
            return Err(SqlError::validation(format!(
                "the offset and the default of {name} must be constants; for a default from a column, use COALESCE or CASE \
                 around the call"
            )));
        }
        // DataFusion would take the bytes of a default value for those of a BIG_DECIMAL.
        if let ("lag" | "lead", [value, _, default]) = (function.fun.name(), function.params.args.as_mut_slice())
            && self.typed(value.clone())?.ty == Some(Type::BIG_DECIMAL)
        {
            *default = self.cast(self.typed(default.clone())?, Type::BIG_DECIMAL)?;
        }
        exclusion::apply(&mut function)?;
        Ok(Expr::WindowFunction(Box::new(function)))
    }
}
