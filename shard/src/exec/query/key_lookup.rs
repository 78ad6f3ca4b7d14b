//! Finds the rows of a filter's `=` or `IN` in a key index, and decides when a column deserves one.

use crate::error::Result;
use crate::exec::expr::{in_order_of, ordered_column};
use crate::exec::query::bounds::{self, value};
use crate::exec::query::key_index::{ABSENT, KeyIndexes, KeyView, Posting, Run, is_supported, key_of};
use crate::exec::query::request::{LeafRequest, TableSnapshot};
use segfmt::Physical;
use shard_plan::{ColumnRef, CompareOp, Expr, Registry, Scalar};
use std::sync::Arc;

/// Longer lists are left to the scan.
const KEYS_MAX: usize = 1024;
/// Postings that are read for one query. This step cannot yield.
const POSTINGS_MAX: usize = 1 << 17;
/// Above this many postings, segments are first pruned by their bounds.
const UNPRUNED_POSTINGS: usize = 256;
/// Rows are listed up to this many, and so many more for each segment, which costs as much to bind.
const LISTED_ROWS: u64 = 4096;
const LISTED_ROWS_PER_SEGMENT: u64 = 64;
/// A scan reads consecutive rows several times faster. Its start costs as much as gathering this many, and each span a few.
const GATHERED_ROWS: u64 = 640;
const GATHERED_ROWS_PER_SPAN: u64 = 8;

/// A column with fewer values, or a filter that passes more than one row in this many, gains nothing from an index.
const SELECTIVITY: u64 = 32;
/// Costs are in rows of a scan's filter. An index is built once queries have spent about half of what that takes.
const PRICE_PER_ROW: u64 = 8;
const PRICE_MIN: u64 = 1 << 22;

/// Consecutive rows of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub part: u32,
    pub segment: u32,
    pub first: u32,
    pub last: u32,
}

/// What an index found.
#[derive(Debug)]
pub(crate) struct Found {
    /// The position of the term in the filter's conjunction, and its column in the plan.
    pub term: usize,
    pub column: usize,
    /// Ascending and apart. Without `rows`, only their segments count.
    pub spans: Vec<Span>,
    /// `None` if they are too many to list.
    pub rows: Option<u64>,
    /// The term is true for all of these rows.
    pub is_exact: bool,
    /// By part: segments that the index lacks.
    pub views: Vec<Arc<KeyView>>,
}

impl Found {
    /// Whether the rows are listed, and so few or scattered that gathering them costs less than a scan.
    pub fn is_worth_gathering(&self) -> bool {
        let limit = GATHERED_ROWS + GATHERED_ROWS_PER_SPAN * self.spans.len() as u64;
        self.rows
            .is_some_and(|rows| rows <= limit || rows - limit <= LISTED_ROWS_PER_SEGMENT * count_segments(&self.spans))
    }
}

/// The number of segments that ascending spans are in.
fn count_segments(spans: &[Span]) -> u64 {
    spans.chunk_by(|a, b| (a.part, a.segment) == (b.part, b.segment)).count() as u64
}

/// A term that an index could answer.
pub(crate) struct Candidate<'a> {
    term: usize,
    index: usize,
    column: &'a ColumnRef,
    keys: Vec<u64>,
    /// By part.
    views: Vec<Arc<KeyView>>,
    /// Each run once.
    runs: Vec<(Arc<Run>, Users)>,
}

/// The parts that use a run, and its number in their views.
type Users = Vec<(usize, usize)>;

pub(crate) fn conjuncts(filter: &Expr) -> &[Expr] {
    match filter {
        Expr::And(terms) => terms,
        term => std::slice::from_ref(term),
    }
}

