//! The types of SQL expressions. Several share one representation, and the rewriter picks operations by them.

use crate::description::ResultType;
use segfmt::DataType;
use shard_plan::Type;
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SqlType {
    pub base: Base,
    pub is_array: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Base {
    Null,
    /// A string literal, which takes the type that its context asks for.
    Literal,
    Boolean,
    Int,
    Long,
    Decimal(Scale),
    Float,
    Double,
    String,
    Json,
    Jsonb,
    Bytes,
    /// Midnight: in UTC in the PostgreSQL dialect, otherwise in the session's zone.
    Date,
    /// A date from a cast or literal outside the PostgreSQL dialect. Clients see it as a TIMESTAMP.
    CastDate,
    /// A mean or median of dates outside the PostgreSQL dialect: a TIMESTAMP that refuses arithmetic in milliseconds.
    BetweenDates,
    Timestamp,
    TimestampTz,
    /// The BYTES of `Interval::to_bytes`.
    Interval,
    /// The difference of two timestamps outside the PostgreSQL dialect: a LONG that converts to an interval.
    Millis,
}

/// How many digits after the point PostgreSQL shows. A BIG_DECIMAL itself has no trailing zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scale {
    Fixed(u16),
    /// No trailing zeros.
    Shortest,
    /// It depends on the operands' values.
    Varies,
}

impl Base {
    pub fn is_date(self) -> bool {
        matches!(self, Base::Date | Base::CastDate)
    }

    pub fn is_integer(self) -> bool {
        matches!(self, Base::Int | Base::Long)
    }

    pub fn is_untyped(self) -> bool {
        matches!(self, Base::Null | Base::Literal)
    }

    pub fn is_number(self) -> bool {
        self.is_integer() || matches!(self, Base::Decimal(_) | Base::Float | Base::Double)
    }

    /// Whether both are one type, whatever their scales.
    pub fn is_like(self, other: Base) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }
}

impl SqlType {
    pub fn array_of(base: Base) -> SqlType {
        SqlType { base, is_array: true }
    }

    /// `None` for an array.
    pub fn single(self) -> Option<Base> {
        (!self.is_array).then_some(self.base)
    }

    /// The type of a column with such values.
    pub fn resolved(self) -> SqlType {
        if self.base == Base::Literal { SqlType { base: Base::String, ..self } } else { self }
    }

    pub fn representation(self) -> Type {
        let data = match self.base {
            Base::Boolean => DataType::Boolean,
            Base::Int => DataType::Int,
            Base::Long | Base::Millis => DataType::Long,
            Base::Decimal(_) => DataType::BigDecimal,
            Base::Float => DataType::Float,
            Base::Double => DataType::Double,
            Base::Null | Base::Literal | Base::String => DataType::String,
            Base::Json | Base::Jsonb => DataType::Json,
            Base::Bytes | Base::Interval => DataType::Bytes,
            Base::Date | Base::CastDate | Base::BetweenDates | Base::Timestamp | Base::TimestampTz => {
                DataType::Timestamp
            }
        };
        Type { data, multi: self.is_array }
    }

    pub fn result_type(self) -> Option<ResultType> {
        Some(match self.base {
            Base::Date => ResultType::Date,
            Base::TimestampTz => ResultType::TimestampTz,
            Base::Interval => ResultType::Interval,
            Base::Jsonb => ResultType::Jsonb,
            Base::Decimal(Scale::Fixed(scale @ 1..)) => ResultType::Decimal(scale),
            _ => return None,
        })
    }
}

impl From<Base> for SqlType {
    fn from(base: Base) -> SqlType {
        SqlType { base, is_array: false }
    }
}

impl From<Type> for SqlType {
    fn from(ty: Type) -> SqlType {
        let base = match ty.data {
            DataType::Boolean => Base::Boolean,
            DataType::Int => Base::Int,
            DataType::Long => Base::Long,
            DataType::BigDecimal => Base::Decimal(Scale::Shortest),
            DataType::Float => Base::Float,
            DataType::Double => Base::Double,
            DataType::String => Base::String,
            DataType::Json => Base::Json,
            DataType::Bytes => Base::Bytes,
            DataType::Timestamp => Base::Timestamp,
        };
        SqlType { base, is_array: ty.multi }
    }
}

/// PostgreSQL's names.
impl fmt::Display for SqlType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.base {
            Base::Null | Base::Literal => "unknown",
            Base::Boolean => "boolean",
            Base::Int => "integer",
            Base::Long | Base::Millis => "bigint",
            Base::Decimal(_) => "numeric",
            Base::Float => "real",
            Base::Double => "float8",
            Base::String => "text",
            Base::Json => "json",
            Base::Jsonb => "jsonb",
            Base::Bytes => "bytea",
            Base::Date | Base::CastDate => "date",
            Base::BetweenDates | Base::Timestamp => "timestamp",
            Base::TimestampTz => "timestamptz",
            Base::Interval => "interval",
        };
        write!(f, "{name}{}", if self.is_array { "[]" } else { "" })
    }
}
