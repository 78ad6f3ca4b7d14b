//! Runs leaves on the shards of this process; with the loopback codec, through the wire's encoding as between two nodes.

use crate::system::{self, Known, Node};
use crate::view::View;
use cluster_sql::{LeafAnswer, LeafFuture, LeafRunner, LeafStats, Portion, SqlError, Step};
use cluster_types::{ErrorCode, SegmentOrdinal};
use shard::memory::Budget;
use shard::{CancelToken, LeafRequest, Shards, TableSnapshot};
use shard_plan::{LeafPlan, Output, Scalar, wire};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

/// Rows of a table that are read at once for what stands above its leaf: enough to keep every shard busy, and fewer where they
/// would take more than a small part of the query's memory.
const PORTION_ROWS: Range<u64> = 16 << 10..1 << 20;
const PORTION_PART: u64 = 32;
/// What a text of a row is taken to need.
const TEXT_BYTES: u64 = 32;

/// Segments that a query should have had.
#[derive(Debug, Clone, Copy, Default)]
struct Unserved {
    segments: usize,
    /// Those of them that are known to be broken.
    failed: usize,
}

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
        let mut all = std::mem::take(&mut *self.unavailable.lock().unwrap_or_else(PoisonError::into_inner));
        all.sort();
        all.dedup();
        all
    }

    /// The rows that a leaf scans, and how many segments could not be served.
    fn scanned(&self, leaf: &LeafPlan, portion: Portion) -> Result<(Arc<TableSnapshot>, Unserved), SqlError> {
        let Some(served) = self.view.table_named(&leaf.table) else {
            let Some(table) = system::find(&leaf.table) else {
                let message = format!("table `{}` is not served here", leaf.table);
                return Err(SqlError::new(ErrorCode::ServerTableMissing, message));
            };
            let known = Known { view: &self.view, shards: &self.shards, node: &self.node };
            return Ok((table.snapshot(&known)?, Unserved::default()));
        };
        if !served.unavailable().is_empty() {
            let table = &served.table().name;
            let lines = served.unavailable().iter().map(|u| format!("{table}/{}: {}", u.segment, u.reason));
            self.unavailable.lock().unwrap_or_else(PoisonError::into_inner).extend(lines);
        }
        let whole = served.snapshot();
        let snapshot = if portion == Portion::WHOLE {
            whole.clone()
        } else {
            let segments = portions(whole, portion_rows(leaf, self.budget.limit()))
                .into_iter()
                .nth(portion.at)
                .unwrap_or_default();
            TableSnapshot::new(whole.segments[segments].to_vec())
        };
        // The first portion counts the segments that could not be served too.
        let unserved = match portion.at {
            0 => Unserved {
                segments: served.table().segment_count().saturating_sub(whole.segments.len()),
                failed: served.unavailable().len(),
            },
            _ => Unserved::default(),
        };
        Ok((snapshot, unserved))
    }

    /// Names an unreadable segment in the error and queues it for verification.
    fn scan_error(&self, table: &str, error: shard::Error) -> SqlError {
        if let shard::Error::Segment { file, .. } | shard::Error::Io { file, .. } = &error
            && let Some(served) = self.view.table_named(table)
            && let Some(handle) = served.snapshot().segments.iter().find(|s| s.path().to_string_lossy() == **file)
            && let Some(segment) = served.table().segment_by_ordinal(SegmentOrdinal(handle.key().ordinal))
        {
            let reason = cluster_types::error_chain(&error);
            let message = format!("segment {}/{} cannot be read: {reason}", served.table().name, segment.name);
            if let Some(source) = self.view.cluster().and_then(|view| view.cluster.source.as_ref()) {
                source.report_corrupt(&error);
            } else if served.suspects().report(handle.key()) {
                tracing::error!("{message}");
            }
            return SqlError::new(ErrorCode::BrokerSegmentUnavailable, message);
        }
        sql_error(error)
    }

    async fn leaf(&self, leaf: Arc<LeafPlan>, params: Arc<[Scalar]>, portion: Portion) -> Result<LeafAnswer, SqlError> {
        let (snapshot, unserved) = self.scanned(&leaf, portion)?;
        let own = snapshot.segments.len();
        let (plan, params) =
            if self.loopback_codec { through_the_wire(&leaf, &params)? } else { (leaf.clone(), params) };
        let request = LeafRequest {
            plan,
            params,
            snapshot,
            deadline: self.deadline,
            budget: self.budget.clone(),
            // Dropping a scan cancels it, and a query that restarts drops its scans.
            cancel: self.cancel.for_scan(),
            profile: self.profile,
            // One node holds all segments.
            whole: portion == Portion::WHOLE,
        };
        let answer = self.shards.run(request).await.map_err(|error| self.scan_error(&leaf.table, error))?;
        let batches = if self.loopback_codec { batches_through_the_wire(answer.batches)? } else { answer.batches };
        let stats = statistics(answer.stats, (own + unserved.segments) as u64, unserved.failed as u64);
        Ok(LeafAnswer { batches, spilled: answer.spilled, merged: true, finished: answer.finished, stats })
    }
}

