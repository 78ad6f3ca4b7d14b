//! Scans a real-time or hybrid table of a single node, or a portion of it, without encoding a request or a response.

use super::realtime::RealtimeStats;
use super::table::RoutedTable;
use crate::leaf_runner::{QueryLeaves, sql_error, statistics};
use crate::time_boundary::TimeBoundary;
use cluster_leaf::ServedTable;
use cluster_leaf::protocol::ConsumingStats;
use cluster_routing::observed::SegmentSet;
use cluster_sql::{LeafAnswer, SqlError};
use shard::{LeafRequest, TableSnapshot};
use shard_plan::{LeafPlan, Output, Scalar};
use std::sync::Arc;

/// Wherever a method returns `None`, the leaf service must run the leaf. It waits for, or reports, what is missing.
pub(super) struct InProcessScan {
    plan: Arc<LeafPlan>,
    snapshot: Arc<TableSnapshot>,
    /// `None` for a portion of a hybrid table's offline half.
    consuming: Option<ConsumingStats>,
    is_whole: bool,
}

impl InProcessScan {
    /// Without a portion, all of a real-time table in one snapshot.
    pub fn pin(
        plan: Arc<LeafPlan>,
        routed: &RoutedTable,
        portion: Option<&SegmentSet>,
        skip_upsert: bool,
    ) -> Option<Self> {
        let (tails, is_whole) = (routed.tails.as_ref(), portion.is_none());
        let (segments, partitions) = routed.reads(portion.or(tails.map(|tails| &tails.units))?);
        let source = routed.cluster.stream_source.get()?;
        let (snapshot, consuming) = source.pin(&routed.table, &segments, &partitions, skip_upsert, is_whole)?;
        Some(InProcessScan { plan, snapshot, consuming: tails.and(Some(consuming)), is_whole })
    }

    /// Adds the other half of a hybrid table, so that groups merge by dictionary id and are trimmed in the scan.
    pub fn with_offline(self, offline: &ServedTable, boundary: &TimeBoundary) -> Option<Self> {
        if !offline.holds_all_segments() || !matches!(self.plan.output, Output::Groups { .. }) {
            return None;
        }
        let plan = Arc::new(boundary.restrict_both(&self.plan, offline.snapshot(), &self.snapshot)?);
        Some(InProcessScan { plan, snapshot: offline.snapshot().extended(self.snapshot.segments.clone()), ..self })
    }

    pub async fn run(
        self,
        query: &QueryLeaves,
        params: Arc<[Scalar]>,
        totals: &RealtimeStats,
    ) -> Result<Option<LeafAnswer>, SqlError> {
        let request = LeafRequest {
            plan: self.plan,
            params,
            snapshot: self.snapshot,
            deadline: query.deadline,
            budget: query.budget.clone(),
            cancel: query.cancel.for_scan(),
            profile: query.profile,
            whole: self.is_whole,
        };
        let shard::LeafAnswer { batches, spilled, finished, mut stats } = match query.shards.run(request).await {
            Err(shard::Error::Io { .. } | shard::Error::Segment { .. }) => return Ok(None),
            result => result.map_err(sql_error)?,
        };
        if let Some(consuming) = self.consuming {
            totals.record(consuming.min_freshness_ms, stats.cpu_nanos);
        }
        let ((processed, matched), segments) = (stats.take_consuming_segments(), stats.num_segments_queried);
        let mut stats = statistics(stats, segments, 0);
        stats.num_consuming_segments_queried = self.consuming.map_or(0, |consuming| consuming.queried);
        (stats.num_consuming_segments_processed, stats.num_consuming_segments_matched) = (processed, matched);
        Ok(Some(LeafAnswer { batches, spilled, merged: true, finished, stats }))
    }
}
