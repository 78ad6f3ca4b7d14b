//! `+ - * / %` and their relatives. Integers are checked (E-10): INT with INT stays INT, with LONG becomes LONG; a result
//! that does not fit is an error. FLOAT and DOUBLE give DOUBLE by IEEE rules. BIG_DECIMAL is exact; its quotients have 34
//! significant digits. `divide` of integers is a DOUBLE, `intdiv` cuts towards zero, `mod` has the dividend's sign.

use super::define::{Function, Site, kernel, promote};
use crate::decimal_ops::{self, columns, scaled};
use crate::error::{Error, Result};
use crate::eval::value::{as_longs, as_timestamps, nulls};
use crate::function::{Datum, Kernel, Registry, Signature};
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::cast::AsArray;
use arrow_array::types::{ArrowPrimitiveType, Float64Type, Int32Type, Int64Type};
use arrow_array::{Array, ArrayRef, PrimitiveArray};
use arrow_buffer::NullBuffer;
use segfmt::DataType;
use segfmt::value::normalize_f64;
use std::sync::Arc;

pub(super) fn register(r: &mut Registry) {
    r.add_scalar(Arc::new(Function::typed("plus", sum_type, |s| binary(s, Op::Add)).aliases(&["add"])));
    r.add_scalar(Arc::new(Function::typed("minus", difference_type, |s| binary(s, Op::Subtract)).aliases(&["sub"])));
    r.add_scalar(Arc::new(Function::typed("times", product_type, |s| binary(s, Op::Multiply)).aliases(&["mult"])));
    let or_default = Function::per_row("divide", "DOUBLE, DOUBLE, DOUBLE", Type::DOUBLE, |r| {
        Ok(crate::row::double(if r.double(1) == 0.0 { r.double(2) } else { r.double(0) / r.double(1) }))
    });
    let quotient = Function::typed("divide", quotient_type, divide).overload(|s| s.args.len() == 3, or_default);
    r.add_scalar(Arc::new(quotient.aliases(&["div"])));
    r.add_scalar(Arc::new(Function::typed("intdiv", product_type, |s| binary(s, Op::Whole))));
    r.add_scalar(Arc::new(Function::typed("intdivorzero", product_type, |s| binary(s, Op::WholeOrZero))));
    r.add_scalar(Arc::new(Function::typed("mod", product_type, |s| binary(s, Op::Remainder)).aliases(&["modulo"])));
    r.add_scalar(Arc::new(Function::typed("moduloorzero", product_type, |s| binary(s, Op::RemainderOrZero))));
    r.add_scalar(Arc::new(Function::typed("positivemodulo", product_type, |s| binary(s, Op::Modulus))));
    r.add_scalar(Arc::new(Function::typed("negate", negation_type, negate)));
}

/// The two arguments in one numeric type.
fn numbers(site: &Site) -> Result<Type> {
    let [a, b] = *site.args else { return Err(site.mismatch("NUMBER, NUMBER")) };
    let (a, b) = match (site.is_untyped(0), site.is_untyped(1)) {
        (true, true) => (Type::LONG, Type::LONG),
        (true, false) => (b, b),
        (false, true) => (a, a),
        _ => (site.beside_doubles(0), site.beside_doubles(1)),
    };
    match promote(a, b) {
        // Pinot computes FLOAT in DOUBLE.
        Some(Type::FLOAT) => Ok(Type::DOUBLE),
        Some(ty) => Ok(ty),
        None => Err(site.mismatch("NUMBER, NUMBER")),
    }
}

fn product_type(site: &Site) -> Result<Signature> {
    let ty = numbers(site)?;
    Ok(Signature { args: vec![ty, ty], result: ty })
}

/// A point in time moves by milliseconds.
fn sum_type(site: &Site) -> Result<Signature> {
    match *site.args {
        [Type::TIMESTAMP, by] if by.is_integer() => {
            Ok(Signature { args: vec![Type::TIMESTAMP, Type::LONG], result: Type::TIMESTAMP })
        }
        [by, Type::TIMESTAMP] if by.is_integer() => {
            Ok(Signature { args: vec![Type::LONG, Type::TIMESTAMP], result: Type::TIMESTAMP })
        }
        _ => product_type(site),
    }
}

