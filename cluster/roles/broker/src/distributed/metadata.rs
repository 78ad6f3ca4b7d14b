//! Fetches what segment footers say from the servers, for the planner, time pruning and system tables.

use super::scatter::{Gathered, Scatter, transport_failure, truncated};
use super::table::{ClusterView, RoutedTable, SegmentStatistics, set_of};
use arrow_array::RecordBatch;
use cluster_base::rpc::{Method, from_json, to_json};
use cluster_leaf::metadata::{ColumnStatistics, SegmentDetails};
use cluster_leaf::protocol::{Failure, MetadataRequest, STATISTICS};
use cluster_routing::observed::SegmentSet;
use cluster_routing::partitions::PartitionStatus;
use cluster_sql::{ColumnFacts, SqlError};
use cluster_types::sync::lock;
use cluster_types::{NodeId, SegmentOrdinal, TableIncarnation};
use futures_util::{FutureExt, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Statistics only make a query faster, so it does not wait long for them.
const STATISTICS_TIMEOUT: Duration = Duration::from_secs(2);
/// The wait for estimates. Those that come later serve the next plan.
const ESTIMATES_TIMEOUT: Duration = Duration::from_millis(300);

/// What other nodes contribute to one scan of a system table.
#[derive(Default)]
pub(crate) struct RemoteRows {
    pub segments: HashMap<(TableIncarnation, SegmentOrdinal), SegmentDetails>,
    pub dead_letters: Vec<super::dead_letters::PartitionLetters>,
    pub rejection_warnings: super::dead_letters::RejectionWarnings,
    pub batches: Vec<RecordBatch>,
    pub partitions: Vec<(NodeId, PartitionStatus)>,
}

impl RoutedTable {
    pub async fn fetch_metadata<A: Serialize + Sync, T: DeserializeOwned + Send + 'static>(
        &self,
        method: &'static Method,
        argument: A,
        segments: &SegmentSet,
        deadline: Instant,
    ) -> Result<Gathered<Vec<(SegmentOrdinal, T)>>, SqlError> {
        let call = |node, segments: Arc<SegmentSet>| {
            let (table, expected) = (self.table.incarnation, segments.len());
            let body = to_json(&MetadataRequest { table, segments: SegmentSet::clone(&segments), argument: &argument });
            let timeout = deadline.saturating_duration_since(Instant::now());
            let mut frames = self.cluster.link.call(node, method, body, Some(timeout));
            let receive = async move {
                let mut values = Vec::new();
                while (values.len() as u64) < expected {
                    let frame = frames.next().await.ok_or_else(truncated)?;
                    let decoded = frame.and_then(|frame| from_json::<Result<Vec<_>, Failure>>(&frame));
                    values.extend(decoded.map_err(transport_failure)??);
                }
                Ok(values)
            };
            receive.boxed()
        };
        let route = self.route(Some(segments), 0);
        Scatter { table: self, rotation: 0, deadline, usual_latency: None, call: &call }.run(&route).await
    }

    /// Segments are immutable, so only new ones are fetched. Those that cannot be fetched are absent from the result.
    pub async fn column_statistics(&self, column: &str) -> Arc<SegmentStatistics> {
        let known = lock(&self.history.statistics).get(column).cloned().unwrap_or_default();
        let wanted = set_of(self.table.segments().filter(|segment| {
            !known.contains_key(&(segment.ordinal, segment.generation))
                && !self.offline.contains(segment.ordinal, segment.generation)
        }));
        if wanted.is_empty() {
            return known;
        }
        let fetched = self.fetch_metadata(&STATISTICS, column, &wanted, Instant::now() + STATISTICS_TIMEOUT).await;
        let fetched: HashMap<_, _> = match fetched {
            Ok(gathered) => gathered.responses.into_iter().flatten().collect(),
            Err(error) => {
                tracing::warn!(table = %self.table.name, column, %error, "running without column statistics");
                return known;
            }
        };
        let merged = self.table.segments().filter_map(|segment| {
            let key = (segment.ordinal, segment.generation);
            Some((key, *known.get(&key).or_else(|| fetched.get(&segment.ordinal))?))
        });
        let merged: Arc<SegmentStatistics> = Arc::new(merged.collect());
        lock(&self.history.statistics).insert(column.to_owned(), merged.clone());
        merged
    }
}

impl ClusterView {
    /// Blocks; the planner has a thread of its own.
    fn wait_for_statistics(
        &self,
        routed: &Arc<RoutedTable>,
        column: &str,
        timeout: Duration,
    ) -> Option<Arc<SegmentStatistics>> {
        let (sender, receiver) = std::sync::mpsc::channel();
        let (fetcher, column) = (routed.clone(), column.to_owned());
        self.cluster.runtime.spawn(async move { sender.send(fetcher.column_statistics(&column).await) });
        receiver.recv_timeout(timeout).ok()
    }

    /// The rows and statistics of the segments whose servers answer in time.
    pub fn segment_statistics(&self, table: TableIncarnation, column: &str) -> Option<Vec<(u64, ColumnStatistics)>> {
        let routed = self.tables.get(&table)?;
        let statistics = self.wait_for_statistics(routed, column, ESTIMATES_TIMEOUT)?;
        let segments = routed.table.segments();
        Some(segments.filter_map(|s| Some((s.rows, (*statistics.get(&(s.ordinal, s.generation))?)?))).collect())
    }

    pub fn column_facts(&self, table: TableIncarnation, column: &str) -> Option<ColumnFacts> {
        let routed = self.tables.get(&table)?;
        let statistics = self.wait_for_statistics(routed, column, STATISTICS_TIMEOUT)?;
        let mut facts = ColumnFacts { rows: routed.table.rows(), distinct: 0, largest: 0.0 };
        for segment in routed.table.segments().filter(|segment| segment.rows > 0) {
            let column = (*statistics.get(&(segment.ordinal, segment.generation))?)?;
            let magnitude = |(min, max): (i64, i64)| min.unsigned_abs().max(max.unsigned_abs()) as f64;
            facts.distinct = facts.distinct.max(column.distinct);
            facts.largest = facts.largest.max(column.stored_range.map_or(f64::INFINITY, magnitude));
        }
        Some(facts)
    }
}
