//! The distinct values of a dictionary column over all segments of a table, numbered in their order (E-13).
//!
//! Rows of any segment are then grouped and counted by one number, and values are looked up only for what is answered. The
//! segments' sorted dictionaries are merged in steps by the first query that needs it; the numbers live as long as the
//! snapshot. A small column is numbered at once. A large one is when as many groups were merged by value as it has entries:
//! so numbering never costs more than a few times what it saves.

use crate::error::Result;
use crate::exec::column::decode::arrow;
use crate::exec::column::dictionary::Dict;
use crate::exec::column::steps::Span;
use crate::exec::query::request::TableSnapshot;
use crate::lock;
use crate::memory;
use crate::source::{ColumnHandle, ColumnKind};
use arrow_array::{ArrayRef, UInt32Array, new_null_array};
use arrow_buffer::NullBuffer;
use segfmt::{DataType, RowSet};
use shard_plan::ColumnRef;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

/// Dictionary entries of a column, over all segments, that are numbered as soon as a query asks.
const AT_ONCE: u64 = 1 << 16;
/// Bytes that the numbers of all columns may take.
const BYTES_MAX: u64 = 256 << 20;
/// Values numbered between two looks at the clock.
const STEP: usize = 128;
/// Entries of a dictionary that are decoded ahead.
const BUFFERED: u32 = 256;
/// Up to this many values are kept decoded.
const VALUES_KEPT: usize = 4096;

static HELD: AtomicU64 = AtomicU64::new(0);

/// Numbers of one column's values.
#[derive(Debug)]
pub(crate) struct TableIds {
    dicts: Vec<Dict>,
    /// By segment: from its ids to the table's; `None` where both are the same.
    maps: Vec<Option<Box<[u32]>>>,
    /// A segment that holds the value, and its id there.
    origins: Box<[(u32, u32)]>,
    /// By segment: no other holds a value between its least and its greatest.
    apart: Box<[bool]>,
    /// All values, when there are few.
    values: Option<ArrayRef>,
    held: u64,
}

/// Which ranges of numbers, from the first to the last of each map, no other one reaches into.
fn apart(maps: &[Vec<u32>]) -> Box<[bool]> {
    let ends = |map: &Vec<u32>| map.first().copied().zip(map.last().copied());
    let mut ranges: Vec<_> = maps.iter().enumerate().filter_map(|(i, map)| ends(map).map(|ends| (ends, i))).collect();
    ranges.sort_unstable();
    let mut apart = vec![false; maps.len()];
    let mut reached = 0;
    for (at, ((first, last), i)) in ranges.iter().enumerate() {
        let next = ranges.get(at + 1).map_or(u32::MAX, |((next, _), _)| *next);
        apart[*i] = reached <= *first && *last <= next;
        reached = reached.max(*last);
    }
    apart.into()
}

impl TableIds {
    pub fn len(&self) -> u32 {
        self.origins.len() as u32
    }

    /// From the ids of a segment to the table's; `None`: they are the same.
    pub fn map(&self, segment: usize) -> Option<&[u32]> {
        self.maps[segment].as_deref()
    }

    /// Whether no other segment holds a value between the least and the greatest of this one.
    pub fn is_apart(&self, segment: usize) -> bool {
        self.apart[segment]
    }

    /// The values of `ids`, in the order asked.
    pub fn values(&self, ids: &[u32], nulls: Option<NullBuffer>) -> Result<ArrayRef> {
        if let Some(values) = &self.values {
            let indices = UInt32Array::new(ids.to_vec().into(), nulls);
            return arrow_select::take::take(values, &indices, None).map_err(arrow);
        }
        // Segment by segment in the order of their ids: front-coded entries are read from front to back.
        let is_null = |i: u32| nulls.as_ref().is_some_and(|n| n.is_null(i as usize));
        let mut order: Vec<u32> = (0..ids.len() as u32).filter(|i| !is_null(*i)).collect();
        order.sort_unstable_by_key(|i| self.origins[ids[*i as usize] as usize]);
        let origin = |i: u32| self.origins[ids[i as usize] as usize];
        let mut parts: Vec<ArrayRef> = Vec::new();
        let mut places = vec![(0, 0); ids.len()];
        for rows in order.chunk_by(|a, b| origin(*a).0 == origin(*b).0) {
            let there: Vec<u32> = rows.iter().map(|i| origin(*i).1).collect();
            rows.iter().enumerate().for_each(|(at, i)| places[*i as usize] = (parts.len(), at));
            parts.push(self.dicts[origin(rows[0]).0 as usize].values_sorted(&there, None)?);
        }
        if order.len() < ids.len() || parts.is_empty() {
            let ty = match parts.first() {
                Some(part) => part.data_type().clone(),
                None => self.dicts[0].range(0..0)?.data_type().clone(),
            };
            (0..ids.len() as u32).filter(|i| is_null(*i)).for_each(|i| places[i as usize] = (parts.len(), 0));
            parts.push(new_null_array(&ty, 1));
        }
        let parts: Vec<&dyn arrow_array::Array> = parts.iter().map(|p| &**p).collect();
        arrow_select::interleave::interleave(&parts, &places).map_err(arrow)
    }
}

