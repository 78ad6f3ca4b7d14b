//! Decimal arithmetic on vectors of scaled 64-bit integers, using the integer kernels.

use crate::error::Result;
use crate::exec::column::computed::{Bounded, apply};
use crate::exec::column::decode::{self, Scratch};
use crate::exec::column::input::Input;
use crate::exec::column::loads::{Integers, column_ids};
use crate::exec::column::nulls::null_bits;
use crate::exec::column::selection::Selection;
use crate::exec::expr::computed;
use crate::kernels::arithmetic::{self, Op};
use crate::source::stored::ScaledEntries;
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use segfmt::decimal::{ScaledInts, power_of_ten};
use shard_plan::decimal_ops::columns::from_scaled;
use shard_plan::{Expr, Registry, Scalar, Type};

/// Deeper expressions are left to the general evaluator.
const DEPTH_MAX: usize = 12;

/// An expression of `+`, `-` and `*` over decimal and integer columns. It is NULL where one of its columns is.
#[derive(Debug)]
pub(crate) enum DecimalExpr {
    Column(usize),
    Constant {
        value: i64,
        scale: i32,
    },
    Binary(Op, Box<[DecimalExpr; 2]>),
    /// An integer that must fit INT.
    Int(Box<DecimalExpr>),
}

impl DecimalExpr {
    /// `None` for other expressions.
    pub fn compile(expr: &Expr, registry: &Registry, params: &[Scalar]) -> Option<DecimalExpr> {
        (expr.ty() == Type::BIG_DECIMAL).then(|| DecimalExpr::at_depth(expr, registry, params, 0))?
    }

    fn at_depth(expr: &Expr, registry: &Registry, params: &[Scalar], depth: usize) -> Option<DecimalExpr> {
        if depth > DEPTH_MAX || !matches!(expr.ty(), Type::BIG_DECIMAL | Type::INT | Type::LONG) {
            return None;
        }
        if expr.columns().is_empty() {
            let (value, scale) = match computed(expr, registry, params)? {
                Scalar::BigDecimal(bytes) => {
                    ScaledInts::read(std::iter::once(&*bytes)).map(|ints| (ints.values[0], ints.scale.into()))?
                }
                Scalar::Int(value) => (value.into(), 0),
                Scalar::Long(value) => (value, 0),
                _ => return None,
            };
            return Some(DecimalExpr::Constant { value, scale });
        }
        let operand = |expr| DecimalExpr::at_depth(expr, registry, params, depth + 1);
        let (op, left, right) = match expr {
            Expr::Column { index, .. } => return Some(DecimalExpr::Column(*index as usize)),
            Expr::Cast { expr, to, .. } => {
                let widens = matches!((expr.ty(), *to), (Type::INT | Type::LONG, Type::LONG | Type::BIG_DECIMAL));
                return widens.then(|| operand(expr))?;
            }
            Expr::Call { args, ty, .. } if args.iter().any(|arg| arg.ty() != *ty) => return None,
            Expr::Call { function, version: 1, args, .. } => match (function.as_str(), args.as_slice()) {
                ("plus", [left, right]) => (Op::Add, operand(left)?, right),
                ("minus", [left, right]) => (Op::Subtract, operand(left)?, right),
                ("times", [left, right]) => (Op::Multiply, operand(left)?, right),
                ("negate", [value]) => (Op::Subtract, DecimalExpr::Constant { value: 0, scale: 0 }, value),
                _ => return None,
            },
            _ => return None,
        };
        let result = DecimalExpr::Binary(op, Box::new([left, operand(right)?]));
        Some(if expr.ty() == Type::INT { DecimalExpr::Int(Box::new(result)) } else { result })
    }

    /// The columns that it reads, with repeats.
    pub fn columns(&self) -> Vec<usize> {
        match self {
            DecimalExpr::Column(column) => vec![*column],
            DecimalExpr::Constant { .. } => Vec::new(),
            DecimalExpr::Int(value) => value.columns(),
            DecimalExpr::Binary(_, sides) => sides.iter().flat_map(DecimalExpr::columns).collect(),
        }
    }

    /// The values of the selected rows. `None` as for [`DecimalExpr::evaluate`].
    pub fn array(&self, input: &Input<'_>, selection: &Selection, scratch: &mut Scratch) -> Result<Option<ArrayRef>> {
        let (mut values, mut bits) = (scratch.operands.pop().unwrap_or_default(), Vec::new());
        let scale = self.evaluate(input, selection, scratch, &mut values)?.and_then(|scale| u8::try_from(scale).ok());
        let nulls = null_bits(input, &self.columns(), selection, &mut bits)
            .then(|| NullBuffer::new(!&BooleanBuffer::new(bits.into(), 0, selection.rows.len())));
        let array = scale.map(|scale| from_scaled(values.values.iter().copied(), scale, nulls)).transpose()?;
        scratch.operands.push(values);
        Ok(array)
    }

