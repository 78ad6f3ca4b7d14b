//! Top-N per key within a scan: ranks rows by their key and sort column, so that only the best ones are decoded.

use crate::error::Result;
use crate::exec::column::decode::{self, Scratch};
use crate::exec::column::input::Input;
use crate::exec::column::loads::column_ids;
use crate::exec::column::nulls::null_places;
use crate::exec::column::selection::Selection;
use crate::exec::top_n::best_first::best_place;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{Array, ArrayRef, Int64Array};
use segfmt::DataType;
use shard_plan::group::GroupTable;
use shard_plan::top_per_key::{Thresholds, TopPerKey, prefixes};
use shard_plan::{BoundExpr, Expr, LeafPlan, Output};
use std::sync::Arc;

/// The keys of a larger dictionary are hashed by value.
const MAPPED_ENTRIES_MAX: u32 = 1 << 18;
/// An array in front of the hash table has this many integer keys, once the table outgrows the cache.
const MAPPED_INTEGERS: usize = 1 << 19;
const CACHED_GROUPS: usize = 1 << 13;
const UNKNOWN: u32 = u32::MAX;
const PENDING: u32 = u32::MAX - 1;

/// One worker's state.
#[derive(Debug)]
pub(crate) struct PerKey {
    top: TopPerKey,
    /// Set if the only key, or the sort key, is a plain column.
    key_column: Option<usize>,
    order_column: Option<usize>,
    table: GroupTable,
    thresholds: Thresholds,
    /// A segment, and the group of each entry of its dictionary.
    by_id: (usize, Vec<u32>),
    /// An integer key, and the group plus one of each from there on.
    by_integer: (i64, Vec<u32>),
    groups: Vec<u32>,
    /// Rows of the current block that were among the first when they were met, each with its group and prefix.
    candidates: Vec<(u32, u32, u64)>,
}

impl PerKey {
    pub fn of(plan: &LeafPlan, exprs: &[BoundExpr]) -> Result<Option<PerKey>> {
        let (Some(top), Output::Rows { exprs: written, .. }) = (plan.top_per_key(), &plan.output) else {
            return Ok(None);
        };
        let column = |at: u32| match written[at as usize] {
            Expr::Column { index, .. } => Some(index as usize),
            _ => None,
        };
        if !top.keys.iter().chain([&top.order.index]).all(|at| exprs[*at as usize].is_deterministic()) {
            return Ok(None);
        }
        let types: Vec<_> = top.keys.iter().map(|at| exprs[*at as usize].ty().arrow()).collect();
        Ok(Some(PerKey {
            key_column: if let [key] = top.keys[..] { column(key) } else { None },
            order_column: column(top.order.index),
            table: GroupTable::new(&types)?,
            thresholds: Thresholds::new(top.n, top.is_dense),
            by_id: (usize::MAX, Vec::new()),
            by_integer: (0, Vec::new()),
            groups: Vec::new(),
            candidates: Vec::new(),
            top: top.clone(),
        }))
    }

