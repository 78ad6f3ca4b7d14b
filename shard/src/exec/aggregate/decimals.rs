//! Feeds decimal SUM, AVG, MIN and MAX with scaled integers instead of Arrow arrays.

use crate::error::Result;
use crate::exec::aggregate::valid::Valid;
use crate::exec::column::decimals::DecimalExpr;
use crate::exec::column::decode::Scratch;
use crate::exec::column::input::Input;
use crate::exec::column::loads::column_ids;
use crate::exec::column::nulls::null_places;
use crate::exec::column::selection::Selection;
use crate::exec::filter::conditions::{Condition, Others};
use crate::exec::query::decimals::DecimalArgument;
use crate::source::stored::ScaledEntries;
use segfmt::decimal::Scaled;
use shard_plan::Accumulator;
use shard_plan::aggregate::decimals::{add_numbers, add_scaled};

/// Adds the selected rows to their groups. Returns false, having added nothing, if they need the general evaluator.
pub(crate) fn add(
    argument: &DecimalArgument,
    condition: Option<&Condition>,
    accumulator: &mut dyn Accumulator,
    (input, selection): (&Input<'_>, &Selection),
    groups: &[u32],
    scratch: &mut Scratch,
) -> Result<bool> {
    if argument.is_conditional != condition.is_some() {
        return Ok(false);
    }
    let (mut wanted, mut zeros, mut nulls) = (Vec::new(), Vec::new(), Vec::new());
    if let Some(condition) = condition {
        condition.of_rows(input, selection, scratch, &mut wanted)?;
        if condition.others == Others::Zero {
            zeros.extend(groups.iter().zip(&wanted).filter(|(_, wanted)| **wanted == 0).map(|(group, _)| *group));
        }
    }
    null_places(input, &argument.columns, selection, &mut nulls);
    if !nulls.is_empty() {
        wanted.resize(groups.len(), 1);
        nulls.iter().for_each(|place| wanted[*place as usize] = 0);
    }
    let mut kept = Valid::default();
    let (selection, groups) = if wanted.is_empty() {
        (selection, groups)
    } else {
        kept.keep(&wanted, selection, groups, None, 0);
        (&kept.rows, kept.groups.as_slice())
    };
    let mut scale = 0;
    if let DecimalExpr::Column(column) = argument.expr
        && let Some(dict) = input.columns[column].single_dict().filter(|_| input.blocks[column].page().is_some())
        && let Some(ScaledEntries::Wide { values, scale: wide_scale }) = dict.scaled()?
    {
        column_ids(column, input, selection, &mut scratch.ids);
        let numbers = scratch.ids.iter().map(|id| Scaled::new(values[*id as usize], *wide_scale));
        if !add_numbers(accumulator, groups, numbers) {
            return Ok(false);
        }
        scale = *wide_scale;
    } else if !groups.is_empty() {
        let mut values = scratch.operands.pop().unwrap_or_default();
        let found = argument.expr.evaluate(input, selection, scratch, &mut values)?;
        let added = found.filter(|scale| add_scaled(accumulator, groups, &values.values, *scale, values.largest()));
        scratch.operands.push(values);
        let Some(added) = added else { return Ok(false) };
        scale = added;
    }
    Ok(zeros.is_empty() || add_scaled(accumulator, &zeros, &vec![0; zeros.len()], scale, 0))
}
