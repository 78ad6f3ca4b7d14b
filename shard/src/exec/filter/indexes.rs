//! Indexes instead of scans, where they leave few rows.
//!
//! A packed scan reads some 10 G rows a second, so an index pays when it rules out nearly all of the rows that zone maps have
//! left; how many it would find is known before any bitmap is read. A term of the filter becomes the rows that the index
//! found; a range index that is not exact leaves the term in place to be checked again on those rows.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::id_test::IdTest;
use crate::exec::filter::filter::Node;
use crate::exec::filter::second::Second;
use crate::exec::filter::sorted;
use crate::exec::filter::spans::SpansTerm;
use crate::rt::task::Slice;
use crate::source::StoredColumn;
use crate::source::stored::Fetched;
use roaring::RoaringBitmap;
use segfmt::index::{BloomFilter, InvertedIndex, RangeIndex, SortedIndex};
use segfmt::value::{from_ordered_f64, ordered_i64};
use segfmt::{RegionKind, ScalarRef};
use std::sync::Arc;

/// Ids whose bitmaps are joined at most.
const IDS: u32 = 64;
/// An index is used when it leaves at most one row of this many.
const SPARSE: u64 = 64;

/// Whether one of the terms has an index that costs bitmaps to read.
pub(crate) fn any(terms: &[Node], columns: &[BoundColumn]) -> bool {
    terms.iter().any(|term| {
        let (column, kind) = match term {
            Node::Ids { column, .. } => (*column, RegionKind::Inverted),
            Node::Ints { column, .. } | Node::Floats { column, .. } => (*column, RegionKind::Range),
            _ => return false,
        };
        columns[column].stored().is_some_and(|stored| stored.column().region(kind).is_some())
    })
}

/// What became of a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Improved {
    /// An index is on its way.
    Later,
    Done,
    /// The rows that it leaves fulfil the range of the second column as well.
    Both,
}

/// Improves one term of the conjunction. `rows`: those that zone maps have left. `second`: what is asked of the column that the
/// segment is sorted by behind this one.
pub(crate) fn improve(
    term: &mut Node,
    columns: &[BoundColumn],
    skip: &[(String, String)],
    rows: u64,
    second: Option<&Second<'_>>,
    slice: &Slice<'_>,
) -> Result<Improved> {
    if let Node::Ids { column, test, null_match: false } = term
        && !is_skipped(skip, &columns[*column], "sorted")
        && let Some(stored) = columns[*column].stored()
    {
        let spans = match stored.sorted(slice)? {
            Fetched::Later => return Ok(Improved::Later),
            Fetched::Here(None) => None,
            Fetched::Here(Some(cell)) => spans(*column, test, cell.borrow_dependent(), second, slice)?,
        };
        if let Some((spans, both)) = spans {
            let found = if spans.is_empty() { Node::Const(false) } else { Node::Term(Box::new(spans)) };
            *term = Node::and(vec![found, no_nulls(*column, &columns[*column])]);
            return Ok(if both { Improved::Both } else { Improved::Done });
        }
    }
    if let Some((column, mut rows)) = sorted::search(term, columns, slice)?
        && !is_skipped(skip, &columns[column], "sorted")
    {
        let second = second.filter(|_| matches!(term, Node::Ints { lo, hi, .. } if lo == hi));
        if let Some(second) = second {
            rows = vec![second.within(rows[0].clone(), slice)?];
        }
        let spans = SpansTerm::new(column, second.map(|second| second.column), rows.into_iter());
        let found = if spans.is_empty() { Node::Const(false) } else { Node::Term(Box::new(spans)) };
        *term = Node::and(vec![found, no_nulls(column, &columns[column])]);
        return Ok(if second.is_some() { Improved::Both } else { Improved::Done });
    }
    Ok(if by_rows(term, columns, skip, rows, slice)? { Improved::Done } else { Improved::Later })
}

fn is_skipped(skip: &[(String, String)], column: &BoundColumn, kind: &str) -> bool {
    shard_plan::search::is_skipped(skip, &column.reference.name, kind)
}

/// Null rows hold the default value, and with it an id.
pub(super) fn no_nulls(column: usize, bound: &BoundColumn) -> Node {
    if bound.nullable { Node::Null { column, negated: true } } else { Node::Const(true) }
}