/// The difference of two points in time is milliseconds.
fn difference_type(site: &Site) -> Result<Signature> {
    match *site.args {
        [Type::TIMESTAMP, Type::TIMESTAMP] => {
            Ok(Signature { args: vec![Type::TIMESTAMP, Type::TIMESTAMP], result: Type::LONG })
        }
        [Type::TIMESTAMP, by] if by.is_integer() => {
            Ok(Signature { args: vec![Type::TIMESTAMP, Type::LONG], result: Type::TIMESTAMP })
        }
        _ => product_type(site),
    }
}

fn quotient_type(site: &Site) -> Result<Signature> {
    let ty = numbers(site)?;
    let result = if ty == Type::BIG_DECIMAL { ty } else { Type::DOUBLE };
    Ok(Signature { args: vec![ty, ty], result })
}

fn negation_type(site: &Site) -> Result<Signature> {
    match *site.args {
        [Type::FLOAT] => Ok(Signature { args: vec![Type::DOUBLE], result: Type::DOUBLE }),
        [ty] if ty.is_numeric() => Ok(Signature { args: vec![ty], result: ty }),
        [_] if site.is_null(0) => Ok(Signature { args: vec![Type::INT], result: Type::INT }),
        _ => Err(site.mismatch("NUMBER")),
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Op {
    Add,
    Subtract,
    Multiply,
    Whole,
    WholeOrZero,
    Remainder,
    RemainderOrZero,
    Modulus,
}

fn by_zero() -> Error {
    Error::evaluation("division by zero")
}

/// A constant that integers are divided by. No row can fail: it is neither 0 nor -1, by which the least integer overflows.
struct Divisor {
    op: Op,
    value: i64,
    size: u64,
    /// 2^128 over the size, rounded up; 0 for a size of 1.
    inverse: u128,
}

impl Divisor {
    fn new(op: Op, value: i64) -> Option<Divisor> {
        let divides = !matches!(op, Op::Add | Op::Subtract | Op::Multiply);
        let size = value.unsigned_abs();
        (divides && !matches!(value, 0 | -1)).then(|| {
            let inverse = (u128::MAX / u128::from(size)).wrapping_add(1);
            Divisor { op, value, size, inverse }
        })
    }

    /// Two multiplications where a division takes some forty cycles. The quotient is exact, since the inverse has as many bits as both
    /// numbers together (Lemire, Kaser and Kurz, 2019).
    fn quotient(&self, x: u64) -> u64 {
        if self.inverse == 0 {
            return x;
        }
        let (high, low) = (self.inverse >> 64, self.inverse & u128::from(u64::MAX));
        ((high * u128::from(x) + ((low * u128::from(x)) >> 64)) >> 64) as u64
    }

    #[inline]
    fn apply(&self, x: i64) -> i64 {
        let quotient = self.quotient(x.unsigned_abs());
        let rest = x.unsigned_abs() - quotient * self.size;
        let signed = |size: u64, negative: bool| if negative { (size as i64).wrapping_neg() } else { size as i64 };
        match self.op {
            Op::Whole | Op::WholeOrZero => signed(quotient, (x < 0) != (self.value < 0)),
            Op::Modulus if x < 0 && rest > 0 => (self.size - rest) as i64,
            _ => signed(rest, x < 0),
        }
    }
}

/// Checked integer arithmetic, once for both widths.
macro_rules! integer_op {
    ($name:ident, $t:ty, $ty:expr) => {
        fn $name(op: Op, args: &[Datum], rows: usize) -> Result<ArrayRef> {
            let (a, b) = (&args[0], &args[1]);
            if let (Side::Column(a), Side::Value(b)) =
                (side::<$t>(a, <$t>::from_scalar)?, side::<$t>(b, <$t>::from_scalar)?)
                && let Some(divisor) = Divisor::new(op, b.into())
            {
                // What a division by it gives is no greater than what is divided.
                return Ok(Arc::new(a.unary::<_, $t>(|x| divisor.apply(x.into()) as _)));
            }
            let overflow = || Error::evaluation(format!("{} overflow", $ty));
            // Add, subtract and multiply say by a flag that they wrapped, which keeps the loop free of branches.
            let result = match op {
                // Written out, since the compiler makes no vectors of `overflowing_add`: the result has another sign than it should.
                Op::Add => wrapping::<$t>(a, b, rows, |x, y| {
                    let sum = x.wrapping_add(y);
                    (sum, (x ^ sum) & (y ^ sum) < 0)
                }),
                Op::Subtract => wrapping::<$t>(a, b, rows, |x, y| {
                    let difference = x.wrapping_sub(y);
                    (difference, (x ^ y) & (x ^ difference) < 0)
                }),
                Op::Multiply => wrapping::<$t>(a, b, rows, |x, y| x.overflowing_mul(y)),
                Op::Whole => checked::<$t>(a, b, rows, |x, y| {
                    if y == 0 { Err(by_zero()) } else { x.checked_div(y).ok_or_else(overflow) }
                }),
                Op::WholeOrZero => {
                    checked::<$t>(a, b, rows, |x, y| if y == 0 { Ok(0) } else { x.checked_div(y).ok_or_else(overflow) })
                }
                // The least integer by -1 leaves 0.
                Op::Remainder => {
                    checked::<$t>(a, b, rows, |x, y| if y == 0 { Err(by_zero()) } else { Ok(x.wrapping_rem(y)) })
                }
                Op::RemainderOrZero => checked::<$t>(a, b, rows, |x, y| Ok(if y == 0 { 0 } else { x.wrapping_rem(y) })),
                Op::Modulus => {
                    checked::<$t>(a, b, rows, |x, y| if y == 0 { Err(by_zero()) } else { Ok(x.wrapping_rem_euclid(y)) })
                }
            };
            match result? {
                Some(array) => Ok(Arc::new(array)),
                None => Err(overflow()),
            }
        }
    };
}

integer_op!(int_op, Int32Type, Type::INT);
integer_op!(long_op, Int64Type, Type::LONG);

/// The sides of an operator as slices or one value.
enum Side<'a, T: ArrowPrimitiveType> {
    Column(&'a PrimitiveArray<T>),
    Value(T::Native),
    Null,
}

fn side<'a, T: ArrowPrimitiveType>(
    datum: &'a Datum,
    value: impl Fn(&Scalar) -> Option<T::Native>,
) -> Result<Side<'a, T>> {
    match datum {
        Datum::Array(array) => match array.as_primitive_opt::<T>() {
            Some(column) => Ok(Side::Column(column)),
            None => Err(Error::Plan(format!("arithmetic got Arrow {}", array.data_type()))),
        },
        Datum::Scalar(Scalar::Null(_)) => Ok(Side::Null),
        Datum::Scalar(scalar) => match value(scalar) {
            Some(v) => Ok(Side::Value(v)),
            None => Err(Error::Plan(format!("arithmetic got a {}", scalar.ty()))),
        },
    }
}

