//! Reads the rows that a key index found, a vector at a time across segments, and gives those that pass to the sink.

use crate::error::Result;
use crate::exec::column::decode::Scratch;
use crate::exec::column::directory::ColumnReader;
use crate::exec::column::gather::{BlockRows, RowBatch, gather};
use crate::exec::driver::job::Job;
use crate::exec::driver::worker::{Sink, State, Worker};
use crate::exec::expr::unread;
use crate::exec::filter::predicate::is_plain;
use crate::exec::group_by::row_keys;
use crate::exec::query::key_lookup::{Found, conjuncts};
use crate::exec::query::output::{BoundOutput, place};
use crate::exec::query::request::{LeafStats, TableSnapshot};
use crate::exec::query::scope::{Access, SegmentCount};
use crate::lock;
use arrow_array::{ArrayRef, Int64Array};
use shard_plan::sort::sort_indices;
use shard_plan::{BoundExpr, Expr, SortKey};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Rows of one step. Each may be a cache miss in every column.
const VECTOR_ROWS: usize = 1024;

#[derive(Default)]
pub(super) struct Fetch {
    /// The other terms of the filter, the cheap ones first. Bound for the first row.
    terms: Option<Vec<BoundExpr>>,
    /// The next span, and how many of its rows have been read.
    next: usize,
    offset: u32,
    processed: Counter,
    matched: Counter,
}

#[derive(Default)]
struct Counter {
    segments: SegmentCount,
    last: Option<(u32, u32)>,
}

impl Counter {
    fn add(&mut self, parts: &[Arc<TableSnapshot>], batch: &RowBatch) {
        for block in &batch.blocks {
            if self.last.replace((block.part, block.segment)) != Some((block.part, block.segment)) {
                self.segments.add(&parts[block.part as usize], block.segment as usize);
            }
        }
    }
}

/// The rows of one step, and the columns that have been read for them.
struct Rows<'a> {
    job: &'a Job,
    parts: &'a [Arc<TableSnapshot>],
    batch: RowBatch,
    columns: Vec<Option<ArrayRef>>,
}

impl Rows<'_> {
    fn len(&self) -> usize {
        self.batch.rows.len()
    }

    /// The plan's columns. Those that are not `used` may hold anything.
    fn read(&mut self, used: impl IntoIterator<Item = usize>, scratch: &mut Scratch) -> Result<Vec<ArrayRef>> {
        let references = &self.job.request.plan.columns;
        for column in used {
            if self.columns[column].is_some() {
                continue;
            }
            let directories = self.parts.iter().map(|part| part.layout.directory(&part.segments, &references[column]));
            let directories: Vec<_> = directories.collect();
            let readers = self.parts.iter().zip(&directories).map(|(part, directory)| {
                let (segments, host) = (&part.segments, &*self.job.host);
                ColumnReader { directory, segments, blocks: part.layout.blocks(segments), host }
            });
            self.columns[column] = Some(gather(&readers.collect::<Vec<_>>(), &self.batch, scratch)?);
        }
        let any = self.columns.iter().flatten().next();
        let filled = self.columns.iter().zip(references).map(|(column, reference)| {
            column.as_ref().or(any).cloned().unwrap_or_else(|| unread(&reference.ty.arrow()))
        });
        Ok(filled.collect())
    }

    fn retain(&mut self, keep: impl Fn(usize) -> bool) {
        let before = self.len();
        self.batch.retain(keep);
        if self.len() < before {
            self.columns.fill(None);
        }
    }

    fn places(&self) -> ArrayRef {
        let mut offsets = vec![0];
        self.parts.iter().for_each(|part| offsets.push(offsets[offsets.len() - 1] + part.segments.len()));
        let places = self.batch.blocks.iter().flat_map(|block| {
            let segment = offsets[block.part as usize] + block.segment as usize;
            self.batch.rows_of(block).iter().map(move |row| place(segment, u64::from(block.first_row + row)))
        });
        Arc::new(Int64Array::from_iter_values(places))
    }

    /// Keeps the first `limit` rows of an order, so that the other columns are read only for these.
    fn keep_first(
        &mut self,
        exprs: &[BoundExpr],
        order: &[SortKey],
        limit: usize,
        scratch: &mut Scratch,
    ) -> Result<()> {
        let keys = || order.iter().map(|key| &exprs[key.index as usize]);
        if self.len() <= limit || !keys().all(BoundExpr::is_deterministic) {
            return Ok(());
        }
        let columns = self.read(keys().flat_map(used), scratch)?;
        let mut sort = Vec::with_capacity(order.len() + 1);
        for (expr, key) in keys().zip(order) {
            sort.push((expr.eval(&columns, self.len())?, (*key).into()));
        }
        sort.push((self.places(), SortKey { index: 0, descending: false, nulls_first: false }.into()));
        let mut is_first = vec![false; self.len()];
        sort_indices(&sort, Some(limit))?.values().iter().for_each(|at| is_first[*at as usize] = true);
        self.retain(|at| is_first[at]);
        Ok(())
    }
}

