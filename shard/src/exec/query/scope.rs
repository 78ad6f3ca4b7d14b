//! Decides which segments and rows a query reads, before any segment is touched.

use crate::error::Result;
use crate::exec::query::bounds;
use crate::exec::query::hidden_columns::PathUse;
use crate::exec::query::key_lookup::{self, Found, Span, Wanted};
use crate::exec::query::output::row_of;
use crate::exec::query::request::{LeafRequest, LeafStats, TableSnapshot};
use crate::rt::Shards;
use crate::source::SegmentHandle;
use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use shard_plan::{Expr, LeafPlan, Output, Registry};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// What a query costs that a key index would save, in rows of a scan's filter.
const QUERY_COST: u64 = 16_384;
const SEGMENT_COST: u64 = 4096;
const BLOCK_COST: u64 = 2048;
const FETCHED_ROW_COST: u64 = 64;

/// Of everything that the query was asked to read.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals {
    pub rows: u64,
    pub blocks: u64,
    /// Each chunk of a consuming segment is one.
    pub handles: u64,
    pub later_chunks: u64,
    pub has_consuming: bool,
}

#[derive(Debug)]
pub(crate) enum Access {
    /// Segments of the request's snapshot are bound and scanned.
    Scan {
        left: Vec<u32>,
        /// The rows that may pass, by position in that snapshot. Other segments have no such list.
        rows: Vec<Span>,
    },
    /// Few rows, all in memory, are read without binding their segments.
    Fetch { parts: Vec<Arc<TableSnapshot>>, found: Found },
}

#[derive(Debug)]
pub(crate) struct Scope {
    pub totals: Totals,
    pub access: Access,
    /// The plan's column whose key index was used.
    pub key: Option<usize>,
    wanted: Option<Wanted>,
    paths: Option<PathUse>,
}

impl Scope {
    /// For the segments of the request's snapshot followed by those of `more`. A scan finds its segments in the snapshot
    /// that this leaves in the request, and may get another plan.
    pub fn of(request: &mut LeafRequest, more: Vec<Arc<TableSnapshot>>, shards: &Shards) -> Result<Scope> {
        let (registry, indexes) = (&*shards.inner.registry, shards.key_indexes());
        let mut parts = more;
        parts.insert(0, request.snapshot.clone());
        parts.retain(|part| !part.segments.is_empty());
        let mut totals = Totals::default();
        for part in &parts {
            totals.rows += part.rows();
            totals.blocks += part.blocks();
            totals.handles += part.segments.len() as u64;
            totals.later_chunks += part.later_chunks as u64;
            totals.has_consuming |= part.has_consuming;
        }
        let candidates = key_lookup::candidates(request, &parts, registry, indexes);
        let found = key_lookup::find(&candidates, request, &parts, registry)?;
        let (wanted, key) = (Wanted::of(&candidates, &parts), found.as_ref().map(|found| found.column));
        if found.is_some() {
            indexes.lookups.fetch_add(1, Relaxed);
        }
        let access = match found {
            Some(found) if can_fetch(&found, &request.plan, &parts) => Access::Fetch { parts, found },
            found => scan(request, &parts, found.as_ref(), registry)?,
        };
        let paths = matches!(access, Access::Scan { .. }).then(|| PathUse::of(request, shards)).flatten();
        Ok(Scope { totals, access, key, wanted, paths })
    }

    pub fn is_fetch(&self) -> bool {
        matches!(self.access, Access::Fetch { .. })
    }

    /// The segments to bind.
    pub fn left(&self) -> &[u32] {
        match &self.access {
            Access::Scan { left, .. } => left,
            Access::Fetch { .. } => &[],
        }
    }

    /// The only rows of a scanned segment that may pass, or none if that is not known.
    pub fn rows_of(&self, segment: usize) -> &[Span] {
        let Access::Scan { rows, .. } = &self.access else { return &[] };
        let rest = &rows[rows.partition_point(|span| (span.segment as usize) < segment)..];
        &rest[..rest.partition_point(|span| span.segment as usize == segment)]
    }

    /// The segment ordinal of each row position.
    pub fn ordinals(&self, snapshot: &Arc<TableSnapshot>, places: &ArrayRef) -> ArrayRef {
        let parts = match &self.access {
            Access::Fetch { parts, .. } => parts,
            Access::Scan { .. } => std::slice::from_ref(snapshot),
        };
        let ordinal = |place: i64| {
            let mut position = row_of(place).0;
            let mut parts = parts.iter();
            loop {
                let segments = &parts.next().expect("a place is in some part").segments;
                match segments.get(position) {
                    Some(segment) => return i64::from(segment.key().ordinal),
                    None => position -= segments.len(),
                }
            }
        };
        Arc::new(places.as_primitive::<Int64Type>().unary::<_, Int64Type>(ordinal))
    }

