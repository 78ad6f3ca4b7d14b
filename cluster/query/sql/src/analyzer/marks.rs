//! The mark of a literal that may be a parameter, which travels in the literal's metadata.

use crate::functions::coerce::Mark;
use crate::typing::literal_of;
use datafusion::common::metadata::FieldMetadata;
use datafusion::logical_expr::Expr;
use datafusion::scalar::ScalarValue;
use shard_plan::Scalar;
use std::collections::BTreeMap;

/// Metadata key of a literal that is a parameter: its sign, number and conversion, as in `+3:0`.
pub const PARAM_KEY: &str = "gamay.param";

pub fn parameter(value: Scalar, mark: Option<Mark>) -> Expr {
    match literal_of(&value) {
        Ok(literal) => Expr::Literal(literal, mark.map(metadata_of)),
        // Only a NULL of a type without an Arrow form fails, and every type has one.
        Err(_) => Expr::Literal(ScalarValue::Null, None),
    }
}

/// The number of a literal that may be a parameter.
pub fn mark(expr: &Expr) -> Option<u32> {
    let Expr::Literal(_, Some(metadata)) = expr else { return None };
    Some(mark_of(metadata.inner().get(PARAM_KEY)?)?.literal)
}

pub fn metadata_of(mark: Mark) -> FieldMetadata {
    let text = format!("{}{}:{}", if mark.negated { '-' } else { '+' }, mark.literal, mark.conversion);
    FieldMetadata::from(BTreeMap::from([(PARAM_KEY.to_owned(), text)]))
}

/// The reverse of [`metadata_of`].
pub fn mark_of(text: &str) -> Option<Mark> {
    let (sign, ordinal) = text.split_at_checked(1)?;
    let (literal, conversion) = ordinal.split_once(':')?;
    Some(Mark { literal: literal.parse().ok()?, negated: sign == "-", conversion: conversion.parse().ok()? })
}
