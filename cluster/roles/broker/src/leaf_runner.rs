//! Runs leaves on the shards of this process; with the loopback codec, through the wire's encoding as between two nodes.

use crate::local_scan::{LocalScan, segment_portions};
use crate::system::Node;
use crate::view::View;
use cluster_sql::{LeafFuture, LeafRunner, LeafStats, Portion, SqlError, Step};
use cluster_types::ErrorCode;
use cluster_types::sync::lock;
use shard::memory::Budget;
use shard::{CancelToken, Shards};
use shard_plan::{LeafPlan, Output, Scalar};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// Rows of a table that are read at once for what stands above its leaf: enough to keep every shard busy, and fewer where they
/// would take more than a small part of the query's memory.
const PORTION_ROWS: Range<u64> = 16 << 10..1 << 20;
const PORTION_PART: u64 = 32;
/// What a text of a row is taken to need.
const TEXT_BYTES: u64 = 32;

/// The leaves of one query.
pub struct QueryLeaves {
    pub shards: Shards,
    pub view: Arc<View>,
    pub node: Arc<Node>,
    pub deadline: Instant,
    pub budget: Arc<Budget>,
    pub cancel: CancelToken,
    /// Measure each operator.
    pub profile: bool,
    pub loopback_codec: bool,
    /// Segments that the query needed and could not have, as `table/segment: reason`.
    pub unavailable: Mutex<Vec<String>>,
}

impl QueryLeaves {
    /// The unavailable segments that were met.
    pub fn take_unavailable(&self) -> Vec<String> {
        let mut all = std::mem::take(&mut *lock(&self.unavailable));
        all.sort();
        all.dedup();
        all
    }
}

impl LeafRunner for QueryLeaves {
    fn run<'a>(&'a self, leaf: Arc<LeafPlan>, params: Arc<[Scalar]>, portion: Portion) -> LeafFuture<'a> {
        Box::pin(async move {
            let scan = match self.view.table_named(&leaf.table) {
                Some(served) => LocalScan::of_segments(self, served, leaf, portion),
                None => LocalScan::of_system_table(self, leaf)?,
            };
            scan.run(self, params).await
        })
    }

    fn table_rows(&self, leaf: &LeafPlan) -> u64 {
        let served = self.view.table_named(&leaf.table);
        served.map_or(0, |served| served.snapshot().rows())
    }

    fn cores(&self) -> usize {
        self.shards.count()
    }

    fn filter_keys_max(&self, _leaf: &LeafPlan) -> usize {
        usize::MAX
    }

    fn portions(&self, leaf: &LeafPlan) -> usize {
        self.view.table_named(&leaf.table).map_or(1, |served| segment_portions(self, served.table(), leaf).len())
    }
}

pub(crate) fn portion_rows(leaf: &LeafPlan, memory: u64) -> u64 {
    let Output::Rows { exprs, .. } = &leaf.output else { return PORTION_ROWS.end };
    let width = exprs.iter().map(|e| if e.ty().is_numeric() { 8 } else { TEXT_BYTES }).sum::<u64>().max(1);
    (memory / PORTION_PART / width).clamp(PORTION_ROWS.start, PORTION_ROWS.end)
}

pub(crate) fn statistics(stats: shard::LeafStats, segments: u64, missing: u64) -> LeafStats {
    let step = |o: shard::OperatorProfile| {
        let shard::OperatorProfile { name, detail, rows_in, rows_out, bytes, nanos } = o;
        Step { name, detail, rows_in, rows_out, bytes, nanos }
    };
    LeafStats {
        num_docs_scanned: stats.num_docs_scanned,
        total_docs: stats.total_docs,
        num_entries_scanned_in_filter: stats.num_entries_scanned_in_filter,
        num_entries_scanned_post_filter: stats.num_entries_scanned_post_filter,
        num_servers_queried: 1,
        num_servers_responded: 1,
        num_segments_queried: segments,
        num_segments_processed: stats.num_segments_processed,
        num_segments_matched: stats.num_segments_matched,
        num_segments_pruned_by_server: segments.saturating_sub(missing).saturating_sub(stats.num_segments_processed),
        num_segments_pruned_by_limit: stats.num_segments_pruned_by_limit,
        num_segments_pruned_by_value: stats.num_segments_pruned_by_value,
        bytes_scanned: stats.bytes_read,
        thread_cpu_time_ns: stats.cpu_nanos,
        num_groups_limit_reached: stats.num_groups_limit_reached,
        profile: stats.profile.into_iter().map(step).collect(),
        ..LeafStats::default()
    }
}

/// Pinot's code for what went wrong on a shard.
pub(crate) fn sql_error(error: shard::Error) -> SqlError {
    let code = match &error {
        shard::Error::Plan(inner) => return inner.clone().into(),
        shard::Error::Memory { .. } => ErrorCode::ServerResourceLimitExceeded,
        shard::Error::Deadline { .. } => ErrorCode::ExecutionTimeout,
        shard::Error::Cancelled => ErrorCode::QueryCancellation,
        shard::Error::Stopping => ErrorCode::ServerShuttingDown,
        _ => ErrorCode::QueryExecution,
    };
    SqlError::new(code, cluster_types::error_chain(&error))
}
