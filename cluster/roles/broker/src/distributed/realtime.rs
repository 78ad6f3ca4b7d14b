//! The statistics of a response that only real-time tables have.

use super::call::Response;
use super::table::ClusterView;
use cluster_base::rpc::{from_json, to_json};
use cluster_catalog::realtime::ReadOffset;
use cluster_leaf::protocol::PartitionOffsets;
use cluster_types::sync::lock;
use cluster_types::{BrokerResponse, TableIncarnation};
use serde::{Deserialize, Serialize};
use std::sync::Mutex;

#[derive(Default)]
pub(crate) struct RealtimeStats(Mutex<Totals>);

#[derive(Default, Serialize, Deserialize)]
struct Totals {
    min_freshness_ms: Option<i64>,
    cpu_nanos: u64,
    /// Where a server's share of a join read stream partitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    offsets: Vec<(TableIncarnation, PartitionOffsets)>,
}

impl RealtimeStats {
    pub(super) fn add(&self, responses: &[Response]) {
        for Response { summary, .. } in responses {
            self.record(summary.consuming.and_then(|consuming| consuming.min_freshness_ms), summary.stats.cpu_nanos);
        }
    }

    pub(super) fn record(&self, freshness_ms: Option<i64>, cpu_nanos: u64) {
        let mut totals = lock(&self.0);
        totals.min_freshness_ms = freshness_ms.into_iter().chain(totals.min_freshness_ms).min();
        totals.cpu_nanos += cpu_nanos;
    }

    pub(super) fn add_offsets(&self, table: TableIncarnation, offsets: &[(u32, ReadOffset)]) {
        if !offsets.is_empty() {
            lock(&self.0).offsets.push((table, offsets.to_vec()));
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        to_json(&*lock(&self.0)).into()
    }

    pub(super) fn add_encoded(&self, bytes: &[u8], view: &ClusterView) {
        match from_json(bytes) {
            Ok(Totals { min_freshness_ms, cpu_nanos, offsets }) => {
                self.record(min_freshness_ms, cpu_nanos);
                for (table, offsets) in offsets {
                    if let Some(table) = view.tables.get(&table) {
                        table.history.offsets.record(&offsets);
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "a server's real-time statistics cannot be read"),
        }
    }

    /// Until now, the response counts all CPU time as offline.
    pub(crate) fn fill(&self, response: &mut BrokerResponse) {
        let totals = lock(&self.0);
        response.min_consuming_freshness_time_ms = totals.min_freshness_ms.unwrap_or(0).max(0) as u64;
        response.offline_thread_cpu_time_ns = response.offline_thread_cpu_time_ns.saturating_sub(totals.cpu_nanos);
        response.offline_total_cpu_time_ns = response.offline_thread_cpu_time_ns;
        response.realtime_thread_cpu_time_ns = totals.cpu_nanos;
        response.realtime_total_cpu_time_ns = totals.cpu_nanos;
    }
}