fn used(expr: &BoundExpr) -> impl Iterator<Item = usize> {
    expr.columns().iter().map(|column| *column as usize)
}

impl Fetch {
    /// Up to `limit` valid rows.
    fn take(&mut self, parts: &[Arc<TableSnapshot>], found: &Found, limit: usize) -> RowBatch {
        let capacity = limit.min(found.rows.unwrap_or(0) as usize);
        let mut batch = RowBatch { blocks: Vec::with_capacity(capacity), rows: Vec::with_capacity(capacity) };
        while let Some(span) = found.spans.get(self.next).filter(|_| batch.rows.len() < limit) {
            let part = &parts[span.part as usize];
            let blocks = part.layout.blocks(&part.segments).segments[span.segment as usize];
            let first = span.first + self.offset;
            let number = if first < blocks.rows_per_block { 0 } else { first / blocks.rows_per_block };
            let (block, first_row) = (blocks.first + number, number * blocks.rows_per_block);
            let end = (span.last + 1).min(first_row + blocks.rows_per_block);
            let end = end.min(first + (limit - batch.rows.len()) as u32);
            (self.next, self.offset) = if end > span.last { (self.next + 1, 0) } else { (self.next, end - span.first) };
            let start = batch.rows.len() as u32;
            let segment = &part.segments[span.segment as usize];
            match part.has_validity.then(|| segment.validity()).flatten() {
                None => batch.rows.extend(first - first_row..end - first_row),
                Some(valid) => {
                    // The chunks of a consuming segment share its bitmap.
                    let is_valid = |row: &u32| valid.is_valid(segment.first_row() + *row);
                    batch.rows.extend((first..end).filter(is_valid).map(|row| row - first_row));
                }
            }
            let rows = start..batch.rows.len() as u32;
            match batch.blocks.last_mut() {
                Some(last) if (last.part, last.block) == (span.part, block) => last.rows.end = rows.end,
                _ if rows.is_empty() => {}
                _ => batch.blocks.push(BlockRows { part: span.part, segment: span.segment, block, first_row, rows }),
            }
        }
        batch
    }

    /// Returns the number of values that it has read.
    fn filter(&mut self, rows: &mut Rows<'_>, found: &Found, scratch: &mut Scratch) -> Result<u64> {
        let terms = match &mut self.terms {
            Some(terms) => terms,
            none => none.insert(bind_terms(rows.job, found)?),
        };
        let mut entries = 0;
        for term in terms {
            if rows.len() == 0 {
                break;
            }
            entries += (rows.len() * term.columns().len()) as u64;
            let passes = term.eval_filter(&rows.read(used(term), scratch)?, rows.len())?;
            rows.retain(|at| passes.value(at));
        }
        Ok(entries)
    }

    fn report(&self, job: &Job, stats: &mut LeafStats) {
        let (totals, processed, matched) = (job.scope.totals, &self.processed.segments, &self.matched.segments);
        stats.num_segments_queried = totals.handles - totals.later_chunks;
        (stats.num_segments_processed, stats.num_segments_matched) = (processed.all, matched.all);
        stats.num_segments_pruned_by_value = stats.num_segments_queried.saturating_sub(processed.all);
        if totals.has_consuming {
            stats.set_consuming_segments(processed.consuming, matched.consuming);
        }
    }
}