impl Drop for TableIds {
    fn drop(&mut self) {
        HELD.fetch_sub(self.held, Ordering::Relaxed);
    }
}

/// What a query gets that asks for a column's numbers.
pub(crate) enum Numbered {
    Here(Arc<TableIds>),
    /// There are none, since not every segment has a dictionary.
    No,
    /// They are not worth their making yet.
    NotYet,
    /// They are being made: ask again.
    Later,
}

/// The numberings of a snapshot, by column.
#[derive(Debug, Default)]
pub(crate) struct Numberings {
    columns: Mutex<HashMap<String, Arc<Numbering>>>,
}

#[derive(Debug, Default)]
struct Numbering {
    done: OnceLock<Option<Arc<TableIds>>>,
    making: Mutex<Option<Merge>>,
    /// Groups of this column that were merged by value.
    merged: AtomicU64,
    /// The integers, without and with those of null rows; `None` inside for other columns.
    spans: [OnceLock<Option<Span>>; 2],
}

impl Numberings {
    fn column(&self, name: &str) -> Arc<Numbering> {
        let mut columns = lock(&self.columns);
        match columns.get(name) {
            Some(found) => found.clone(),
            None => columns.entry(name.to_owned()).or_default().clone(),
        }
    }

    /// Counts groups that had to be merged by value because the column has no numbers.
    pub fn merged_by_value(&self, column: &str, groups: usize) {
        self.column(column).merged.fetch_add(groups as u64, Ordering::Relaxed);
    }

    /// Where the values of a column of integers lie that every segment stores. Null rows have none where NULL counts.
    pub fn span(&self, snapshot: &TableSnapshot, column: &ColumnRef) -> Result<Option<Span>> {
        let numbering = self.column(&column.name);
        let known = &numbering.spans[usize::from(!column.nulls)];
        if let Some(span) = known.get() {
            return Ok(*span);
        }
        let span = span(snapshot, column)?;
        Ok(*known.get_or_init(|| span))
    }

    /// The numbers of a column. Makes some of them until `expired`, when they are worth it.
    pub fn of(&self, snapshot: &TableSnapshot, column: &ColumnRef, expired: &dyn Fn() -> bool) -> Result<Numbered> {
        let numbering = self.column(&column.name);
        let found = |done: &Option<Arc<TableIds>>| done.clone().map_or(Numbered::No, Numbered::Here);
        if let Some(done) = numbering.done.get() {
            return Ok(found(done));
        }
        // Whoever holds the lock makes progress; the others come back.
        let Ok(mut making) = numbering.making.try_lock() else { return Ok(Numbered::Later) };
        if let Some(done) = numbering.done.get() {
            return Ok(found(done));
        }
        let _uncharged = memory::charge(None);
        if making.is_none() {
            match Merge::new(snapshot, column)? {
                Some(merge) => *making = Some(merge),
                None => return Ok(found(numbering.done.get_or_init(|| None))),
            }
        }
        let Some(merge) = making.as_mut() else { return Ok(Numbered::No) };
        if merge.entries > AT_ONCE && numbering.merged.load(Ordering::Relaxed) < merge.entries {
            return Ok(Numbered::NotYet);
        }
        while !merge.step()? {
            if expired() {
                return Ok(Numbered::Later);
            }
        }
        let ids = making.take().map(Merge::finish).transpose()?;
        Ok(found(numbering.done.get_or_init(|| ids.map(Arc::new))))
    }
}

