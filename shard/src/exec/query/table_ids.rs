//! A snapshot's view of the global dictionaries, and the range of its integer columns.
//!
//! Rows of any segment are grouped and counted by one id, and values are looked up only for the result.

use crate::error::Result;
use crate::exec::column::steps::Span;
use crate::exec::query::global_dictionary::{
    Dictionary, GlobalColumn, GlobalDictionaries, Lookup, Order, SegmentMap, Survey,
};
use crate::exec::query::request::TableSnapshot;
use crate::lock;
use crate::memory;
use crate::source::{ColumnHandle, ColumnKind, SegmentHandle};
use arrow_array::ArrayRef;
use arrow_buffer::NullBuffer;
use segfmt::{DataType, RowSet};
use shard_plan::ColumnRef;
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};

/// Numbers of one column's values.
#[derive(Debug)]
pub(crate) struct TableIds {
    column: Arc<GlobalColumn>,
    dictionary: Arc<Dictionary>,
    /// By segment.
    maps: Vec<Arc<SegmentMap>>,
    /// By segment: no other holds a value between its least and its greatest.
    apart: Box<[bool]>,
    /// All ids of the snapshot are below this. It need not contain each of them.
    len: u32,
}

/// Which ranges of numbers, from the first to the last of each map, no other one reaches into.
fn apart(maps: &[Arc<SegmentMap>]) -> Box<[bool]> {
    let mut ranges: Vec<_> = maps.iter().enumerate().filter_map(|(i, map)| map.ranks.map(|ends| (ends, i))).collect();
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
        self.len
    }

    /// From the ids of a segment to the table's; `None`: they are the same.
    pub fn map(&self, segment: usize) -> Option<&[u32]> {
        self.maps[segment].ids.as_deref()
    }

    /// The column to scan in a segment that has no dictionary of its own.
    pub fn encoded_copy(&self, segment: usize) -> Option<&ColumnHandle> {
        self.maps[segment].copy.as_ref().map(|copy| &copy.column)
    }

    /// `None` if ids compare like their values.
    pub fn order(&self) -> Option<Order<'_>> {
        (self.len > self.dictionary.sorted_len()).then(|| self.dictionary.order())
    }

    /// Whether no other segment holds a value between the least and the greatest of this one, and its ids are in order.
    pub fn is_apart(&self, segment: usize) -> bool {
        self.apart[segment] && self.maps[segment].end <= self.dictionary.sorted_len()
    }

    /// The values of `ids`, in the order asked.
    pub fn values(&self, ids: &[u32], nulls: Option<NullBuffer>) -> Result<ArrayRef> {
        self.dictionary.values(ids, nulls)
    }
}

/// What a query gets that asks for a column's numbers.
pub(crate) enum Numbered {
    Here(Arc<TableIds>),
    /// There are none, since the column is mostly raw, is streamed, or exceeds the memory limit.
    No,
    /// They are not worth their making yet, or are being built in the background.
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
    ty: OnceLock<shard_plan::Type>,
    ids: Mutex<Option<Arc<TableIds>>>,
    absent: OnceLock<bool>,
    has_dictionary: OnceLock<bool>,
    survey: OnceLock<Option<Survey>>,
    /// The integers, without and with those of null rows; `None` inside for other columns.
    spans: [OnceLock<Option<Span>>; 2],
}

impl Numbering {
    /// `None` if the column cannot have a global dictionary.
    fn survey(&self, snapshot: &TableSnapshot, column: &ColumnRef) -> Option<Survey> {
        *self.survey.get_or_init(|| {
            let sources = snapshot.segments.iter().map(|segment| segment.source());
            Survey::of(sources, &column.name, column.ty).filter(Survey::has_dictionary)
        })
    }
}

impl Numberings {
    fn column(&self, name: &str) -> Arc<Numbering> {
        let mut columns = lock(&self.columns);
        match columns.get(name) {
            Some(found) => found.clone(),
            None => columns.entry(name.to_owned()).or_default().clone(),
        }
    }

    /// A snapshot outlives schema versions, so what it knows of a column is dropped when the type changes.
    fn typed(&self, column: &ColumnRef) -> Arc<Numbering> {
        let known = self.column(&column.name);
        if *known.ty.get_or_init(|| column.ty) == column.ty {
            return known;
        }
        let fresh = Arc::new(Numbering { ty: column.ty.into(), ..Numbering::default() });
        lock(&self.columns).insert(column.name.clone(), fresh.clone());
        fresh
    }

    /// Counts groups that had to be merged by value because the column has no numbers.
    pub fn merged_by_value(&self, all: &GlobalDictionaries, snapshot: &TableSnapshot, column: &ColumnRef, groups: u64) {
        let _uncharged = memory::charge(None);
        all.groups_merged_by_value.fetch_add(groups, Ordering::Relaxed);
        if let Some(survey) = self.typed(column).survey(snapshot, column) {
            all.column(&snapshot.segments, column).merged_by_value(&snapshot.segments, survey, groups);
        }
    }

    /// Whether any segment may have a dictionary of the column.
    pub fn has_dictionary(&self, snapshot: &TableSnapshot, column: &ColumnRef) -> bool {
        *self.typed(column).has_dictionary.get_or_init(|| {
            let sources = snapshot.segments.iter().map(|segment| segment.source());
            Survey::of(sources, &column.name, column.ty).is_none_or(|survey| survey.has_dictionary())
        })
    }

    /// Whether a segment is older than the column.
    pub fn is_absent_anywhere(&self, snapshot: &TableSnapshot, name: &str) -> bool {
        let lacks = |segment: &Arc<SegmentHandle>| match segment.segment() {
            Some(file) if file.column(name).is_some() => false,
            _ => segment.source().column(name).is_none(),
        };
        *self.column(name).absent.get_or_init(|| snapshot.segments.iter().any(lacks))
    }

    /// Where the values of a column of integers lie that every segment stores. Null rows have none where NULL counts.
    pub fn span(&self, snapshot: &TableSnapshot, column: &ColumnRef) -> Result<Option<Span>> {
        let numbering = self.typed(column);
        let known = &numbering.spans[usize::from(!column.nulls)];
        if let Some(span) = known.get() {
            return Ok(*span);
        }
        let span = span(snapshot, column)?;
        Ok(*known.get_or_init(|| span))
    }

    /// The numbers of a column. Makes some of them until `expired`, when they are worth it.
    pub fn of(
        &self,
        all: &GlobalDictionaries,
        snapshot: &TableSnapshot,
        column: &ColumnRef,
        expired: &dyn Fn() -> bool,
    ) -> Numbered {
        let numbering = self.typed(column);
        let cached = lock(&numbering.ids).clone();
        if let Some(ids) = cached.filter(|ids| ids.column.matches(column) && ids.column.touch(&ids.dictionary)) {
            return Numbered::Here(ids);
        }
        let Some(survey) = numbering.survey(snapshot, column) else { return Numbered::No };
        let _uncharged = memory::charge(None);
        let _outdated = lock(&numbering.ids).take();
        let column = all.column(&snapshot.segments, column);
        match column.lookup(&snapshot.segments, survey, expired) {
            Lookup::Ready(dictionary, maps) => {
                let len = maps.iter().map(|map| map.end).max().unwrap_or(0);
                let ids = Arc::new(TableIds { column, dictionary, apart: apart(&maps), maps, len });
                *lock(&numbering.ids) = Some(ids.clone());
                Numbered::Here(ids)
            }
            Lookup::Yield => Numbered::Later,
            Lookup::Pending => Numbered::NotYet,
            Lookup::Unavailable => Numbered::No,
        }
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
