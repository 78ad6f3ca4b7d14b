//! The types of rewritten expressions.
//!
//! An expression whose representation does not tell its type is wrapped in `gamay_typed(expression, index)`. The
//! wrappers are removed when the rewrite ends, so later stages see representations only.

use super::expr::{call, is_comparison, number, string_literal, take};
use super::{CAST, DAY, DECIMAL, PARAM, Rewriter, TRY_CAST};
use crate::checkpoint::{checkpoint, copy};
use crate::error::Result;
use crate::functions::calls::{DISTINCT, NOT_DISTINCT, cast_target};
use crate::functions::coerce::unify;
use crate::functions::internal::ORDERED_ARRAY_AGG;
use crate::plan::Profile;
use crate::syntax::scope::Column;
use crate::syntax::sql_type::{Base, Scale, SqlType};
use crate::syntax::visit::{visit_expressions, visit_expressions_mut};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Query, UnaryOperator, Value,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use shard_plan::{Scalar, Type};
use std::ops::ControlFlow;

const TYPED: &str = "gamay_typed";

/// The name of a rewritten call, or an empty string.
pub(super) fn call_name(expr: &Expr) -> &str {
    let Expr::Function(function) = expr else { return "" };
    function.name.0.last().and_then(|part| part.as_ident()).map_or("", |name| &name.value)
}

pub(super) fn call_arguments(expr: &Expr) -> Vec<&Expr> {
    let Expr::Function(Function { args: FunctionArguments::List(list), .. }) = expr else { return Vec::new() };
    let each = list.args.iter();
    each.filter_map(|arg| if let FunctionArg::Unnamed(FunctionArgExpr::Expr(e)) = arg { Some(e) } else { None })
        .collect()
}

pub(super) fn call_arguments_mut(expr: &mut Expr) -> Vec<&mut Expr> {
    let Expr::Function(Function { args: FunctionArguments::List(list), .. }) = expr else { return Vec::new() };
    let each = list.args.iter_mut();
    each.filter_map(|arg| if let FunctionArg::Unnamed(FunctionArgExpr::Expr(e)) = arg { Some(e) } else { None })
        .collect()
}

pub(super) fn is_typed(expr: &Expr) -> bool {
    call_name(expr) == TYPED
}

/// The expression inside the wrapper, if it has one.
pub(super) fn untyped(expr: &Expr) -> &Expr {
    if is_typed(expr) { call_arguments(expr)[0] } else { expr }
}

fn unwrap(expr: &mut Expr) {
    if is_typed(expr) {
        *expr = take(call_arguments_mut(expr).swap_remove(0));
    }
}

pub(super) fn erase_types(query: &mut Query) {
    let _ = visit_expressions_mut(query, |expr| {
        unwrap(expr);
        ControlFlow::Continue(())
    });
}

/// The value of a string literal that is not a parameter.
pub(super) fn constant_text(expr: &Expr) -> Option<&str> {
    string_literal(untyped(expr))
}

/// The text of a numeric literal that is not a parameter, with its sign.
pub(super) fn constant_number(expr: &Expr) -> Option<String> {
    match untyped(expr) {
        Expr::Value(value) if let Value::Number(digits, _) = &value.value => Some(digits.clone()),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } if matches!(**expr, Expr::Value(_)) => {
            constant_number(expr).map(|digits| format!("-{digits}"))
        }
        _ => None,
    }
}

fn number_value(text: &str) -> Scalar {
    let long = |_| text.parse().map_or_else(|_| Scalar::Double(text.parse().unwrap_or(f64::NAN)), Scalar::Long);
    text.parse().map_or_else(long, Scalar::Int)
}