fn span(snapshot: &TableSnapshot, column: &ColumnRef) -> Result<Option<Span>> {
    if column.ty.multi || !matches!(column.ty.data, DataType::Int | DataType::Long | DataType::Timestamp) {
        return Ok(None);
    }
    let mut values: Option<(i64, i64)> = None;
    let mut defaults: Vec<i64> = Vec::new();
    for segment in &snapshot.segments {
        let Some(ColumnHandle { kind: ColumnKind::Stored(stored), ty, .. }) = segment.source().column(&column.name)
        else {
            return Ok(None);
        };
        if ty != column.ty {
            return Ok(None);
        }
        let integer = |value: segfmt::Value| match value.as_scalar() {
            segfmt::ScalarRef::Int(v) => Some(v),
            _ => None,
        };
        let broken = |e| stored.broken(0, e);
        let of = stored.column();
        let (min, max) = (of.min(RowSet::NonNull).map_err(broken)?, of.max(RowSet::NonNull).map_err(broken)?);
        if let Some((min, max)) = min.and_then(integer).zip(max.and_then(integer)) {
            values = Some(values.map_or((min, max), |(low, high)| (low.min(min), high.max(max))));
        }
        // Where NULL counts it has a number of its own.
        if of.has_nulls() && !column.nulls {
            defaults.extend(integer(of.default_null().map_err(broken)?));
        }
    }
    defaults.sort_unstable();
    defaults.dedup();
    Ok(match (values, defaults.as_slice()) {
        (Some(ends @ (min, max)), [default]) if !(min..=max).contains(default) => {
            Some(Span { ends, default: Some(*default) })
        }
        _ => {
            let ends = values.into_iter().flat_map(|(min, max)| [min, max]).chain(defaults);
            let ends = ends.clone().min().zip(ends.max());
            ends.map(|ends| Span { ends, default: None })
        }
    })
}

/// The next entries of one dictionary.
#[derive(Debug)]
struct Cursor {
    dict: Dict,
    /// Id of the first decoded entry.
    first: u32,
    at: usize,
    /// Orders like the value as far as it goes: all of a number, the first bytes of a string.
    keys: Vec<u64>,
    ends: Vec<usize>,
    bytes: Vec<u8>,
}

impl Cursor {
    fn new(dict: Dict) -> Result<Cursor> {
        let mut cursor = Cursor { dict, first: 0, at: 0, keys: Vec::new(), ends: Vec::new(), bytes: Vec::new() };
        cursor.fill()?;
        Ok(cursor)
    }

    /// Decodes the next entries; none are left when there are none then.
    fn fill(&mut self) -> Result<()> {
        self.first += self.keys.len() as u32;
        self.at = 0;
        self.keys.clear();
        self.ends.clear();
        self.bytes.clear();
        let last = (self.first + BUFFERED).min(self.dict.len());
        let (keys, ends, bytes) = (&mut self.keys, &mut self.ends, &mut self.bytes);
        let dictionary = self.dict.cell.borrow_dependent();
        let decoded = dictionary.for_each(self.first..last, |_, value| {
            keys.push(value.ordered_key());
            if let segfmt::ScalarRef::Bytes(value) = value {
                bytes.extend_from_slice(value);
            }
            ends.push(bytes.len());
        });
        decoded.map_err(|e| self.dict.column.broken(0, e))
    }

    fn is_done(&self) -> bool {
        self.keys.is_empty()
    }

    fn head(&self) -> (u64, &[u8]) {
        let start = if self.at == 0 { 0 } else { self.ends[self.at - 1] };
        (self.keys[self.at], &self.bytes[start..self.ends[self.at]])
    }

    fn id(&self) -> u32 {
        self.first + self.at as u32
    }

    fn advance(&mut self) -> Result<()> {
        self.at += 1;
        if self.at == self.keys.len() { self.fill() } else { Ok(()) }
    }
}

/// Sorted dictionaries on their way into one order.
#[derive(Debug)]
struct Merge {
    cursors: Vec<Cursor>,
    /// Cursors with entries left, as a binary heap by their heads, then by segment.
    heap: Vec<u32>,
    maps: Vec<Vec<u32>>,
    origins: Vec<(u32, u32)>,
    /// Of all dictionaries.
    entries: u64,
    held: u64,
    equal: Vec<u32>,
}

