//! Group states by value: what a shard keeps, and how shards' results are merged.
//!
//! Up to [`SPLIT`] groups live in one table. Above that they are spread by a hash of the key over [`PARTS`] tables, so
//! that no step, growth included, works on more than a small part of them (E-13, E-16).

use crate::error::Result;
use crate::exec::column::decode;
use crate::exec::query::output::BoundGroups;
use arrow_array::{Array, ArrayRef, BooleanArray, UInt32Array};
use shard_plan::Error as PlanError;
use shard_plan::group::hash_rows;
use shard_plan::memory::column_bytes;
use shard_plan::merge::Groups;
use shard_plan::sort::{concat, take};
use std::collections::VecDeque;

/// Groups of one table before they are split.
const SPLIT: usize = 16_384;
pub(crate) const PARTS: usize = 64;
/// Rows merged or scattered in one step.
pub(crate) const STEP: usize = 1024;
const SCATTER: usize = 4096;
/// Groups handed over in one step.
pub(crate) const EMITTED: usize = 2048;
/// Rows of one part that are gathered before they are merged: the part's table then stays in cache for all of them.
const GATHER: usize = 4096;
/// About what an array takes besides its values.
const ARRAY_BYTES: usize = 300;

/// Rows of each part.
pub(crate) fn parts_of(keys: &[ArrayRef], rows: usize) -> Result<Vec<Vec<u32>>> {
    let mut hashes = Vec::new();
    hash_rows(keys, rows, &mut hashes)?;
    let mut rows_of: Vec<Vec<u32>> = vec![Vec::new(); PARTS];
    for (row, hash) in hashes.iter().enumerate() {
        rows_of[(hash >> 32) as usize % PARTS].push(row as u32);
    }
    Ok(rows_of)
}

/// Rows of one part that are not merged yet.
#[derive(Debug, Default)]
struct Waiting {
    batches: Vec<Vec<ArrayRef>>,
    rows: usize,
    bytes: usize,
}

/// Groups and the state batches that are still to be merged into them.
#[derive(Debug)]
pub(crate) struct GroupMerge {
    /// None of them until there are groups to merge.
    parts: Vec<Groups>,
    /// The one table of the time before, whose groups are pending.
    before: Option<Box<Groups>>,
    pending: VecDeque<(Vec<ArrayRef>, usize, usize)>,
    /// By part, once the groups are spread.
    waiting: Vec<Waiting>,
    /// Parts with enough waiting rows.
    full: VecDeque<usize>,
    /// Rows that are being merged into a part, and how many of them are.
    merging: Option<(usize, Vec<ArrayRef>, usize)>,
    limit: Option<u64>,
    keys: usize,
    pending_rows: usize,
    /// Groups are spread over [`PARTS`] tables.
    spread_parts: bool,
    /// Something was added.
    touched: bool,
    /// The part that leaves the memory next.
    leaving: usize,
}

/// A step of groups that leave the memory.
pub(crate) enum Leave {
    /// They are still being put in order.
    Again,
    Batch(Vec<ArrayRef>),
    /// None are left.
    Empty,
}

/// States of groups of one part, with its number when the groups are spread.
pub(crate) type Emitted = (Option<usize>, Vec<ArrayRef>, usize);

impl GroupMerge {
    pub fn new(bound: &BoundGroups, limit: Option<u64>) -> GroupMerge {
        GroupMerge {
            parts: Vec::new(),
            before: None,
            pending: VecDeque::new(),
            waiting: Vec::new(),
            full: VecDeque::new(),
            merging: None,
            limit,
            keys: bound.keys.len(),
            pending_rows: 0,
            spread_parts: false,
            touched: false,
            leaving: 0,
        }
    }

    /// The one table of the time before groups are spread.
    fn only(&mut self, bound: &BoundGroups) -> Result<&mut Groups> {
        if self.parts.is_empty() {
            let mut groups = Groups::new(&bound.key_types, &bound.aggregates)?;
            if let Some(limit) = self.limit {
                groups.limit(limit, &bound.aggregates);
            }
            self.parts.push(groups);
        }
        Ok(&mut self.parts[0])
    }

    /// Takes key and state columns of `rows` groups.
    pub fn push(&mut self, columns: Vec<ArrayRef>, rows: usize) {
        self.touched = true;
        if rows > 0 {
            self.pending_rows += rows;
            self.pending.push_back((columns, 0, rows));
        }
    }

    /// Nothing was ever added.
    pub fn is_untouched(&self) -> bool {
        !self.touched
    }

    /// Enough is pending for a step that pays.
    pub fn is_loaded(&self) -> bool {
        !self.full.is_empty()
            || self.merging.is_some()
            || self.before.is_some()
            || if !self.spread_parts { !self.pending.is_empty() } else { self.pending_rows >= SCATTER }
    }

