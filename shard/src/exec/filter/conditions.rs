//! Aggregates over some of their group's rows: `SUM(x) FILTER (WHERE ...)`, `SUM(CASE WHEN ... THEN x ELSE 0 END)`.
//!
//! Their conditions run on packed columns as those of WHERE do. What has no kernel there is left to Arrow arrays.

use crate::error::Result;
use crate::exec::column::decode::Scratch;
use crate::exec::column::input::Input;
use crate::exec::column::selection::{Mask, Selection, VECTOR, Vector, WORDS};
use crate::exec::filter::filter::Node;
use crate::exec::filter::predicate::Builder;
use crate::kernels::select::flags;
use shard_plan::{AggregateCall, Expr, Scalar};

/// Which rows an aggregate is about.
#[derive(Debug)]
pub(crate) struct Condition {
    pub node: Node,
    /// The argument of rows that fulfil it, and of those that do not, where both are constant.
    pub values: Option<(i64, i64)>,
    /// What the aggregate is for the rows that fulfil it, where that is simpler.
    pub call: Option<AggregateCall>,
    pub others: Others,
}

/// What is made of the rows that do not fulfil a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Others {
    /// As if they were not there.
    LeftOut,
    /// Their argument is 0, which changes no sum, but makes one.
    Zero,
}

/// The condition of an aggregate; `None` when it has none, or none of these forms.
pub(crate) fn of(call: &AggregateCall, builder: &mut Builder<'_>) -> Result<Option<Condition>> {
    let simpler = |args: Vec<Expr>| Some(AggregateCall { args, filter: None, ..call.clone() });
    let (when, values, simple, others) = match (&call.filter, call.args.as_slice()) {
        (Some(filter), [constant]) if call.function == "count" => {
            let counts_all = builder.value(constant)?.is_some_and(|value| !value.is_null());
            (filter, None, if counts_all { simpler(Vec::new()) } else { None }, Others::LeftOut)
        }
        (Some(filter), _) => (filter, None, None, Others::LeftOut),
        (None, [Expr::Case { branches, otherwise: Some(otherwise), .. }]) => {
            let [(when, then)] = branches.as_slice() else { return Ok(None) };
            let integer = |expr: &Expr| {
                Ok::<_, crate::Error>(match builder.value(expr)? {
                    Some(Scalar::Int(value)) => Some(i64::from(value)),
                    Some(Scalar::Long(value)) => Some(value),
                    _ => None,
                })
            };
            match integer(then)?.zip(integer(otherwise)?) {
                Some(values) => (when, Some(values), None, Others::Zero),
                None if matches!(call.function.as_str(), "sum" | "avg") && is_zero(builder.value(otherwise)?) => {
                    (when, None, simpler(vec![then.clone()]), Others::Zero)
                }
                None => return Ok(None),
            }
        }
        _ => return Ok(None),
    };
    Ok(Some(Condition { node: builder.build(when, true)?, values, call: simple, others }))
}

fn is_zero(value: Option<Scalar>) -> bool {
    match value {
        Some(Scalar::Int(value)) => value == 0,
        Some(Scalar::Long(value)) => value == 0,
        Some(Scalar::Float(value)) => value == 0.0,
        Some(Scalar::Double(value)) => value == 0.0,
        Some(Scalar::BigDecimal(value)) => *value == *segfmt::decimal::ZERO,
        _ => false,
    }
}

impl Condition {
    /// For each selected row of a block whether it fulfils the condition: 1 or 0.
    pub fn of_rows(
        &self,
        input: &Input<'_>,
        selection: &Selection,
        scratch: &mut Scratch,
        out: &mut Vec<u32>,
    ) -> Result<()> {
        out.clear();
        let mut rows = selection.rows.as_slice();
        while let Some(first) = rows.first() {
            let start = *first as usize / VECTOR * VECTOR;
            let n = rows.partition_point(|row| (*row as usize) < start + VECTOR);
            let (here, later) = rows.split_at(n);
            let mut mask: Mask = [0; WORDS];
            match selection.bits() {
                Some((first, bits)) => {
                    let (to, from) = (first.saturating_sub(start) / 64, start.saturating_sub(first) / 64);
                    mask[to..].iter_mut().zip(&bits[from..]).for_each(|(word, bits)| *word = *bits);
                }
                // Each waits for the one before it.
                None => here.iter().map(|row| *row as usize - start).for_each(|at| mask[at / 64] |= 1 << (at % 64)),
            }
            let selected = mask;
            let len = here.last().map_or(0, |last| *last as usize + 1 - start);
            self.node.apply(input, Vector { start, len }, &mut mask, scratch)?;
            flags(input.simd, &selected, &mask, out);
            rows = later;
        }
        Ok(())
    }
}
