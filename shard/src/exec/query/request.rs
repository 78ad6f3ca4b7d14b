//! What a query asks of the shards, and what they answer with.

use crate::error::{Error, Result};
use crate::exec::query::bounds::TableBounds;
use crate::exec::query::layout::Layout;
use crate::exec::query::table_ids::Numberings;
use crate::memory::Budget;
use crate::source::{RowSource, SegmentHandle};
use arrow_array::RecordBatch;
use shard_plan::spill::SpilledBatch;
use shard_plan::{LeafPlan, Scalar};
use std::sync::{Arc, Mutex, Weak};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// The segments of one table that a query sees, pinned for as long as it runs (E-8).
#[derive(Debug, Default)]
pub struct TableSnapshot {
    pub segments: Vec<Arc<SegmentHandle>>,
    rows: u64,
    blocks: u64,
    /// Rows of the largest segment.
    pub(crate) largest: u64,
    /// Handles that continue a consuming segment. Statistics do not count them as segments.
    pub(crate) later_chunks: usize,
    pub(crate) has_consuming: bool,
    /// Some rows are hidden.
    pub(crate) has_validity: bool,
    /// The snapshot that this one extends. Its segments come first.
    pub(crate) base: Option<Arc<TableSnapshot>>,
    pub(crate) numberings: Numberings,
    pub(crate) bounds: TableBounds,
    pub(crate) layout: Arc<Layout>,
}

impl TableSnapshot {
    pub fn new(segments: Vec<Arc<SegmentHandle>>) -> Arc<TableSnapshot> {
        Arc::new(TableSnapshot::of(segments))
    }

    fn of(segments: Vec<Arc<SegmentHandle>>) -> TableSnapshot {
        TableSnapshot::default().with(segments)
    }

    /// Adds segments and their totals.
    fn with(mut self, mut segments: Vec<Arc<SegmentHandle>>) -> TableSnapshot {
        for segment in &segments {
            let rows = segment.rows();
            self.rows += rows;
            self.blocks += u64::from(segment.source().blocks());
            self.largest = self.largest.max(rows);
            self.later_chunks += usize::from(segment.first_row() > 0);
            self.has_consuming |= segment.is_consuming();
            self.has_validity |= segment.validity().is_some();
        }
        self.segments.append(&mut segments);
        self
    }

    /// This snapshot plus segments that are pinned for one query. It reuses the cached pruning bounds.
    pub fn extended(self: &Arc<Self>, extra: Vec<Arc<SegmentHandle>>) -> Arc<TableSnapshot> {
        if extra.is_empty() {
            return self.clone();
        }
        let (segments, base) = (self.segments.clone(), Some(self.clone()));
        let (numberings, bounds, layout) = Default::default();
        Arc::new(TableSnapshot { segments, base, numberings, bounds, layout, ..**self }.with(extra))
    }

    /// The next snapshot of the same table. What filters have asked for of its segments is there before the next one asks.
    pub fn followed_by(&self, segments: Vec<Arc<SegmentHandle>>) -> Arc<TableSnapshot> {
        let bounds = TableBounds::follow(self, &segments);
        let is_same = segments.len() == self.segments.len()
            && segments.iter().zip(&self.segments).all(|(a, b)| Arc::ptr_eq(a.source(), b.source()));
        let layout = if is_same { self.layout.clone() } else { Arc::default() };
        Arc::new(TableSnapshot { bounds, layout, ..TableSnapshot::of(segments) })
    }

    /// The least and the greatest segment name.
    pub fn name_range(&self) -> Option<(&str, &str)> {
        self.layout.name_range(&self.segments)
    }

    pub fn rows(&self) -> u64 {
        self.rows
    }

    pub(crate) fn blocks(&self) -> u64 {
        self.blocks
    }

    pub(crate) fn source(&self, segment: usize) -> &Arc<dyn RowSource> {
        self.segments[segment].source()
    }
}

/// Stops a query from any thread. One flag, read at every vector.
#[derive(Debug, Clone, Default)]
pub struct CancelToken {
    flag: Arc<AtomicBool>,
    children: Arc<Mutex<Vec<Weak<AtomicBool>>>>,
}

impl CancelToken {
    pub fn new() -> CancelToken {
        CancelToken::default()
    }

    pub fn cancel(&self) {
        let children = crate::lock(&self.children);
        self.flag.store(true, Ordering::Relaxed);
        children.iter().filter_map(Weak::upgrade).for_each(|flag| flag.store(true, Ordering::Relaxed));
    }

    /// A token for one of a query's scans. It is cancelled with this one, and cancelling it leaves the other scans running.
    pub fn for_scan(&self) -> CancelToken {
        let mut children = crate::lock(&self.children);
        let flag = Arc::new(AtomicBool::new(self.is_cancelled()));
        children.retain(|child| child.strong_count() > 0);
        children.push(Arc::downgrade(&flag));
        CancelToken { flag, children: Arc::default() }
    }

    pub fn is_cancelled(&self) -> bool {
        self.flag.load(Ordering::Relaxed)
    }
}

