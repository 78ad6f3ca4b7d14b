//! Sums and averages of `a * x + b`, which all follow from one sum and count of the column `x`.

use shard_plan::{AggregateCall, Expr, Scalar, Type};
use std::ops::RangeInclusive;

const DEPTH_MAX: usize = 8;

/// An aggregate's argument as `factor * column + offset`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Linear {
    pub column: usize,
    pub factor: i64,
    pub offset: i64,
    /// The column's values for which no step of the expression overflows.
    pub domain: RangeInclusive<i128>,
}

impl Linear {
    /// The form of each call. Empty if no work can be saved.
    pub fn of_calls(calls: &[AggregateCall]) -> Vec<Option<Linear>> {
        let form = |call: &AggregateCall| match (call.function.as_str(), call.args.as_slice(), &call.filter) {
            ("sum" | "sum0" | "sumlong" | "avg", [argument], None) => Linear::of(argument, 0),
            _ => None,
        };
        let mut forms: Vec<Option<Linear>> = calls.iter().map(form).collect();
        let mut columns: Vec<usize> = forms.iter().flatten().map(|form| form.column).collect();
        columns.sort_unstable();
        let is_shared = |column: usize| columns.get(columns.partition_point(|c| *c < column) + 1) == Some(&column);
        for form in &mut forms {
            form.take_if(|form| form.is_identity() && !is_shared(form.column));
        }
        if forms.iter().all(Option::is_none) { Vec::new() } else { forms }
    }

    pub fn is_identity(&self) -> bool {
        (self.factor, self.offset) == (1, 0)
    }

    /// The sum of the expression over `rows` values within the domain, whose own sum is `sum`.
    pub fn total(&self, sum: i128, rows: u64) -> i128 {
        sum * i128::from(self.factor) + i128::from(self.offset) * i128::from(rows)
    }

    fn of(expr: &Expr, depth: usize) -> Option<Linear> {
        let is_integer = |expr: &Expr| matches!(expr.ty(), Type::INT | Type::LONG);
        match expr {
            _ if depth > DEPTH_MAX => None,
            Expr::Column { index, ty } if is_integer(expr) || (*ty == Type::DOUBLE && depth == 0) => {
                Some(Linear { column: *index as usize, factor: 1, offset: 0, domain: i128::MIN..=i128::MAX })
            }
            Expr::Cast { expr, to: Type::LONG, .. } if is_integer(expr) => Linear::of(expr, depth + 1),
            Expr::Call { function, version: 1, args, ty } if is_integer(expr) => {
                let [left, right] = args.as_slice() else { return None };
                let (inner, value, reversed) = match (constant(left), constant(right)) {
                    (None, Some(value)) => (left, value, false),
                    (Some(value), None) => (right, value, true),
                    _ => return None,
                };
                let inner = Linear::of(inner, depth + 1)?;
                let (factor, offset) = match (function.as_str(), reversed) {
                    ("plus", _) => (inner.factor, inner.offset.checked_add(value)?),
                    ("minus", false) => (inner.factor, inner.offset.checked_sub(value)?),
                    ("minus", true) => (inner.factor.checked_neg()?, value.checked_sub(inner.offset)?),
                    ("times", _) => (inner.factor.checked_mul(value)?, inner.offset.checked_mul(value)?),
                    _ => return None,
                };
                Some(Linear { factor, offset, ..inner }.within(*ty))
            }
            _ => None,
        }
    }

    /// Narrows the domain to where the value fits `ty`.
    fn within(self, ty: Type) -> Linear {
        let max = if ty == Type::INT { i128::from(i32::MAX) } else { i128::from(i64::MAX) };
        let (factor, offset) = (i128::from(self.factor), i128::from(self.offset));
        let (low, high) = (-max - 1 - offset, max - offset);
        let (low, high) = if factor < 0 { (-high, -low) } else { (low, high) };
        let (first, last) = match factor.abs() {
            0 => return self,
            factor => (-(-low).div_euclid(factor), high.div_euclid(factor)),
        };
        Linear { domain: first.max(*self.domain.start())..=last.min(*self.domain.end()), ..self }
    }
}

fn constant(expr: &Expr) -> Option<i64> {
    match expr {
        Expr::Literal(Scalar::Int(value)) => Some(i64::from(*value)),
        Expr::Literal(Scalar::Long(value)) => Some(*value),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(38), ..ProptestConfig::default() })]

        #[test]
        fn the_domain_is_where_checked_arithmetic_succeeds(
            steps in prop::collection::vec((0usize..3, any::<bool>(), any::<i32>(), 0u32..32), 1..4),
            (value, shift) in (any::<i32>(), 0u32..32),
        ) {
            let mut expr = Expr::Column { index: 0, ty: Type::INT };
            for (op, reversed, constant, shift) in &steps {
                let mut args = vec![expr, Expr::Literal(Scalar::Int(constant >> shift))];
                args.rotate_left(usize::from(*reversed));
                let function = ["plus", "minus", "times"][*op].to_owned();
                expr = Expr::Call { function, version: 1, args, ty: Type::INT };
            }
            let evaluate = |x: i32| steps.iter().try_fold(x, |x, (op, reversed, constant, shift)| {
                let (a, b) = if *reversed { (constant >> shift, x) } else { (x, constant >> shift) };
                [a.checked_add(b), a.checked_sub(b), a.checked_mul(b)][*op]
            });
            let Some(form) = Linear::of(&expr, 0) else { return Ok(()) };
            let ends = [*form.domain.start(), *form.domain.end()].map(|end| end.clamp(-1 << 40, 1 << 40));
            let near_ends = ends.into_iter().flat_map(|end| end - 1..=end + 1).filter_map(|x| i32::try_from(x).ok());
            for x in near_ends.chain([value >> shift]) {
                let found = form.domain.contains(&x.into()).then(|| form.total(x.into(), 1));
                prop_assert_eq!(found, evaluate(x).map(i128::from));
            }
        }
    }
}