    /// Evaluates rows that no null bitmap marks into `out`, and returns their scale.
    /// `None` if a value or an intermediate result does not fit 64 bits, or if an Arrow column has a NULL.
    pub fn evaluate(
        &self,
        input: &Input<'_>,
        selection: &Selection,
        scratch: &mut Scratch,
        out: &mut Bounded,
    ) -> Result<Option<i32>> {
        match self {
            DecimalExpr::Column(column) => load(*column, input, selection, scratch, out),
            DecimalExpr::Constant { value, scale } => {
                out.values.clear();
                out.values.resize(selection.rows.len(), *value);
                (out.low, out.high) = (*value, *value);
                Ok(Some(*scale))
            }
            DecimalExpr::Int(value) => {
                let Some(scale) = value.evaluate(input, selection, scratch, out)? else { return Ok(None) };
                if out.largest() > i32::MAX as u64 {
                    (out.low, out.high) = arithmetic::bounds(input.simd, &out.values);
                }
                Ok((out.largest() <= i32::MAX as u64).then_some(scale))
            }
            DecimalExpr::Binary(op, sides) => {
                let Some(left) = sides[0].evaluate(input, selection, scratch, out)? else { return Ok(None) };
                let mut other = scratch.operands.pop().unwrap_or_default();
                let right = sides[1].evaluate(input, selection, scratch, &mut other)?;
                let scale = right.and_then(|right| combine(*op, (out, left), (&mut other, right)));
                scratch.operands.push(other);
                Ok(scale)
            }
        }
    }
}

/// Replaces the left vector by the result, and returns its scale.
fn combine(op: Op, left: (&mut Bounded, i32), right: (&mut Bounded, i32)) -> Option<i32> {
    let scale = if op == Op::Multiply { left.1 + right.1 } else { left.1.max(right.1) };
    if op != Op::Multiply {
        add_digits(left.0, scale - left.1)?;
        add_digits(right.0, scale - right.1)?;
    }
    (scale <= u8::MAX.into() && apply(op, false, true, left.0, right.0)).then_some(scale)
}

/// Multiplies by `10^digits`.
fn add_digits(vector: &mut Bounded, digits: i32) -> Option<()> {
    let factor = i64::try_from(power_of_ten(digits)?).ok().filter(|_| digits > 0);
    let Some(factor) = factor else { return (digits == 0).then_some(()) };
    (vector.low, vector.high) = (vector.low.checked_mul(factor)?, vector.high.checked_mul(factor)?);
    if vector.low == vector.high {
        vector.values.fill(vector.low);
    } else {
        vector.values.iter_mut().for_each(|value| *value *= factor);
    }
    Some(())
}

fn load(
    column: usize,
    input: &Input<'_>,
    selection: &Selection,
    scratch: &mut Scratch,
    out: &mut Bounded,
) -> Result<Option<i32>> {
    let (bound, page) = (&input.columns[column], input.blocks[column].page());
    let is_decimal = bound.ty == Type::BIG_DECIMAL;
    if let Some(scale) =
        page.and_then(|page| if is_decimal { page.decimals().map(|(_, scale)| scale) } else { Some(0) })
    {
        let integers = Integers::load(input, column, selection, &mut scratch.ids, &mut scratch.ints)?;
        integers.write(&mut out.values);
        (out.low, out.high) = integers.bounds();
        return Ok(Some(scale.into()));
    }
    if !is_decimal {
        return Ok(None);
    }
    if let Some(dict) = bound.single_dict().filter(|_| page.is_some())
        && let Some(entries) = dict.scaled()?
    {
        let ScaledEntries::Narrow(entries) = entries else { return Ok(None) };
        column_ids(column, input, selection, &mut scratch.ids);
        let integers = Integers::Long { entries: &entries.values, ids: &scratch.ids };
        (out.low, out.high) = integers.bounds();
        // Consecutive entries need no lookup.
        if out.high.abs_diff(out.low) == u64::from(dict.len().saturating_sub(1)) {
            arithmetic::widen(input.simd, out.low, &scratch.ids, &mut out.values);
        } else {
            integers.write(&mut out.values);
        }
        return Ok(Some(entries.scale.into()));
    }
    let array = decode::column(bound, &input.blocks[column], input.first_row, &selection.rows, scratch)?;
    let Some(array) = array.as_binary_opt::<i64>().filter(|array| array.null_count() == 0) else { return Ok(None) };
    let Some(ints) = ScaledInts::read((0..array.len()).map(|row| array.value(row))) else { return Ok(None) };
    (out.low, out.high) = arithmetic::bounds(input.simd, &ints.values);
    out.values = ints.values;
    Ok(Some(ints.scale.into()))
}
