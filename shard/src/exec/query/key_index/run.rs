//! An immutable part of a key index: for each key of some segments, the rows that have it.
//!
//! The rows of the segments are numbered consecutively. A key's postings ascend, and each is a row, or the first and the
//! last row of a range within one segment. So a sorted column costs two numbers per key and segment.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::Scratch;
use crate::exec::expr::stored_form;
use crate::exec::query::quota::{Quota, Reservation};
use crate::source::RowSource;
use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type, TimestampMillisecondType};
use segfmt::{DataType, ScalarRef};
use shard_plan::{ColumnRef, Scalar, Type};
use std::sync::{Arc, Weak};

/// Marks the first row of a range. The next posting is its last row.
const RANGE: u32 = 1 << 31;
/// Marks a range that also has rows of other keys.
const COARSE: u32 = 1 << 30;
pub(super) const ROWS_MAX: u64 = COARSE as u64 - 1;
/// A key with more ranges in one segment is found faster by a scan, so only its first and last row are kept.
const RANGES_MAX: usize = 1024;

pub(super) type Source = Arc<dyn RowSource>;

pub(crate) fn is_supported(ty: Type) -> bool {
    use DataType::{Bytes, Int, Long, String, Timestamp};
    !ty.multi && matches!(ty.data, Int | Long | Timestamp | String | Bytes)
}

/// An integer is its own key. A string's is its hash, so its rows must be checked.
pub(crate) fn key_of(value: &Scalar) -> Option<u64> {
    match stored_form(value)? {
        ScalarRef::Int(value) => Some(value as u64),
        ScalarRef::Bytes(value) => Some(hash(value)),
        ScalarRef::Float(_) => None,
    }
}

fn hash(value: &[u8]) -> u64 {
    segfmt::hash::value_hash(ScalarRef::Bytes(value))
}

fn for_each_key(values: &ArrayRef, data: DataType, mut visit: impl FnMut(u64)) {
    match data {
        DataType::Int => values.as_primitive::<Int32Type>().values().iter().for_each(|v| visit(i64::from(*v) as u64)),
        DataType::Long => values.as_primitive::<Int64Type>().values().iter().for_each(|v| visit(*v as u64)),
        DataType::Timestamp => {
            values.as_primitive::<TimestampMillisecondType>().values().iter().for_each(|v| visit(*v as u64));
        }
        DataType::String => values.as_string::<i32>().iter().for_each(|v| visit(hash(v.unwrap_or("").as_bytes()))),
        _ => values.as_binary::<i32>().iter().for_each(|v| visit(hash(v.unwrap_or_default()))),
    }
}

/// Rows of one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Posting {
    pub slot: usize,
    pub first: u32,
    pub last: u32,
    /// All of these rows have the key.
    pub is_exact: bool,
}

#[derive(Debug)]
pub(crate) struct Run {
    /// By slot. Holding them prevents reuse of their addresses.
    pub(super) sources: Box<[Weak<dyn RowSource>]>,
    /// The first row of each slot, and the end of the last.
    starts: Box<[u32]>,
    /// The slot of every `1 << shift`th row.
    slots: Box<[u32]>,
    shift: u32,
    keys: Box<[u64]>,
    /// Where the postings of each key start, and where the last ones end.
    offsets: Box<[u32]>,
    postings: Box<[u32]>,
    /// Null rows are listed under their default value.
    pub has_nulls: bool,
    _memory: Reservation,
}

impl Run {
    pub fn find(&self, key: u64) -> Postings<'_> {
        let found = self.keys.binary_search(&key).map_or(&[][..], |at| self.postings_at(at));
        Postings { run: self, rest: found }
    }

    fn postings_at(&self, at: usize) -> &[u32] {
        &self.postings[self.offsets[at] as usize..self.offsets[at + 1] as usize]
    }

    pub(super) fn size(&self) -> usize {
        self.postings.len()
    }

    pub(super) fn rows(&self) -> u64 {
        self.starts.last().copied().unwrap_or(0).into()
    }

    /// Whether a segment has been closed, and the rows of all such segments.
    pub(super) fn closed_rows(&self) -> Option<u64> {
        let closed = self.sources.iter().zip(self.starts.windows(2)).filter(|(source, _)| source.strong_count() == 0);
        closed.map(|(_, ends)| u64::from(ends[1] - ends[0])).reduce(|a, b| a + b)
    }

    #[inline]
    fn slot_of(&self, row: u32) -> usize {
        let at = (row >> self.shift) as usize;
        let (low, high) = (self.slots[at] as usize, self.slots[at + 1] as usize);
        low + self.starts[low + 1..=high].partition_point(|start| *start <= row)
    }
}