    /// Counts a finished query towards the key index and the hidden columns that it lacked.
    pub fn finished(&self, stats: &LeafStats) {
        self.paths.iter().for_each(|paths| paths.finished(stats));
        let Some(wanted) = &self.wanted else { return };
        let cost = match &self.access {
            Access::Fetch { found, .. } => found.rows.unwrap_or(0) * FETCHED_ROW_COST,
            Access::Scan { left, .. } => {
                let pages = stats.num_blocks_scanned * BLOCK_COST + stats.num_entries_scanned_in_filter;
                QUERY_COST + left.len() as u64 * SEGMENT_COST + pages
            }
        };
        wanted.spend(cost, stats.num_docs_scanned, self.totals.rows);
    }
}

fn can_fetch(found: &Found, plan: &LeafPlan, parts: &[Arc<TableSnapshot>]) -> bool {
    let blocks: Vec<_> = parts.iter().map(|part| part.layout.blocks(&part.segments)).collect();
    found.is_worth_gathering()
        && found.views.iter().all(|view| view.uncovered.is_empty())
        && (blocks.iter().all(|blocks| blocks.all_in_memory)
            || found.spans.iter().all(|span| blocks[span.part as usize].segments[span.segment as usize].in_memory))
        && !calls(plan, &["jsonmatch", "textmatch", "vectorsimilarity"])
}

/// Whether a condition of the plan calls one of these functions, which side indexes answer.
fn calls(plan: &LeafPlan, functions: &[&str]) -> bool {
    let mut found = false;
    let mut look = |expr: &Expr| {
        if !matches!(expr, Expr::Column { .. }) {
            expr.walk(&mut |expr| {
                found |= matches!(expr, Expr::Call { function, .. } if functions.contains(&&**function))
            });
        }
    };
    plan.filter.iter().for_each(&mut look);
    if let Output::Groups { aggregates, .. } = &plan.output {
        aggregates.iter().flat_map(|call| call.args.iter().chain(&call.filter)).for_each(look);
    }
    found
}

fn scan(
    request: &mut LeafRequest,
    parts: &[Arc<TableSnapshot>],
    found: Option<&Found>,
    registry: &Registry,
) -> Result<Access> {
    let mut lefts = Vec::with_capacity(parts.len());
    for (part, at) in parts.iter().zip(0..) {
        let Some(found) = found else {
            lefts.push(bounds::segments_left(request, part, registry)?);
            continue;
        };
        let mut left = found.views[at as usize].uncovered.clone();
        left.extend(found.spans.iter().filter(|span| span.part == at).map(|span| span.segment));
        left.sort_unstable();
        left.dedup();
        bounds::prune(request, part, registry, &mut left)?;
        lefts.push(left);
    }
    // Several parts become one snapshot, without their pruned segments if those are many. Nearest neighbours are found
    // among all rows.
    let is_narrowed =
        parts.len() > 1 && 2 * lefts[0].len() < parts[0].segments.len() && !calls(&request.plan, &["vectorsimilarity"]);
    let (mut left, mut rows, mut offset) = (Vec::new(), Vec::new(), 0);
    let mut spans = found.filter(|found| found.rows.is_some()).map_or(&[][..], |found| &found.spans).iter().peekable();
    for ((part, segments), at) in parts.iter().zip(&lefts).zip(0..) {
        for segment in segments {
            let position = if is_narrowed { left.len() as u32 } else { offset + segment };
            left.push(position);
            while let Some(span) = spans.next_if(|span| (span.part, span.segment) <= (at, *segment)) {
                rows.extend(
                    ((span.part, span.segment) == (at, *segment)).then_some(Span { segment: position, ..*span }),
                );
            }
        }
        offset += part.segments.len() as u32;
    }
    if is_narrowed {
        let kept = parts.iter().zip(&lefts).flat_map(|(part, left)| left.iter().map(|at| &part.segments[*at as usize]));
        request.snapshot = TableSnapshot::new(kept.cloned().collect());
    } else if let [first, rest @ ..] = parts {
        let added: Vec<Arc<SegmentHandle>> = rest.iter().flat_map(|part| part.segments.iter().cloned()).collect();
        request.snapshot = first.extended(added);
    }
    Ok(Access::Scan { left, rows })
}

/// Counts the segments of ascending handles. The chunks of a consuming segment count once.
#[derive(Debug, Default)]
pub(crate) struct SegmentCount {
    pub all: u64,
    pub consuming: u64,
    last: Option<Arc<SegmentHandle>>,
}

impl SegmentCount {
    pub fn add(&mut self, snapshot: &TableSnapshot, position: usize) {
        let handle = &snapshot.segments[position];
        if !snapshot.has_consuming || !handle.is_consuming() {
            self.all += 1;
        } else if self.last.as_ref().is_none_or(|last| handle.first_row() == 0 || last.name() != handle.name()) {
            (self.all, self.consuming, self.last) = (self.all + 1, self.consuming + 1, Some(handle.clone()));
        }
    }
}