    /// No step is due before more groups come.
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.before.is_none() && self.full.is_empty() && self.merging.is_none()
    }

    /// Groups so far, without what is pending.
    pub fn len(&self) -> usize {
        self.parts.iter().map(Groups::len).sum()
    }

    pub fn limit_reached(&self) -> bool {
        self.parts.iter().any(Groups::limit_reached)
    }

    /// Merges a bounded number of rows; true when no step is due.
    pub fn step(&mut self, bound: &BoundGroups) -> Result<bool> {
        if let Some((part, columns, done)) = self.merging.take() {
            let rows = columns.first().map_or(0, |c| c.len());
            let now = STEP.min(rows - done);
            let slice: Vec<ArrayRef> = columns.iter().map(|c| c.slice(done, now)).collect();
            self.parts[part].merge(&slice, now)?;
            if done + now < rows {
                self.merging = Some((part, columns, done + now));
            }
            return Ok(self.is_idle());
        }
        if let Some(part) = self.full.pop_front() {
            self.begin_part(part)?;
            return Ok(false);
        }
        if !self.spread_parts && self.may_spread() && self.len() > SPLIT {
            self.spread(bound)?;
            return Ok(false);
        }
        if !self.spread_parts {
            let Some((slice, now)) = self.take_pending(STEP)? else { return Ok(true) };
            self.only(bound)?.merge(&slice, now)?;
            return Ok(self.is_idle());
        }
        self.scatter()?;
        Ok(self.is_idle())
    }

    /// One group without a key stays where it is, and a limit is on all groups together.
    fn may_spread(&self) -> bool {
        self.keys > 0 && self.limit.is_none()
    }

    /// Goes over to a table a part.
    fn spread(&mut self, bound: &BoundGroups) -> Result<()> {
        self.before = std::mem::replace(&mut self.parts, Vec::with_capacity(PARTS)).pop().map(Box::new);
        for _ in 0..PARTS {
            self.parts.push(Groups::new(&bound.key_types, &bound.aggregates)?);
        }
        self.waiting.resize_with(PARTS, Waiting::default);
        self.spread_parts = true;
        Ok(())
    }

    /// Gives some pending rows to their parts.
    fn scatter(&mut self) -> Result<()> {
        // Small batches are joined up first: scattering costs by the part, not by the row.
        let mut slices = Vec::new();
        let mut now = 0;
        while now < SCATTER
            && let Some((slice, rows)) = self.take_pending(SCATTER - now)?
        {
            slices.push(slice);
            now += rows;
        }
        if now == 0 {
            return Ok(());
        }
        let slice = if slices.len() == 1 { slices.remove(0) } else { concat(&slices)? };
        let bytes = column_bytes(&slice) / now;
        for (part, rows) in parts_of(&slice[..self.keys], now)?.into_iter().enumerate() {
            if rows.is_empty() {
                continue;
            }
            self.waiting[part].bytes += rows.len() * bytes + slice.len() * ARRAY_BYTES;
            let waiting = &mut self.waiting[part];
            let due = waiting.rows < GATHER && waiting.rows + rows.len() >= GATHER;
            waiting.rows += rows.len();
            waiting.batches.push(take(&slice, &UInt32Array::from(rows))?);
            if due {
                self.full.push_back(part);
            }
        }
        Ok(())
    }

    /// Whether groups of `bytes` could leave the memory.
    pub fn is_heavy(&self, bytes: usize) -> bool {
        let waiting: usize = self.waiting.iter().map(|waiting| waiting.bytes).sum();
        self.may_spread() && waiting + self.parts.iter().map(Groups::size).sum::<usize>() >= bytes
    }

    pub fn is_spread(&self) -> bool {
        self.spread_parts
    }

    /// Takes some groups of one part out, merged or not; the parts go on empty. Nothing is added until all are out.
    pub fn leave(&mut self, bound: &BoundGroups) -> Result<(usize, Leave)> {
        if !self.spread_parts || self.before.is_some() || !self.pending.is_empty() {
            if self.spread_parts {
                self.scatter()?
            } else {
                self.spread(bound)?
            }
            return Ok((0, Leave::Again));
        }
        self.full.clear();
        if let Some((part, columns, done)) = self.merging.take() {
            let rows = columns.first().map_or(0, |c| c.len()) - done;
            return Ok((part, Leave::Batch(columns.iter().map(|c| c.slice(done, rows)).collect())));
        }
        while self.leaving < PARTS {
            let part = self.leaving;
            let waiting = std::mem::take(&mut self.waiting[part]);
            if waiting.rows > 0 {
                return Ok((part, Leave::Batch(concat(&waiting.batches)?)));
            }
            if let Some((columns, _)) = self.parts[part].next_states(EMITTED)? {
                return Ok((part, Leave::Batch(columns)));
            }
            self.parts[part] = Groups::new(&bound.key_types, &bound.aggregates)?;
            self.leaving += 1;
        }
        self.leaving = 0;
        Ok((0, Leave::Empty))
    }

    /// A step of the end, when no more groups come: true when all are merged.
    pub fn settle_step(&mut self, bound: &BoundGroups) -> Result<bool> {
        if !self.is_idle() {
            self.step(bound)?;
            return Ok(false);
        }
        match self.waiting.iter().position(|waiting| waiting.rows > 0) {
            Some(part) => {
                self.begin_part(part)?;
                Ok(false)
            }
            None => {
                if !self.spread_parts {
                    // Without a key there is a group of no rows, too.
                    self.only(bound)?;
                }
                Ok(true)
            }
        }
    }

    /// Joins up what waits for a part, to be merged next.
    fn begin_part(&mut self, part: usize) -> Result<()> {
        let waiting = std::mem::take(&mut self.waiting[part]);
        self.merging = Some((part, concat(&waiting.batches)?, 0));
        Ok(())
    }

    /// Up to `rows` pending rows.
    fn take_pending(&mut self, rows: usize) -> Result<Option<(Vec<ArrayRef>, usize)>> {
        if self.pending.is_empty()
            && let Some(before) = &mut self.before
        {
            match before.next_states(EMITTED)? {
                Some((columns, rows)) => self.push(columns, rows),
                None => self.before = None,
            }
        }
        let Some((columns, done, all)) = self.pending.pop_front() else { return Ok(None) };
        let now = rows.min(all - done);
        self.pending_rows -= now;
        let slice = columns.iter().map(|c| c.slice(done, now)).collect();
        if done + now < all {
            self.pending.push_front((columns, done + now, all));
        }
        Ok(Some((slice, now)))
    }

    /// The table that rows go into directly, while there is only one.
    pub fn single(&mut self, bound: &BoundGroups) -> Result<Option<&mut Groups>> {
        self.touched = true;
        if self.spread_parts { Ok(None) } else { self.only(bound).map(Some) }
    }

    /// States of some groups, all of one part; `None` after the last. Call when settled.
    pub fn emit(&mut self) -> Result<Option<Emitted>> {
        while let Some(part) = self.parts.last_mut() {
            if let Some((columns, rows)) = part.next_states(EMITTED)? {
                return Ok(Some((self.spread_parts.then_some(self.parts.len() - 1), columns, rows)));
            }
            self.parts.pop();
        }
        Ok(None)
    }
}

