//! Resumable work on a global dictionary: a k-way merge that builds a version, and lookups that add segments to one.

use super::dictionary::{Dictionary, EncodedCopy, SegmentMap, Source, check_len};
use super::values::{STEP, Values};
use crate::error::Result;
use crate::exec::column::dictionary::Dict;
use crate::exec::column::read::read_column;
use crate::exec::query::quota::{Quota, Reservation};
use crate::source::encode::encode;
use crate::source::{ColumnHandle, ColumnKind, StoredColumn};
use segfmt::ColumnSpec;
use shard_plan::Error as PlanError;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::sync::Arc;

/// Estimated peak bytes per row while a column is re-encoded, besides its raw values.
const COPY_SCRATCH: usize = 24;

#[derive(Debug)]
pub(super) struct Task {
    pending: Vec<Source>,
    /// The version to extend, or to take encoded copies from.
    base: Option<Arc<Dictionary>>,
    /// Set when a new version is built.
    merge: Option<Merge>,
    /// The segment being added, and the position of its last lookup.
    adding: Option<(Input, u32)>,
    /// Entries of the segment dictionaries opened so far.
    pub entries: u64,
}

impl Task {
    pub fn build(sources: Vec<Source>, previous: Option<Arc<Dictionary>>, quota: &Arc<Quota>) -> Result<Task> {
        let merge =
            Merge { inputs: Vec::new(), heap: BinaryHeap::new(), sorted: Values::default(), memory: quota.reserve(0)? };
        Ok(Task { pending: sources, base: previous, merge: Some(merge), adding: None, entries: 0 })
    }

    pub fn extend(sources: Vec<Source>, dictionary: Arc<Dictionary>) -> Task {
        Task { pending: sources, base: Some(dictionary), merge: None, adding: None, entries: 0 }
    }

    /// Returns true when no work is left.
    pub fn step(&mut self, spec: &ColumnSpec, quota: &Arc<Quota>) -> Result<bool> {
        if let (Some((mut input, mut position)), Some(dictionary)) = (self.adding.take(), &self.base) {
            let stride = dictionary.sorted_len() / input.dict.len().max(1);
            dictionary.intern(&input.next_values()?, &mut position, stride, &mut input.ids)?;
            if input.ids.len() < input.dict.len() as usize {
                self.adding = Some((input, position));
            } else {
                input.publish(dictionary)?;
            }
            return Ok(self.adding.is_none() && self.pending.is_empty());
        }
        let Some(source) = self.pending.pop() else { return self.merge.as_mut().map_or(Ok(true), Merge::step) };
        let known = self.base.as_ref().and_then(|base| base.map(&source));
        if known.is_none() || self.merge.is_some() {
            let input = Input::open(source, known.and_then(|map| map.copy.clone()), spec, quota)?;
            self.entries += u64::from(input.dict.len());
            match &mut self.merge {
                Some(merge) => merge.add(input)?,
                None => self.adding = Some((input, 0)),
            }
        }
        Ok(false)
    }

    /// The new version, if the task has built one.
    pub fn finish(self, spec: &ColumnSpec) -> Result<Option<Arc<Dictionary>>> {
        let Some(Merge { inputs, sorted, memory, .. }) = self.merge else { return Ok(None) };
        let dictionary = Dictionary::new(spec.data_type, sorted, memory)?;
        inputs.into_iter().try_for_each(|input| input.publish(&dictionary))?;
        Ok(Some(Arc::new(dictionary)))
    }
}

/// A segment's dictionary and the global ids found for it so far.
#[derive(Debug)]
struct Input {
    source: Source,
    copy: Option<Arc<EncodedCopy>>,
    dict: Dict,
    ids: Vec<u32>,
    memory: Reservation,
}

impl Input {
    fn open(
        source: Source,
        mut copy: Option<Arc<EncodedCopy>>,
        spec: &ColumnSpec,
        quota: &Arc<Quota>,
    ) -> Result<Input> {
        source.intact()?;
        let column = source.column(&spec.name);
        if copy.is_none() && column.as_ref().and_then(cardinality).is_none() {
            copy = Some(Arc::new(encoded_copy(&source, column.clone(), spec, quota)?));
        }
        let absent = || PlanError::Plan(format!("segment {} has no dictionary in memory", source.name()));
        let column = copy.as_ref().map(|copy| &copy.column).or(column.as_ref()).and_then(stored).ok_or_else(absent)?;
        let dict = Dict::new(column.clone(), column.dictionary_in_memory()?.ok_or_else(absent)?)?;
        let entries = dict.len() as usize;
        let memory = quota.reserve(entries * size_of::<u32>() + size_of::<SegmentMap>())?;
        Ok(Input { source, copy, dict, ids: Vec::with_capacity(entries), memory })
    }