/// A constant of a numeric Arrow type.
trait FromScalar: ArrowPrimitiveType {
    fn from_scalar(scalar: &Scalar) -> Option<Self::Native>;
}

impl FromScalar for Int32Type {
    fn from_scalar(scalar: &Scalar) -> Option<i32> {
        if let Scalar::Int(v) = scalar { Some(*v) } else { None }
    }
}
impl FromScalar for Int64Type {
    fn from_scalar(scalar: &Scalar) -> Option<i64> {
        if let Scalar::Long(v) = scalar { Some(*v) } else { None }
    }
}
impl FromScalar for Float64Type {
    fn from_scalar(scalar: &Scalar) -> Option<f64> {
        if let Scalar::Double(v) = scalar { Some(*v) } else { None }
    }
}

/// All values, NULL slots too: for operators that cannot fail.
fn plain<T: FromScalar, O: ArrowPrimitiveType>(
    a: &Datum,
    b: &Datum,
    rows: usize,
    f: impl Fn(T::Native, T::Native) -> O::Native,
) -> Result<PrimitiveArray<O>> {
    Ok(match (side::<T>(a, T::from_scalar)?, side::<T>(b, T::from_scalar)?) {
        (Side::Column(a), Side::Column(b)) => {
            let values = a.values().iter().zip(b.values().iter()).map(|(x, y)| f(*x, *y)).collect::<Vec<_>>();
            PrimitiveArray::new(values.into(), NullBuffer::union(a.nulls(), b.nulls()))
        }
        (Side::Column(a), Side::Value(y)) => a.unary(|x| f(x, y)),
        (Side::Value(x), Side::Column(b)) => b.unary(|y| f(x, y)),
        (Side::Value(x), Side::Value(y)) => PrimitiveArray::from_value(f(x, y), rows),
        _ => PrimitiveArray::new_null(rows),
    })
}

