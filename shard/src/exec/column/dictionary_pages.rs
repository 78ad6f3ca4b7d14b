//! A large dictionary of a streamed column, page by page (E-13): where a plan needs few of its values, few of its pages are read.
//!
//! Whoever meets a page that is not here notes it and fails with [`Error::Absent`]. The step of the query that this ends changes
//! nothing; it has the pages noted so far read ([`DictionaryPages::fetch`]) and begins again when they have come. Pages that have
//! come are held until the holder lets them go, so that each time a step comes further.

use crate::error::{Error, Result};
use crate::exec::column::bound_column::BoundColumn;
use crate::io::PageBytes;
use crate::lock;
use crate::rt::task::Slice;
use crate::source::StoredColumn;
use crate::source::stored::DictionaryCell;
use segfmt::dictionary::{DictPage, PageIndex};
use shard_plan::{AggregateCall, Expr, LeafPlan, Output};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// Pages that are read at once of a dictionary that is read from its first page to its last.
const PAGES_AHEAD: u32 = 8;

/// Rows of an answer that are worth reading single pages for.
const FEW_ROWS: u64 = 10_000;

/// The columns of a plan whose dictionaries are read as a whole: values of many rows or groups are looked up in them, or in places
/// where a step cannot begin again.
pub(crate) fn read_as_a_whole(plan: &LeafPlan) -> Vec<bool> {
    let mut whole = vec![false; plan.columns.len()];
    let mut mark = |expr: &Expr| expr.columns().into_iter().for_each(|column| whole[column as usize] = true);
    match &plan.output {
        Output::Rows { exprs, order, limit } => {
            let few = limit.is_some_and(|limit| limit <= FEW_ROWS);
            let is_key = |i: usize| order.iter().any(|key| key.index as usize == i);
            exprs.iter().enumerate().filter(|(i, _)| !few || is_key(*i)).for_each(|(_, expr)| mark(expr));
        }
        Output::Groups { keys, aggregates, .. } => {
            // Without a filter an expression of one column is evaluated entry by entry, from the first to the last; beside one of several
            // columns it is evaluated for their combinations.
            let of_groups = plan.filter.is_some() || keys.iter().any(|key| key.columns().len() > 1);
            let each = |key: &&Expr| of_groups || matches!(key, Expr::Column { .. });
            keys.iter().filter(each).for_each(&mut mark);
            let counts_rows = |call: &&AggregateCall| {
                call.function == "count" && call.args.iter().all(|arg| matches!(arg, Expr::Column { .. }))
            };
            aggregates.iter().filter(|call| !counts_rows(call)).flat_map(|call| &call.args).for_each(&mut mark);
            aggregates.iter().filter_map(|call| call.filter.as_ref()).for_each(&mut mark);
        }
    }
    whole
}

/// Has the pages read that a step has missed; true when all of them are here.
pub(crate) fn fetch(columns: &[BoundColumn], slice: &Slice<'_>) -> Result<bool> {
    // All are asked for before any is waited for.
    columns.iter().filter_map(BoundColumn::pages).try_fold(true, |here, pages| Ok(pages.fetch(slice)? && here))
}

#[derive(Debug, Default)]
struct Held {
    pages: BTreeMap<u32, PageBytes>,
    missing: BTreeSet<u32>,
}

impl Held {
    /// Takes those of the pages asked for that are here; false when some are on their way. Only of these the asker is woken: what
    /// another worker has missed meanwhile is that one's to wait for.
    fn arrived(&mut self, asked: BTreeSet<u32>, found: Vec<Option<PageBytes>>) -> bool {
        let mut all = true;
        for (page, bytes) in asked.into_iter().zip(found) {
            match bytes {
                Some(bytes) => {
                    self.missing.remove(&page);
                    self.pages.insert(page, bytes);
                }
                None => all = false,
            }
        }
        all
    }
}

#[derive(Debug)]
pub(crate) struct DictionaryPages {
    column: Arc<StoredColumn>,
    head: Arc<DictionaryCell>,
    held: Mutex<Held>,
}

impl DictionaryPages {
    /// `None` when all of the dictionary is here.
    pub fn of(column: &Arc<StoredColumn>, cell: &Arc<DictionaryCell>) -> Option<DictionaryPages> {
        cell.borrow_dependent().is_head().then(|| DictionaryPages {
            column: column.clone(),
            head: cell.clone(),
            held: Mutex::default(),
        })
    }

