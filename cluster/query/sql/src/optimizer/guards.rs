//! Keeps DataFusion from evaluating what CASE, FILTER and COALESCE guard on rows for which it could fail.

use crate::analyzer::names::rewrite_keeping_names;
use crate::analyzer::outer_references::{is_repeatable, subquery_of};
use crate::checkpoint::copy;
use crate::error::{SqlError, external};
use crate::functions::calls::{BoundCall, is_coalesce};
use crate::optimizer::eager::exact::may_fail;
use crate::pushdown::convert::map_columns;
use crate::traverse::{Traverse, TraversePlan};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::expr::{AggregateFunction, ScalarFunction};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Case, Expr, ExprSchemable, LogicalPlan, lit};
use datafusion::scalar::ScalarValue;
use shard_plan::{Expr as Ir, Registry, Type};
use std::sync::Arc;

/// The earlier arguments of COALESCE are copied into a guard only up to this many nodes, since nesting doubles them.
const COPIED_NODES_MAX: usize = 256;

/// DataFusion computes all arguments of a call for all rows. This makes the guarded ones lazy.
pub fn guard_arguments(plan: LogicalPlan, registry: &Arc<Registry>) -> DfResult<LogicalPlan> {
    let guard = |mut expr: Expr| {
        let changed = match &mut expr {
            Expr::AggregateFunction(AggregateFunction { params, .. }) => {
                let keys = params.order_by.iter_mut().map(|key| &mut key.expr);
                guard_all(params.args.iter_mut().chain(keys), params.filter.as_deref())?
            }
            Expr::WindowFunction(call) => guard_all(call.params.args.iter_mut(), call.params.filter.as_deref())?,
            Expr::ScalarFunction(call) if is_coalesce(call) => guard_coalesce(call, registry)?,
            _ => false,
        };
        Ok(Transformed::new_transformed(expr, changed))
    };
    Ok(plan.rewrite_up(|node| rewrite_keeping_names(node, &guard))?.data)
}

/// The simplifier turns a boolean CASE into AND and OR, whose operands have no order. It leaves `CASE TRUE WHEN ...` alone.
pub fn keep_boolean_cases(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    if !node.expressions().iter().any(|expr| matches!(expr.exists(|e| Ok(matches!(e, Expr::Case(_)))), Ok(true))) {
        return Ok(Transformed::no(node));
    }
    let schema = merge_schema(&node.inputs());
    rewrite_keeping_names(node, &|mut expr| {
        let Expr::Case(case @ Case { expr: None, .. }) = &mut expr else { return Ok(Transformed::no(expr)) };
        let Some((_, first)) = case.when_then_expr.first() else { return Ok(Transformed::no(expr)) };
        let branches = case.when_then_expr.iter().flat_map(|(when, then)| [when, then]).chain(&case.else_expr);
        let mut guards = false;
        for guarded in branches.skip(1) {
            guards |= can_fail(guarded)?;
        }
        let keeps = guards && first.get_type(&schema)? == DataType::Boolean;
        case.expr = keeps.then(|| Box::new(lit(true)));
        Ok(Transformed::new_transformed(expr, keeps))
    })
}

/// Even a sum can overflow, so every call counts.
fn can_fail(expr: &Expr) -> DfResult<bool> {
    expr.exists(|e| Ok(matches!(e, Expr::ScalarFunction(_) | Expr::Cast(_)) || subquery_of(e).is_some()))
}

pub fn only_if(condition: Expr, value: Expr) -> Expr {
    Expr::Case(Case::new(None, vec![(Box::new(condition), Box::new(value))], None))
}

fn guard_all<'e>(args: impl Iterator<Item = &'e mut Expr>, condition: Option<&Expr>) -> DfResult<bool> {
    let Some(condition) = condition else { return Ok(false) };
    let mut changed = false;
    for arg in args {
        if can_fail(arg)? && is_repeatable(condition)? {
            (*arg, changed) = (only_if(copy(condition), std::mem::take(arg)), true);
        }
    }
    Ok(changed)
}

/// Gamay's evaluator is lazy, so the calls in later arguments move into the template of COALESCE.
fn guard_coalesce(call: &mut ScalarFunction, registry: &Arc<Registry>) -> DfResult<bool> {
    let Some(bound) = call.func.inner().downcast_ref::<BoundCall>() else { return Ok(false) };
    if !call.args.iter().skip(1).any(may_fail) {
        return Ok(false);
    }
    let (mut inputs, mut args, mut is_deterministic) = (Vec::new(), Vec::new(), true);
    for (position, arg) in call.args.iter().enumerate() {
        let first = inputs.len();
        args.push(inline(arg, &mut inputs, &mut is_deterministic));
        for input in inputs[first..].iter_mut().filter(|input| may_fail(input)) {
            *input = after_nulls(&call.args[..position], std::mem::take(input))?;
        }
    }
    let template = map_columns(&bound.template, &mut |index, ty| args.get(index as usize).map(|arg| arg.of_type(ty)));
    let template = template.ok_or_else(|| external(SqlError::planning("COALESCE lacks an argument")))?;
    *call = ScalarFunction::new_udf(BoundCall::udf("lazy_coalesce", template, is_deterministic, registry), inputs);
    Ok(true)
}

/// An argument inside a template.
enum Inlined {
    Call(Ir),
    /// The position of an expression that DataFusion evaluates.
    Input(u32),
}

impl Inlined {
    fn of_type(&self, ty: Type) -> Ir {
        match self {
            Inlined::Call(call) => call.clone(),
            Inlined::Input(index) => Ir::Column { index: *index, ty },
        }
    }
}

fn inline(expr: &Expr, inputs: &mut Vec<Expr>, is_deterministic: &mut bool) -> Inlined {
    if let Expr::ScalarFunction(call) = expr
        && let Some(bound) = call.func.inner().downcast_ref::<BoundCall>()
    {
        let args: Vec<_> = call.args.iter().map(|arg| inline(arg, inputs, is_deterministic)).collect();
        *is_deterministic &= !expr.is_volatile_node();
        let mut argument = |index: u32, ty| args.get(index as usize).map(|arg| arg.of_type(ty));
        if let Some(call) = map_columns(&bound.template, &mut argument) {
            return Inlined::Call(call);
        }
    }
    inputs.push(copy(expr));
    Inlined::Input(inputs.len() as u32 - 1)
}

/// The value where all earlier ones are NULL, if those can be evaluated again.
fn after_nulls(earlier: &[Expr], value: Expr) -> DfResult<Expr> {
    let (mut nodes, mut present) = (0, Vec::new());
    for expr in earlier {
        let is_large = expr.exists(|_| {
            nodes += 1;
            Ok(nodes > COPIED_NODES_MAX)
        })?;
        if is_large || !is_repeatable(expr)? {
            break;
        }
        present.push((copy(expr).is_not_null().into(), lit(ScalarValue::Null).into()));
    }
    Ok(if present.is_empty() { value } else { Expr::Case(Case::new(None, present, Some(value.into()))) })
}
