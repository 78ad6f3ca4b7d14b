//! Lag, freshness and rejections of this server's partitions, as gauges and warnings.

use super::Consumers;
use cluster_base::gauges::Gauges;
use cluster_leaf::dead_letters::RejectionWarning;
use cluster_routing::partitions::PartitionStatus;
use cluster_types::clock::now_ms;
use cluster_types::sync::lock;
use std::time::Instant;

impl Consumers {
    pub(super) fn lag_gauges(&self) -> Gauges {
        let (state, mut gauges) = (self.services.state(), Gauges::default());
        for status in self.statuses() {
            let Some(table) = state.table(status.table) else { continue };
            // An unknown value keeps its series, so that alerts can tell it from a partition that has moved.
            let lag = status.offset_lag().map_or(f64::NAN, |lag| lag as f64);
            let delay = status.delay_ms(now_ms()).map_or(f64::NAN, |millis| millis as f64 / 1000.0);
            let partition = self.partition(status.table, status.partition);
            let rejected = partition.map_or(f64::NAN, |of| lock(&of.metrics.rejections).share(Instant::now()));
            for (name, help, value) in [
                ("realtime_offset_lag", "Offsets between the consumer and the end of the partition", lag),
                ("realtime_ingestion_delay_seconds", "Age of the newest consumed message; 0 without lag", delay),
                ("realtime_partition_stalled", "1 if it cannot consume or commit", status.stalled.is_some().into()),
                ("realtime_rejected_ratio", "Share of dead letters in the messages of the last 15 minutes", rejected),
                ("realtime_consuming_rows", "Rows that are not committed yet", status.rows as f64),
                ("realtime_consuming_bytes", "Memory of the partition", status.memory_bytes as f64),
            ] {
                gauges.set(name, help, &[("table", &table.name), ("partition", &status.partition.to_string())], value);
            }
        }
        gauges
    }

    pub(super) fn rejection_warnings(&self) -> Vec<RejectionWarning> {
        let warning = |status: PartitionStatus| {
            let partition = self.partition(status.table, status.partition)?;
            let rejected = lock(&partition.metrics.rejections).warning(Instant::now());
            let late = lock(&partition.metrics.late_rows).warning(&partition.table_name, Instant::now());
            let text = rejected.into_iter().chain(late).reduce(|first, second| format!("{first}; {second}"))?;
            Some((status.table, status.partition, text))
        };
        self.statuses().into_iter().filter_map(warning).collect()
    }
}
