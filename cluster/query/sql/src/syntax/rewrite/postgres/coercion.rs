//! Implicit conversions: the common type of several values, and of the operands of a comparison.

use super::{Operand, Rewriter, casts, times};
use crate::error::{Result, SqlError};
use crate::syntax::rewrite::expr::{negate, take, unmark};
use crate::syntax::rewrite::quantified::binary;
use crate::syntax::scope::Scope;
use crate::syntax::sql_type::{Base, Scale, SqlType};
use crate::syntax::visit::{has_free_column, has_outside_subqueries};
use cluster_statement::chain::balanced;
use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr};

/// A type converts implicitly to those after it in its list.
const WIDENING: [&[Base]; 2] = [
    &[Base::Int, Base::Long, Base::Decimal(Scale::Varies), Base::Float, Base::Double],
    &[Base::Date, Base::Timestamp, Base::TimestampTz],
];

pub(super) fn is_implicit(from: SqlType, to: SqlType) -> bool {
    let widens =
        |list: &&[Base]| list.iter().skip_while(|base| !base.is_like(from.base)).any(|base| base.is_like(to.base));
    from.single().is_some_and(Base::is_untyped)
        || from.is_array == to.is_array && (from.base.is_like(to.base) || WIDENING.iter().any(widens))
}

pub(super) fn common_type(types: impl Iterator<Item = SqlType>, place: &str) -> Result<SqlType> {
    let mut known = types.filter(|ty| !ty.base.is_untyped());
    let first = known.next().unwrap_or(Base::String.into());
    known.try_fold(first, |common, ty| match (is_implicit(ty, common), is_implicit(common, ty)) {
        (true, _) => Ok(common),
        (_, true) => Ok(ty),
        _ => Err(SqlError::validation(format!("the types {common} and {ty} cannot be matched in {place}; add a cast"))),
    })
}

/// Whether comparing the first with each of the others may differ from comparing all in their common type.
fn is_mixed(bases: &[Base]) -> bool {
    let Some((first, others)) = bases.split_first() else { return false };
    let first = if first.is_untyped() { Base::String } else { *first };
    let is_exact = |base: &Base| base.is_integer() || matches!(base, Base::Decimal(_) | Base::Null);
    !bases.iter().all(is_exact) && others.iter().any(|base| !base.is_untyped() && !base.is_like(first))
}