    /// Ranks rows of the block that the candidates are of. Returns false, and takes none, if that needs over `bytes_max`.
    pub fn add(
        &mut self,
        exprs: &[BoundExpr],
        (segment, input): (usize, &Input<'_>),
        selection: &mut Selection,
        scratch: &mut Scratch,
        bytes_max: usize,
    ) -> Result<bool> {
        let mut evaluate = |at: u32, rows: &[u32]| -> Result<ArrayRef> {
            let expr = &exprs[at as usize];
            let used = |column: usize| expr.columns().contains(&(column as u32));
            let columns = decode::columns(input.columns, input.blocks, input.first_row, rows, used, scratch)?;
            Ok(expr.eval(&columns, rows.len())?)
        };
        if !self.assign_by_id(segment, input, selection)? {
            let keys = self.top.keys.iter().map(|at| evaluate(*at, &selection.rows)).collect::<Result<Vec<_>>>()?;
            self.assign_by_value(&keys, selection.rows.len())?;
        }
        if self.table.size() + size_of_val(self.by_integer.1.as_slice()) + self.thresholds.bytes_for(self.table.len())
            > bytes_max
        {
            return Ok(false);
        }
        self.thresholds.resize(self.table.len());
        if let Some(best) = self.best_prefix(input) {
            self.keep_admitted(best, selection);
        }
        if selection.rows.is_empty() {
            return Ok(true);
        }
        let order = self.top.order;
        let values = evaluate(order.index, &selection.rows)?;
        let prefixes = prefixes(&values, order.descending, order.nulls_first).unwrap_or_else(|| vec![0; values.len()]);
        let rows = selection.rows.iter().zip(&self.groups).zip(prefixes);
        let offer = |((row, group), prefix): ((&u32, &u32), u64)| {
            if self.thresholds.offer(*group as usize, prefix) {
                self.candidates.push((*row, *group, prefix));
            }
        };
        // Rows often ascend by the sort column, and the best of them should come first.
        if order.descending {
            rows.rev().for_each(offer)
        } else {
            rows.for_each(offer)
        }
        Ok(true)
    }

    fn assign_by_value(&mut self, keys: &[ArrayRef], rows: usize) -> Result<()> {
        let longs = if let [key] = keys { key.as_primitive_opt::<Int64Type>() } else { None };
        let Some(longs) = longs.filter(|longs| longs.null_count() == 0 && self.table.len() > CACHED_GROUPS) else {
            return Ok(self.table.assign(keys, rows, &mut self.groups)?);
        };
        let (longs, (first, map)) = (longs.values(), &mut self.by_integer);
        if map.is_empty() {
            let smallest = longs.iter().min().copied().unwrap_or(0);
            (*first, *map) = (smallest.saturating_sub(MAPPED_INTEGERS as i64 / 2), vec![0; MAPPED_INTEGERS]);
        }
        let place = |key: i64| key.wrapping_sub(*first) as usize;
        self.groups.clear();
        self.groups.extend(longs.iter().map(|key| map.get(place(*key)).map_or(UNKNOWN, |known| known.wrapping_sub(1))));
        // Only the first of a run of equal keys is hashed.
        let (mut unknown, mut count) = (vec![0; rows], 0);
        for row in 0..rows {
            unknown[count] = row;
            count += usize::from((self.groups[row] == UNKNOWN) & (row == 0 || longs[row] != longs[row - 1]));
        }
        unknown.truncate(count);
        let (new, mut groups) = (Int64Array::from_iter_values(unknown.iter().map(|row| longs[*row])), Vec::new());
        self.table.assign(&[Arc::new(new) as ArrayRef], unknown.len(), &mut groups)?;
        for (row, group) in unknown.into_iter().zip(groups) {
            self.groups[row] = group;
            if let Some(known) = map.get_mut(place(longs[row])) {
                *known = group + 1;
            }
        }
        let mut last = UNKNOWN;
        for group in &mut self.groups {
            last = if *group == UNKNOWN { last } else { *group };
            *group = last;
        }
        Ok(())
    }

    /// Decodes and hashes each dictionary entry once. Returns false if the key has no ids here.
    fn assign_by_id(&mut self, segment: usize, input: &Input<'_>, selection: &Selection) -> Result<bool> {
        let Some(at) = self.key_column else { return Ok(false) };
        let (column, has_ids) = (&input.columns[at], input.blocks[at].page().is_some_and(|page| page.ids().is_some()));
        let dict = column.single_dict().filter(|dict| dict.len() <= MAPPED_ENTRIES_MAX);
        let Some(dict) = dict.filter(|_| has_ids) else { return Ok(false) };
        if self.by_id.0 != segment {
            self.by_id = (segment, vec![UNKNOWN; dict.len() as usize]);
        }
        column_ids(at, input, selection, &mut self.groups);
        let (map, mut new) = (&mut self.by_id.1, Vec::new());
        for id in &self.groups {
            if map[*id as usize] == UNKNOWN {
                map[*id as usize] = PENDING;
                new.push(*id);
            }
        }
        if !new.is_empty() {
            let mut groups = Vec::new();
            self.table.assign(&[dict.values_sorted(&new, None)?], new.len(), &mut groups)?;
            new.iter().zip(groups).for_each(|(id, group)| map[*id as usize] = group);
        }
        self.groups.iter_mut().for_each(|id| *id = map[*id as usize]);
        null_places(input, &[at], selection, &mut new);
        if !new.is_empty() {
            let mut null = Vec::new();
            self.table.assign(&[shard_plan::eval::value::nulls(column.ty, 1)], 1, &mut null)?;
            for place in new {
                self.groups[place as usize] = null[0];
            }
        }
        Ok(true)
    }

    /// No row of the block has a smaller prefix. The zone maps of integers without a dictionary hold prefixes.
    fn best_prefix(&self, input: &Input<'_>) -> Option<u64> {
        let column = &input.columns[self.order_column?];
        let is_integer = matches!(column.ty.data, DataType::Int | DataType::Long | DataType::Timestamp);
        (is_integer && column.has_dict().is_none()).then(|| best_place(input.block, column, &self.top.order))?
    }

    /// Drops the rows of keys that already have enough rows before `prefix`.
    fn keep_admitted(&mut self, prefix: u64, selection: &mut Selection) {
        let mut kept = 0;
        selection.replace(|rows| {
            for at in 0..rows.len() {
                let group = self.groups[at];
                (rows[kept], self.groups[kept]) = (rows[at], group);
                kept += usize::from(self.thresholds.admits(group as usize, prefix));
            }
            rows.truncate(kept);
        });
        self.groups.truncate(kept);
    }

    pub fn candidates(&self) -> usize {
        self.candidates.len()
    }

    /// Selects the candidates that no later row has ruled out, and forgets them.
    pub fn take(&mut self, selection: &mut Selection) {
        let left =
            self.candidates.drain(..).filter(|(_, group, prefix)| self.thresholds.admits(*group as usize, *prefix));
        selection.replace(|rows| {
            rows.clear();
            rows.extend(left.map(|(row, ..)| row));
            rows.sort_unstable();
        });
    }
}
