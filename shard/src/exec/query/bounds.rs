//! Which segments of a table a filter leaves, by their least and greatest values: told before any of them is looked at, so that
//! a lookup that one segment of thousands can answer costs no more than one of ten.

use crate::error::{Error, Result};
use crate::exec::expr::{computed, in_order_of, ordered_column, stored_form};
use crate::exec::query::request::{LeafRequest, TableSnapshot};
use crate::lock;
use crate::memory;
use crate::source::{ColumnKind, SegmentHandle};
use segfmt::RowSet;
use segfmt::value::from_ordered_i64;
use shard_plan::eval::key_set::KeySet;
use shard_plan::{ColumnRef, CompareOp, Expr, Registry, Scalar, Type};
use std::borrow::Cow;
use std::sync::{Arc, Mutex};

/// The least and the greatest key of a column in each segment of a snapshot; every key where they are not known.
pub(crate) type Bounds = Arc<[(u64, u64)]>;

/// The bounds of one column, as filters refer to it.
#[derive(Debug, Clone)]
struct Known {
    name: String,
    ty: Type,
    /// Its nulls count: bounds are those of the other rows.
    nulls: bool,
    bounds: Bounds,
}

impl Known {
    fn segment(handle: &SegmentHandle, name: &str, ty: Type, nulls: bool) -> Result<(u64, u64)> {
        // A chunk of a consuming segment has no footer, but its columns have statistics.
        let of_chunk = handle.segment().is_none().then(|| handle.source().column(name)).flatten();
        let stored = match of_chunk.as_ref().map(|column| &column.kind) {
            Some(ColumnKind::Stored(stored)) => Some(stored.column()),
            _ => handle.segment().and_then(|segment| segment.column(name)),
        };
        let same = |c: &&segfmt::Column| Type { data: c.data_type(), multi: c.multi_value() } == ty;
        let Some(stored) = stored.filter(same) else { return Ok((0, u64::MAX)) };
        let set = if nulls { RowSet::NonNull } else { RowSet::All };
        let bad = |e: segfmt::Error| Error::Segment {
            file: handle.path().display().to_string().into(),
            offset: 0,
            source: Arc::new(e.in_column(name)),
        };
        let key = |value: Option<segfmt::Value>| value.map(|value| value.ordered_key());
        let (min, max) = (key(stored.min(set).map_err(bad)?), key(stored.max(set).map_err(bad)?));
        Ok((min.unwrap_or(0), max.unwrap_or(u64::MAX)))
    }

    /// The same column in another snapshot of the table. Both have their segments in the order of the keys.
    fn follow(&self, before: &TableSnapshot, now: &[Arc<SegmentHandle>]) -> Result<Known> {
        let mut old = before.segments.iter().zip(&*self.bounds).peekable();
        let bounds = now.iter().map(|segment| {
            while old.next_if(|(handle, _)| handle.key() < segment.key()).is_some() {}
            match old.next_if(|(handle, _)| Arc::ptr_eq(handle.source(), segment.source())) {
                Some((_, bounds)) => Ok(*bounds),
                None => Known::segment(segment, &self.name, self.ty, self.nulls),
            }
        });
        let bounds = bounds.collect::<Result<_>>()?;
        Ok(Known { name: self.name.clone(), bounds, ..*self })
    }
}

/// The bounds of the columns that filters have named, side by side.
#[derive(Debug, Default)]
pub(crate) struct TableBounds(Mutex<Vec<Known>>);

impl TableBounds {
    /// Those that filters have asked for so far, for the segments of the next snapshot.
    pub fn follow(before: &TableSnapshot, now: &[Arc<SegmentHandle>]) -> TableBounds {
        let known = lock(&before.bounds.0).clone();
        // What cannot be read is an error of the query that needs it.
        TableBounds(Mutex::new(known.iter().filter_map(|known| known.follow(before, now).ok()).collect()))
    }

    pub(crate) fn of(&self, snapshot: &TableSnapshot, column: &ColumnRef) -> Result<Bounds> {
        let same = |k: &&Known| k.name == column.name && k.ty == column.ty && k.nulls == column.nulls;
        if let Some(known) = lock(&self.0).iter().find(same) {
            return Ok(known.bounds.clone());
        }
        let _uncharged = memory::charge(None);
        let (name, ty, nulls) = (column.name.clone(), column.ty, column.nulls);
        let base = snapshot.base.as_ref().map(|base| base.bounds.of(base, column)).transpose()?.unwrap_or_default();
        let added = snapshot.segments[base.len()..].iter().map(|segment| Known::segment(segment, &name, ty, nulls));
        let bounds: Bounds = base.iter().copied().map(Ok).chain(added).collect::<Result<_>>()?;
        let mut all = lock(&self.0);
        // Another query may have been quicker.
        if !all.iter().any(|known| same(&known)) {
            all.push(Known { name, ty, nulls, bounds: bounds.clone() });
        }
        Ok(bounds)
    }
}

