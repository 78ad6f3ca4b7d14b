//! What may be computed of rows that a join would leave out: values that cannot fail, and how large they get.

use crate::functions::calls::BoundCall;
use crate::traverse::Traverse;
use crate::typing::scalar_of;
use datafusion::common::Column;
use datafusion::logical_expr::Expr;
use shard_plan::{Expr as Ir, Scalar, Type};

/// Functions that have a value for any argument. (Of integers only one that is too large has none.)
#[rustfmt::skip]
const NEVER_FAIL: &[&str] = &[
    "plus", "minus", "times", "negate", "abs", "coalesce", "greatest", "least", "upper", "lower", "length", "substr",
    "left", "right", "concat", "trim", "ltrim", "rtrim", "datetrunc", "year", "quarter", "month", "week", "dayofyear", "day",
    "dayofweek", "hour", "minute", "second",
];

/// Below the largest LONG by more than the rounding of an estimate.
const LONG_RESULT_MAX: f64 = 9e18;

/// Whether a value may be an error, as that of a cast: a row without a partner must not cause one.
pub fn may_fail(expr: &Expr) -> bool {
    // Unlike `None`, an infinite bound lets the range of INT pass through nested calls, such as a cast to LONG.
    has_fallible_part(expr, true) || has_overflow(expr, true, &|_| Some(f64::INFINITY))
}

/// The same for errors other than an integer overflow.
pub fn may_fail_without_overflow(expr: &Expr) -> bool {
    has_fallible_part(expr, true)
}

/// The same without what is computed of constants and parameters alone, which fails for all rows or none.
pub fn may_fail_for_some_rows(expr: &Expr) -> bool {
    has_fallible_part(expr, false) || may_overflow(expr, &|_| None)
}

/// Whether integer arithmetic may overflow for some rows, given the largest magnitudes of the columns.
pub fn may_overflow(expr: &Expr, column: &dyn Fn(&Column) -> Option<f64>) -> bool {
    has_overflow(expr, false, column)
}

fn has_overflow(expr: &Expr, counts_constants: bool, column: &dyn Fn(&Column) -> Option<f64>) -> bool {
    let overflows = |e: &Expr| {
        let Expr::ScalarFunction(call) = e else { return false };
        let Some(bound) = call.func.inner().downcast_ref::<BoundCall>() else { return false };
        let mut overflows = false;
        bound.template.walk(&mut |part| {
            if let Ir::Call { function, ty: ty @ (Type::INT | Type::LONG | Type::TIMESTAMP), .. } = part
                && matches!(function.as_str(), "plus" | "minus" | "times" | "negate" | "abs")
                && !overflows
                && (counts_constants || e.any_column_refs() && !part.columns().is_empty())
            {
                let args: Vec<f64> = call.args.iter().map(|arg| largest(arg, column).unwrap_or(f64::INFINITY)).collect();
                let limit = if *ty == Type::INT { f64::from(i32::MAX) } else { LONG_RESULT_MAX };
                overflows = !of_template(part, &args).is_some_and(|largest| largest <= limit);
            }
        });
        overflows
    };
    expr.exists(|e| Ok(overflows(e))).unwrap_or(true)
}

fn has_fallible_part(expr: &Expr, counts_constants: bool) -> bool {
    let reads_column = |part: &Ir| {
        let mut has_column = false;
        part.walk(&mut |operand| has_column |= matches!(operand, Ir::Column { .. }));
        has_column
    };
    let fails = |e: &Expr| match e {
        Expr::ScalarFunction(_) | Expr::Cast(_) if !counts_constants && !e.any_column_refs() => false,
        Expr::ScalarFunction(call) => call.func.inner().downcast_ref::<BoundCall>().is_none_or(|bound| {
            let varies = |index: &u32| call.args.get(*index as usize).is_none_or(Expr::any_column_refs);
            let mut fails = false;
            bound.template.walk(&mut |part| {
                fails |= match part {
                    Ir::Cast { expr, to, lenient } => !lenient && !widens(expr.ty(), *to),
                    // A negative length is an error.
                    Ir::Call { function, args, .. } if function == "substring" => {
                        args.get(2).is_some_and(|length| length.columns().iter().any(varies))
                    }
                    Ir::Call { function, .. } => !NEVER_FAIL.contains(&function.as_str()),
                    _ => false,
                } && (counts_constants || reads_column(part))
            });
            fails
        }),
        Expr::Cast(_) => true,
        _ => false,
    };
    expr.exists(|e| Ok(fails(e))).unwrap_or(true)
}

fn widens(from: Type, to: Type) -> bool {
    let fits = match to {
        Type::STRING => !from.multi,
        Type::DOUBLE => from.is_integer() || from == Type::FLOAT,
        Type::LONG => from.is_integer() || from == Type::TIMESTAMP,
        Type::BIG_DECIMAL => from.is_integer(),
        _ => false,
    };
    from == to || fits
}

/// The number that is farthest from zero among an integer expression's values, as far as those of its columns are known.
pub fn largest(expr: &Expr, column: &dyn Fn(&Column) -> Option<f64>) -> Option<f64> {
    match expr {
        Expr::Column(name) => column(name),
        Expr::Literal(value, _) => of_literal(&scalar_of(value)?),
        Expr::ScalarFunction(call) => {
            let args = call.args.iter().map(|arg| largest(arg, column)).collect::<Option<Vec<_>>>()?;
            of_template(&call.func.inner().downcast_ref::<BoundCall>()?.template, &args)
        }
        _ => None,
    }
}

fn of_literal(value: &Scalar) -> Option<f64> {
    match value {
        Scalar::Int(v) => Some(f64::from(*v).abs()),
        Scalar::Long(v) => Some((*v as f64).abs()),
        _ => None,
    }
}

fn of_template(template: &Ir, args: &[f64]) -> Option<f64> {
    match template {
        Ir::Column { index, ty: Type::INT } => args.get(*index as usize).map(|arg| arg.min(-f64::from(i32::MIN))),
        Ir::Column { index, .. } => args.get(*index as usize).copied(),
        Ir::Literal(value) => of_literal(value),
        Ir::Cast { expr, to: Type::LONG, .. } => of_template(expr, args),
        Ir::Call { function, args: parts, .. } => {
            let parts = parts.iter().map(|part| of_template(part, args)).collect::<Option<Vec<_>>>()?;
            match function.as_str() {
                "plus" | "minus" | "negate" | "abs" => Some(parts.iter().sum()),
                "times" => Some(parts.iter().product()),
                _ => None,
            }
        }
        _ => None,
    }
}