    fn index(&self) -> Result<&PageIndex<'_>> {
        let none = || segfmt::Error::NotASegment { detail: "a dictionary without a page index".into() };
        self.head.borrow_dependent().page_index().ok_or_else(|| self.broken(none()))
    }

    fn broken(&self, e: segfmt::Error) -> Error {
        self.column.broken(0, e)
    }

    /// Some pages, in order; all that are not here are noted.
    fn pages(&self, pages: impl Iterator<Item = u32>) -> Result<Vec<PageBytes>> {
        let mut held = lock(&self.held);
        let (mut found, mut missing) = (Vec::new(), false);
        for page in pages {
            match held.pages.get(&page) {
                Some(bytes) => found.push(bytes.clone()),
                None => {
                    held.missing.insert(page);
                    missing = true;
                }
            }
        }
        if missing { Err(Error::Absent) } else { Ok(found) }
    }

    /// A page as it is read, with the number of its first entry.
    fn parse<'p>(&self, page: u32, bytes: &'p [u8]) -> Result<(u32, DictPage<'p>)> {
        let (index, page) = (self.index()?, page as usize);
        let start = index.page(page).first_id;
        let end = if page + 1 < index.pages() { index.page(page + 1).first_id } else { index.entries() };
        let parsed = DictPage::parse(bytes).map_err(|e| self.broken(e))?;
        if parsed.len() != end - start {
            let detail = format!("page {page} of a dictionary has {} entries, {} expected", parsed.len(), end - start);
            return Err(self.broken(segfmt::Error::NotASegment { detail }));
        }
        Ok((start, parsed))
    }

    /// Has the pages read that were missed; true when all of them are here.
    pub fn fetch(&self, slice: &Slice<'_>) -> Result<bool> {
        let missing = lock(&self.held).missing.clone();
        if missing.is_empty() {
            return Ok(true);
        }
        let found = self.column.dictionary_pages(self.index()?, missing.iter().copied(), slice)?;
        Ok(lock(&self.held).arrived(missing, found))
    }

    /// Lets all pages go.
    pub fn release(&self) {
        *lock(&self.held) = Held::default();
    }

    /// First id whose entry is not below `value` (`or_equal` false) or above it (`or_equal` true).
    fn bound(&self, value: &[u8], or_equal: bool) -> Result<u32> {
        let index = self.index()?;
        let below = |key: &[u8]| if or_equal { key <= value } else { key < value };
        // All entries of the pages before are below, none of those after.
        let Some(page) = index.last_page_where(below) else { return Ok(0) };
        let bytes = self.pages(std::iter::once(page as u32))?;
        let (first, page) = self.parse(page as u32, &bytes[0])?;
        Ok(first + page.partition_point(below).map_err(|e| self.broken(e))?)
    }

    pub fn lower_bound(&self, value: &[u8]) -> Result<u32> {
        self.bound(value, false)
    }

    pub fn upper_bound(&self, value: &[u8]) -> Result<u32> {
        self.bound(value, true)
    }

    pub fn find(&self, value: &[u8]) -> Result<Option<u32>> {
        let index = self.index()?;
        // The only page that may hold it.
        let Some(page) = index.last_page_where(|key| key <= value) else { return Ok(None) };
        let bytes = self.pages(std::iter::once(page as u32))?;
        let (first, page) = self.parse(page as u32, &bytes[0])?;
        let at = page.partition_point(|key| key < value).map_err(|e| self.broken(e))?;
        let mut key = Vec::new();
        if at < page.len() {
            page.get(at, &mut key).map_err(|e| self.broken(e))?;
        }
        Ok((at < page.len() && key == value).then_some(first + at))
    }

    /// Notes the pages that some values may be on, so that all are read at once.
    pub fn expect<'v>(&self, values: impl Iterator<Item = &'v [u8]>) -> Result<()> {
        let index = self.index()?;
        let pages: BTreeSet<u32> =
            values.filter_map(|value| index.last_page_where(|key| key <= value)).map(|page| page as u32).collect();
        self.pages(pages.into_iter()).map(drop)
    }

    /// Calls `f(entry)` for the entries of a range, in order. Pages before it are let go, those after it are read as well.
    pub fn for_each(&self, ids: Range<u32>, mut f: impl FnMut(&[u8])) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        let index = self.index()?;
        let (first, last) = (index.page_of(ids.start) as u32, index.page_of(ids.end - 1) as u32);
        let bytes = self.pages(first..last + 1).inspect_err(|_| {
            let mut held = lock(&self.held);
            held.pages = held.pages.split_off(&first);
            held.missing.extend(first..(last + PAGES_AHEAD).min(index.pages() as u32));
        })?;
        for (page, bytes) in (first..).zip(&bytes) {
            let (start, page) = self.parse(page, bytes)?;
            let range = ids.start.max(start) - start..(ids.end - start).min(page.len());
            page.for_each(range, |_, key| f(key)).map_err(|e| self.broken(e))?;
        }
        Ok(())
    }

    /// Calls `f(entry)` for some ids, which ascend.
    pub fn for_ids(&self, ids: &[u32], mut f: impl FnMut(&[u8])) -> Result<()> {
        let index = self.index()?;
        let page_of = |id: &u32| index.page_of(*id) as u32;
        let runs: Vec<&[u32]> = ids.chunk_by(|a, b| page_of(a) == page_of(b)).collect();
        let bytes = self.pages(runs.iter().map(|run| page_of(&run[0])))?;
        let mut key = Vec::new();
        for (run, bytes) in runs.into_iter().zip(&bytes) {
            let (start, page) = self.parse(page_of(&run[0]), bytes)?;
            for id in run {
                page.get(id - start, &mut key).map_err(|e| self.broken(e))?;
                f(&key);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::memory::Block;

    #[test]
    fn a_worker_waits_for_no_page_but_its_own() {
        let page = || PageBytes::in_block(&Arc::new(Block::copy_of(&[1; 8]).unwrap()), 0..8);
        // Another worker has missed page 7 since this one asked for page 5.
        let mut held = Held { missing: [5, 7].into(), ..Held::default() };
        assert!(held.arrived([5].into(), vec![Some(page())]));
        assert_eq!(held.missing, [7].into());
        assert!(!held.arrived([7, 9].into(), vec![None, Some(page())]));
        assert_eq!(held.pages.keys().copied().collect::<Vec<_>>(), [5, 9]);
    }
}