/// The numbers of the segments that may hold a row that passes, in their order.
pub(crate) fn segments_left(request: &LeafRequest, snapshot: &TableSnapshot, registry: &Registry) -> Result<Vec<u32>> {
    let mut left = (0..snapshot.segments.len() as u32).collect();
    prune(request, snapshot, registry, &mut left)?;
    Ok(left)
}

/// Removes the other segments from `left`.
pub(crate) fn prune(
    request: &LeafRequest,
    snapshot: &TableSnapshot,
    registry: &Registry,
    left: &mut Vec<u32>,
) -> Result<()> {
    request.plan.filter.iter().try_for_each(|filter| retain(filter, request, snapshot, registry, left))
}

fn retain(
    filter: &Expr,
    request: &LeafRequest,
    snapshot: &TableSnapshot,
    registry: &Registry,
    left: &mut Vec<u32>,
) -> Result<()> {
    if let Expr::And(terms) = filter {
        return terms.iter().try_for_each(|term| retain(term, request, snapshot, registry, left));
    }
    if let Some((column, keys)) = runtime_filter(filter, request) {
        let bounds = snapshot.bounds.of(snapshot, column)?;
        left.retain(|segment| {
            let (min, max) = bounds[*segment as usize];
            keys.intersects(from_ordered_i64(min), from_ordered_i64(max))
        });
        return Ok(());
    }
    let Some((column, spans)) = spans(filter, request, registry) else { return Ok(()) };
    let bounds = snapshot.bounds.of(snapshot, column)?;
    match *spans {
        [(low, high)] => left.retain(|segment| {
            let (min, max) = bounds[*segment as usize];
            (min <= high) & (max >= low)
        }),
        _ => left.retain(|segment| {
            let (min, max) = bounds[*segment as usize];
            spans.get(spans.partition_point(|(_, high)| *high < min)).is_some_and(|(low, _)| *low <= max)
        }),
    }
    Ok(())
}

/// The column and the keys of an IN whose list has been prepared.
fn runtime_filter<'a>(term: &Expr, request: &'a LeafRequest) -> Option<(&'a ColumnRef, Arc<KeySet>)> {
    let Expr::In { expr, list, negated: false } = term else { return None };
    let (Expr::Column { index: column, .. }, Expr::Param { index, .. }) = (&**expr, &**list) else { return None };
    let Scalar::List(data, keys) = request.params.get(*index as usize)? else { return None };
    let column = request.plan.columns.get(*column as usize).filter(|column| column.ty == Type::single(*data))?;
    Some((column, KeySet::of(keys)?))
}

/// The keys that a column's values must have for a term to be true, ascending; `None` where a term says nothing of them. Keys of
/// texts are their beginnings, so that the ends belong to a span even where the term leaves them out.
fn spans<'a>(term: &Expr, request: &'a LeafRequest, registry: &Registry) -> Option<(&'a ColumnRef, Vec<(u64, u64)>)> {
    let column = |expr: &Expr| request.plan.columns.get(ordered_column(expr)?.0 as usize);
    match term {
        Expr::Compare { op, left, right } => {
            let column = column(left)?;
            let value = value(right, request, registry)?;
            let (op, value) = in_order_of(*op, value.into_owned(), column.ty)?;
            let key = key(&value, column.ty)?;
            let span = match op {
                CompareOp::Eq => (key, key),
                CompareOp::Lt | CompareOp::LtEq => (0, key),
                CompareOp::Gt | CompareOp::GtEq => (key, u64::MAX),
                CompareOp::NotEq => return None,
            };
            Some((column, vec![span]))
        }
        Expr::In { expr, list, negated: false } => {
            let column = column(expr)?;
            let list = value(list, request, registry)?;
            let Scalar::List(_, items) = &*list else { return None };
            let items = items.iter().filter(|item| !matches!(item, Scalar::Null(_)));
            let mut keys = items.map(|item| key(item, column.ty)).collect::<Option<Vec<_>>>()?;
            keys.sort_unstable();
            Some((column, keys.into_iter().map(|key| (key, key)).collect()))
        }
        _ => None,
    }
}

/// What a value of a column is in [`Bounds`].
pub(crate) fn key(value: &Scalar, ty: Type) -> Option<u64> {
    stored_form(value).filter(|_| value.ty() == ty).map(|value| value.ordered_key())
}

/// What is the same for every row: a literal, a parameter, or what functions make of them. An expression that fails is left to
/// whoever binds a segment.
pub(crate) fn value<'a>(expr: &'a Expr, request: &'a LeafRequest, registry: &Registry) -> Option<Cow<'a, Scalar>> {
    match expr {
        Expr::Literal(value) => Some(Cow::Borrowed(value)),
        Expr::Param { index, .. } => request.params.get(*index as usize).map(Cow::Borrowed),
        _ => computed(expr, registry, &request.params).map(Cow::Owned),
    }
}