fn bind_terms(job: &Job, found: &Found) -> Result<Vec<BoundExpr>> {
    let plan = &job.request.plan;
    let terms = plan.filter.iter().flat_map(conjuncts).enumerate();
    let mut terms: Vec<(usize, &Expr)> = terms.filter(|(at, _)| *at != found.term || !found.is_exact).collect();
    // A condition that can fail must not see the rows of other keys.
    terms.sort_by_key(|(at, term)| (*at != found.term, !is_plain(term)));
    let bind = |(_, term): (usize, &Expr)| {
        BoundExpr::bind_named(term, &job.registry, &job.request.params, &job.prepared.names)
    };
    let mut terms: Vec<BoundExpr> = terms.into_iter().map(bind).collect::<Result<_, _>>()?;
    terms.sort_by_key(BoundExpr::is_fallible);
    Ok(terms)
}

impl Worker {
    /// One vector of the rows that the key index found.
    pub(super) fn fetch(&mut self) -> Result<()> {
        let job = self.job.clone();
        self.state = State::Next;
        let (Some(mut fetch), Access::Fetch { parts, found }) = (self.fetch.take(), &job.scope.access) else {
            return Ok(());
        };
        let started = Instant::now();
        let batch = fetch.take(parts, found, self.vector.min(VECTOR_ROWS));
        let (taken, blocks) = (batch.rows.len() as u64, batch.blocks.len() as u64);
        fetch.processed.add(parts, &batch);
        let mut rows = Rows { job: &job, parts, batch, columns: vec![None; job.request.plan.columns.len()] };
        if taken > 0 {
            self.stats.num_entries_scanned_in_filter += fetch.filter(&mut rows, found, &mut self.scratch)?;
        }
        let passed = rows.len() as u64;
        fetch.matched.add(parts, &rows.batch);
        if passed > 0 {
            self.consume_fetched(&mut rows)?;
        }
        job.scanned.fetch_add(taken, Ordering::Relaxed);
        self.stats.num_blocks_scanned += blocks;
        self.stats.num_docs_scanned += passed;
        self.stats.num_entries_scanned_post_filter += passed * job.prepared.columns.len() as u64;
        let nanos = started.elapsed().as_nanos() as u64;
        if job.request.profile {
            let detail = format!("the key index of {}", job.request.plan.columns[found.column].name);
            self.stats.operator("lookup", &detail, |o| {
                (o.rows_in, o.rows_out, o.nanos) = (o.rows_in + taken, o.rows_out + passed, o.nanos + nanos);
            });
        }
        if fetch.next < found.spans.len() && !job.stopped() {
            self.fit(taken, nanos);
            self.fetch = Some(fetch);
        } else {
            fetch.report(&job, &mut lock(&job.stats));
        }
        Ok(())
    }

    fn consume_fetched(&mut self, rows: &mut Rows<'_>) -> Result<()> {
        let job = rows.job;
        let output = job.prepared.columns.iter().copied();
        match (&mut self.sink, job.output()) {
            (Sink::Groups { merge, .. }, BoundOutput::Groups(bound)) => {
                let columns = rows.read(output, &mut self.scratch)?;
                let (columns, count) = row_keys::evaluate(bound, &columns, rows.len(), |_| None)?;
                merge.add_rows(bound, &columns, count)?;
                self.stop_at_group_limit();
                return Ok(());
            }
            (Sink::Top(_), BoundOutput::Rows { exprs, order, limit: Some(limit) }) => {
                rows.keep_first(exprs, order, usize::try_from(*limit).unwrap_or(usize::MAX), &mut self.scratch)?;
            }
            (_, BoundOutput::Rows { limit: Some(limit), .. }) => {
                let room = limit.saturating_sub(job.gathered.load(Ordering::Relaxed));
                rows.retain(|at| (at as u64) < room);
            }
            _ => {}
        }
        let columns = rows.read(output, &mut self.scratch)?;
        self.push_rows((&columns, &[]), rows.len(), || rows.places())
    }
}