impl Merge {
    /// `None` when a segment has no dictionary in memory for the column, or the numbers would take too much.
    fn new(snapshot: &TableSnapshot, column: &ColumnRef) -> Result<Option<Merge>> {
        let mut dicts = Vec::with_capacity(snapshot.segments.len());
        for segment in &snapshot.segments {
            let Some(handle) = segment.source().column(&column.name) else { return Ok(None) };
            let ColumnKind::Stored(stored) = handle.kind else { return Ok(None) };
            if handle.ty != column.ty || column.ty.multi {
                return Ok(None);
            }
            let Some(cell) = stored.dictionary_in_memory()? else { return Ok(None) };
            dicts.push(Dict::new(stored, cell)?);
        }
        let entries = dicts.iter().map(|d| u64::from(d.len())).sum::<u64>();
        // A number in a map and the place of a value.
        let held = entries * 12;
        if dicts.is_empty() || entries >= u64::from(u32::MAX) {
            return Ok(None);
        }
        if HELD.fetch_add(held, Ordering::Relaxed) + held > BYTES_MAX {
            HELD.fetch_sub(held, Ordering::Relaxed);
            return Ok(None);
        }
        let maps = dicts.iter().map(|d| Vec::with_capacity(d.len() as usize)).collect();
        let mut merge = Merge {
            cursors: Vec::new(),
            heap: Vec::new(),
            maps,
            origins: Vec::new(),
            entries,
            held,
            equal: Vec::new(),
        };
        for dict in dicts {
            merge.cursors.push(Cursor::new(dict)?);
        }
        (0..merge.cursors.len() as u32).for_each(|c| merge.push(c));
        Ok(Some(merge))
    }

    fn less(&self, a: u32, b: u32) -> bool {
        (self.cursors[a as usize].head(), a) < (self.cursors[b as usize].head(), b)
    }

    fn push(&mut self, cursor: u32) {
        if self.cursors[cursor as usize].is_done() {
            return;
        }
        let mut at = self.heap.len();
        self.heap.push(cursor);
        while at > 0 && self.less(self.heap[at], self.heap[(at - 1) / 2]) {
            self.heap.swap(at, (at - 1) / 2);
            at = (at - 1) / 2;
        }
    }

    fn pop(&mut self) {
        self.heap.swap_remove(0);
        let mut at = 0;
        loop {
            let mut least = at;
            for child in [2 * at + 1, 2 * at + 2] {
                if child < self.heap.len() && self.less(self.heap[child], self.heap[least]) {
                    least = child;
                }
            }
            if least == at {
                return;
            }
            self.heap.swap(at, least);
            at = least;
        }
    }

    /// Numbers some values; true when all are.
    fn step(&mut self) -> Result<bool> {
        for _ in 0..STEP {
            let Some(first) = self.heap.first().copied() else { return Ok(true) };
            let number = self.origins.len() as u32;
            self.origins.push((first, self.cursors[first as usize].id()));
            self.equal.clear();
            while let Some(next) = self.heap.first().copied() {
                if self.cursors[next as usize].head() != self.cursors[first as usize].head() {
                    break;
                }
                self.maps[next as usize].push(number);
                self.equal.push(next);
                self.pop();
            }
            for i in 0..self.equal.len() {
                let cursor = self.equal[i];
                self.cursors[cursor as usize].advance()?;
                self.push(cursor);
            }
        }
        Ok(false)
    }

    fn finish(mut self) -> Result<TableIds> {
        let apart = apart(&self.maps);
        let maps = std::mem::take(&mut self.maps).into_iter();
        let same = |map: &[u32]| map.iter().enumerate().all(|(id, number)| id as u32 == *number);
        let mut ids = TableIds {
            dicts: std::mem::take(&mut self.cursors).into_iter().map(|c| c.dict).collect(),
            maps: maps.map(|map| (!same(&map)).then(|| map.into_boxed_slice())).collect(),
            origins: std::mem::take(&mut self.origins).into_boxed_slice(),
            apart,
            values: None,
            held: std::mem::take(&mut self.held),
        };
        if ids.origins.len() <= VALUES_KEPT {
            ids.values = Some(ids.values(&(0..ids.len()).collect::<Vec<u32>>(), None)?);
        }
        Ok(ids)
    }
}

impl Drop for Merge {
    /// What was reserved for numbers that were never finished.
    fn drop(&mut self) {
        HELD.fetch_sub(self.held, Ordering::Relaxed);
    }
}
