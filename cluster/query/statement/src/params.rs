//! The parameters of a plan, bound to the literals of a statement.

use crate::error::{Result, SqlError};
use crate::shape::{Shape, Value, unquoted};
use shard_plan::datetime::parse_timestamp;
use shard_plan::{Scalar, Type, cast_scalar};
use std::sync::Arc;

/// From here on a literal is not in the text: each use of the query's own clock has a number.
pub const CLOCK: u32 = 1 << 30;

/// Nor is the answer of a subquery: the parameter is NULL until that has run.
pub const SUBQUERY: u32 = u32::MAX;

/// Where a parameter's value comes from.
#[derive(Debug, Clone, PartialEq)]
pub struct ParamSlot {
    /// The literal's number in the shape, one of [`CLOCK`], or [`SUBQUERY`].
    pub literal: u32,
    /// Milliseconds from the clock to the moment that is meant. For a literal of the text, the planner's own use.
    pub away: i64,
    /// Written with a minus before it.
    pub negated: bool,
    /// The type that it is compared as; of one element for a list.
    pub ty: Type,
    /// An IN list.
    pub list: bool,
}

/// The values of the parameters. `clock` says the time in milliseconds since 1970, once for all of them.
pub fn bind(slots: &[ParamSlot], shape: &Shape<'_>, clock: impl FnOnce() -> i64) -> Result<Arc<[Scalar]>> {
    let now = slots.iter().any(|slot| (CLOCK..SUBQUERY).contains(&slot.literal)).then(clock);
    let value = |slot: &ParamSlot| match now.filter(|_| slot.literal >= CLOCK) {
        _ if slot.literal == SUBQUERY => Ok(Scalar::Null(slot.ty)),
        Some(now) => Ok(cast_scalar(&Scalar::Long(now.saturating_add(slot.away)), slot.ty)?),
        None => value_of(slot, shape),
    };
    slots.iter().map(value).collect()
}

fn value_of(slot: &ParamSlot, shape: &Shape<'_>) -> Result<Scalar> {
    let missing = || SqlError::planning("a parameter has no literal in the text");
    let literal = slot.literal as usize;
    if slot.list {
        let values = shape.list(literal).ok_or_else(missing)?;
        let values = values.iter().map(|value| cast(*value, slot.ty)).collect::<Result<_>>()?;
        return Ok(Scalar::List(slot.ty.data, values));
    }
    let value = shape.one(literal).ok_or_else(missing)?;
    cast(if slot.negated { value.negated().ok_or_else(missing)? } else { value }, slot.ty)
}

/// As [`cast_scalar`], which makes columns of one row, for what queries compare most.
fn cast(value: Value<'_>, ty: Type) -> Result<Scalar> {
    if let (Value::Text(v), Type::TIMESTAMP) = (value, ty)
        && let Some(ms) = parse_timestamp(&unquoted(v))
    {
        return Ok(Scalar::Timestamp(ms));
    }
    Ok(match (value, ty) {
        (Value::Int(v), Type::LONG) => Scalar::Long(v.into()),
        (Value::Int(v), Type::DOUBLE) => Scalar::Double(v.into()),
        (Value::Int(v), Type::TIMESTAMP) => Scalar::Timestamp(v.into()),
        _ => cast_scalar(&value.scalar(), ty)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_ways_lead_to_the_same_values() {
        let numbers = [0, 1, -7, i32::MIN, i32::MAX].map(Value::Int);
        let texts = ["2024-02-29 23:59:59.5", "17", "2024-02-30", "it''s"].map(Value::Text);
        for (values, types) in
            [(&numbers[..], [Type::LONG, Type::DOUBLE]), (&texts[..], [Type::TIMESTAMP, Type::STRING])]
        {
            for (value, ty) in values.iter().flat_map(|value| types.map(|ty| (*value, ty))) {
                let expected = cast_scalar(&value.scalar(), ty).map_err(SqlError::from);
                assert_eq!(cast(value, ty), expected, "{value:?} as {ty}");
            }
        }
    }
}
