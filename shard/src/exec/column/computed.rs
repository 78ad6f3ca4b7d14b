//! Integer arithmetic over columns on plain vectors: the argument of SUM(a * b) or SUM(a - b) without Arrow arrays between.

use crate::exec::column::bound_column::BoundColumn;
use crate::kernels::Simd;
use crate::kernels::arithmetic::{self, Op};
use segfmt::{DataType, Physical};
use shard_plan::{Expr, Scalar, Type};

/// Operands of one expression at once; more are left to the general evaluation.
const DEEPEST: usize = 8;

/// One step of a stack machine whose values are vectors.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    Column(usize),
    Value(i64),
    /// `int`: the result must fit INT.
    Op {
        op: Op,
        int: bool,
    },
    /// The absolute value, which the least number does not have.
    Abs {
        int: bool,
    },
}

/// Values of a vector, none of which is below `low` or above `high`.
#[derive(Debug, Default)]
pub(crate) struct Bounded {
    pub values: Vec<i64>,
    pub low: i64,
    pub high: i64,
}

impl Bounded {
    /// No absolute value is greater.
    pub fn largest(&self) -> u64 {
        self.low.unsigned_abs().max(self.high.unsigned_abs())
    }
}

/// An expression of `+`, `-`, `*` and `ABS` over integer columns and constants; a time is its milliseconds.
#[derive(Debug)]
pub(crate) struct Computed {
    steps: Vec<Step>,
    stack: Vec<Bounded>,
}

impl Computed {
    /// `None`: something else, or a column that is not of plain integers. It is NULL where one of its columns is.
    pub fn of(expr: &Expr, columns: &[BoundColumn]) -> Option<Computed> {
        // A column alone has a cheaper way.
        Computed::side(expr, columns).filter(|computed| !computed.is_plain())
    }

    /// As [`Computed::of`], also for a column or a constant alone: one side of a comparison.
    pub fn side(expr: &Expr, columns: &[BoundColumn]) -> Option<Computed> {
        let is_plain = |column: usize| {
            let bound = &columns[column];
            bound.stored().is_some()
                && !bound.ty.multi
                && (!bound.nullable || bound.nulls.is_some())
                && bound.ty.data.physical() == Physical::Int
                && matches!(bound.ty.data, DataType::Int | DataType::Long | DataType::Timestamp)
        };
        Computed::compile(expr, &is_plain)
    }

    fn compile(expr: &Expr, is_plain: &dyn Fn(usize) -> bool) -> Option<Computed> {
        let mut steps = Vec::new();
        push(expr, is_plain, &mut steps, 0)?;
        Some(Computed { steps, stack: Vec::new() })
    }

    /// Two columns and what is done with them, when that is all.
    pub fn pair(&self) -> Option<(usize, Op, usize, bool)> {
        match self.steps.as_slice() {
            [Step::Column(left), Step::Column(right), Step::Op { op, int }] => Some((*left, *op, *right, *int)),
            _ => None,
        }
    }

    /// Whether it is a column or a constant, which cannot fail.
    pub fn is_plain(&self) -> bool {
        self.steps.len() == 1
    }

    /// The columns that it reads; one may come twice.
    pub fn columns(&self) -> impl Iterator<Item = usize> {
        self.steps.iter().filter_map(|step| if let Step::Column(column) = step { Some(*column) } else { None })
    }

    /// The values of `rows` rows. `load` gives those of a column. `Ok(None)`: a result does not fit its type; when that is not
    /// `checked` row by row, it may be one of a row that the bounds allow and no row has.
    pub fn values<E>(
        &mut self,
        rows: usize,
        checked: bool,
        load: impl FnMut(usize, &mut Bounded) -> Result<(), E>,
    ) -> Result<Option<&Bounded>, E> {
        let mut stack = std::mem::take(&mut self.stack);
        let fits = self.run(&mut stack, rows, checked, load).map(|found| found.is_some());
        self.stack = stack;
        Ok(if fits? { self.stack.first() } else { None })
    }