/// Adds the keys of the values that a term allows, and returns their column.
fn keys(term: &Expr, request: &LeafRequest, registry: &Registry, found: &mut Vec<u64>) -> Option<u32> {
    let mut add = |column: &Expr, value: Scalar| {
        let (index, ty) = ordered_column(column).filter(|(_, ty)| is_supported(*ty))?;
        if !value.is_null() {
            let (_, value) = in_order_of(CompareOp::Eq, value, ty).filter(|(_, value)| value.ty() == ty)?;
            found.push(key_of(&value)?);
        }
        Some(index)
    };
    match term {
        Expr::Compare { op: CompareOp::Eq, left, right } => {
            let (column, other) = if ordered_column(left).is_some() { (left, right) } else { (right, left) };
            ordered_column(column)?;
            add(column, value(other, request, registry)?.into_owned())
        }
        Expr::In { expr, list, negated: false } => {
            let (index, _) = ordered_column(expr).filter(|(_, ty)| is_supported(*ty))?;
            match &*value(list, request, registry)? {
                Scalar::List(_, items) if items.len() <= KEYS_MAX => {
                    items.iter().try_fold(index, |_, item| add(expr, item.clone()))
                }
                _ => None,
            }
        }
        Expr::Or(terms) => {
            let mut columns = terms.iter().map(|term| keys(term, request, registry, found));
            let first = columns.next()??;
            columns.all(|column| column == Some(first)).then_some(first)
        }
        _ => None,
    }
}

/// No part may be empty.
pub(crate) fn candidates<'a>(
    request: &'a LeafRequest,
    parts: &[Arc<TableSnapshot>],
    registry: &Registry,
    indexes: &KeyIndexes,
) -> Vec<Candidate<'a>> {
    let plan = &request.plan;
    let candidate = |(term, expr): (usize, &Expr)| {
        let mut found = Vec::new();
        let index = keys(expr, request, registry, &mut found).filter(|_| found.len() <= KEYS_MAX)? as usize;
        let column = plan.columns.get(index).filter(|column| !column.name.starts_with('$'))?;
        if plan.options.skip_indexes.iter().any(|(name, _)| *name == column.name) {
            return None;
        }
        found.sort_unstable();
        found.dedup();
        let mut candidate = Candidate { term, index, column, keys: found, views: Vec::new(), runs: Vec::new() };
        for (at, part) in parts.iter().enumerate() {
            let (view, runs) = part.layout.key_view(&part.segments, column, indexes);
            for (number, run) in runs.into_iter().enumerate() {
                match candidate.runs.iter_mut().find(|(known, _)| Arc::ptr_eq(known, &run)) {
                    Some((_, users)) => users.push((at, number)),
                    None => candidate.runs.push((run, vec![(at, number)])),
                }
            }
            candidate.views.push(view);
        }
        Some(candidate)
    };
    plan.filter.iter().flat_map(conjuncts).enumerate().filter_map(candidate).collect()
}

