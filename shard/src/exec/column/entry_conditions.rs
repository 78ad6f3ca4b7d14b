//! Conditions among the arguments of aggregates, such as the steps of a funnel, evaluated once per dictionary entry.

use crate::exec::column::input::Input;
use crate::exec::column::loads::column_ids;
use crate::exec::column::nulls::may_be_null;
use crate::exec::column::selection::Selection;
use crate::exec::expr::at_column;
use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, BooleanArray};
use arrow_buffer::BooleanBuffer;
use shard_plan::{BoundExpr, Type};
use std::collections::HashMap;
use std::sync::Arc;

/// A larger dictionary is evaluated only for a vector with as many rows.
const FEW_ENTRIES: usize = 64;

/// For the conditions of one query.
#[derive(Debug, Default)]
pub(crate) struct EntryConditions {
    /// By the address of a condition: a stored column, and the result for each entry unless one fails or is NULL.
    known: HashMap<usize, (u64, Option<Vec<bool>>)>,
    ids: Vec<u32>,
}

impl EntryConditions {
    /// `None` if the rows have to be evaluated.
    pub fn evaluate(&mut self, condition: &BoundExpr, input: &Input<'_>, selection: &Selection) -> Option<ArrayRef> {
        let at =
            condition.single_column().filter(|_| condition.ty() == Type::BOOLEAN && condition.is_deterministic())?;
        let (at, column) = (at as usize, &input.columns[at as usize]);
        let dict = column.single_dict().filter(|_| !may_be_null(input, column))?;
        let (entries, address) = (dict.entries.as_ref()?, std::ptr::from_ref(condition).addr());
        input.blocks[at].page()?.ids()?;
        if self.known.get(&address).is_none_or(|(id, _)| *id != dict.column.id()) {
            if entries.len() > FEW_ENTRIES.max(selection.rows.len()) {
                return None;
            }
            let columns = at_column(input.columns.iter().map(|column| column.ty), at, entries.clone());
            let results = condition.eval(&columns, entries.len()).ok().filter(|results| results.null_count() == 0);
            let results = results.map(|results| results.as_boolean().values().iter().collect());
            self.known.insert(address, (dict.column.id(), results));
        }
        let results = self.known[&address].1.as_ref()?;
        column_ids(at, input, selection, &mut self.ids);
        let bits = BooleanBuffer::collect_bool(self.ids.len(), |row| results[self.ids[row] as usize]);
        Some(Arc::new(BooleanArray::new(bits, None)))
    }
}
