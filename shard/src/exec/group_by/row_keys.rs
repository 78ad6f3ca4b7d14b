//! The rows that enter hash aggregation. Keys with table-wide ids enter as those, and are decoded for the result only.

use crate::error::Result;
use crate::exec::column::decode::{self, Scratch, arrow};
use crate::exec::column::input::Input;
use crate::exec::column::selection::Selection;
use crate::exec::group_by::keys::{KeyPlan, KeyPlans};
use crate::exec::group_by::partition_buffers::Batch;
use crate::exec::query::output::BoundGroups;
use crate::kernels::lookup::lookup;
use arrow_array::cast::AsArray;
use arrow_array::types::Int32Type;
use arrow_array::{Array, ArrayRef, Int32Array, ListArray, UInt32Array};
use arrow_buffer::Buffer;
use shard_plan::eval::SharedValues;
use shard_plan::gather::is_variable_width;
use shard_plan::sort::take;
use shard_plan::{AggregateCall, Expr};
use std::sync::Arc;

/// Ids as a key column.
pub(crate) fn id_column(ids: Vec<u32>) -> ArrayRef {
    Arc::new(Int32Array::new(Buffer::from_vec(ids).into(), None))
}

impl KeyPlans {
    /// The plan of a key that enters as ids.
    pub fn encoded(&self, key: usize) -> Option<&KeyPlan> {
        self.encoded.get(key)?.as_ref()
    }

    /// The values of a key column that comes out of hash aggregation.
    pub fn decode(&self, key: usize, column: &ArrayRef) -> Result<ArrayRef> {
        let Some(plan) = self.encoded(key) else { return Ok(column.clone()) };
        plan.table_values(bytemuck::cast_slice(column.as_primitive::<Int32Type>().values()))
    }

    /// The keys and [`crate::exec::query::inputs::Inputs`] of the selected rows.
    pub fn evaluate(
        &self,
        bound: &BoundGroups,
        segment: usize,
        input: &Input<'_>,
        selection: &Selection,
        scratch: &mut Scratch,
    ) -> Result<Batch> {
        let by_value = bound.keys.iter().enumerate().filter(|(key, _)| self.encoded(*key).is_none());
        let mut used = vec![false; input.columns.len()];
        let args = bound.args.iter().zip(&bound.aggregates);
        let args = args.filter(|(_, aggregate)| counted_strings(aggregate.call(), input).is_none());
        let args = args.flat_map(|(args, _)| args);
        for expr in by_value.map(|(_, expr)| expr).chain(args).chain(bound.filters.iter().flatten()) {
            expr.columns().iter().for_each(|column| used[*column as usize] = true);
        }
        let mut decoded =
            decode::columns(input.columns, input.blocks, input.first_row, &selection.rows, |i| used[i], scratch)?;
        let counted = bound.aggregates.iter().filter_map(|aggregate| counted_strings(aggregate.call(), input));
        for at in counted.filter(|at| !used[*at]) {
            let (column, rows) = (&input.columns[at], &selection.rows);
            let nulls = column.null_buffer(input.first_row, rows);
            decoded[at] = decode::bytes_array(column.ty.data, Vec::new(), vec![0; rows.len()], nulls)?;
        }
        evaluate(bound, &decoded, selection.rows.len(), |key| {
            let mut ids = Vec::new();
            if let Some(map) = self.encoded(key)?.numbers(segment, input, selection, &mut scratch.ids, &mut ids) {
                lookup(input.simd, map, 0, &mut ids);
            }
            Some(id_column(ids))
        })
    }
}

/// The keys and inputs of `rows` rows of the plan's columns. `encoded` gives the keys that enter as ids.
pub(crate) fn evaluate(
    bound: &BoundGroups,
    decoded: &[ArrayRef],
    mut rows: usize,
    mut encoded: impl FnMut(usize) -> Option<ArrayRef>,
) -> Result<Batch> {
    let (mut columns, shared) = (Vec::new(), SharedValues::default());
    for (key, expr) in bound.keys.iter().enumerate() {
        columns.push(encoded(key).map_or_else(|| expr.eval_shared(decoded, rows, &shared), Ok)?);
    }
    let argument = |aggregate, position| bound.argument(aggregate, position, decoded, rows, &shared);
    bound.inputs.evaluate(argument, &bound.filters, decoded, rows, &shared, &mut columns)?;
    // A row counts once for each element of a multi-value key, and for each combination of several (E-4).
    for key in 0..bound.keys.len() {
        let Some(lists) = decode::as_list(&columns[key]) else { continue };
        let (parents, elements) = unnest(lists)?;
        columns.remove(key);
        columns = take(&columns, &parents)?;
        columns.insert(key, elements);
        rows = parents.len();
    }
    Ok((columns, rows))
}

/// The stored byte string column that a call only counts, for which it needs the nulls and no value.
fn counted_strings(call: &AggregateCall, input: &Input<'_>) -> Option<usize> {
    let ("count", [Expr::Column { index, ty }]) = (call.function.as_str(), call.args.as_slice()) else { return None };
    let is_stored = input.blocks[*index as usize].page().is_some();
    (is_stored && !ty.multi && is_variable_width(&ty.arrow())).then_some(*index as usize)
}

/// The row of each element, and the elements. A null or empty list has one NULL element.
fn unnest(lists: &ListArray) -> Result<(UInt32Array, ArrayRef)> {
    let offsets = lists.value_offsets();
    shard_plan::limits::reserve(lists.values().len() * 32)?;
    let (mut parents, mut elements) = (Vec::new(), Vec::new());
    for row in 0..lists.len() {
        if lists.is_null(row) || offsets[row] == offsets[row + 1] {
            elements.push(None);
        } else {
            elements.extend((offsets[row]..offsets[row + 1]).map(|element| Some(element as u32)));
        }
        parents.resize(elements.len(), row as u32);
    }
    let elements = arrow_select::take::take(lists.values(), &UInt32Array::from(elements), None).map_err(arrow)?;
    Ok((parents.into(), elements))
}