/// Arithmetic whose operator flags overflow. `None` when a row that is not NULL overflowed.
fn wrapping<T: FromScalar>(
    a: &Datum,
    b: &Datum,
    rows: usize,
    f: impl Fn(T::Native, T::Native) -> (T::Native, bool),
) -> Result<Option<PrimitiveArray<T>>> {
    let mut any = false;
    let array = {
        let any = std::cell::Cell::from_mut(&mut any);
        plain::<T, T>(a, b, rows, |x, y| {
            let (v, over) = f(x, y);
            any.set(any.get() | over);
            v
        })?
    };
    if !any || array.null_count() == 0 {
        return Ok((!any).then_some(array));
    }
    // Slots under NULL hold any value: see whether a real row was the cause.
    let (x, y) = (side::<T>(a, T::from_scalar)?, side::<T>(b, T::from_scalar)?);
    let at = |side: &Side<T>, i: usize| match side {
        Side::Column(c) => c.value(i),
        Side::Value(v) => *v,
        Side::Null => T::Native::default(),
    };
    let real = (0..rows).any(|i| array.is_valid(i) && f(at(&x, i), at(&y, i)).1);
    Ok((!real).then_some(array))
}

/// Arithmetic that may fail row by row; NULL slots are not looked at.
fn checked<T: FromScalar>(
    a: &Datum,
    b: &Datum,
    rows: usize,
    f: impl Fn(T::Native, T::Native) -> Result<T::Native>,
) -> Result<Option<PrimitiveArray<T>>> {
    Ok(Some(match (side::<T>(a, T::from_scalar)?, side::<T>(b, T::from_scalar)?) {
        (Side::Column(a), Side::Column(b)) => {
            let nulls = NullBuffer::union(a.nulls(), b.nulls());
            let mut values = vec![T::Native::default(); rows];
            for (i, out) in values.iter_mut().enumerate() {
                if nulls.as_ref().is_none_or(|n| n.is_valid(i)) {
                    *out = f(a.value(i), b.value(i))?;
                }
            }
            PrimitiveArray::new(values.into(), nulls)
        }
        (Side::Column(a), Side::Value(y)) => a.try_unary(|x| f(x, y))?,
        (Side::Value(x), Side::Column(b)) => b.try_unary(|y| f(x, y))?,
        (Side::Value(x), Side::Value(y)) => PrimitiveArray::from_value(f(x, y)?, rows),
        _ => PrimitiveArray::new_null(rows),
    }))
}

fn double_op(op: Op, args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let (a, b) = (&args[0], &args[1]);
    // Generic, so that each operator is inlined into a loop of its own.
    fn normal(a: &Datum, b: &Datum, rows: usize, f: impl Fn(f64, f64) -> f64) -> Result<PrimitiveArray<Float64Type>> {
        plain::<Float64Type, Float64Type>(a, b, rows, move |x, y| normalize_f64(f(x, y)))
    }
    Ok(Arc::new(match op {
        Op::Add => normal(a, b, rows, |x, y| x + y)?,
        Op::Subtract => normal(a, b, rows, |x, y| x - y)?,
        Op::Multiply => normal(a, b, rows, |x, y| x * y)?,
        Op::Whole => normal(a, b, rows, |x, y| (x / y).trunc())?,
        Op::WholeOrZero => normal(a, b, rows, |x, y| if y == 0.0 { 0.0 } else { (x / y).trunc() })?,
        Op::Remainder => normal(a, b, rows, |x, y| x % y)?,
        Op::RemainderOrZero => normal(a, b, rows, |x, y| if y == 0.0 { 0.0 } else { x % y })?,
        Op::Modulus => normal(a, b, rows, f64::rem_euclid)?,
    }))
}

fn decimal_op(op: Op, args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let or_zero = |exact: fn(&[u8], &[u8]) -> Result<Vec<u8>>| {
        move |a: &[u8], b: &[u8]| if b == segfmt::decimal::ZERO { Ok(b.to_vec()) } else { exact(a, b) }
    };
    match op {
        Op::Add => columns::binary(args, rows, scaled::add, decimal_ops::add),
        Op::Subtract => columns::binary(args, rows, scaled::subtract, decimal_ops::subtract),
        Op::Multiply => columns::binary(args, rows, scaled::multiply, decimal_ops::multiply),
        Op::Whole => columns::binary(args, rows, scaled::divide_whole, decimal_ops::divide_whole),
        Op::WholeOrZero => columns::binary(args, rows, scaled::divide_whole, or_zero(decimal_ops::divide_whole)),
        Op::Remainder => columns::binary(args, rows, scaled::remainder, decimal_ops::remainder),
        Op::RemainderOrZero => columns::binary(args, rows, scaled::remainder, or_zero(decimal_ops::remainder)),
        Op::Modulus => columns::binary(args, rows, scaled::modulus, decimal_ops::modulus),
    }
}

