//! Expression helpers shared by all operators: rewriting, constant folding and comparisons with literals.

use arrow_array::ArrayRef;
use arrow_schema::DataType as ArrowType;
use segfmt::value::normalize_f64;
use segfmt::{DataType, ScalarRef};
use shard_plan::limits;
use shard_plan::{AggregateCall, BoundExpr, CompareOp, Expr, Output, Registry, Scalar, Type, scalar_at};

/// Dictionary entries evaluated between two looks at the clock.
pub(crate) const EVALUATED: u32 = 256;

/// A copy of an expression in which `change` replaced nodes, parents first.
pub(crate) fn rewrite(expr: &Expr, change: &dyn Fn(&Expr) -> Option<Expr>) -> Expr {
    if let Some(changed) = change(expr) {
        return changed;
    }
    let one = |e: &Expr| Box::new(rewrite(e, change));
    let many = |es: &[Expr]| es.iter().map(|e| rewrite(e, change)).collect::<Vec<_>>();
    match expr {
        Expr::Column { .. } | Expr::Literal(_) | Expr::Param { .. } | Expr::Element { .. } => expr.clone(),
        Expr::Compare { op, left, right } => Expr::Compare { op: *op, left: one(left), right: one(right) },
        Expr::In { expr, list, negated } => Expr::In { expr: one(expr), list: one(list), negated: *negated },
        Expr::Like { expr, pattern, escape, insensitive, negated } => Expr::Like {
            expr: one(expr),
            pattern: pattern.clone(),
            escape: *escape,
            insensitive: *insensitive,
            negated: *negated,
        },
        Expr::And(parts) => Expr::And(many(parts)),
        Expr::Or(parts) => Expr::Or(many(parts)),
        Expr::Not(expr) => Expr::Not(one(expr)),
        Expr::IsNull { expr, negated } => Expr::IsNull { expr: one(expr), negated: *negated },
        Expr::IsDistinct { left, right, negated } => {
            Expr::IsDistinct { left: one(left), right: one(right), negated: *negated }
        }
        // The element belongs to this quantifier: what is replaced outside is replaced in the list only.
        Expr::Quantified { all, list, predicate } => {
            Expr::Quantified { all: *all, list: one(list), predicate: one(predicate) }
        }
        Expr::Case { branches, otherwise, ty } => Expr::Case {
            branches: branches.iter().map(|(w, t)| (rewrite(w, change), rewrite(t, change))).collect(),
            otherwise: otherwise.as_deref().map(one),
            ty: *ty,
        },
        Expr::Cast { expr, to, lenient } => Expr::Cast { expr: one(expr), to: *to, lenient: *lenient },
        Expr::Call { function, version, args, ty } => {
            Expr::Call { function: function.clone(), version: *version, args: many(args), ty: *ty }
        }
    }
}

/// [`rewrite`] for each expression of an output.
pub(crate) fn rewrite_output(output: &Output, change: &dyn Fn(&Expr) -> Option<Expr>) -> Output {
    let all = |exprs: &[Expr]| exprs.iter().map(|expr| rewrite(expr, change)).collect();
    match output {
        Output::Rows { exprs, order, limit } => Output::Rows { exprs: all(exprs), order: order.clone(), limit: *limit },
        Output::Groups { keys, aggregates, limit } => {
            let call = |call: &AggregateCall| AggregateCall {
                args: all(&call.args),
                filter: call.filter.as_ref().map(|filter| rewrite(filter, change)),
                ..call.clone()
            };
            Output::Groups { keys: all(keys), aggregates: aggregates.iter().map(call).collect(), limit: *limit }
        }
    }
}