/// One run of a leaf plan.
#[derive(Debug, Clone)]
pub struct LeafRequest {
    pub plan: Arc<LeafPlan>,
    pub params: Arc<[Scalar]>,
    pub snapshot: Arc<TableSnapshot>,
    pub deadline: Instant,
    /// What the query may hold; this leaf is a part of it.
    pub budget: Arc<Budget>,
    pub cancel: CancelToken,
    /// Measure each operator (EXPLAIN ANALYZE).
    pub profile: bool,
    /// The snapshot holds every row of the table: groups are answered finished, and of an ordered LIMIT only the first.
    pub whole: bool,
}

impl LeafRequest {
    /// A request without a limit on time or memory.
    pub fn new(plan: Arc<LeafPlan>, params: Arc<[Scalar]>, snapshot: Arc<TableSnapshot>) -> LeafRequest {
        LeafRequest {
            plan,
            params,
            snapshot,
            deadline: Instant::now() + std::time::Duration::from_secs(365 * 24 * 3600),
            budget: Budget::new(u64::MAX),
            cancel: CancelToken::new(),
            profile: false,
            whole: false,
        }
    }

    /// A part of the query's budget, under which long steps end with the request.
    pub(crate) fn budget_part(&self) -> Arc<Budget> {
        Budget::part(&self.budget).interrupted_by(self.deadline, self.cancel.flag.clone())
    }

    /// Whether the query may go on.
    pub(crate) fn check(&self, scanned: u64, now: Instant) -> Result<()> {
        if self.cancel.is_cancelled() {
            return Err(Error::Cancelled);
        }
        if now >= self.deadline {
            return Err(Error::Deadline { scanned });
        }
        Ok(())
    }
}

/// The answer of one run.
#[derive(Debug, Clone, Default)]
pub struct LeafAnswer {
    /// Rows: the plan's expressions. Groups: key values, then state columns, or finished values.
    pub batches: Vec<RecordBatch>,
    /// More groups, in the file of the request's budget.
    pub spilled: Vec<SpilledBatch>,
    /// Groups are finished.
    pub finished: bool,
    pub stats: LeafStats,
}

/// Pinot's statistics of a leaf, and what each operator did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeafStats {
    pub num_docs_scanned: u64,
    pub num_entries_scanned_in_filter: u64,
    pub num_entries_scanned_post_filter: u64,
    pub total_docs: u64,
    pub num_segments_queried: u64,
    /// Segments that were not pruned.
    pub num_segments_processed: u64,
    /// Segments with at least one passing row.
    pub num_segments_matched: u64,
    pub num_segments_pruned_by_value: u64,
    pub num_segments_pruned_by_limit: u64,
    pub num_blocks_scanned: u64,
    pub num_blocks_pruned: u64,
    pub num_groups_limit_reached: bool,
    /// Time on shards, summed.
    pub cpu_nanos: u64,
    /// Bytes of the pages that were looked at.
    pub bytes_read: u64,
    pub profile: Vec<OperatorProfile>,
}

/// What one operator did, over all shards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OperatorProfile {
    pub name: String,
    pub detail: String,
    pub rows_in: u64,
    pub rows_out: u64,
    pub bytes: u64,
    pub nanos: u64,
}

/// The profile entry that counts consuming segments. A new field of [`LeafStats`] would break its users.
const CONSUMING_SEGMENTS: &str = "consuming segments";

impl LeafStats {
    /// Removes and returns how many of the processed and of the matched segments were consuming.
    pub fn take_consuming_segments(&mut self) -> (u64, u64) {
        let entry = self.profile.extract_if(.., |entry| entry.name == CONSUMING_SEGMENTS).next();
        entry.map_or((0, 0), |entry| (entry.rows_in, entry.rows_out))
    }

    pub(crate) fn set_consuming_segments(&mut self, processed: u64, matched: u64) {
        self.operator(CONSUMING_SEGMENTS, "", |entry| (entry.rows_in, entry.rows_out) = (processed, matched));
    }

    pub(crate) fn add(&mut self, other: &LeafStats) {
        self.num_docs_scanned += other.num_docs_scanned;
        self.num_entries_scanned_in_filter += other.num_entries_scanned_in_filter;
        self.num_entries_scanned_post_filter += other.num_entries_scanned_post_filter;
        self.num_blocks_scanned += other.num_blocks_scanned;
        self.num_groups_limit_reached |= other.num_groups_limit_reached;
        self.cpu_nanos += other.cpu_nanos;
        self.bytes_read += other.bytes_read;
        for theirs in &other.profile {
            self.operator(&theirs.name, &theirs.detail, |mine| {
                mine.rows_in += theirs.rows_in;
                mine.rows_out += theirs.rows_out;
                mine.bytes += theirs.bytes;
                mine.nanos += theirs.nanos;
            });
        }
    }

    /// Changes the line of an operator, which is made when missing.
    pub(crate) fn operator(&mut self, name: &str, detail: &str, change: impl FnOnce(&mut OperatorProfile)) {
        let found = self.profile.iter().position(|o| o.name == name && o.detail == detail);
        let at = found.unwrap_or_else(|| {
            self.profile.push(OperatorProfile {
                name: name.to_owned(),
                detail: detail.to_owned(),
                ..OperatorProfile::default()
            });
            self.profile.len() - 1
        });
        change(&mut self.profile[at]);
    }
}