/// Rows of a vector, evaluated: keys, arguments and filters of every aggregate.
#[derive(Debug)]
pub(crate) struct Evaluated {
    pub keys: Vec<ArrayRef>,
    pub args: Vec<Vec<ArrayRef>>,
    pub filters: Vec<Option<BooleanArray>>,
    pub rows: usize,
}

/// Evaluates keys and arguments over decoded columns. Multi-value keys expand: a row counts once for each element, and
/// for each combination when several keys are lists (E-4).
pub(crate) fn evaluate(bound: &BoundGroups, columns: &[ArrayRef], rows: usize) -> Result<Evaluated> {
    let mut keys = bound.keys.iter().map(|k| k.eval(columns, rows)).collect::<Result<Vec<_>, _>>()?;
    let mut args = bound
        .args
        .iter()
        .map(|args| args.iter().map(|a| a.eval(columns, rows)).collect::<Result<Vec<_>, _>>())
        .collect::<Result<Vec<_>, _>>()?;
    let mut filters = bound
        .filters
        .iter()
        .map(|f| f.as_ref().map(|f| f.eval_filter(columns, rows)).transpose())
        .collect::<Result<Vec<_>, _>>()?;
    let mut rows = rows;
    for key in 0..keys.len() {
        let Some(list) = decode::as_list(&keys[key]) else { continue };
        let offsets = list.value_offsets();
        shard_plan::limits::reserve(list.values().len() * 32)?;
        let mut parents = Vec::new();
        let mut elements = Vec::new();
        for row in 0..list.len() {
            if list.is_null(row) || offsets[row] == offsets[row + 1] {
                // A null or empty list is one group of its own: NULL.
                parents.push(row as u32);
                elements.push(None);
            } else {
                for i in offsets[row]..offsets[row + 1] {
                    parents.push(row as u32);
                    elements.push(Some(i as u32));
                }
            }
        }
        let expanded = arrow_select::take::take(list.values(), &UInt32Array::from(elements), None)
            .map_err(|e| PlanError::Plan(e.to_string()))?;
        let parents = UInt32Array::from(parents);
        keys = take(&keys, &parents)?;
        keys[key] = expanded;
        args = args.iter().map(|a| take(a, &parents)).collect::<Result<Vec<_>, _>>()?;
        for filter in filters.iter_mut().flatten() {
            let taken =
                arrow_select::take::take(&*filter, &parents, None).map_err(|e| PlanError::Plan(e.to_string()))?;
            if let Some(boolean) = taken.as_any().downcast_ref::<BooleanArray>() {
                *filter = boolean.clone();
            }
        }
        rows = parents.len();
    }
    Ok(Evaluated { keys, args, filters, rows })
}