/// A value in its storage class.
pub(crate) fn stored_form(value: &Scalar) -> Option<ScalarRef<'_>> {
    Some(match value {
        Scalar::Int(v) => ScalarRef::Int(i64::from(*v)),
        Scalar::Long(v) | Scalar::Timestamp(v) => ScalarRef::Int(*v),
        Scalar::Boolean(v) => ScalarRef::Int(i64::from(*v)),
        Scalar::Float(v) => ScalarRef::Float(normalize_f64(f64::from(*v))),
        Scalar::Double(v) => ScalarRef::Float(normalize_f64(*v)),
        Scalar::String(v) | Scalar::Json(v) => ScalarRef::Bytes(v.as_bytes()),
        Scalar::BigDecimal(v) | Scalar::Bytes(v) => ScalarRef::Bytes(v),
        Scalar::Null(_) | Scalar::List(..) => return None,
    })
}

/// Like `==`, but NaN equals itself.
pub(crate) fn is_identical(a: &Scalar, b: &Scalar) -> bool {
    match (a, b) {
        (Scalar::Float(a), Scalar::Float(b)) => a.to_bits() == b.to_bits(),
        (Scalar::Double(a), Scalar::Double(b)) => a.to_bits() == b.to_bits(),
        (a, b) => a == b,
    }
}

/// A column, by itself or under a cast that changes no order: `CAST(time AS LONG) > ago('PT1H')` asks of the column what is stored,
/// and so does `CAST(price AS DOUBLE) > 9.5`.
pub(crate) fn ordered_column(expr: &Expr) -> Option<(u32, Type)> {
    match expr {
        Expr::Column { index, ty } => Some((*index, *ty)),
        Expr::Cast { expr, to, .. } => match **expr {
            Expr::Column { index, ty } if !ty.multi => {
                use DataType::{Double, Int, Long, Timestamp};
                matches!((ty.data, to.data), (Int | Timestamp, Long) | (Int | Long, Double)).then_some((index, ty))
            }
            _ => None,
        },
        _ => None,
    }
}

/// A comparison of an [`ordered_column`] with a value as one with a value of the column's own type; `None` when that has none for it.
pub(crate) fn in_order_of(op: CompareOp, value: Scalar, ty: Type) -> Option<(CompareOp, Scalar)> {
    match (value, ty.data) {
        (Scalar::Long(value), DataType::Timestamp) => Some((op, Scalar::Timestamp(value))),
        (Scalar::Long(value), DataType::Int) => Some((op, Scalar::Int(i32::try_from(value).ok()?))),
        // Below this every whole number is a double of its own.
        (Scalar::Double(value), DataType::Int | DataType::Long) if value.abs() < (1u64 << 53) as f64 => {
            let (op, value) = match op {
                _ if value.fract() == 0.0 => (op, value),
                CompareOp::Gt | CompareOp::GtEq => (CompareOp::GtEq, value.ceil()),
                CompareOp::Lt | CompareOp::LtEq => (CompareOp::LtEq, value.floor()),
                CompareOp::Eq | CompareOp::NotEq => return None,
            };
            match ty.data {
                DataType::Int => Some((op, Scalar::Int(i32::try_from(value as i64).ok()?))),
                _ => Some((op, Scalar::Long(value as i64))),
            }
        }
        (value, _) => Some((op, value)),
    }
}

/// What functions make of literals and parameters: the same for every row. One that fails is left to the rows.
pub(crate) fn computed(expr: &Expr, registry: &Registry, params: &[Scalar]) -> Option<Scalar> {
    if matches!(expr, Expr::Column { .. }) {
        return None;
    }
    let bound = BoundExpr::bind(expr, registry, params).ok()?;
    if !bound.columns().is_empty() || !bound.is_deterministic() {
        return None;
    }
    scalar_at(&limits::with_work_limit(limits::FOLDING_WORK, || bound.eval(&[], 1)).ok()?, bound.ty(), 0).ok()
}

/// Plan columns with only one of them there.
pub(crate) fn at_column(types: impl IntoIterator<Item = Type>, column: usize, array: ArrayRef) -> Vec<ArrayRef> {
    types.into_iter().take(column).map(|ty| unread(&ty.arrow())).chain([array]).collect()
}

/// One empty array of a plan column's type, in the place of a column that no expression reads.
pub(crate) fn unread(ty: &ArrowType) -> ArrayRef {
    arrow_array::new_empty_array(ty)
}