/// The postings of one key.
#[derive(Clone)]
pub(crate) struct Postings<'a> {
    run: &'a Run,
    rest: &'a [u32],
}

impl Postings<'_> {
    /// At least the number of postings that are left.
    pub fn size(&self) -> usize {
        self.rest.len()
    }

    /// Passes over the remaining postings of a slot.
    #[inline]
    pub fn skip_slot(&mut self, slot: usize) {
        let is_inside = |posting: &u32| posting & !(RANGE | COARSE) < self.run.starts[slot + 1];
        if self.rest.first().is_some_and(is_inside) {
            self.rest = &self.rest[self.rest.partition_point(is_inside)..];
        }
    }
}

impl Iterator for Postings<'_> {
    type Item = Posting;

    #[inline]
    fn next(&mut self) -> Option<Posting> {
        let word = *self.rest.split_off_first()?;
        let first = word & !(RANGE | COARSE);
        let last = if word & RANGE == 0 { first } else { *self.rest.split_off_first()? };
        let slot = self.run.slot_of(first);
        let start = self.run.starts[slot];
        Some(Posting { slot, first: first - start, last: last - start, is_exact: word & COARSE == 0 })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    key: u64,
    first: u32,
    /// With [`COARSE`] if it is not exact.
    last: u32,
}

pub(super) struct Builder {
    quota: Arc<Quota>,
    sources: Vec<Weak<dyn RowSource>>,
    starts: Vec<u32>,
    entries: Vec<Entry>,
    has_nulls: bool,
    /// All entries come from runs, so they form a few sorted sequences.
    only_runs: bool,
    scratch: Reservation,
}

impl Builder {
    pub fn new(quota: &Arc<Quota>) -> Result<Builder> {
        let (sources, entries, scratch) = (Vec::new(), Vec::new(), quota.reserve(0)?);
        Ok(Builder {
            quota: quota.clone(),
            sources,
            starts: vec![0],
            entries,
            has_nulls: false,
            only_runs: true,
            scratch,
        })
    }

    pub fn rows(&self) -> u64 {
        self.end().into()
    }

    fn end(&self) -> u32 {
        self.starts[self.sources.len()]
    }

    fn add_slot(&mut self, source: Weak<dyn RowSource>, rows: u32) {
        assert!(self.rows() + u64::from(rows) <= ROWS_MAX, "callers check the size of a run");
        self.starts.push(self.end() + rows);
        self.sources.push(source);
    }

    /// Reads the column, from the disk if need be. `column` must ignore nulls.
    pub fn add_segment(&mut self, source: &Source, column: &Arc<ColumnRef>) -> Result<()> {
        self.scratch.grow(source.rows() as usize * size_of::<Entry>())?;
        source.intact()?;
        let found = source.column_for_rows(&column.name);
        self.has_nulls |= found.as_ref().is_none_or(|found| found.has_nulls);
        let mut bound = BoundColumn::resolve(column, found, &**source, "")?;
        bound.open()?;
        if let Some(dict) = bound.dict.as_mut().filter(|dict| dict.entries.is_none()) {
            dict.entries = Some(dict.range(0..dict.len())?);
        }
        let (start, mut scratch) = (self.end(), Scratch::default());
        let (mut row, entries) = (start, &mut self.entries);
        entries.reserve(source.rows() as usize);
        let numbers: Vec<u32> = (0..source.rows().min(source.rows_per_block().into()) as u32).collect();
        for block in 0..source.blocks() {
            let rows = &numbers[..source.block_rows(block) as usize];
            let values = bound.read(block, (row - start).into(), rows, &mut scratch)?;
            for_each_key(&values, column.ty.data, |key| {
                match entries.last_mut().filter(|last| last.key == key && row > start) {
                    Some(last) => last.last = row,
                    None => entries.push(Entry { key, first: row, last: row }),
                }
                row += 1;
            });
        }
        source.intact()?;
        self.add_slot(Arc::downgrade(source), source.rows() as u32);
        self.only_runs = false;
        Ok(())
    }

