//! The PostgreSQL dialect: every function, operator and cast gives PostgreSQL's result or an error.
//!
//! | Module | Contents |
//! |---|---|
//! | `signatures`, `overloads` | The functions and operators, and the choice among their overloads |
//! | `casts`, `coercion` | Conversions, and the common type of several values |
//! | `calls`, `times`, `aggregates` | Calls that a signature cannot describe |
//! | `arrays` | Array constructors, literals, ANY and ALL |
//! | `jsonb_keys` | The clauses that refuse `jsonb` |
//! | `names` | Default names of output columns |

mod aggregates;
mod arrays;
mod calls;
mod casts;
mod coercion;
pub(super) mod jsonb_keys;
pub(super) mod names;
mod overloads;
mod signatures;
mod times;

use super::expr::{call, case, is_comparison, negate, number, similar_as_regexp, take, text};
use super::inference::{call_arguments_mut, call_name, constant_text, is_typed};
use super::parameters::in_place_of;
use super::{DECIMAL, Rewriter};
use crate::error::{Result, SqlError};
use crate::functions::calls::{DISTINCT, NOT_DISTINCT};
use crate::syntax::scope::{Aliases, resolve};
use crate::syntax::sql_type::{Base, Scale, SqlType};
use cluster_types::Dialect;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, CeilFloorKind, DataType, DateTimeField, Expr, TrimWhereField, UnaryOperator, Value,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use shard_plan::decimal_ops::written_scale;

/// A rewritten expression and its type.
struct Operand {
    expr: Expr,
    ty: SqlType,
}

fn unsupported(what: impl std::fmt::Display) -> SqlError {
    SqlError::validation(format!("{what} is not supported in the PostgreSQL dialect"))
}

/// Puts `placeholder` in the place of a NULL that has to be a literal, as a parameter is before it has a value.
fn replace_null(operand: &mut Operand, placeholder: &str) -> bool {
    let is_null = operand.ty.base == Base::Null;
    if is_null {
        *operand = Operand { expr: text(placeholder), ty: Base::Literal.into() };
    }
    is_null
}

/// The result of a call, or a NULL of its type.
fn unless_null(is_null: bool, result: Operand) -> Operand {
    let never = |value| case(vec![(Expr::value(Value::Boolean(false)), value)], None);
    if is_null { Operand { expr: never(result.expr), ..result } } else { result }
}

fn no_type() -> SqlError {
    SqlError::validation("a function is called with arguments that it does not take; SHOW FUNCTIONS lists them")
}

/// The digits of a literal that is a `numeric`, with its sign.
fn numeric_literal(expr: &Expr) -> Option<String> {
    super::inference::constant_number(expr).filter(|digits| digits.parse::<i64>().is_err())
}

/// The digits of a number inside any parentheses and minus signs, and whether it is negative.
fn signed_literal(expr: &Expr) -> Option<(&str, bool)> {
    match expr {
        Expr::Value(value) if let Value::Number(digits, _) = &value.value => Some((digits, false)),
        Expr::Nested(inner) => signed_literal(inner),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => signed_literal(expr).map(|(digits, sign)| (digits, !sign)),
        _ => None,
    }
}

/// PostgreSQL applies the signs before it gives a literal its type, so `-(-2147483648)` is a `bigint`.
fn fold_signs(expr: &mut Expr) {
    if matches!(expr, Expr::UnaryOp { expr, .. } if !matches!(**expr, Expr::Value(_)))
        && let Some((digits, is_negative)) = signed_literal(expr)
    {
        let value = Expr::value(Value::Number(digits.to_owned(), false));
        *expr = if is_negative { Expr::UnaryOp { op: UnaryOperator::Minus, expr: Box::new(value) } } else { value };
    }
}

/// Drivers write `CAST(5 AS bigint)` where only the value matters.
pub(super) fn drop_bigint_cast(expr: &mut Expr) {
    if let Expr::Cast { expr: value, data_type: DataType::BigInt(None), .. } = expr
        && super::inference::constant_number(value).is_some_and(|digits| digits.parse::<i64>().is_ok())
    {
        *expr = take(value);
    }
}

