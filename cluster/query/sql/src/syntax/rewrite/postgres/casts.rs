//! PostgreSQL's casts.

use super::{Operand, Rewriter, arrays, unsupported};
use crate::error::{Result, SqlError};
use crate::syntax::rewrite::expr::{number, signed, take, text, type_name, unmark};
use crate::syntax::rewrite::inference::{call_arguments, call_arguments_mut, call_name, constant_text, untyped};
use crate::syntax::rewrite::parameters::in_place_of;
use crate::syntax::rewrite::reading::{Reading, is_short};
use crate::syntax::rewrite::templates::cast_to;
use crate::syntax::rewrite::{CAST, DECIMAL, intervals};
use crate::syntax::scope::Aliases;
use crate::syntax::sql_type::{Base, Scale, SqlType};
use cluster_statement::shape::double_literal;
use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, CharacterLength, DataType, ExactNumberInfo, Expr, TimezoneInfo, UnaryOperator, Value,
};
use shard_plan::decimal_ops::written_scale;
use shard_plan::function::Datum;
use shard_plan::{Scalar, Type};

/// A numeric literal as a DOUBLE literal, if that keeps its digits.
pub(super) fn short_decimal(expr: &Expr) -> Option<Expr> {
    let expr = untyped(expr);
    let literal = *call_arguments(expr).first().filter(|_| call_name(expr) == DECIMAL)?;
    let written = constant_text(literal)?;
    let digits = written.trim_start_matches('-');
    double_literal(digits).filter(|_| is_short(digits))?;
    let value = in_place_of(literal, Expr::value(Value::Number(digits.to_owned(), false)));
    Some(if digits == written { value } else { Expr::UnaryOp { op: UnaryOperator::Minus, expr: Box::new(value) } })
}

fn target(data_type: &DataType) -> Result<SqlType> {
    use DataType as T;
    let base = match data_type {
        T::Array(ArrayElemTypeDef::SquareBracket(element, _)) => {
            return target(element)?.single().map(SqlType::array_of).ok_or_else(|| unsupported(data_type));
        }
        T::Float(ExactNumberInfo::Precision(..=24)) => Base::Float,
        T::Float(_) => Base::Double,
        T::Decimal(_) | T::Numeric(_) | T::Dec(_) => Base::Decimal(Scale::Varies),
        T::Date => Base::Date,
        T::Timestamp(None | Some(3..), TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => Base::Timestamp,
        T::Timestamp(None | Some(3..), _) => Base::TimestampTz,
        T::Interval { fields: None, precision: None } => Base::Interval,
        T::JSONB => Base::Jsonb,
        T::Uuid => Base::String,
        T::Char(_) | T::Character(_) | T::Timestamp(..) => {
            return Err(unsupported(format_args!("the type {data_type}")));
        }
        other => {
            let name = type_name(other).map_err(|_| unsupported(format_args!("the type {other}")))?;
            SqlType::from(crate::functions::calls::cast_target(Some(&Scalar::String(name.into())))?).base
        }
    };
    Ok(base.into())
}

/// The template of a conversion, with `!` if the other dialects may give another value.
fn template(from: Base, to: Base) -> Option<&'static str> {
    use Base::{
        Boolean, Bytes, Date, Decimal, Double, Float, Int, Interval, Json, Jsonb, Long, Timestamp, TimestampTz,
    };
    use Base::{Literal, String};
    Some(match (from, to) {
        (Literal | Json | Jsonb, String) => "string($1)",
        (Jsonb, Json) | (Date, Timestamp) => "$1",
        (Literal | String, Int) => "int(pgparseinteger($1))",
        (Literal | String, Long) => "pgparseinteger($1)",
        (Literal | String, Decimal(_)) => "pgparsenumeric($1)",
        (Literal | String, Float) => "pgparsereal($1)",
        (Literal | String, Double) => "pgparsedouble($1)",
        (Literal | String, Boolean) => "pgparseboolean($1)",
        (Literal | String, Bytes) => "!pgparsebytes($1)",
        (Literal | String, Json) => "pgparsejson($1)",
        (Literal | String | Json, Jsonb) => "!pgparsejsonb($1)",
        (Literal | String, Date) => "!pgparsedate($1)",
        (Literal | String, Timestamp) => "!pgparsetimestamp($1)",
        (Literal | String, TimestampTz) => "pgparsetimestamptz($1, zone)",
        (Long | Boolean, Int) => "int($1)",
        (Int, Long) => "long($1)",
        (Int | Long, Decimal(_)) => "decimal($1)",
        (Int | Long, Float) => "real($1)",
        (Int | Long | Float, Double) => "double($1)",
        (Decimal(_), Double) => "!double($1)",
        (Decimal(_), Int) => "!int(rounddecimal($1, 0))",
        (Decimal(_), Long) => "!long(rounddecimal($1, 0))",
        (Decimal(_), Float) => "pgparsereal(string($1))",
        (Float | Double, Int) => "!int(pground($1))",
        (Float | Double, Long) => "!long(pground($1))",
        (Float, Decimal(_)) => "!pgnumeric($1, 6)",
        (Double, Decimal(_)) => "!pgnumeric($1, 15)",
        (Double, Float) => "pgreal($1)",
        (Int, Boolean) => "gamay_cast($1, 'BOOLEAN')",
        (Timestamp, Date) => "datetrunc('DAY', $1)",
        (TimestampTz, Date) => "datetrunc('DAY', local($1))",
        (TimestampTz, Timestamp) => "local($1)",
        (Date | Timestamp, TimestampTz) => "utc($1)",
        (Int | Long | Boolean | Decimal(Scale::Shortest), String) => "string($1)",
        (Decimal(Scale::Fixed(_)), String) => "!pgnumerictext($1, $2)",
        (Float, String) => "!pgrealtext($1)",
        (Double, String) => "!pgdoubletext($1)",
        (Bytes, String) => "!pgbytestext($1)",
        (Date, String) => "!pgdatetext($1)",
        (Timestamp, String) => "!pgtimestamptext($1)",
        (TimestampTz, String) => "!pgtimestamptztext($1, zone)",
        (Interval, String) => "intervaltext($1)",
        _ => return None,
    })
}

