//! Comparisons of what rows hold themselves, on plain vectors: `arrival > departure + 30`, `ABS(a - b) > 60`, `buyer_city = seller_city`.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::computed::{Bounded, Computed};
use crate::exec::column::decimals::DecimalExpr;
use crate::exec::column::decode::Scratch;
use crate::exec::column::dictionary::Dict;
use crate::exec::column::input::Input;
use crate::exec::column::loads::{Integers, column_ids};
use crate::exec::column::room::Room;
use crate::exec::column::selection::{self, Mask, Vector, WORDS};
use crate::exec::expr::rewrite;
use crate::kernels::{self, arithmetic};
use segfmt::ScalarRef;
use shard_plan::{CompareOp, Expr, Registry, Scalar, Type};
use std::sync::OnceLock;

/// The most entries that are looked up in another dictionary, some 0.2 µs each.
const FEW: u32 = 2048;

/// Two integers of each row, and how one has to be to the other.
#[derive(Debug)]
pub(crate) struct Compared {
    sides: [Side; 2],
    /// The left one has to be less than the right one, or else equal; the other way around when `negated`.
    less: bool,
    negated: bool,
}

#[derive(Debug)]
enum Side {
    Arithmetic(Computed),
    /// Only its sign matters: it is compared with zero.
    Decimal(DecimalExpr),
    /// A column of texts, by the ids of its entries: entry `i` is `2 i + 1`.
    Texts {
        column: usize,
    },
    /// One that has few: the numbers of its entries among those of the column `other`, even ones where that does not have them.
    /// Its first vector makes them.
    FewTexts {
        column: usize,
        other: usize,
        numbers: OnceLock<Vec<i64>>,
    },
}

impl Side {
    fn columns(&self) -> impl Iterator<Item = usize> {
        let (computed, column, decimals) = match self {
            Side::Arithmetic(computed) => (Some(computed.columns()), None, Vec::new()),
            Side::Decimal(expr) => (None, None, expr.columns()),
            Side::Texts { column } | Side::FewTexts { column, .. } => (None, Some(*column), Vec::new()),
        };
        computed.into_iter().flatten().chain(column).chain(decimals)
    }
}

impl Compared {
    /// `None` for operands without a kernel.
    pub fn bind(
        op: CompareOp,
        [left, right]: [&Expr; 2],
        columns: &[BoundColumn],
        registry: &Registry,
        params: &[Scalar],
    ) -> Option<Compared> {
        let closed = |side| {
            rewrite(side, &|e| match e {
                Expr::Param { index, ty } => {
                    let value = params.get(*index as usize)?;
                    (value.ty() == *ty).then(|| Expr::Literal(value.clone()))
                }
                _ => None,
            })
        };
        let decimal = |side| DecimalExpr::compile(side, registry, params);
        Compared::of(op, &closed(left), &closed(right), columns)
            .or_else(|| Some(Compared::of_decimals(op, [decimal(left)?, decimal(right)?])))
    }

    /// `None`: neither of plain integers nor of two columns of texts, one of which has few.
    fn of(op: CompareOp, left: &Expr, right: &Expr, columns: &[BoundColumn]) -> Option<Compared> {
        let sides = match [left, right].map(|side| Computed::side(side, columns)) {
            [Some(left), Some(right)] => Some([left, right].map(Side::Arithmetic)),
            _ => texts(left, right, columns),
        };
        Some(Compared::new(op, sides?))
    }

    /// Compares the difference of two decimals with zero, which brings them to one scale.
    fn of_decimals(op: CompareOp, sides: [DecimalExpr; 2]) -> Compared {
        let difference = DecimalExpr::Binary(arithmetic::Op::Subtract, Box::new(sides));
        Compared::new(op, [difference, DecimalExpr::Constant { value: 0, scale: 0 }].map(Side::Decimal))
    }

    fn new(op: CompareOp, [left, right]: [Side; 2]) -> Compared {
        let (less, negated, sides) = match op {
            CompareOp::Eq => (false, false, [left, right]),
            CompareOp::NotEq => (false, true, [left, right]),
            CompareOp::Lt => (true, false, [left, right]),
            CompareOp::GtEq => (true, true, [left, right]),
            CompareOp::Gt => (true, false, [right, left]),
            CompareOp::LtEq => (true, true, [right, left]),
        };
        Compared { sides, less, negated }
    }

    /// Whether no row can make it fail.
    pub fn is_sure(&self) -> bool {
        self.sides.iter().all(|side| match side {
            Side::Arithmetic(computed) => computed.is_plain(),
            Side::Decimal(_) => false,
            Side::Texts { .. } | Side::FewTexts { .. } => true,
        })
    }

