//! Comparisons that need more than a cast of both sides to a common type.

use super::{Lowering, Template};
use crate::error::Result;
use crate::functions::coerce::Typed;
use cluster_statement::shape::has_sub_millisecond;
use cluster_types::Dialect;
use datafusion::common::metadata::FieldMetadata;
use datafusion::logical_expr::Expr;
use shard_plan::{CompareOp, Expr as Ir, Scalar, Type};
use std::collections::BTreeMap;

/// Metadata key of a TIMESTAMP literal that was written with digits below the millisecond.
const TRUNCATED_KEY: &str = "gamay.truncated";

/// The metadata of a literal that results from a cast.
pub(super) fn cast_metadata(value: &Scalar, to: Type) -> Option<FieldMetadata> {
    let truncated = to == Type::TIMESTAMP && matches!(value, Scalar::String(text) if has_sub_millisecond(text));
    truncated.then(|| FieldMetadata::from(BTreeMap::from([(TRUNCATED_KEY.to_owned(), String::new())])))
}

/// `x op t` for a time between two milliseconds, as comparisons with the earlier one. Of two comparisons, `=` needs
/// both and `<>` either, which gives a constant unless x is NULL.
pub(super) fn with_earlier_millisecond(op: CompareOp) -> &'static [CompareOp] {
    match op {
        CompareOp::Gt | CompareOp::GtEq => &[CompareOp::Gt],
        CompareOp::Lt | CompareOp::LtEq => &[CompareOp::LtEq],
        CompareOp::Eq | CompareOp::NotEq => &[CompareOp::Gt, CompareOp::LtEq],
    }
}

impl Lowering<'_> {
    /// Whether `bound` is a time literal that `value` can never equal. Pinot truncates such literals.
    pub(super) fn is_between_milliseconds(&self, value: &Typed, bound: &Typed) -> bool {
        let is_precise = |side: &Typed| match (&side.literal, &side.expr) {
            (Some(Scalar::String(text)), _) => has_sub_millisecond(text),
            (_, Expr::Literal(_, Some(metadata))) => metadata.inner().contains_key(TRUNCATED_KEY),
            _ => false,
        };
        let is_exact = self.session.dialect != Dialect::Pinot;
        is_exact && value.ty == Some(Type::TIMESTAMP) && is_precise(bound) && !is_precise(value)
    }

    /// Pinot compares a string with a numeric literal as strings, and with other numbers as DOUBLE.
    pub(super) fn pinot_comparison(&self, left: &Typed, right: &Typed) -> Option<Type> {
        let (string, number) = if left.ty == Some(Type::STRING) { (left, right) } else { (right, left) };
        let is_mixed = string.ty == Some(Type::STRING) && string.literal.is_none() && number.ty?.is_numeric();
        let common = if number.literal.is_some() { Type::STRING } else { Type::DOUBLE };
        (is_mixed && self.session.dialect == Dialect::Pinot).then_some(common)
    }

    /// Casts an operand of a comparison. A BIG_DECIMAL beyond the range of DOUBLE compares as infinite.
    pub(super) fn comparable(&self, value: Typed, ty: Type) -> Result<Expr> {
        if (value.ty, ty) != (Some(Type::BIG_DECIMAL), Type::DOUBLE) {
            return self.cast(value, ty);
        }
        let mut template = Template::new(self.session);
        let decimal = template.operand(&value, Type::BIG_DECIMAL)?;
        let mut branches = Vec::new();
        for (op, limit) in [(CompareOp::Gt, f64::MAX), (CompareOp::Lt, f64::MIN)] {
            let right = Box::new(Ir::Literal(self.session.literal(&Scalar::Double(limit), Type::BIG_DECIMAL)?));
            let infinity = Ir::Literal(Scalar::Double(f64::INFINITY.copysign(limit)));
            branches.push((Ir::Compare { op, left: Box::new(decimal.clone()), right }, infinity));
        }
        let otherwise = Some(Box::new(self.session.cast(decimal, ty, true)));
        Ok(template.call("cast", Ir::Case { branches, otherwise, ty }, true))
    }
}
