//! Scans a pinned snapshot on the shards of this process, without encoding a request or a response.

use crate::leaf_runner::{QueryLeaves, portion_rows, sql_error, statistics};
use crate::system::{self, Known};
use crate::time_boundary::TimeBoundary;
use arrow_array::RecordBatch;
use cluster_catalog::Table;
use cluster_leaf::ServedTable;
use cluster_leaf::protocol::ConsumingStats;
use cluster_leaf::virtual_columns::{self, SegmentTimes};
use cluster_sql::{LeafAnswer, Portion, SqlError};
use cluster_types::sync::lock;
use cluster_types::{ErrorCode, SegmentOrdinal, TableIncarnation};
use shard::{LeafRequest, SegmentHandle, TableSnapshot};
use shard_plan::{LeafPlan, Output, Scalar, wire};
use std::ops::Range;
use std::sync::Arc;

pub(crate) struct LocalScan {
    plan: Arc<LeafPlan>,
    /// At least one.
    parts: Vec<Arc<TableSnapshot>>,
    /// They are the whole table, so the scan may finish its groups.
    is_whole: bool,
    /// Segments of the table that are not open.
    missing: u64,
    /// Those of them that the query reports as unavailable.
    unavailable: u64,
    /// Set if the scan reads a real-time table.
    pub consuming: Option<ConsumingStats>,
}

impl LocalScan {
    pub fn new(plan: Arc<LeafPlan>, snapshot: Arc<TableSnapshot>, portion: Portion) -> LocalScan {
        LocalScan::of_parts(plan, vec![snapshot], portion)
    }

    pub fn of_parts(plan: Arc<LeafPlan>, parts: Vec<Arc<TableSnapshot>>, portion: Portion) -> LocalScan {
        LocalScan { plan, parts, is_whole: portion == Portion::WHOLE, missing: 0, unavailable: 0, consuming: None }
    }

    /// Pins the open segments of a table, and makes the query's result partial if some are unavailable.
    pub fn of_segments(query: &QueryLeaves, served: &ServedTable, plan: Arc<LeafPlan>, portion: Portion) -> LocalScan {
        let table = served.table();
        if !served.unavailable().is_empty() {
            let lines = served.unavailable().iter().map(|u| format!("{}/{}: {}", table.name, u.segment, u.reason));
            lock(&query.unavailable).extend(lines);
        }

        let snapshot = if portion == Portion::WHOLE {
            served.snapshot().clone()
        } else {
            let run = segment_portions(query, table, &plan).into_iter().nth(portion.at).unwrap_or_default();
            let segments = table.segments().skip(run.start).take(run.len());
            TableSnapshot::new(segments.filter_map(|of| served.handle(of.ordinal, of.generation)).collect())
        };

        let mut scan = LocalScan::new(plan, snapshot, portion);
        // Only the first portion counts them.
        if portion.at == 0 {
            scan.missing = table.segment_count().saturating_sub(served.snapshot().segments.len()) as u64;
            scan.unavailable = served.unavailable().len() as u64;
        }
        scan
    }

    /// Computes the rows of a system table.
    pub fn of_system_table(query: &QueryLeaves, plan: Arc<LeafPlan>) -> Result<LocalScan, SqlError> {
        let Some(table) = system::find(&plan.table) else {
            let message = format!("table `{}` is not served here", plan.table);
            return Err(SqlError::new(ErrorCode::ServerTableMissing, message));
        };
        let snapshot = table.snapshot(&Known { view: &query.view, shards: &query.shards, node: &query.node })?;
        Ok(LocalScan::new(plan, snapshot, Portion::WHOLE))
    }

    pub fn with_consuming(self, consuming: ConsumingStats) -> LocalScan {
        LocalScan { consuming: Some(consuming), ..self }
    }

    /// Adds the offline half of a hybrid table, so that groups merge by dictionary id and are trimmed in the scan.
    /// `None` if the halves must be scanned separately.
    pub fn with_offline(mut self, offline: &ServedTable, boundary: &TimeBoundary) -> Option<LocalScan> {
        if !offline.holds_all_segments() || !matches!(self.plan.output, Output::Groups { .. }) {
            return None;
        }
        self.plan = boundary.restrict_both(&self.plan, offline.snapshot(), &self.parts)?;
        self.parts.insert(0, offline.snapshot().clone());
        Some(self)
    }

