//! What became of the messages of each partition on this server.

use super::late_rows::LateRows;
use super::rejections::Rejections;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::Mutex;

type Labels = [(&'static str, String); 2];

#[derive(Clone, Copy)]
pub(super) enum Event {
    Row,
    Tombstone,
    Filtered,
    DeadLetter,
    Duplicate,
    OutOfOrder,
    TruncatedList,
    LateRow,
}

/// In the order of [`Event`].
const COUNTERS: [(&str, &str); 8] = [
    ("realtime_rows_consumed", "Rows added to consuming segments"),
    ("realtime_tombstones", "Messages without a value, which are skipped"),
    ("realtime_rows_filtered", "Rows that the table's filter dropped"),
    ("realtime_dead_letters", "Messages recorded in system.dead_letters"),
    ("dedup_rows_dropped", "Rows whose primary key was already known"),
    ("upsert_out_of_order_rows", "Rows that were older than their key's latest row"),
    ("upsert_truncated_lists", "APPEND and UNION results that exceeded the length limit"),
    ("realtime_late_rows_hidden", "Rows that a push had replaced before they arrived"),
];

#[derive(Default)]
pub(super) struct Families {
    counters: [Family<Labels, Counter>; COUNTERS.len()],
    keys: Family<Labels, Gauge>,
    key_bytes: Family<Labels, Gauge>,
}

pub(super) struct PartitionMetrics {
    labels: Labels,
    counters: [Counter; COUNTERS.len()],
    pub keys: Gauge,
    pub key_bytes: Gauge,
    pub rejections: Mutex<Rejections>,
    pub late_rows: Mutex<LateRows>,
}

impl Families {
    pub fn register(metrics: &mut cluster_base::metrics::Metrics) -> Families {
        let families = Families::default();
        for ((name, help), family) in COUNTERS.iter().zip(&families.counters) {
            metrics.register(name, help, family.clone());
        }
        metrics.register("realtime_primary_keys", "Keys in the upsert or dedup index", families.keys.clone());
        metrics.register("realtime_primary_key_bytes", "Memory of that index", families.key_bytes.clone());
        families
    }

    pub fn add(&self, table: &str, partition: u32) -> PartitionMetrics {
        let labels = [("table", table.to_owned()), ("partition", partition.to_string())];
        let counters = self.counters.each_ref().map(|family| family.get_or_create_owned(&labels));
        let [keys, key_bytes] = [&self.keys, &self.key_bytes].map(|family| family.get_or_create_owned(&labels));
        PartitionMetrics {
            labels,
            counters,
            keys,
            key_bytes,
            rejections: Mutex::default(),
            late_rows: Mutex::default(),
        }
    }

    pub fn remove(&self, partition: &PartitionMetrics) {
        self.counters.iter().for_each(|family| _ = family.remove(&partition.labels));
        self.keys.remove(&partition.labels);
        self.key_bytes.remove(&partition.labels);
    }
}

impl PartitionMetrics {
    pub fn count(&self, event: Event, times: u64) {
        self.counters[event as usize].inc_by(times);
    }
}
