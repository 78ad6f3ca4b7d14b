//! What the PostgreSQL dialect makes of a literal while it rewrites, so that a cached plan can do the same.

use crate::error::{Result, SqlError};
use crate::syntax::sql_type::Base;
use shard_plan::Scalar;
use shard_plan::datetime::Zone;
use shard_plan::datetime::calendar::{DAY, day_of};
use shard_plan::datetime::postgres::TimeLiteral;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    Date,
    Timestamp,
    TimestampTz,
    Integer,
    /// The digits of a `numeric`, as a string.
    Numeric,
    /// A `numeric` as a DOUBLE.
    ShortNumeric,
    /// A LIKE pattern that needs no ESCAPE.
    Pattern,
}

use Reading::{Date, Integer, Numeric, Pattern, ShortNumeric, Timestamp, TimestampTz};

/// Whether a DOUBLE keeps the digits of a number that [`cluster_statement::shape::double_literal`] accepts.
pub(super) fn is_short(digits: &str) -> bool {
    digits.len() <= 16 && !digits.contains(['e', 'E'])
}

impl Reading {
    /// The reverse of `reading as u32`.
    pub fn numbered(number: usize) -> Option<Reading> {
        [Date, Timestamp, TimestampTz, Integer, Numeric, ShortNumeric, Pattern].get(number).copied()
    }

    pub(super) fn of_time(ty: Base) -> Option<Reading> {
        match ty {
            Base::Date => Some(Date),
            Base::Timestamp => Some(Timestamp),
            Base::TimestampTz => Some(TimestampTz),
            _ => None,
        }
    }

    /// The milliseconds of a time, and whether they are exact.
    pub(super) fn millis(self, text: &str, zone: &Zone) -> Result<(i64, bool)> {
        let literal = TimeLiteral::parse(text).map_err(|error| SqlError::validation(error.to_string()))?;
        Ok(match self {
            Date => (day_of(literal.local) * DAY, true),
            TimestampTz => (literal.instant(zone)?, !literal.has_sub_millisecond),
            _ => (literal.local, !literal.has_sub_millisecond),
        })
    }

    /// `None` if the rewrite would treat this literal in another way. `written` is its text without the sign.
    pub fn read(self, value: Scalar, written: &str, is_negative: bool, zone: &Zone) -> Option<Scalar> {
        match (self, &value) {
            (Numeric, _) => Some(Scalar::String(format!("{}{written}", if is_negative { "-" } else { "" }).into())),
            (ShortNumeric, _) => is_short(written).then_some(value),
            (Pattern, _) => (!written.contains('\\')).then_some(value),
            (Integer, Scalar::String(text)) => text.parse().ok().map(Scalar::Long),
            (_, Scalar::String(text)) => {
                self.millis(text, zone).ok().and_then(|(millis, is_exact)| is_exact.then_some(Scalar::Long(millis)))
            }
            _ => None,
        }
    }
}