/// As [`improve`], by the other indexes; false while one is on its way.
fn by_rows(
    term: &mut Node,
    columns: &[BoundColumn],
    skip: &[(String, String)],
    rows: u64,
    slice: &Slice<'_>,
) -> Result<bool> {
    let skipped = |column: &BoundColumn, kind: &str| is_skipped(skip, column, kind);
    match term {
        Node::Ids { column, test, null_match: false } => {
            let bound = &columns[*column];
            let Some(stored) = bound.stored() else { return Ok(true) };
            if skipped(bound, "inverted") {
                return Ok(true);
            }
            let ids: Vec<u32> = match test {
                IdTest::Range { lo, hi, negated: false } if *hi - *lo < IDS => (*lo..=*hi).collect(),
                IdTest::Set(set) if set.count() <= IDS => set.iter().collect(),
                _ => return Ok(true),
            };
            let Some(bytes) = (match stored.region(RegionKind::Inverted, slice)? {
                Fetched::Later => return Ok(false),
                Fetched::Here(bytes) => bytes,
            }) else {
                return Ok(true);
            };
            if let Some(found) = join(&bytes, &ids, rows / SPARSE).map_err(|e| bound.broken(e))? {
                let index = format!("the inverted index of {}", bound.reference.name);
                *term = Node::and(vec![Node::Rows { rows: Arc::new(found), index }, no_nulls(*column, bound)]);
            }
            Ok(true)
        }
        Node::Ints { column, lo, hi, negated: false } => {
            let bound = &columns[*column];
            let Some(stored) = bound.stored() else { return Ok(true) };
            let (lo, hi) = (*lo, *hi);
            if lo == hi && !skipped(bound, "bloom") && !might_hold(bound, stored, ScalarRef::Int(lo), term, slice)? {
                return Ok(false);
            }
            range(term, bound, stored, (ordered_i64(lo), ordered_i64(hi)), skipped(bound, "range"), rows, slice)
        }
        Node::Floats { column, lo, hi, negated: false } => {
            let bound = &columns[*column];
            let Some(stored) = bound.stored() else { return Ok(true) };
            let (lo, hi) = (*lo, *hi);
            if lo == hi
                && !skipped(bound, "bloom")
                && !might_hold(bound, stored, ScalarRef::Float(from_ordered_f64(lo)), term, slice)?
            {
                return Ok(false);
            }
            range(term, bound, stored, (lo, hi), skipped(bound, "range"), rows, slice)
        }
        Node::Term(test) => {
            let Some((column, values)) = test.sought() else { return Ok(true) };
            let bound = &columns[column];
            let Some(stored) = bound.stored().filter(|_| !skipped(bound, "bloom")) else { return Ok(true) };
            let excluded = match stored.region(RegionKind::Bloom, slice)? {
                Fetched::Later => return Ok(false),
                Fetched::Here(None) => false,
                Fetched::Here(Some(bytes)) => {
                    let bloom = BloomFilter::open(&bytes).map_err(|e| bound.broken(e))?;
                    !values.into_iter().any(|value| bloom.might_contain(ScalarRef::Bytes(value)))
                }
            };
            if excluded {
                *term = Node::Const(false);
            }
            Ok(true)
        }
        _ => Ok(true),
    }
}

/// The rows of ids in a sorted column, and whether only those in the range of the second column; `None` when they are too many spans.
fn spans(
    column: usize,
    test: &IdTest,
    index: &SortedIndex<'_>,
    second: Option<&Second<'_>>,
    slice: &Slice<'_>,
) -> Result<Option<(SpansTerm, bool)>> {
    let all = index.ends().len() as u32;
    let ids: Option<Vec<u32>> = match test {
        IdTest::Range { lo, hi, negated: false } if hi - lo < IDS => {
            Some((*lo..=*hi.min(&all.saturating_sub(1))).collect())
        }
        IdTest::Set(set) if set.count() <= IDS => Some(set.iter().collect()),
        _ => None,
    };
    if let (Some(ids), Some(second)) = (&ids, second) {
        let found = ids.iter().map(|id| second.within(index.rows(*id), slice)).collect::<Result<Vec<_>>>()?;
        return Ok(Some((SpansTerm::new(column, Some(second.column), found.into_iter()), true)));
    }
    let spans = match (test, ids) {
        (IdTest::Range { lo, hi, negated: false }, _) => {
            SpansTerm::new(column, None, std::iter::once(index.rows_of(*lo..hi.saturating_add(1))))
        }
        (IdTest::Range { lo, hi, negated: true }, _) => {
            let around = [0..*lo, hi.saturating_add(1)..all];
            SpansTerm::new(column, None, around.into_iter().map(|ids| index.rows_of(ids)))
        }
        (_, Some(ids)) => SpansTerm::new(column, None, ids.into_iter().map(|id| index.rows(id))),
        _ => return Ok(None),
    };
    Ok(Some((spans, false)))
}

/// The term becomes false when a bloom filter excludes the value; false while the filter is on its way.
fn might_hold(
    bound: &BoundColumn,
    stored: &StoredColumn,
    value: ScalarRef<'_>,
    term: &mut Node,
    slice: &Slice<'_>,
) -> Result<bool> {
    match stored.region(RegionKind::Bloom, slice)? {
        Fetched::Later => Ok(false),
        Fetched::Here(None) => Ok(true),
        Fetched::Here(Some(bytes)) => {
            if !BloomFilter::open(&bytes).map_err(|e| bound.broken(e))?.might_contain(value) {
                *term = Node::Const(false);
            }
            Ok(true)
        }
    }
}

fn range(
    term: &mut Node,
    bound: &BoundColumn,
    stored: &StoredColumn,
    (lo, hi): (u64, u64),
    skip: bool,
    rows: u64,
    slice: &Slice<'_>,
) -> Result<bool> {
    if skip || matches!(term, Node::Const(_)) {
        return Ok(true);
    }
    let Some(bytes) = (match stored.region(RegionKind::Range, slice)? {
        Fetched::Later => return Ok(false),
        Fetched::Here(bytes) => bytes,
    }) else {
        return Ok(true);
    };
    let index = RangeIndex::open(&bytes).map_err(|e| bound.broken(e))?;
    if index.estimate(lo, hi) > rows / SPARSE {
        return Ok(true);
    }
    let found = index.query(lo, hi).map_err(|e| bound.broken(e))?;
    let candidates = found.exact | found.recheck;
    let scan = std::mem::replace(term, Node::Const(true));
    *term = Node::and(vec![
        Node::Rows { rows: Arc::new(candidates), index: format!("the range index of {}", bound.reference.name) },
        scan,
    ]);
    Ok(true)
}

/// The rows of all ids, unless they are more than `most`.
fn join(bytes: &[u8], ids: &[u32], most: u64) -> segfmt::Result<Option<RoaringBitmap>> {
    let index = InvertedIndex::open(bytes)?;
    let mut count = 0;
    for id in ids {
        count += index.count(*id)?;
        if count > most {
            return Ok(None);
        }
    }
    let mut all = RoaringBitmap::new();
    for id in ids {
        all |= index.bitmap(*id)?;
    }
    Ok(Some(all))
}