fn binary(site: &Site, op: Op) -> Result<Arc<dyn Kernel>> {
    if site.args.contains(&Type::TIMESTAMP) {
        let moved = site.args != [Type::TIMESTAMP, Type::TIMESTAMP];
        return kernel(move |args, rows| {
            let longs = [as_longs(&args[0])?, as_longs(&args[1])?];
            let result = long_op(op, &longs, rows)?;
            Ok(if moved { as_timestamps(result.as_primitive::<Int64Type>().clone()) } else { result })
        });
    }
    match site.args[0].data {
        DataType::Int => kernel(move |args, rows| int_op(op, args, rows)),
        DataType::Long => kernel(move |args, rows| long_op(op, args, rows)),
        DataType::Double => kernel(move |args, rows| double_op(op, args, rows)),
        DataType::BigDecimal => kernel(move |args, rows| decimal_op(op, args, rows)),
        other => Err(Error::Plan(format!("arithmetic over {other}"))),
    }
}

fn divide(site: &Site) -> Result<Arc<dyn Kernel>> {
    fn integers<T: FromScalar>(args: &[Datum], rows: usize, wide: fn(T::Native) -> f64) -> Result<ArrayRef> {
        let quotient = plain::<T, Float64Type>(&args[0], &args[1], rows, |x, y| normalize_f64(wide(x) / wide(y)))?;
        let zero = |i: usize| match &args[1] {
            Datum::Array(b) => b.as_primitive::<T>().value(i) == T::Native::default(),
            Datum::Scalar(b) => T::from_scalar(b) == Some(T::Native::default()),
        };
        if (0..rows).any(|i| zero(i) && quotient.is_valid(i)) {
            return Err(by_zero());
        }
        Ok(Arc::new(quotient))
    }
    match site.args[0].data {
        DataType::Int => kernel(|args, rows| integers::<Int32Type>(args, rows, f64::from)),
        DataType::Long => kernel(|args, rows| integers::<Int64Type>(args, rows, |v| v as f64)),
        DataType::Double => kernel(|args, rows| {
            let quotient = plain::<Float64Type, Float64Type>(&args[0], &args[1], rows, |x, y| normalize_f64(x / y))?;
            Ok(Arc::new(quotient))
        }),
        DataType::BigDecimal => kernel(|args, rows| columns::binary(args, rows, scaled::divide, decimal_ops::divide)),
        other => Err(Error::Plan(format!("division of {other}"))),
    }
}

fn negate(site: &Site) -> Result<Arc<dyn Kernel>> {
    let zero = match site.args[0].data {
        DataType::Int => Scalar::Int(0),
        DataType::Long => Scalar::Long(0),
        DataType::Double => Scalar::Double(0.0),
        _ => return kernel(|args, rows| columns::unary(&args[0], rows, scaled::negate, decimal_ops::negate)),
    };
    let ty = site.args[0];
    let minus = binary(&Site { name: site.name, args: &[ty, ty], constants: &[None, None] }, Op::Subtract)?;
    kernel(move |args, rows| match &args[0] {
        Datum::Scalar(Scalar::Null(_)) => Ok(nulls(ty, rows)),
        value => minus.call(&[Datum::Scalar(zero.clone()), value.clone()], rows),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn integers() -> impl Strategy<Value = i64> {
        prop_oneof![any::<i64>(), -1000i64..1000, Just(i64::MIN), Just(i64::MAX), (0..63u32).prop_map(|bit| 1 << bit)]
    }

    proptest! {
        #[test]
        fn a_constant_divides_as_any_number(x in integers(), y in integers()) {
            prop_assert_eq!(Divisor::new(Op::Whole, y).is_none(), y == 0 || y == -1);
            prop_assert!(Divisor::new(Op::Multiply, y).is_none());
            for (op, expected) in [
                (Op::Whole, i64::checked_div as fn(i64, i64) -> Option<i64>),
                (Op::WholeOrZero, i64::checked_div),
                (Op::Remainder, i64::checked_rem),
                (Op::RemainderOrZero, i64::checked_rem),
                (Op::Modulus, i64::checked_rem_euclid),
            ] {
                if let Some(by) = Divisor::new(op, y) {
                    prop_assert_eq!(Some(by.apply(x)), expected(x, y), "{:?} of {} and {}", op, x, y);
                }
            }
        }
    }
}