fn no_cast(from: SqlType, to: SqlType) -> SqlError {
    SqlError::validation(match (from.base, to.base) {
        (Base::Decimal(Scale::Varies), Base::String) => {
            "the number of digits in the text of this numeric is not known; give it with round(value, digits)"
                .to_owned()
        }
        _ => format!("cannot cast type {from} to {to}"),
    })
}

impl Rewriter<'_> {
    pub(super) fn explicit_cast(
        &mut self,
        value: &mut Expr,
        data_type: &DataType,
        aliases: Aliases,
    ) -> Result<Operand> {
        if let DataType::Array(ArrayElemTypeDef::SquareBracket(element, _)) = data_type
            && let Some(mut elements) = arrays::elements(value)?
        {
            let base = target(element)?.base;
            elements.iter_mut().for_each(|item| *item = arrays::with_cast(take(item), element));
            return self.array(&mut elements, Some(base), aliases);
        }
        if let DataType::Timestamp(Some(..3), _) | DataType::Char(_) | DataType::Character(_) = data_type {
            self.note_difference(&format!("a cast to {data_type}"));
        }
        let (operand, to) = (self.rewritten(value, aliases)?, target(data_type)?);
        if matches!(data_type, DataType::Float(_)) && to.base == Base::Double {
            self.note_difference("a cast to float");
        }
        self.has_numeric_cast |= matches!(to.base, Base::Decimal(_));
        let is_smallint = matches!(data_type, DataType::SmallInt(_) | DataType::Int2(_));
        if matches!((operand.ty.base, to.base), (Base::Decimal(_), Base::Boolean))
            || operand.ty.base == Base::Boolean && is_smallint
        {
            return Err(SqlError::validation(format!("cannot cast type {} to {data_type}", operand.ty)));
        }
        let mut cast = self.convert(operand, to)?;
        // GROUP BY and ORDER BY would take a bare number for a position.
        if matches!(untyped(&cast.expr), Expr::Value(_) | Expr::UnaryOp { .. }) && to.base.is_number() {
            cast.expr = cast_to(cast.expr, &to.representation().to_string());
        }
        let limit = |limit: u64| u32::try_from(limit).map(number).map_err(|_| unsupported(data_type));
        cast.expr = match data_type {
            _ if is_smallint => self.expand("pgsmallint($1)", [cast.expr])?,
            DataType::Uuid => self.expand("casttouuid($1)", [cast.expr])?,
            DataType::Varchar(Some(CharacterLength::IntegerLength { length, .. }))
            | DataType::CharVarying(Some(CharacterLength::IntegerLength { length, .. }))
            | DataType::CharacterVarying(Some(CharacterLength::IntegerLength { length, .. })) => {
                self.note_difference("a cast to varchar(n)");
                self.expand("left($1, $2)", [cast.expr, limit(*length)?])?
            }
            DataType::Decimal(info) | DataType::Numeric(info) | DataType::Dec(info) => {
                let (precision, scale) = match *info {
                    ExactNumberInfo::None => return Ok(cast),
                    ExactNumberInfo::Precision(precision) => (precision, 0),
                    ExactNumberInfo::PrecisionAndScale(precision, scale) => (precision, scale),
                };
                let scale = u16::try_from(scale).map_err(|_| unsupported(data_type))?;
                cast.ty = Base::Decimal(Scale::Fixed(scale)).into();
                self.expand("casttodecimal($1, $2, $3)", [cast.expr, limit(precision)?, number(scale.into())])?
            }
            _ => cast.expr,
        };
        Ok(cast)
    }

    /// The integer that a numeric was made of, as by EXTRACT or SUM, or else the operand itself.
    pub(super) fn without_widening(&self, mut operand: Operand) -> Operand {
        let widening = untyped(&operand.expr);
        let source =
            call_arguments(widening).first().filter(|_| call_name(widening) == CAST).and_then(|e| self.type_of(e));
        let is_whole = operand.ty == Base::Decimal(Scale::Fixed(0)).into();
        let Some(ty) = source.filter(|ty| is_whole && ty.base.is_integer()) else { return operand };
        while call_name(&operand.expr) != CAST {
            operand.expr = take(call_arguments_mut(&mut operand.expr).swap_remove(0));
        }
        Operand { expr: take(call_arguments_mut(&mut operand.expr).swap_remove(0)), ty }
    }

    /// PostgreSQL reads a literal while it plans, even in a branch that no row takes.
    fn check_literal(&self, template: &str, literal: &str) -> Result<()> {
        let name = template
            .strip_suffix("($1)")
            .or(template.strip_suffix("($1))"))
            .and_then(|calls| calls.rsplit(['(', '!']).next());
        // A time may be the bound of a comparison, with more digits than the function reads.
        let Some(parser) = name.filter(|name| *name != "pgparsetimestamp").and_then(|name| self.registry.scalar(name))
        else {
            return Ok(());
        };
        let parsed = parser.bind(&[Type::STRING], &[None])?.call(&[Datum::Scalar(Scalar::String(literal.into()))], 1);
        parsed.map(drop).map_err(|error| SqlError::validation(error.to_string()))
    }

    /// The result has the scale that PostgreSQL would give it, whatever that of `to` is.
    pub(super) fn convert(&mut self, mut operand: Operand, to: SqlType) -> Result<Operand> {
        if operand.ty.is_array == to.is_array && operand.ty.base.is_like(to.base) {
            return Ok(operand);
        }
        // The shortcuts for literals and widened integers below do not reach the template, which would note this.
        if self.has_numeric_cast && matches!((operand.ty.base, to.base), (Base::Decimal(_), Base::Double)) {
            self.note_difference(&format!("a cast from {} to {to}", operand.ty));
        }
        unmark(&mut operand.expr);
        let Operand { expr, ty: from } = self.without_widening(operand);
        let constant = constant_text(&expr).map(str::to_owned);
        let scale = match (from.base, &constant) {
            (Base::Int | Base::Long | Base::Null, _) => Scale::Fixed(0),
            (_, Some(literal)) => Scale::Fixed(written_scale(literal.trim())),
            (Base::Float | Base::Double, _) => Scale::Shortest,
            _ => Scale::Varies,
        };
        let ty = if let Base::Decimal(_) = to.base { SqlType { base: Base::Decimal(scale), ..to } } else { to };
        let representation = to.representation().to_string();
        let expr = match (from.single(), to.single(), constant.as_deref()) {
            _ if from == to => expr,
            (Some(Base::Null), ..) => cast_to(expr, &representation),
            (Some(Base::Literal), None, Some(literal)) => self.array_of_literal(literal, to.base)?,
            (None, None, _) if from.base.is_integer() && (to.base.is_number() || to.base == Base::String) => {
                cast_to(expr, &representation)
            }
            (Some(Base::Literal), Some(Base::String), _) => expr,
            (Some(Base::Literal | Base::String), Some(Base::Interval), _) => intervals::of_text(expr)?,
            (_, Some(Base::Double), _) if let Some(double) = short_decimal(&expr) => cast_to(double, "DOUBLE"),
            (_, Some(Base::Int | Base::Long), Some(literal)) if let Ok(value) = literal.parse::<i64>() => {
                cast_to(self.read_from(&expr, signed(value), Some(Reading::Integer)), &representation)
            }
            (_, Some(base), Some(literal)) if let Some(time) = self.time_literal(literal, base)? => {
                cast_to(self.read_from(&expr, signed(time), Reading::of_time(base)), "TIMESTAMP")
            }
            (Some(a), Some(b), _) => {
                let template = template(a, b).ok_or_else(|| no_cast(from, to))?;
                if template.starts_with('!') {
                    self.note_difference(&format!("a cast from {} to {to}", from.resolved()));
                }
                if let Some(literal) = constant.filter(|_| a == Base::Literal) {
                    self.check_literal(template, &literal)?;
                }
                let digits = if let Base::Decimal(Scale::Fixed(digits)) = a { number(digits.into()) } else { text("") };
                let value = self.typed(expr, from);
                self.expand(template.trim_start_matches('!'), [value, digits])?
            }
            _ => return Err(no_cast(from, to)),
        };
        Ok(Operand { expr, ty })
    }
}