impl Candidate<'_> {
    fn uncovered_rows(&self) -> u64 {
        self.views.iter().map(|view| view.uncovered_rows).sum()
    }

    fn distinct(&self, parts: &[Arc<TableSnapshot>]) -> u64 {
        let largest = parts.iter().zip(&self.views).max_by_key(|(part, _)| part.largest);
        largest.map_or(0, |(part, view)| view.distinct(&part.segments))
    }

    fn postings(&self) -> usize {
        self.runs.iter().flat_map(|(run, _)| self.keys.iter().map(|key| run.find(*key).size())).sum()
    }

    /// `None` if that is too much work.
    fn find(&self, request: &LeafRequest, parts: &[Arc<TableSnapshot>], registry: &Registry) -> Result<Option<Found>> {
        let lists = self.runs.iter().flat_map(|(run, users)| self.keys.iter().map(move |key| (run.find(*key), users)));
        let lists: Vec<_> = lists.filter(|(postings, _)| postings.size() > 0).collect();
        let size: usize = lists.iter().map(|(postings, _)| postings.size()).sum();
        let segments: usize = parts.iter().map(|part| part.segments.len()).sum();
        if size.min(lists.len().saturating_mul(segments)) > POSTINGS_MAX {
            return Ok(None);
        }
        let has_more_terms = request.plan.filter.as_ref().is_some_and(|filter| conjuncts(filter).len() > 1);
        let mut allowed: Vec<Vec<bool>> = Vec::new();
        for part in parts.iter().filter(|_| has_more_terms && size > UNPRUNED_POSTINGS) {
            let mut flags = vec![false; part.segments.len()];
            bounds::segments_left(request, part, registry)?.iter().for_each(|at| flags[*at as usize] = true);
            allowed.push(flags);
        }
        let rows_max = (LISTED_ROWS + LISTED_ROWS_PER_SEGMENT * segments as u64).min(POSTINGS_MAX as u64);
        let (mut spans, mut rows, mut is_exact) = (Vec::with_capacity(size.min(LISTED_ROWS as usize)), 0, true);
        for (mut postings, users) in lists {
            let users: Vec<(u32, &[u32])> =
                users.iter().map(|(part, run)| (*part as u32, self.views[*part].positions(*run))).collect();
            while let Some(Posting { slot, first, last, is_exact: exact }) = postings.next() {
                let mut is_listed = false;
                for (part, segment) in users.iter().map(|(part, positions)| (*part, positions[slot])) {
                    if segment != ABSENT && allowed.get(part as usize).is_none_or(|flags| flags[segment as usize]) {
                        spans.push(Span { part, segment, first, last });
                        rows += if exact { u64::from(last - first) + 1 } else { rows_max + 1 };
                        (is_exact, is_listed) = (is_exact && exact, rows <= rows_max);
                    }
                }
                if !is_listed {
                    postings.skip_slot(slot);
                }
            }
        }
        if !spans.is_sorted() {
            spans.sort();
        }
        let touched = count_segments(&spans);
        let rows = Some(rows).filter(|rows| *rows <= rows_max.min(LISTED_ROWS + LISTED_ROWS_PER_SEGMENT * touched));
        let lists_nulls = self.column.nulls && self.runs.iter().any(|(run, _)| run.has_nulls);
        let is_exact = is_exact && !lists_nulls && self.column.ty.data.physical() == Physical::Int;
        Ok(Some(Found { term: self.term, column: self.index, spans, rows, is_exact, views: self.views.clone() }))
    }
}

/// Looks up the term with the fewest postings among those whose index lacks the least.
pub(crate) fn find(
    candidates: &[Candidate<'_>],
    request: &LeafRequest,
    parts: &[Arc<TableSnapshot>],
    registry: &Registry,
) -> Result<Option<Found>> {
    let indexed = || candidates.iter().filter(|candidate| !candidate.runs.is_empty());
    let best = match indexed().count() {
        1 => indexed().next(),
        _ => indexed().min_by_key(|candidate| (candidate.uncovered_rows(), candidate.postings())),
    };
    best.map_or(Ok(None), |best| best.find(request, parts, registry))
}

/// The index that a query would have liked to use.
#[derive(Debug)]
pub(crate) struct Wanted {
    parts: Vec<(Arc<TableSnapshot>, Arc<KeyView>)>,
}

impl Wanted {
    /// The term with the most values, if its index lacks segments.
    pub fn of(candidates: &[Candidate<'_>], parts: &[Arc<TableSnapshot>]) -> Option<Wanted> {
        if candidates.iter().all(|candidate| candidate.uncovered_rows() == 0) {
            return None;
        }
        let share = |candidate: &&Candidate<'_>| candidate.distinct(parts) / candidate.keys.len().max(1) as u64;
        let best = candidates.iter().max_by_key(share).filter(|best| share(best) >= SELECTIVITY)?;
        let parts = parts.iter().cloned().zip(best.views.iter().cloned());
        Some(Wanted { parts: parts.filter(|(_, view)| view.uncovered_rows > 0).collect() })
    }

    /// Counts what a query cost that found `matched` of the table's `rows`, and has the index built when it is due.
    pub fn spend(&self, cost: u64, matched: u64, rows: u64) {
        if matched > rows / SELECTIVITY {
            return;
        }
        let price = self.parts.iter().map(|(_, view)| view.uncovered_rows * PRICE_PER_ROW).sum::<u64>().max(PRICE_MIN);
        // The halves of a hybrid table each have an index.
        for parts in self.parts.chunk_by(|a, b| Arc::ptr_eq(&a.1.column, &b.1.column)) {
            let column = &parts[0].1.column;
            if column.spend(cost, price) {
                let sources = parts.iter().flat_map(|(part, view)| {
                    view.uncovered.iter().map(|position| part.source(*position as usize).clone())
                });
                column.request(sources.collect());
            }
        }
    }
}