    /// Takes over the segments of a run that are still open.
    pub fn add_run(&mut self, run: &Run) -> Result<()> {
        // The sort needs half as much again.
        self.scratch.grow(run.size() * size_of::<Entry>() * 3 / 2)?;
        self.has_nulls |= run.has_nulls;
        let mut starts = Vec::with_capacity(run.sources.len());
        for (source, ends) in run.sources.iter().zip(run.starts.windows(2)) {
            let is_open = source.strong_count() > 0;
            starts.push(is_open.then_some(self.end()));
            if is_open {
                self.add_slot(source.clone(), ends[1] - ends[0]);
            }
        }
        self.entries.reserve(run.size());
        for (at, key) in run.keys.iter().enumerate() {
            self.entries.extend(Postings { run, rest: run.postings_at(at) }.filter_map(|posting| {
                let (start, flag) = (starts[posting.slot]?, if posting.is_exact { 0 } else { COARSE });
                Some(Entry { key: *key, first: start + posting.first, last: (start + posting.last) | flag })
            }));
        }
        Ok(())
    }

    /// `None` without a segment.
    pub fn finish(mut self) -> Result<Option<Arc<Run>>> {
        if self.sources.is_empty() {
            return Ok(None);
        }
        if self.only_runs {
            self.entries.sort_by_key(|entry| entry.key);
        } else {
            self.entries.sort_unstable_by_key(|entry| u128::from(entry.key) << 32 | u128::from(entry.first));
        }
        let (mut keys, mut offsets, mut postings) = (Vec::new(), vec![0], Vec::new());
        for mut entries in self.entries.chunk_by(|a, b| a.key == b.key) {
            keys.push(entries[0].key);
            while let Some(entry) = entries.first() {
                let (taken, entry) = self.coarsened(entries).unwrap_or((1, *entry));
                match entry.last & !COARSE {
                    last if last == entry.first => postings.push(last),
                    last => postings.extend([entry.first | RANGE | (entry.last & COARSE), last]),
                }
                entries = &entries[taken..];
            }
            offsets.push(postings.len() as u32);
        }
        let (rows, count) = (self.end(), self.sources.len());
        let shift = (rows / count as u32).max(1).ilog2();
        let slot = |at: u32| self.starts[1..count].partition_point(|start| u64::from(*start) <= u64::from(at) << shift);
        let slots: Box<[u32]> = (0..=(rows >> shift) + 1).map(|at| slot(at) as u32).collect();
        let numbers = 2 * keys.len() + offsets.len() + postings.len() + slots.len() + 5 * count;
        drop((self.entries, self.scratch));
        Ok(Some(Arc::new(Run {
            _memory: self.quota.reserve(numbers * size_of::<u32>())?,
            sources: self.sources.into(),
            starts: self.starts.into(),
            slots,
            shift,
            keys: keys.into(),
            offsets: offsets.into(),
            postings: postings.into(),
            has_nulls: self.has_nulls,
        })))
    }

    /// If too many of a key's first entries lie in one segment: their number, and the entry that replaces them.
    fn coarsened(&self, entries: &[Entry]) -> Option<(usize, Entry)> {
        let (first, beyond) = (entries[0], entries.get(RANGES_MAX)?);
        let end = self.starts[self.starts.partition_point(|start| *start <= first.first)];
        let count = (beyond.first < end).then(|| entries.partition_point(|entry| entry.first < end))?;
        Some((count, Entry { last: entries[count - 1].last | COARSE, ..first }))
    }
}