impl LeafRunner for QueryLeaves {
    fn run<'a>(&'a self, leaf: Arc<LeafPlan>, params: Arc<[Scalar]>, portion: Portion) -> LeafFuture<'a> {
        Box::pin(self.leaf(leaf, params, portion))
    }

    fn table_rows(&self, leaf: &LeafPlan) -> u64 {
        let served = self.view.table_named(&leaf.table);
        served.map_or(0, |served| served.snapshot().segments.iter().map(|segment| segment.rows()).sum())
    }

    fn cores(&self) -> usize {
        self.shards.count()
    }

    fn filter_keys_max(&self, _leaf: &LeafPlan) -> usize {
        usize::MAX
    }

    fn portions(&self, leaf: &LeafPlan) -> usize {
        let rows = portion_rows(leaf, self.budget.limit());
        self.view.table_named(&leaf.table).map_or(1, |served| portions(served.snapshot(), rows).len())
    }
}

pub(crate) fn portion_rows(leaf: &LeafPlan, memory: u64) -> u64 {
    let Output::Rows { exprs, .. } = &leaf.output else { return PORTION_ROWS.end };
    let width = exprs.iter().map(|e| if e.ty().is_numeric() { 8 } else { TEXT_BYTES }).sum::<u64>().max(1);
    (memory / PORTION_PART / width).clamp(PORTION_ROWS.start, PORTION_ROWS.end)
}

/// Runs of segments with about as many rows.
fn portions(snapshot: &TableSnapshot, portion_rows: u64) -> Vec<Range<usize>> {
    let (mut runs, mut start, mut rows) = (Vec::new(), 0, 0);
    for (n, segment) in snapshot.segments.iter().enumerate() {
        rows += segment.rows();
        if rows >= portion_rows {
            runs.push(start..n + 1);
            (start, rows) = (n + 1, 0);
        }
    }
    if start < snapshot.segments.len() {
        runs.push(start..snapshot.segments.len());
    }
    runs
}

fn through_the_wire(leaf: &LeafPlan, params: &[Scalar]) -> Result<(Arc<LeafPlan>, Arc<[Scalar]>), SqlError> {
    let plan = wire::decode_leaf(&wire::encode_leaf(leaf))?;
    let params = wire::decode_params(&wire::encode_params(params))?;
    Ok((Arc::new(plan), params.into()))
}

fn batches_through_the_wire(batches: Vec<arrow_array::RecordBatch>) -> Result<Vec<arrow_array::RecordBatch>, SqlError> {
    let Some(first) = batches.first() else { return Ok(batches) };
    let bytes = wire::encode_batches(&first.schema(), &batches)?;
    let length = bytes.len();
    Ok(wire::decode_batches(&bytes, length)?)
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