    fn next_values(&self) -> Result<Values> {
        Values::decode(&self.dict, self.ids.len() as u32)
    }

    fn publish(self, dictionary: &Dictionary) -> Result<()> {
        let Input { source, copy, ids, memory, .. } = self;
        source.intact()?;
        let rank = |id: &u32| dictionary.order().rank(*id);
        dictionary.insert_map(SegmentMap {
            source: Arc::downgrade(&source),
            entries: ids.len() as u32,
            end: ids.iter().max().map_or(0, |id| id + 1),
            ranks: ids.first().map(rank).zip(ids.last().map(rank)),
            ids: ids.iter().zip(0..).any(|(global, local)| *global != local).then(|| ids.into()),
            copy,
            _memory: memory,
        });
        Ok(())
    }
}

fn stored(column: &ColumnHandle) -> Option<&Arc<StoredColumn>> {
    match &column.kind {
        ColumnKind::Stored(stored) => Some(stored),
        _ => None,
    }
}

/// The size of a column's dictionary, if it has one.
pub(super) fn cardinality(column: &ColumnHandle) -> Option<u32> {
    stored(column)?.column().cardinality()
}

fn encoded_copy(
    source: &Source,
    column: Option<ColumnHandle>,
    spec: &ColumnSpec,
    quota: &Arc<Quota>,
) -> Result<EncodedCopy> {
    let raw = column.as_ref().and_then(stored).cloned();
    let scratch = quota.reserve(source.rows() as usize * COPY_SCRATCH)?;
    let mut spec = spec.clone();
    if let Some(raw) = &raw {
        // Once decoded and once as writer input.
        scratch.grow(2 * raw.column().raw_bytes() as usize)?;
        // Null rows keep the default that the segment was built with.
        spec.default_null = raw.column().default_null().map_err(|e| raw.broken(0, e))?;
    }
    let rows: Vec<u32> = (0..source.rows() as u32).collect();
    let arrays = read_column(column, &spec, source.rows_per_block(), &rows)?;
    let (column, bytes) = encode(source.name(), &spec, &arrays, source.rows_per_block())?;
    drop(scratch);
    if let Some((raw, copy)) = raw.zip(stored(&column)) {
        raw.set_dictionary_copy(copy);
    }
    Ok(EncodedCopy { column, _memory: quota.reserve(bytes as usize)? })
}

#[derive(Debug)]
struct Merge {
    inputs: Vec<Input>,
    heap: BinaryHeap<Cursor>,
    sorted: Values,
    memory: Reservation,
}

impl Merge {
    fn add(&mut self, input: Input) -> Result<()> {
        if input.dict.len() > 0 {
            self.heap.push(Cursor { input: self.inputs.len(), values: input.next_values()?, at: 0 });
        }
        self.inputs.push(input);
        Ok(())
    }

    fn step(&mut self) -> Result<bool> {
        let (size, sorted) = (self.sorted.size(), &mut self.sorted);
        for _ in 0..STEP {
            let Some(mut cursor) = self.heap.peek_mut() else { break };
            if sorted.len().checked_sub(1).is_none_or(|last| sorted.get(last) != cursor.head()) {
                sorted.push(cursor.head());
            }
            let input = &mut self.inputs[cursor.input];
            input.ids.push(sorted.len() - 1);
            if input.ids.len() == input.dict.len() as usize {
                PeekMut::pop(cursor);
            } else if cursor.at + 1 < cursor.values.len() {
                cursor.at += 1;
            } else {
                cursor.values = input.next_values()?;
                cursor.at = 0;
            }
        }
        check_len(sorted.len())?;
        self.memory.grow(sorted.size() - size)?;
        Ok(self.heap.is_empty())
    }
}

/// Ordered so that the smallest head is on top of the heap.
#[derive(Debug)]
struct Cursor {
    input: usize,
    values: Values,
    at: u32,
}

impl Cursor {
    fn head(&self) -> &[u8] {
        self.values.get(self.at)
    }
}

impl Ord for Cursor {
    fn cmp(&self, other: &Cursor) -> Ordering {
        other.head().cmp(self.head())
    }
}

impl PartialOrd for Cursor {
    fn partial_cmp(&self, other: &Cursor) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cursor {
    fn eq(&self, other: &Cursor) -> bool {
        self.head() == other.head()
    }
}

impl Eq for Cursor {}