impl Rewriter<'_> {
    pub(super) fn coerce(&mut self, operand: Operand, to: SqlType, place: &str) -> Result<Operand> {
        if !is_implicit(operand.ty, to) {
            return Err(SqlError::validation(format!("{place} takes {to}, not {}; add a cast", operand.ty)));
        }
        self.convert(operand, to)
    }

    fn take_operands(&self, values: &mut [&mut Expr]) -> Result<Vec<Operand>> {
        values.iter_mut().map(|value| self.operand(take(value))).collect()
    }

    /// Converts values to their common type.
    pub(in super::super) fn unify_as_postgres(&mut self, mut values: Vec<&mut Expr>, place: &str) -> Result<SqlType> {
        let operands = self.take_operands(&mut values)?;
        let common = common_type(operands.iter().map(|operand| operand.ty), place)?;
        if common != Base::String.into() && operands.iter().any(|operand| operand.ty.base == Base::Literal) {
            self.note_difference(&format!("a string literal as {common} in {place}"));
        }
        // The default dialect widens the real instead.
        if common.base == Base::Float && operands.iter().any(|own| own.ty.base.is_number() && own.ty != common) {
            self.note_difference(&format!("a real beside an exact number in {place}"));
        }
        let mut result: Option<SqlType> = None;
        for (value, operand) in values.into_iter().zip(operands) {
            let is_null = operand.ty.base == Base::Null;
            let converted = self.convert(operand, common)?;
            if !is_null && result.replace(converted.ty).is_some_and(|before| before != converted.ty) {
                result = Some(SqlType { base: Base::Decimal(Scale::Varies), ..common });
            }
            *value = self.typed(converted.expr, converted.ty);
        }
        Ok(result.unwrap_or(common))
    }

    /// Each bound has a common type of its own with the value.
    pub(super) fn between_as_postgres(&mut self, expr: &mut Expr) -> Result<SqlType> {
        let Expr::Between { expr: value, negated, low, high } = expr else { return Err(super::no_type()) };
        let common =
            |bound: &Expr| common_type([value, bound].into_iter().filter_map(|side| self.type_of(side)), "BETWEEN");
        if common(low)?.base.is_like(common(high)?.base) {
            return self.compare_as_postgres(vec![value, low, high], true);
        }
        if self.type_of(value) == Some(Base::Literal.into()) {
            self.note_difference("a string literal before BETWEEN");
        }
        [&mut **low, &mut **high].into_iter().for_each(unmark);
        let from = self.comparison(value, BinaryOperator::GtEq, take(low))?;
        let to = self.comparison(value, BinaryOperator::LtEq, take(high))?;
        *expr = negate(*negated, Expr::Nested(Box::new(binary(from, BinaryOperator::And, to))));
        Ok(Base::Boolean.into())
    }

    /// Compares a copy of `value`. Both operands are rewritten already.
    pub(super) fn comparison(&mut self, value: &Expr, op: BinaryOperator, mut other: Expr) -> Result<Expr> {
        let mut value = self.repeat(value)?;
        self.compare_as_postgres(vec![&mut value, &mut other], true)?;
        Ok(binary(value, op, other))
    }

    /// Whether it reads a column of the current query, also from within a subquery. An outer query's column is a constant.
    fn depends_on_row(&self, expr: &Expr) -> bool {
        // The join of a lookUp is in no scope, and belongs to the current query.
        let is_local = |name: &str| {
            let provides = |scope: &Scope| scope.relations.iter().any(|relation| relation.name == name);
            self.scopes.iter().rev().position(provides).is_none_or(|level| level == 0)
        };
        has_free_column(expr, &is_local) || has_outside_subqueries(expr, &|part| matches!(part, Expr::Identifier(_)))
    }

    /// Two or more constants are first converted to their common type with the value. Then each element is compared as by
    /// `=`, which widens a `real` beside another type of number to a double.
    pub(super) fn in_list_as_postgres(&mut self, expr: &mut Expr) -> Result<SqlType> {
        let Expr::InList { expr: value, list, negated } = expr else { return Err(super::no_type()) };
        let types = std::iter::once(&**value).chain(&*list).filter_map(|value| self.type_of(value));
        let bases: Vec<Base> = types.map(|ty| ty.base).collect();
        if list.len() > 1 && bases.contains(&Base::Float) {
            self.note_difference("a comparison with a real");
        } else if list.len() > 1 && is_mixed(&bases) && list.iter().any(|element| self.depends_on_row(element)) {
            self.note_difference("values of several types in IN");
        } else {
            return self.compare_as_postgres(std::iter::once(&mut **value).chain(list).collect(), true);
        }
        list.iter_mut().chain([&mut **value]).for_each(unmark);
        let (mut others, mut constants): (Vec<_>, Vec<_>) =
            std::mem::take(list).into_iter().partition(|element| self.depends_on_row(element));
        let mut terms = Vec::new();
        if constants.len() < 2 {
            others.append(&mut constants);
        } else {
            let (mut for_its_type, mut value) = (self.repeat(value)?, self.repeat(value)?);
            self.unify_as_postgres(std::iter::once(&mut for_its_type).chain(&mut constants).collect(), "IN")?;
            self.compare_as_postgres(std::iter::once(&mut value).chain(&mut constants).collect(), true)?;
            terms.push(Expr::InList { expr: Box::new(value), list: constants, negated: false });
        }
        for other in others {
            terms.push(self.comparison(value, BinaryOperator::Eq, other)?);
        }
        *expr = negate(*negated, Expr::Nested(Box::new(balanced(BinaryOperator::Or, terms))));
        Ok(Base::Boolean.into())
    }

    /// Converts no more than the result needs, so that a comparison with a column can use its indexes and parameters.
    /// With `takes_bounds`, one operand may be a time between two milliseconds.
    pub(in super::super) fn compare_as_postgres(
        &mut self,
        mut values: Vec<&mut Expr>,
        takes_bounds: bool,
    ) -> Result<SqlType> {
        let mut operands = self.take_operands(&mut values)?;
        let mut common = common_type(operands.iter().map(|operand| operand.ty), "a comparison")?;
        if matches!(common.single(), None | Some(Base::Json | Base::Jsonb)) {
            let advice = if common.is_array { "write value = ANY(array)" } else { "compare the result of ->>" };
            return Err(SqlError::validation(format!("values of type {common} cannot be compared; {advice}")));
        }
        if let Base::Decimal(_) = common.base
            && !operands.iter().any(|operand| operand.ty.base == Base::Literal)
        {
            operands = operands.into_iter().map(|operand| self.without_widening(operand)).collect();
        }
        let has = |test: fn(Base) -> bool| operands.iter().any(|operand| test(operand.ty.base));
        if has(|base| base == Base::Float) && has(|base| base != Base::Float && base.is_number()) {
            self.note_difference("a comparison with a real");
            common = Base::Double.into();
        }
        let is_exact = |base: Base| base.is_integer() || matches!(base, Base::Decimal(_));
        let beside_integers = operands[0].ty.base.is_integer() && operands.len() < 4;
        // The analyzer compares these exactly.
        let stays = |base: Base| {
            is_exact(base) && is_exact(common.base)
                || (base, common.base) == (Base::Int, Base::Double)
                || base == Base::Literal && common.base == Base::String
        };
        // The first element of a list stands for all of them as a parameter.
        if !operands.iter().all(|operand| stays(operand.ty.base) || operand.ty == common) {
            operands.iter_mut().for_each(|operand| unmark(&mut operand.expr));
        }
        let (mut first_is_exact, is_pair) = (true, operands.len() == 2);
        for (at, (value, operand)) in values.into_iter().zip(operands).enumerate() {
            *value = match casts::short_decimal(&operand.expr) {
                Some(double) if beside_integers && is_exact(common.base) => double,
                _ if stays(operand.ty.base) => operand.expr,
                _ => self.convert(operand, common)?.expr,
            };
            if common.base == Base::Interval {
                *value = self.expand("intervalspan($1)", [take(value)])?;
            } else if let Some(bound) =
                times::precise_bound(value)?.filter(|_| takes_bounds && first_is_exact && (at > 0 || is_pair))
            {
                (*value, first_is_exact) = (bound, at > 0);
            }
        }
        Ok(Base::Boolean.into())
    }
}