impl Rewriter<'_> {
    /// Records a construct whose result may be another outside the PostgreSQL dialect.
    pub(super) fn note_difference(&mut self, what: &str) {
        if self.dialect == Dialect::Postgres && !self.differences.iter().any(|known| known == what) {
            self.differences.push(what.to_owned());
        }
    }

    fn operand(&self, expr: Expr) -> Result<Operand> {
        Ok(Operand { ty: self.type_of(&expr).ok_or_else(no_type)?, expr })
    }

    fn operands<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e mut Expr>,
        aliases: Aliases,
    ) -> Result<Vec<Operand>> {
        exprs.into_iter().map(|expr| self.expr(expr, aliases).and_then(|()| self.operand(take(expr)))).collect()
    }

    fn rewritten(&mut self, expr: &mut Expr, aliases: Aliases) -> Result<Operand> {
        self.expr(expr, aliases)?;
        self.operand(take(expr))
    }

    /// Rewrites an expression unless the common rules apply to it, and tells which it was.
    pub(super) fn postgres_node(&mut self, expr: &mut Expr, aliases: Aliases) -> Result<bool> {
        fold_signs(expr);
        let result = match expr {
            _ if let Some(digits) = numeric_literal(expr) => Some(Operand {
                ty: Base::Decimal(Scale::Fixed(written_scale(&digits))).into(),
                expr: call(DECIMAL, vec![in_place_of(expr, text(&digits))], Span::empty()),
            }),
            Expr::Value(value) if matches!(value.value, Value::HexStringLiteral(_)) => {
                return Err(unsupported("a bit string"));
            }
            Expr::Identifier(name) if name.quote_style.is_none() && self.is_clock(&name.value) => {
                let is_column = resolve(&self.scopes, std::slice::from_ref(name), aliases).is_ok();
                if is_column { None } else { self.clock_call(&name.value.to_lowercase())? }
            }
            Expr::Function(_) => self.postgres_call(expr, aliases)?,
            Expr::Array(array) => Some(self.array(&mut array.elem, None, aliases)?),
            Expr::AnyOp { .. } | Expr::AllOp { .. } => self.quantified_array(expr, aliases)?,
            Expr::Cast { kind: CastKind::TryCast | CastKind::SafeCast, .. } => return Err(unsupported("TRY_CAST")),
            Expr::Cast { expr: value, data_type, format: None, array: false, .. } => {
                Some(self.explicit_cast(value, data_type, aliases)?)
            }
            Expr::TypedString(typed) => {
                Some(self.explicit_cast(&mut Expr::Value(typed.value.clone()), &typed.data_type, aliases)?)
            }
            Expr::Extract { field, expr: value, .. } => {
                let value = self.rewritten(value, aliases)?;
                Some(self.extract_field(&field.to_string(), value, false)?)
            }
            Expr::AtTimeZone { timestamp, time_zone } => {
                let operands = self.operands([&mut **time_zone, &mut **timestamp], aliases)?;
                Some(self.at_time_zone(operands)?)
            }
            Expr::SimilarTo { negated, expr: value, pattern, escape_char } => {
                similar_as_regexp(pattern, escape_char.as_ref())?;
                let operands = self.operands([&mut **value, &mut **pattern], aliases)?;
                let matches = self.overloaded("~", operands)?;
                Some(Operand { expr: negate(*negated, matches.expr), ..matches })
            }
            _ => self.operator_or_keyword_call(expr, aliases)?,
        };
        Ok(result.map(|result| *expr = self.typed(result.expr, result.ty)).is_some())
    }

    /// Operators, and the functions that have syntax of their own.
    fn operator_or_keyword_call(&mut self, expr: &mut Expr, aliases: Aliases) -> Result<Option<Operand>> {
        let (name, mut args): (String, Vec<Expr>) = match expr {
            Expr::BinaryOp { op, .. }
                if is_comparison(op) || matches!(op, BinaryOperator::And | BinaryOperator::Or) =>
            {
                return Ok(None);
            }
            Expr::BinaryOp { left, op, right } => (op.to_string(), vec![take(left), take(right)]),
            Expr::UnaryOp { op, expr: value }
                if *op == UnaryOperator::Not || matches!(**value, Expr::Value(_)) && *op == UnaryOperator::Minus =>
            {
                return Ok(None);
            }
            Expr::UnaryOp { op, expr: value } => (op.to_string(), vec![take(value)]),
            Expr::Ceil { expr: value, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
                ("ceil".to_owned(), vec![take(value)])
            }
            Expr::Floor { expr: value, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
                ("floor".to_owned(), vec![take(value)])
            }
            Expr::Position { expr: needle, r#in } => ("position".to_owned(), vec![take(r#in), take(needle)]),
            Expr::Substring { expr: value, substring_from, substring_for, shorthand, .. } => {
                let from = substring_from.take().map_or_else(|| number(1), |from| *from);
                let args = [take(value), from].into_iter().chain(substring_for.take().map(|length| *length));
                (if *shorthand { "substr" } else { "substring" }.to_owned(), args.collect())
            }
            Expr::Trim { trim_where, trim_what, expr: value, trim_characters } => {
                let characters = trim_what.take().map(|what| *what).into_iter();
                let args =
                    [take(value)].into_iter().chain(characters).chain(trim_characters.take().into_iter().flatten());
                (trim_function(trim_where.as_ref()).to_owned(), args.collect())
            }
            Expr::Overlay { expr: value, overlay_what, overlay_from, overlay_for } => {
                let args = [take(value), take(overlay_what), take(overlay_from)].into_iter();
                ("overlay".to_owned(), args.chain(overlay_for.take().map(|length| *length)).collect())
            }
            _ => return Ok(None),
        };
        if let ("#>" | "#>>", [document, path]) = (name.as_str(), args.as_mut_slice()) {
            let mut steps =
                arrays::elements(path)?.ok_or_else(|| unsupported("a JSON path that is not written out"))?;
            if steps.is_empty() {
                let path = self.rewritten(path, aliases)?;
                self.coerce(path, SqlType::array_of(Base::String), "a JSON path")?;
            }
            let operands = self.operands([document].into_iter().chain(&mut steps), aliases)?;
            return self.json_path(operands, name == "#>>").map(Some);
        }
        let operands = self.operands(&mut args, aliases)?;
        if name == "||" { self.concatenation(operands) } else { self.overloaded(&name, operands) }.map(Some)
    }

    /// Coerces the operands of an expression that the common rules have rewritten.
    pub(super) fn postgres_types(&mut self, expr: &mut Expr) -> Result<()> {
        let ty = match expr {
            _ if is_typed(expr) => return Ok(()),
            Expr::BinaryOp { left, op, right } if is_comparison(op) => {
                self.compare_as_postgres(vec![left, right], true)?
            }
            Expr::Between { .. } => self.between_as_postgres(expr)?,
            Expr::InList { .. } => self.in_list_as_postgres(expr)?,
            Expr::Like { expr: value, pattern, escape_char, .. }
            | Expr::ILike { expr: value, pattern, escape_char, .. } => {
                for side in [&mut **value, &mut **pattern] {
                    let operand = self.operand(take(side))?;
                    *side = self.coerce(operand, Base::String.into(), "LIKE")?.expr;
                }
                match escape_char {
                    Some(escape) if escape.value == Value::SingleQuotedString(String::new()) => *escape_char = None,
                    Some(_) => {}
                    None if constant_text(pattern).is_some_and(|pattern| !pattern.contains('\\')) => {}
                    None => {
                        self.note_difference("a backslash in LIKE");
                        *escape_char = Some(Value::SingleQuotedString("\\".to_owned()).into());
                    }
                }
                Base::Boolean.into()
            }
            Expr::Case { conditions, else_result, .. } => {
                let results = conditions.iter_mut().map(|branch| &mut branch.result).chain(else_result.as_deref_mut());
                self.unify_as_postgres(results.collect(), "CASE")?
            }
            Expr::Function(_) if matches!(call_name(expr), DISTINCT | NOT_DISTINCT) => {
                self.compare_as_postgres(call_arguments_mut(expr), false)?
            }
            Expr::Function(_) => return self.foreign_call(expr),
            _ => return Ok(()),
        };
        *expr = self.typed(take(expr), ty);
        Ok(())
    }
}

fn trim_function(side: Option<&TrimWhereField>) -> &'static str {
    match side {
        Some(TrimWhereField::Leading) => "ltrim",
        Some(TrimWhereField::Trailing) => "rtrim",
        _ => "btrim",
    }
}
