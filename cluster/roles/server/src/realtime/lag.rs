//! Lag and freshness of this server's partitions, as gauges.

use super::Consumers;
use cluster_base::gauges::Gauges;
use cluster_types::clock::now_ms;

impl Consumers {
    pub(super) fn lag_gauges(&self) -> Gauges {
        let (state, mut gauges) = (self.services.state(), Gauges::default());
        for status in self.statuses() {
            let Some(table) = state.table(status.table) else { continue };
            // An unknown value keeps its series, so that alerts can tell it from a partition that has moved.
            let lag = status.offset_lag().map_or(f64::NAN, |lag| lag as f64);
            let delay = status.delay_ms(now_ms()).map_or(f64::NAN, |millis| millis as f64 / 1000.0);
            for (name, help, value) in [
                ("realtime_offset_lag", "Offsets between the consumer and the end of the partition", lag),
                ("realtime_ingestion_delay_seconds", "Age of the newest consumed message; 0 without lag", delay),
                ("realtime_partition_stalled", "1 if it cannot consume or commit", status.stalled.is_some().into()),
                ("realtime_consuming_rows", "Rows that are not committed yet", status.rows as f64),
                ("realtime_consuming_bytes", "Memory of the partition", status.memory_bytes as f64),
            ] {
                gauges.set(name, help, &[("table", &table.name), ("partition", &status.partition.to_string())], value);
            }
        }
        gauges
    }
}