impl Rewriter<'_> {
    pub(super) fn typed(&mut self, mut expr: Expr, ty: impl Into<SqlType>) -> Expr {
        let ty = ty.into();
        let index = self.types.iter().position(|known| *known == ty).unwrap_or_else(|| {
            self.types.push(ty);
            self.types.len() - 1
        });
        unwrap(&mut expr);
        call(TYPED, vec![expr, number(index as u32)], Span::empty())
    }

    /// A copy that counts towards the size of the statement.
    pub(super) fn repeat(&mut self, expr: &Expr) -> Result<Expr> {
        let mut size = 0;
        let _ = visit_expressions(expr, |_| {
            size += 1;
            ControlFlow::Continue(())
        });
        self.grow(size).map(|()| copy(expr))
    }

    /// The type of a wrapper or a column, which takes no inference. Every date and interval is one of the two.
    pub(super) fn declared_type(&self, expr: &Expr) -> Option<SqlType> {
        let column = |relation: &str, name: &str| -> Option<&Column> {
            let mut relations = self.scopes.iter().rev().flat_map(|scope| &scope.relations);
            relations.find(|known| known.name == relation)?.columns.iter().find(|column| column.name == name)
        };
        match expr {
            Expr::CompoundIdentifier(parts) if let [relation, name] = parts.as_slice() => {
                column(&relation.value, &name.value)?.ty
            }
            Expr::Identifier(name) => {
                let alias = self.scopes.last()?.output_types.iter().find(|(output, _)| *output == name.value);
                alias.map_or_else(|| column("", &name.value)?.ty, |(_, ty)| *ty)
            }
            _ if is_typed(expr) => {
                self.types.get(constant_number(call_arguments(expr)[1])?.parse::<usize>().ok()?).copied()
            }
            _ => None,
        }
    }

    /// `None` if the expression is invalid, which the analyzer reports.
    pub(super) fn type_of(&self, expr: &Expr) -> Option<SqlType> {
        checkpoint();
        if let Some(text) = constant_number(expr).filter(|_| !is_typed(expr)) {
            return Some(number_value(&text).ty().into());
        }
        Some(match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => self.declared_type(expr)?,
            Expr::Value(value) => match value.value {
                Value::Null => Base::Null.into(),
                Value::Boolean(_) => Base::Boolean.into(),
                _ => Base::Literal.into(),
            },
            Expr::Nested(inner) | Expr::UnaryOp { op: UnaryOperator::Minus | UnaryOperator::Plus, expr: inner } => {
                self.type_of(inner)?
            }
            Expr::BinaryOp { left, op, right } => self.operator_type(left, op, right)?.into(),
            Expr::Case { conditions, else_result, .. } => {
                self.merged_type(conditions.iter().map(|branch| &branch.result).chain(else_result.as_deref()))?
            }
            Expr::Function(_) if is_typed(expr) => self.declared_type(expr)?,
            Expr::Function(_) => self.call_type(call_name(expr), &call_arguments(expr))?,
            Expr::Subquery(_) | Expr::GroupingSets(_) | Expr::Cube(_) | Expr::Rollup(_) => return None,
            _ => Base::Boolean.into(),
        })
    }

    fn merged_type<'e>(&self, values: impl Iterator<Item = &'e Expr>) -> Option<SqlType> {
        values.map(|value| self.type_of(value)).reduce(|a, b| merge(a?, b?))?.map(SqlType::resolved)
    }

    fn operator_type(&self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Option<Base> {
        if is_comparison(op) || matches!(op, BinaryOperator::And | BinaryOperator::Or) {
            return Some(Base::Boolean);
        }
        if *op == BinaryOperator::StringConcat {
            return Some(Base::String);
        }
        let sides = [self.type_of(left)?.representation(), self.type_of(right)?.representation()];
        Some(match sides.map(|side| if side == Type::TIMESTAMP { Type::LONG } else { side }) {
            _ if sides == [Type::TIMESTAMP; 2] && *op == BinaryOperator::Minus => Base::Millis,
            [a, b]
                if a.is_integer()
                    && b.is_integer()
                    && *op == BinaryOperator::Divide
                    && self.profile == Profile::Sse =>
            {
                Base::Double
            }
            [a, b] => SqlType::from(shard_plan::scalar_functions::promote(a, b)?).base,
        })
    }

    fn call_type(&self, name: &str, args: &[&Expr]) -> Option<SqlType> {
        let constant = |arg: &&Expr| match untyped(arg) {
            Expr::Value(value) if value.value == Value::Null => Some(Scalar::Null(Type::STRING)),
            Expr::Value(value) if let Value::Boolean(flag) = value.value => Some(Scalar::Boolean(flag)),
            other => (constant_text(other).map(|text| Scalar::String(text.into())))
                .or_else(|| Some(number_value(&constant_number(other)?))),
        };
        let constants: Vec<_> = args.iter().map(constant).collect();
        let ty = match name {
            PARAM => return self.type_of(args.last()?),
            CAST | TRY_CAST => cast_target(constants.get(1)?.as_ref()).ok()?,
            DECIMAL => return Some(Base::Decimal(Scale::Shortest).into()),
            DAY => Type::TIMESTAMP,
            DISTINCT | NOT_DISTINCT => Type::BOOLEAN,
            ORDERED_ARRAY_AGG => return Some(SqlType::array_of(self.type_of(args.first()?)?.resolved().base)),
            "row_number" | "rank" | "dense_rank" | "ntile" | "count" => Type::LONG,
            "percent_rank" | "cume_dist" => Type::DOUBLE,
            "grouping" => Type::INT,
            "lag" | "lead" | "first_value" | "last_value" | "nth_value" => {
                return self.merged_type(args.iter().step_by(2).copied());
            }
            _ => {
                let types = args.iter().map(|arg| Some(self.type_of(arg)?.representation()));
                self.registered_type(name, &types.collect::<Option<Vec<_>>>()?, &constants)?
            }
        };
        Some(ty.into())
    }

    fn registered_type(&self, name: &str, types: &[Type], constants: &[Option<Scalar>]) -> Option<Type> {
        let Some(aggregate) = self.registry.aggregate(name) else {
            return Some(self.registry.scalar(name)?.resolve(types, constants).ok()?.result);
        };
        let (parameters, values): (Vec<_>, Vec<_>) =
            (0..types.len()).partition(|at| aggregate.is_parameter(*at, constants));
        let parameters = parameters.into_iter().map(|at| constants[at].clone()).collect::<Option<Vec<_>>>()?;
        let signature =
            aggregate.resolve(&values.into_iter().map(|at| types[at]).collect::<Vec<_>>(), &parameters).ok()?;
        Some(if self.profile == Profile::Sse { signature.result_sse } else { signature.result })
    }
}

/// The type of a column that holds values of both, outside the PostgreSQL dialect.
pub(super) fn merge(a: SqlType, b: SqlType) -> Option<SqlType> {
    match (a.base, b.base) {
        _ if a == b => Some(a),
        (Base::Null, _) => Some(b),
        (_, Base::Null) => Some(a),
        // It may have a time of day.
        (Base::Literal, other) | (other, Base::Literal) => {
            Some(if other.is_date() { Base::Timestamp.into() } else { other.into() })
        }
        (x, y) if x.is_date() && y.is_date() => Some(SqlType { base: Base::Date, ..a }),
        (Base::BetweenDates, date) | (date, Base::BetweenDates) if date.is_date() => {
            Some(SqlType { base: Base::BetweenDates, ..a })
        }
        (Base::Interval, _) | (_, Base::Interval) => None,
        _ => unify(Some(a.representation()), Some(b.representation()))?.map(SqlType::from),
    }
}