    /// As [`Computed::values`], with a stack of the caller's.
    pub fn run<'s, E>(
        &self,
        stack: &'s mut Vec<Bounded>,
        rows: usize,
        checked: bool,
        mut load: impl FnMut(usize, &mut Bounded) -> Result<(), E>,
    ) -> Result<Option<&'s Bounded>, E> {
        let mut top = 0;
        for step in &self.steps {
            if let Step::Op { op, int } = *step {
                top -= 1;
                let (below, above) = stack.split_at_mut(top);
                if !apply(op, int, checked, &mut below[top - 1], &above[0]) {
                    return Ok(None);
                }
                continue;
            }
            if let Step::Abs { int } = *step {
                if !absolute(int, checked, &mut stack[top - 1]) {
                    return Ok(None);
                }
                continue;
            }
            if stack.len() == top {
                stack.push(Bounded::default());
            }
            let target = &mut stack[top];
            match step {
                Step::Column(column) => load(*column, target)?,
                Step::Value(value) => {
                    target.values.clear();
                    target.values.resize(rows, *value);
                    (target.low, target.high) = (*value, *value);
                }
                Step::Op { .. } | Step::Abs { .. } => {}
            }
            top += 1;
        }
        Ok(stack.first())
    }
}

/// Operands first, then the operation.
fn push(expr: &Expr, is_plain: &dyn Fn(usize) -> bool, steps: &mut Vec<Step>, depth: usize) -> Option<()> {
    if depth >= DEEPEST {
        return None;
    }
    match expr {
        Expr::Column { index, ty: Type::INT | Type::LONG | Type::TIMESTAMP } if is_plain(*index as usize) => {
            steps.push(Step::Column(*index as usize));
        }
        Expr::Literal(Scalar::Int(value)) => steps.push(Step::Value(i64::from(*value))),
        Expr::Literal(Scalar::Long(value) | Scalar::Timestamp(value)) => steps.push(Step::Value(*value)),
        Expr::Cast { expr, to: Type::LONG, .. } if matches!(expr.ty(), Type::INT | Type::LONG | Type::TIMESTAMP) => {
            push(expr, is_plain, steps, depth)?;
        }
        Expr::Call { function, version: 1, args, ty } if function == "abs" => {
            let [arg] = args.as_slice() else { return None };
            if arg.ty() != *ty {
                return None;
            }
            push(arg, is_plain, steps, depth)?;
            steps.push(Step::Abs { int: *ty == Type::INT });
        }
        Expr::Call { function, version: 1, args, ty } => {
            let op = match function.as_str() {
                "plus" => Op::Add,
                "minus" => Op::Subtract,
                "times" => Op::Multiply,
                _ => return None,
            };
            let [left, right] = args.as_slice() else { return None };
            let int = match (left.ty(), right.ty(), *ty) {
                (Type::INT, Type::INT, Type::INT) => true,
                (Type::LONG, Type::LONG, Type::LONG) => false,
                _ => return None,
            };
            push(left, is_plain, steps, depth)?;
            push(right, is_plain, steps, depth + 1)?;
            steps.push(Step::Op { op, int });
        }
        _ => return None,
    }
    Some(())
}

/// False when a result does not, or may not, fit.
fn absolute(int: bool, checked: bool, of: &mut Bounded) -> bool {
    let least = if int { i64::from(i32::MIN) } else { i64::MIN };
    if of.low <= least && (!checked || of.values.contains(&least)) {
        return false;
    }
    of.values.iter_mut().for_each(|value| *value = value.abs());
    // The least number is not among the values.
    let ends = [of.low.max(least + 1).abs(), of.high.max(least + 1).abs()];
    of.low = if of.low <= 0 && of.high >= 0 { 0 } else { ends[0].min(ends[1]) };
    of.high = ends[0].max(ends[1]);
    true
}