    /// Clears the bits of the rows that do not pass, null rows among them. False: some result does not fit its type, which the general
    /// evaluation tells about; the mask has lost null rows only.
    pub fn apply(
        &self,
        input: &Input<'_>,
        vector: Vector,
        mask: &mut Mask,
        room: &mut Room,
        scratch: &mut Scratch,
    ) -> Result<bool> {
        let first = (input.first_row as usize + vector.start) / 64;
        for column in self.sides.iter().flat_map(Side::columns) {
            let bound = &input.columns[column];
            if bound.nulls.is_some() {
                (0..vector.len.div_ceil(64)).for_each(|i| mask[i] &= !bound.null_word(first + i));
            }
        }
        if selection::is_empty(mask) {
            return Ok(true);
        }
        let Room { rows, ids, values, sides } = room;
        rows.set(input.simd, vector, mask);
        let len = rows.rows.len();
        for (side, stack) in self.sides.iter().zip(&mut *sides) {
            let load = |column: usize, out: &mut Bounded| {
                Integers::load(input, column, rows, ids, values)?.write(&mut out.values);
                // The column's own bounds include what null rows hold, with which hardly anything fits.
                (out.low, out.high) = arithmetic::bounds(input.simd, &out.values);
                Ok::<(), crate::Error>(())
            };
            match side {
                Side::Arithmetic(computed) => {
                    if computed.run(stack, len, true, load)?.is_none() {
                        return Ok(false);
                    }
                }
                Side::Decimal(expr) => {
                    set(stack, std::iter::empty());
                    if expr.evaluate(input, rows, scratch, &mut stack[0])?.is_none() {
                        return Ok(false);
                    }
                }
                Side::Texts { column } => {
                    column_ids(*column, input, rows, ids);
                    set(stack, ids.iter().map(|id| 2 * i64::from(*id) + 1));
                }
                Side::FewTexts { column, other, numbers } => {
                    if numbers.get().is_none() {
                        let made = numbers_in(input.columns[*column].dict()?, input.columns[*other].dict()?)?;
                        numbers.get_or_init(|| made);
                    }
                    column_ids(*column, input, rows, ids);
                    let numbers = numbers.get().map_or(&[][..], Vec::as_slice);
                    set(stack, ids.iter().map(|id| numbers[*id as usize]));
                }
            }
        }
        let [left, right] = sides.each_ref().map(|stack| stack[0].values.as_slice());
        let mut bits: Mask = [0; WORDS];
        arithmetic::compare(input.simd, self.less, left, right, &mut bits);
        if self.negated {
            bits.iter_mut().for_each(|word| *word = !*word);
        }
        kernels::bits::keep(input.simd, mask, &bits);
        Ok(true)
    }
}

fn set(stack: &mut Vec<Bounded>, values: impl Iterator<Item = i64>) {
    stack.resize_with(stack.len().max(1), Bounded::default);
    stack[0].values.clear();
    stack[0].values.extend(values);
}

/// Two columns of texts, one of which has few.
fn texts(left: &Expr, right: &Expr, columns: &[BoundColumn]) -> Option<[Side; 2]> {
    let column = |side: &Expr| match side {
        Expr::Column { index, ty: Type::STRING } => {
            let bound = &columns[*index as usize];
            let dict = bound.single_dict().filter(|dict| dict.pages.is_none())?;
            (!bound.nullable || bound.nulls.is_some()).then_some((*index as usize, dict.len()))
        }
        _ => None,
    };
    let ((left, in_left), (right, in_right)) = (column(left)?, column(right)?);
    let few = |column, other| Side::FewTexts { column, other, numbers: OnceLock::new() };
    match in_left <= in_right {
        true if in_left <= FEW => Some([few(left, right), Side::Texts { column: right }]),
        false if in_right <= FEW => Some([Side::Texts { column: left }, few(right, left)]),
        _ => None,
    }
}

fn numbers_in(few: &Dict, all: &Dict) -> Result<Vec<i64>> {
    let mut numbers = Vec::with_capacity(few.len() as usize);
    let place = |value: ScalarRef<'_>| Ok(i64::from(all.lower_bound(value)?) + i64::from(all.upper_bound(value)?));
    let each = few.cell.borrow_dependent().for_each(0..few.len(), |_, value| numbers.push(place(value)));
    each.map_err(|e| few.column.broken(0, e))?;
    numbers.into_iter().collect()
}