    /// Runs the scan. A damaged segment fails it with [`ErrorCode::BrokerSegmentUnavailable`].
    pub async fn run(mut self, query: &QueryLeaves, params: Arc<[Scalar]>) -> Result<LeafAnswer, SqlError> {
        virtual_columns::attach(&self.plan, &mut self.parts, |handle| segment_times(query, handle))
            .map_err(|reason| SqlError::new(ErrorCode::BrokerSegmentUnavailable, reason))?;
        let (plan, params) =
            if query.loopback_codec { round_trip_plan(&self.plan, &params)? } else { (self.plan, params) };
        let request = LeafRequest {
            plan,
            params,
            snapshot: self.parts[0].clone(),
            deadline: query.deadline,
            budget: query.budget.clone(),
            // Dropping a scan cancels it, and a query that restarts drops its scans.
            cancel: query.cancel.for_scan(),
            profile: query.profile,
            whole: self.is_whole,
        };
        let run = query.shards.run_extended(request, self.parts[1..].to_vec(), false);
        let shard::LeafAnswer { batches, spilled, finished, mut stats } =
            run.await.map_err(|error| scan_error(query, &self.parts, error))?;
        let batches = if query.loopback_codec { round_trip_batches(batches)? } else { batches };

        let (processed, matched) = stats.take_consuming_segments();
        let segments = stats.num_segments_queried + self.missing;
        let mut stats = statistics(stats, segments, self.unavailable);
        stats.num_consuming_segments_queried = self.consuming.map_or(0, |consuming| consuming.queried);
        stats.num_consuming_segments_processed = processed;
        stats.num_consuming_segments_matched = matched;
        Ok(LeafAnswer { batches, spilled, merged: true, finished, stats })
    }
}

/// The server knows the segments that a stream has added since the query took its view.
fn segment_times(query: &QueryLeaves, handle: &SegmentHandle) -> Option<SegmentTimes> {
    SegmentTimes::find(query.view.state(), handle)
        .or_else(|| query.view.cluster()?.cluster.source.as_ref()?.segment_times(handle))
}

/// The portions of a table, as ranges of its segments in the catalog. A remote scan gets the same ones, so a portion can
/// fail over.
pub(crate) fn segment_portions(query: &QueryLeaves, table: &Table, plan: &LeafPlan) -> Vec<Range<usize>> {
    split_by_rows(table.segments().map(|segment| segment.rows), portion_rows(plan, query.budget.limit()))
}

/// Cuts a list of row counts into ranges that each end as soon as they reach `rows_max`.
pub(crate) fn split_by_rows(counts: impl Iterator<Item = u64>, rows_max: u64) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let mut current = 0..0;
    let mut rows = 0;
    for count in counts {
        current.end += 1;
        rows += count;
        if rows >= rows_max {
            ranges.push(current.clone());
            current.start = current.end;
            rows = 0;
        }
    }
    ranges.extend((!current.is_empty()).then_some(current));
    ranges
}

/// Names an unreadable segment in the error and reports it to the server.
fn scan_error(query: &QueryLeaves, parts: &[Arc<TableSnapshot>], error: shard::Error) -> SqlError {
    if let shard::Error::Segment { file, .. } | shard::Error::Io { file, .. } = &error
        && let Some(handle) =
            parts.iter().flat_map(|part| &part.segments).find(|handle| handle.path().to_string_lossy() == **file)
        && let Some(served) = query.view.table(TableIncarnation(handle.key().table_incarnation))
    {
        // A stream may have committed the segment after the query took its view.
        let listed = served.table().segment_by_ordinal(SegmentOrdinal(handle.key().ordinal));
        let name = listed.map_or(handle.name(), |segment| &segment.name);
        let reason = cluster_types::error_chain(&error);
        let message = format!("segment {}/{name} cannot be read: {reason}", served.table().name);
        if let Some(source) = query.view.cluster().and_then(|view| view.cluster.source.as_ref()) {
            source.report_corrupt(&error);
        } else if served.suspects().report(handle.key()) {
            tracing::error!("{message}");
        }
        return SqlError::new(ErrorCode::BrokerSegmentUnavailable, message);
    }
    sql_error(error)
}

fn round_trip_plan(plan: &LeafPlan, params: &[Scalar]) -> Result<(Arc<LeafPlan>, Arc<[Scalar]>), SqlError> {
    let plan = wire::decode_leaf(&wire::encode_leaf(plan))?;
    let params = wire::decode_params(&wire::encode_params(params))?;
    Ok((Arc::new(plan), params.into()))
}

fn round_trip_batches(batches: Vec<RecordBatch>) -> Result<Vec<RecordBatch>, SqlError> {
    let Some(first) = batches.first() else { return Ok(batches) };
    let bytes = wire::encode_batches(&first.schema(), &batches)?;
    Ok(wire::decode_batches(&bytes, bytes.len())?)
}

#[cfg(test)]
mod tests {
    use super::split_by_rows;

    #[test]
    fn portions_cover_every_segment_once() {
        assert_eq!(split_by_rows([4, 6, 25, 0, 9, 1, 3].into_iter(), 10), [0..2, 2..3, 3..6, 6..7]);
        assert_eq!(split_by_rows([10, 0].into_iter(), 10), [0..1, 1..2]);
        assert!(split_by_rows([].into_iter(), 10).is_empty());
    }
}