/// `left[i] = left[i] op right[i]`; false when a result does not, or may not, fit.
pub(super) fn apply(op: Op, int: bool, checked: bool, left: &mut Bounded, right: &Bounded) -> bool {
    let wide = |v: &Bounded| (i128::from(v.low), i128::from(v.high));
    let ((a, b), (c, d)) = (wide(left), wide(right));
    let (low, high) = match op {
        Op::Add => (a + c, b + d),
        Op::Subtract => (a - d, b - c),
        Op::Multiply => {
            let ends = [a * c, a * d, b * c, b * d];
            (ends.into_iter().min().unwrap_or(0), ends.into_iter().max().unwrap_or(0))
        }
    };
    let (least, greatest) = if int { (i64::from(i32::MIN), i64::from(i32::MAX)) } else { (i64::MIN, i64::MAX) };
    if i128::from(least) <= low && high <= i128::from(greatest) {
        let narrow = [left.low, left.high, right.low, right.high].iter().all(|end| i32::try_from(*end).is_ok());
        arithmetic::apply(Simd::get(), op, narrow, &mut left.values, &right.values);
        (left.low, left.high) = (low as i64, high as i64);
        return true;
    }
    if !checked {
        return false;
    }
    let one: fn(i64, i64) -> Option<i64> = match op {
        Op::Add => i64::checked_add,
        Op::Subtract => i64::checked_sub,
        Op::Multiply => i64::checked_mul,
    };
    for (l, r) in left.values.iter_mut().zip(&right.values) {
        match one(*l, *r).filter(|value| (least..=greatest).contains(value)) {
            Some(value) => *l = value,
            None => return false,
        }
    }
    (left.low, left.high) = (least, greatest);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn column(index: u32, ty: Type) -> Expr {
        Expr::Column { index, ty }
    }

    fn call(function: &str, left: Expr, right: Expr) -> Expr {
        let ty = left.ty();
        Expr::Call { function: function.to_owned(), version: 1, args: vec![left, right], ty }
    }

    fn run(expr: &Expr, columns: &[Vec<i64>]) -> Option<Vec<i64>> {
        let mut computed = Computed::compile(expr, &|_| true).expect("arithmetic");
        let load = |c: usize, out: &mut Bounded| {
            out.values.clone_from(&columns[c]);
            out.low = columns[c].iter().min().copied().unwrap_or(0);
            out.high = columns[c].iter().max().copied().unwrap_or(0);
            Ok::<(), ()>(())
        };
        let found = computed.values(columns[0].len(), true, load).expect("loads").map(|found| {
            assert!(found.values.iter().all(|v| found.low <= *v && *v <= found.high));
            found.values.clone()
        });
        // Unchecked, it says less often that all results fit.
        let unchecked = computed.values(columns[0].len(), false, load).expect("loads").map(|v| v.values.clone());
        assert!(unchecked.is_none() || unchecked == found);
        found
    }

    proptest! {
        #[test]
        fn equals_checked_arithmetic(rows in proptest::collection::vec((any::<i32>(), -70_000i32..70_000, any::<i64>()), 0..40), shift in 0u32..40) {
            let a: Vec<i64> = rows.iter().map(|r| i64::from(r.0 >> (shift / 2).min(31))).collect();
            let b: Vec<i64> = rows.iter().map(|r| i64::from(r.1)).collect();
            let c: Vec<i64> = rows.iter().map(|r| r.2 >> shift).collect();
            let columns = [a.clone(), b.clone(), c.clone()];
            let int = |f: fn(i32, i32) -> Option<i32>| a.iter().zip(&b).map(|(a, b)| f(*a as i32, *b as i32).map(i64::from)).collect::<Option<Vec<_>>>();
            let (x, y) = (column(0, Type::INT), column(1, Type::INT));
            prop_assert_eq!(run(&call("plus", x.clone(), y.clone()), &columns), int(i32::checked_add));
            prop_assert_eq!(run(&call("minus", x.clone(), y.clone()), &columns), int(i32::checked_sub));
            prop_assert_eq!(run(&call("times", x.clone(), y.clone()), &columns), int(i32::checked_mul));
            // (c - LONG(a)) * (c + 3)
            let wide = Expr::Cast { expr: Box::new(x), to: Type::LONG, lenient: false };
            let z = column(2, Type::LONG);
            let expr = call("times", call("minus", z.clone(), wide), call("plus", z, Expr::Literal(Scalar::Long(3))));
            let expected = a.iter().zip(&c).map(|(a, c)| c.checked_sub(*a)?.checked_mul(c.checked_add(3)?)).collect::<Option<Vec<_>>>();
            prop_assert_eq!(run(&expr, &columns), expected);
            let abs = |of: Expr| Expr::Call { function: "abs".to_owned(), version: 1, ty: of.ty(), args: vec![of] };
            let less = int(i32::checked_sub);
            let expected = less.and_then(|all| all.iter().map(|v| (*v as i32).checked_abs().map(i64::from)).collect());
            prop_assert_eq!(run(&abs(call("minus", column(0, Type::INT), column(1, Type::INT))), &columns), expected);
            prop_assert_eq!(run(&abs(column(2, Type::LONG)), &columns), c.iter().map(|v| v.checked_abs()).collect());
        }
    }

    #[test]
    fn what_it_does_not_know_is_left_to_others() {
        let (x, y) = (column(0, Type::INT), column(1, Type::INT));
        let known = |expr: &Expr| Computed::compile(expr, &|c| c < 2).is_some();
        assert!(known(&call("times", x.clone(), y.clone())));
        assert!(!known(&call("mod", x.clone(), y.clone())));
        assert!(!known(&call("plus", x.clone(), column(2, Type::INT))));
        assert!(!known(&call("plus", column(0, Type::DOUBLE), column(1, Type::DOUBLE))));
        let mut deep = y;
        for _ in 0..20 {
            deep = call("plus", x.clone(), deep);
        }
        assert!(!known(&deep));
    }
}
